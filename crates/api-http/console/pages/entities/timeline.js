// The paged timeline of an entity's events across policies, and the explanation of its latest decline.

import { DecisionDetail } from "../../components/decision-detail.js";
import {
  ActionBadge,
  Async,
  Badge,
  Button,
  Card,
  DecisionLink,
  EntityLinks,
  Money,
  Pagination,
  Segmented,
  Select,
  Table,
  Time,
  Value,
} from "../../components/index.js";
import { isScore } from "../../lib/actions.js";
import { DECLINED, reasonsOf } from "../../lib/decisions.js";
import { dateTime, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get, nullIfMissing } from "../../lib/http.js";
import { decisionUrl, decisionsUrl, isMasked } from "../../lib/links.js";
import { findPolicy, fullName } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { html, useState } from "../../vendor/preact.js";
import { ENTITIES, sentenceCase, unique } from "./common.js";

const PAGE_SIZE = 25;
const OUTCOMES = [
  ["", "All"],
  ["review", "Reviewed"],
  [DECLINED, "Declined"],
];

const reasonsText = (event) => reasonsOf(event).join("; ");

/** Returns the names of an event's fields that no other column shows. */
function extraFields(event) {
  const { entities = [], money } = findPolicy(event.policy, event.pack) ?? {};
  const shown = [...entities.map(({ column }) => column), money?.column, money?.currency_column];
  const repeated = [null, event.id, event.event_id, event.at, event.action, event.label, event.score];
  return Object.keys(event.values).filter(
    (name) => !shown.includes(name) && !repeated.includes(event.values[name]),
  );
}

function columnsOf(events, type, hasPolicies) {
  const others = ({ entities }) => Object.fromEntries(Object.entries(entities).filter(([it]) => it !== type));
  const hasOthers = events.some((event) => Object.keys(others(event)).length > 0);
  const fields = hasPolicies || hasOthers ? [] : unique(events.flatMap(extraFields)).slice(0, 4);
  const time = ({ id, at }) => (id ? html`<${DecisionLink} id=${id}>${dateTime(at)}<//>` : dateTime(at));
  return [
    { header: "Time", rowHeader: true, nowrap: true, cell: time },
    { header: "Action", cell: (it) => (it.action ? html`<${ActionBadge} ...${it} />` : "–") },
    hasPolicies && { header: "Policy", cell: fullName },
    events.some(({ amount }) => amount !== null) && {
      header: "Amount",
      numeric: true,
      cell: (it) => html`<${Money} amount=${it.amount} policy=${fullName(it)} currency=${it.currency} />`,
    },
    events.some(({ score }) => isScore(score)) && {
      header: "Score",
      numeric: true,
      hideOnPhone: true,
      cell: ({ score }) => (isScore(score) ? score : "–"),
    },
    hasOthers && {
      header: "With",
      hideOnPhone: true,
      cell: (it) => html`<${EntityLinks} entities=${others(it)} />`,
    },
    ...fields.map((name) => ({
      header: sentenceCase(name),
      cell: (it) => html`<${Value} value=${it.values[name]} />`,
    })),
    { header: "Reason", hideOnPhone: true, cell: reasonsText },
    events.some(({ label }) => label) && {
      header: "Label",
      cell: (it) => it.label && html`<${Badge} tone=${it.fraud ? "danger" : "neutral"}>${it.label}<//>`,
    },
  ];
}

/** The timeline card. It loads again when `revision` changes. */
export function Timeline({ entity: { type, key, records }, revision }) {
  const [{ outcome = "", policy = "", cursor }, setParams] = useParams();
  // The previous page of each cursor. After a reload, "Previous" leads to the first page.
  const [previous] = useState(() => new Map());
  const filter = { type, key, outcome, policy, cursor, limit: PAGE_SIZE };
  const query = useQuery(() => get(`${ENTITIES}/events`, filter), [filter, revision], { keepPrevious: true });
  const controls = html`
    ${
      records.length > 1 &&
      html`<${Select} label="Policy" hideLabel value=${policy}
      options=${[["", "All policies"], ...records.map(fullName)]}
      onChange=${(value) => setParams({ policy: value, cursor: null })} />`
    }
    <${Segmented} label="Outcome" value=${outcome} options=${OUTCOMES}
      onChange=${(value) => setParams({ outcome: value, cursor: null })} />
    <${Button} small href=${decisionsUrl({ entity: key, entity_type: type, from: "all" })}>
      Search decisions
    <//>`;
  const content = ({ events, next_cursor: next }) => {
    const onNext = () => {
      if (next !== cursor) previous.set(next, cursor);
      setParams({ cursor: next });
    };
    return html`
      <${Table} label="Events" rows=${events} columns=${columnsOf(events, type, records.length > 1)}
        rowKey=${(_, index) => index} rowHref=${({ id }) => id && !isMasked(id) && decisionUrl(id)}
        empty=${next ? "No matching events on this page. Older events follow." : "No matching events."} />
      <${Pagination} onNext=${next && onNext}
        onPrevious=${cursor && (() => setParams({ cursor: previous.get(cursor) ?? null }))}>
        ${plural(events.length, "event")}, newest first<//>`;
  };
  return html`<${Card} title="Timeline" flush actions=${controls}>
    <${Async} query=${query}>${content}<//>
  <//>`;
}

/** Loads the latest declined event, or else the latest reviewed one, with its explanation. */
async function latestAdverseEvent(type, key) {
  const latest = async (outcome) =>
    (await get(`${ENTITIES}/events`, { type, key, outcome, limit: 1 })).events[0];
  const event = (await latest(DECLINED)) ?? (await latest("review"));
  if (!event?.id || isMasked(event.id)) return { event };
  const explain = (number) => get(apiPath("decisions", event.id), { number }).catch(nullIfMissing);
  const decision = await explain();
  // Another customer's event can have the same ID.
  const number = decision?.same_id?.findIndex(({ about }) => String(about[type]) === key) + 1 || null;
  return { event, number, decision: number ? await explain(number) : decision };
}

/** Explains why an entity was last declined or reviewed. The details start collapsed unless `isOpen`. */
export function LatestDecline({ entity: { type, key }, isOpen }) {
  const query = useQuery(() => latestAdverseEvent(type, key), [type, key]);
  const [isExpanded, setExpanded] = useState(isOpen);
  const content = ({ event, number, decision }) => {
    if (!event) return null;
    const time = html`<${Time} value=${event.at} />`;
    const reasons = reasonsText(event);
    const subtitle = html`
      ${decision ? html`<${DecisionLink} id=${event.id} number=${number}>${time}<//>` : time}
      ${event.what && ` (${event.what})`}${reasons && `: ${reasons}`}`;
    const toggle = html`<${Button} small onClick=${() => setExpanded(!isExpanded)}>
      ${isExpanded ? "Hide details" : "Show details"}<//>`;
    return html`<${Card} title=${event.outcome === "review" ? "Latest review" : "Latest decline"}
      actions=${decision && toggle}><div class="stack">
      <p>${subtitle}</p>
      ${isExpanded && decision && html`<${DecisionDetail} decision=${decision} compact />`}
    </div><//>`;
  };
  return html`<${Async} query=${query}>${content}<//>`;
}
