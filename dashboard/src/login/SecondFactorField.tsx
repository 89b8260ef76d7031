import { useState } from "react";

import { Button } from "../ui/Button";
import { CodeField, Field } from "../ui/Form";

/** Asks for the authenticator's code, or for a recovery code. They need different keyboards on a phone. */
export function SecondFactorField({ autoFocus = false }: { autoFocus?: boolean }) {
  const [choice, setChoice] = useState<"authenticator" | "recovery">();
  const isRecovery = choice === "recovery";

  return (
    <>
      {isRecovery ? (
        <Field name="code" label="Recovery code" hint="Each recovery code works once." autoFocus />
      ) : (
        <CodeField autoFocus={autoFocus || choice !== undefined} />
      )}
      <div>
        <Button
          variant="quiet"
          preventFocusOnPress
          onPress={() => setChoice(isRecovery ? "authenticator" : "recovery")}
        >
          {isRecovery ? "Use the authenticator app" : "Use a recovery code"}
        </Button>
      </div>
    </>
  );
}
