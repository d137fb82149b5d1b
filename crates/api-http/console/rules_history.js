// A pack's deployment history, and the page that compares a ruleset with the active one for approval or
// rollback.

import { consoleUrl, packPath } from "./casework.js";
import { section } from "./components.js";
import { dialog } from "./dialog.js";
import { h } from "./dom.js";
import { dateTime, number, time } from "./format.js";
import { get, post } from "./http.js";
import * as links from "./links.js";
import { PageController, button, command, wideTable } from "./page_controller.js";
import { Backtest } from "./rules_backtest.js";
import { approval, approvalCommand, rollback } from "./rules_deploy.js";
import { Draft } from "./rules_draft.js";
import {
  activeHeadline,
  byAuthor,
  differences,
  isActivation,
  packHeader,
  pending,
  readPack,
  shortId,
  stopShadowDialog,
  versionLink,
} from "./rules_pack.js";
import { userName } from "./session.js";

const rollbackButton = (pack, ruleset) =>
  button("Roll back…", "rollback", {
    value: ruleset,
    name: `Roll back to ${shortId(ruleset)}`,
    command: command(["rollback", pack.pack], { to: ruleset }),
  });

export function history(element, name) {
  let pack;
  const refresh = () =>
    page.read(
      () => readPack(name),
      (response) => (pack = response),
    );
  const onChanged = (text) => {
    page.notify(text);
    refresh();
  };
  const view = () =>
    pack
      ? [
          packHeader(page, pack, "history", activeHeadline(pack), pending(pack)),
          guards(pack),
          historyTable(pack),
        ]
      : packHeader(page, null);
  const page = new PageController(element, `History of ${name}`, view, {
    rollback: (ruleset) => dialog(page, rollback(pack, ruleset, onChanged)),
    endShadow: () => dialog(page, stopShadowDialog(pack, onChanged)),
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
  const columns = ["Rule", "Policy", "Until", ">Expected decline rate"];
  return (
    watching.length > 0 &&
    section("guards", "Guarded rules", wideTable("Guards", columns, watching.map(line)))
  );
}

function historyTable(pack) {
  const line = (item) =>
    h(
      "tr",
      { "aria-current": item === pack.deployment && "true" },
      h("th", { scope: "row" }, time(item.at)),
      h("td", item.kind),
      h("td", versionLink(pack, item.ruleset)),
      h("td", item.author ?? "–"),
      h("td", item.note ?? "–"),
      h(
        "td.number",
        item === pack.deployment
          ? h("span.badge.accept", "active")
          : isActivation(item) && item.ruleset !== pack.ruleset && rollbackButton(pack, item.ruleset),
      ),
    );
  const columns = ["Time", "Event", "Ruleset", "Author", "Reason", ">Status"];
  const content =
    pack.history.length > 0
      ? wideTable("History", columns, pack.history.toReversed().map(line))
      : h("p.empty", "No earlier versions.");
  return section("versions", "Deployment history", content);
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
  return { pack, version: { ...found, differences, lines, proposals, wasActive: lines.some(isActivation) } };
}

export function version(element, open, name, ruleset) {
  let state;
  const backtest = new Backtest();
  const refresh = () =>
    page.read(
      () => readVersion(name, ruleset),
      (response) => (state = response),
    );
  const onChanged = (text) => {
    page.notify(text);
    refresh();
  };
  const edit = () => {
    new Draft(state.pack).replace(state.version.files);
    open(consoleUrl(["rules", name]));
  };
  const replaceDialog = {
    title: "Replace your draft",
    text: "Your current changes will be lost.",
    submit: "Replace",
    needsAuthor: false,
    onSubmit: edit,
  };
  const page = new PageController(
    element,
    `Ruleset ${shortId(ruleset)} of ${name}`,
    () => versionView(page, state, ruleset, backtest),
    {
      backtest: () => backtest.run(name, state.version),
      stopBacktest: () => backtest.stop(),
      approve: () => dialog(page, approval(state.pack, state.version, toApprove(state.version), onChanged)),
      rollback: () => dialog(page, rollback(state.pack, ruleset, onChanged)),
      edit: () => (new Draft(state.pack).isEmpty ? edit() : dialog(page, replaceDialog)),
    },
  );
  backtest.attach(page);
  refresh();
  return page.stop;
}

/** Returns the latest proposal made by another user. */
const toApprove = ({ proposals }) =>
  proposals.findLast(({ author }) => author.toLowerCase() !== userName()?.toLowerCase());

function statusText(pack, { ruleset, lines, proposals: [proposal] }) {
  const when = (line) => `${dateTime(new Date(line.at))}${byAuthor(line)}`;
  const deployed = lines.findLast(isActivation);
  if (ruleset === pack.ruleset) return "is active";
  if (proposal) return `is pending approval (requested at ${when(proposal)})`;
  if (ruleset === pack.shadow) return "is running in shadow mode";
  return deployed ? `is no longer active (deployed at ${when(deployed)})` : "was never deployed";
}

function versionView(page, { pack, version }, ruleset, backtest) {
  if (!version) {
    const hint = "The files of a shadow ruleset are retained only while it is running.";
    return [
      packHeader(page, pack, ruleset, `Files for ruleset ${shortId(ruleset)} are not available`),
      pack && h("p.empty", hint),
    ];
  }
  const title = `${pack.pack}: ruleset ${shortId(ruleset)} ${statusText(pack, version)}`;
  const files = h("a", { href: consoleUrl(["rules", pack.pack]) }, "View files");
  const { proposals, lines, wasActive } = version;
  // The active ruleset can have a proposal too: that is how demoted rules are reinstated.
  if (ruleset === pack.ruleset && proposals.length === 0)
    return [packHeader(page, pack, ruleset, title), h("p", files, ".")];
  const proposal = toApprove(version);
  const note = lines.findLast((line) => line.note);
  const approve = proposal && approvalCommand(pack, ruleset, proposal.terms);
  return [
    packHeader(page, pack, ruleset, title),
    section(
      "changes",
      `Changes from the active ruleset (${shortId(pack.ruleset)})`,
      note && h("p", `${note.author ?? "Note"}: ${note.note}`),
      differences(version.differences),
      h(
        "div.buttons",
        proposal && button("Approve…", "approve", { key: "a", isPrimary: true, command: approve }),
        proposals.length === 0 && wasActive && rollbackButton(pack, ruleset),
        button("Edit as draft", "edit"),
        proposals.length > 0 &&
          !proposal &&
          h("p.quiet", "Another user must approve this change. Send them a link to this page."),
      ),
    ),
    backtest.view(pack.pack, ruleset),
  ];
}
