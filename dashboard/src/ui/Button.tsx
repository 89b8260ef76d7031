import type { LucideIcon } from "lucide-react";
import type { ReactNode } from "react";
import {
  Button as AriaButton,
  type ButtonProps as AriaButtonProps,
  ProgressBar,
  Tooltip,
  TooltipTrigger,
} from "react-aria-components";

import { toast } from "./toast";

export type Variant = "primary" | "secondary" | "quiet" | "danger";

export interface ButtonProps extends AriaButtonProps {
  variant?: Variant;
  icon?: LucideIcon;
  /** Disables the button. It stays focusable, so that everybody can learn the reason. */
  disabledReason?: string;
  /** A button without children needs an icon and an `aria-label`. */
  children?: ReactNode;
}

export function Button({ variant = "secondary", icon: Icon, disabledReason, children, ...props }: ButtonProps) {
  const tooltip = disabledReason ?? (children ? undefined : props["aria-label"]);

  return (
    <TooltipTrigger delay={400} closeDelay={100} isDisabled={!tooltip}>
      <AriaButton
        {...props}
        className={`button ${variant} ${children ? "" : "icon-only"}`}
        aria-disabled={disabledReason ? true : undefined}
        // Phones have no tooltips.
        onPress={disabledReason ? () => toast(disabledReason, "note") : props.onPress}
      >
        <span>
          {Icon && <Icon />}
          {children}
        </span>
        {props.isPending && <Spinner />}
      </AriaButton>
      <Tooltip className="tooltip" offset={6}>
        {tooltip}
      </Tooltip>
    </TooltipTrigger>
  );
}

export function Spinner() {
  return <ProgressBar className="spinner" aria-label="Loading" isIndeterminate />;
}
