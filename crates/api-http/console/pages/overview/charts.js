// The charts of the Overview page. Clicking or dragging in one opens the decisions of that time.

import { Chart } from "../../components/chart.js";
import { Card, Empty, Meter, Select, Table } from "../../components/index.js";
import { actionColor, outcomeColor, seriesColor } from "../../lib/actions.js";
import { count, dateTime, percent } from "../../lib/format.js";
import { consoleUrl, decisionsUrl } from "../../lib/links.js";
import { fullName } from "../../lib/policies.js";
import { navigate } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { MINUTE_MS, actionSeries, declined, evaluated, reviewed, share, sum } from "../../lib/totals.js";
import { h, html } from "../../vendor/preact.js";
import { useShortList } from "./tables.js";

const FIELDS_SHOWN = 4;
const DEPLOYMENTS_SHOWN = 4;

function TimeChart({ data: { buckets, deployments }, filter, ...props }) {
  const open = (range) => navigate(decisionsUrl({ ...filter, ...range }));
  return html`<${Chart} markers=${deployments} height=${180} hint="Click or drag to see decisions"
    formatX=${buckets.step < MINUTE_MS ? dateTime : undefined} ...${buckets.chartProps(open)} ...${props} />`;
}

export function Volume({ data, filter, title = "Decisions" }) {
  const { buckets, rows, deployments } = data;
  const deployment = ({ pack, ruleset, label, kind, at, author }) => {
    const href = hasPermission("RULES") ? consoleUrl(["release", pack, ruleset]) : null;
    const text = `${kind === "rollback" ? "restored" : "deployed"} ${dateTime(at)}`;
    return html`<li>${h(href ? "a" : "b", { href }, label)} ${text}${author && ` by ${author}`}</li>`;
  };
  const footer = html`<ul class="overview-deployments muted small" aria-label="Latest deployments">
    ${deployments.slice(-DEPLOYMENTS_SHOWN).map(deployment)}
  </ul>`;
  return html`<${Card} title=${`${title} ${buckets.label}`} footer=${deployments.length > 0 && footer}>
    <${TimeChart} label=${`${title} by action`} data=${data} filter=${filter} stacked height=${200}
      series=${actionSeries(buckets, rows)} format=${count} />
  <//>`;
}

/** Returns the color of an outcome's action, so that a rate matches the bars of the other charts. */
function colorOf(rows, outcome) {
  const row = rows.find((item) => item.outcome === outcome);
  return row ? actionColor(row.action, outcome) : outcomeColor(outcome);
}

const RATES = [
  ["Decline rate", "reject", declined],
  ["Review rate", "review", reviewed],
];

/** Renders shares of all decisions. Each of `rates` is a label, an outcome and a row's count. */
export function Rates({ data, filter, title = "Decline and review rates", rates = RATES }) {
  const series = rates.map(([label, outcome, value]) => ({
    label,
    color: colorOf(data.rows, outcome),
    type: "line",
    values: data.buckets.rates(data.rows, value),
  }));
  return html`<${Card} title=${title}>
    <${TimeChart} label="Rates over time" data=${data} filter=${filter} series=${series} format=${percent} />
  <//>`;
}

export function Amounts({ data, filter, currency, currencies, onCurrency }) {
  const series = actionSeries(data.buckets, data.rows, currency.amount)
    .filter(({ values }) => values.some(Boolean))
    .map((item) => ({ ...item, format: (value) => currency.format(value) }));
  const select = html`<${Select} label="Currency" hideLabel value=${currency.name} onChange=${onCurrency}
    options=${currencies.map(({ name }) => name)} />`;
  return html`<${Card} title=${`Amount ${data.buckets.label}`} actions=${currencies.length > 1 && select}>
    <${TimeChart} label="Amount by action" data=${data} filter=${filter} series=${series} stacked
      format=${(value) => currency.format(value, { compact: true })} />
  <//>`;
}

/** Renders how often each field was NULL, as a share of its policy's decisions. */
export function MissingFields({ data, filter }) {
  const fields = [...Map.groupBy(data.rows, fullName).values()].flatMap((rows) =>
    [...new Set(rows.flatMap((row) => Object.keys(row.missing ?? {})))].map((field) => {
      const missing = (row) => row.missing?.[field] ?? 0;
      const label = filter.policy ? field : `${rows[0].policy}.${field}`;
      const [total, values] = [sum(rows, missing), data.buckets.rates(rows, missing, evaluated)];
      return { label, total, rate: total / sum(rows, evaluated), values, type: "line" };
    }),
  );
  // A field that is never sent is unused, which matters less than one that is sometimes lost.
  fields.sort((a, b) => (a.rate === 1) - (b.rate === 1) || b.rate - a.rate);
  fields.forEach((field, index) => (field.color = seriesColor(index)));
  const [shown, more] = useShortList(fields, FIELDS_SHOWN);
  if (fields.length === 0) {
    return html`<${Card} title="Missing fields"><${Empty} icon="check" title="No missing fields" /><//>`;
  }
  const columns = [
    { header: "Field", rowHeader: true, cell: ({ label }) => html`<code>${label}</code>` },
    {
      header: "Share",
      hideHeader: true,
      hideOnPhone: true,
      cell: ({ rate, color }) => h(Meter, { value: rate, color }),
    },
    { header: "Events", numeric: true, cell: ({ total }) => count(total) },
    { header: "Rate", numeric: true, cell: ({ rate }) => percent(rate) },
  ];
  const rate = share(
    sum(data.rows, (row) => row.missing_any ?? 0),
    sum(data.rows, evaluated),
  );
  return html`<${Card} title="Missing fields" subtitle=${`${percent(rate)} of events lack at least one field`}
    footer=${more}>
    <${TimeChart} label="Missing-field rate" data=${data} filter=${filter} format=${percent}
      series=${fields.slice(0, FIELDS_SHOWN)} />
    <${Table} label="Missing values by field" rows=${shown} columns=${columns} />
  <//>`;
}
