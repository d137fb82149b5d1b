// Data and controls that the Users and Roles tabs share.

import { Button, Checkbox, TextField, openDialog, toast } from "../../components/index.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { html } from "../../vendor/preact.js";

/** Loads `{ users, roles, permissions }`. */
export const useAccess = () =>
  useQuery(async () => Object.assign(...(await Promise.all([get("/api/v1/users"), get("/api/v1/roles")]))));

/** Opens a dialog. After a successful change, shows the message `done(values)` and reloads `query`. */
export function openChange(query, { onSubmit, done, ...dialog }) {
  const submit = async (values, { form }) => {
    await onSubmit(values, form);
    toast(done(values));
    query.reload();
  };
  openDialog({ ...dialog, onSubmit: submit });
}

/** Returns a row's button, which opens the dialog `define(item, data)`. */
export const rowAction = (query, item, label, define) =>
  html`<${Button} small label="${label}: ${item.name}"
    onClick=${() => openChange(query, define(item, query.data))}>${label}<//>`;

/** A checkbox for each `[name, description]` option. `checkedNames` reads the selection back. */
export function Checklist({ legend, options, initial }) {
  const checkbox = ([name, hint]) =>
    html`<${Checkbox} name="checked" value=${name} label=${name} hint=${hint}
      defaultChecked=${initial.includes(name)} />`;
  return html`<fieldset><legend>${legend}</legend>${options.map(checkbox)}</fieldset>`;
}

export const checkedNames = (form) => new FormData(form).getAll("checked");

export const NameField = () =>
  html`<${TextField} label="Name" name="name" required pattern=${"\\S+"} title="A name without spaces" />`;
