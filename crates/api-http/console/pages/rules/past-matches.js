// The past events that the rule in the form matches, from a backtest of the draft with that rule.

import { Estimate } from "../../components/accuracy.js";
import { Async, Badge, Button, Card, Properties, Table } from "../../components/index.js";
import { shortId } from "../../lib/decisions.js";
import { count, date, percent, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { decisionUrl } from "../../lib/links.js";
import { packPath } from "../../lib/packs.js";
import { policyMoney } from "../../lib/policies.js";
import { html } from "../../vendor/preact.js";
import { BacktestSummary, useBacktest } from "../release/backtest.js";
import { Transition } from "../release/impact.js";

const EXAMPLES_SHOWN = 5;

/** `files` is the draft with the rule, or null if it is invalid. Once started, the backtest follows edits. */
export function PastMatches({ pack, policy, rule, files }) {
  const backtest = useBacktest(pack, files, { isChange: true, isAutomatic: false });
  const { result, error, isRunning } = backtest;

  const button = isRunning
    ? html`<${Button} small onClick=${backtest.stop}>Stop<//>`
    : !result && html`<${Button} small disabled=${!files} onClick=${backtest.run}>Show past matches<//>`;
  let content = html`<p class="muted">Replay past events to see which ones this rule matches.</p>`;
  if (result) content = html`<${Matches} pack=${pack.pack} ...${{ policy, rule, result }} />`;
  else if (isRunning || error) content = html`<${BacktestSummary} pack=${pack.pack} backtest=${backtest} />`;

  return html`<${Card} title="Past matches" actions=${button}><div class="stack">${content}</div><//>`;
}

function Matches({ pack, policy, rule, result }) {
  const performance = result.policies.find((other) => other.policy === policy)?.after;
  if (!performance) return html`<p class="muted">This policy has no events to replay.</p>`;

  const { decisions, from, to } = performance;
  const metrics = performance.rules.find((other) => other.rule === rule);
  const period = `${plural(decisions, "event")} from ${date(from)} to ${date(to)}`;
  if (!metrics?.hits) return html`<p>The rule matches none of ${period}.</p>`;

  const estimate = (name) => html`<${Estimate} metrics=${metrics} name=${name} inline />`;
  const items = [
    ["Fraud", count(metrics.frauds)],
    ["Genuine", count(metrics.genuine)],
    ["Outcome unknown", count(metrics.unknown)],
    performance.frauds > 0 && ["Precision", estimate("precision")],
    performance.frauds > 0 && ["Recall", estimate("recall")],
  ];
  const share = percent(metrics.hits / decisions);
  return html`<p><b>${plural(metrics.hits, "hit")}</b> (${share}) in ${period}.</p>
    <${Properties} items=${items} />
    <${Examples} id=${result.id} ...${{ pack, policy, rule }} />`;
}

/** Lists the latest matches whose action changes. A backtest does not store the other matches. */
function Examples({ pack, id, policy, rule }) {
  const path = packPath(pack, "backtests", id, "changes");
  const query = useQuery(() => get(path, { policy, rule, limit: EXAMPLES_SHOWN }), [path, rule]);

  const amount = (row) => policyMoney(row.amount, `${pack}.${policy}`, row.currency);
  // The link opens another tab, because leaving the form would discard the rule.
  const event = (row) => html`<div class="row">
      <a href=${decisionUrl(row.id)} target="_blank">${row.event_id ?? shortId(row.id)}</a>
      ${row.amount !== null && html`<span>${amount(row)}</span>`}
      ${row.label && html`<${Badge} tone=${row.fraud ? "danger" : "neutral"}>${row.label}<//>`}
    </div>
    <${Transition} ...${row} />`;
  // The panel is too narrow for a second column.
  const columns = [{ header: "Event and change of action", rowHeader: true, cell: event }];

  const content = ({ changes, next_cursor: hasMore }) => {
    // The filter also selects the events that only the active version of the rule matches.
    const rows = changes.filter(({ after }) => after.rules.includes(rule));
    if (changes.length === 0 && !hasMore) return html`<p class="muted">No hit changes a decision.</p>`;
    return (
      rows.length > 0 &&
      html`<h3>Latest hits that change a decision</h3>
        <${Table} label="Example hits" rows=${rows} columns=${columns} />`
    );
  };
  return html`<${Async} query=${query}>${content}<//>`;
}
