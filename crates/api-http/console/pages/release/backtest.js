// A backtest with its controls and results. The period and the baseline are kept in the URL.

import {
  ActionError,
  Button,
  Card,
  DateRangePicker,
  Notice,
  Progress,
  Select,
} from "../../components/index.js";
import { command } from "../../lib/cli.js";
import { consoleUrl } from "../../lib/links.js";
import { packPath } from "../../lib/packs.js";
import { useParams } from "../../lib/router.js";
import { resolveRange } from "../../lib/time-range.js";
import { html } from "../../vendor/preact.js";
import { ChangedDecisions } from "./changes.js";
import { Impact, RuleImpact } from "./impact.js";
import { runWhenIdle, useAnalysis } from "./job.js";
import { ThresholdCurve } from "./threshold-curve.js";

const BASELINES = [
  ["active", "Active version"],
  ["recorded", "Recorded decisions"],
];

/** With fewer events in the default period, the full history is used. Imported events are often old. */
const RECENT_EVENTS_MIN = 1000;

const hasNoEvents = (failure) => failure?.code === "no_events";

/** Backtests `files`, unless they are null. `isChange` is whether they can decide differently than now. */
export function useBacktest(pack, files, { reinstate, isChange, isAutomatic = isChange, period = "-30d" }) {
  const [params] = useParams();
  const baseline = isChange && params.baseline !== "recorded" ? "active" : "recorded";
  const from = params.from ?? period;
  const range = { from: from === "all" ? null : from, to: params.to ?? null };
  const work = async (signal, onProgress) => {
    const run = async (range) => {
      const { from: since, to: until } = resolveRange(range);
      const body = { files, since, until, reinstate, baseline, store_changes: true };
      const result = await runWhenIdle(packPath(pack.pack, "backtest"), body, signal, onProgress);
      return { ...result, range, policies: result.policies.filter(({ after }) => after.decisions > 0) };
    };
    if (params.from || params.to || !range.from) return run(range);
    const recent = await run(range).catch((failure) =>
      hasNoEvents(failure) ? null : Promise.reject(failure),
    );
    const isEnough = recent?.policies.some(({ after }) => after.decisions >= RECENT_EVENTS_MIN);
    return isEnough ? recent : run({ from: null, to: null });
  };
  const inputs = [pack.pack, pack.ruleset, files, params.from, params.to, reinstate, baseline];
  const job = useAnalysis(files && work, inputs, isAutomatic);
  return { ...job, isAvailable: Boolean(files), isChange, baseline, range: job.result?.range ?? range };
}

/** The progress, failure or impact of a backtest. */
export function BacktestSummary({
  pack,
  backtest: { isRunning, progress, error, result, baseline },
  compact,
}) {
  if (isRunning) return html`<${Progress} ...${progress} />`;
  if (error?.code === "decisions_not_stored") {
    return html`<${Notice}>This pack stores no decisions, so its impact cannot be measured.<//>`;
  }
  if (hasNoEvents(error)) {
    return html`<${Notice} title="No decisions to replay">
      Choose a longer period, or <a href=${consoleUrl(["setup"])}>import past events</a>.
    <//>`;
  }
  if (error) return html`<${ActionError} error=${error} />`;
  if (!result) return html`<p class="muted">These rules have not been backtested.</p>`;
  const impact = (item) => html`<${Impact} ...${{ pack, baseline, compact }} comparison=${item} />`;
  return [
    result.policies.map(impact),
    result.warnings.map((text) => html`<${Notice} tone="warning">${text}<//>`),
  ];
}

export function Backtest({ pack, backtest }) {
  const [params, setParams] = useParams();
  const { result, range } = backtest;
  const cli = command(["backtest", pack], {
    since: range.from?.replace(/^-(.*)/, "$1 ago"),
    until: range.to,
  });
  const button = backtest.isRunning
    ? html`<${Button} onClick=${backtest.stop}>Stop<//>`
    : html`<${Button} shortcut="b" command=${cli} onClick=${backtest.run}>Run backtest<//>`;
  const policies = result?.policies ?? [];
  const selected =
    policies.find(({ policy }) => policy === params.policy) ??
    policies.find(({ changes }) => changes.length > 0) ??
    policies[0];
  const details = { pack, comparison: selected };
  return html`<${Card} title="Backtest" actions=${button}
      subtitle="Replays past events against these rules. Live decisions are not affected.">
      <div class="stack">
        <div class="toolbar">
          <${DateRangePicker} ...${range} presets=${["24h", "7d", "30d", "90d"]} allowAll
            onChange=${({ from, to }) => setParams({ from: from ?? "all", to })} />
          ${
            backtest.isChange &&
            html`<${Select} label="Compare with" inline options=${BASELINES}
            value=${backtest.baseline} onChange=${(baseline) => setParams({ baseline })} />`
          }
        </div>
        <${BacktestSummary} pack=${pack} backtest=${backtest} />
      </div>
    <//>
    ${
      policies.length > 1 &&
      html`<div class="toolbar">
      <${Select} label="Details for policy" inline options=${policies.map(({ policy }) => policy)}
        value=${selected.policy} onChange=${(policy) => setParams({ policy, rule: null, change: null })} />
    </div>`
    }
    ${
      selected &&
      html`<div class="stack" key=${result.id + selected.policy}>
      <${ChangedDecisions} ...${details} id=${result.id} />
      <${ThresholdCurve} ...${details} />
      <${RuleImpact} ...${details} />
    </div>`
    }`;
}
