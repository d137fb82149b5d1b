// Labeled form controls. A control is either controlled, with `value` and `onChange(value)`, or read by its
// `name` when a `Form` is submitted. Other properties become attributes of the control.

import { classes } from "../lib/classes.js";
import { bytes } from "../lib/format.js";
import { html, useId, useState } from "../vendor/preact.js";
import { Icon } from "./icon.js";

function Field({ tag, label, hint, error, hideLabel, inline, onChange, children, ...rest }) {
  const generatedId = useId();
  const id = rest.id ?? generatedId;
  const note = error || hint;
  const attributes = {
    id,
    "aria-describedby": note ? `${id}-note` : undefined,
    "aria-invalid": error ? true : undefined,
    onInput: onChange && ((event) => onChange(event.target.value)),
    ...rest,
  };
  return html`<div class=${classes("field", inline && "inline")}>
    <label for=${id} class=${classes(hideLabel && "visually-hidden")}>${label}</label>
    <${tag} ...${attributes}>${children}<//>
    ${note && html`<p id="${id}-note" class="small ${error ? "text-danger" : "muted"}">${note}</p>`}
  </div>`;
}

export const TextField = (props) => html`<${Field} tag="input" autocomplete="off" ...${props} />`;
export const TextArea = (props) => html`<${Field} tag="textarea" rows="3" ...${props} />`;

/** Normalizes options, each of which is a value or `[value, label]`. */
const pairs = (options) =>
  options
    .filter((option) => option !== false && option !== null && option !== undefined)
    .map((option) => (Array.isArray(option) ? option : [option, option]));

export function Select({ options, defaultValue, ...rest }) {
  const option = ([value, label]) =>
    html`<option key=${value} value=${value} defaultSelected=${value === defaultValue}>${label}</option>`;
  return html`<${Field} tag="select" ...${rest}>${pairs(options).map(option)}<//>`;
}

export function Checkbox({ label, hint, hideLabel, onChange, ...rest }) {
  return html`<label class="checkbox">
    <input type="checkbox" onInput=${(event) => onChange?.(event.target.checked)} ...${rest} />
    <span class=${classes(hideLabel && "visually-hidden")}>
      ${label}${hint && html`${" "}<span class="muted small">${hint}</span>`}
    </span>
  </label>`;
}

/** A row of mutually exclusive buttons. */
export function Segmented({ label, value, options, onChange }) {
  const button = ([id, text]) =>
    html`<button type="button" aria-pressed=${id === value} onClick=${() => onChange(id)}>${text}</button>`;
  return html`<div class="segmented" role="group" aria-label=${label}>${pairs(options).map(button)}</div>`;
}

/** A file input that also accepts a dropped file. */
export function FileDrop({ label, hint = "Drop a file here, or click to browse", onFile, ...rest }) {
  const id = useId();
  const [file, setFile] = useState(null);
  const [isOver, setOver] = useState(false);
  const choose = ([chosen]) => {
    setFile(chosen);
    if (chosen) onFile?.(chosen);
  };
  const onDragOver = (event) => {
    event.preventDefault();
    setOver(true);
  };
  const onDrop = (event) => {
    event.preventDefault();
    setOver(false);
    const input = event.currentTarget.querySelector("input");
    if (input.disabled || event.dataTransfer.files.length === 0) return;
    input.files = event.dataTransfer.files;
    input.dispatchEvent(new Event("change", { bubbles: true }));
  };
  return html`<div class=${classes("file-drop", isOver && "active")}
    onDragOver=${onDragOver} onDragLeave=${() => setOver(false)} onDrop=${onDrop}>
    <${Icon} name=${file ? "check" : "upload"} />
    <label for=${id}>${label}</label>
    <p class="muted small">${file ? `${file.name} (${bytes(file.size)})` : hint}</p>
    <input id=${id} type="file" onChange=${(event) => choose(event.target.files)} ...${rest} />
  </div>`;
}
