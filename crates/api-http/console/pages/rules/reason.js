// A rule's reason, as it reads before an event supplies its values.

import { html } from "../../vendor/preact.js";

/** Unescapes a doubled brace, keeps a placeholder that names a field, and abbreviates any other. */
function abbreviate(token) {
  if (token === "{{" || token === "}}") return token[0];
  return /^\{[\w.]+\}$/.test(token) ? token : "{…}";
}

/** Renders a rule's reason, or its name if it has none. */
export function Reason({ rule: { name, reason } }) {
  if (!reason) return name;
  return html`<span title=${reason}>${reason.replaceAll(/\{\{|\}\}|\{[^{}]*\}/g, abbreviate)}</span>`;
}
