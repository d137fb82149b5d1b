// URL builders and link elements for decisions, entities, rules and policies.

import { h } from "./dom.js";

const FILTERS = ["show", "policy", "rule", "about"];

/** Returns a decision's URL. `number` selects among decisions that share the ID, starting at 1. */
export const why = (id, number) =>
  `/console/why/${encodeURIComponent(id)}${number ? `?number=${number}` : ""}`;

/** Returns whether the server masked a personal value. Masked values cannot be looked up. */
export const isMasked = (value) => String(value).startsWith("****");

/** Renders a link to a decision, or only the label if the ID is missing or masked. */
export const toDecision = (id, label, attributes = {}) =>
  id && !isMasked(id) ? h("a", { href: why(id), ...attributes }, label) : label;

/** Returns the URL of an entity, such as a card or account. */
export const entity = (kind, id) => `/console/about/${encodeURIComponent(kind)}/${encodeURIComponent(id)}`;

/** Returns a login URL that redirects to the given location afterwards. */
export const login = ({ pathname, search }) =>
  `/console/login?${new URLSearchParams({ next: pathname + search })}`;

/** Returns the decoded path after `/console/PAGE/`, or the raw path if its percent-encoding is invalid. */
export function idOf(url) {
  const raw = url.pathname.split("/").slice(3).join("/");
  try {
    return decodeURIComponent(raw);
  } catch {
    return raw;
  }
}

/** Returns the URL of the live page, omitting unset filters. */
export function live(filter = {}) {
  const provided = FILTERS.filter((name) => filter[name]);
  const query = new URLSearchParams(provided.map((name) => [name, filter[name]]));
  return query.size > 0 ? `/console/?${query}` : "/console/";
}

/** Parses the live page's filters from its URL. */
export function filterOf(url) {
  return Object.fromEntries(FILTERS.map((name) => [name, url.searchParams.get(name) ?? ""]));
}

export const rule = (name, filter = {}) => h("a.rule", { href: live({ ...filter, rule: name }) }, name);

/** Returns the `[kind, key]` pairs of an object like `{ user: "u1", card: null }`, skipping null keys. */
export const keysOf = (entities) => Object.entries(entities ?? {}).filter(([, id]) => id !== null);

/** Renders a link to each entity in an object like `{ user: "u1" }`. */
export function about(entities) {
  return keysOf(entities).flatMap(([kind, id], index) => [
    index > 0 && " ",
    isMasked(id) ? id : h("a", { href: entity(kind, id), title: `View ${kind} ${id}` }, id),
  ]);
}

/** Returns a decision's display name: the event ID, the event description, or a shortened decision ID. */
export const nameOf = (decision) => decision.event ?? decision.what ?? `${decision.id.slice(0, 8)}…`;
