import { ChartLine, Table2 } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import type uPlot from "uplot";

import { formatDateTime } from "../text/format";
import { Button } from "../ui/Button";
import { useTheme } from "../ui/theme";
import { COLORS, createPlot, FORMATS, PLOT_HEIGHT, type PlotData } from "./plot";
import { formatValue, latest, sum } from "./values";
import "./metrics.css";

type Props = PlotData & { title: string; description: string };

/** A chart over time. Its legend shows the values under the pointer, and a table serves keyboards and screen readers. */
export function Chart(props: Props) {
  const { title, description, times, series, unit } = props;
  const [cursor, setCursor] = useState<number | null>(null);
  const [isTable, setTable] = useState(false);
  const cursorTime = cursor === null ? undefined : times[cursor];
  const isCount = unit === "count";
  const summarize = isCount ? sum : latest;
  const hasData = series.some(({ values }) => latest(values) !== undefined);

  return (
    <figure className="card chart">
      <figcaption className="row">
        <div>
          <strong>{title}</strong>
          <div className="hint">{cursorTime ? formatDateTime(cursorTime * 1000) : description}</div>
        </div>
        <Button
          variant="quiet"
          icon={isTable ? ChartLine : Table2}
          aria-label={`Show ${title} as a ${isTable ? "chart" : "table"}`}
          onPress={() => setTable(!isTable)}
        />
      </figcaption>
      <div className="chart-body" style={{ height: PLOT_HEIGHT }}>
        {!hasData && <p className="chart-empty hint">Nothing was measured in this time.</p>}
        {hasData && (isTable ? <ValueTable {...props} /> : <Plot data={props} onCursor={setCursor} />)}
      </div>
      <ul className="legend hint">
        {series.map(({ label, color, values }) => (
          <li key={label}>
            <i style={{ background: COLORS[color] }} />
            {isCount && cursor === null ? "Total" : label}
            <strong>{formatValue(cursor === null ? summarize(values) : values[cursor], FORMATS[unit])}</strong>
          </li>
        ))}
      </ul>
    </figure>
  );
}

function Plot({ data, onCursor }: { data: Props; onCursor: (index: number | null) => void }) {
  const container = useRef<HTMLDivElement>(null);
  const theme = useTheme();

  useEffect(() => {
    const element = container.current;
    if (!element) return;

    // A cluster with many hosts has hundreds of charts. Each is drawn when it first comes into view.
    let plot: uPlot | undefined;
    const visibility = new IntersectionObserver(
      (entries) => {
        if (!entries.some((entry) => entry.isIntersecting)) return;
        visibility.disconnect();
        // The previous picture stays until now, so that new data does not make the chart blink.
        element.replaceChildren();
        plot = createPlot(element, data, element.clientWidth, onCursor);
      },
      { rootMargin: "100%" },
    );
    const size = new ResizeObserver(() => plot?.setSize({ width: element.clientWidth, height: PLOT_HEIGHT }));
    visibility.observe(element);
    size.observe(element);

    return () => {
      visibility.disconnect();
      size.disconnect();
      plot?.destroy();
      if (plot) element.append(plot.root);
    };
  }, [data, theme, onCursor]);

  return <div ref={container} className="plot" role="img" aria-label={`Chart of ${data.title}`} />;
}

function ValueTable({ title, times, series, unit }: Props) {
  return (
    <div className="chart-table" tabIndex={0} role="group" aria-label={`Values of ${title}`}>
      <table>
        <thead>
          <tr>
            <th>Time</th>
            {series.map(({ label }) => (
              <th key={label}>{label}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {[...times.entries()].reverse().map(([index, time]) => (
            <tr key={time}>
              <td>{formatDateTime(time * 1000)}</td>
              {series.map(({ label, values }) => (
                <td key={label}>{formatValue(values[index], FORMATS[unit])}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
