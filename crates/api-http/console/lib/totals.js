// Reads stored totals and arranges them in time buckets for charts. Times are in Unix milliseconds.

import { actionColor, isDecline } from "./actions.js";
import { duration } from "./format.js";
import { Failure, get } from "./http.js";
import { resolveRange } from "./time-range.js";

export const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;
export const DAY_MS = 86_400_000;

/** The age from which totals exist only for whole hours in UTC. */
export const RETENTION_MS = 400 * DAY_MS;
const STEPS_MS = [1, 5, 15, 60, 120, 300, 900, 3600, 10_800, 21_600].map((seconds) => seconds * 1000);
const BUCKETS_MAX = 64;
const DAY_BUCKETS_MAX = 120;
const EXTENT_BUCKETS = 750;
const OUTCOMES = ["block", "reject", "review", "accept", "none"];

export const iso = (ms) => new Date(ms).toISOString();
export const sum = (rows, value = (row) => row.count) => rows.reduce((total, row) => total + value(row), 0);
export const share = (part, whole) => (whole > 0 ? part / whole : null);

/** Returns whether a row counts events that were imported without one of the policy's actions. */
export const isImported = (row) => row.outcome === "none";
export const imported = (row) => (isImported(row) ? row.count : 0);
export const decided = (row) => (isImported(row) ? 0 : row.count);

/** Returns the number of events that rules evaluated. Imported events can have an action, but no hits. */
export const evaluated = (row) => row.count - (row.imported ?? 0);
export const declined = (row) => (isDecline(row.outcome) ? row.count : 0);
export const reviewed = (row) => (row.outcome === "review" ? row.count : 0);

/** Equal intervals that cover a time range. The range can cut off the first and the last one. */
export class Buckets {
  /** Divides a range from the URL, rounded outward to `unit`, at local boundaries such as midnight. */
  constructor(range, { unit = MINUTE_MS, isUtc = false } = {}) {
    const { from, to } = resolveRange(range);
    const end = to ? Date.parse(to) : Date.now();
    const start = from ? Date.parse(from) : end - RETENTION_MS;
    const isOld = start < Date.now() - RETENTION_MS - MINUTE_MS;
    this.unit = isOld ? Math.max(unit, HOUR_MS) : unit;
    this.to = Math.ceil(end / this.unit) * this.unit;
    this.from = Math.floor(start / this.unit) * this.unit;
    const span = this.to - this.from;
    if (!(span > 0)) throw new Failure("rejected", "the start of the date range must be before its end");
    this.step =
      STEPS_MS.find((step) => step >= this.unit && span / step <= BUCKETS_MAX) ??
      Math.ceil(span / DAY_MS / DAY_BUCKETS_MAX) * DAY_MS;
    const zoneOffset = isUtc ? 0 : new Date(this.to).getTimezoneOffset() * MINUTE_MS;
    const offset = isOld ? Math.floor(zoneOffset / HOUR_MS) * HOUR_MS : zoneOffset;
    const first = Math.floor((this.from - offset) / this.step) * this.step + offset;
    const length = Math.ceil((this.to - first) / this.step);
    this.starts = Array.from({ length }, (_, index) => first + index * this.step);
  }

  /** A description of the interval, such as `per hour` or `per 3 hours`. */
  get label() {
    return `per ${duration(this.step).replace(/^1 /, "")}`;
  }

  /** Sums `value` over the rows in each bucket. */
  sums(rows, value = (row) => row.count) {
    const sums = this.starts.map(() => 0);
    for (const row of rows) {
      const index = Math.floor((Date.parse(row.start) - this.starts[0]) / this.step);
      if (index in sums) sums[index] += value(row);
    }
    return sums;
  }

  /** Returns `value` as a share of `whole` in each bucket, or null where that is zero. */
  rates(rows, value, whole = decided) {
    const counts = this.sums(rows, whole);
    return this.sums(rows, value).map((part, index) => share(part, counts[index]));
  }

  /** Returns the URL parameters for a part of the range. */
  between(from, to) {
    const start = Math.max(Math.floor(from / this.unit) * this.unit, this.from);
    const end = Math.min(Math.ceil(to / this.unit) * this.unit, this.to);
    return { from: iso(start), to: iso(Math.max(end, start + this.unit)) };
  }

  rangeAt(index) {
    return this.between(this.starts[index], this.starts[index] + this.step);
  }

  /** Returns the props of a `Chart` that passes a clicked or dragged range to `onRange`. */
  chartProps(onRange) {
    return {
      x: this.starts,
      onSelect: (index) => onRange(this.rangeAt(index)),
      onZoom: (from, to) => onRange(this.between(from, to)),
    };
  }
}

/** Fetches the totals of a range. */
export const readTotals = ({ from, to }, params) =>
  get("/api/v1/decisions/totals", { ...params, from: iso(from), to: iso(to) });

/** Returns the range from the first to the last matching event, rounded outward, or null if there is none. */
export async function readExtent(params, before = Date.now()) {
  let range = { from: 0, to: Math.ceil(before / DAY_MS) * DAY_MS };
  for (const unit of [DAY_MS, HOUR_MS]) {
    const step = Math.ceil((range.to - range.from) / unit / EXTENT_BUCKETS) * unit;
    const { rows } = await readTotals(range, { ...params, interval: `${step / MINUTE_MS}m` });
    if (rows.length === 0) return null;
    range = { from: Date.parse(rows[0].start), to: Math.min(Date.parse(rows.at(-1).start) + step, range.to) };
  }
  return { from: iso(range.from), to: iso(range.to) };
}

export const warningsOf = (responses) => [...new Set(responses.flatMap(({ warnings }) => warnings ?? []))];

/** Fetches the totals of each bucket. The API has equal intervals, so a shorter first one is read apart. */
export async function readSeries({ from, to, step, starts }, params) {
  const boundary = starts.find((start) => start >= from) ?? to;
  const ranges = [
    { from, to: boundary },
    { from: boundary, to },
  ].filter((range) => range.from < range.to);
  const interval = `${step / MINUTE_MS}m`;
  const parts = await Promise.all(ranges.map((range) => readTotals(range, { ...params, interval })));
  return {
    rows: parts.flatMap((part) => part.rows),
    complete: parts.every((part) => part.complete),
    warnings: warningsOf(parts),
  };
}

/** Returns one bar series per action, strictest first, followed by one for imported events. */
export function actionSeries(buckets, rows, value) {
  const rank = ([{ outcome }]) => OUTCOMES.indexOf(outcome);
  const actionOf = (row) => (isImported(row) ? "" : row.action);
  return [...Map.groupBy(rows, actionOf).values()]
    .sort((a, b) => rank(a) - rank(b) || a[0].action.localeCompare(b[0].action))
    .map((group) => ({
      label: actionOf(group[0]) || "Imported",
      color: actionColor(group[0].action, group[0].outcome),
      type: "bar",
      values: buckets.sums(group, value),
    }));
}
