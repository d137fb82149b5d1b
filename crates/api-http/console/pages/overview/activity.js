// The overview of a custom procedure, such as the metro's taps by station. It has no stored totals, so the
// server counts its events on demand.

import {
  Async,
  Button,
  Card,
  Empty,
  Meter,
  Notice,
  RuleLink,
  Stat,
  Stats,
  Table,
} from "../../components/index.js";
import { outcomeColor } from "../../lib/actions.js";
import { count, dateTime, percent } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { decisionsUrl } from "../../lib/links.js";
import { formatMoney } from "../../lib/money.js";
import { fullName } from "../../lib/policies.js";
import { urlWith } from "../../lib/router.js";
import { Buckets, MINUTE_MS, iso, sum } from "../../lib/totals.js";
import { h, html, useRef, useState } from "../../vendor/preact.js";
import { Rates, Volume } from "./charts.js";
import { readDeployments } from "./data.js";
import { LatestDeclines, useShortList } from "./tables.js";

const POLL_MS = 3000;

/** The time after which an update shows what it has counted. */
const COUNT_MS_MAX = 3000;

/** Above this many events, an update recounts only those since `LATE_MS` before the previous update. */
const RECOUNT_EVENTS_MAX = 10_000;
const LATE_MS = 3000;

/** Above this many events per second, continuous counting would compete with the procedure. */
const LIVE_RATE_MAX = 20_000;

const withOutcome = (outcome) => (row) => (row.outcome === outcome ? row.count : 0);
const [fraud, refused] = [withOutcome("block"), withOutcome("reject")];
const capitalize = (text) => text[0].toUpperCase() + text.slice(1);

/** Counts backward from `to`. The result's `from` is later than requested if `deadline` passes. */
async function countEvents(policy, { from, to, step }, signal, deadline = Infinity) {
  const rows = [];
  while (to > from && Date.now() < deadline && !signal.aborted) {
    const params = { policy: fullName(policy), from: iso(from), to: iso(to), interval_s: step / 1000 };
    const response = await get("/api/v1/decisions/activity", params);
    const actionOf = (row) => policy.actions.find(({ outcome }) => outcome === row.outcome).action;
    rows.push(...response.totals.map((row) => ({ ...row, start: row.at, action: actionOf(row) })));
    to = Date.parse(response.from);
  }
  return { rows, from: to };
}

/** Adds up the rows that have the same interval, source and outcome. */
function merge(rows) {
  const groups = Map.groupBy(rows, ({ start, outcome, source }) => `${start} ${outcome} ${source}`).values();
  return [...groups].map((all) => ({ ...all[0], count: sum(all), amount: sum(all, (row) => row.amount) }));
}

/** Fetches the totals of a range. `cache` holds those that the next update need not count again. */
async function readActivity(policy, range, cache, signal) {
  const buckets = new Buckets(range, { unit: 1000, isUtc: true });
  const { from, to, step, starts } = buckets;
  const old = cache.current;
  const reuses = old?.step === step && old.to >= from && sum(old.rows) > RECOUNT_EVENTS_MAX;
  const [start, boundary] = [reuses ? old.to : from, Math.max(from, to - LATE_MS)];
  const recent = await countEvents(policy, { from: boundary, to, step }, signal);
  const deadline = Date.now() + COUNT_MS_MAX;
  const added = await countEvents(policy, { from: start, to: boundary, step }, signal, deadline);
  const parts = reuses && added.from === start ? [old, added] : [added];
  const settled = merge(
    parts.flatMap((part) => part.rows).filter((row) => Date.parse(row.start) >= starts[0]),
  );
  if (!signal.aborted) cache.current = { rows: settled, from: parts[0].from, to: boundary, step };
  const rows = [...settled, ...recent.rows];
  // Start the charts at the first event, so that they are full soon after a server starts.
  buckets.starts = starts.slice(
    Math.max(0, Math.min(buckets.sums(rows).findIndex(Boolean), starts.length - 10)),
  );
  const deployments = await readDeployments([policy], buckets);
  const isBusy = sum(recent.rows) > (LIVE_RATE_MAX * LATE_MS) / 1000;
  return { buckets, rows, deployments, isBusy, countedFrom: parts[0].from, isIncremental: parts.length > 1 };
}

export function Activity({ policy, filter, isLive, counters, newestAt }) {
  const cache = useRef();
  const [isBusy, setBusy] = useState(false);
  const load = async (signal) => {
    const data = await readActivity(policy, filter, cache, signal);
    setBusy(data.isBusy);
    return data;
  };
  const query = useQuery(load, [filter], { pollMs: isLive && !isBusy ? POLL_MS : 0 });
  const noun = `${policy.activity.event}s`;
  const title = capitalize(noun);
  const rates = [
    ["Fraud rate", "block", fraud],
    ["Refusal rate", "reject", refused],
  ];
  const content = (data) => {
    const partial =
      data.countedFrom > data.buckets.from &&
      html`<${Notice} tone="warning" title=${`Only ${noun} since ${dateTime(data.countedFrom)} are counted`}>
        This period has too many to count here. Choose a shorter period, or use SQL.
      <//>`;
    if (data.rows.length === 0) return [partial, h(NoEvents, { noun, newestAt })];
    const totals = counters?.policies.find((item) => fullName(item) === filter.policy);
    return html`${partial}
      ${h(Figures, { rows: data.rows, policy, filter, title })}${h(Volume, { data, filter, title })}
      <div class="grid-2">
        ${h(Sources, { data, title, source: policy.activity.source })}
        <div class="stack">
          ${h(Rates, { data, filter, rates, title: "Fraud and refusal rates" })}
          ${totals && h(RuleHits, { totals })}
        </div>
      </div>
      ${h(LatestDeclines, { filter, isLive })}`;
  };
  const refresh = h(Button, { small: true, onClick: query.reload }, "Refresh");
  const busy = h(Notice, { tone: "info", actions: refresh }, "Automatic updates are off under this load.");
  return html`${isLive && isBusy && busy}<${Async} query=${query}>${content}<//>`;
}

function NoEvents({ noun, newestAt }) {
  const end = Date.parse(newestAt) + MINUTE_MS;
  const href = newestAt && urlWith({ from: iso(end - 60 * MINUTE_MS), to: iso(end) });
  return html`<${Card} title=${capitalize(noun)}>
    <${Empty} title=${`No ${noun} in this period`}
      actions=${href && h(Button, { href }, `Show the latest ${noun}`)} />
  <//>`;
}

function Figures({ rows, policy, filter, title }) {
  const stat = (label, outcome) => {
    const total = sum(rows, withOutcome(outcome));
    const hint = `${percent(total / sum(rows))} of ${title.toLowerCase()}`;
    return h(Stat, { label, value: count(total), hint, href: decisionsUrl({ ...filter, outcome }) });
  };
  const amount = sum(rows, (row) => (row.outcome === "accept" ? row.amount : 0));
  return html`<${Stats}>
    <${Stat} label=${title} value=${count(sum(rows))} href=${decisionsUrl(filter)} />
    ${stat("Fraud", "block")}${stat("Refused", "reject")}
    ${policy.money && h(Stat, { label: "Accepted amount", value: formatMoney(amount, policy.money) })}
  <//>`;
}

function Sources({ data, title, source }) {
  const sources = [...Map.groupBy(data.rows, (row) => row.source)]
    .map(([name, rows]) => ({ name, total: sum(rows), fraud: sum(rows, fraud) }))
    .sort((a, b) => b.total - a.total || a.name.localeCompare(b.name));
  const [shown, more] = useShortList(sources, 20);
  const bar = (row) => h(Meter, { value: row.total, max: sources[0].total, color: outcomeColor("accept") });
  const frauds = (row) => h("span", { class: row.fraud > 0 ? "text-danger" : "muted" }, count(row.fraud));
  const columns = [
    { header: capitalize(source), rowHeader: true, cell: (row) => row.name },
    { header: "Share", hideHeader: true, hideOnPhone: true, cell: bar },
    { header: title, numeric: true, cell: (row) => count(row.total) },
    { header: "Fraud", numeric: true, cell: frauds },
    { header: "Fraud rate", numeric: true, cell: (row) => percent(row.fraud / row.total) },
  ];
  const subtitle = data.isIncremental && `Reload to include ${title.toLowerCase()} that arrived late`;
  return html`<${Card} title=${`${title} and fraud by ${source}`} subtitle=${subtitle} footer=${more} flush>
    <${Table} label=${`Totals by ${source}`} rows=${shown} columns=${columns} rowKey=${(row) => row.name} />
  <//>`;
}

function RuleHits({ totals }) {
  const filter = { policy: fullName(totals) };
  const columns = [
    { header: "Rule", rowHeader: true, cell: ({ name }) => h(RuleLink, { rule: name, filter }) },
    { header: "Hits", numeric: true, cell: (rule) => count(rule.hits_total) },
    { header: "Rate", numeric: true, cell: (rule) => percent(rule.hits_total / totals.decisions_total) },
  ];
  const rules = totals.rules.toSorted((a, b) => b.hits_total - a.hits_total);
  return html`<${Card} title="Top rules" subtitle="Since this node started" flush>
    <${Table} label="Hits by rule" rows=${rules} columns=${columns} />
  <//>`;
}
