// The explanation of one decision, for its own page and for panels on other pages.

import { isScore } from "../lib/actions.js";
import { headline, readDecision, readSummary, scoreText } from "../lib/decisions.js";
import { useQuery } from "../lib/hooks.js";
import { nullIfMissing } from "../lib/http.js";
import { consoleUrl, decisionUrl, isMasked } from "../lib/links.js";
import { formatMoney } from "../lib/money.js";
import { findPolicy, fullName, usePolicies } from "../lib/policies.js";
import { hasPermission } from "../lib/session.js";
import { h, html } from "../vendor/preact.js";
import { DecisionLabel } from "./decision-label.js";
import { EventField, EventHistory } from "./event-history.js";
import {
  ActionBadge,
  Async,
  Button,
  DecisionLink,
  Empty,
  EntityLink,
  EntityLinks,
  PolicyLink,
  Properties,
  SidePanel,
  Time,
} from "./index.js";
import { RuleResults, Section } from "./rule-results.js";

/** The event time is shown only if it differs from the decision time by at least this much. */
const LATE_MS = 60_000;

/**
 * Renders the explanation `decision`, or fetches the one with `id`. The decision time `at` selects among
 * decisions that share the ID. `compact` uses one column and omits the history.
 */
export function DecisionDetail({ id, at, decision, compact }) {
  const load = () => readDecision(id, { at }).catch(nullIfMissing);
  const query = useQuery(decision || isMasked(id) ? null : load, [id, at]);
  const explain = (found) =>
    found
      ? html`<${Explanation} key=${found.id} decision=${found} compact=${compact} />`
      : html`<${Empty} title="Decision not found">It may be older than the retention period.<//>`;
  if (decision) return explain(decision);
  if (isMasked(id)) {
    return html`<${Empty} title="This decision's ID is masked">You need the PERSONAL permission.<//>`;
  }
  return html`<${Async} query=${query}>${explain}<//>`;
}

/** Renders a decision in a side panel. */
export function DecisionPanel({ id, at, onClose }) {
  const href = decisionUrl(id) + (at ? `?${new URLSearchParams({ at })}` : "");
  const open = !isMasked(id) && html`<${Button} small href=${href} shortcut="o">Open full page<//>`;
  return html`<${SidePanel} title="Decision" actions=${open} onClose=${onClose}>
    <${DecisionDetail} id=${id} at=${at} compact />
  <//>`;
}

function Explanation({ decision, compact }) {
  usePolicies();
  const policy = findPolicy(decision.policy, decision.pack);
  const stored = useQuery(() => readSummary(decision), [decision.id, decision.at]);
  // The values in an event's description are masked as a whole.
  const values = typeof decision.values === "string" ? { values: decision.values } : (decision.values ?? {});
  const fields = Object.keys(values).map((name) => [name, h(EventField, { name, values, policy })]);
  const summary = html`<${Properties} columns items=${summaryItems(decision, policy, stored)} />`;
  const results = html`${decision.same_id && h(SharedId, { decision, compact })}
    <${RuleResults} decision=${decision} compact=${compact} />`;
  const data =
    fields.length > 0 &&
    html`<${Section} title="Event data" compact=${compact}><${Properties} items=${fields} /><//>`;
  if (compact) {
    return html`<div class="stack">
      <p class="decision-headline">${headline(decision)}</p>${summary}${results}${data}
    </div>`;
  }
  return html`<${Section} title="Summary">${summary}<//>
    <div class="split"><div class="stack">${results}</div>${data}</div>
    <${EventHistory} decision=${decision} />`;
}

function summaryItems(decision, policy, { data: stored, reload }) {
  const { id, event, what, at, event_at, action, outcome, score, level, coverage, values, shadow } = decision;
  const entities = Object.entries(decision.about ?? {}).filter(([, key]) => key !== null);
  const name = policy?.money?.column;
  const amount = stored?.currency
    ? formatMoney(stored.amount, policy?.money, stored.currency)
    : h(EventField, { name, values, policy });
  return [
    ["Action", h(ActionBadge, { action, outcome })],
    score !== null && ["Score", isScore(score) && level ? `${score} (${level})` : String(scoreText(score))],
    values?.[name] != null && ["Amount", amount],
    ["Time", h(Time, { value: at })],
    Math.abs(Date.parse(at) - Date.parse(event_at)) >= LATE_MS && [
      "Event time",
      h(Time, { value: event_at }),
    ],
    [(event ?? what) ? "Event" : "Decision", h(DecisionLink, { id }, event ?? what ?? id)],
    ...entities.map(([kind, key]) => [
      kind[0].toUpperCase() + kind.slice(1),
      h(EntityLink, { id: key, kind }),
    ]),
    ["Policy", h(PolicyLink, { policy: fullName(decision) }, decision.policy)],
    ["Rules", h(Version, { decision, policy })],
    coverage < 100 && ["Rules evaluated", `${coverage}%`],
    decision.severity && ["Severity", decision.severity],
    shadow && ["Shadow action", h(ActionBadge, { action: shadow.action })],
    stored &&
      policy?.has_labels && ["Label", h(DecisionLabel, { decision: stored, policy, onChange: reload })],
  ];
}

function Version({ decision: { pack, ruleset, version }, policy }) {
  const text = version ? `version ${version}` : `ruleset ${ruleset.slice(0, 8)}`;
  const href = hasPermission("RULES") ? consoleUrl(["release", pack, ruleset]) : null;
  const state = policy && (policy.ruleset === ruleset ? " (active)" : " (superseded)");
  return [h(href ? "a" : "span", { href, title: `Ruleset ${ruleset}` }, text), state];
}

/** Lists the decisions that share this ID, since the user may want one other than the strictest. */
function SharedId({ decision: { same_id: all, at, id, requestedId = id }, compact }) {
  const link = (other, number) => h(DecisionLink, { id: requestedId, number }, h(Time, { value: other.at }));
  const item = (other, index) => html`<li class="row">
    ${other.at === at ? html`<b>This decision</b>` : link(other, index + 1)}
    <${ActionBadge} action=${other.action} outcome=${other.outcome} />
    <span>policy ${other.policy}</span>
    <${EntityLinks} entities=${other.about} />
  </li>`;
  return html`<${Section} title=${`${all.length} decisions share this ID`} compact=${compact}>
    <ol class="stack tight">${all.map(item)}</ol>
  <//>`;
}
