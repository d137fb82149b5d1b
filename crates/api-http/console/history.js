// An entity's event history up to a decision, and the events that fall within each rule's window.

import { section, table } from "./components.js";
import { h } from "./dom.js";
import { plural, time, value } from "./format.js";
import * as links from "./links.js";
import { badge, isDecline, outcomeOf, scoreText } from "./outcomes.js";
import { timeline } from "./timeline.js";
import { windowStart } from "./windows.js";

/** Maximum number of event fields shown as table columns. */
const VALUES_MAX = 5;

/** Returns whether a compiled procedure recorded the event without a decision, as it does for metro exits. */
const isUndecided = (event) => event.what !== undefined && event.id === null;

/** Returns a summary such as `3 events, 1 declined`. Rows with no recorded action are counted separately. */
export function tally(events) {
  const refused = events.filter((event) => isDecline(event.outcome)).length;
  const unknown = events.filter((event) => !event.action && event.what === undefined).length;
  const rest = unknown > 0 ? `, ${unknown} without a known decision` : "";
  return `${plural(events.length, "event")}, ${refused} declined${rest}`;
}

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

export function history(decision, hits) {
  const [[kind, entity] = []] = Object.entries(decision.about ?? {});
  if (!entity || !decision.history?.length) return null;
  const countedIds = new Set(hits.flatMap((rule) => eventsInWindow(rule, decision)).map((event) => event.id));
  const events = decision.history.map((event) => ({
    ...event,
    outcome: event.outcome ?? outcomeOf(event.action),
    isCurrent: event.id === decision.id,
    isInWindow: event.id !== null && countedIds.has(event.id),
  }));
  const hasScores = events.some((event) => event.score !== null);
  const names = relevantFields(decision, hits);
  const line = ({ id, at, action, outcome, score, values, isCurrent }) =>
    h(
      "tr",
      { "aria-current": isCurrent && "true" },
      h("td", links.toDecision(id, time(at), { "data-row": true })),
      h("td", action ? badge(action, outcome) : "–"),
      hasScores && h("td", scoreText(score) ?? "–"),
      names.map((name) => h("td", values[name] == null ? "–" : value(values[name]))),
    );
  return section(
    "history",
    [`History of ${kind} `, links.about({ [kind]: entity }), ` up to this event: ${tally(events)}`],
    timeline(events.filter((event) => !isUndecided(event))),
    table(["Time", "Decision", ...(hasScores ? ["Score"] : []), ...names], events.map(line)),
  );
}

/** Chooses the event fields to show. Fields that matched rules read come first; duplicates are omitted. */
function relevantFields({ about, event, values, history }, hits) {
  const seen = new Set(
    hits.flatMap((rule) => rule.parts ?? []).flatMap(({ seen }) => seen.map(([name]) => name)),
  );
  const isId = (name) => event !== null && values[name] === event;
  const isDuplicate = ({ id, at, action, score }, value) =>
    [id, at, action, score, ...Object.values(about)].some((other) => String(other) === String(value));
  const isInformative = (name) =>
    !isId(name) &&
    history.some(({ values, ...row }) => values[name] != null && !isDuplicate(row, values[name]));
  const names = Object.keys(history[0].values).filter(isInformative);
  return names.sort((a, b) => seen.has(b) - seen.has(a)).slice(0, VALUES_MAX);
}
