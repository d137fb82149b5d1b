// The dialog before a change: what will happen, a few fields, and the command that does the same.

import { h, patch } from "./dom.js";
import { Failure } from "./http.js";
import { userName } from "./session.js";
import { commandLine, progress, refusal } from "./work_page.js";

const NAME = "tollgate.author";

/** Who signs a change: the user, or on a node without logins whoever they last said they are. */
export const author = () => userName() ?? localStorage.getItem(NAME);

/** The options of a command that say who and why. With a login the server knows who. */
export const signature = ({ reason, author }) => ({ reason, author: userName() === null && author });

export function field(label, name, attributes = {}) {
  return h("label", h("span", label), h("input", { name, autocomplete: "off", ...attributes }));
}

export const checkbox = (label, name) => h("label.check", h("input", { type: "checkbox", name }), label);

export const LENGTHS = [
  ["1h", "an hour"],
  ["1d", "a day"],
  ["7d", "a week"],
  ["30d", "30 days"],
  ["365d", "a year"],
];

/** The fields by their names, and `author`. Those that are empty are null. */
function valuesOf(form) {
  const tidy = (value) => (typeof value === "string" ? value.trim() || null : value);
  const values = Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, tidy(value)]));
  return { author: author(), ...values };
}

/**
 * Asks, and then calls `act(values, { form, signal, progressed })`. If that fails the dialog stays and says why.
 * `command(values)` is shown meanwhile. `isSigned` asks for a name where there is no login.
 */
export function dialog(page, { title, text, fields, submit, command, act, isSigned = true }) {
  const name = { value: author(), required: true, maxlength: 128, pattern: ".*\\S.*" };
  const [shell, news] = [h("div"), h("div", { "aria-live": "polite" })];
  const [send, cancel] = [h("button.primary", submit), h("button", { type: "button" }, "Cancel")];
  const form = h(
    "form",
    h("h2", { id: "work-title" }, title),
    text && h("p", text),
    fields,
    isSigned && userName() === null && field("Your name", "author", name),
    command && shell,
    news,
    h("div.buttons", send, cancel),
  );
  const element = document.body.appendChild(h("dialog.work", { "aria-labelledby": "work-title" }, form));
  const end = new AbortController();
  const close = () => {
    end.abort();
    element.close();
    element.remove();
  };
  const showCommand = () => command && patch(shell, commandLine(command(valuesOf(form))));
  form.addEventListener("input", showCommand);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    // A disabled button would lose the keyboard.
    if (send.ariaDisabled) return;
    send.ariaDisabled = "true";
    const values = valuesOf(form);
    if (isSigned && userName() === null) localStorage.setItem(NAME, values.author);
    try {
      patch(news);
      await act(values, { form, signal: end.signal, progressed: (state) => patch(news, progress(state)) });
      close();
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      patch(news, refusal(failure));
      send.ariaDisabled = null;
    }
  });
  cancel.addEventListener("click", close);
  element.addEventListener("close", close);
  page.signal.addEventListener("abort", close, { signal: end.signal });
  showCommand();
  element.showModal();
}
