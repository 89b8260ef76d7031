import type { ReactNode } from "react";
import { Button as AriaButton, type ButtonProps, ProgressBar } from "react-aria-components";

export type Variant = "primary" | "secondary" | "quiet" | "danger";

export function Button({
  variant = "secondary",
  children,
  ...props
}: ButtonProps & { variant?: Variant; children: ReactNode }) {
  return (
    <AriaButton {...props} className={`button ${variant}`}>
      <span>{children}</span>
      {props.isPending && <Spinner />}
    </AriaButton>
  );
}

export function Spinner() {
  return <ProgressBar className="spinner" aria-label="Loading" isIndeterminate />;
}
