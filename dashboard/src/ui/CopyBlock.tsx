import { useEffect, useRef, useState } from "react";

import { Button } from "./Button";

const FEEDBACK_DURATION_MS = 2000;

/** Shows a command or a secret with a button that copies it. */
export function CopyBlock({ label, text }: { label: string; text: string }) {
  const code = useRef<HTMLElement>(null);
  const [feedback, setFeedback] = useState("");

  useEffect(() => {
    if (!feedback) return;
    const timer = setTimeout(() => setFeedback(""), FEEDBACK_DURATION_MS);
    return () => clearTimeout(timer);
  }, [feedback]);

  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setFeedback("Copied");
    } catch {
      // The browser denied access to the clipboard. Selected text can still be copied by keyboard.
      if (code.current) getSelection()?.selectAllChildren(code.current);
      setFeedback("Selected");
    }
  }

  return (
    <div className="copy-block" role="group" aria-label={label}>
      <code ref={code} translate="no">
        {text}
      </code>
      <Button onPress={() => void copy()}>
        <span aria-live="polite">{feedback || "Copy"}</span>
      </Button>
    </div>
  );
}
