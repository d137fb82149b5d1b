// Extracts time windows from a rule expression, so that pages can show the events within them.
// `user.payments.within("1h")` is a sliding window, and `user.payments.this("day")` is a UTC calendar window.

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
 * Returns the start (Unix ms) of the expression's longest window over the entity's events, or null. A `[let]`
 * name does not identify its entity, so such windows count only if `isOnlyEntity` is set.
 */
export function windowStart(expression, entity, at, isOnlyEntity = false) {
  const windows = expression.matchAll(/(?:(\w+)\.)?\w+\.(within|around|this)\("(\w+)"\)/g);
  const starts = [...windows]
    .filter(([, owner]) => owner === entity || (owner === undefined && isOnlyEntity))
    .map(([, , kind, width]) => start(kind, width, at));
  return starts.filter(Boolean).sort((a, b) => a - b)[0] ?? null;
}
