// The admin page: users, roles and the audit log. While authentication is disabled, it shows a form that
// creates the first administrator.

import { auditLog } from "./admin_audit.js";
import { consoleUrl } from "./casework.js";
import { section } from "./components.js";
import { dialog, field } from "./dialog.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { get, post, remove } from "./http.js";
import { idOf } from "./links.js";
import { PageController, button, commandLine, joined, quote, tabs, wideTable } from "./page_controller.js";
import { PERMISSION_DESCRIPTIONS, confirmedPassword, newPassword } from "./permissions.js";
import { hasPermission, logIn, session, userName } from "./session.js";

/** Maximum number of users listed. Search finds the rest. */
const USERS_SHOWN = 100;

const userPath = (name) => `/api/v1/users/${encodeURIComponent(name)}`;
const rolePath = (name) => `/api/v1/roles/${encodeURIComponent(name)}`;
const command = (...words) => ["tollgate", ...words.flat()].map(quote).join(" ");

export function admin(element, url, open) {
  const part = hasPermission("ADMIN") ? idOf(url) : "audit";
  if (part === "audit") return auditLog(element, url, views(part));
  if (!session().login_required) return firstUser(element, open);
  const state = { query: url.searchParams.get("name") ?? "" };
  const read = () => Promise.all([get("/api/v1/users"), get("/api/v1/roles")]);
  const refresh = () => page.read(read, (responses) => Object.assign(state, ...responses));
  const openDialog = (define) => (name) => {
    const { onSubmit, done, ...rest } = define(state, name);
    const change = async (values, { form }) => {
      await onSubmit(values, new FormData(form));
      page.notify(done(values));
      refresh();
    };
    dialog(page, { ...rest, needsAuthor: false, onSubmit: change });
  };
  const actions = Object.fromEntries(
    Object.entries(DIALOGS).map(([name, define]) => [name, openDialog(define)]),
  );
  const view = () => (part === "roles" ? roleList : userList)(state, [views(part), page.messages()]);
  const page = new PageController(element, "Admin", view, actions);
  refresh();
  return page.stop;
}

function views(current) {
  const all = [
    hasPermission("ADMIN") && ["Users", consoleUrl(["admin"]), current !== "roles" && current !== "audit"],
    hasPermission("ADMIN") &&
      session().login_required && ["Roles", consoleUrl(["admin", "roles"]), current === "roles"],
    hasPermission("AUDIT") && ["Audit log", consoleUrl(["admin", "audit"]), current === "audit"],
  ];
  return tabs("Admin", all.filter(Boolean));
}

function firstUser(element, open) {
  const view = () => [
    h("h1", "Authentication is disabled: anyone who can reach this node has full access"),
    views(""),
    section(
      "first",
      "Create the first administrator",
      h(
        "form.fields",
        h("p", "This enables authentication on every port. Client applications will also need credentials."),
        field("Username", "user", {
          value: "admin",
          required: true,
          autocomplete: "username",
        }),
        newPassword(),
        page.messages(),
        h("button.primary", "Enable authentication"),
        commandLine(command("user", "add", "admin", "--roles", "admin")),
      ),
    ),
  ];
  const page = new PageController(element, "Admin", view);
  page.on("submit", ({ target: form }) =>
    page.attempt(async () => {
      const values = Object.fromEntries(new FormData(form));
      const [name, password] = [values.user.trim(), confirmedPassword(values)];
      await post(userPath(name), { password, roles: ["admin"] });
      await logIn(name, password);
      open("/console/admin");
    }),
  );
  page.onLoaded(null);
  return page.stop;
}

function userList({ users, query }, header) {
  const found = users.filter(({ name }) => name.toLowerCase().includes(query.toLowerCase()));
  const disabled = users.filter((user) => user.disabled).length;
  const search = h(
    "form",
    { action: consoleUrl(["admin"]) },
    field("Search users", "name", { type: "search", value: query }),
  );
  const add = { key: "a", isPrimary: true, command: command("user", "add", "NAME") };
  return [
    h(
      "h1",
      `${plural(users.length - disabled, "active user")}${disabled > 0 ? `, ${disabled} disabled` : ""}`,
    ),
    header,
    section(
      "entries",
      "Users",
      h("div.buttons", search, button("Add user…", "addUser", add)),
      found.length > 0
        ? wideTable(
            "Users",
            ["Name", "Roles", "Status", ">Actions"],
            found.slice(0, USERS_SHOWN).map(userLine),
          )
        : h("p.empty", `No users match "${query}".`),
      found.length > USERS_SHOWN &&
        h("p.hint", `Showing the first ${USERS_SHOWN} users. Search by name to find others.`),
    ),
  ];
}

const change = (label, action, name) =>
  button(`${label}…`, action, { value: name, name: `${label}: ${name}` });

function userLine({ name, roles, disabled, has_password, configured }) {
  const changes = [change("Roles", "setRoles", name)];
  // Prevent users from locking themselves out. They change their own password on the account page.
  if (name !== userName()) {
    changes.push(change("Password", "setPassword", name));
    changes.push(
      change(disabled ? "Enable" : "Disable", "toggleUser", name),
      change("Remove", "removeUser", name),
    );
  }
  return h(
    "tr",
    { "data-key": name },
    h("th", { scope: "row" }, name, name === userName() && h("span.quiet", " (you)")),
    h("td", roles.join(", ") || "none"),
    h(
      "td",
      disabled ? h("span.badge.reject", "disabled") : has_password ? "enabled" : "enabled (no password)",
    ),
    h("td.number", configured ? h("span.quiet", "managed in the configuration file") : joined(changes, " ")),
  );
}

function roleList({ roles, users }, header) {
  const line = ({ name, grants, built_in }) =>
    h(
      "tr",
      { "data-key": name },
      h("th", { scope: "row" }, name),
      h("td", joined(grants.map((grant) => h("code", { title: PERMISSION_DESCRIPTIONS[grant] }, grant)))),
      h("td.number", users.filter((user) => user.roles.includes(name)).length),
      h(
        "td.number",
        built_in
          ? h("span.quiet", "built in")
          : [change("Grants", "setRole", name), " ", change("Remove", "removeRole", name)],
      ),
    );
  const add = { key: "a", isPrimary: true, command: command("role", "set", "NAME", "GRANT") };
  return [
    h("h1", `${plural(roles.length, "role")} (${roles.filter((role) => !role.built_in).length} custom)`),
    header,
    section(
      "roles",
      "Roles",
      h("div.buttons", button("Add role…", "setRole", add)),
      wideTable("Roles", ["Name", "Grants", ">Users", ">Actions"], roles.map(line)),
    ),
  ];
}

/** Renders a checkbox for each `[name, description]` pair. `checkedNames` reads the selection back. */
function checkboxes(legend, all, chosen) {
  const box = ([name, description]) =>
    h(
      "label.check",
      h("input", { type: "checkbox", name: `box ${name}`, checked: chosen.includes(name) }),
      h("b", name),
      " ",
      h("span", description),
    );
  return h("fieldset", h("legend", legend), all.map(box));
}

const checkedNames = (values) =>
  Object.keys(values).flatMap((name) => (name.startsWith("box ") ? [name.slice(4)] : []));
const roleBoxes = (roles, chosen) =>
  checkboxes(
    "Roles",
    roles.map(({ name, grants }) => [name, grants.join(", ")]),
    chosen,
  );
const withRoles = (values) =>
  checkedNames(values).length > 0 ? ["--roles", checkedNames(values).join(",")] : [];
const grantsOf = (values) => [
  ...checkedNames(values),
  ...(values.single ?? "").split(/[\s,]+/).filter(Boolean),
];

/** Renders a name field that rejects existing names, because the API would overwrite that user or role. */
function nameField(taken) {
  const escaped = taken.map(({ name }) => name.replaceAll(/[$()*+.?[\\\]^{|}/]/g, "\\$&"));
  return field("Name", "name", {
    required: true,
    pattern: `(?!(${escaped.join("|")})$)\\S+`,
    title: "A unique name without spaces",
  });
}

/** Dialogs by action name. `onSubmit` receives the trimmed values and, for passwords, the raw form data. */
const DIALOGS = {
  addUser: ({ users, roles }) => ({
    title: "Add user",
    fields: [nameField(users), newPassword(), roleBoxes(roles, [])],
    submit: "Add",
    command: (values) => command("user", "add", values.name ?? "NAME", withRoles(values)),
    onSubmit: (values, formData) =>
      post(userPath(values.name), {
        password: confirmedPassword(Object.fromEntries(formData)),
        roles: checkedNames(values),
      }),
    done: ({ name }) => `User ${name} added.`,
  }),
  setRoles: ({ users, roles }, name) => ({
    title: `Edit roles for ${name}`,
    fields: roleBoxes(roles, users.find((user) => user.name === name).roles),
    submit: "Save",
    command: (values) => command("user", "set-roles", name, checkedNames(values)),
    onSubmit: (values) => post(userPath(name), { roles: checkedNames(values) }),
    done: (values) => `Roles for ${name} updated: ${checkedNames(values).join(", ") || "none"}.`,
  }),
  setPassword: (_, name) => ({
    title: `Reset password for ${name}`,
    fields: newPassword(),
    submit: "Reset password",
    command: () => command("user", "password", name),
    onSubmit: (_, formData) =>
      post(userPath(name), { password: confirmedPassword(Object.fromEntries(formData)) }),
    done: () => `Password for ${name} reset.`,
  }),
  toggleUser({ users }, name) {
    const disabled = !users.find((user) => user.name === name).disabled;
    const word = disabled ? "Disable" : "Enable";
    return {
      title: `${word} ${name}`,
      text: disabled
        ? "The user keeps their roles but can no longer log in."
        : "The user will be able to log in again.",
      submit: word,
      command: () => command("user", word.toLowerCase(), name),
      onSubmit: () => post(userPath(name), { disabled }),
      done: () => `User ${name} ${word.toLowerCase()}d.`,
    };
  },
  removeUser: (_, name) => ({
    title: `Remove ${name}`,
    text: "The user will no longer be able to log in. Their audit log entries are retained.",
    submit: "Remove",
    command: () => command("user", "remove", name),
    onSubmit: () => remove(userPath(name)),
    done: () => `User ${name} removed.`,
  }),
  setRole({ roles, permissions }, existing) {
    const grants = roles.find((role) => role.name === existing)?.grants ?? [];
    const single = {
      value: grants.filter((grant) => grant.includes(":")).join(" "),
      placeholder: "call:ValidateEntry read:FRAUD",
    };
    return {
      title: existing ? `Edit grants for ${existing}` : "Add role",
      fields: [
        !existing && nameField(roles),
        checkboxes(
          "Permissions",
          permissions.map((name) => [name, PERMISSION_DESCRIPTIONS[name]]),
          grants,
        ),
        field("Individual procedures and topics", "single", single),
      ],
      submit: existing ? "Save" : "Add",
      command: (values) => command("role", "set", existing ?? values.name ?? "NAME", grantsOf(values)),
      onSubmit: (values) => post(rolePath(existing ?? values.name), { grants: grantsOf(values) }),
      done: (values) => `Role ${existing ?? values.name} saved.`,
    };
  },
  removeRole: (_, name) => ({
    title: `Remove role ${name}`,
    submit: "Remove",
    command: () => command("role", "remove", name),
    onSubmit: () => remove(rolePath(name)),
    done: () => `Role ${name} removed.`,
  }),
};
