import { useSearchParams } from "react-router";

/** Returns a function that changes the address's query. An empty value removes its parameter. */
export function useSetParameters() {
  const [, setQuery] = useSearchParams();

  return (changes: Record<string, string>) => {
    const query = new URLSearchParams(location.search);
    for (const [name, value] of Object.entries(changes)) {
      if (value) query.set(name, value);
      else query.delete(name);
    }
    setQuery(query, { replace: true, preventScrollReset: true, flushSync: true });
  };
}

/** Like `useState`, but keeps the value in the address, so that the view can be shared and reloaded. */
export function useParameter(name: string): [string, (value: string) => void] {
  const [query] = useSearchParams();
  const setParameters = useSetParameters();
  return [query.get(name) ?? "", (value) => setParameters({ [name]: value })];
}
