// The selected case: its summary and actions, reviews, related events and comments.

import { CommentThread } from "../../components/comment-thread.js";
import { DecisionDetail } from "../../components/decision-detail.js";
import { EventHistory } from "../../components/event-history.js";
import {
  Async,
  Badge,
  Button,
  Card,
  DecisionLink,
  EntityLink,
  Money,
  Notice,
  Properties,
  Table,
  Time,
  toastError,
} from "../../components/index.js";
import { readDecision, reasonsOf } from "../../lib/decisions.js";
import { count, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get } from "../../lib/http.js";
import { isMasked } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { author } from "../../lib/session.js";
import { html, useEffect, useRef, useState } from "../../vendor/preact.js";
import { Actions, AssignButton } from "./actions.js";
import { claim } from "./claims.js";
import { Balances, RelatedEvents } from "./context.js";
import { Due, VerdictBadge } from "./queue-list.js";
import { nameOf, verdicts } from "./verdicts.js";

const REVIEWS_SHOWN = 8;
const DETAILS_SHOWN = 3;
const DETAIL_CHARS_MAX = 40;

export const eventOf = (review) => review.decision?.event ?? review.id.slice(0, 8);

export function CasePane({ id, onChange, ...props }) {
  const isOpened = useRef(false);
  const load = async (signal) => {
    const found = await get(apiPath("cases", id));
    if (isOpened.current || !author() || found.case.closed_at || signal.aborted) return found;
    // The case stays readable while the server rejects writes.
    await claim(found.case).catch(toastError);
    isOpened.current = true;
    onChange();
    return found.case.assignee ? found : get(apiPath("cases", id));
  };
  const query = useQuery(load, [verdicts.completed], { pollMs: 5000, keepPrevious: true });
  const reload = () => {
    query.reload();
    onChange();
  };
  return html`<${Async} query=${query}>
    ${(detail) => html`<${Case} detail=${detail} onChange=${reload} ...${props} />`}
  <//>`;
}

function Case({ detail, declared, onChange, onNext, onSkip }) {
  // A verdict covers only the reviews in `seen`. The user must ask for those that arrive later.
  const [seen, setSeen] = useState(detail);
  const [selected, setSelected] = useState(new Set());
  const [focusedId, setFocusedId] = useState((seen.reviews.find((it) => !it.verdict) ?? seen.reviews[0])?.id);
  const item = { ...detail.case, revision: seen.case.revision };
  const queue = declared.queues.find((other) => fullName(other) === item.queue) ?? { fraud: [] };
  const reviews = detail.reviews
    .filter((review) => item.closed_at || seen.reviews.some(({ id }) => id === review.id))
    .map((review) => ({ ...review, verdict: review.verdict ?? verdicts.find(item, review.id) }));
  const focused = reviews.find(({ id }) => id === focusedId) ?? reviews[0];
  const decision = useQuery(focused ? () => readDecision(focused.id, { at: focused.at }) : null, [
    focused?.id,
  ]);
  const pending = reviews.filter((review) => !review.verdict);
  const chosen = pending.filter(({ id }) => selected.has(id));
  const arrived = detail.reviews.length - reviews.length;

  function decide(entry) {
    const closing = chosen.length > 0 ? chosen : pending;
    const isWhole = closing.length === reviews.filter(({ state }) => state !== "closed").length;
    const targets = isWhole ? [item] : closing.map(({ id }) => ({ ...item, review: id }));
    const name = isWhole ? nameOf(item) : `${plural(closing.length, "review")} of ${nameOf(item)}`;
    verdicts.add({ ...entry, name, targets });
    setSelected(new Set());
    if (closing.length === pending.length) onNext?.()?.catch(toastError);
  }
  const lists = declared.lists.filter(
    (list) => fullName(list) === item.queue && !declared.allowlists.includes(list.list),
  );
  const show = html`<${Button} small onClick=${() => setSeen(detail)}>Show new reviews<//>`;
  return html`
    <${Summary} ...${{ item, queue, onChange }} review=${focused} values=${decision.data?.values}>
      <${Balances} ledgers=${declared.ledgers} decision=${focused?.decision} />
      ${
        arrived > 0 &&
        html`<${Notice} tone="warning" actions=${show}>
        ${plural(arrived, "review")} arrived after you opened this case and will not get your verdict.
      <//>`
      }
      <${Actions} ...${{ item, queue, lists, pending, chosen, onChange, onNext, onSkip }}
        values=${decision.data?.values} onDecide=${decide} />
    <//>
    <${Reviews} ...${{ item, queue, reviews, focused, selected }} onFocus=${setFocusedId}
      onSelect=${pending.length > 1 && item.assignee === author() ? setSelected : null} />
    ${
      item.entity &&
      item.customer &&
      focused?.decision &&
      !isMasked(item.customer) &&
      html`<${RelatedEvents} item=${item} decision=${focused.decision} />`
    }
    ${isMasked(item.customer) && html`<${Notice}>Related events require the PERSONAL permission.<//>`}
    <${Card} title="Comments and activity">
      <${CommentThread} subject=${{ case: item.id }}
        version=${[item.assignee, item.review_count - item.pending_count]} />
    <//>
    ${
      focused &&
      html`<${Card} title=${`Decision ${eventOf(focused)}`}>
      <${Async} query=${decision}>${(data) => html`<${DecisionDetail} decision=${data} compact />`}<//>
    <//>`
    }
    ${decision.data && html`<${EventHistory} decision=${decision.data} />`}`;
}

/** Returns the first short text fields of an event, such as its merchant, other than its ID and entities. */
function detailsOf(decision, values) {
  // The values in an event's description are masked as a whole.
  if (!decision || decision.what || typeof values !== "object") return [];

  const keys = [decision.event, ...Object.values(decision.about)];
  const isText = (value) => typeof value === "string" && !/^[\d:.TZ-]*$/.test(value) && !isMasked(value);
  const isDetail = ([, value]) => isText(value) && value.length <= DETAIL_CHARS_MAX && !keys.includes(value);
  return Object.entries(values ?? {})
    .filter(isDetail)
    .slice(0, DETAILS_SHOWN);
}

/** Describes the event of a review: its time, what it was, its other entities and why it was held. */
function HeldEvent({ item, review, values }) {
  const { decision } = review;
  const others = Object.entries(decision?.about ?? {}).filter(([kind, key]) => kind !== item.entity && key);
  const entity = ([kind, key]) => html` · ${kind} <${EntityLink} id=${key} kind=${kind} />`;
  const details = detailsOf(decision, values).map(([name, value]) => html` · ${name} <b>${value}</b>`);
  const reasons = decision ? reasonsOf(decision) : [];

  return html`<div class="cases-event">
    <p>
      <${Time} value=${decision?.event_at ?? review.at} /> · ${decision?.what ?? eventOf(review)}
      ${others.map(entity)}${details}
    </p>
    ${reasons.length > 0 && html`<p class="muted">${reasons.join("; ")}</p>`}
  </div>`;
}

/** `review` is the selected review, whose event leads the summary. */
function Summary({ item, queue, review, values, onChange, children }) {
  const title = useRef();
  useEffect(() => {
    if (!document.activeElement?.closest("form, dialog")) title.current.focus({ preventScroll: true });
  }, []);
  const amount = html`<${Money} amount=${item.amount} policy=${item.queue} currency=${item.currency} />`;
  const properties = [
    queue.money && [item.closed_at ? "Amount" : "Amount at risk", html`<b>${amount}</b>`],
    item.score !== null && ["Highest score", item.score],
    [item.closed_at ? "Closed by" : "Assignee", item.assignee ?? "Unassigned"],
    item.closed_at
      ? ["Closed", html`<${Time} value=${item.closed_at} />`]
      : ["Deadline", html`<${Due} item=${item} />`],
  ];
  const payment =
    queue.money &&
    review?.money != null &&
    html`<${Money} amount=${review.money} policy=${item.queue} currency=${review.currency} /> · `;

  return html`<${Card} class="cases-summary"><div class="stack">
    <div class="row">
      <h2 ref=${title} tabindex="-1">
        ${payment}
        ${
          item.entity && item.customer
            ? html`${item.entity} <${EntityLink} id=${item.customer} kind=${item.entity} />`
            : nameOf(item)
        }
      </h2>
      ${
        item.closed_at
          ? html`<${VerdictBadge} queue=${queue} verdict=${item.verdict} />`
          : html`<${Badge} tone="warning">${plural(item.pending_count, "pending review")}<//>`
      }
      ${!item.closed_at && author() && html`<${AssignButton} ...${{ item, onChange }} />`}
    </div>
    ${review && html`<${HeldEvent} ...${{ item, review, values }} />`}
    <${Properties} columns items=${properties} />
    ${children}
  </div><//>`;
}

function Reviews({ item, queue, reviews, focused, selected, onSelect, onFocus }) {
  const [limit, setLimit] = useState(REVIEWS_SHOWN);
  const status = ({ verdict, reviewer, note }) =>
    verdict
      ? html`<${VerdictBadge} ...${{ queue, verdict }} /> ${[reviewer, note].filter(Boolean).join(" · ")}`
      : "Pending";
  const amount = (it) => html`<${Money} amount=${it.money} policy=${item.queue} currency=${it.currency} />`;
  const link = (review) => html`<${DecisionLink} id=${review.id}>${eventOf(review)}<//>`;
  const columns = [
    { header: "Event", rowHeader: true, nowrap: true, cell: link },
    { header: "Time", nowrap: true, hideOnPhone: true, cell: ({ at }) => html`<${Time} value=${at} />` },
    queue.money && { header: "Amount", numeric: true, cell: amount },
    {
      header: "Reasons",
      hideOnPhone: true,
      cell: ({ decision: it }) => it && (reasonsOf(it).join("; ") || it.rules.join(", ")),
    },
    { header: "Verdict", cell: status },
  ];
  const more = html`<${Button} small onClick=${() => setLimit(Infinity)}>
    Show all ${count(reviews.length)}<//>`;
  // Only pending reviews can be selected. An empty selection stands for all of them.
  const select = (ids) =>
    onSelect(new Set(reviews.filter((it) => !it.verdict && ids.has(it.id)).map((it) => it.id)));
  return html`<${Card} title="Reviews" flush footer=${reviews.length > limit && more}>
    <${Table} label="Reviews of this case" rows=${reviews.slice(0, limit)} columns=${columns}
      rowKey=${({ id }) => id} rowLabel=${eventOf} ...${onSelect && { selected, onSelect: select }}
      ...${reviews.length > 1 && { isCurrent: (it) => it === focused, onRowClick: (it) => onFocus(it.id) }} />
  <//>`;
}
