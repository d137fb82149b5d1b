// Every changed decision of a backtest, with filters that are kept in the URL.

import { DecisionPanel } from "../../components/decision-detail.js";
import {
  Async,
  Badge,
  Button,
  Card,
  DecisionLink,
  EntityLink,
  Pagination,
  RuleLink,
  Select,
  Table,
  TextField,
  Time,
} from "../../components/index.js";
import { shortId } from "../../lib/decisions.js";
import { count } from "../../lib/format.js";
import { useDebounced, useQuery } from "../../lib/hooks.js";
import { get, withQuery } from "../../lib/http.js";
import { packPath } from "../../lib/packs.js";
import { findPolicy, policyMoney } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { html, useState } from "../../vendor/preact.js";
import { Transition } from "./impact.js";

const PAGE_ROWS = 15;
const LABELS = [
  ["", "Any"],
  ["true", "Fraud"],
  ["false", "Not fraud"],
];

/** Reads a full page. The server returns a short one when it reaches its scan limit. */
async function readPage(path, filter, cursor, signal) {
  const changes = [];
  do {
    const page = await get(path, { ...filter, cursor, limit: PAGE_ROWS - changes.length });
    changes.push(...page.changes);
    cursor = page.next_cursor;
  } while (cursor && changes.length < PAGE_ROWS && !signal.aborted);
  return { changes, cursor };
}

function columnsOf(pack, name, rows) {
  const kind = findPolicy(name, pack)?.entities[0]?.name;
  const event = ({ id, event_id }) => html`<${DecisionLink} id=${id}>${event_id ?? shortId(id)}<//>`;
  const score = ({ before, after }) => [before?.score, after.score].filter(Number.isInteger).join(" → ");
  const amount = (row) => policyMoney(row.amount, `${pack}.${name}`, row.currency);
  const label = (row) =>
    row.label && html`<${Badge} tone=${row.fraud ? "danger" : "neutral"}>${row.label}<//>`;
  const rules = ({ before, after }) => {
    const earlier = (before ?? after).rules;
    const sign = (rule) => ["− ", "", "+ "][after.rules.includes(rule) - earlier.includes(rule) + 1];
    const link = (rule) =>
      html`<span class="nowrap">${sign(rule)}<${RuleLink} ...${{ rule, pack }} /></span>`;
    return html`<span class="release-rules">${[...new Set([...after.rules, ...earlier])].map(link)}</span>`;
  };
  return [
    { header: "Event", rowHeader: true, nowrap: true, cell: event },
    { header: "Action", cell: Transition },
    { header: "Time", nowrap: true, hideOnPhone: true, cell: (row) => html`<${Time} value=${row.at} />` },
    {
      header: "Customer",
      nowrap: true,
      cell: (row) => html`<${EntityLink} id=${row.entity} kind=${kind} />`,
    },
    rows.some((row) => row.amount !== null) && { header: "Amount", numeric: true, cell: amount },
    rows.some(score) && { header: "Score", numeric: true, nowrap: true, cell: score },
    { header: "Rules", hideOnPhone: true, cell: rules },
    { header: "Label", cell: label },
  ];
}

function Pages({ pack, path, filter }) {
  const [cursors, setCursors] = useState([]);
  const page = useQuery((signal) => readPage(path, filter, cursors.at(-1), signal), [cursors], {
    keepPrevious: true,
  });
  const [selected, select] = useState(null);
  const skipped = cursors.length * PAGE_ROWS;
  const next = (cursor) => cursors.includes(cursor) || setCursors([...cursors, cursor]);
  const content = ({ changes, cursor }) => html`<${Table} label="Decisions" rows=${changes}
      onRowClick=${select} isCurrent=${(row) => row === selected}
      columns=${columnsOf(pack, filter.policy, changes)} empty="No decisions match these filters" />
    ${
      (cursor || skipped > 0) &&
      html`<${Pagination} onNext=${cursor && (() => next(cursor))}
      onPrevious=${skipped > 0 ? () => setCursors(cursors.slice(0, -1)) : null}>
      ${changes.length > 0 && `${count(skipped + 1)}–${count(skipped + changes.length)}, newest first`}
    <//>`
    }`;
  return html`<${Async} query=${page}>${content}<//>
    ${selected && html`<${DecisionPanel} id=${selected.id} onClose=${() => select(null)} />`}`;
}

/** `id` identifies the backtest. Events without a baseline are listed if the rules flag them. */
export function ChangedDecisions({ pack, id, comparison: { policy, before, after, changes } }) {
  const [params, setParams] = useParams();
  const entity = useDebounced(params.entity?.trim(), 250);
  if (changes.length === 0 && before.decisions === after.decisions) return null;
  const nameOf = ({ from, to }) => `${from} → ${to}`;
  const rules = [...new Set([...after.rules, ...before.rules].map(({ rule }) => rule))];
  const change = changes.find((item) => nameOf(item) === params.change);
  const rule = rules.find((name) => name === params.rule);
  const filter = { policy, before: change?.from, after: change?.to, rule, entity, fraud: params.fraud };
  const path = packPath(pack, "backtests", id, "changes");
  const field = (name, value) => ({
    inline: true,
    value: value ?? "",
    onChange: (text) => setParams({ [name]: text }, { replace: true }),
  });
  const exportCsv = async () => {
    // A failed download would not show the reason, such as an expired backtest.
    await get(path, { limit: 1 });
    Object.assign(document.createElement("a"), {
      href: withQuery(`${path}.csv`, filter),
      download: "",
    }).click();
  };
  const title = before.decisions === after.decisions ? "Changed decisions" : "Changed and flagged events";
  return html`<${Card} title=${before.decisions > 0 ? title : "Flagged events"} flush
    actions=${html`<${Button} icon="download" onClick=${exportCsv}>Export CSV<//>`}>
    <div class="toolbar">
      ${
        changes.length > 0 &&
        html`<${Select} label="Change" options=${[["", "Any"], ...changes.map(nameOf)]}
        ...${field("change", change && params.change)} />`
      }
      <${Select} label="Rule" options=${[["", "Any"], ...rules]} ...${field("rule", rule)} />
      <${Select} label="Label" options=${LABELS} ...${field("fraud", params.fraud)} />
      <${TextField} label="Customer" type="search" ...${field("entity", params.entity)} />
    </div>
    <${Pages} key=${JSON.stringify(filter)} ...${{ pack, path, filter }} />
  <//>`;
}
