// The packs of rules, and which address is which view of one: its files, `figures`, `history`, or a ruleset.

import { address } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, plural, time } from "./format.js";
import { get, summary } from "./http.js";
import * as links from "./links.js";
import { section } from "./parts.js";
import { Draft } from "./rules_draft.js";
import { Editor } from "./rules_editor.js";
import { figures } from "./rules_figures.js";
import { history, version } from "./rules_history.js";
import { byAuthor, versionLink, withHistory } from "./rules_pack.js";
import { WorkPage, command, joined, wideTable } from "./work_page.js";

export function rules(element, url, open) {
  const [pack, part] = links.idOf(url).split("/");
  if (!pack) return overview(element);
  if (!part) return new Editor(element, url, open, pack).stop;
  if (part === "figures") return figures(element, url, pack);
  return part === "history" ? history(element, pack) : version(element, open, pack, part);
}

function overview(element) {
  let state;
  const read = async () => {
    const [{ packs }, { policies }] = await Promise.all([get("/api/v1/packs"), summary()]);
    return { packs: await Promise.all(packs.map(withHistory)), policies };
  };
  const page = new WorkPage(element, "Rules", () => view(page, state));
  page.read(read, (answer) => (state = answer));
  return page.stop;
}

function view(page, { packs, policies }) {
  const waiting = packs.filter((pack) => pack.proposals.length > 0).map(({ pack }) => pack);
  const approvals = waiting.length > 0 ? `; a change of ${waiting.join(" and ")} waits for approval` : "";
  const sentence =
    packs.length > 0
      ? `${plural(packs.length, "pack of rules is", "packs of rules are")} in force${approvals}.`
      : "No rules are in force yet.";
  const columns = ["Pack", "Policies", "Ruleset", "Deployed", ">Decisions since", "Besides"];
  return [
    h("div.title", h("h1", sentence), h("p.as-of", `as of ${clock(page.readAt)}`)),
    packs.length > 0 &&
      section(
        "packs",
        "Packs",
        wideTable(
          "Packs",
          columns,
          packs.map((pack) => line(pack, policies)),
        ),
      ),
    h(
      "p.quiet",
      "A new pack is a folder of files, and comes in by ",
      h("code", command(["deploy", "FOLDER"])),
      ".",
    ),
  ];
}

function line(pack, policies) {
  const { deployment, proposals, shadow, guards } = pack;
  const decisions = policies
    .filter((policy) => policy.pack === pack.pack)
    .reduce((sum, policy) => sum + policy.decisions_total, 0);
  const mark = (text, ...part) => h("a.badge.review", { href: address(["rules", pack.pack, ...part]) }, text);
  const marks = [
    proposals.length > 0 && mark("waits for approval", proposals.at(-1).ruleset),
    shadow && mark("a shadow", "figures"),
    guards.some(({ demoted }) => demoted) && mark("a rule is demoted", "history"),
    !new Draft(pack).isEmpty && mark("your draft"),
  ].filter(Boolean);
  return h(
    "tr",
    h("th", { scope: "row" }, h("a", { href: address(["rules", pack.pack]), "data-row": true }, pack.pack)),
    h("td", pack.policies.join(", ")),
    h("td", versionLink(pack, pack.ruleset)),
    h("td", deployment ? [time(deployment.at), byAuthor(deployment)] : "–"),
    h("td.number", h("a", { href: address(["rules", pack.pack, "figures"]) }, count(decisions))),
    h("td", marks.length > 0 ? joined(marks, " ") : "–"),
  );
}
