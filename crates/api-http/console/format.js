// Formatting of numbers and times. Times use the browser's time zone.

import { h } from "./dom.js";

export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

const format = (options) => new Intl.DateTimeFormat("en-GB", options);
const CLOCK = format({ hour: "2-digit", minute: "2-digit", second: "2-digit" });
const MINUTE = format({ hour: "2-digit", minute: "2-digit" });
const DAY = format({ day: "numeric", month: "short" });
const DATE = format({ day: "numeric", month: "short", year: "numeric" });
const COUNT = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const TENTHS = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const PERCENT = new Intl.NumberFormat("en", { style: "percent", maximumFractionDigits: 1 });

export const clock = (at) => CLOCK.format(at);
export const minute = (at) => MINUTE.format(at);
export const day = (at) => DAY.format(at);
export const count = (number) => COUNT.format(number);

/** Formats a number, with at most one decimal below 100 and none otherwise. */
export const number = (value) => (Math.abs(value) < 100 ? TENTHS : COUNT).format(value);
export const percent = (share) => PERCENT.format(share);

/** Formats a count followed by the singular or plural noun. */
export const plural = (number, item, many = `${item}s`) => `${count(number)} ${number === 1 ? item : many}`;

/** Formats a time, including the date unless it is today. */
export function dateTime(at, now = Date.now()) {
  if (DATE.format(at) === DATE.format(now)) return clock(at);
  return `${at.getFullYear() === new Date(now).getFullYear() ? day(at) : DATE.format(at)}, ${clock(at)}`;
}

/** Renders a `<time>` element with the exact UTC timestamp as its tooltip. */
export function time(text, formatter = dateTime) {
  const at = new Date(text);
  return h(
    "time",
    { datetime: text, title: `${text.replace("T", " ").replace("Z", "")} UTC` },
    formatter(at),
  );
}

/** Renders an event field. Null is shown as "missing". */
export function value(raw) {
  if (raw === null || raw === undefined) return h("i", "missing");
  return /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(raw) ? time(raw) : String(raw);
}

/** Formats a duration, rounded to its largest unit. */
export function formatDuration(ms) {
  const units = [
    [86_400_000, "day"],
    [3_600_000, "hour"],
    [60_000, "minute"],
    [1000, "second"],
  ];
  const [length, name] = units.find(([length]) => ms >= length) ?? units.at(-1);
  return plural(Math.round(ms / length), name);
}

/** Renders a timestamp given in microseconds since the Unix epoch. */
export function micros(us) {
  const at = new Date(Number(us) / 1000);
  return Number.isNaN(at.getTime()) ? String(us) : time(at.toISOString());
}

/** Renders a SQL value. */
export function cell(value, isTime) {
  if (value === null || value === undefined) return h("i.quiet", "null");
  return isTime ? micros(value) : String(value);
}

export function bytes(size) {
  const power = Math.min(Math.floor(Math.log10(Math.max(size, 1)) / 3), 4);
  return `${number(size / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}
