// Global search: entities by key, decisions by ID, and rules, policies, streams and tables by name.

import { consoleUrl } from "./casework.js";
import { loading, notice } from "./components.js";
import { h, patch } from "./dom.js";
import { decision, get, histories, loadWithRetry, nullIfMissing, summary } from "./http.js";
import * as links from "./links.js";
import { hasPermission } from "./session.js";
import { tables } from "./sql_calls.js";

/** Returns `{ label, href }` for each entity, decision, rule and policy that matches `text` exactly. */
async function findMatches(text) {
  const [{ policies }, about, decided] = await Promise.all([
    summary(),
    histories(text, { limit: 1 }),
    decision(text).catch(nullIfMissing),
  ]);
  const isRule = policies.some((policy) => policy.rules.some((rule) => rule.name === text));
  const isPolicy = policies.some((policy) => policy.policy === text);
  const kinds = [...new Set(about.map((history) => history.kind))];
  const found = [
    ...kinds.map((kind) => ({ kind, label: `${kind} ${text}`, href: links.entity(kind, text) })),
    decided && { label: `decision ${text}`, href: links.why(text) },
    isRule && { label: `rule ${text}`, href: links.live({ show: "all", rule: text }) },
    isPolicy && { label: `policy ${text}`, href: links.live({ show: "all", policy: text }) },
  ];
  return found.filter(Boolean);
}

async function findTableOrStream(text) {
  const name = text.toUpperCase();
  const { streams } = hasPermission("STREAMREAD") ? await get("/api/v1/streams") : { streams: [] };
  if (streams.some((stream) => stream.name === name)) return [{ href: consoleUrl(["streams", name]) }];
  const isTable = hasPermission("SQLREAD") && (await tables()).has(name);
  return isTable
    ? [{ href: consoleUrl(["sql"], { query: `SELECT * FROM ${name.toLowerCase()} LIMIT 100` }) }]
    : [];
}

/** Searches for the whole input, then for the word most likely to be a key, such as 4242 in "card 4242". */
async function search(text) {
  // As a path segment, each of these would resolve to a different endpoint.
  if (["", ".", "..", "summary"].includes(text)) return [];
  const words = text.split(/[\s?!,]+/).filter(Boolean);
  const key = words.find((word) => /\d/.test(word)) ?? words.at(-1);
  const exact = await findMatches(text);
  const found = exact.length === 0 && /\w/.test(key ?? "") && key !== text ? await findMatches(key) : exact;
  const named = found.filter(({ kind }) => words.some((word) => word.toLowerCase() === kind));
  return [named, found].find((matches) => matches.length > 0) ?? findTableOrStream(text);
}

/** Shows the search results, or redirects if there is exactly one. */
export function find(page, url, open) {
  const text = (url.searchParams.get("for") ?? "").trim();
  const show = (...content) => patch(page, h("h1", `Searching for ${text}`), content);
  show(loading());
  return loadWithRetry(
    () => search(text),
    (found) => (found.length === 1 ? open(found[0].href) : patch(page, choices(text, found))),
    (failure) => show(notice(failure, null)),
  );
}

function choices(text, found) {
  if (found.length > 0) {
    const choice = ({ label, href }) => h("li", h("a", { href, "data-row": true }, label));
    return [h("h1", `${found.length} results for ${text}`), h("ul", found.map(choice))];
  }
  const all = h("a", { href: links.live({ show: "all" }) }, "Show recent decisions");
  return [
    h("h1", `No results for ${text}`),
    h("p", "Search for a card, account or decision by ID, or for a rule, stream or table by name."),
    h("p", "Data older than the retention period is not searchable. ", all, "."),
  ];
}

/** Fills the search field's suggestion list with rule and policy names. */
export async function suggest(list) {
  const { policies } = await summary().catch(() => ({ policies: [] }));
  const names = policies.flatMap((policy) => [policy.policy, ...policy.rules.map((rule) => rule.name)]);
  patch(
    list,
    [...new Set(names)].map((value) => h("option", { value })),
  );
}
