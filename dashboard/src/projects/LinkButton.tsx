import { Link } from "react-router";

import { Button, type Variant } from "../ui/Button";

interface Props {
  to: string;
  variant?: Variant;
  disabledReason: string | undefined;
  children: string;
}

/** Leads to a form, or says why the person may not use the form. */
export function LinkButton({ to, variant = "secondary", disabledReason, children }: Props) {
  if (disabledReason)
    return (
      <Button variant={variant} disabledReason={disabledReason}>
        {children}
      </Button>
    );
  return (
    <Link className={`button ${variant}`} to={to}>
      {children}
    </Link>
  );
}
