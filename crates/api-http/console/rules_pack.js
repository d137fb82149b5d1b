// What stands around every view of a pack: its state in the words of its history, and what waits for somebody.

import { address, packPath } from "./casework.js";
import { h } from "./dom.js";
import { clock, moment, number, time } from "./format.js";
import { decisions, get, post } from "./http.js";
import * as links from "./links.js";
import { remember } from "./outcomes.js";
import { signature } from "./work_dialog.js";
import { button, command, tabs } from "./work_page.js";

export const short = (ruleset) => ruleset.slice(0, 8);
export const putsInForce = ({ kind }) => kind === "deployment" || kind === "rollback";
export const versionLink = ({ pack }, ruleset) =>
  h("a.rule", { href: address(["rules", pack, ruleset]) }, short(ruleset));
export const byAuthor = ({ author }) => (author ? ` by ${author}` : "");

/** A pack as the server lists it, with its `history`, its last `deployment` and the `proposals` that wait. */
export async function withHistory(pack) {
  const { history } = await get(packPath(pack.pack, "history"));
  const last = history.findLastIndex(putsInForce);
  const proposals = history.slice(last + 1).filter(({ kind }) => kind === "proposal");
  return { ...pack, history, proposals, deployment: history[last] ?? null };
}

/** The same by its name, and whether a change needs `four_eyes`; null if there is none. */
export async function readPack(name) {
  const [{ packs, four_eyes }, latest] = await Promise.all([get("/api/v1/packs"), decisions({})]);
  const pack = packs.find(({ pack }) => pack === name);
  // The newest decisions tell which outcome each action has, and so its colour.
  remember(latest.decisions);
  return pack ? withHistory({ ...pack, four_eyes }) : null;
}

export function inForce({ pack, ruleset, deployment }) {
  const since =
    deployment &&
    ` since ${moment(new Date(deployment.at))}${deployment.author ? `, by ${deployment.author}` : ""}`;
  return `${pack}: ruleset ${short(ruleset)} is in force${since ?? ""}.`;
}

/** The title, the links between a pack's views, and its messages. `here` is the view's part of the address. */
export function frame(page, pack, here, title, ...messages) {
  if (!pack)
    return [
      h("h1", "There is no such pack."),
      h("p", h("a", { href: address(["rules"]) }, "Show all packs"), "."),
    ];
  const view = (label, ...part) => [label, address(["rules", pack.pack, ...part]), here === (part[0] ?? "")];
  return [
    h("div.title", h("h1", title), h("p.as-of", `as of ${clock(page.readAt)}`)),
    tabs(pack.pack, [
      ["All packs", address(["rules"])],
      view("Files"),
      view("How good", "figures"),
      view("History", "history"),
      ...(["", "figures", "history"].includes(here) ? [] : [view(`Ruleset ${short(here)}`, here)]),
    ]),
    page.messages(messages),
  ];
}

/** Proposals, the shadow and demoted rules. The page has the action `endShadow`. */
export function pending(pack) {
  const proposals = new Map(pack.proposals.map((line) => [line.ruleset, line]));
  const proposal = ({ ruleset, author, note, at }) =>
    h(
      "p.notice",
      h("strong", `${author} asks for approval`),
      [" since ", time(at), note && `: ${note}`, ". "],
      h("a", { href: address(["rules", pack.pack, ruleset]) }, `Look at ruleset ${short(ruleset)}`),
    );
  const demoted = ({ rule, expected_percent }) =>
    h(
      "p.notice",
      h("strong", "Rule ", links.rule(rule, { show: "all" }), " no longer counts."),
      ` It declined far more than the ${number(expected_percent)}% of its back-test. Change it, or deploy and let it count again.`,
    );
  const shadow = () =>
    h(
      "p.notice.plain",
      ["Ruleset ", versionLink(pack, pack.shadow), " is in the shadow. "],
      h("a", { href: address(["rules", pack.pack, "figures"]) }, "What it would have done"),
      button("End the shadow…", "endShadow", { command: command(["shadow", pack.pack], { end: true }) }),
    );
  return [
    [...proposals.values()].map(proposal),
    pack.guards.filter((guard) => guard.demoted).map(demoted),
    pack.shadow && shadow(),
  ];
}

export function shadowEnd({ pack, shadow }, changed) {
  return {
    title: `End the shadow of ${pack}`,
    text: `Ruleset ${short(shadow)} judges no more events. What it has said so far stays in the figures.`,
    submit: "End the shadow",
    command: (values) => command(["shadow", pack], { end: true, ...signature(values) }),
    async act({ author }) {
      await post(packPath(pack, "shadow"), { author });
      changed(`${pack} has no shadow any more.`);
    },
  };
}

/** A text with its words in bold from the first to the last that differs from the other text. */
function stressed(text, other) {
  const [words, others] = [text, other].map((one) => one.split(/\b/));
  const most = Math.min(words.length, others.length);
  let [start, end] = [0, 0];
  while (start < most && words[start] === others[start]) start += 1;
  while (start + end < most && words.at(-1 - end) === others.at(-1 - end)) end += 1;
  const part = (from, to) => words.slice(from, to).join("");
  return [part(0, start), h("b", part(start, words.length - end)), part(words.length - end)];
}

/** What other files say otherwise than those in force, by rule and key. */
export function differences(all) {
  if (all.length === 0) return h("p.empty", "They say the same; at most comments and layout differ.");
  const side = (tag, sign, text, other) =>
    text !== null && h(tag, h("span.sign", sign), h("code", other === null ? text : stressed(text, other)));
  const one = ({ file, key, before, after }) =>
    h(
      "li",
      h("p", h("b", key), h("span.quiet", key ? ` in ${file}` : file)),
      side("del", "− ", before, after),
      side("ins", "+ ", after, before),
    );
  return h("ul.differences", all.map(one));
}
