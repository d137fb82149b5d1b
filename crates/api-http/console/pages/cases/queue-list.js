// One page of the queue, with its filters and bulk verdicts.

import {
  Async,
  Badge,
  Button,
  Card,
  Empty,
  Money,
  Notice,
  Select,
  TextField,
  Time,
  openDialog,
} from "../../components/index.js";
import { count, duration, plural } from "../../lib/format.js";
import { urlWith, useParams } from "../../lib/router.js";
import { author } from "../../lib/session.js";
import { html, useEffect, useState } from "../../vendor/preact.js";
import { isAvailable } from "./claims.js";
import { REASONS, fraudLabel, isFraud, nameOf, noteOf, verdicts } from "./verdicts.js";

const SOON_MS = 10 * 60_000;

export function Due({ item }) {
  const ms = Date.parse(item.due_at) - Date.now();
  if (ms <= 0) return html`<span class="text-danger">${duration(-ms)} overdue</span>`;
  return html`<span class=${ms < SOON_MS ? "text-warning" : ""}>due in ${duration(ms)}</span>`;
}

/** A verdict. A closed case has none if its reviews have different ones. */
export function VerdictBadge({ queue, verdict }) {
  if (verdict === null) return html`<${Badge} tone="neutral">mixed<//>`;
  return html`<${Badge} tone=${isFraud(queue, verdict) ? "danger" : "success"}>${verdict}<//>`;
}

export function QueueList({ id, queue, list, counts, urlOf, isClosed }) {
  const [params] = useParams();
  // Cases are stored as they were when selected, so that a verdict excludes the reviews that arrive later.
  const [picked, setPicked] = useState([]);
  const rows = list.data?.cases.filter((item) => isClosed || !verdicts.find(item)) ?? [];
  const selectable = isClosed ? [] : rows.filter(isAvailable);
  const selected = picked.filter((item) => selectable.some((row) => row.id === item.id));
  const row = (item) => {
    const others = selected.filter((other) => other.id !== item.id);
    return html`<li key=${item.id}>
      ${
        !isClosed &&
        html`<input type="checkbox" aria-label=${`Select ${nameOf(item)}`} disabled=${!isAvailable(item)}
        checked=${others.length < selected.length}
        onChange=${({ target }) => setPicked(target.checked ? [...others, item] : others)} />`
      }
      <a href=${urlOf(item.id)} data-row aria-current=${item.id === id ? "true" : null}>
        <${Summary} ...${{ item, queue }} />
      </a>
    </li>`;
  };
  const isFiltered = params.show || params.assignee || params.customer || params.cursor;
  const page = ({ total, partial, next_cursor }) => html`
    ${partial && html`<${Notice} tone="warning">This customer may have more cases.<//>`}
    ${
      selectable.length > 0 &&
      html`<${BulkBar} ...${{ queue, selectable, selected }}
        onSelect=${setPicked} />`
    }
    ${
      rows.length > 0
        ? html`<ol class="cases-rows">${rows.map(row)}</ol>`
        : html`<${Empty} icon="check" title=${isFiltered ? "No cases match these filters" : "No cases"} />`
    }
    <div class="cases-bar row small">
      <span class="muted">${count(rows.length)} of ${plural(total, "case")}</span>
      <span class="push"></span>
      ${params.cursor && html`<a href=${urlWith({ cursor: null })}>First page</a>`}
      ${next_cursor && html`<a href=${urlWith({ cursor: next_cursor })}>Next page</a>`}
    </div>`;
  return html`<${Card} title=${isClosed ? "Closed cases" : "Queue"} class="cases-queue" flush>
    <${Filters} ...${{ queue, counts, isClosed }} sort=${params.sort ?? list.data?.sort} />
    <${Async} query=${list}>${page}<//>
  <//>`;
}

function Summary({ item, queue }) {
  const details = [
    item.review_count > 1 && plural(item.pending_count || item.review_count, "review"),
    item.score !== null && `score ${item.score}`,
    item.rules.join(", "),
  ];
  const isOwn = item.assignee === author();
  return html`
    <span class="cases-name">
      <b class="truncate">${nameOf(item)}</b>
      ${
        item.closed_at
          ? html`<${VerdictBadge} queue=${queue} verdict=${item.verdict} />`
          : item.assignee &&
            html`<${Badge} tone=${isOwn ? "info" : "neutral"}>${isOwn ? "yours" : item.assignee}<//>`
      }
    </span>
    <b class="numeric">
      ${
        queue.money &&
        html`<${Money} amount=${item.amount} policy=${item.queue}
          currency=${item.currency} />`
      }
    </b>
    <span class="muted small truncate">${details.filter(Boolean).join(" · ")}</span>
    <span class="muted small numeric">
      ${item.closed_at ? html`<${Time} value=${item.closed_at} relative />` : html`<${Due} item=${item} />`}
    </span>`;
}

function Filters({ queue, counts, isClosed, sort }) {
  const [params, setParams] = useParams();
  const [customer, setCustomer] = useState(params.customer ?? "");
  useEffect(() => setCustomer(params.customer ?? ""), [params.customer]);
  const set = (changes) => setParams({ ...changes, cursor: null });
  const names = new Set([...Object.keys(counts?.assignees ?? {}), params.assignee].filter(Boolean));
  const assignees = [
    ["", "Anyone"],
    !isClosed && ["free", "Unassigned"],
    author() && ["mine", "Me"],
    ...[...names].map((name) => [`=${name}`, name]),
  ];
  const setAssignee = (value) =>
    set(value.startsWith("=") ? { show: null, assignee: value.slice(1) } : { show: value, assignee: null });
  const orders = [
    queue.money && ["amount", "Largest amount"],
    ["score", "Highest score"],
    ["due", isClosed ? "Oldest" : "Due first"],
    ["recent", "Most recent"],
  ];
  const onSubmit = (event) => {
    event.preventDefault();
    set({ customer: customer.trim() });
  };
  const onType = (text) => (text || !params.customer ? setCustomer(text) : set({ customer: null }));
  return html`<form class="cases-filters" onSubmit=${onSubmit}>
    <${Select} label="Sort by" options=${orders.filter(Boolean)} value=${sort === "age" ? "due" : sort}
      onChange=${(value) => set({ sort: value })} />
    <${Select} label="Assignee" options=${assignees.filter(Boolean)} onChange=${setAssignee}
      value=${params.assignee ? `=${params.assignee}` : (params.show ?? "")} />
    <${TextField} label="Customer" hideLabel type="search" placeholder="Find a customer by key"
      value=${customer} onChange=${onType} />
  </form>`;
}

function BulkBar({ queue, selectable, selected, onSelect }) {
  const name = plural(selected.length, "case");
  const reviews = selected.reduce((sum, item) => sum + item.pending_count, 0);
  const confirm = (word, verdict) =>
    openDialog({
      title: `Mark ${name} as ${word}`,
      description: `This closes ${plural(reviews, "review")}.`,
      submit: `Mark as ${word}`,
      danger: word === "fraud",
      needsAuthor: !author(),
      fields: html`
        ${
          word === "genuine" &&
          html`<${Select} label="Reason" name="reason" options=${[["", "No reason"], ...REASONS]} />`
        }
        <${TextField} label="Note" name="note" maxlength="300" />`,
      onSubmit({ reason, note }) {
        verdicts.add({ name, targets: selected, verdict, note: noteOf(reason, note) });
        onSelect([]);
      },
    });
  const isAll = selected.length === selectable.length;
  return html`<div class="cases-bar row small">
    <input type="checkbox" aria-label="Select all cases on this page" checked=${isAll}
      indeterminate=${selected.length > 0 && !isAll} onChange=${() => onSelect(isAll ? [] : selectable)} />
    <span class="muted">${selected.length > 0 ? `${count(selected.length)} selected` : "Select all"}</span>
    ${
      selected.length > 0 &&
      html`<span class="push"></span>
      <${Button} small onClick=${() => confirm("genuine", "genuine")}>Genuine…<//>
      <${Button} small onClick=${() => confirm("fraud", fraudLabel(queue))}>Fraud…<//>`
    }
  </div>`;
}
