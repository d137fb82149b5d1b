// Who did what with the rules of a pack, and one version beside the one in force: to approve it, or to go back.

import { address, packPath } from "./casework.js";
import { h } from "./dom.js";
import { moment, number, time } from "./format.js";
import { get, post } from "./http.js";
import * as links from "./links.js";
import { section } from "./parts.js";
import { approval, approvalCommand, rollback } from "./rules_change.js";
import { Draft } from "./rules_draft.js";
import {
  byAuthor,
  differences,
  frame,
  inForce,
  pending,
  putsInForce,
  readPack,
  shadowEnd,
  short,
  versionLink,
} from "./rules_pack.js";
import { Backtest } from "./rules_trial.js";
import { userName } from "./session.js";
import { dialog } from "./work_dialog.js";
import { WorkPage, button, command, wideTable } from "./work_page.js";

const goBack = (pack, ruleset) =>
  button("Go back to it…", "rollback", {
    value: ruleset,
    name: `Go back to it: ${short(ruleset)}`,
    command: command(["rollback", pack.pack], { to: ruleset }),
  });

export function history(element, name) {
  let pack;
  const refresh = () =>
    page.read(
      () => readPack(name),
      (answer) => (pack = answer),
    );
  const changed = (text) => {
    page.say(text);
    refresh();
  };
  const view = () =>
    pack
      ? [frame(page, pack, "history", inForce(pack), pending(pack)), guards(pack), lines(pack)]
      : frame(page, null);
  const page = new WorkPage(element, `The history of ${name}`, view, {
    rollback: (ruleset) => dialog(page, rollback(pack, ruleset, changed)),
    endShadow: () => dialog(page, shadowEnd(pack, changed)),
  });
  refresh();
  return page.stop;
}

function guards(pack) {
  const watching = pack.guards.filter(
    (guard) => !guard.demoted && Date.parse(guard.guarded_until) > Date.now(),
  );
  const line = ({ policy, rule, expected_percent, guarded_until }) =>
    h(
      "tr",
      h("th", { scope: "row" }, links.rule(rule, { show: "all" })),
      h("td", policy),
      h("td", time(guarded_until)),
      h("td.number", `${number(expected_percent)}%`),
    );
  const columns = ["Rule", "Policy", "Until", ">Expected to decline"];
  return (
    watching.length > 0 &&
    section("guards", "Under a guard", wideTable("Guards", columns, watching.map(line)))
  );
}

function lines(pack) {
  const line = (one) =>
    h(
      "tr",
      { "aria-current": one === pack.deployment && "true" },
      h("th", { scope: "row" }, time(one.at)),
      h("td", one.kind),
      h("td", versionLink(pack, one.ruleset)),
      h("td", one.author ?? "–"),
      h("td", one.note ?? "–"),
      h(
        "td.number",
        one === pack.deployment
          ? h("span.badge.accept", "in force")
          : putsInForce(one) && one.ruleset !== pack.ruleset && goBack(pack, one.ruleset),
      ),
    );
  const columns = ["When", "What", "Ruleset", "By", "Why", ">Now"];
  const content =
    pack.history.length > 0
      ? wideTable("History", columns, pack.history.toReversed().map(line))
      : h("p.empty", "These are its first rules.");
  return section("versions", "Newest first", content);
}

async function readVersion(name, ruleset) {
  const pack = await readPack(name);
  if (!pack) return { pack };
  const found = await get(packPath(name, "rulesets", ruleset)).catch((failure) => {
    if (failure.kind !== "missing" && failure.code !== "invalid_parameter") throw failure;
  });
  if (!found) return { pack };
  const { differences } = await post(packPath(name, "diff"), { files: found.files });
  const lines = pack.history.filter((line) => line.ruleset === ruleset);
  const proposals = pack.proposals.filter((line) => line.ruleset === ruleset);
  return { pack, version: { ...found, differences, lines, proposals, wasInForce: lines.some(putsInForce) } };
}

export function version(element, open, name, ruleset) {
  let state;
  const backtest = new Backtest();
  const refresh = () =>
    page.read(
      () => readVersion(name, ruleset),
      (answer) => (state = answer),
    );
  const changed = (text) => {
    page.say(text);
    refresh();
  };
  const edit = () => {
    new Draft(state.pack).replace(state.version.files);
    open(address(["rules", name]));
  };
  const replacing = {
    title: "Replace your draft",
    text: "Your changes so far are lost.",
    submit: "Replace",
    isSigned: false,
    act: edit,
  };
  const page = new WorkPage(
    element,
    `Ruleset ${short(ruleset)} of ${name}`,
    () => versionView(page, state, ruleset, backtest),
    {
      backtest: () => backtest.run(name, state.version),
      stopBacktest: () => backtest.stop(),
      approve: () => dialog(page, approval(state.pack, state.version, toApprove(state.version), changed)),
      rollback: () => dialog(page, rollback(state.pack, ruleset, changed)),
      edit: () => (new Draft(state.pack).isEmpty ? edit() : dialog(page, replacing)),
    },
  );
  backtest.attach(page);
  refresh();
  return page.stop;
}

/** The latest proposal of somebody else. */
const toApprove = ({ proposals }) =>
  proposals.findLast(({ author }) => author.toLowerCase() !== userName()?.toLowerCase());

function standing(pack, { ruleset, lines, proposals: [proposal] }) {
  const when = (line) => `${moment(new Date(line.at))}${byAuthor(line)}`;
  const deployed = lines.findLast(putsInForce);
  if (ruleset === pack.ruleset) return "is in force";
  if (proposal) return `waits for approval, asked for at ${when(proposal)}`;
  if (ruleset === pack.shadow) return "is in the shadow";
  return deployed ? `was put in force at ${when(deployed)}, and replaced since` : "was never in force";
}

function versionView(page, { pack, version }, ruleset, backtest) {
  if (!version) {
    const why = "The files of a shadow are kept only while it lasts.";
    return [
      frame(page, pack, ruleset, `The files of ruleset ${short(ruleset)} are not kept.`),
      pack && h("p.empty", why),
    ];
  }
  const title = `${pack.pack}: ruleset ${short(ruleset)} ${standing(pack, version)}.`;
  const files = h("a", { href: address(["rules", pack.pack]) }, "Show its files");
  const { proposals, lines, wasInForce } = version;
  // The rules in force are proposed again to let a demoted one count.
  if (ruleset === pack.ruleset && proposals.length === 0)
    return [frame(page, pack, ruleset, title), h("p", files, ".")];
  const proposal = toApprove(version);
  const note = lines.findLast((line) => line.note);
  const approve = proposal && approvalCommand(pack, ruleset, proposal.terms);
  return [
    frame(page, pack, ruleset, title),
    section(
      "changes",
      `How it differs from ${short(pack.ruleset)}, which is in force`,
      note && h("p", `${note.author ?? "The note"} says: ${note.note}`),
      differences(version.differences),
      h(
        "div.buttons",
        proposal && button("Approve…", "approve", { key: "a", isPrimary: true, command: approve }),
        proposals.length === 0 && wasInForce && goBack(pack, ruleset),
        button("Make it my draft", "edit"),
        proposals.length > 0 &&
          !proposal &&
          h("p.quiet", "Somebody else has to approve it: send them this page's address."),
      ),
    ),
    backtest.view(pack.pack, ruleset),
  ];
}
