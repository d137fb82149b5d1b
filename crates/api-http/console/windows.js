// Which earlier events a rule looked at. Rules count within windows, `user.payments.within("1h")`, which
// slides, or `user.payments.this("day")`, which is the calendar's in UTC; the page shows the events inside of
// them.

const UNITS_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 7 * 86_400_000 };
const CALENDAR = {
  minute: (at) => at.setUTCSeconds(0, 0),
  hour: (at) => at.setUTCMinutes(0, 0, 0),
  day: (at) => at.setUTCHours(0, 0, 0, 0),
  month: (at) => new Date(at.setUTCHours(0, 0, 0, 0)).setUTCDate(1),
};

function start(kind, width, at) {
  if (kind === "this") return CALENDAR[width]?.(new Date(at));
  const [, number, unit] = /^(\d+)([smhdw])$/.exec(width) ?? [];
  return unit && at - number * UNITS_MS[unit];
}

/**
 * When the longest window of an expression over the entity's own events begins, or null if it has none. A
 * name of `[let]` does not say whose events it means, unless the entity `isAlone` in its policy.
 */
export function windowStart(expression, entity, at, isAlone = false) {
  const windows = expression.matchAll(/(?:(\w+)\.)?\w+\.(within|around|this)\("(\w+)"\)/g);
  const starts = [...windows]
    .filter(([, of]) => of === entity || (of === undefined && isAlone))
    .map(([, , kind, width]) => start(kind, width, at));
  return starts.filter(Boolean).sort((a, b) => a - b)[0] ?? null;
}
