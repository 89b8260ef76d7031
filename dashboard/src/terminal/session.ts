import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";

const MAX_MESSAGE_BYTES = 32_000;

export type SessionState = { name: "connecting" | "connected" } | { name: "ended" | "failed"; message: string };

interface Options {
  appId: string;
  /** Empty for a new job. */
  job: string;
  screenReaderMode: boolean;
  onState: (state: SessionState) => void;
  /** Is called when the person wants to move the focus out of the terminal, which takes the Tab key for itself. */
  onLeave: () => void;
}

/** Shows a terminal in the element and connects it to a shell. Returns a function that ends both. */
export function openSession(
  element: HTMLElement,
  { appId, job, screenReaderMode, onState, onLeave }: Options,
): () => void {
  const { fontFamily, backgroundColor, color } = getComputedStyle(element);
  const terminal = new Terminal({
    fontFamily,
    fontSize: 13,
    lineHeight: 1.2,
    scrollback: 5000,
    minimumContrastRatio: 4.5,
    screenReaderMode,
    theme: { background: backgroundColor, foreground: color },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(element);
  fit.fit();
  terminal.focus();
  terminal.attachCustomKeyEventHandler((event) => {
    if (!(event.key === "Tab" && event.shiftKey)) return true;
    event.preventDefault();
    if (event.type === "keydown") onLeave();
    return false;
  });
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(element);

  const query = new URLSearchParams({
    columns: String(terminal.cols),
    rows: String(terminal.rows),
    ...(job && { job }),
  });
  const socket = new WebSocket(
    `${location.origin.replace(/^http/, "ws")}/api/apps/${appId}/terminal?${query.toString()}`,
  );
  forwardInput(terminal, socket);
  forwardOutput(socket, terminal, onState);

  return () => {
    socket.onclose = socket.onmessage = null;
    socket.close();
    observer.disconnect();
    terminal.dispose();
  };
}

function forwardInput(terminal: Terminal, socket: WebSocket) {
  function send(message: string | Uint8Array<ArrayBuffer>) {
    if (socket.readyState === WebSocket.OPEN) socket.send(message);
    else if (socket.readyState === WebSocket.CONNECTING) socket.addEventListener("open", () => socket.send(message));
  }

  terminal.onData((text) => {
    const bytes = new TextEncoder().encode(text);
    for (let start = 0; start < bytes.length; start += MAX_MESSAGE_BYTES)
      send(bytes.subarray(start, start + MAX_MESSAGE_BYTES));
  });
  terminal.onBinary((text) => send(Uint8Array.from(text, (character) => character.charCodeAt(0))));
  terminal.onResize(({ cols, rows }) => send(JSON.stringify({ columns: cols, rows })));
}

function forwardOutput(socket: WebSocket, terminal: Terminal, onState: Options["onState"]) {
  let hasOutput = false;
  socket.binaryType = "arraybuffer";
  socket.onclose = () =>
    onState({
      name: "failed",
      message: hasOutput
        ? "the connection was lost"
        : "cannot open a shell: check that the job still runs, and try again",
    });

  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer | string>) => {
    if (typeof data !== "string") {
      // The socket opens before the job has started.
      if (!hasOutput) onState({ name: "connected" });
      hasOutput = true;
      terminal.write(new Uint8Array(data));
      return;
    }

    const { exit_status: status = 0, error } = JSON.parse(data) as { exit_status?: number; error?: string };
    socket.onclose = null;
    onState(
      error
        ? { name: "failed", message: error }
        : { name: "ended", message: `The shell has exited with status ${status}` },
    );
  };
}
