import { useMutation } from "@tanstack/react-query";
import { useEffect, useRef } from "react";

import { refreshAll } from "../api/cache";
import type { FormValues } from "./Form";
import { toast } from "./toast";

const RENDER_DELAY_MS = 200;

/**
 * Runs the action of a dialog. The person may close the dialog meanwhile, or a live update may remove it with its row.
 * The action then goes on, and reports by toasts.
 */
export function useAction<Result>(
  title: string,
  run: (value: FormValues) => Promise<Result>,
  onSuccess: (result: Result, isOpen: boolean) => void,
) {
  const isOpen = useRef(true);
  const isRunning = useRef(false);
  const dismissProgress = useRef<() => void>(undefined);

  useEffect(() => {
    isOpen.current = true;
    return () => {
      isOpen.current = false;
      if (isRunning.current) dismissProgress.current = toast(`In progress: ${title}`, "progress");
    };
  }, [title]);

  return useMutation({
    mutationKey: ["action"],
    mutationFn: run,
    onMutate() {
      isRunning.current = true;
    },
    onSuccess(result) {
      // Success closes the dialog. That must not count as closing it early, whose toast would replace the one of the success.
      isRunning.current = false;
      onSuccess(result, isOpen.current);
    },
    onError(error) {
      if (!isOpen.current) toast(`${title}: ${error.message}`, "error");
    },
    onSettled() {
      isRunning.current = false;
      dismissProgress.current?.();
      void refreshAll().then(() => setTimeout(rescueFocus, RENDER_DELAY_MS));
    },
  });
}

/** An action often removes the button that started it. People who use a keyboard then continue at the heading. */
function rescueFocus() {
  if (document.activeElement === document.body) document.querySelector("h1")?.focus({ preventScroll: true });
}
