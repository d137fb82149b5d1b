// The context of a case: ledger balances, the customer's later events, and the events of linked entities.

import {
  ActionBadge,
  Async,
  Badge,
  Card,
  DecisionLink,
  EntityLink,
  Money,
  Notice,
  RuleLink,
  Segmented,
  Table,
  Time,
} from "../../components/index.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get } from "../../lib/http.js";
import { consoleUrl, entityUrl, isMasked } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { html, useState } from "../../vendor/preact.js";
import { SharedEntities } from "../entities/linked.js";

const EVENTS_SHOWN = 8;
/** The number of a linked entity's events that are searched for those of other customers. */
const EVENTS_READ = 50;

const isKey = (key) => (key ?? "") !== "" && !isMasked(String(key));

/** The penalties, rewards and tags of a decision's entities. */
export function Balances({ ledgers, decision }) {
  const held = ledgers
    .filter(({ pack, of }) => pack === decision?.pack && isKey(decision.about[of]))
    .map((ledger) => ({ ...ledger, holder: String(decision.about[ledger.of]) }));
  const load = async (it) => {
    const { balance } = await get(apiPath("packs", it.pack, "ledgers", it.ledger, it.holder));
    return { ...it, balance };
  };
  const { data, error } = useQuery(() => Promise.all(held.map(load)), [held]);
  if (held.length === 0) return null;
  const link = ({ holder, ledger, kind, balance }) =>
    html`<a href=${consoleUrl(["lists", "ledgers"], { holder })}>${ledger} ${kind !== "tag" && balance}</a>`;
  const links = data?.filter(({ balance }) => balance > 0).map(link);
  return html`<p class="row small">
    <span class="muted">Penalties, rewards and tags:</span>
    ${links?.length === 0 ? "none" : (links ?? error?.message ?? "…")}
  </p>`;
}

export function RelatedEvents({ item, decision }) {
  const [chosen, setChosen] = useState();
  const types = Object.keys(decision.about).filter((it) => it !== item.entity && isKey(decision.about[it]));
  const own = { type: item.entity, key: item.customer, from: decision.event_at };
  const later = useEvents([own], (event) => event.id !== decision.id);
  const linked = useEvents(
    types.map((type) => ({ type, key: String(decision.about[type]) })),
    (event) => String(event.entities[item.entity]) !== item.customer,
  );
  const byType = (pages) => pages.find((page) => (chosen ? page.type === chosen : page.events.length > 0));
  const page = linked.data && (byType(linked.data) ?? linked.data[0]);
  const choice = html`<${Segmented} label="Linked by" value=${page?.type} options=${types}
    onChange=${setChosen} />`;
  return html`
    <${SharedEntities} type=${item.entity} entityKey=${item.customer} />
    <${Card} title="Later events" flush>
      <${Async} query=${later}>
        ${([found]) => html`<${Events} page=${found} empty="No later events" />`}
      <//>
    <//>
    ${
      types.length > 0 &&
      html`<${Card} title="Linked events" actions=${types.length > 1 && choice} flush
      subtitle=${page && `Other customers with ${page.type} ${page.key}`}>
      <${Async} query=${linked}>
        ${() => html`<${Events} page=${page} owner=${item.entity}
          empty=${page.next_cursor ? `None among the latest ${EVENTS_READ} events` : "No linked events"} />`}
      <//>
    <//>`
    }`;
}

/** Loads the latest events for each filter, and keeps those that match `predicate`. */
function useEvents(filters, predicate) {
  const load = async (filter) => {
    const page = await get(apiPath("entities", "events"), { ...filter, limit: EVENTS_READ });
    return { ...filter, ...page, events: page.events.filter(predicate) };
  };
  return useQuery(() => Promise.all(filters.map(load)), [filters], { pollMs: 15_000 });
}

function Events({ page: { type, key, events, warnings, next_cursor }, owner, empty }) {
  const time = ({ id, at }) =>
    id ? html`<${DecisionLink} id=${id}><${Time} value=${at} /><//>` : html`<${Time} value=${at} />`;
  const customer = ({ entities }) =>
    entities[owner] && html`<${EntityLink} id=${entities[owner]} kind=${owner} />`;
  const amount = (it) =>
    html`<${Money} amount=${it.amount} policy=${fullName(it)} currency=${it.currency} />`;
  const action = (it) => it.action && html`<${ActionBadge} action=${it.action} outcome=${it.outcome} />`;
  const label = (it) => it.label && html`<${Badge} tone=${it.fraud ? "danger" : "neutral"}>${it.label}<//>`;
  const link = (rule, index) => html`${index > 0 && ", "}<${RuleLink} rule=${rule} />`;
  const columns = [
    { header: "Time", rowHeader: true, nowrap: true, cell: time },
    owner && { header: "Customer", cell: customer },
    { header: "Action", cell: action },
    { header: "Amount", numeric: true, cell: amount },
    { header: "Rules", hideOnPhone: true, cell: ({ rules }) => rules?.map(link) },
    events.slice(0, EVENTS_SHOWN).some((event) => event.label) && { header: "Label", cell: label },
  ];
  return html`
    ${warnings.map((text) => html`<${Notice} tone="warning">${text}<//>`)}
    ${
      events.length > 0
        ? html`<${Table} label=${`Events of ${type} ${key}`} rows=${events.slice(0, EVENTS_SHOWN)}
          columns=${columns} />`
        : html`<div class="cases-bar row muted">${empty}</div>`
    }
    ${
      (next_cursor || events.length > EVENTS_SHOWN) &&
      html`<div class="cases-bar row small">
        <a href=${entityUrl(key, type)}>More events of ${type} ${key}</a></div>`
    }`;
}
