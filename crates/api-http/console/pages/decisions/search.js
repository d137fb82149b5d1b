// The Decisions page: a search with a histogram, a detail panel and a CSV export.

import { Chart } from "../../components/chart.js";
import { DecisionPanel } from "../../components/decision-detail.js";
import { DecisionTable } from "../../components/decision-table.js";
import {
  Async,
  Button,
  Card,
  DateRangePicker,
  Empty,
  ErrorNotice,
  Notice,
  PageHeader,
  Pagination,
} from "../../components/index.js";
import { decisionKey } from "../../lib/decisions.js";
import { count, dateTime, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get, withQuery } from "../../lib/http.js";
import { urlWith, useParams } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import {
  Buckets,
  MINUTE_MS,
  actionSeries,
  imported,
  isImported,
  readExtent,
  readSeries,
  sum,
  warningsOf,
} from "../../lib/totals.js";
import { h, html, useRef, useState } from "../../vendor/preact.js";
import { FieldControls } from "./fields.js";
import { Filters, filterOf } from "./filters.js";
import { Groups } from "./groups.js";

const PAGE_SIZE = 50;
const POLL_MS = 2000;
const HISTOGRAM_POLL_MS = 10_000;

/** Number of requests after which a search that has not filled its page asks whether to continue. */
const REQUESTS_MAX = 8;

/** Fetches a page of decisions, continuing a search that the server ended early. */
async function readPage(params, cursor, signal) {
  const [decisions, responses] = [[], []];
  do {
    const response = await get("/api/v1/decisions", {
      ...params,
      cursor,
      limit: PAGE_SIZE - decisions.length,
    });
    responses.push(response);
    decisions.push(...response.decisions);
    cursor = response.next_cursor;
  } while (cursor && decisions.length < PAGE_SIZE && responses.length < REQUESTS_MAX && !signal.aborted);
  const isPartial = Boolean(cursor) && decisions.length < PAGE_SIZE;
  const isCostly = responses.length > 1;
  return { ...responses.at(-1), params, decisions, isPartial, isCostly, warnings: warningsOf(responses) };
}

async function readHistogram(range, filter) {
  // All time includes imported history, whatever its age.
  const extent =
    !range.from && (await readExtent({ policy: filter.policy }, Date.parse(range.to) || undefined));
  const buckets = new Buckets(extent ? { ...range, from: extent.from } : range);
  return { buckets, ...(await readSeries(buckets, { ...filter, group_by: "action" })) };
}

export function DecisionSearch() {
  const [params, setParams] = useParams();
  const { from = params.to ? "all" : "-30d", to, cursor, paused, decision, at, by, sort } = params;
  const [filter, range] = [filterOf(params), { from: from === "all" ? null : from, to }];
  const key = JSON.stringify([filter, range]);
  // A search that reaches the server's work limit is too expensive to repeat.
  const [costlyKey, setCostlyKey] = useState(null);
  const canUpdate = !to && !cursor && costlyKey !== key;
  const isLive = canUpdate && !paused;
  const load = async (signal) => {
    const found = await readPage({ ...filter, ...resolveRange(range) }, cursor, signal);
    if (found.isCostly) setCostlyKey(key);
    return found;
  };
  const page = useQuery(load, [key, cursor], { pollMs: isLive ? POLL_MS : 0 });
  const isCounted = useRef(true);
  const histogram = useQuery(() => readHistogram(range, filter), [key], {
    pollMs: isLive && isCounted.current ? HISTOGRAM_POLL_MS : 0,
  });
  isCounted.current = histogram.data?.complete ?? true;

  const search = (changes) => setParams({ cursor: null, decision: null, at: null, ...changes });
  const previousCursors = useRef(new Map()).current;
  const onNext = (next) => {
    previousCursors.set(key + next, cursor);
    search({ cursor: next });
    scrollTo(0, 0);
  };
  const onPrevious = cursor ? () => search({ cursor: previousCursors.get(key + cursor) ?? null }) : null;
  const onSelect = (row) => setParams({ decision: row?.id ?? null, at: row?.at ?? null }, { replace: true });
  const pause = html`<${Button} small icon=${paused ? "play" : "pause"} shortcut="p"
    onClick=${() => setParams({ paused: paused ? null : "true" }, { replace: true })}
  >${paused ? "Resume" : "Pause"}<//>`;
  const results = (data) => html`
    ${warningsOf([data, histogram.data ?? {}]).map((text) => html`<${Notice} tone="warning">${text}<//>`)}
    ${histogram.error && !page.error && h(ErrorNotice, histogram)}
    ${histogram.data && h(Histogram, { ...histogram.data, page: data, onRange: search })}
    <${Results} key=${key + cursor} latest=${data} actions=${canUpdate && pause}
      filter=${{ ...filter, from, to }} selected=${decision && decisionKey({ id: decision, at })}
      ...${{ isLive, onSelect, onNext, onPrevious }} />`;
  const exportUrl = page.data && withQuery("/api/v1/decisions/export", page.data.params);
  return html`<${PageHeader} title="Decisions">
      <${DateRangePicker} ...${range} allowAll
        onChange=${(next) => search({ from: next.from ?? "all", to: next.to })} />
      <${Button} icon="download" href=${exportUrl} download disabled=${!exportUrl}>Export CSV<//>
    <//>
    <${Filters} filter=${filter} seen=${histogram.data?.rows ?? []} onChange=${search} />
    <${FieldControls} filter=${filter} by=${by} onChange=${search} />
    ${by && html`<${Groups} key=${key + by + sort} ...${{ filter, range, by, sort }} onChange=${search} />`}
    <${Async} query=${page}>${results}<//>
    ${decision && html`<${DecisionPanel} id=${decision} at=${at} onClose=${() => onSelect(null)} />`}`;
}

function Histogram({ buckets, rows, complete, page, onRange }) {
  if (rows.length === 0) return null;
  const { from, to } = page.params;
  const notes = [
    `Counted ${buckets.label}${from ? "" : ` since ${dateTime(buckets.from)}`}.`,
    to && [from, to].some((bound) => Date.parse(bound) % MINUTE_MS) && "The count covers whole minutes.",
    rows.some(isImported) && `Includes ${plural(sum(rows, imported), "imported event")}.`,
  ];
  const title = `${complete ? "" : "At least "}${plural(sum(rows), "decision")}`;
  return html`<${Card} title=${title} subtitle=${notes.filter(Boolean).join(" ")}>
    <${Chart} label="Matching decisions over time" series=${actionSeries(buckets, rows)} stacked height=${130}
      format=${count} ...${buckets.chartProps(onRange)} />
  <//>`;
}

/** Renders a page of results. Its rows stay in place while the user points at them or reads one. */
function Results({ latest, filter, selected, isLive, actions, onSelect, onNext, onPrevious }) {
  const [element, shown] = [useRef(), useRef(latest)];
  const isBrowsing = selected || element.current?.querySelector("tbody:is(:hover, :focus-within)");
  if (isLive && !isBrowsing) shown.current = latest;
  const { decisions, next_cursor, searched_to, isPartial } = shown.current;
  const keys = new Set(decisions.map(decisionKey));
  const unseen = latest.decisions.filter((row) => !keys.has(decisionKey(row))).length;
  const status =
    unseen > 0
      ? `${unseen}${unseen === PAGE_SIZE ? "+" : ""} new (paused while you browse)`
      : "Updating live";
  const next = next_cursor ? () => onNext(next_cursor) : null;
  const followFocus = ({ target }) =>
    selected && target.matches("tr:focus-visible") && onSelect(decisions[target.sectionRowIndex]);
  const partial = html`<${Notice} tone="warning" title="The search is incomplete"
    actions=${html`<${Button} small onClick=${next}>Continue searching<//>`}>
    ${searched_to && `Searched back to ${dateTime(searched_to)}. `}Older decisions may also match.
  <//>`;
  const allTime = h(Button, { href: urlWith({ from: "all", to: null, cursor: null }) }, "Search all time");
  const noMatches = onPrevious ? "No more decisions match" : "No decisions match";
  const empty = html`<${Empty} icon="search" title=${isPartial ? "No matches so far" : noMatches}
    actions=${!isPartial && filter.from !== "all" && allTime} />`;
  const pagination = html`<${Pagination} onPrevious=${onPrevious} onNext=${next}>
    ${count(decisions.length)} shown${!next && ", end of results"}
  <//>`;
  const table = html`<${DecisionTable} ...${{ decisions, filter, selected, onSelect }}
    hide=${filter.policy ? ["policy"] : []} />`;
  return html`${isPartial && partial}
    <${Card} title="Newest first" subtitle=${isLive && status} actions=${actions} footer=${pagination} flush>
      <div ref=${element} onfocusin=${followFocus}>${decisions.length > 0 ? table : empty}</div>
    <//>`;
}
