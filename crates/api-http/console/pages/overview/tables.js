// The tables of the Overview page.

import { DecisionTable } from "../../components/decision-table.js";
import { Badge, Button, Card, ErrorNotice, RuleLink, Sparkline, Table } from "../../components/index.js";
import { DECLINED } from "../../lib/decisions.js";
import { count, number, percent } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { decisionsUrl } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { urlWith } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import { decided, declined, imported, isImported, reviewed, share, sum } from "../../lib/totals.js";
import { h, html, useState } from "../../vendor/preact.js";

/** Returns the first `limit` items, and a button that reveals the rest. */
export function useShortList(items, limit) {
  const [showsAll, setShowsAll] = useState(false);
  if (showsAll || items.length <= limit) return [items, null];
  const button = h(
    Button,
    { small: true, onClick: () => setShowsAll(true) },
    `Show all ${count(items.length)}`,
  );
  return [items.slice(0, limit), button];
}

function comparison({ hits, baseline, deviation }) {
  if (!deviation) return html`<span class="muted">${baseline === null ? "–" : "Usual"}</span>`;
  const ratio = baseline < 1 ? "Far more" : `${number(hits / baseline)}× usual`;
  const text = deviation === "more" ? `▲ ${ratio}` : `▼ ${hits > 0 ? "Under half" : "Stopped"}`;
  return html`<span title=${`${count(baseline)} hits expected`}><${Badge} tone="warning">${text}<//></span>`;
}

/** Renders the result of `ruleStats`. */
export function TopRules({ rules, filter }) {
  const [shown, more] = useShortList(rules, 8);
  const name = ({ rule, policy }) => html`<${RuleLink} rule=${rule} filter=${{ ...filter, policy }} />
    ${!filter.policy && html`<div class="muted small">${policy}</div>`}`;
  const trend = (row) => h(Sparkline, { values: row.trend, label: `Hits of ${row.rule}`, width: 70 });
  const columns = [
    { header: "Rule", rowHeader: true, cell: name },
    { header: "Trend", hideOnPhone: true, cell: trend },
    { header: "Hits", numeric: true, cell: ({ hits }) => count(hits) },
    { header: "Rate", numeric: true, hideOnPhone: true, cell: ({ rate }) => percent(rate) },
    { header: "Change", nowrap: true, cell: comparison },
  ];
  return html`<${Card} title="Top rules" subtitle="Hit rates compared with the previous period" flush
    footer=${more}>
    <${Table} label="Hits by rule" rows=${shown} columns=${columns} rowKey=${({ key }) => key}
      empty="No rule matched in this period." />
  <//>`;
}

export function Policies({ data: { allRows, buckets }, filter }) {
  const groups = [...Map.groupBy(allRows, fullName)].sort(([, a], [, b]) => sum(b) - sum(a));
  if (groups.every(([name]) => name === filter.policy)) return null;
  const link = ([policy]) => html`<a href=${urlWith({ policy })}>${policy}</a>`;
  const trend = ([name, rows]) => h(Sparkline, { values: buckets.sums(rows), label: `Decisions of ${name}` });
  const rate = (header, value) => ({
    header,
    numeric: true,
    cell: ([, rows]) => percent(share(sum(rows, value), sum(rows, decided))),
  });
  const columns = [
    { header: "Policy", rowHeader: true, cell: link },
    { header: "Trend", hideOnPhone: true, cell: trend },
    { header: "Decisions", numeric: true, cell: ([, rows]) => count(sum(rows, decided)) },
    allRows.some(isImported) && {
      header: "Imported",
      numeric: true,
      hideOnPhone: true,
      cell: ([, rows]) => count(sum(rows, imported)),
    },
    rate("Declined", declined),
    { ...rate("Reviewed", reviewed), hideOnPhone: true },
  ];
  return html`<${Card} title="Policies" flush>
    <${Table} label="Decisions by policy" rows=${groups} columns=${columns} rowKey=${([name]) => name}
      isCurrent=${([name]) => name === filter.policy} />
  <//>`;
}

export function LatestDeclines({ filter, isLive }) {
  const declines = { ...filter, outcome: DECLINED };
  const load = () => get("/api/v1/decisions", { ...declines, ...resolveRange(filter), limit: 5 });
  const { data, error } = useQuery(load, [filter], { pollMs: isLive ? 10_000 : 0 });
  if (!data) return error ? h(ErrorNotice, { error }) : null;
  if (data.decisions.length === 0) return null;
  const all = html`<${Button} small href=${decisionsUrl(declines)}>View all<//>`;
  return html`<${Card} title="Latest declines" actions=${all} flush>
    <${DecisionTable} decisions=${data.decisions} filter=${filter} hide=${filter.policy ? ["policy"] : []} />
  <//>`;
}
