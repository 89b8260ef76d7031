import { useWindowVirtualizer } from "@tanstack/react-virtual";
import { type ReactNode, useLayoutEffect, useRef, useState } from "react";

interface Props<Item> {
  label: string;
  items: Item[];
  itemKey: (item: Item) => string;
  /** The usual height of an item, in pixels. */
  itemHeight: number;
  children: (item: Item) => ReactNode;
}

/** A list that scrolls with the page, and renders only the items near the screen. */
export function VirtualList<Item>({ label, items, itemKey, itemHeight, children }: Props<Item>) {
  const list = useRef<HTMLUListElement>(null);
  const [top, setTop] = useState(0);
  useLayoutEffect(() => {
    const measure = () => setTop((list.current?.getBoundingClientRect().top ?? 0) + scrollY);
    measure();

    // Content above the list, such as the checklist of a new cluster, can appear later.
    const observer = new ResizeObserver(measure);
    observer.observe(document.body);
    return () => observer.disconnect();
  }, [items]);

  const virtualizer = useWindowVirtualizer({
    count: items.length,
    estimateSize: () => itemHeight,
    scrollMargin: top,
    overscan: 6,
    useFlushSync: false,
  });

  return (
    <ul ref={list} className="virtual-list" aria-label={label} style={{ height: virtualizer.getTotalSize() }}>
      {virtualizer.getVirtualItems().map(({ index, start }) => {
        const item = items[index] as Item;
        return (
          <li
            key={itemKey(item)}
            ref={virtualizer.measureElement}
            data-index={index}
            aria-posinset={index + 1}
            aria-setsize={items.length}
            style={{ top: start - top }}
          >
            {children(item)}
          </li>
        );
      })}
    </ul>
  );
}
