import { createStore } from "../../ui/store";

const STORAGE_KEY = "checklist";

const hidden = createStore(localStorage.getItem(STORAGE_KEY) === "hidden");

/** Whether this browser shows the list of apps without the checklist. */
export const useChecklistHidden = hidden.useValue;

export function setChecklistHidden(isHidden: boolean) {
  if (isHidden) localStorage.setItem(STORAGE_KEY, "hidden");
  else localStorage.removeItem(STORAGE_KEY);
  hidden.update(() => isHidden);
}
