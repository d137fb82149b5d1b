// The Roles tab.

import { Async, Badge, Button, Card, Table, TextField } from "../../components/index.js";
import { tollgate } from "../../lib/cli.js";
import { plural } from "../../lib/format.js";
import { apiPath, post, remove } from "../../lib/http.js";
import { PERMISSION_DESCRIPTIONS } from "../../lib/permissions.js";
import { html } from "../../vendor/preact.js";
import { Checklist, NameField, checkedNames, openChange, rowAction, useAccess } from "./access.js";

const grantsOf = ({ individual }, form) => [...checkedNames(form), ...(individual?.match(/[^\s,]+/g) ?? [])];

/** Returns the dialog that edits a role, or adds one if it has no name. */
function editRole({ name, grants = [] }, { permissions }) {
  const options = permissions.map((permission) => [permission, PERMISSION_DESCRIPTIONS[permission]]);
  const individual = grants.filter((grant) => grant.includes(":")).join(" ");
  return {
    title: name ? `Edit grants for ${name}` : "Add role",
    fields: html`${!name && html`<${NameField} />`}
      <${Checklist} legend="Permissions" options=${options} initial=${grants} />
      <${TextField} label="Individual procedures and topics" name="individual" defaultValue=${individual}
        placeholder="call:ValidateEntry read:FRAUD" />`,
    submit: name ? "Save" : "Add",
    command: (values, form) =>
      tollgate(["role", "set", name ?? values.name ?? "NAME", ...grantsOf(values, form)]),
    onSubmit: (values, form) =>
      post(apiPath("roles", name ?? values.name), { grants: grantsOf(values, form), create: !name }),
    done: (values) => `Role ${name ?? values.name} saved.`,
  };
}

const removeRole = ({ name }) => ({
  title: `Remove role ${name}`,
  submit: "Remove",
  danger: true,
  command: () => tollgate(["role", "remove", name]),
  onSubmit: () => remove(apiPath("roles", name)),
  done: () => `Role ${name} removed.`,
});

function RoleList({ query }) {
  const { roles, users } = query.data;
  const badge = (grant) => html`<${Badge} title=${PERMISSION_DESCRIPTIONS[grant]}>${grant}<//>`;
  const roleActions = (role) =>
    role.built_in
      ? html`<span class="muted">Built in</span>`
      : [rowAction(query, role, "Grants", editRole), rowAction(query, role, "Remove", removeRole)];
  const columns = [
    { header: "Name", rowHeader: true, cell: ({ name }) => name },
    { header: "Grants", cell: ({ grants }) => html`<div class="row">${grants.map(badge)}</div>` },
    {
      header: "Users",
      numeric: true,
      cell: ({ name }) => users.filter((user) => user.roles.includes(name)).length,
    },
    { header: "Actions", numeric: true, cell: roleActions },
  ];
  const summary = `${plural(roles.length, "role")} (${roles.filter((role) => !role.built_in).length} custom)`;
  const add = html`<${Button} variant="primary" icon="plus" shortcut="a"
    command="tollgate role set NAME GRANT" onClick=${() => openChange(query, editRole({}, query.data))}>
    Add role
  <//>`;
  return html`<${Card} title="Roles" subtitle=${summary} actions=${add} flush>
    <${Table} label="Roles" columns=${columns} rows=${roles} rowKey=${({ name }) => name} />
  <//>`;
}

export function Roles() {
  const query = useAccess();
  return html`<${Async} query=${query}>${() => html`<${RoleList} query=${query} />`}<//>`;
}
