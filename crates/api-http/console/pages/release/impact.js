// Compares the results of two sets of rules on the same events, for backtests and shadows.

import { Estimate, UnknownOutcomes } from "../../components/accuracy.js";
import { ActionBadge, Card, DecisionLink, Notice, RuleLink, Table } from "../../components/index.js";
import { count, dateTime, number, percent, plural } from "../../lib/format.js";
import { policyMoney } from "../../lib/policies.js";
import { html } from "../../vendor/preact.js";

const DECLINED = ["reject", "block"];
const FLAGGED = ["review", ...DECLINED];

export const sum = (items, field) => items.reduce((total, item) => total + Number(item[field]), 0);

/** Returns a formatter for each currency that has amounts. The policy may have no amounts at all. */
function currenciesOf(pack, { policy, after }) {
  const codes = new Set(after.outcomes.filter(({ money }) => money !== 0).map(({ currency }) => currency));
  return [...codes].map((code) => [
    code,
    (amount, options) => policyMoney(amount, `${pack}.${policy}`, code, options),
  ]);
}

/** Returns the formatter for totals, or null if there are no amounts or they would mix currencies. */
export function totalFormatter(pack, comparison) {
  const all = currenciesOf(pack, comparison);
  return all.length === 1 ? all[0][1] : null;
}

/**
 * Returns the metrics as `[label, value(performance), format, goal, render(performance)]`. `goal` is the
 * desirable sign. The optional `render` replaces the formatted value.
 */
function metricsOf(pack, comparison) {
  const select = (side, outcomes) => side.outcomes.filter(({ outcome }) => outcomes.includes(outcome));
  const rate = (outcomes) => (side) => sum(select(side, outcomes), "decisions") / side.decisions;
  const currencies = currenciesOf(pack, comparison);
  const amounts = (label, outcomes, field, goal) =>
    currencies.map(([code, format]) => [
      currencies.length > 1 ? `${label} (${code})` : label,
      (side) =>
        sum(
          select(side, outcomes).filter(({ currency }) => currency === code),
          field,
        ),
      format,
      goal,
    ]);
  const volume = [
    ["Decline rate", rate(DECLINED), percent],
    ["Review rate", rate(["review"]), percent],
    ["Reviews per day", (side) => side.reviews_a_day, number],
    ...amounts("Amount declined", DECLINED, "money"),
    ...amounts("Amount reviewed", ["review"], "money"),
  ];
  const estimate = (label, name) => [
    label,
    (side) => side.declined[name],
    percent,
    1,
    (side) => html`<${Estimate} metrics=${side.declined} name=${name} />`,
  ];
  const detection = [
    ["Fraud caught", (side) => side.declined.frauds, count, 1],
    ["Fraud missed", (side) => side.declined.frauds_missed, count, -1],
    ...amounts("Fraud amount caught", FLAGGED, "fraud_money", 1),
    ["Genuine events flagged", (side) => side.declined.genuine, count, -1],
    ["Flagged, outcome unknown", (side) => side.declined.unknown, count],
    estimate("Precision", "precision"),
    estimate("Recall", "recall"),
  ];
  return { volume, detection };
}

function delta(before, after, format, goal = 0) {
  if (before === null || after === null || before === after) return html`<span class="muted">–</span>`;
  const sign = Math.sign(after - before);
  const text = format(Math.abs(after - before)).replace("%", " pp");
  const tone = ["text-danger", "", "text-success"][sign * goal + 1];
  return html`<b class=${tone}>${sign > 0 ? "+" : "−"}${text}</b>`;
}

function Metrics({ title, rows, comparison: { before, after } }) {
  const side = (header, totals) => ({
    header,
    numeric: true,
    cell: ([, value, format, , render]) => render?.(totals) ?? format(value(totals)),
  });
  const change = ([, value, format, goal]) => delta(value(before), value(after), format, goal);
  const columns = [
    { header: title, rowHeader: true, cell: ([label]) => label },
    before.decisions === after.decisions && side("Before", before),
    side(before.decisions === after.decisions ? "After" : "Result", after),
    before.decisions === after.decisions && {
      header: "Change",
      numeric: true,
      hideOnPhone: true,
      cell: change,
    },
  ];
  return html`<${Table} label=${title} rows=${rows} columns=${columns} />`;
}

export const Transition = ({ before, after }) => html`<span class="nowrap">
  ${before && html`<${ActionBadge} ...${before} />${" → "}`}<${ActionBadge} ...${after} />
</span>`;

function Transitions({ pack, comparison, compact }) {
  const money = totalFormatter(pack, comparison);
  const transition = ({ from, to }) =>
    html`<${Transition} before=${{ action: from }} after=${{ action: to }} />`;
  const label = ({ label, decisions }) =>
    [count(decisions), /^[\d-]/.test(label) ? `labeled “${label}”` : (label ?? "unlabeled")].join(" ");
  const examples = (change) =>
    html`<span class="row">${change.examples.map(({ id }) => html`<${DecisionLink} id=${id} />`)}</span>`;
  const columns = [
    { header: "Change", rowHeader: true, cell: transition },
    { header: "Decisions", numeric: true, cell: (change) => count(change.decisions) },
    { header: "Customers", numeric: true, hideOnPhone: true, cell: (change) => count(change.entities) },
    money && { header: "Amount", numeric: true, hideOnPhone: true, cell: (change) => money(change.money) },
    !compact && {
      header: "Labels",
      hideOnPhone: true,
      cell: (change) => change.labels.map(label).join(", "),
    },
    comparison.ruleset && { header: "Examples", cell: examples },
  ];
  return html`<${Table} label="Changes" rows=${comparison.changes} columns=${columns} />`;
}

/** `comparison` has the `policy`, its performance `before` and `after`, and the `changes`. */
export function Impact({ pack, comparison, baseline, compact }) {
  const { policy, before, after, changes, review_capacity: capacity } = comparison;
  const { volume, detection } = metricsOf(pack, comparison);
  const changed = changes.length > 0 ? count(sum(changes, "decisions")) : "None";
  const [headline, reference] =
    before.decisions === after.decisions
      ? [
          `${changed} of ${plural(before.decisions, "decision")} would have changed`,
          `, compared with ${baseline === "active" ? "the active version" : "the recorded decisions"}`,
        ]
      : [`${count(after.declined.hits)} of ${plural(after.decisions, "event")} would have been flagged`, ""];
  const load = number(after.reviews_a_day);
  const overload = `${load} reviews per day exceeds the capacity of ${count(capacity)}.`;
  return html`<div class="stack release-impact">
    <div>
      <h3>${headline}</h3>
      <p class="muted small">
        ${`Policy ${policy}, from ${dateTime(after.from)} to ${dateTime(after.to)}${reference}`}
      </p>
    </div>
    ${capacity !== null && after.reviews_a_day > capacity && html`<${Notice} tone="warning">${overload}<//>`}
    ${changes.length > 0 && html`<${Transitions} ...${{ pack, comparison, compact }} />`}
    <div class="release-metrics">
      <${Metrics} title="Volume" rows=${volume} comparison=${comparison} />
      ${
        after.frauds > 0
          ? html`<${Metrics} title="Detection" rows=${detection} comparison=${comparison} />`
          : html`<p class="muted">None of these events is labeled as fraud, so detection is not measured.</p>`
      }
    </div>
    ${after.frauds > 0 && html`<${UnknownOutcomes} performance=${after} />`}
  </div>`;
}

export function RuleImpact({ pack, comparison: { before, after } }) {
  const names = new Set([...after.rules, ...before.rules].map(({ rule }) => rule));
  const find = (side, name) => side.rules.find(({ rule }) => rule === name) ?? { hits: 0 };
  const column = (header, field, format) => ({
    header,
    numeric: true,
    cell: (rule) => format(find(after, rule)[field]),
  });
  const change = (rule) => delta(find(before, rule).hits, find(after, rule).hits, count);
  const estimate = (header, name) => ({
    header,
    numeric: true,
    cell: (rule) => html`<${Estimate} metrics=${find(after, rule)} name=${name} />`,
  });
  const detection = [
    column("Fraud", "frauds", count),
    column("Unique catches", "frauds_alone", count),
    column("Genuine", "genuine", count),
    column("Unknown", "unknown", count),
    estimate("Precision", "precision"),
    estimate("Recall", "recall"),
  ];
  const columns = [
    { header: "Rule", rowHeader: true, cell: (rule) => html`<${RuleLink} rule=${rule} pack=${pack} />` },
    column("Matches", "hits", count),
    before.decisions === after.decisions && { header: "Change", numeric: true, cell: change },
    ...(after.frauds > 0 ? detection : []),
  ];
  return html`<${Card} title="Results by rule" flush>
    <${Table} label="Rule results" rows=${[...names]} columns=${columns} empty="This policy has no rules" />
  <//>`;
}
