import { Search } from "lucide-react";
import { type KeyboardEvent, useState } from "react";
import { Dialog, Modal, ModalOverlay } from "react-aria-components";
import { useNavigate, useParams } from "react-router";

import { useApi } from "../api/client";
import { findPlaces } from "./findPlaces";

function scrollIntoView(element: HTMLElement | null) {
  element?.scrollIntoView({ block: "nearest" });
}

/**
 * The search behind Ctrl-K. It is part of the first load, so that no keystroke is lost,
 * and therefore does without React Aria's large collection components.
 */
export function Palette({ onClose }: { onClose: () => void }) {
  const navigate = useNavigate();
  const [search, setSearch] = useState("");
  const [selected, setSelected] = useState(0);
  const apps = useApi("get", "/app-summaries").data?.map(({ name }) => name) ?? [];
  const teams = useApi("get", "/teams", {}).data?.map(({ name }) => name) ?? [];
  const places = findPlaces(search, apps, teams, useParams().app);

  function open(path: string) {
    onClose();
    void navigate(path);
  }

  function handleKey(event: KeyboardEvent) {
    const place = places[selected];
    if (!place) return;

    if (event.key === "Enter") open(place.path);
    else if (event.key === "ArrowDown") setSelected((selected + 1) % places.length);
    else if (event.key === "ArrowUp") setSelected((selected + places.length - 1) % places.length);
    else return;
    event.preventDefault();
  }

  return (
    <ModalOverlay className="backdrop" isOpen isDismissable onOpenChange={onClose}>
      <Modal className="modal">
        <Dialog className="palette" aria-label="Jump to">
          <div className="search-box">
            <Search />
            <input
              autoFocus
              role="combobox"
              aria-label="App or page"
              aria-controls="places"
              aria-expanded={places.length > 0}
              aria-activedescendant={places[selected] && `place-${selected}`}
              placeholder="Type an app, a page, or both"
              autoCapitalize="none"
              spellCheck={false}
              value={search}
              onKeyDown={handleKey}
              onChange={(event) => {
                setSearch(event.target.value);
                setSelected(0);
              }}
            />
          </div>
          <ul id="places" role="listbox" aria-label="Places" hidden={places.length === 0}>
            {places.map(({ path, label, context }, index) => (
              <li
                key={path}
                id={`place-${index}`}
                ref={index === selected ? scrollIntoView : undefined}
                className="row"
                role="option"
                aria-selected={index === selected}
                onPointerMove={() => setSelected(index)}
                onClick={() => open(path)}
              >
                {label} <span className="hint">{context}</span>
              </li>
            ))}
          </ul>
          <p className="hint" role="status">
            {places.length > 0 ? "Arrow keys select, Enter opens, and Esc closes." : "No app or page has this name."}
          </p>
        </Dialog>
      </Modal>
    </ModalOverlay>
  );
}
