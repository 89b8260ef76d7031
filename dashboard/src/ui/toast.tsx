import { CircleAlert, CircleCheck, Hourglass, Info, TriangleAlert, X } from "lucide-react";

import { createStore } from "./store";

const VISIBLE_DURATION_MS = 5000;
const MAX_TOASTS = 3;
const ICONS = { success: CircleCheck, note: Info, progress: Hourglass, warning: TriangleAlert, error: CircleAlert };

interface Toast {
  text: string;
  tone: keyof typeof ICONS;
}

const toasts = createStore<Toast[]>([]);

function dismiss(shown: Toast) {
  toasts.update((all) => all.filter((other) => other !== shown));
}

/** Reports on an action, and returns a function that dismisses the report. Errors, warnings and progress stay until then. */
export function toast(text: string, tone: Toast["tone"] = "success") {
  const added = { text, tone };
  const stays = (other: Toast) => other.text !== text && other.tone !== "success";
  toasts.update((all) => [...all.filter(stays), added].slice(-MAX_TOASTS));
  if (tone === "success" || tone === "note") setTimeout(() => dismiss(added), VISIBLE_DURATION_MS);
  return () => dismiss(added);
}

export function Toasts() {
  return (
    <div className="toasts" aria-live="polite" data-react-aria-top-layer>
      {toasts.useValue().map((shown) => {
        const Icon = ICONS[shown.tone];
        return (
          <div key={shown.text} className="toast" role={shown.tone === "error" ? "alert" : undefined}>
            <Icon className={`text-${shown.tone}`} />
            <span className="grow">{shown.text}</span>
            <button className="button quiet icon-only" aria-label="Dismiss" onClick={() => dismiss(shown)}>
              <X />
            </button>
          </div>
        );
      })}
    </div>
  );
}
