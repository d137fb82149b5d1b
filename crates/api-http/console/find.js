// The field that finds anything: a card or an account by its key, a decision by an id, and a rule, a policy, a
// stream or a table by its name.

import { address } from "./casework.js";
import { h, patch } from "./dom.js";
import { ask, decision, get, histories, orNothing, summary } from "./http.js";
import * as links from "./links.js";
import { loading, notice } from "./parts.js";
import { may } from "./session.js";
import { tables } from "./sql_calls.js";

/** What is known by a text: `{ label, href }` for each. */
async function places(text) {
  const [{ policies }, about, decided] = await Promise.all([
    summary(),
    histories(text, { limit: 1 }),
    decision(text).catch(orNothing),
  ]);
  const isRule = policies.some((policy) => policy.rules.some((rule) => rule.name === text));
  const isPolicy = policies.some((policy) => policy.policy === text);
  const kinds = [...new Set(about.map((history) => history.kind))];
  const found = [
    ...kinds.map((kind) => ({ kind, label: `${kind} ${text}`, href: links.entity(kind, text) })),
    decided && { label: `the decision about ${text}`, href: links.why(text) },
    isRule && { label: `rule ${text}`, href: links.live({ show: "all", rule: text }) },
    isPolicy && { label: `policy ${text}`, href: links.live({ show: "all", policy: text }) },
  ];
  return found.filter(Boolean);
}

async function data(text) {
  const name = text.toUpperCase();
  const { streams } = may("STREAMREAD") ? await get("/api/v1/streams") : { streams: [] };
  if (streams.some((stream) => stream.name === name)) return [{ href: address(["streams", name]) }];
  const isTable = may("SQLREAD") && (await tables()).has(name);
  return isTable
    ? [{ href: address(["sql"], { query: `SELECT * FROM ${name.toLowerCase()} LIMIT 100` }) }]
    : [];
}

/** People write "card 4242", or a whole question: then the word with a digit is what they look for. */
async function search(text) {
  // Browsers take these for steps of a path.
  if (["", ".", "..", "summary"].includes(text)) return [];
  const words = text.split(/[\s?!,]+/).filter(Boolean);
  const key = words.find((word) => /\d/.test(word)) ?? words.at(-1);
  const whole = await places(text);
  const found = whole.length === 0 && /\w/.test(key ?? "") && key !== text ? await places(key) : whole;
  const named = found.filter(({ kind }) => words.some((word) => word.toLowerCase() === kind));
  return [named, found].find((some) => some.length > 0) ?? data(text);
}

/** Goes on to what was looked for: `open` shows an address in the place of this one. */
export function find(page, url, open) {
  const text = (url.searchParams.get("for") ?? "").trim();
  const show = (...content) => patch(page, h("h1", `Looking for ${text}`), content);
  show(loading());
  return ask(
    () => search(text),
    (found) => (found.length === 1 ? open(found[0].href) : patch(page, choices(text, found))),
    (failure) => show(notice(failure, null)),
  );
}

function choices(text, found) {
  if (found.length > 0) {
    const choice = ({ label, href }) => h("li", h("a", { href, "data-row": true }, label));
    return [h("h1", `${text} may mean ${found.length} things.`), h("ul", found.map(choice))];
  }
  const all = h("a", { href: links.live({ show: "all" }) }, "Show the newest decisions");
  return [
    h("h1", `Nothing is known by ${text}.`),
    h("p", "A card, an account or a decision is found by its id; a rule, a stream or a table by its name."),
    h("p", "What is older than the server keeps is not found. ", all, "."),
  ];
}

/** Gives the field the names of rules and policies to choose from. */
export async function suggest(list) {
  const { policies } = await summary().catch(() => ({ policies: [] }));
  const names = policies.flatMap((policy) => [policy.policy, ...policy.rules.map((rule) => rule.name)]);
  patch(
    list,
    [...new Set(names)].map((value) => h("option", { value })),
  );
}
