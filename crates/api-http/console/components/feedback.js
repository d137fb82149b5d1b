// Notices, and the loading, empty and error states.

import { clock, count } from "../lib/format.js";
import { html } from "../vendor/preact.js";
import { Icon } from "./icon.js";

const ICONS = { success: "check", warning: "alert", danger: "alert" };

/** A highlighted message. `tone` is `info`, `success`, `warning`, `danger` or `neutral`. */
export function Notice({ tone = "info", title, actions, role, children }) {
  return html`<div class="notice tone-${tone}" role=${role}>
    <${Icon} name=${ICONS[tone] ?? "info"} />
    <div class="notice-text">${title && html`<strong>${title}</strong>${" "}`}${children}</div>
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

export const Loading = () => html`<p class="loading" role="status">Loading…</p>`;

export function Empty({ title, icon = "inbox", actions, children }) {
  return html`<div class="empty">
    <${Icon} name=${icon} />
    ${title && html`<p class="empty-title">${title}</p>`}
    ${children && html`<div>${children}</div>`}
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
}

const sentence = (text) => (/[.?!]$/.test(text) ? text : `${text}.`);

const READ_ERRORS = {
  busy: ["Server busy: ", "Retrying automatically."],
  forbidden: ["Permission denied: ", "Ask an administrator for access."],
  unreachable: ["", "Check that the node is running and reachable, or open the console on another node."],
};

/** A failed read. `updatedAt` is when the data that is still on screen was fetched. */
export function ErrorNotice({ error, updatedAt }) {
  if (!error) return null;
  const [prefix, advice] = READ_ERRORS[error.kind] ?? ["Request failed: "];
  const tone = error.kind === "busy" || error.kind === "forbidden" ? "warning" : "danger";
  return html`<${Notice} tone=${tone} role="status" title=${sentence(prefix + error.message)}>
    ${updatedAt && `Showing data from ${clock(updatedAt)}. `}${advice}
  <//>`;
}

const WRITE_ADVICE = {
  busy: "The server is busy, and nothing was changed. Try again in a moment.",
  forbidden: "Ask an administrator for access.",
  unreachable: "The change may have been applied. Check before you try again.",
};

/** Returns the message of a failed change and, if there is one, the suggested next step. */
export const describeFailure = ({ message, kind, code }) => [
  sentence(message),
  WRITE_ADVICE[code === "outcome_unknown" ? "unreachable" : kind],
];

/** A failed change. Unlike reads, changes are not retried automatically. */
export function ActionError({ error }) {
  if (!error) return null;
  const [message, advice] = describeFailure(error);
  return html`<${Notice} tone="danger" role="alert" title=${message}>${advice}<//>`;
}

/** Renders the state of a `useQuery` result. Its child is a function from the data to the content. */
export function Async({ query: { data, error, isLoading, updatedAt }, children }) {
  return html`<${ErrorNotice} error=${error} updatedAt=${updatedAt} />
    ${data === undefined ? isLoading && html`<${Loading} />` : children(data)}`;
}

/** A progress bar for a job's latest update. Without a total, it is indeterminate. */
export function Progress({ progress = "starting", done, of }) {
  const stage = progress === "judging" ? "evaluating" : progress;
  const amount = done > 0 ? `: ${count(done)}${of > 0 ? ` of ${count(of)}` : ""}` : "";
  return html`<div class="progress">
    <progress key=${of > 0} aria-label=${stage} ...${of > 0 ? { max: of, value: done ?? 0 } : {}} />
    <p>${stage}${amount}</p>
  </div>`;
}
