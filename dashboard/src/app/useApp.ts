import { createContext, use } from "react";

import type { AppSummary } from "../api/types";

export const AppContext = createContext<AppSummary | null>(null);

/** Returns the app whose pages are open. */
export function useApp(): AppSummary {
  const app = use(AppContext);
  if (!app) throw new Error("useApp needs a route below AppLayout");
  return app;
}
