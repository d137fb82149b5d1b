// Helpers and small components that the parts of the entity page share. An entity is `{ type, key }`.

import { Badge, Notice } from "../../components/index.js";
import { count, plural } from "../../lib/format.js";
import { html } from "../../vendor/preact.js";

export const ENTITIES = "/api/v1/entities";

export const idOf = ({ type, key }) => `${type}:${key}`;
export const unique = (items) => [...new Set(items)];
export const sentenceCase = (name) => name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " ");
export const titleOf = ({ type, key }) => `${sentenceCase(type)} ${key}`;

/** Returns a phrase such as "6 accounts" or "2 addresses". */
export const countOf = (number, type) =>
  plural(number, type, `${type.replace(/([^aeiou])y$/, "$1ie").replace(/(s|x|ch|sh)$/, "$1e")}s`);

/** Returns "account a1" for one entity, and a phrase such as "6 accounts" for several. */
export function describe(entities) {
  const types = unique(entities.map(({ type }) => type));
  if (entities.length === 1) return `${types[0]} ${entities[0].key}`;
  return countOf(entities.length, types.length === 1 ? types[0] : "entity");
}

/** Formats a count, and marks it as a lower bound if the totals are partial. */
export const total = (totals, name) => `${count(totals[name])}${totals.complete ? "" : "+"}`;

/** Returns the `[text, tone]` of each flag of an entity. */
export const flagsOf = ({ status, totals, hub }) =>
  [
    status === "blocked" && ["Blocked", "danger"],
    status === "allowed" && ["Allowed", "success"],
    !hub && totals?.fraud > 0 && ["Fraud", "warning"],
    hub && ["Hub", "neutral"],
  ].filter(Boolean);

export const Flags = ({ entity }) =>
  flagsOf(entity).map(([text, tone]) => html`${" "}<${Badge} tone=${tone}>${text}<//>`);

export const Warnings = ({ warnings }) =>
  warnings.length > 0 && html`<${Notice} tone="warning">${warnings.map((text) => html`<p>${text}</p>`)}<//>`;
