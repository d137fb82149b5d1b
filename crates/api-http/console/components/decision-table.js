// A table of decisions, as the search API returns them.

import { decisionKey, decisionName, reasonsOf, scoreText } from "../lib/decisions.js";
import { decisionUrl, isMasked } from "../lib/links.js";
import { fullName } from "../lib/policies.js";
import { html } from "../vendor/preact.js";
import { LabelBadge } from "./decision-label.js";
import { ActionBadge, DecisionLink, EntityLinks, Money, PolicyLink, RuleLink, Table, Time } from "./index.js";

/** The columns. One with a `field` appears only if some decision has a value for it. */
const COLUMNS = [
  { header: "Time", class: "decision-time", cell: (row) => html`<${Time} value=${row.at} />` },
  {
    header: "Event",
    class: "decision-event",
    cell: (row) => html`<${DecisionLink} id=${row.id}>${decisionName(row)}<//>`,
  },
  { header: "Action", cell: (row) => html`<${ActionBadge} action=${row.action} outcome=${row.outcome} />` },
  {
    header: "Amount",
    field: "amount",
    numeric: true,
    cell: (row) => html`<${Money} amount=${row.amount} policy=${fullName(row)} currency=${row.currency} />`,
  },
  { header: "Score", field: "score", numeric: true, hideOnPhone: true, cell: (row) => scoreText(row.score) },
  { header: "Entity", hideOnPhone: true, cell: (row) => html`<${EntityLinks} entities=${row.about} />` },
  {
    header: "Policy",
    hideOnPhone: true,
    cell: (row) => html`<${PolicyLink} policy=${fullName(row)}>${row.policy}<//>`,
  },
  {
    header: "Label",
    field: "label",
    hideOnPhone: true,
    cell: (row) => html`<${LabelBadge} decision=${row} />`,
  },
];

function Reasons({ decision, filter }) {
  const text = reasonsOf(decision).join(" · ");
  return html`<div class="decision-reasons truncate" title=${text}>${text}</div>
    <div class="decision-rules small">
      ${decision.rules.map((rule) => html`<${RuleLink} rule=${rule} filter=${filter} />`)}
    </div>`;
}

/**
 * Renders decisions. A row calls `onSelect`, or else opens the decision. `selected` is an ID or a
 * `decisionKey`, `hide` lists lowercase column headers, and `extra` adds `{ title, cell }` columns. Rule
 * links keep `filter`.
 */
export function DecisionTable({ decisions, label = "Decisions", selected, onSelect, ...options }) {
  const { hide = [], extra = [], empty, filter } = options;
  const rules = {
    header: "Rules",
    class: "decision-wide",
    hideOnPhone: true,
    cell: (row) => html`<${Reasons} decision=${row} filter=${filter} />`,
  };
  const isShown = ({ header, field }) =>
    !hide.includes(header.toLowerCase()) && (!field || decisions.some((row) => row[field] != null));
  const added = extra.map(({ title, ...column }) => ({ header: title, ...column }));
  return html`<${Table}
    label=${label}
    rows=${decisions}
    columns=${[...[...COLUMNS, rules].filter(isShown), ...added]}
    rowKey=${decisionKey}
    empty=${empty}
    isCurrent=${(row) => [row.id, decisionKey(row)].includes(selected)}
    onRowClick=${onSelect}
    rowHref=${onSelect ? undefined : (row) => (isMasked(row.id) ? null : decisionUrl(row.id))}
  />`;
}
