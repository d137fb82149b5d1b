// The Performance tab: precision and recall based on labeled events.

import { Estimate, UnknownOutcomes, intervalText, unknownCount } from "../../components/accuracy.js";
import {
  Button,
  Card,
  DecisionLink,
  Empty,
  ErrorNotice,
  Meter,
  Notice,
  Progress,
  Select,
  Stat,
  Stats,
  Table,
} from "../../components/index.js";
import { command } from "../../lib/cli.js";
import { count, dateTime, duration, number, percent, plural } from "../../lib/format.js";
import { consoleUrl } from "../../lib/links.js";
import { packPath, versionLabel } from "../../lib/packs.js";
import { useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { resolveRange } from "../../lib/time-range.js";
import { html } from "../../vendor/preact.js";
import { totalFormatter } from "../release/impact.js";
import { runWhenIdle, useAnalysis } from "../release/job.js";
import { uploadLabels } from "./labels.js";

const STARTS = [
  ["1d", "24 hours ago"],
  ["7d", "7 days ago"],
  ["30d", "30 days ago"],
  ["90d", "90 days ago"],
  ["", "The first event"],
];
const ENDS = [
  ["", "Now"],
  ["7d", "7 days ago"],
  ["30d", "30 days ago"],
];

const oneOf = (options, wanted) => (options.some(([value]) => value === wanted) ? wanted : "");
const withCommas = (items) => items.flatMap((item, index) => (index > 0 ? [", ", item] : [item]));

export function PerformanceTab({ pack, draft }) {
  const [params, setParams] = useParams();
  const [since, until, ruleset] = [oneOf(STARTS, params.since), oneOf(ENDS, params.until), params.ruleset];
  const read = (signal, onProgress) => {
    const { from, to } = resolveRange({ from: since && `-${since}`, to: until && `-${until}` });
    return runWhenIdle(packPath(pack.pack, "report"), { since: from, until: to }, signal, onProgress);
  };
  const report = useAnalysis(read, [since, until], true);
  const policies = report.result?.policies ?? [];
  const scorecards = policies
    .map((policy) => ({
      policy,
      totals: ruleset ? policy.versions.find((it) => it.ruleset === ruleset) : policy.all,
    }))
    .filter(({ totals }) => totals?.decisions > 0);
  const rulesets = new Set([
    ...policies.flatMap(({ versions }) => versions.map((it) => it.ruleset)),
    ruleset,
  ]);
  const versions = [...rulesets]
    .filter(Boolean)
    .map((id) => [id, versionLabel(pack, id) + (id === pack.ruleset ? " (active)" : "")]);
  const select = (label, name, options, value = "") =>
    html`<${Select} ...${{ label, options, value }} onChange=${(value) => setParams({ [name]: value })} />`;
  const cli = command(["report", pack.pack], {
    since: since && `${since} ago`,
    until: until && `${until} ago`,
  });
  const upload = () =>
    uploadLabels(
      pack.pack,
      policies.map(({ policy }) => policy),
      report.run,
    );

  const imported = policies.reduce((total, policy) => total + policy.imported, 0);
  const empty = html`<${Empty} title="No decisions in this period">
    ${
      imported > 0 &&
      html`No rule decided the ${plural(imported, "imported event")}. To measure rules on
      imported events, <a href=${consoleUrl(["release", pack.pack], draft.query)}>run a backtest</a>.`
    }
  <//>`;
  return html`<div class="toolbar">
      ${select("From", "since", STARTS, since)}
      ${select("Until", "until", ENDS, until)}
      ${select("Version", "ruleset", [["", "All versions"], ...versions], ruleset)}
      <div class="row push">
        <${Button} icon="refresh" command=${cli} onClick=${report.run}>Refresh<//>
        ${
          hasPermission("REVIEW") &&
          policies.length > 0 &&
          html`<${Button} icon="upload" shortcut="u" onClick=${upload}>Upload chargebacks…<//>`
        }
      </div>
    </div>
    ${report.isRunning && html`<${Progress} ...${report.progress} />`}
    ${report.error && html`<${ErrorNotice} error=${report.error} />`}
    ${report.result && scorecards.length === 0 && empty}
    ${scorecards.map((props) => html`<${Scorecard} pack=${pack.pack} draft=${draft} ...${props} />`)}
    ${policies.filter(({ reviews }) => reviews?.closed > 0).map((it) => html`<${Reviewers} ...${it} />`)}`;
}

function Scorecard({ pack, draft, policy: { policy, idle_rules, review_capacity }, totals }) {
  const { decisions, frauds, declined, missed, reviews_a_day } = totals;
  const money = totalFormatter(pack, { policy, after: totals });
  const link = (rule) =>
    html`<a href=${consoleUrl(["rules", pack], { policy, rule, ...draft.query })}>${rule}</a>`;
  const estimate = (header, name) => {
    const cell = (row) => html`<${Estimate} metrics=${row} name=${name}>
      <span class="hide-on-phone"> <${Meter} value=${row[name]} /></span><//>`;
    return { header, numeric: true, cell: frauds > 0 ? cell : () => "–" };
  };
  const column = (header, field, format, hideOnPhone) =>
    format && { header, numeric: true, hideOnPhone, cell: (row) => format(row[field]) };
  const columns = [
    { header: "Rule", rowHeader: true, cell: ({ rule }) => (rule ? link(rule) : "Total not accepted") },
    column("Hits", "hits", count),
    column("Amount", "money", money, true),
    column("Fraud caught", "frauds", count, true),
    column("Fraud amount", "fraud_money", money, true),
    column("Unique catches", "frauds_alone", count, true),
    column("Genuine", "genuine", count, true),
    column("Unknown", "unknown", count, true),
    estimate("Precision", "precision"),
    estimate("Recall", "recall"),
  ];
  const rows = [...totals.rules.toSorted((a, b) => b.frauds - a.frauds || b.hits - a.hits), declined];
  const terms =
    "Precision is the share of fraud among a rule's hits whose outcome is known. Recall is the share of " +
    "all fraud that the rule caught.";
  const footer = html`<div class="stack tight">
    ${
      declined.frauds_missed > 0 &&
      html`<p>
      ${plural(declined.frauds_missed, "fraudulent event")} missed
      ${declined.frauds_missed > missed.length ? ", such as " : ": "}
      ${withCommas(missed.map(({ id }) => html`<${DecisionLink} id=${id} />`))}.</p>`
    }
    ${
      idle_rules.length > 0 &&
      html`<p>Rules that matched nothing or only genuine events in the last 90 days:${" "}
        ${withCommas(idle_rules.map(link))}.</p>`
    }
    <p class="muted small">${frauds > 0 ? terms : "Upload chargebacks to see precision and recall."}</p>
    <${UnknownOutcomes} performance=${totals} />
  </div>`;

  const caught = `${count(declined.frauds)} of ${plural(frauds, "event")}`;
  return html`<${Stats}>
      <${Stat} label="Decisions" value=${count(decisions)} hint=${policy} />
      <${Stat} label="Not accepted" value=${percent(declined.hits / decisions)}
        hint=${plural(declined.hits, "event")} />
      <${Stat} label="Known fraud caught" value=${percent(declined.recall)}
        hint="${caught} ${intervalText(declined.recall_interval)}" />
      <${Stat} label="Outcome unknown" value=${percent(unknownCount(totals) / decisions)}
        hint=${plural(unknownCount(totals), "event")} />
    <//>
    ${
      review_capacity !== null &&
      reviews_a_day > review_capacity &&
      html`<${Notice} tone="warning">
      ${number(reviews_a_day)} reviews per day exceeds the capacity of ${count(review_capacity)}.<//>`
    }
    <${Card} title=${policy} subtitle="Events from ${dateTime(totals.from)} to ${dateTime(totals.to)}"
      flush footer=${footer}><${Table} label="Rules of ${policy}" rows=${rows} columns=${columns} /><//>`;
}

function Reviewers({ policy, reviews: { closed, open, claimed, reviewers } }) {
  const columns = [
    { header: "Reviewer", rowHeader: true, cell: (row) => row.reviewer },
    { header: "Completed", numeric: true, cell: (row) => count(row.closed) },
    { header: "Marked as fraud", numeric: true, cell: (row) => count(row.frauds) },
    { header: "Overturned", numeric: true, cell: (row) => count(row.overturned) },
    {
      header: "Median time",
      numeric: true,
      cell: ({ median_seconds: seconds }) => duration(seconds && seconds * 1000),
    },
  ];
  return html`<${Card} title="Reviews for ${policy}" flush
    subtitle="${count(closed)} completed, ${count(open + claimed)} pending">
    <${Table} label="Reviewers of ${policy}" rows=${reviewers} columns=${columns} /><//>`;
}
