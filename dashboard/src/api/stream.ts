const MIN_RETRY_DELAY_MS = 1000;
const MAX_RETRY_DELAY_MS = 15_000;

interface Listener {
  onMessage: (data: unknown) => void;
  /** Each connection starts the stream from its beginning. */
  onOpen: () => void;
  onInterrupt: () => void;
}

/** Follows server-sent events of the API until the returned function is called. */
export function followStream(path: string, { onMessage, onOpen, onInterrupt }: Listener): () => void {
  let source: EventSource;
  let timer: number | undefined;
  let delay = MIN_RETRY_DELAY_MS;

  function connect() {
    source = new EventSource(`/api${path}`);
    source.onmessage = (event: MessageEvent<string>) => onMessage(JSON.parse(event.data));
    source.onopen = () => {
      delay = MIN_RETRY_DELAY_MS;
      onOpen();
    };

    // Browsers give up after an HTTP error, such as the router's 503 while the controller restarts.
    source.onerror = () => {
      source.close();
      timer = window.setTimeout(connect, delay * (1 + Math.random() / 2));
      delay = Math.min(2 * delay, MAX_RETRY_DELAY_MS);
      onInterrupt();
    };
  }

  connect();
  return () => {
    source.close();
    clearTimeout(timer);
  };
}
