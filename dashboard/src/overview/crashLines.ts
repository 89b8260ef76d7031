// Picks the lines of a crashed job's output that most likely explain the crash.

const SHOWN_LINES = 4;
const SHOWN_EARLIER_CAUSES = 2;
/** The frames of Java, Node.js, .NET and Ruby, which all come after the error's message. */
const STACK_FRAME = /^\s+(at|from|\.\.\.) /;
const CAUSE = /Caused by:|Exception:|Error[:)]|panic:|panicked at|fatal error:/;

/** Returns the last lines that are not stack frames, after the last errors that come before those lines. */
export function crashLines(output: string[]): string[] {
  const messages = output.filter((line) => !STACK_FRAME.test(line));
  if (messages.length === 0) return output.slice(-SHOWN_LINES);

  const earlierCauses = messages.slice(0, -SHOWN_LINES).filter((line) => CAUSE.test(line));
  return [...earlierCauses.slice(-SHOWN_EARLIER_CAUSES), ...messages.slice(-SHOWN_LINES)];
}
