// The matching decisions, grouped by the value of a field.

import { Estimate } from "../../components/accuracy.js";
import { Button, Card, ErrorNotice, Money, Notice, Progress, Table, Value } from "../../components/index.js";
import { count, dateTime, percent, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { readLines, withQuery } from "../../lib/http.js";
import { findPolicy } from "../../lib/policies.js";
import { urlWith } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import { share } from "../../lib/totals.js";
import { h, html, useState } from "../../vendor/preact.js";
import { withCondition } from "./fields.js";

const GROUPS_SHOWN = 20;
const STOP_REASONS = {
  running: "Counting has stopped.",
  work_limit: "The request reached the server's work limit.",
  memory_limit: "The field has too many values to count at once.",
};

export function Groups({ filter, range, by, sort = "decisions", onChange }) {
  // The report that ended where the current one begins.
  const [newer, setNewer] = useState(null);
  const [report, setReport] = useState(null);
  const [isStopped, setStopped] = useState(false);
  const [run, setRun] = useState(null);

  const load = async (signal) => {
    const paging = { limit: GROUPS_SHOWN, cursor: newer?.next_cursor };
    const url = withQuery("/api/v1/decisions/groups", {
      ...filter,
      ...resolveRange(range),
      by,
      sort,
      ...paging,
    });

    setRun(signal);
    try {
      for await (const line of readLines(url, { signal })) {
        if (!signal.aborted) setReport(line);
        if (line.status !== "running") return;
      }
    } finally {
      setRun((current) => (current === signal ? null : current));
    }
  };
  const { error } = useQuery(isStopped ? null : load, [newer?.next_cursor]);
  const isLoading = run !== null;

  const startAfter = (previous) => {
    setNewer(previous);
    setReport(null);
    setStopped(false);
  };
  const older = html`<${Button} small onClick=${() => startAfter(report)}>Group older decisions<//>`;
  const actions = html`${newer && h(Button, { small: true, onClick: () => startAfter(null) }, "Back to newest")}
    ${isLoading && report && h(Button, { small: true, onClick: () => setStopped(true) }, "Stop")}`;

  const covered = report && plural(report.total.decisions, "decision");
  const summary = report && [
    `${plural(report.group_count, "value")} in ${covered}`,
    newer && ` before ${dateTime(newer.searched_to)}`,
    report.group_count > report.groups.length && `; showing the top ${report.groups.length}`,
  ];
  const stage = report ? `Counted back to ${dateTime(report.searched_to)}` : "Counting";
  const isPartial = !isLoading && report?.next_cursor;

  return html`<${ErrorNotice} error=${!isLoading && error} />
    ${report?.warnings?.map((text) => html`<${Notice} tone="warning">${text}<//>`)}
    ${
      isPartial &&
      html`<${Notice} tone="warning" title="The groups are incomplete" actions=${older}>
        ${`They cover only ${covered}, back to ${dateTime(report.searched_to)}. `}
        ${STOP_REASONS[report.status]} Narrow the search, or group the older decisions separately.
      <//>`
    }
    <${Card} title="Grouped by ${by}" subtitle=${summary} actions=${actions} flush>
      ${isLoading && html`<div class="decisions-progress"><${Progress} progress=${stage} /></div>`}
      ${report && h(GroupTable, { report, filter, by, sort, onSort: (sort) => onChange({ sort }) })}
    <//>`;
}

function GroupTable({ report: { groups, total }, filter, by, sort, onSort }) {
  const hrefOf = ({ value }) =>
    urlWith({ where: withCondition(filter.where, by, "=", value), by: null, sort: null, cursor: null });
  const link = (group) =>
    html`<a href=${hrefOf(group)}><${Value} value=${group.value === "" ? '""' : group.value} /></a>`;

  const hasPolicies = new Set(total.amounts.map(({ policy }) => policy)).size > 1;
  const amount = (sum) => html`<div>
    ${hasPolicies && html`<span class="muted small">${sum.policy} </span>`}<${Money} ...${sum} />
  </div>`;
  const rate = (name) => (group) => percent(share(group[name], group.decisions - group.undecided));
  const outcome = (name) => (group) => count(group.accuracy[name]);
  const hasLabels = total.accuracy && findPolicy(filter.policy, filter.pack)?.has_labels !== false;

  const measures = [
    { header: "Decisions", sort: "decisions", cell: (group) => count(group.decisions) },
    total.amounts.length > 0 && { header: "Amount", cell: (group) => group.amounts.map(amount) },
    { header: "Declined", sort: "declined", cell: rate("declined") },
    { header: "Reviewed", sort: "reviewed", hideOnPhone: true, cell: rate("reviewed") },
    hasLabels && { header: "Fraud", sort: "frauds", cell: outcome("frauds") },
    hasLabels && { header: "Genuine", hideOnPhone: true, cell: outcome("genuine") },
    hasLabels && { header: "Unknown", hideOnPhone: true, cell: outcome("unknown") },
    hasLabels && {
      header: "Fraud rate",
      cell: (group) => html`<${Estimate} metrics=${group.accuracy} name="precision" inline />`,
    },
  ];
  const columns = [
    { header: by, rowHeader: true, class: "decisions-group", cell: link },
    ...measures.filter(Boolean).map((column) => ({ ...column, numeric: true })),
  ];

  return html`<${Table} label="Groups" rows=${groups} columns=${columns} rowHref=${hrefOf}
    rowKey=${({ value }) => JSON.stringify(value)} sort=${{ key: sort, descending: true }} onSort=${onSort}
    empty="No decisions to group." />`;
}
