// Validates pack files on the server as the user types, and shows the findings.

import { Badge } from "../../components/index.js";
import { plural } from "../../lib/format.js";
import { useDebounced, useQuery } from "../../lib/hooks.js";
import { post } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { packPath } from "../../lib/packs.js";
import { html } from "../../vendor/preact.js";

/** The delay after a keystroke. Validation compiles the whole pack. */
export const TYPING_DELAY_MS = 300;

/** Applies `edits` to `files`, and returns the new files with their findings and rules. */
export const editPack = (pack, request) => post(packPath(pack.pack, "edit"), request);

/** Runs `editPack` whenever the request changes. Until `isCurrent` is set, `data` is an earlier result. */
export function useOutline(pack, request, delayMs = 0) {
  const wanted = JSON.stringify(request);
  const sent = useDebounced(wanted, delayMs);
  const load = async () => ({ ...(await editPack(pack, JSON.parse(sent))), sent });
  const query = useQuery(sent === "null" ? null : load, [sent, pack.ruleset], { keepPrevious: true });
  return { ...query, isCurrent: query.data?.sent === wanted };
}

export const errorsOf = (findings) => findings.filter(({ is_error }) => is_error);

export function summarize(findings) {
  const errors = errorsOf(findings).length;
  const warnings = findings.length > errors ? `, ${plural(findings.length - errors, "warning")}` : "";
  return `${errors > 0 ? plural(errors, "error") : "No errors"}${warnings}.`;
}

export const fileUrl = (pack, draft, { file, line, column }) =>
  consoleUrl(["rules", pack.pack, "files"], { file, line, column, ...draft.query });

/** Renders the parts of a message that are in backticks as code. */
export const withCode = (message) =>
  message.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** Lists errors and warnings. If `draft` is given, each links to its position on the Files tab. */
export function Findings({ pack, draft, findings, onOpen }) {
  const item = (finding) => html`<li>
    <${Badge} tone=${finding.is_error ? "danger" : "warning"}>${finding.is_error ? "Error" : "Warning"}<//>
    <div>
      ${
        draft &&
        html`<a href=${fileUrl(pack, draft, finding)} onClick=${() => onOpen?.(finding)}>
        ${finding.file}, line ${finding.line}</a>`
      }
      <p>${withCode(finding.message)}</p>
    </div>
  </li>`;
  return findings.length > 0 && html`<ul class="rules-findings stack tight">${findings.map(item)}</ul>`;
}
