// Formats numbers and times as strings. A missing value becomes a dash. Times can be ISO 8601 strings, Unix
// milliseconds or dates, and are shown in the browser's time zone. For amounts, see money.js.

export const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;

const orDash = (format) => (value) =>
  value === null || value === undefined || Number.isNaN(value) ? "–" : format(value);
const numberFormat = (options) => orDash(new Intl.NumberFormat("en", options).format);

function timeFormat(options) {
  const { format } = new Intl.DateTimeFormat("en-GB", options);
  return orDash((at) => (Number.isNaN(new Date(at).getTime()) ? String(at) : format(new Date(at))));
}

export const count = numberFormat({ maximumFractionDigits: 0 });
export const compact = numberFormat({ notation: "compact", maximumSignificantDigits: 3 });

const tenths = numberFormat({ maximumFractionDigits: 1 });
const fraction = numberFormat({ maximumSignificantDigits: 2 });

/** Formats a number with fewer decimals the larger it is. */
export function number(value) {
  if (Math.abs(value) < 1) return fraction(value);
  return Math.abs(value) < 100 ? tenths(value) : count(value);
}

/** Formats a fraction as a percentage. A small nonzero fraction is never rounded to 0%. */
export const percent = orDash((share) => `${number(share * 100)}%`);

/** Formats a count followed by the singular or plural noun. */
export const plural = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;

export const bytes = orDash((size) => {
  const power = Math.min(Math.floor(Math.log10(Math.max(size, 1)) / 3), 4);
  return `${number(size / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
});

export const clock = timeFormat({ hour: "2-digit", minute: "2-digit", second: "2-digit" });
export const minute = timeFormat({ hour: "2-digit", minute: "2-digit" });
export const day = timeFormat({ day: "numeric", month: "short" });
export const weekday = timeFormat({ weekday: "short", day: "numeric", month: "short" });
export const date = timeFormat({ day: "numeric", month: "short", year: "numeric" });

export const isThisYear = (at) => new Date(at).getFullYear() === new Date().getFullYear();

/** Formats a date and time, omitting the current year. */
export const dateTime = orDash((at) => `${isThisYear(at) ? day(at) : date(at)}, ${clock(at)}`);

const UNITS = Object.entries({ day: 86_400_000, hour: 3_600_000, minute: 60_000, second: 1000 });

/** Formats milliseconds, rounded to the largest unit. */
export const duration = orDash((ms) => {
  const [name, length] = UNITS.find(([, length]) => ms >= length) ?? UNITS.at(-1);
  return plural(Math.round(ms / length), name);
});

/** Formats a time such as "3 hours ago" or "in 2 days". */
export const relativeTime = orDash((at) => {
  const ms = new Date(at) - Date.now();
  if (Math.abs(ms) < 5000) return "just now";
  return ms < 0 ? `${duration(-ms)} ago` : `in ${duration(ms)}`;
});
