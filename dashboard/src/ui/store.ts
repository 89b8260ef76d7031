import { useSyncExternalStore } from "react";

/** Creates a value that lives outside of components, and a hook that follows it. */
export function createStore<T>(initial: T) {
  let value = initial;
  const listeners = new Set<() => void>();

  function subscribe(listener: () => void) {
    listeners.add(listener);
    return () => listeners.delete(listener);
  }

  return {
    useValue: () => useSyncExternalStore(subscribe, () => value),
    update: (change: (previous: T) => T) => {
      value = change(value);
      for (const listener of listeners) listener();
    },
  };
}
