// The results of a ruleset that runs or ran in shadow mode.

import { ActionError, Button, Card, Progress, openDialog, toast } from "../../components/index.js";
import { authorOptions, command } from "../../lib/cli.js";
import { post } from "../../lib/http.js";
import { packPath, shortId } from "../../lib/packs.js";
import { html } from "../../vendor/preact.js";
import { Impact } from "./impact.js";
import { runWhenIdle, useAnalysis } from "./job.js";

function confirmStop({ pack, shadow }, onChanged) {
  openDialog({
    title: `Stop shadow mode for ${pack}`,
    description: `Ruleset ${shortId(shadow)} stops evaluating events. The history links to its results.`,
    submit: "Stop shadow",
    needsAuthor: true,
    command: (values) => command(["shadow", pack], { end: true, ...authorOptions(values) }),
    async onSubmit({ author }) {
      await post(packPath(pack, "shadow"), { author });
      toast(`Shadow mode stopped for ${pack}.`);
      onChanged();
    },
  });
}

/** Renders nothing if `ruleset` has never been a shadow. */
export function Shadow({ pack, ruleset = pack.shadow, onChanged }) {
  const isRunning = Boolean(ruleset) && ruleset === pack.shadow;
  const hasRun = isRunning || pack.history.some((it) => it.ruleset === ruleset && it.kind === "shadow");
  const work = (signal, onProgress) => runWhenIdle(packPath(pack.pack, "report"), {}, signal, onProgress);
  const report = useAnalysis(hasRun && work, [pack.pack, ruleset], true);
  if (!hasRun) return null;
  const results = report.result?.policies.flatMap(({ policy, review_capacity, shadows }) =>
    shadows.filter((it) => it.ruleset === ruleset).map((it) => ({ ...it, policy, review_capacity })),
  );
  const actions = html`<${Button} icon="refresh" onClick=${report.run}>Refresh<//>
    <${Button} onClick=${() => confirmStop(pack, onChanged)}>Stop shadow…<//>`;
  return html`<${Card} title="Shadow results" actions=${isRunning && actions}
    subtitle=${`The decisions that ruleset ${shortId(ruleset)} would have made on live traffic.`}>
    <div class="stack">
      ${report.isRunning && html`<${Progress} ...${report.progress} />`}
      <${ActionError} error=${report.error} />
      ${results?.length === 0 && html`<p class="muted">The shadow has not evaluated any events.</p>`}
      ${results?.map((comparison) => html`<${Impact} pack=${pack.pack} comparison=${comparison} />`)}
    </div>
  <//>`;
}
