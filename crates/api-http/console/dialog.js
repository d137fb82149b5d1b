// The confirmation dialog for a change: a description, form fields and the equivalent CLI command.

import { h, patch } from "./dom.js";
import { Failure } from "./http.js";
import { actionError, commandLine, progress } from "./page_controller.js";
import { userName } from "./session.js";

const AUTHOR_KEY = "tollgate.author";

/** Returns the author of a change: the logged-in user or, without authentication, the name last entered. */
export const author = () => userName() ?? localStorage.getItem(AUTHOR_KEY);

/** Returns the `--reason` and `--author` options. The author is omitted for a logged-in user. */
export const authorOptions = ({ reason, author }) => ({ reason, author: userName() === null && author });

export function field(label, name, attributes = {}) {
  return h("label", h("span", label), h("input", { name, autocomplete: "off", ...attributes }));
}

export const checkbox = (label, name) => h("label.check", h("input", { type: "checkbox", name }), label);

export const DURATIONS = [
  ["1h", "1 hour"],
  ["1d", "1 day"],
  ["7d", "1 week"],
  ["30d", "30 days"],
  ["365d", "1 year"],
];

/** Returns the trimmed form values by name, plus `author`. Empty values are null. */
function valuesOf(form) {
  const normalize = (value) => (typeof value === "string" ? value.trim() || null : value);
  const values = Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, normalize(value)]));
  return { author: author(), ...values };
}

/**
 * Opens a modal form that calls `onSubmit(values, { form, signal, onProgress })`. On failure, the dialog
 * stays open and shows the error. `command(values)` returns the CLI command to display. `needsAuthor` adds a
 * name field when authentication is disabled.
 */
export function dialog(page, { title, text, fields, submit, command, onSubmit, needsAuthor = true }) {
  const name = { value: author(), required: true, maxlength: 128, pattern: ".*\\S.*" };
  const [shell, feedback] = [h("div"), h("div", { "aria-live": "polite" })];
  const [send, cancel] = [h("button.primary", submit), h("button", { type: "button" }, "Cancel")];
  const form = h(
    "form",
    h("h2", { id: "work-title" }, title),
    text && h("p", text),
    fields,
    needsAuthor && userName() === null && field("Your name", "author", name),
    command && shell,
    feedback,
    h("div.buttons", send, cancel),
  );
  const element = document.body.appendChild(h("dialog.work", { "aria-labelledby": "work-title" }, form));
  const controller = new AbortController();
  const close = () => {
    controller.abort();
    element.close();
    element.remove();
  };
  const showCommand = () => command && patch(shell, commandLine(command(valuesOf(form))));
  form.addEventListener("input", showCommand);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    // Use `aria-disabled`, because a disabled button would lose focus.
    if (send.ariaDisabled) return;
    send.ariaDisabled = "true";
    const values = valuesOf(form);
    if (needsAuthor && userName() === null) localStorage.setItem(AUTHOR_KEY, values.author);
    try {
      patch(feedback);
      await onSubmit(values, {
        form,
        signal: controller.signal,
        onProgress: (state) => patch(feedback, progress(state)),
      });
      close();
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      patch(feedback, actionError(failure));
      send.ariaDisabled = null;
    }
  });
  cancel.addEventListener("click", close);
  element.addEventListener("close", close);
  page.signal.addEventListener("abort", close, { signal: controller.signal });
  showCommand();
  element.showModal();
}
