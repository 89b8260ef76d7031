import { useVirtualizer } from "@tanstack/react-virtual";
import { ArrowDown, Download } from "lucide-react";
import { type ReactNode, useCallback, useLayoutEffect, useRef } from "react";

import { plural } from "../text/format";
import { Button } from "../ui/Button";
import { downloadText } from "../ui/download";
import { type JobNames, type Line, plainText, sourceOf } from "./lines";
import { LogText } from "./LogText";
import "./logs.css";

const LINE_HEIGHT = 20;

interface Props {
  label: string;
  fileName: string;
  /** Oldest first. */
  lines: Line[];
  jobNames?: JobNames;
  status: ReactNode;
  empty: ReactNode;
  actions?: ReactNode;
  highlight?: string;
  isCompact?: boolean;
}

/** Shows a log of any length. It stays at the end as lines arrive, unless the person has scrolled up. */
export function LogView({ label, fileName, lines, jobNames, status, empty, actions, highlight, isCompact }: Props) {
  return (
    <div className="log-view" data-compact={isCompact}>
      <div className="log-bar">
        <span role="status">{status}</span>
        <span className="hint grow">{plural(lines.length, "line")}</span>
        {actions}
        <Button
          variant="quiet"
          icon={Download}
          aria-label="Download these lines"
          onPress={() => downloadText(`${fileName}.txt`, plainText(lines, jobNames))}
        />
      </div>
      {lines.length === 0 ? (
        <div className="log-empty">{empty}</div>
      ) : (
        <Lines label={label} lines={lines} jobNames={jobNames} highlight={highlight} />
      )}
    </div>
  );
}

function Lines({ label, lines, jobNames, highlight = "" }: Pick<Props, "label" | "lines" | "jobNames" | "highlight">) {
  const scroller = useRef<HTMLDivElement>(null);
  const virtualizer = useVirtualizer({
    count: lines.length,
    getScrollElement: () => scroller.current,
    getItemKey: useCallback((index: number) => lines[index]?.key ?? -1, [lines]),
    estimateSize: () => LINE_HEIGHT,
    anchorTo: "end",
    followOnAppend: true,
    scrollEndThreshold: 2 * LINE_HEIGHT,
    paddingStart: 8,
    paddingEnd: 8,
    overscan: 8,
    useFlushSync: false,
  });

  // Turning a phone or resizing the window wraps the lines anew, which must not end the following.
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => {
      if (isAtEnd.current) virtualizer.scrollToEnd();
    });
    if (scroller.current) observer.observe(scroller.current);
    return () => observer.disconnect();
  }, [virtualizer]);

  const items = virtualizer.getVirtualItems();
  const showsEnd = (virtualizer.range?.endIndex ?? Infinity) >= lines.length - 2;

  return (
    <>
      {/* Scrolling adds elements too, which a screen reader would announce as news. */}
      <div
        ref={scroller}
        className="log-lines"
        role="log"
        aria-live="off"
        aria-label={label}
        tabIndex={0}
        translate="no"
        onScroll={() => (isAtEnd.current = virtualizer.isAtEnd())}
      >
        <div style={{ height: virtualizer.getTotalSize() }}>
          {items.map(({ key, index, start }) => {
            const line = lines[index];
            return (
              line && (
                <div
                  key={key}
                  ref={virtualizer.measureElement}
                  className="log-line"
                  data-index={index}
                  data-stream={line.stream}
                  style={{ top: start }}
                >
                  <LogText line={line} source={sourceOf(line, jobNames)} highlight={highlight} />
                </div>
              )
            );
          })}
        </div>
      </div>
      {!showsEnd && (
        <div className="log-jump">
          <Button icon={ArrowDown} onPress={() => virtualizer.scrollToEnd()}>
            Jump to the end
          </Button>
        </div>
      )}
    </>
  );
}
