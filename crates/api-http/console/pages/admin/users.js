// The Users tab. While authentication is disabled, it creates the first administrator.

import { Async, Badge, Button, Card, Form, Notice, Table, TextField } from "../../components/index.js";
import { NewPassword, confirmedPassword } from "../../components/new-password.js";
import { tollgate } from "../../lib/cli.js";
import { plural } from "../../lib/format.js";
import { apiPath, post, remove } from "../../lib/http.js";
import { useParams } from "../../lib/router.js";
import { logIn, userName } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";
import { Checklist, NameField, checkedNames, openChange, rowAction, useAccess } from "./access.js";

/** Maximum number of users listed. Search finds the rest. */
const USERS_SHOWN = 100;

const add = (name, user) => post(apiPath("users", name), { ...user, create: true });
const save = (name, changes) => post(apiPath("users", name), { ...changes, create: false });

function roleChecklist(roles, initial) {
  const options = roles.map(({ name, grants }) => [name, grants.join(", ")]);
  return html`<${Checklist} legend="Roles" options=${options} initial=${initial} />`;
}

const addUser = ({ roles }) => ({
  title: "Add user",
  fields: html`<${NameField} /><${NewPassword} />${roleChecklist(roles, [])}`,
  submit: "Add",
  command: ({ name }, form) =>
    tollgate(["user", "add", name ?? "NAME"], { roles: checkedNames(form).join() }),
  onSubmit: (values, form) =>
    add(values.name, { password: confirmedPassword(values), roles: checkedNames(form) }),
  done: ({ name }) => `User ${name} added.`,
});

const editRoles = ({ name, roles: initial }, { roles }) => ({
  title: `Edit roles for ${name}`,
  fields: roleChecklist(roles, initial),
  command: (_, form) => tollgate(["user", "set-roles", name, ...checkedNames(form)]),
  onSubmit: (_, form) => save(name, { roles: checkedNames(form) }),
  done: () => `Roles for ${name} updated.`,
});

const resetPassword = ({ name }) => ({
  title: `Reset password for ${name}`,
  fields: html`<${NewPassword} />`,
  submit: "Reset password",
  command: () => tollgate(["user", "password", name]),
  onSubmit: (values) => save(name, { password: confirmedPassword(values) }),
  done: () => `Password for ${name} reset.`,
});

function toggleUser({ name, disabled }) {
  const verb = disabled ? "Enable" : "Disable";
  return {
    title: `${verb} ${name}`,
    description: disabled
      ? "The user will be able to log in again."
      : "The user keeps their roles but can no longer log in.",
    submit: verb,
    command: () => tollgate(["user", verb.toLowerCase(), name]),
    onSubmit: () => save(name, { disabled: !disabled }),
    done: () => `User ${name} ${verb.toLowerCase()}d.`,
  };
}

const removeUser = ({ name }) => ({
  title: `Remove ${name}`,
  description: "The user will no longer be able to log in. Their audit log entries are retained.",
  submit: "Remove",
  danger: true,
  command: () => tollgate(["user", "remove", name]),
  onSubmit: () => remove(apiPath("users", name)),
  done: () => `User ${name} removed.`,
});

function userActions(query, user) {
  if (user.configured) return html`<span class="muted">Managed in the configuration file</span>`;
  const action = (label, define) => rowAction(query, user, label, define);
  // The server does not let users lock themselves out. They change their password on the account page.
  if (user.name === userName()) return action("Roles", editRoles);
  return [
    action("Roles", editRoles),
    action("Password", resetPassword),
    action(user.disabled ? "Enable" : "Disable", toggleUser),
    action("Remove", removeUser),
  ];
}

function status({ disabled, has_password }) {
  if (disabled) return html`<${Badge} tone="danger">disabled<//>`;
  return html`<${Badge} tone="success">${has_password ? "enabled" : "enabled (no password)"}<//>`;
}

function UserList({ query }) {
  const [{ name: search }, setParams] = useParams({ name: "" });
  const { users } = query.data;
  const matches = users.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()));
  const disabled = users.filter((user) => user.disabled).length;
  const summary = plural(users.length - disabled, "active user") + (disabled ? `, ${disabled} disabled` : "");
  const columns = [
    { header: "Name", rowHeader: true, cell: ({ name }) => (name === userName() ? `${name} (you)` : name) },
    { header: "Roles", cell: ({ roles }) => roles.join(", ") || "none" },
    { header: "Status", cell: status },
    { header: "Actions", numeric: true, cell: (user) => userActions(query, user) },
  ];
  const actions = html`
    <${TextField} label="Search users" hideLabel type="search" placeholder="Search users" value=${search}
      onChange=${(name) => setParams({ name }, { replace: true })} />
    <${Button} variant="primary" icon="plus" shortcut="a" command="tollgate user add NAME"
      onClick=${() => openChange(query, addUser(query.data))}>Add user<//>`;
  const footer =
    matches.length > USERS_SHOWN && `Showing the first ${USERS_SHOWN} users. Search by name to find others.`;
  return html`<${Card} title="Users" subtitle=${summary} actions=${actions} footer=${footer} flush>
    <${Table} label="Users" columns=${columns} rows=${matches.slice(0, USERS_SHOWN)}
      rowKey=${({ name }) => name} empty=${`No users match "${search}".`} />
  <//>`;
}

export function Users() {
  const query = useAccess();
  return html`<${Async} query=${query}>${() => html`<${UserList} query=${query} />`}<//>`;
}

export function FirstUser() {
  const create = async (values) => {
    await add(values.user, { password: confirmedPassword(values), roles: ["admin"] });
    await logIn(values.user, values.password);
  };
  const command = ({ user }) => tollgate(["user", "add", user ?? "NAME"], { roles: "admin" });
  return html`
    <${Notice} tone="warning" title="Authentication is disabled.">
      Anyone who can reach this node has full access.
    <//>
    <${Card} class="narrow" title="Create the first administrator"
      subtitle="This enables authentication on every port. Client applications will also need credentials.">
      <${Form} submit="Enable authentication" command=${command} onSubmit=${create}>
        <${TextField} label="Username" name="user" defaultValue="admin" required pattern=${".*\\S.*"}
          autocomplete="username" />
        <${NewPassword} />
      <//>
    <//>`;
}
