// The verdict and assignment buttons of a case, with their keyboard shortcuts.

import { Button, Select, TextField, openDialog } from "../../components/index.js";
import { command } from "../../lib/cli.js";
import { plural } from "../../lib/format.js";
import { isMasked } from "../../lib/links.js";
import { author } from "../../lib/session.js";
import { DURATIONS, fromNow } from "../../lib/time-range.js";
import { html, useState } from "../../vendor/preact.js";
import { assign, claim, withAuthor } from "./claims.js";
import { REASONS, fraudLabel, nameOf, noteOf } from "./verdicts.js";

/** Unsent notes by case ID, which survive an undo or a visit to another case. */
const notes = new Map();

export function Actions(props) {
  const { item, pending, onChange, onNext } = props;
  const next = onNext && html`<${Button} variant="primary" shortcut="t" onClick=${onNext}>Next case<//>`;
  if (pending.length === 0) return next && html`<div class="row">${next}</div>`;
  if (!item.assignee) {
    const take = () => withAuthor(() => claim(item).finally(onChange));
    return html`<div><${Button} variant="primary" shortcut="t" onClick=${take}>Take case<//></div>`;
  }
  if (item.assignee === author()) return html`<${VerdictButtons} ...${props} />`;
  const takeOver = () => withAuthor(() => assign(item, author()).finally(onChange));
  return html`<div class="row">
    <span>This case is assigned to ${item.assignee}.</span>
    <${Button} onClick=${takeOver}>Take over<//>
    ${next}
  </div>`;
}

function VerdictButtons({ item, queue, lists, values, pending, chosen, onDecide, onChange, onNext, onSkip }) {
  const [asksReason, setAsksReason] = useState(false);
  const [note, setNote] = useState(notes.get(item.id));
  const [first, ...others] = chosen.length > 0 ? chosen : pending;
  const cli = (verb, options) =>
    command(["review", verb, item.queue, first.decision?.event ?? first.id], options);
  const closeCommand = (verdict, reason) => (others.length > 0 ? null : cli("close", { verdict, reason }));
  const decide = (verdict, reason, listing) => {
    setAsksReason(false);
    onDecide({ verdict, note: noteOf(reason, note), listing });
  };
  if (asksReason) {
    const option = (reason, digit) => html`<${Button} shortcut=${String(digit)}
      command=${closeCommand("genuine", reason)} onClick=${() => decide("genuine", reason)}>
      ${reason ?? "No reason"}<//>`;
    return html`<div key="reasons" class="stack tight">
      <b role="status">Why is this genuine?</b>
      <div class="row">
        ${REASONS.map((reason, index) => option(reason, index + 1))}${option(null, 0)}
        <${Button} variant="ghost" shortcut="Escape" onClick=${() => setAsksReason(false)}>Back<//>
      </div>
    </div>`;
  }
  const fraud = fraudLabel(queue);
  const entries = lists
    .map(({ list, of }) => ({ list, entry: String(values?.[of.toLowerCase()] ?? "") }))
    .filter(({ entry }) => entry !== "" && !isMasked(entry));
  const skip = async () => {
    await assign({ id: item.id }, null);
    onSkip();
    await (onNext ?? onChange)();
  };
  const block = () => askBlock(item, entries, (listing) => decide(fraud, null, listing));
  return html`<div key="verdicts" class="stack tight">
    ${note && html`<p>Your note: ${note}</p>`}
    <div class="row">
      <${Button} shortcut="g" command=${closeCommand("genuine")}
        onClick=${() => setAsksReason(true)}>Genuine<//>
      <${Button} variant="danger" shortcut="f" command=${closeCommand(fraud)}
        onClick=${() => decide(fraud)}>Fraud<//>
      ${
        lists.length > 0 &&
        html`<${Button} shortcut="b" disabled=${entries.length === 0} onClick=${block}>Fraud and block…<//>`
      }
      <${Button} variant="ghost" shortcut="s" command=${cli("release")} onClick=${skip}>Skip<//>
      <${Button} variant="ghost" shortcut="n" onClick=${() => askNote(item, setNote)}>Note…<//>
    </div>
    ${
      pending.length > 1 &&
      html`<p class="muted small" role="status">
      ${
        chosen.length > 0
          ? `The verdict applies to ${plural(chosen.length, "selected review")}.`
          : `The verdict applies to all ${pending.length} pending reviews, unless you select some below.`
      }
    </p>`
    }
  </div>`;
}

function askNote(item, onChange) {
  openDialog({
    title: `Add a note to ${nameOf(item)}`,
    description: "The note is saved with your verdict.",
    fields: html`<${TextField} label="Note" name="note" defaultValue=${notes.get(item.id)}
      maxlength="300" />`,
    submit: "Save",
    onSubmit({ note }) {
      notes.set(item.id, note);
      onChange(note);
    },
  });
}

export const AssignButton = ({ item, onChange }) =>
  html`<${Button} small class="push" icon="user" onClick=${() => askAssignee(item, onChange)}>Assign…<//>`;

function askAssignee(item, onChange) {
  openDialog({
    title: `Assign ${nameOf(item)}`,
    description: "The case stays with this user when you open another one. Clear the name to release it.",
    fields: html`<${TextField} label="User name" name="assignee" defaultValue=${author()} maxlength="128" />`,
    submit: "Assign",
    onSubmit: ({ assignee }) => assign(item, assignee).finally(onChange),
  });
}

function askBlock(item, entries, onSubmit) {
  const options = entries.map(({ list, entry }, index) => [String(index), `${entry} to ${list}`]);
  openDialog({
    title: `Mark ${nameOf(item)} as fraud`,
    description:
      "Also adds a value from this event to a list. Choose one that your rules use as a blocklist.",
    fields: html`
      <${Select} label="Add" name="index" options=${options} />
      <${Select} label="Duration" name="duration" options=${[["", "Permanent"], ...DURATIONS]} />
      <${TextField} label="Reason" name="reason" maxlength="300" />`,
    submit: "Mark as fraud and block",
    danger: true,
    command: ({ index = 0, duration, reason }) =>
      command(["edit-list", entries[index].list, entries[index].entry], { for: duration, reason }),
    onSubmit: ({ index, duration, reason }) =>
      onSubmit({ ...entries[index], until: fromNow(duration), reason: reason ?? `fraud in case ${item.id}` }),
  });
}
