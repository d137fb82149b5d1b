// Temporary messages about the result of an action.

import { createStore, useStore } from "../lib/store.js";
import { html } from "../vendor/preact.js";
import { Button } from "./button.js";
import { Notice, describeFailure } from "./feedback.js";

const DURATION_MS = 8000;

const toasts = createStore([]);

/**
 * Shows a message, and returns a function that dismisses it. `action` is `{ label, onClick, shortcut }`.
 * Errors remain until the user dismisses them.
 */
export function toast(
  message,
  { tone = "success", action, durationMs = tone === "danger" ? 0 : DURATION_MS } = {},
) {
  const dismiss = () => toasts.set(toasts.value.filter((other) => other.dismiss !== dismiss));
  toasts.set([
    ...toasts.value.filter((other) => other.message !== message),
    { message, tone, action, dismiss },
  ]);
  if (durationMs > 0) setTimeout(dismiss, durationMs);
  return dismiss;
}

export const toastError = (failure) => toast(describeFailure(failure).join(" "), { tone: "danger" });

function Toast({ message, tone, action, dismiss }) {
  const run = () => {
    dismiss();
    return action.onClick();
  };
  const actions = html`
    ${action && html`<${Button} small shortcut=${action.shortcut} onClick=${run}>${action.label}<//>`}
    <${Button} small variant="ghost" icon="x" label="Dismiss" onClick=${dismiss} />`;
  const role = tone === "danger" ? "alert" : undefined;
  return html`<${Notice} tone=${tone} role=${role} actions=${actions}>${message}<//>`;
}

/** The area in which toasts appear. The shell renders it once. */
export function ToastOutlet() {
  return html`<div class="toasts" aria-live="polite">
    ${useStore(toasts).map((item) => html`<${Toast} key=${item.dismiss} ...${item} />`)}
  </div>`;
}
