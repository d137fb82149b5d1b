// The steps from a CSV file to a backtest. The URL names the pack once the import is complete.

import { ActionError, Async, Button, Card, Empty, FileDrop, Notice } from "../../components/index.js";
import { useMutation, useQuery } from "../../lib/hooks.js";
import { consoleUrl, decisionsUrl } from "../../lib/links.js";
import { readPack } from "../../lib/packs.js";
import { refreshPolicies } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { iso } from "../../lib/totals.js";
import { html, useEffect, useState } from "../../vendor/preact.js";
import { Backtest, useBacktest } from "../release/backtest.js";
import { useAnalysis } from "../release/job.js";
import { Columns } from "./columns.js";
import { readSample } from "./file.js";
import { ImportStatus, importFile } from "./import.js";
import { TryIt } from "./try-it.js";

const STEPS = ["File", "Columns", "Import", "Backtest"];

function ChooseFile({ onRead }) {
  const read = useMutation(async (file) => onRead({ file, ...(await readSample(file)) }));
  return html`<${Card} title="Start with your own data"
    subtitle="Tollgate generates rules from your past events, and shows what they would have caught.">
    <div class="stack">
      <${FileDrop} label="CSV file" accept=".csv,.tsv,.txt,.gz" onFile=${(file) => file && read.run(file)}
        hint="One event per row, in any order. The file can be compressed with gzip." />
      ${read.isPending && html`<progress class="setup-progress" aria-label="Reading" />`}
      <${ActionError} error=${read.error} />
      <p class="muted">
        Each event should have a time, an amount and a customer. Add a column that marks fraud to measure
        precision and recall. Nothing is stored until you create the pack.
      </p>
    </div>
  <//>`;
}

/** Waits until the pack is active, and then imports the file. */
function Import({ target, onDone }) {
  const [isActive, setActive] = useState(false);
  const check = async () => {
    if (!(await readPack(target.pack))) return false;
    await refreshPolicies();
    setActive(true);
    return true;
  };
  const approval = useQuery(isActive ? null : check, [isActive], { pollMs: 2000 });
  const job = useAnalysis((signal, onProgress) => importFile(target, signal, onProgress), [], isActive);
  useEffect(() => {
    if (job.result && job.result.rejected < job.result.rows) onDone();
  }, [job.result]);
  if (isActive) return html`<${ImportStatus} file=${target.file} job=${job} />`;
  const url = location.origin + consoleUrl(["release", target.pack]);
  return html`<${Async} query=${approval}>${() => html`<${Card} title="Waiting for approval">
    <p>Send this link to an administrator: <a href=${url} target="_blank">${url}</a></p>
    <p class="muted">The import starts after the approval. If you leave, select the file again later.</p>
  <//>`}<//>`;
}

/** Links to the imported events. */
function HistoryLinks({ pack, comparison: { policy: name, after } }) {
  const policy = `${pack}.${name}`;
  const chart = consoleUrl([], { policy, from: after.from, to: iso(Date.parse(after.to) + 1) });

  return html`<div class="row">
    <${Button} href=${chart}>View history in Overview<//>
    <${Button} href=${decisionsUrl({ policy, from: "all" })}>Browse imported events<//>
  </div>`;
}

function Results({ pack }) {
  const backtest = useBacktest(pack, pack.files, { isAutomatic: true, period: "all" });
  const caveat = html`<${Notice}>
    If the rules were learned from these events, expect lower precision and recall on new ones.
  <//>`;
  const comparison = hasPermission("DECISIONS") && backtest.result?.policies[0];
  return html`${comparison && html`<${HistoryLinks} pack=${pack.pack} comparison=${comparison} />`}
    ${backtest.result?.policies.some(({ after }) => after.declined.frauds > 0) && caveat}
    <${Backtest} pack=${pack.pack} backtest=${backtest} />
    <${TryIt} pack=${pack.pack} />`;
}

export function Wizard({ onRestart }) {
  const [{ pack: name }, setParams] = useParams();
  const [sample, setSample] = useState(null);
  const [target, setTarget] = useState(null);
  const pack = useQuery(name ? () => readPack(name) : null, [name]);
  const step = [true, sample, target, name].findLastIndex(Boolean);
  useEffect(() => void scrollTo(0, 0), [target]);
  const results = (found) =>
    found ? html`<${Results} pack=${found} />` : html`<${Empty} title="Pack not found" />`;
  return html`<div class="row between">
      <ol class="setup-steps" aria-label="Steps">
        ${STEPS.map((label, index) => html`<li aria-current=${index === step && "step"}>${label}</li>`)}
      </ol>
      <div class="row">
        ${step > 0 && html`<${Button} onClick=${onRestart}>Choose another file<//>`}
        ${name && html`<${Button} variant="primary" href=${consoleUrl(["rules", name])}>Edit the rules<//>`}
      </div>
    </div>
    ${step === 0 && html`<${ChooseFile} onRead=${setSample} />`}
    ${
      step === 1 &&
      html`<${Columns} sample=${sample}
      onReady=${(it) => setTarget({ ...it, file: sample.file })} />`
    }
    ${
      target &&
      html`<${Import} target=${target}
      onDone=${() => setParams({ pack: target.pack }, { replace: true })} />`
    }
    ${name && html`<${Async} query=${pack}>${results}<//>`}`;
}
