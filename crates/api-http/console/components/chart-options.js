// Translates the properties of `Chart` into uPlot's options and data.

import { clock, compact, day, minute, number } from "../lib/format.js";
import uPlot from "../vendor/uplot.js";

const INTEGER_STEPS = Array.from({ length: 16 }, (_, power) =>
  [1, 2, 5].map((step) => step * 10 ** power),
).flat();

const isBar = ({ type }) => type === "bar";
const scaleOf = ({ axis }) => (axis === "right" ? "right" : "y");

/** Returns the distance between x values, which is the width of a bucket. */
export const stepOf = ({ x, time }) =>
  x.length > 1 ? (x.at(-1) - x[0]) / (x.length - 1) : time ? 60_000 : 1;

/** Returns the series in painting order: the tallest bars of a stack first, and lines on top. */
const paintOrder = (series) => [...series.filter(isBar).reverse(), ...series.filter((item) => !isBar(item))];

export function plotData(chart) {
  const { x, series, stacked, time } = chart;
  const totals = x.map(() => 0);
  const heights = (item) =>
    x.map((_, index) => {
      const value = Number.isFinite(item.values[index]) ? item.values[index] : null;
      return stacked && isBar(item) && value ? (totals[index] += value) : value;
    });
  const columns = paintOrder(series.map((item) => ({ ...item, values: heights(item) })));
  // A bar spans its bucket, so that markers fall on the bucket that contains them.
  const shift = time && series.some(isBar) ? stepOf(chart) / 2 : 0;
  return [x.map((value) => value + shift), ...columns.map(({ values }) => values)];
}

/** Resolves a CSS color for use on a canvas, which does not support variables. */
function resolveColor(element, color) {
  element.style.color = color;
  return getComputedStyle(element).color;
}

/** Returns the indexes of the values between two gaps, which a line would not show. */
function isolatedPoints({ data }, series) {
  const isGap = (index) => (data[series][index] ?? null) === null;
  return [...data[series].keys()].filter((index) => !isGap(index) && isGap(index - 1) && isGap(index + 1));
}

function seriesOptions(item, paint) {
  const [scale, color] = [scaleOf(item), paint(item.color)];
  if (isBar(item))
    return {
      scale,
      fill: color,
      width: 0,
      points: { show: false },
      paths: uPlot.paths.bars({ size: [0.82] }),
    };
  return {
    scale,
    stroke: color,
    width: 1.75,
    dash: item.dashed ? [5, 4] : undefined,
    fill: item.type === "area" ? paint(`color-mix(in srgb, ${item.color} 14%, transparent)`) : undefined,
    points: { show: false, filter: isolatedPoints, size: 4, fill: color },
  };
}

function axes(latest, paint, font) {
  const { series, time, xLabel } = latest.current;
  const common = { stroke: paint("var(--text-muted)"), font, ticks: { show: false }, grid: { show: false } };
  const timeTick = (at) => (at % 60_000 ? clock(at) : minute(at) === "00:00" ? day(at) : minute(at));
  const distinct = (labels) => labels.map((label, index) => (label === labels[index - 1] ? "" : label));
  const xValues = (_, ticks) =>
    distinct(ticks.map((tick) => (time ? timeTick : (latest.current.formatX ?? number))(tick)));
  const yAxis = (scale, format) => ({
    ...common,
    scale,
    show: series.some((item) => scaleOf(item) === scale),
    size: (_, labels) => 14 + 7 * Math.max(2, ...(labels ?? []).map((label) => String(label).length)),
    space: 36,
    values: (_, ticks) => distinct(ticks.map((tick) => (latest.current[format] ?? compact)(tick))),
    ...(hasIntegers(series, scale) && { incrs: INTEGER_STEPS }),
  });
  return [
    { ...common, size: 26, space: 72, values: xValues, label: xLabel, labelFont: font, labelSize: 18 },
    { ...yAxis("y", "format"), grid: { stroke: paint("var(--border)"), width: 1 } },
    { ...yAxis("right", "formatRight"), side: 1 },
  ];
}

/** Returns whether a scale shows only whole numbers, and so needs no fractional ticks. */
export const hasIntegers = (series, scale) =>
  series.every((item) => scaleOf(item) !== scale || item.values.every((value) => !(value % 1)));

function drawMarkers(plot, markers, color) {
  const { ctx, bbox } = plot;
  const unit = devicePixelRatio;
  ctx.save();
  Object.assign(ctx, { strokeStyle: color, fillStyle: color, lineWidth: unit });
  ctx.setLineDash([3 * unit, 3 * unit]);
  Object.assign(ctx, { font: `${11 * unit}px system-ui`, textAlign: "right", textBaseline: "middle" });
  let previous = bbox.left;
  for (const marker of markers.toSorted((a, b) => a.x - b.x)) {
    const left = Math.min(Math.round(plot.valToPos(marker.x, "x", true)), bbox.left + bbox.width);
    ctx.stroke(new Path2D(`M${left} ${bbox.top}v${bbox.height}`));
    ctx.fill(new Path2D(`M${left} ${bbox.top}l${-4 * unit} ${-6 * unit}h${8 * unit}z`));
    const hasRoom = ctx.measureText(marker.label).width + 12 * unit < left - previous;
    if (hasRoom) ctx.fillText(marker.label, left - 6 * unit, bbox.top - 2 * unit);
    previous = left;
  }
  ctx.restore();
}

/** Reports the dragged range, extended to whole buckets. */
function zoom(plot, chart) {
  const { left, width } = plot.select;
  if (width === 0) return;
  const [first, last] = [plot.posToIdx(left), plot.posToIdx(left + width)];
  plot.setSelect({ width: 0, height: 0 }, false);
  chart.onZoom?.(chart.x[first], chart.x[last + 1] ?? Math.round(chart.x[last] + stepOf(chart)));
}

/** Returns uPlot's options. `latest` is a ref to the chart's properties, so callbacks never see old ones. */
export function plotOptions(element, latest, onCursor) {
  const { series, height, time, onZoom } = latest.current;
  const paint = (color) => resolveColor(element, color);
  const markerColor = paint("var(--text-muted)");
  const xRange = ({ data: [x] }) => {
    const margin = series.some(isBar) || x.length === 1 ? stepOf(latest.current) / 2 : 0;
    return x.length > 0 ? [x[0] - margin, x.at(-1) + margin] : [0, 1];
  };
  const yScale = { range: (_, min, max) => [Math.min(min ?? 0, 0), max > 0 ? max * 1.05 : 1] };
  return {
    width: element.clientWidth,
    height,
    ms: 1,
    padding: [10, null, 0, null],
    legend: { show: false },
    cursor: { y: false, points: { show: false }, drag: { x: Boolean(onZoom), setScale: false, dist: 6 } },
    scales: { x: { time, range: xRange }, y: yScale, right: yScale },
    axes: axes(latest, paint, `12px ${getComputedStyle(element).fontFamily}`),
    series: [{}, ...paintOrder(series).map((item) => seriesOptions(item, paint))],
    hooks: {
      draw: [(plot) => drawMarkers(plot, latest.current.markers, markerColor)],
      setCursor: [({ cursor }) => onCursor(cursor.idx ?? null)],
      setSelect: [(plot) => zoom(plot, latest.current)],
    },
  };
}
