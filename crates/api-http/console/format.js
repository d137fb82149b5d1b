// Times in the reader's zone, and numbers, written the same way on every page.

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

/** Digits behind the point only where they say something. */
export const number = (value) => (Math.abs(value) < 100 ? TENTHS : COUNT).format(value);
export const percent = (share) => PERCENT.format(share);

/** One of a thing, several of them. */
export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** With the date, if it was not today. */
export function moment(at, now = Date.now()) {
  if (DATE.format(at) === DATE.format(now)) return clock(at);
  return `${at.getFullYear() === new Date(now).getFullYear() ? day(at) : DATE.format(at)}, ${clock(at)}`;
}

/** A time in the document: short to read, exact to point at. */
export function time(text, write = moment) {
  const at = new Date(text);
  return h("time", { datetime: text, title: `${text.replace("T", " ").replace("Z", "")} UTC` }, write(at));
}

/** A value of an event as people read it; null is one that was missing. */
export function value(written) {
  if (written === null || written === undefined) return h("i", "missing");
  return /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(written) ? time(written) : String(written);
}

/** A span of time, in its largest unit. */
export function span(ms) {
  const units = [
    [86_400_000, "day"],
    [3_600_000, "hour"],
    [60_000, "minute"],
    [1000, "second"],
  ];
  const [length, name] = units.find(([length]) => ms >= length) ?? units.at(-1);
  return plural(Math.round(ms / length), name);
}

/** A time that is given in microseconds since 1970. */
export function micros(us) {
  const at = new Date(Number(us) / 1000);
  return Number.isNaN(at.getTime()) ? String(us) : time(at.toISOString());
}

/** A value of a row. */
export function cell(value, isTime) {
  if (value === null || value === undefined) return h("i.quiet", "null");
  return isTime ? micros(value) : String(value);
}

export function bytes(size) {
  const power = Math.min(Math.floor(Math.log10(Math.max(size, 1)) / 3), 4);
  return `${number(size / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}
