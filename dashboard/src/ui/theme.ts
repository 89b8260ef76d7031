import { createStore } from "./store";

const systemIsDark = matchMedia("(prefers-color-scheme: dark)");

function systemTheme(): string {
  return systemIsDark.matches ? "dark" : "light";
}

function applyTheme(): string {
  const name = localStorage.getItem("theme") ?? systemTheme();
  document.documentElement.dataset.theme = name;
  return name;
}

const theme = createStore(applyTheme());
systemIsDark.addEventListener("change", () => theme.update(applyTheme));

export const useTheme = theme.useValue;

/** Choosing the system's theme makes the dashboard follow the system again. */
export function setTheme(name: "light" | "dark") {
  if (name === systemTheme()) localStorage.removeItem("theme");
  else localStorage.setItem("theme", name);
  theme.update(applyTheme);
}
