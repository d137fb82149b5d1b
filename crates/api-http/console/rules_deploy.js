// Dialogs to shadow, deploy, approve and roll back rules. Each request sends the ruleset that the user saw as
// active in `If-Match`, so that it cannot overwrite a concurrent deployment.

import { packPath, runJob } from "./casework.js";
import { authorOptions, checkbox, field } from "./dialog.js";
import { Failure, post } from "./http.js";
import { command, dropdown } from "./page_controller.js";
import { shortId } from "./rules_pack.js";

const GUARDS = [
  ["", "None"],
  ["1h", "1 hour"],
  ["1d", "1 day"],
  ["7d", "1 week"],
];

const reasonField = () => field("Reason", "reason", { maxlength: 500 });

async function send(pack, segments, body, { author, reason }) {
  try {
    return await post(
      packPath(pack.pack, ...segments),
      { ...body, author, note: reason },
      { "If-Match": pack.ruleset },
    );
  } catch (failure) {
    if (failure.code !== "ruleset_changed") throw failure;
    throw new Failure(
      "rejected",
      "Another ruleset was deployed after you opened this page. Reload to see it; your draft is preserved",
    );
  }
}

function confirmation({ pack, ruleset, proposal, warnings }, state = "is now active") {
  const pendingText = "was submitted and becomes active when another user approves it";
  return [
    `Ruleset ${shortId(ruleset)} of ${pack} ${proposal ? pendingText : state}.`,
    ...warnings.map((text) => `${text}.`),
  ].join(" ");
}

export function shadow(pack, { files }, onChanged) {
  return {
    title: `Run these rules in shadow mode for ${pack.pack}`,
    text: [
      "Shadow rules evaluate every event without affecting decisions.",
      pack.shadow && " They replace the current shadow ruleset.",
    ],
    fields: reasonField(),
    submit: "Start shadow",
    command: (values) => command(["shadow", pack.pack], authorOptions(values)),
    onSubmit: async (values) =>
      onChanged(confirmation(await send(pack, ["shadow"], { files }, values), "is running in shadow mode")),
  };
}

/** Backtests the files over all retained history to get each changed rule's expected decline rate. */
async function guardOf(pack, files, { guard: lasts, reinstate }, { signal, onProgress }) {
  onProgress(undefined);
  const body = { files, reinstate: Boolean(reinstate) };
  const { guards } = await runJob(packPath(pack, "backtest"), body, signal, onProgress);
  if (Object.keys(guards).length > 0) return { lasts, rules: guards };
  throw new Failure(
    "rejected",
    "Nothing to guard: no new or changed rule has backtest data and can be demoted",
  );
}

export function deployment(pack, { files }, onChanged) {
  const guard =
    "A guard runs a backtest first, then demotes changed rules that decline far more than predicted.";
  const effect = pack.four_eyes
    ? "The rules take effect when another user approves them."
    : "The rules take effect immediately.";
  return {
    title: pack.four_eyes ? `Request approval for changes to ${pack.pack}` : `Deploy changes to ${pack.pack}`,
    text: `${effect} ${guard}`,
    fields: [
      reasonField(),
      dropdown("Guard", "guard", GUARDS),
      pack.guards.some(({ demoted }) => demoted) && checkbox("Reinstate demoted rules", "reinstate"),
      Object.keys(files).some((name) => name.endsWith(".test.toml")) && checkbox("Skip tests", "skip_tests"),
    ],
    submit: pack.four_eyes ? "Request approval" : "Deploy",
    command: (values) =>
      command(["deploy", pack.pack], {
        guard: values.guard,
        reinstate: Boolean(values.reinstate),
        "skip-tests": Boolean(values.skip_tests),
        ...authorOptions(values),
      }),
    async onSubmit(values, work) {
      const guard = values.guard && (await guardOf(pack.pack, files, values, work));
      const options = { guard, reinstate: Boolean(values.reinstate), skip_tests: Boolean(values.skip_tests) };
      if (!work.signal.aborted) onChanged(confirmation(await send(pack, [], { files, ...options }, values)));
    },
  };
}

/** Returns the CLI command that approves a proposal by repeating it with the same options. */
export function approvalCommand({ pack }, ruleset, { rollback, guard, reinstate }, more = {}) {
  return rollback
    ? command(["rollback", pack], { to: ruleset, ...more })
    : command(["deploy", pack], { guard, reinstate, ...more });
}

/** Returns the approval dialog, which resubmits the proposal. A guarded proposal is backtested again. */
export function approval(pack, { files, ruleset }, { author, terms }, onChanged) {
  const effects = [
    "The ruleset takes effect immediately.",
    terms.rollback && "Tables are unchanged, and rules demoted in this ruleset stay demoted.",
    terms.guard && `${author} requested a ${terms.guard} guard, which may demote changed rules.`,
    terms.reinstate && `${author} requested that demoted rules be reinstated.`,
  ];
  return {
    title: `Approve ruleset ${shortId(ruleset)} of ${pack.pack}`,
    text: effects.filter(Boolean).join(" "),
    fields: reasonField(),
    submit: "Approve",
    command: (values) => approvalCommand(pack, ruleset, terms, authorOptions(values)),
    async onSubmit(values, work) {
      const guard = terms.guard && (await guardOf(pack.pack, files, terms, work));
      const [segments, body] = terms.rollback
        ? [["rollback"], { to: ruleset }]
        : [[], { files, guard, reinstate: terms.reinstate }];
      if (!work.signal.aborted) onChanged(confirmation(await send(pack, segments, body, values)));
    },
  };
}

export function rollback(pack, ruleset, onChanged) {
  const effect = pack.four_eyes
    ? "The rollback takes effect when another user approves it."
    : "The rollback takes effect immediately.";
  return {
    title: `Roll back ${pack.pack} to ruleset ${shortId(ruleset)}`,
    text: `${effect} Tables keep their columns, and any shadow ruleset is stopped.`,
    fields: reasonField(),
    submit: pack.four_eyes ? "Request approval" : "Roll back",
    command: (values) => command(["rollback", pack.pack], { to: ruleset, ...authorOptions(values) }),
    onSubmit: async (values) =>
      onChanged(confirmation(await send(pack, ["rollback"], { to: ruleset }, values))),
  };
}
