// Where things are: every view is an address, and every id, rule and policy leads to one.

import { h } from "./dom.js";

const FILTERS = ["show", "policy", "rule", "about"];

/** `number`: which of several decisions with that id. */
export const why = (id, number) =>
  `/console/why/${encodeURIComponent(id)}${number ? `?number=${number}` : ""}`;

/** Whether the server has put stars in the place of a personal value. Nothing is found by those. */
export const isMasked = (value) => String(value).startsWith("****");

/** A link to a decision, or only its words if there is no id to go by. */
export const toDecision = (id, words, attributes = {}) =>
  id && !isMasked(id) ? h("a", { href: why(id), ...attributes }, words) : words;

/** The page of one card, account or whatever else decisions are about. */
export const entity = (kind, id) => `/console/about/${encodeURIComponent(kind)}/${encodeURIComponent(id)}`;

/** The login page, which leads on to this address. */
export const login = ({ pathname, search }) =>
  `/console/login?${new URLSearchParams({ next: pathname + search })}`;

/** The id in the address of a decision's page, as it was written if that is no proper address. */
export function idOf(url) {
  const written = url.pathname.split("/").slice(3).join("/");
  try {
    return decodeURIComponent(written);
  } catch {
    return written;
  }
}

/** The live page with these filters; those that are not set are left out. */
export function live(filter = {}) {
  const given = FILTERS.filter((name) => filter[name]);
  const query = new URLSearchParams(given.map((name) => [name, filter[name]]));
  return query.size > 0 ? `/console/?${query}` : "/console/";
}

/** What the address of the live page asks for. */
export function filterOf(url) {
  return Object.fromEntries(FILTERS.map((name) => [name, url.searchParams.get(name) ?? ""]));
}

export const rule = (name, filter = {}) => h("a.rule", { href: live({ ...filter, rule: name }) }, name);

/** The kinds and keys of `{ user: "u1", card: null }` that the event had. */
export const keysOf = (entities) => Object.entries(entities ?? {}).filter(([, id]) => id !== null);

/** The entities that a decision is about, `{ user: "u1" }`, each leading to all that was decided about it. */
export function about(entities) {
  return keysOf(entities).flatMap(([kind, id], index) => [
    index > 0 && " ",
    isMasked(id) ? id : h("a", { href: entity(kind, id), title: `All about ${kind} ${id}` }, id),
  ]);
}

/** What people call a decision: the id of its event, or what that was, or else the beginning of its own. */
export const nameOf = (decision) => decision.event ?? decision.what ?? `${decision.id.slice(0, 8)}…`;
