// The parts of a ledger entry that statements and appeals share.

import { Button, DecisionLink, RuleLink, TextField, openDialog, toast } from "../../components/index.js";
import { authorOptions, command } from "../../lib/cli.js";
import { apiPath, post } from "../../lib/http.js";
import { html } from "../../vendor/preact.js";

/** The server's limit on the entries of a statement, and on the appeals of a ledger. */
export const ENTRIES_MAX = 200;

const DISPUTES = [
  {
    action: "appeal",
    label: "Appeal",
    from: ["given"],
    to: "appealed",
    description: "Records the holder's appeal. The entry stays in effect while the appeal is pending.",
  },
  {
    action: "uphold",
    label: "Reject appeal",
    from: ["appealed"],
    to: "upheld",
    description: "The entry is upheld and stays in effect.",
  },
  {
    action: "revoke",
    label: "Revoke",
    from: ["given", "appealed", "upheld"],
    to: "revoked",
    description: "The entry will stop counting. This cannot be undone.",
  },
];

export const ledgerName = ({ pack, ledger }) => `${pack}.${ledger}`;
export const ledgerPath = ({ pack, ledger }, ...rest) => apiPath("packs", pack, "ledgers", ledger, ...rest);

/** Formats a balance, such as "heat 70" or "the tag watched". */
export const balanceText = ({ kind, ledger }, points) =>
  kind === "tag" ? `the tag ${ledger}` : `${ledger} ${points}`;

/** The reason for an entry, and the rule or user that added it. */
export const Origin = ({ entry: { reason, rule, decision, author } }) => html`${reason}
  <div class="row muted small">
    ${rule && html`<${RuleLink} rule=${rule} />`}
    ${decision && html`<${DecisionLink} id=${decision}>View decision<//>`}
    ${author && `by ${author}`}
  </div>`;

/** The buttons that appeal, uphold or revoke an entry. */
export function Disputes({ ledger, entry: { entry, holder, state }, onChange }) {
  const button = ({ action, label, to, description }) => {
    const words = ["ledger", action === "uphold" ? "reject-appeal" : action, ledgerName(ledger), holder];
    const dialog = {
      title: `${label}: ${ledger.ledger} for ${holder}`,
      description,
      fields: html`<${TextField} label=${action === "appeal" ? "Reason for appeal" : "Reason"} name="reason"
        maxlength="500" />`,
      submit: label,
      needsAuthor: true,
      command: (values) => command(words, { entry, ...authorOptions(values) }),
      async onSubmit({ reason, author }) {
        await post(ledgerPath(ledger, holder, action), { entry, reason, author });
        toast(`The ${ledgerName(ledger)} entry for ${holder} was ${to}.`);
        onChange();
      },
    };
    return html`${" "}<${Button} small label=${dialog.title} command=${command(words, { entry })}
      onClick=${() => openDialog(dialog)}>${label}…<//>`;
  };
  return DISPUTES.filter(({ from }) => from.includes(state)).map(button);
}
