// Links for IDs and names. Each is plain text if the value is masked or the user cannot open its page.
// Children replace the default text.

import { caseUrl, decisionUrl, decisionsUrl, entityUrl, isMasked, listUrl, ruleUrl } from "../lib/links.js";
import { isPermitted } from "../lib/routes.js";
import { html } from "../vendor/preact.js";

function link(route, id, href, { children, ...rest }) {
  const text = children ?? id ?? "–";
  if ((id ?? "") === "" || isMasked(id) || !isPermitted(route)) return html`<span>${text}</span>`;
  return html`<a href=${href} ...${rest}>${text}</a>`;
}

export const DecisionLink = ({ id, number, ...rest }) => link("decisions", id, decisionUrl(id, number), rest);
export const CaseLink = ({ id, ...rest }) => link("cases", id, caseUrl(id), rest);
export const ListLink = ({ name, ...rest }) => link("lists", name, listUrl(name), rest);
export const PolicyLink = ({ policy, ...rest }) => link("decisions", policy, decisionsUrl({ policy }), rest);
export const EntityLink = ({ id, kind, ...rest }) =>
  link("entities", id, entityUrl(id, kind), { title: kind && `View ${kind} ${id}`, ...rest });

/** Links to each entity in an object such as `{ user: "u1", card: null }`. */
export function EntityLinks({ entities }) {
  const present = Object.entries(entities ?? {}).filter(([, id]) => id !== null);
  return html`<span class="inline-list">
    ${present.map(([kind, id]) => html`<${EntityLink} id=${id} kind=${kind} />`)}
  </span>`;
}

/** A link to a rule's definition if `pack` is given and permitted, and otherwise to its decisions. */
export function RuleLink({ rule, pack, filter, ...rest }) {
  const props = { class: "mono", ...rest };
  if (pack && isPermitted("rules")) return link("rules", rule, ruleUrl(pack, rule), props);
  return link("decisions", rule, decisionsUrl({ ...filter, rule }), props);
}
