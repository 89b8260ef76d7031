// Draws charts with uPlot.

import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";

import { formatBytes, formatDuration, formatNumber } from "../text/format";
import type { Values } from "./values";

export const PLOT_HEIGHT = 170;

/** These have enough contrast in both themes. */
export const COLORS = { teal: "#12a08f", violet: "#8576f0", amber: "#cc7f0a", red: "#e5484d", gray: "#87929b" };

export const FORMATS = {
  count: formatNumber,
  number: formatNumber,
  bytes: formatBytes,
  milliseconds: formatDuration,
  percent: (value: number) => `${formatNumber(value)}%`,
};

export interface Series {
  label: string;
  values: Values;
  color: keyof typeof COLORS;
  shape: "area" | "line" | "bars" | "limit";
}

export interface PlotData {
  /** In seconds since 1970. */
  times: number[];
  series: Series[];
  unit: keyof typeof FORMATS;
  /** Deploys, newest first. */
  marks?: { time: number; label: string }[];
}

const FONT = '"Inter Variable", system-ui, sans-serif';
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "short", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });
const AXIS_STEPS: Partial<Record<PlotData["unit"], number[]>> = {
  bytes: Array.from({ length: 50 }, (_, power) => 2 ** power),
  count: Array.from({ length: 12 }, (_, power) => [1, 2, 5].map((factor) => factor * 10 ** power)).flat(),
};

function formatTick(seconds: number): string {
  const clock = CLOCK.format(seconds * 1000);
  return clock === "00:00" ? DAY.format(seconds * 1000) : clock;
}

function seriesOptions({ values, color, shape }: Series): uPlot.Series {
  const stroke = COLORS[color];
  if (shape === "bars")
    return { fill: stroke, width: 0, paths: uPlot.paths.bars?.({ size: [0.7, 12] }), points: { show: false } };

  // A value without neighbours makes no line, so it gets a dot.
  const isMeasured = (index: number) => typeof values[index] === "number";
  const isolated = [...values.keys()].filter(
    (index) => isMeasured(index) && !isMeasured(index - 1) && !isMeasured(index + 1),
  );
  return {
    stroke,
    width: 1.5,
    fill: shape === "area" ? `${stroke}22` : undefined,
    dash: shape === "limit" ? [6, 6] : undefined,
    points: { show: false, filter: () => isolated, size: 5, fill: stroke },
  };
}

function drawMarks(plot: uPlot, marks: PlotData["marks"] = []) {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.fillStyle = getComputedStyle(plot.root).color;
  ctx.strokeStyle = COLORS.gray;
  ctx.lineWidth = devicePixelRatio;
  ctx.setLineDash([devicePixelRatio, 3 * devicePixelRatio]);
  ctx.font = `${11 * devicePixelRatio}px ${FONT}`;
  ctx.textAlign = "center";
  ctx.textBaseline = "bottom";

  let lastLabelX = Infinity;
  for (const { time, label } of marks) {
    const x = Math.round(Math.min(plot.valToPos(time, "x", true), bbox.left + bbox.width));
    if (x < bbox.left) continue;
    ctx.stroke(new Path2D(`M ${x} ${bbox.top} v ${bbox.height}`));

    // Of deploys that are close together, only the newest gets a label.
    if (lastLabelX - x < ctx.measureText(`${label}00`).width) continue;
    ctx.fillText(label, x, bbox.top - 2);
    lastLabelX = x;
  }
  ctx.restore();
}

export function createPlot(
  element: HTMLElement,
  { times, series, unit, marks }: PlotData,
  width: number,
  onCursor: (index: number | null) => void,
): uPlot {
  const [first = 0, second = first + 60] = times;
  const halfStep = (second - first) / 2;
  const axis = { stroke: getComputedStyle(element).color, font: `11px ${FONT}`, ticks: { show: false } };
  const options: uPlot.Options = {
    width,
    height: PLOT_HEIGHT,
    padding: [18, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { show: false }, sync: { key: "page" } },
    scales: {
      // Half a step on each side leaves room for the first and the last bar.
      x: { range: (_plot, min, max) => [min - halfStep, max + halfStep] },
      y: { range: (_plot, _min, max) => [0, 1.05 * (max || 1)] },
    },
    axes: [
      { ...axis, size: 24, space: 64, grid: { show: false }, values: (_plot, ticks) => ticks.map(formatTick) },
      {
        ...axis,
        size: 54,
        space: 28,
        incrs: AXIS_STEPS[unit],
        grid: { stroke: `${COLORS.gray}28`, width: 1 },
        values: (_plot, ticks) => ticks.map(FORMATS[unit]),
      },
    ],
    series: [{}, ...series.map(seriesOptions)],
    hooks: { drawAxes: [(plot) => drawMarks(plot, marks)], setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)] },
  };
  return new uPlot(options, [times, ...series.map(({ values }) => values)], element);
}
