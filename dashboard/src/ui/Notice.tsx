import type { ReactNode } from "react";

const ROLES = { error: "alert", success: "status", warning: "note" };

export function Notice({ tone, children }: { tone: keyof typeof ROLES; children: ReactNode }) {
  return (
    <p className={`notice ${tone}`} role={ROLES[tone]}>
      {children}
    </p>
  );
}

export function ErrorNotice({ error }: { error: { message: string } | null }) {
  return error && <Notice tone="error">{error.message}</Notice>;
}
