import { Search } from "lucide-react";
import { useEffect, useEffectEvent, useState } from "react";
import { useNavigation } from "react-router";

interface Props {
  label: string;
  value: string;
  /** Is called after a pause in typing, so that a keystroke renders only this box. */
  onChange: (value: string) => void;
  delayMs?: number;
}

export function SearchBox({ label, value, onChange, delayMs = 100 }: Props) {
  const [draft, setDraft] = useState<string | null>(null);
  if (draft === value) setDraft(null);

  const navigation = useNavigation();
  const commit = useEffectEvent((text: string) => {
    // Changing the address would cancel the move to a page that is still loading.
    if (navigation.state === "idle") onChange(text);
  });

  useEffect(() => {
    if (draft === null) return;
    const timer = setTimeout(() => commit(draft), delayMs);
    return () => clearTimeout(timer);
  }, [draft, delayMs]);

  return (
    <div className="search-box">
      <Search />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        autoCapitalize="none"
        spellCheck={false}
        value={draft ?? value}
        onChange={(event) => setDraft(event.target.value)}
      />
    </div>
  );
}
