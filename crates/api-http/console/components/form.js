// A form that submits a change and shows its progress and errors.

import { useMutation, useUnmountSignal } from "../lib/hooks.js";
import { author, setAuthor, userName } from "../lib/session.js";
import { html, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { Button, Command } from "./button.js";
import { ActionError, Progress } from "./feedback.js";
import { TextField } from "./fields.js";

/** Returns the values by field name. Text other than passwords is trimmed, and is null if empty. */
function valuesOf(form) {
  const normalize = ([name, value]) => {
    const isText = typeof value === "string" && form.elements.namedItem(name).type !== "password";
    return [name, isText ? value.trim() || null : value];
  };
  return Object.fromEntries([...new FormData(form)].map(normalize));
}

/**
 * Calls `onSubmit(values, { form, signal, onProgress })`, and shows the `Failure` that it may throw. `submit`
 * labels the button, and `command(values, form)` returns the equivalent CLI command. `needsAuthor` sets
 * `values.author`, asking for a name if authentication is disabled.
 */
export function Form({
  submit = "Save",
  danger,
  disabled,
  needsAuthor,
  command,
  onSubmit,
  onCancel,
  children,
}) {
  const ref = useRef();
  const signal = useUnmountSignal();
  const [progress, onProgress] = useState(null);
  const [commandText, setCommandText] = useState(null);
  const asksName = needsAuthor && userName() === null;
  const read = () => ({ ...(needsAuthor && { author: author() }), ...valuesOf(ref.current) });
  const updateCommand = () => ref.current && setCommandText(command ? command(read(), ref.current) : null);
  useLayoutEffect(() => void updateCommand(), [command, children]);
  const change = useMutation(() => {
    const values = read();
    if (asksName) setAuthor(values.author);
    onProgress(null);
    return onSubmit(values, { form: ref.current, signal, onProgress });
  });
  // In a long dialog, the error can be out of view.
  useLayoutEffect(() => {
    if (change.error) ref.current.closest("dialog")?.scrollBy(0, ref.current.scrollHeight);
  }, [change.error]);
  const send = (event) => {
    event.preventDefault();
    event.stopPropagation();
    if (!disabled) change.run();
  };
  const nameField = html`<${TextField} label="Your name" name="author" defaultValue=${author() ?? ""}
    required maxlength="128" pattern=${".*\\S.*"} />`;
  return html`<form class="form" ref=${ref} onSubmit=${send}
    onInput=${updateCommand} onChange=${updateCommand}>
    ${children}
    ${asksName && nameField}
    ${commandText && html`<${Command} text=${commandText} />`}
    ${change.isPending && progress && html`<${Progress} ...${progress} />`}
    <${ActionError} error=${change.error} />
    <div class="form-actions row">
      <${Button} type="submit" variant=${danger ? "danger" : "primary"} disabled=${disabled}
        pending=${change.isPending}>${submit}<//>
      ${onCancel && html`<${Button} onClick=${onCancel}>Cancel<//>`}
    </div>
  </form>`;
}
