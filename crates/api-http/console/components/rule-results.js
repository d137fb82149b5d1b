// The evaluation of each rule, model and feature of a decision.

import { matchedRules, rulesOf } from "../lib/decisions.js";
import { plural } from "../lib/format.js";
import { consoleUrl } from "../lib/links.js";
import { fullName } from "../lib/policies.js";
import { eventsInWindow } from "../lib/rule-windows.js";
import { hasPermission } from "../lib/session.js";
import { h, html, useId, useState } from "../vendor/preact.js";
import {
  ActionBadge,
  Badge,
  Button,
  Card,
  DecisionLink,
  Notice,
  Properties,
  RuleLink,
  Table,
  Time,
  Value,
} from "./index.js";

/** Number of unmatched rules shown before the user expands the list. */
const RULES_SHOWN = 20;
const EVENTS_SHOWN = 12;
const MARKS = { true: ["✓", "true"], false: ["✕", "false"], null: ["?", "unknown"] };
const REEVALUATED =
  "Only the outcome of this event was stored. It was re-evaluated with the active rules to explain it.";
const CONTRIBUTION_METHODS = {
  tree_shap: "TreeSHAP values, in units of the trees' raw output, such as log-odds.",
  sampled_shapley: "Estimated Shapley values relative to the model's sample rows, in units of the score.",
  tree_path: "Approximated from the decision paths, in units of the trees' raw output, such as log-odds.",
};

const observed = (value) => html`<${Value} value=${value === "?" ? null : value} />`;
const ruleLink = ({ name }, decision) =>
  html`<${RuleLink} rule=${name} filter=${{ policy: fullName(decision) }} />`;

const editLink = ({ name }, { pack, policy }) =>
  h("a", { href: consoleUrl(["rules", pack], { policy, rule: name }) }, "Edit rule");

/** Renders a card, or with `compact` a subsection of a card or panel. */
export function Section({ title, compact, children }) {
  const id = useId();
  if (!compact) return html`<${Card} title=${title}><div class="stack tight">${children}</div><//>`;
  return html`<section class="decision-section stack tight" aria-labelledby=${id}>
    <h3 id=${id}>${title}</h3>${children}
  </section>`;
}

/** Renders the matched, unevaluated and unmatched rules, with any notices about the decision. */
export function RuleResults({ decision, compact }) {
  const { muted = [], passed = [], remarks = [], models = [], features = {} } = decision;
  const matched = matchedRules(decision);
  const others = rulesOf(decision).filter((rule) => rule.hit === false && !muted.includes(rule.name));
  const unknown = rulesOf(decision).filter((rule) => rule.hit === null);
  const notices = [
    decision.unexplained && `Rule details are no longer available: ${decision.unexplained}.`,
    decision.judged_again && REEVALUATED,
    decision.judged_otherwise && "The active rules give a different result for this event, as shown below.",
    muted.length > 0 && `Ignored (suppressed or demoted): ${muted.join(", ")}.`,
    ...remarks,
  ];
  const heading = compact ? "h4" : "h3";
  const section = (title, items, ...content) => items.length > 0 && h(Section, { title, compact }, content);
  const featureItems = Object.entries(features).map(([name, value]) => [name, h(Value, { value })]);
  const check = (text) => html`<li><span class="text-success" aria-hidden="true">✓ </span>${text}</li>`;
  return [
    notices.filter(Boolean).map((text) => html`<${Notice} tone="info">${text}<//>`),
    section(
      "Matched rules",
      matched,
      html`<ol>${matched.map((rule) => h(MatchedRule, { rule, decision, heading }))}</ol>`,
    ),
    section("Not evaluated (missing data)", unknown, h(RuleList, { rules: unknown, decision })),
    section(
      "Passed checks",
      [...passed, ...others],
      passed.length > 0 && html`<ul>${passed.map(check)}</ul>`,
      others.length > 0 && h(RuleList, { rules: others, decision, limit: compact ? 3 : RULES_SHOWN }),
    ),
    section(
      "Models",
      models,
      models.map((model) => h(ModelScore, { ...model, heading })),
    ),
    section("Features", featureItems, html`<${Properties} items=${featureItems} />`),
  ];
}

/** Renders a matched rule: its description, condition, input values and the events in its window. */
function MatchedRule({ rule, decision, heading }) {
  const { name, reason, points, advise } = rule;
  const events = eventsInWindow(rule, decision);
  const event = ({ id, at, action, outcome, what }) => html`<li>
    <${DecisionLink} id=${id}><${Time} value=${at} /><//> ${what && `${what} `}
    ${action && html`<${ActionBadge} action=${action} outcome=${outcome} />`}
  </li>`;
  // A count would be misleading: the rule may filter these events, the history is truncated, and rows can
  // arrive late or expire.
  const recent = html`<p class="muted small">Recent events in this rule's window:</p>
    <ol class="decision-window small">
      ${events.length > EVENTS_SHOWN && html`<li>…</li>`}${events.slice(-EVENTS_SHOWN).map(event)}
    </ol>`;
  const badge = h(Badge, { tone: "neutral" }, points > 0 ? `+${points}` : points);
  return html`<li class="decision-rule">
    <div>
      <${heading}>${reason || name} ${points !== 0 && badge}<//>
      <p>${ruleLink(rule, decision)}</p>
      ${hasPermission("RULES") && html`<p class="small">${editLink(rule, decision)}</p>`}
      ${advise && html`<p class="muted small">Advice: ${advise}</p>`}
    </div>
    <div class="stack tight"><${Conditions} rule=${rule} />${events.length > 0 && recent}</div>
  </li>`;
}

/** Renders each clause of a rule's condition with its result and input values. */
function Conditions({ rule: { parts, when, hit } }) {
  const clause = ({ text, holds, seen }) => {
    // Do not repeat a computed expression, which already appears in the clause.
    const computed = text.startsWith("!") ? "operand of !" : "value";
    const input = ([name, value], index) =>
      html`${index > 0 && ", "}${name.includes("(") ? computed : name} was <b>${observed(value)}</b>`;
    const [mark, label] = MARKS[holds];
    return html`<li>
      <span class=${`decision-mark ${label}`} role="img" aria-label=${label}>${mark}</span>
      <div><code>${text}</code> <span class="muted small">${seen.map(input)}</span></div>
    </li>`;
  };
  const clauses = parts?.length > 0 ? parts : [{ text: when, holds: hit, seen: [] }];
  return html`<ul class="decision-conditions">${clauses.map(clause)}</ul>`;
}

function RuleList({ rules, decision, limit = Infinity }) {
  const [showsAll, setShowsAll] = useState(false);
  const visible = showsAll ? rules : rules.slice(0, limit);
  const rest = rules.length - visible.length;
  const item = (rule) => html`<li class="decision-rule">
    <div>${ruleLink(rule, decision)}${rule.reason && html`<p class="muted small">${rule.reason}</p>`}</div>
    <${Conditions} rule=${rule} />
  </li>`;
  const more = html`<${Button} small onClick=${() => setShowsAll(true)}>
    Show ${plural(rest, "more rule")}
  <//>`;
  return html`<ul>${visible.map(item)}</ul>${rest > 0 && html`<div>${more}</div>`}`;
}

/** Renders a model's score and the inputs that contributed most to it. */
function ModelScore({ name, score, contributions, method, heading }) {
  const signed = ({ contribution }) => `${contribution > 0 ? "+" : ""}${contribution.toFixed(6)}`;
  const columns = [
    { header: "Input", rowHeader: true, cell: ({ input }) => html`<code>${input}</code>` },
    { header: "Value", cell: ({ value }) => observed(value) },
    { header: "Contribution", numeric: true, cell: signed },
  ];
  const table = html`<${Table} label=${`Inputs of ${name}`} rows=${contributions} columns=${columns} />
    <p class="muted small">${CONTRIBUTION_METHODS[method]}</p>`;
  return html`<${heading}>${name}: score ${observed(score)}<//>${contributions?.length > 0 && table}`;
}
