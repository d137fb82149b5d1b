// Line, area and bar charts, drawn by uPlot. The legend and the tooltip are HTML for accessibility.

import { seriesColor } from "../lib/actions.js";
import { date, isThisYear, minute, number, weekday } from "../lib/format.js";
import { useLatest } from "../lib/hooks.js";
import { createStore, useStore } from "../lib/store.js";
import { html, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import uPlot from "../vendor/uplot.js";
import { hasIntegers, plotData, plotOptions, stepOf } from "./chart-options.js";

const darkMode = matchMedia("(prefers-color-scheme: dark)");
const isDark = createStore(darkMode.matches);
darkMode.addEventListener("change", () => isDark.set(darkMode.matches));

/** Draws `chart` in the element that `container` refers to, and returns a ref to the uPlot instance. */
function usePlot(container, chart, onCursor) {
  const plot = useRef();
  const latest = useLatest(chart);
  const { series, height, time, xLabel, markers, onZoom } = chart;
  const styles = series.map(({ type, axis, color, dashed }) => [type, axis, color, dashed]);
  const ticks = ["y", "right"].map((scale) => hasIntegers(series, scale));
  const data = plotData(chart);
  useLayoutEffect(() => {
    const element = container.current;
    const instance = (plot.current = new uPlot(plotOptions(element, latest, onCursor), data, element));
    const observer = new ResizeObserver(() => instance.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      instance.destroy();
    };
  }, [JSON.stringify([styles, ticks]), height, time, xLabel, Boolean(onZoom), useStore(isDark)]);
  useLayoutEffect(() => plot.current.setData(data), [JSON.stringify([data, markers])]);
  return plot;
}

const swatch = ({ type, color }) => html`<span class="swatch swatch-${type ?? "line"}" style=${{ color }} />`;

function Tooltip({ chart, plot, index }) {
  const { x, series, markers, time, xLabel = "" } = chart;
  const formatX =
    chart.formatX ?? (time ? (at) => `${isThisYear(at) ? weekday(at) : date(at)}, ${minute(at)}` : number);
  const left = plot.over.offsetLeft + plot.cursor.left;
  const style = left < plot.width / 2 ? { left: `${left + 12}px` } : { right: `${plot.width - left + 12}px` };
  const row = (item) => {
    const format = item.format ?? (item.axis === "right" ? chart.formatRight : chart.format) ?? number;
    const value = item.values[index];
    return html`<p>${swatch(item)}${item.label}<b>${Number.isFinite(value) ? format(value) : "–"}</b></p>`;
  };
  const inBucket = markers.filter((marker) => marker.x >= x[index] && marker.x < (x[index + 1] ?? Infinity));
  return html`<div class="chart-tooltip" style=${style}>
    <strong>${xLabel} ${formatX(x[index])}</strong>
    ${series.map(row)}
    ${inBucket.map(({ label }) => html`<p>${swatch({ type: "marker" })}${label}</p>`)}
  </div>`;
}

function Legend({ series, hidden, onChange, hint }) {
  const entry = (item) => {
    const isShown = !hidden.includes(item.label);
    const toggle = () =>
      onChange(isShown ? [...hidden, item.label] : hidden.filter((label) => label !== item.label));
    return html`<button type="button" aria-pressed=${isShown} onClick=${toggle}>
      ${swatch(item)}${item.label}${item.axis === "right" && " (right axis)"}
    </button>`;
  };
  return html`<div class="chart-legend">
    ${series.map(entry)}
    ${hint && html`<span class="push hide-on-phone">${hint}</span>`}
  </div>`;
}

/**
 * A chart of `series` over `x`, which holds ascending bucket starts in Unix milliseconds. If `time` is false,
 * `x` holds any numbers, described by `xLabel` and `formatX`.
 *
 * A series is `{ label, values, color, type, axis, dashed, format }`. `type` is `line`, `area` or `bar`, and
 * `stacked` stacks the bars. `format` and `formatRight` format the two axes. `markers` are `{ x, label }`.
 * Dragging calls `onZoom(from, to)`, and a click or Enter calls `onSelect(index)`.
 */
export function Chart({ label, height = 220, time = true, ...props }) {
  const { x, onSelect, onZoom, hint = onZoom && "Drag to zoom" } = props;
  const container = useRef();
  const [hidden, setHidden] = useState([]);
  const [cursor, setCursor] = useState(null);
  const all = props.series
    .filter(Boolean)
    .map((item, index) => ({ ...item, color: item.color ?? seriesColor(index) }));
  const end = x.at(-1) + (time ? stepOf({ x, time }) : 0);
  const markers = (props.markers ?? []).filter((marker) => marker.x >= x[0] && marker.x <= end);
  const chart = {
    ...props,
    height,
    time,
    markers,
    series: all.filter((item) => !hidden.includes(item.label)),
  };
  const plot = usePlot(container, chart, setCursor);
  const hasCursor = cursor !== null && cursor < x.length;

  const select = () => hasCursor && onSelect?.(cursor);
  const onKeyDown = (event) => {
    if (event.key === "Enter") return select();
    const targets = {
      ArrowLeft: (cursor ?? x.length) - 1,
      ArrowRight: (cursor ?? -1) + 1,
      Home: 0,
      End: x.length - 1,
    };
    const value = plot.current.data[0][targets[event.key]];
    if (value === undefined) return;
    event.preventDefault();
    plot.current.setCursor({ left: plot.current.valToPos(value, "x"), top: 1 });
  };
  const onBlur = () => plot.current.setCursor({ left: -10, top: -10 });
  const style = { height: `${height}px`, cursor: onSelect ? "pointer" : "crosshair" };
  return html`<figure class="chart" aria-label=${label}>
    <div ref=${container} class="chart-plot" style=${style} role="img" tabindex="0" aria-label=${label}
      aria-description="Use the arrow keys to read the values."
      onClick=${select} onKeyDown=${onKeyDown} onBlur=${onBlur} />
    <div aria-live="polite">
      ${hasCursor && html`<${Tooltip} chart=${chart} plot=${plot.current} index=${cursor} />`}
    </div>
    <${Legend} series=${all} hidden=${hidden} onChange=${setHidden} hint=${hint} />
    <ul class="visually-hidden">${markers.map((marker) => html`<li>${marker.label}</li>`)}</ul>
  </figure>`;
}
