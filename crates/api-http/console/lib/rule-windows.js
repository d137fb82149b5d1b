// Extracts time windows from a rule expression, so that pages can show the events within them.
// `user.payments.within("1h")` is a sliding window, and `user.payments.this("day")` is a UTC calendar window.

import { UNITS_MS } from "./time-range.js";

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

/** Returns whether a compiled procedure recorded the event without a decision, as it does for metro exits. */
export const isUndecided = (event) => event.what !== undefined && event.id === null;

/** Returns the events before `decision` that fall within the rule's window, oldest first. */
export function eventsInWindow(rule, decision) {
  const at = Date.parse(decision.event_at ?? decision.at);
  const [entity, other] = Object.keys(decision.about ?? {});
  const start = windowStart(rule.when ?? "", entity, at, !other);
  const isInside = (event) => Date.parse(event.at) >= start && Date.parse(event.at) <= at;
  if (start === null || !decision.history) return [];
  // A row without a decision ID can only be identified by its timestamp.
  const isCurrent = (event) => (event.id ? event.id === decision.id : Date.parse(event.at) === at);
  const earlier = decision.history.slice(decision.history.findIndex(isCurrent) + 1);
  return earlier.filter((event) => !isUndecided(event) && isInside(event)).reverse();
}
