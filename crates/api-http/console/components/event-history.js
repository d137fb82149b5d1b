// An entity's events up to a decision, as a timeline and a table.

import { actionColor, isDecline, outcomeOf } from "../lib/actions.js";
import { matchedRules, scoreText } from "../lib/decisions.js";
import { dateTime, duration, plural } from "../lib/format.js";
import { decisionUrl, isMasked } from "../lib/links.js";
import { formatMoney } from "../lib/money.js";
import { findPolicy } from "../lib/policies.js";
import { eventsInWindow, isUndecided } from "../lib/rule-windows.js";
import { html } from "../vendor/preact.js";
import { ActionBadge, Card, DecisionLink, EntityLink, Table, Time, Value } from "./index.js";

/** Maximum number of event fields shown as table columns. */
const VALUES_MAX = 5;

const urlOf = ({ id }) => (id && !isMasked(id) ? decisionUrl(id) : null);

/** Returns a summary such as `3 events, 1 declined`. Rows with no recorded action are counted separately. */
export function tally(events) {
  const declined = events.filter((event) => isDecline(event.outcome)).length;
  const unknown = events.filter((event) => !event.action && event.what === undefined).length;
  const rest = unknown > 0 ? `, ${unknown} without a known decision` : "";
  return `${plural(events.length, "event")}, ${declined} declined${rest}`;
}

/** Renders the field `name` of an event's `values`: an entity key as a link, and the amount as money. */
export function EventField({ name, values, policy }) {
  const [value, money] = [values[name], policy?.money];
  const entity = policy?.entities.find(({ column }) => column === name);
  if (value != null && entity) return html`<${EntityLink} id=${value} kind=${entity.name} />`;
  const currency = money?.currency_column ? String(values[money.currency_column] ?? "").toUpperCase() : null;
  // Only the server translates numeric currency codes, so such an amount is shown as it is stored.
  if (value != null && name === money?.column && (currency === null || /^[A-Z]{3,4}$/.test(currency))) {
    return html`<span title=${`Stored as ${value}`}>${formatMoney(value, money, currency)}</span>`;
  }
  return html`<${Value} value=${value} />`;
}

/** Renders the `history` of an explanation. */
export function EventHistory({ decision }) {
  const [[kind, key] = []] = Object.entries(decision.about ?? {});
  if (key == null || !decision.history?.length) return null;
  const [hits, policy] = [matchedRules(decision), findPolicy(decision.policy, decision.pack)];
  const inWindow = new Set(hits.flatMap((rule) => eventsInWindow(rule, decision)));
  const events = decision.history.map((event) => ({
    ...event,
    outcome: event.outcome ?? outcomeOf(event.action),
    isCurrent: event.id === decision.id,
    isInWindow: inWindow.has(event),
  }));
  const badge = ({ action, outcome }) => html`<${ActionBadge} action=${action} outcome=${outcome} />`;
  const time = ({ id, at }) => html`<${DecisionLink} id=${id}><${Time} value=${at} /><//>`;
  const hasScores = events.some((event) => event.score !== null);
  const columns = [
    { header: "Time", nowrap: true, cell: time },
    { header: "Action", cell: (event) => (event.action ? badge(event) : "–") },
    hasScores && { header: "Score", numeric: true, cell: (event) => scoreText(event.score) },
    ...relevantFields(decision, hits).map((name) => ({
      header: name,
      nowrap: true,
      numeric: name === policy?.money?.column,
      cell: ({ values }) =>
        values[name] == null ? "–" : html`<${EventField} name=${name} values=${values} policy=${policy} />`,
    })),
  ];
  const title = html`History of ${kind} <${EntityLink} id=${key} kind=${kind} />`;
  return html`<${Card} title=${title} subtitle=${`Up to this event: ${tally(events)}`} flush>
    <${Timeline} events=${events.filter((event) => !isUndecided(event))} />
    <${Table} label="Earlier events" rows=${events} columns=${columns} rowHref=${urlOf}
      isCurrent=${(event) => event.isCurrent} />
  <//>`;
}

/** Renders a dot for each event. Assistive technology skips it, because the table has the same data. */
function Timeline({ events }) {
  const times = events.map((event) => Date.parse(event.at));
  const [first, last] = [Math.min(...times), Math.max(...times)];
  if (!(first < last)) return null;
  const dot = (event, index) => html`<a href=${urlOf(event)} tabindex="-1">
    <title>${event.action}, ${dateTime(event.at)}</title>
    <circle cx=${`${(100 * (times[index] - first)) / (last - first)}%`} cy="50%" r=${event.isCurrent ? 8 : 5}
      opacity=${event.isCurrent || event.isInWindow ? 1 : 0.45}
      style=${{ fill: actionColor(event.action, event.outcome) }} />
  </a>`;
  return html`<div class="decision-timeline" aria-hidden="true">
    <svg><line x1="0" x2="100%" y1="50%" y2="50%" />${events.map(dot).reverse()}</svg>
    <p class="row between muted small">
      <span>${dateTime(first)}</span><span>${duration(last - first)}</span><span>${dateTime(last)}</span>
    </p>
  </div>`;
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
