// The parts that the forms of the account page share.

import { refreshAll } from "../api/cache";
import { refreshSession } from "../api/session";

/** The state of a section's form. Once the form has closed, the focus returns to the button that opened it. */
export type FormState = "initial" | "open" | "cancelled" | "saved";

export interface FormProps {
  onClose: (state: "cancelled" | "saved") => void;
}

/** A change of the account can also end logins, and meet or break the login rule of a team. */
export async function refreshAccount(): Promise<void> {
  await refreshSession();
  void refreshAll();
}
