// The overview of policies that store their decisions, drawn from the stored totals.

import { Async, Button, Card, Empty, Notice, RuleLink, Stat, Stats } from "../../components/index.js";
import { isDecline } from "../../lib/actions.js";
import { DECLINED } from "../../lib/decisions.js";
import { count, date, day, minute, percent, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl, decisionsUrl } from "../../lib/links.js";
import { usePolicies } from "../../lib/policies.js";
import { urlWith, useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import {
  decided,
  declined,
  evaluated,
  imported,
  isImported,
  readExtent,
  reviewed,
  share,
  sum,
} from "../../lib/totals.js";
import { h, html, useMemo } from "../../vendor/preact.js";
import { currenciesOf, findSpikes, ruleStats } from "./analysis.js";
import { Amounts, MissingFields, Rates, Volume } from "./charts.js";
import { readOverview } from "./data.js";
import { LatestDeclines, Policies, TopRules } from "./tables.js";

const POLL_MS = 10_000;

/** Headline amounts of this size are abbreviated. */
const COMPACT_FROM = 100_000;

/** Renders the totals for `filter`. */
export function Dashboard({ filter, isLive }) {
  const policies = usePolicies();
  const query = useQuery(() => readOverview(filter, filter.policy, policies), [filter], {
    pollMs: isLive ? POLL_MS : 0,
  });
  const { data } = query;
  const content = useMemo(() => h(Content, { data, filter, isLive }), [data, isLive]);
  return html`<${Async} query=${query}>${() => content}<//>`;
}

function Content({ data, filter, isLive }) {
  const [params, setParams] = useParams();
  const warnings = data.warnings.map((text) => html`<${Notice} tone="warning">${text}<//>`);
  if (data.rows.length === 0) {
    return html`${warnings}${h(NoDecisions, { policy: filter.policy })}${h(Policies, { data, filter })}`;
  }
  const [rules, currencies] = [ruleStats(data), currenciesOf(data.rows)];
  const currency = currencies.find(({ name }) => name === params.currency) ?? currencies[0];
  const onCurrency = (name) => setParams({ currency: name }, { replace: true });
  const props = { data, filter, isLive, rules, currency, currencies, onCurrency };

  // Rates, rules and missing fields describe decisions, which a purely imported history does not have.
  const hasDecisions = !data.rows.every(isImported);
  return html`${warnings}
    ${findSpikes(data.buckets, data.rows).map((spike) => h(Spike, { ...props, spike }))}
    ${h(Figures, props)}${h(Volume, props)}
    <div class=${currency && hasDecisions ? "grid-2" : "stack"}>
      ${hasDecisions && h(Rates, props)}${currency && h(Amounts, props)}
    </div>
    ${sum(data.rows, evaluated) > 0 && html`<div class="grid-2">${h(TopRules, props)}${h(MissingFields, props)}</div>`}
    ${h(LatestDeclines, props)}${h(Policies, props)}`;
}

/** Leads to the period that has events, if there is one. */
function NoDecisions({ policy }) {
  const { data: extent } = useQuery(() => readExtent({ policy }), [policy]);
  const action = extent && h(Button, { href: urlWith(extent), variant: "primary" }, "Show all events");
  return html`<${Card} title="Decisions">
    <${Empty} title="No decisions in this period" actions=${action}>
      ${extent ? `There are events from ${date(extent.from)} to ${date(extent.to)}.` : "Choose another policy."}
    <//>
  <//>`;
}

function Spike({ spike, data: { buckets }, rules }) {
  const { policy, first, last, declines, usualRate } = spike;
  const [{ from }, { to }] = [buckets.rangeAt(first), buckets.rangeAt(last)];
  const filter = { from, to, policy, outcome: DECLINED };
  // Rank by the hits above each rule's average rate, because some rules match most of the time.
  const excess = ({ trend, rate }) => sum(trend.slice(first, last + 1), Number) - rate * spike.count;
  const [top] = rules
    .filter((rule) => rule.policy === policy && excess(rule) > 0)
    .sort((a, b) => excess(b) - excess(a));
  const end = day(from) === day(to) ? minute(to) : `${day(to)}, ${minute(to)}`;
  const rates = `${percent(declines / spike.count)}, usually ${percent(usualRate)}`;
  return html`<${Notice} tone="danger" title=${`Decline spike: ${day(from)}, ${minute(from)} to ${end}`}
    actions=${html`<${Button} small href=${decisionsUrl(filter)}>Investigate<//>`}>
    ${policy} declined ${plural(declines, "event")} (${rates}).
    ${top && html` Largest increase: <${RuleLink} rule=${top.rule} filter=${filter} />`}
  <//>`;
}

/** Describes the change since the previous period. */
function change(now, before, isRate) {
  const arrow = now > before ? "▲" : "▼";
  if (now === before) return "Unchanged";
  if (isRate) return `${arrow} from ${percent(before)}`;
  return before === 0 ? `${arrow} from 0` : `${arrow} ${percent(Math.abs(now / before - 1))} vs. prior`;
}

function Figures({ data: { rows, previous }, filter, currency, currencies, isLive }) {
  const stat = (label, value, format, params, whole = decided) => {
    const isRate = format === percent;
    const measure = (all) => (isRate ? share(sum(all, value), sum(all, whole)) : sum(all, value));
    const now = measure(rows);
    if (now === null) return null;

    const before = previous.length > 0 ? measure(previous) : null;
    const hint = before === null ? "No prior data" : change(now, before, isRate);
    return h(Stat, {
      label,
      value: format(now),
      hint,
      href: decisionsUrl({ ...filter, ...params }),
    });
  };
  const money = (label, value, params) =>
    stat(
      currencies.length > 1 ? `${label} (${currency.name})` : label,
      value,
      (amount) => currency.format(amount, { compact: amount >= COMPACT_FROM }),
      params,
    );
  const declinedAmount = (row) => (isDecline(row.outcome) ? currency.amount(row) : 0);
  const fraudAmount = (row) => currency.amount(row, "fraud");
  const hasLabels = [...rows, ...previous].some((row) => row.labeled > 0);
  const fraud = currency
    ? money("Labeled fraud", fraudAmount, { label: ":fraud" })
    : stat("Labeled fraud", (row) => row.fraud, count, { label: ":fraud" });

  const accepted = (row) => (row.outcome === "accept" ? row.count : 0);
  const chargedBack = (row) => (row.outcome === "accept" ? row.fraud : 0);
  const chargebacks = stat(
    "Chargeback rate",
    chargedBack,
    percent,
    { outcome: "accept", label: ":fraud" },
    accepted,
  );

  return html`<div class="overview-figures"><${Stats}>
    ${stat("Decisions", decided, count)}
    ${rows.some(isImported) && stat("Imported", imported, count)}
    ${stat("Decline rate", declined, percent, { outcome: DECLINED })}
    ${stat("Review rate", reviewed, percent, { outcome: "review" })}
    ${hasLabels && chargebacks}
    ${currency && money("Total amount", currency.amount)}
    ${currency && money("Declined", declinedAmount, { outcome: DECLINED })}
    ${hasLabels && fraud}
    ${hasPermission("REVIEW") && h(OpenCases, { policy: filter.policy, isLive })}
  <//></div>`;
}

function OpenCases({ policy, isLive }) {
  const { data } = useQuery(() => get("/api/v1/cases", { limit: 1 }), [], { pollMs: isLive ? POLL_MS : 0 });
  const queues = data?.queues.filter(({ queue }) => !policy || queue === policy) ?? [];
  if (queues.length === 0) return null;
  const total = (name) => count(sum(queues, (queue) => queue[name]));
  return html`<${Stat} label="Open cases" value=${total("open")} hint=${`${total("unassigned")} unassigned`}
    href=${consoleUrl(["cases"], { queue: policy })} />`;
}
