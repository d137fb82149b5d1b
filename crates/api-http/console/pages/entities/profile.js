// The totals of an entity, and the side column with its lists, ledgers, cases, notes and stored values.

import { CommentThread } from "../../components/comment-thread.js";
import {
  ActionBadge,
  Async,
  Badge,
  Card,
  CaseLink,
  ListLink,
  Money,
  Properties,
  Stat,
  Stats,
  Value,
} from "../../components/index.js";
import { count, date, dateTime, percent, plural, relativeTime } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { policyMoney, usePolicies } from "../../lib/policies.js";
import { hasPermission } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";
import { total } from "./common.js";

export function Totals({ totals }) {
  const { events, complete, amounts, first_seen: first, last_seen: last } = totals;
  const money = (name) =>
    amounts.length === 1 && policyMoney(amounts[0][name], amounts[0].policy, amounts[0].currency);
  const hint = (name) => [percent(totals[name] / events), money(name)].filter(Boolean).join(" · ");
  return html`<${Stats}>
    <${Stat} label="Events" value=${total(totals, "events")} hint=${`${count(totals.reviewed)} reviewed`} />
    ${
      money("total") &&
      html`<${Stat} label="Amount" value=${money("total")}
      hint=${complete ? "Including declines" : "Partial"} />`
    }
    <${Stat} label="Declined" value=${total(totals, "declined")} hint=${hint("declined")} />
    <${Stat} label="Labeled as fraud" value=${total(totals, "fraud")} hint=${hint("fraud")}
      tone=${totals.fraud > 0 ? "danger" : undefined} />
    <${Stat} label="Last seen" value=${date(last)}
      hint=${`First seen ${date(first)}${complete ? "" : " or earlier"}`} />
  <//>`;
}

function Details({ entity: { key, totals, records } }) {
  const ledgers = records.flatMap(({ pack, ledgers }) =>
    Object.entries(ledgers).map(([name, points]) => [`${pack}.${name}`, points]),
  );
  const href = consoleUrl(["lists", "ledgers"], { holder: key });
  const ledgerLink = (name) => (hasPermission("REVIEW") ? html`<a href=${href}>${name}</a>` : name);
  const amounts = totals.amounts.length > 1 ? totals.amounts : [];
  const rows = new Map(
    records.filter((it) => it.row && !it.description).map((it) => [JSON.stringify(it.row), it]),
  );
  const values = (row) =>
    Object.entries(row).map(([name, value]) => [name, html`<${Value} value=${value} />`]);
  const sections = [
    ["Actions", totals.actions.map((it) => [html`<${ActionBadge} ...${it} />`, count(it.events)])],
    ["Amounts", amounts.map((it) => [it.policy, policyMoney(it.total, it.policy, it.currency)])],
    ["Labels", Object.entries(totals.labels).map(([label, events]) => [label, count(events)])],
    ["Ledgers", [...new Map(ledgers)].map(([name, points]) => [ledgerLink(name), count(points)])],
    ...[...rows.values()].map(({ pack, row }) => [`Current values in ${pack}`, values(row)]),
  ].filter(([, items]) => items.length > 0);
  const section = ([title, items]) =>
    html`<div class="stack tight"><h3>${title}</h3><${Properties} items=${items} /></div>`;
  return (
    sections.length > 0 &&
    html`<${Card} title="Details" class="entity-details">
      <div class="stack">${sections.map(section)}</div><//>`
  );
}

function Lists({ entity: { key, lists } }) {
  const line = ({ list, entry, until, reason, author, at }) => {
    const by = author ? ` by ${/^decision [\da-f-]+$/.test(author) ? "a rule" : author}` : "";
    const expiry = until ? `Expires ${dateTime(until)}` : "Permanent";
    return html`<li>
      <p><${ListLink} name=${list} />${entry !== key && ` (${entry})`}${reason && `: ${reason}`}</p>
      <p class="muted small">${`Added ${relativeTime(at)}${by} · ${expiry}`}</p>
    </li>`;
  };
  return html`<${Card} title="Lists">
    ${lists.length > 0 && html`<ul class="stack tight">${lists.map(line)}</ul>`}
    ${lists.length === 0 && html`<p class="muted">Not on any list.</p>`}
  <//>`;
}

function Cases({ entity: { type, key } }) {
  const load = (status) => get("/api/v1/cases", { customer: key, status, sort: "recent", limit: 10 });
  const query = useQuery(() => Promise.all(["open", "closed"].map(load)), [key]);
  const line = (item) => html`<li class="row between">
    <div><${CaseLink} id=${item.id}>${dateTime(item.opened_at)}<//>
      <p class="muted small">${plural(item.review_count, "review")}${
        item.amount !== null &&
        html`${" · "}
        <${Money} amount=${item.amount} policy=${item.queue} currency=${item.currency} />`
      }</p>
    </div>
    <${Badge} tone=${item.status === "open" ? "warning" : "neutral"}>${item.verdict ?? item.status}<//>
  </li>`;
  const content = (pages) => {
    const cases = pages.flatMap((page) => page.cases).filter((item) => item.entity === type);
    const all = consoleUrl(["cases"], { customer: key });
    return html`<ul class="stack tight">
      ${cases.length > 0 ? cases.map(line) : html`<li class="muted">No cases.</li>`}
      ${pages.some((page) => page.next_cursor) && html`<li><a href=${all}>More cases</a></li>`}
    </ul>`;
  };
  return html`<${Card} title="Cases"><${Async} query=${query}>${content}<//><//>`;
}

/** The side column. Notes load again when `revision` changes. */
export function Profile({ entity, revision }) {
  const policies = usePolicies();
  const isCustomer = policies.some((it) => it.stores_decisions && it.entities[0]?.name === entity.type);
  return html`<div class="stack">
    ${entity.lists && html`<${Lists} entity=${entity} />`}
    ${isCustomer && hasPermission("REVIEW") && html`<${Cases} entity=${entity} />`}
    <${Details} entity=${entity} />
    <${Card} title="Notes">
      <${CommentThread} version=${revision} noun="note" subject=${{ type: entity.type, key: entity.key }} />
    <//>
  </div>`;
}
