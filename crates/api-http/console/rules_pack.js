// Code shared by all views of a pack: data loading, the header and tabs, status banners and diffs.

import { consoleUrl, packPath } from "./casework.js";
import { authorOptions } from "./dialog.js";
import { h } from "./dom.js";
import { clock, dateTime, number, time } from "./format.js";
import { decisions, get, post } from "./http.js";
import * as links from "./links.js";
import { cacheOutcomes } from "./outcomes.js";
import { button, command, tabs } from "./page_controller.js";

export const shortId = (ruleset) => ruleset.slice(0, 8);
export const isActivation = ({ kind }) => kind === "deployment" || kind === "rollback";
export const versionLink = ({ pack }, ruleset) =>
  h("a.rule", { href: consoleUrl(["rules", pack, ruleset]) }, shortId(ruleset));
export const byAuthor = ({ author }) => (author ? ` by ${author}` : "");

/** Adds `history`, the latest `deployment` and the pending `proposals` to a pack from the server's list. */
export async function withHistory(pack) {
  const { history } = await get(packPath(pack.pack, "history"));
  const last = history.findLastIndex(isActivation);
  const proposals = history.slice(last + 1).filter(({ kind }) => kind === "proposal");
  return { ...pack, history, proposals, deployment: history[last] ?? null };
}

/** Fetches a pack with its history and the `four_eyes` setting. Returns null if it does not exist. */
export async function readPack(name) {
  const [{ packs, four_eyes }, latest] = await Promise.all([get("/api/v1/packs"), decisions({})]);
  const pack = packs.find(({ pack }) => pack === name);
  // Recent decisions provide each action's outcome, which determines its badge color.
  cacheOutcomes(latest.decisions);
  return pack ? withHistory({ ...pack, four_eyes }) : null;
}

export function activeHeadline({ pack, ruleset, deployment }) {
  const since = deployment && ` (deployed at ${dateTime(new Date(deployment.at))}${byAuthor(deployment)})`;
  return `${pack}: ruleset ${shortId(ruleset)} is active${since ?? ""}`;
}

/** Renders a pack's title, tabs and messages. `current` is the URL segment of the selected tab. */
export function packHeader(page, pack, current, title, ...messages) {
  if (!pack)
    return [
      h("h1", "Pack not found"),
      h("p", h("a", { href: consoleUrl(["rules"]) }, "Show all packs"), "."),
    ];
  const view = (label, ...part) => [
    label,
    consoleUrl(["rules", pack.pack, ...part]),
    current === (part[0] ?? ""),
  ];
  return [
    h("div.title", h("h1", title), h("p.as-of", `as of ${clock(page.readAt)}`)),
    tabs(pack.pack, [
      ["All packs", consoleUrl(["rules"])],
      view("Files"),
      view("Performance", "figures"),
      view("History", "history"),
      ...(["", "figures", "history"].includes(current) ? [] : [view(`Ruleset ${shortId(current)}`, current)]),
    ]),
    page.messages(messages),
  ];
}

/** Renders banners for proposals, demoted rules and the shadow. The page must handle `endShadow`. */
export function pending(pack) {
  const proposals = new Map(pack.proposals.map((line) => [line.ruleset, line]));
  const proposal = ({ ruleset, author, note, at }) =>
    h(
      "p.notice",
      h("strong", `${author} requested approval`),
      [" at ", time(at), note && `: ${note}`, ". "],
      h("a", { href: consoleUrl(["rules", pack.pack, ruleset]) }, `Review ruleset ${shortId(ruleset)}`),
    );
  const demoted = ({ rule, expected_percent }) =>
    h(
      "p.notice",
      h("strong", "Rule ", links.rule(rule, { show: "all" }), " was demoted."),
      ` It declined far more than the ${number(expected_percent)}% predicted by its backtest.`,
      " Edit the rule, or redeploy and reinstate it.",
    );
  const shadow = () =>
    h(
      "p.notice.plain",
      ["Ruleset ", versionLink(pack, pack.shadow), " is running in shadow mode. "],
      h("a", { href: consoleUrl(["rules", pack.pack, "figures"]) }, "View results"),
      button("Stop shadow…", "endShadow", { command: command(["shadow", pack.pack], { end: true }) }),
    );
  return [
    [...proposals.values()].map(proposal),
    pack.guards.filter((guard) => guard.demoted).map(demoted),
    pack.shadow && shadow(),
  ];
}

export function stopShadowDialog({ pack, shadow }, onChanged) {
  return {
    title: `Stop shadow mode for ${pack}`,
    text: `Ruleset ${shortId(shadow)} stops evaluating events. Its results remain on the Performance tab.`,
    submit: "Stop shadow",
    command: (values) => command(["shadow", pack], { end: true, ...authorOptions(values) }),
    async onSubmit({ author }) {
      await post(packPath(pack, "shadow"), { author });
      onChanged(`Shadow mode stopped for ${pack}.`);
    },
  };
}

/** Renders `text` in bold from the first to the last word that differs from `other`. */
function highlightChange(text, other) {
  const [words, others] = [text, other].map((item) => item.split(/\b/));
  const limit = Math.min(words.length, others.length);
  let [start, end] = [0, 0];
  while (start < limit && words[start] === others[start]) start += 1;
  while (start + end < limit && words.at(-1 - end) === others.at(-1 - end)) end += 1;
  const part = (from, to) => words.slice(from, to).join("");
  return [part(0, start), h("b", part(start, words.length - end)), part(words.length - end)];
}

/** Renders the differences from the active ruleset, by rule and key. */
export function differences(all) {
  if (all.length === 0) return h("p.empty", "No differences, ignoring comments and formatting.");
  const side = (tag, sign, text, other) =>
    text !== null &&
    h(tag, h("span.sign", sign), h("code", other === null ? text : highlightChange(text, other)));
  const item = ({ file, key, before, after }) =>
    h(
      "li",
      h("p", h("b", key), h("span.quiet", key ? ` in ${file}` : file)),
      side("del", "− ", before, after),
      side("ins", "+ ", after, before),
    );
  return h("ul.differences", all.map(item));
}
