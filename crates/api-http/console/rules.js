// The rules page: lists the packs and routes to a pack's files, performance, history or a single ruleset.

import { consoleUrl } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { clock, count, plural, time } from "./format.js";
import { get, summary } from "./http.js";
import * as links from "./links.js";
import { PageController, command, joined, wideTable } from "./page_controller.js";
import { Draft } from "./rules_draft.js";
import { Editor } from "./rules_editor.js";
import { history, version } from "./rules_history.js";
import { byAuthor, versionLink, withHistory } from "./rules_pack.js";
import { performanceTab } from "./rules_performance.js";

export function rules(element, url, open) {
  const [pack, part] = links.idOf(url).split("/");
  if (!pack) return overview(element);
  if (!part) return new Editor(element, url, open, pack).stop;
  if (part === "figures") return performanceTab(element, url, pack);
  return part === "history" ? history(element, pack) : version(element, open, pack, part);
}

function overview(element) {
  let state;
  const read = async () => {
    const [{ packs }, { policies }] = await Promise.all([get("/api/v1/packs"), summary()]);
    return { packs: await Promise.all(packs.map(withHistory)), policies };
  };
  const page = new PageController(element, "Rules", () => view(page, state));
  page.read(read, (response) => (state = response));
  return page.stop;
}

function view(page, { packs, policies }) {
  const waiting = packs.filter((pack) => pack.proposals.length > 0).map(({ pack }) => pack);
  const approvals = waiting.length > 0 ? `; approval pending for ${waiting.join(" and ")}` : "";
  const headline =
    packs.length > 0 ? `${plural(packs.length, "active rule pack")}${approvals}` : "No rule packs deployed";
  const columns = ["Pack", "Policies", "Ruleset", "Deployed", ">Decisions", "Status"];
  return [
    h("div.title", h("h1", headline), h("p.as-of", `as of ${clock(page.readAt)}`)),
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
    h("p.quiet", "To add a pack, deploy its directory with ", h("code", command(["deploy", "DIR"])), "."),
  ];
}

function line(pack, policies) {
  const { deployment, proposals, shadow, guards } = pack;
  const decisions = policies
    .filter((policy) => policy.pack === pack.pack)
    .reduce((sum, policy) => sum + policy.decisions_total, 0);
  const mark = (text, ...part) =>
    h("a.badge.review", { href: consoleUrl(["rules", pack.pack, ...part]) }, text);
  const marks = [
    proposals.length > 0 && mark("pending approval", proposals.at(-1).ruleset),
    shadow && mark("shadow running", "figures"),
    guards.some(({ demoted }) => demoted) && mark("rule demoted", "history"),
    !new Draft(pack).isEmpty && mark("draft"),
  ].filter(Boolean);
  return h(
    "tr",
    h(
      "th",
      { scope: "row" },
      h("a", { href: consoleUrl(["rules", pack.pack]), "data-row": true }, pack.pack),
    ),
    h("td", pack.policies.join(", ")),
    h("td", versionLink(pack, pack.ruleset)),
    h("td", deployment ? [time(deployment.at), byAuthor(deployment)] : "–"),
    h("td.number", h("a", { href: consoleUrl(["rules", pack.pack, "figures"]) }, count(decisions))),
    h("td", marks.length > 0 ? joined(marks, " ") : "–"),
  );
}
