// Time ranges as they appear in URLs. A bound is an ISO 8601 timestamp or an offset from now, such as `-7d`.

export const UNITS_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };

/** Options for choosing how long something lasts. */
export const DURATIONS = [
  ["1h", "1 hour"],
  ["1d", "1 day"],
  ["7d", "1 week"],
  ["30d", "30 days"],
  ["365d", "1 year"],
];

/** Returns the ISO timestamp at an offset from now, such as `7d` or `-7d`, or null for any other input. */
export function fromNow(offset) {
  const [, number, unit] = /^(-?\d{1,5})([smhdw])$/.exec(offset ?? "") ?? [];
  return unit ? new Date(Date.now() + number * UNITS_MS[unit]).toISOString() : null;
}

/** Replaces offsets with timestamps. An invalid bound is passed through, so that the server reports it. */
export function resolveRange({ from, to }) {
  const resolve = (bound) => fromNow(bound) ?? (bound || null);
  return { from: resolve(from), to: resolve(to) };
}
