// The events of whom a decision is about up to its own, and which of them lie in the windows of its rules.

import { h } from "./dom.js";
import { plural, time, value } from "./format.js";
import * as links from "./links.js";
import { badge, isRefusal, outcomeOf, scoreText } from "./outcomes.js";
import { section, table } from "./parts.js";
import { timeLine } from "./time_line.js";
import { windowStart } from "./windows.js";

/** So many values of each event have room beside its decision. */
const VALUES_MAX = 5;

/** A compiled procedure's history also has what was only recorded, as the exits of the metro. */
const isUndecided = (event) => event.what !== undefined && event.id === null;

/** `3 events, 1 refused`. A row without a column for the action may not lead to its decision. */
export function tally(events) {
  const refused = events.filter((event) => isRefusal(event.outcome)).length;
  const unknown = events.filter((event) => !event.action && event.what === undefined).length;
  const rest = unknown > 0 ? `, ${unknown} without a known decision` : "";
  return `${plural(events.length, "event")}, ${refused} refused${rest}`;
}

/** The known events before a decision that lie in a rule's window, oldest first. */
export function counted(rule, decision) {
  const at = Date.parse(decision.event_at ?? decision.at);
  const [entity, other] = Object.keys(decision.about ?? {});
  const start = windowStart(rule.when ?? "", entity, at, !other);
  const isInside = (event) => Date.parse(event.at) >= start && Date.parse(event.at) <= at;
  if (start === null || !decision.history) return [];
  // A row that leads to no decision is known by its time alone.
  const isThis = (event) => (event.id ? event.id === decision.id : Date.parse(event.at) === at);
  const earlier = decision.history.slice(decision.history.findIndex(isThis) + 1);
  return earlier.filter((event) => !isUndecided(event) && isInside(event)).reverse();
}

export function history(decision, hits) {
  const [[kind, entity] = []] = Object.entries(decision.about ?? {});
  if (!entity || !decision.history?.length) return null;
  const countedIds = new Set(hits.flatMap((rule) => counted(rule, decision)).map((event) => event.id));
  const events = decision.history.map((event) => ({
    ...event,
    outcome: event.outcome ?? outcomeOf(event.action),
    isThis: event.id === decision.id,
    hasCounted: event.id !== null && countedIds.has(event.id),
  }));
  const hasScores = events.some((event) => event.score !== null);
  const names = tellingValues(decision, hits);
  const line = ({ id, at, action, outcome, score, values, isThis }) =>
    h(
      "tr",
      { "aria-current": isThis && "true" },
      h("td", links.toDecision(id, time(at), { "data-row": true })),
      h("td", action ? badge(action, outcome) : "–"),
      hasScores && h("td", scoreText(score) ?? "–"),
      names.map((name) => h("td", values[name] == null ? "–" : value(values[name]))),
    );
  return section(
    "history",
    [`The latest of ${kind} `, links.about({ [kind]: entity }), ` until then: ${tally(events)}`],
    timeLine(events.filter((event) => !isUndecided(event))),
    table(["Time", "Decision", ...(hasScores ? ["Score"] : []), ...names], events.map(line)),
  );
}

/**
 * Values that rules looked at come first, for they explain the most; what the table says anyway is left out.
 */
function tellingValues({ about, event, values, history }, hits) {
  const seen = new Set(
    hits.flatMap((rule) => rule.parts ?? []).flatMap(({ seen }) => seen.map(([name]) => name)),
  );
  const isId = (name) => event !== null && values[name] === event;
  const isSaid = ({ id, at, action, score }, value) =>
    [id, at, action, score, ...Object.values(about)].some((said) => String(said) === String(value));
  const tells = (name) =>
    !isId(name) && history.some(({ values, ...row }) => values[name] != null && !isSaid(row, values[name]));
  const names = Object.keys(history[0].values).filter(tells);
  return names.sort((a, b) => seen.has(b) - seen.has(a)).slice(0, VALUES_MAX);
}
