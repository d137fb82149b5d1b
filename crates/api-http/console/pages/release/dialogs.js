// Dialogs to shadow, deploy, approve and roll back rules. Each request sends the ruleset that the user saw as
// active in `If-Match`, so that it cannot overwrite a concurrent deployment.

import { Button, Checkbox, FormDialog, Select, TextField, toast } from "../../components/index.js";
import { authorOptions, command } from "../../lib/cli.js";
import { Failure, postSlow } from "../../lib/http.js";
import { packPath, shortId, versionLabel } from "../../lib/packs.js";
import { html, useEffect, useState } from "../../vendor/preact.js";
import { BacktestSummary } from "./backtest.js";
import { Tests } from "./checks.js";
import { runWhenIdle } from "./job.js";

const GUARDS = [
  ["", "None"],
  ["1h", "1 hour"],
  ["1d", "1 day"],
  ["7d", "1 week"],
];

const Reason = () => html`<${TextField} label="Reason" name="reason" maxlength="500" />`;

async function send(
  { pack, draft, ruleset: stored, onChanged },
  segments,
  body,
  { author, reason },
  state = "is now active",
) {
  const request = postSlow(packPath(pack.pack, ...segments), { ...body, author, note: reason }, null, {
    "If-Match": pack.ruleset,
  });
  const { ruleset, version, proposal, pending, warnings } = await request.catch((failure) => {
    if (failure.code !== "ruleset_changed") throw failure;
    throw new Failure(
      "rejected",
      "Another ruleset was deployed after you opened this page. Reload to see it; your draft is preserved",
    );
  });
  const name = version ? `Version ${version}` : `Ruleset ${shortId(ruleset)}`;
  const outcome = pending ? "takes effect when its indexes and entity copies are built" : state;
  toast(`${name} of ${pack.pack} ${proposal ? "becomes active when another user approves it" : outcome}.`);
  for (const warning of warnings) toast(warning, { tone: "warning", durationMs: 60_000 });
  // The server removes a deployed draft, unless it changed only tests.
  const isTestDraft = !stored && segments.length === 0 && ruleset === pack.ruleset && !draft.isEmpty;
  if (isTestDraft && !proposal) await draft.discard();
  onChanged();
}

/** Deploys the files. A guard first needs each rule's decline rate over all retained history. */
async function deploy(props, { guard: lasts, ...overrides }, values, { signal, onProgress }) {
  const body = { files: { ...props.files, ...props.tests.data?.files }, reinstate: props.reinstate };
  if (lasts) {
    const { guards } = await runWhenIdle(packPath(props.pack.pack, "backtest"), body, signal, onProgress);
    body.guard = { lasts, rules: guards };
  }
  if (!signal.aborted) await send(props, [], { ...body, ...overrides }, values);
}

/** The backtest of the files in a dialog. It runs unless the page already has its result. */
function ImpactSection({ pack, backtest }) {
  useEffect(() => {
    if (!backtest.result && !backtest.isRunning) backtest.run();
  }, []);
  if (pack.isNew) return html`<p class="muted">This pack is new, so it has no decisions to compare.</p>`;
  return html`<section class="stack" aria-label="Impact">
    <${BacktestSummary} pack=${pack.pack} backtest=${backtest} compact />
    ${backtest.isRunning && html`<div><${Button} small onClick=${backtest.stop}>Skip backtest<//></div>`}
  </section>`;
}

/** A dialog that can be submitted once the backtest and the tests have finished or were skipped. */
function ActivationDialog({ candidate, guard, children, ...dialog }) {
  const { pack, backtest, tests, reinstate, onClose } = candidate;
  const [skip_tests, setSkipsTests] = useState(false);
  const [isBreaking, setBreaking] = useState(false);
  const [allow_breaking_changes, setAllowsBreaking] = useState(false);
  const hasPassed = tests.data?.cases?.every((test) => !test.failure);
  const options = (values) => ({
    guard,
    reinstate,
    "skip-tests": skip_tests,
    "allow-breaking-changes": allow_breaking_changes,
    ...authorOptions(values),
  });
  const onSubmit = (values, work) =>
    deploy(candidate, { guard, skip_tests, allow_breaking_changes }, values, work).catch((failure) => {
      if (failure.code === "breaking_change") setBreaking(true);
      throw failure;
    });
  return html`<${FormDialog} ...${dialog} wide needsAuthor onClose=${onClose}
    disabled=${backtest.isRunning || !(hasPassed || skip_tests)}
    command=${(values) => command(["deploy", pack.pack], options(values))}
    onSubmit=${onSubmit}>
    <${Tests} tests=${tests} />
    ${
      (!hasPassed || skip_tests) &&
      html`<${Checkbox} label="Skip tests" checked=${skip_tests}
      onChange=${setSkipsTests} hint="The history records that the tests were skipped." />`
    }
    <${ImpactSection} ...${candidate} />
    <div class="grid-2"><${Reason} />${children}</div>
    ${
      isBreaking &&
      html`<${Checkbox} label="Allow breaking changes" checked=${allow_breaking_changes}
      onChange=${setAllowsBreaking} hint="A rollback does not restore deleted data." />`
    }
  <//>`;
}

function DeployDialog(props) {
  const { pack, reinstate, setReinstate } = props;
  const [guard, setGuard] = useState("");
  const [title, submit, timing] = pack.four_eyes
    ? ["Request approval for changes to", "Request approval", "when another user approves them"]
    : ["Deploy changes to", "Deploy", "immediately"];
  return html`<${ActivationDialog} candidate=${props} guard=${guard} title=${`${title} ${pack.pack}`}
    description=${`The rules take effect ${timing}.`} submit=${submit}>
    <${Select} label="Guard" options=${GUARDS} value=${guard} onChange=${setGuard}
      hint="Demotes changed rules that decline far more than predicted." />
    ${
      pack.guards.some(({ demoted }) => demoted) &&
      html`<${Checkbox} label="Reinstate demoted rules" checked=${reinstate} onChange=${setReinstate} />`
    }
  <//>`;
}

/** Approves a proposal by repeating its request. */
function ApproveDialog(props) {
  const {
    pack,
    ruleset,
    proposal: { author, terms },
  } = props;
  if (terms.rollback) return html`<${RollbackDialog} ...${props} />`;
  const effects = [
    "The rules take effect immediately.",
    terms.guard && `${author} requested a ${terms.guard} guard, which may demote changed rules.`,
    terms.reinstate && `${author} requested that demoted rules be reinstated.`,
  ];
  return html`<${ActivationDialog} candidate=${props} guard=${terms.guard} submit="Approve"
    title=${`Approve ${versionLabel(pack, ruleset)} of ${pack.pack}`}
    description=${effects.filter(Boolean).join(" ")} />`;
}

/** A rollback can be urgent, so it does not wait for its backtest. */
function RollbackDialog(props) {
  const { pack, ruleset: to, proposal, onClose } = props;
  const [submit, timing] =
    pack.four_eyes && !proposal
      ? ["Request approval", "when another user approves it"]
      : [proposal ? "Approve" : "Roll back", "immediately"];
  const effects =
    "Tables keep their columns, any shadow stops, and rules demoted in that version stay demoted.";
  return html`<${FormDialog} title=${`Roll back ${pack.pack} to ${versionLabel(pack, to)}`} wide needsAuthor
    description=${`The rollback takes effect ${timing}. ${effects}`} submit=${submit} onClose=${onClose}
    command=${(values) => command(["rollback", pack.pack], { to, ...authorOptions(values) })}
    onSubmit=${(values) => send(props, ["rollback"], { to }, values)}>
    <${ImpactSection} ...${props} />
    <${Reason} />
  <//>`;
}

function ShadowDialog(props) {
  const { pack, files, onClose } = props;
  const replacement = pack.shadow ? " They replace the current shadow ruleset." : "";
  return html`<${FormDialog} title=${`Run these rules in shadow mode for ${pack.pack}`} submit="Start shadow"
    description=${`Shadow rules evaluate every event without affecting decisions.${replacement}`} needsAuthor
    command=${(values) => command(["shadow", pack.pack], authorOptions(values))} onClose=${onClose}
    onSubmit=${(values) => send(props, ["shadow"], { files }, values, "is running in shadow mode")}>
    <${Reason} />
  <//>`;
}

/** The dialogs by their name in the URL. */
export const DIALOGS = {
  shadow: ShadowDialog,
  deploy: DeployDialog,
  approve: ApproveDialog,
  rollback: RollbackDialog,
};
