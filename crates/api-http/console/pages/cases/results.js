// Verdicts grouped by matched rule, to show which rules cause false positives.

import {
  Async,
  Card,
  CaseLink,
  DecisionLink,
  Empty,
  Money,
  Notice,
  RuleLink,
  Segmented,
  Stat,
  Stats,
  Table,
  Time,
} from "../../components/index.js";
import { count, percent } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get } from "../../lib/http.js";
import { fullName } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import { html } from "../../vendor/preact.js";
import { eventOf } from "./case-pane.js";
import { VerdictBadge } from "./queue-list.js";
import { REASONS, isFraud, reasonOf, verdicts } from "./verdicts.js";

/** The server's page size for reviews. */
const PAGE_SIZE = 100;
const READ_MAX = 2000;
const LATEST_SHOWN = 50;
const PERIODS = { "1h": "1 hour", "1d": "24 hours", "7d": "7 days", "30d": "30 days" };

async function load({ pack, policy }, period) {
  await verdicts.send();
  const [path, reviews] = [apiPath("packs", pack, "policies", policy, "reviews"), []];
  while (reviews.length < READ_MAX) {
    const after = reviews.at(-1)?.at ?? resolveRange({ from: `-${period}` }).from;
    const page = await get(path, { state: "closed", after });
    reviews.push(...page.reviews);
    if (page.reviews.length < PAGE_SIZE) break;
  }
  return reviews;
}

export function Results({ queue }) {
  const [{ since }, setParams] = useParams();
  const period = Object.hasOwn(PERIODS, since) ? since : "7d";
  const query = useQuery(() => load(queue, period), [queue, period]);
  const content = (reviews) => {
    if (reviews.length === 0)
      return html`<${Card}><${Empty} title="No completed reviews in this period" /><//>`;
    const frauds = reviews.filter(({ verdict }) => isFraud(queue, verdict)).length;
    const share = (label, part) =>
      html`<${Stat} label=${label} value=${count(part)} hint=${percent(part / reviews.length)} />`;
    return html`
      ${
        reviews.length >= READ_MAX &&
        html`<${Notice} tone="warning">
          Showing only the first ${count(reviews.length)} reviews of this period.<//>`
      }
      <${Stats}>
        <${Stat} label="Completed reviews" value=${count(reviews.length)} />
        ${share("Fraud", frauds)}${share("Genuine", reviews.length - frauds)}
      <//>
      <${ByRule} ...${{ queue, reviews }} />
      <${Latest} queue=${queue} reviews=${reviews.slice(-LATEST_SHOWN).reverse()} />`;
  };
  return html`
    <div class="row">
      <span class="muted">Events held in the last</span>
      <${Segmented} label="Period" value=${period} options=${Object.entries(PERIODS)}
        onChange=${(value) => setParams({ since: value })} />
    </div>
    <${Async} query=${query}>${content}<//>`;
}

/** One row per rule, with the most false positives first. */
function ByRule({ queue, reviews }) {
  const rows = [...new Set(reviews.flatMap((review) => review.decision?.rules ?? []))].map((rule) => {
    const held = reviews.filter((review) => review.decision?.rules.includes(rule));
    return { rule, total: held.length, genuine: held.filter(({ verdict }) => !isFraud(queue, verdict)) };
  });
  rows.sort((a, b) => b.genuine.length - a.genuine.length);
  const number = (header, cell) => ({ header, numeric: true, cell });
  const columns = [
    { header: "Rule", rowHeader: true, cell: ({ rule }) => html`<${RuleLink} rule=${rule} />` },
    number("Reviews", ({ total }) => count(total)),
    number("Fraud", ({ total, genuine }) => count(total - genuine.length)),
    number(
      "Genuine",
      ({ total, genuine }) => `${count(genuine.length)} (${percent(genuine.length / total)})`,
    ),
    ...REASONS.map((reason) =>
      number(reason, ({ genuine }) => genuine.filter(({ note }) => reasonOf(note) === reason).length || "–"),
    ),
  ];
  return html`<${Card} title="Verdicts by rule" flush><${Table} label="Rules" ...${{ rows, columns }} /><//>`;
}

function Latest({ queue, reviews }) {
  const amount = (it) =>
    html`<${Money} amount=${it.money} policy=${fullName(queue)} currency=${it.currency} />`;
  const link = (rule, index) => html`${index > 0 && ", "}<${RuleLink} rule=${rule} />`;
  const columns = [
    { header: "Event", rowHeader: true, cell: (it) => html`<${DecisionLink} id=${it.id}>${eventOf(it)}<//>` },
    { header: "Case", cell: ({ case_id: id }) => id && html`<${CaseLink} id=${id}>${id.slice(0, 8)}<//>` },
    { header: "Held", nowrap: true, cell: ({ at }) => html`<${Time} value=${at} />` },
    queue.money && { header: "Amount", numeric: true, cell: amount },
    { header: "Rules", cell: ({ decision }) => decision?.rules.map(link) },
    { header: "Verdict", cell: ({ verdict }) => html`<${VerdictBadge} ...${{ queue, verdict }} />` },
    { header: "Reviewer", cell: ({ reviewer }) => reviewer },
    { header: "Note", cell: ({ note }) => note ?? "–" },
  ];
  return html`<${Card} title="Recent verdicts" flush>
    <${Table} label="Completed reviews" rows=${reviews} columns=${columns} />
  <//>`;
}
