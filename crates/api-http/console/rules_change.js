// The dialogs that change which rules judge: shadow, deployment, approval and rollback. Each names the ruleset
// that its author saw in force, so that nobody undoes what somebody else has deployed meanwhile.

import { job, packPath } from "./casework.js";
import { Failure, post } from "./http.js";
import { short } from "./rules_pack.js";
import { checkbox, field, signature } from "./work_dialog.js";
import { choice, command } from "./work_page.js";

const GUARDS = [
  ["", "no guard"],
  ["1h", "for an hour"],
  ["1d", "for a day"],
  ["7d", "for a week"],
];

const why = () => field("Why", "reason", { maxlength: 500 });

async function send(pack, what, body, { author, reason }) {
  try {
    return await post(
      packPath(pack.pack, ...what),
      { ...body, author, note: reason },
      { "If-Match": pack.ruleset },
    );
  } catch (failure) {
    if (failure.code !== "ruleset_changed") throw failure;
    throw new Failure(
      "refused",
      "Somebody has deployed other rules meanwhile. Load the page again to see them; a draft is kept",
    );
  }
}

function receipt({ pack, ruleset, proposal, warnings }, state = "is in force") {
  const waits = "is proposed. It is not in force until somebody else approves it";
  return [
    `Ruleset ${short(ruleset)} of ${pack} ${proposal ? waits : state}.`,
    ...warnings.map((text) => `${text}.`),
  ].join(" ");
}

export function shadow(pack, { files }, changed) {
  return {
    title: `Put these rules in the shadow of ${pack.pack}`,
    text: `They judge every event beside the rules in force, and change nothing.${pack.shadow ? " They replace the present shadow." : ""}`,
    fields: why(),
    submit: "Shadow",
    command: (values) => command(["shadow", pack.pack], signature(values)),
    act: async (values) =>
      changed(receipt(await send(pack, ["shadow"], { files }, values), "is in the shadow")),
  };
}

/** What a guard expects of each changed rule is what a back-test over all that is kept says of it. */
async function guardOf(pack, files, { guard: lasts, reinstate }, { signal, progressed }) {
  progressed(undefined);
  const body = { files, reinstate: Boolean(reinstate) };
  const { guards } = await job(packPath(pack, "backtest"), body, signal, progressed);
  if (Object.keys(guards).length > 0) return { lasts, rules: guards };
  throw new Failure(
    "refused",
    "A guard would watch nothing: no rule that has a past and can be demoted is new or changed",
  );
}

export function deployment(pack, { files }, changed) {
  const guard =
    "A guard back-tests them first, and then demotes a changed rule that declines far more than that said.";
  const effect = pack.four_eyes
    ? "They are in force once somebody else approves them."
    : "They judge the next event.";
  return {
    title: pack.four_eyes
      ? `Ask for approval of these rules for ${pack.pack}`
      : `Deploy these rules to ${pack.pack}`,
    text: `${effect} ${guard}`,
    fields: [
      why(),
      choice("Guard", "guard", GUARDS),
      pack.guards.some(({ demoted }) => demoted) && checkbox("Let demoted rules count again", "reinstate"),
    ],
    submit: pack.four_eyes ? "Ask for approval" : "Deploy",
    command: (values) =>
      command(["deploy", pack.pack], {
        guard: values.guard,
        reinstate: Boolean(values.reinstate),
        ...signature(values),
      }),
    async act(values, work) {
      const guard = values.guard && (await guardOf(pack.pack, files, values, work));
      if (!work.signal.aborted)
        changed(
          receipt(await send(pack, [], { files, guard, reinstate: Boolean(values.reinstate) }, values)),
        );
    },
  };
}

/** The command that asks for a ruleset on the terms of a proposal. */
export function approvalCommand({ pack }, ruleset, { rollback, guard, reinstate }, more = {}) {
  return rollback
    ? command(["rollback", pack], { to: ruleset, ...more })
    : command(["deploy", pack], { guard, reinstate, ...more });
}

/** The second person asks for the same rules on the same terms, and for a guard back-tests them again. */
export function approval(pack, { files, ruleset }, { author, terms }, changed) {
  const effects = [
    "It judges the next event.",
    terms.rollback && "Tables stay as they are, and rules that were demoted in it stay so.",
    terms.guard && `${author} asks for a guard of ${terms.guard}, which may demote a changed rule.`,
    terms.reinstate && `${author} asks that demoted rules count again.`,
  ];
  return {
    title: `Approve ruleset ${short(ruleset)} of ${pack.pack}`,
    text: effects.filter(Boolean).join(" "),
    fields: why(),
    submit: "Approve",
    command: (values) => approvalCommand(pack, ruleset, terms, signature(values)),
    async act(values, work) {
      const guard = terms.guard && (await guardOf(pack.pack, files, terms, work));
      const [what, body] = terms.rollback
        ? [["rollback"], { to: ruleset }]
        : [[], { files, guard, reinstate: terms.reinstate }];
      if (!work.signal.aborted) changed(receipt(await send(pack, what, body, values)));
    },
  };
}

export function rollback(pack, ruleset, changed) {
  const effect = pack.four_eyes
    ? "It is in force once somebody else approves it."
    : "It judges the next event.";
  return {
    title: `Go back to ruleset ${short(ruleset)} of ${pack.pack}`,
    text: `${effect} Tables keep their columns, and a shadow ends.`,
    fields: why(),
    submit: pack.four_eyes ? "Ask for approval" : "Go back",
    command: (values) => command(["rollback", pack.pack], { to: ruleset, ...signature(values) }),
    act: async (values) => changed(receipt(await send(pack, ["rollback"], { to: ruleset }, values))),
  };
}
