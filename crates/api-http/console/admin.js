// Users, roles and the audit trail. On a node without users it is the page that sets the first password.

import { auditTrail } from "./admin_audit.js";
import { address } from "./casework.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { get, post, remove } from "./http.js";
import { idOf } from "./links.js";
import { section } from "./parts.js";
import { MEANINGS, newPassword, samePassword } from "./permissions.js";
import { logIn, may, session, userName } from "./session.js";
import { dialog, field } from "./work_dialog.js";
import { WorkPage, button, commandLine, joined, quote, tabs, wideTable } from "./work_page.js";

/** More are found by their names. */
const USERS_SHOWN = 100;

const userPath = (name) => `/api/v1/users/${encodeURIComponent(name)}`;
const rolePath = (name) => `/api/v1/roles/${encodeURIComponent(name)}`;
const command = (...words) => ["tollgate", ...words.flat()].map(quote).join(" ");

export function admin(element, url, open) {
  const part = may("ADMIN") ? idOf(url) : "audit";
  if (part === "audit") return auditTrail(element, url, views(part));
  if (!session().login_required) return firstUser(element, open);
  const state = { wanted: url.searchParams.get("name") ?? "" };
  const read = () => Promise.all([get("/api/v1/users"), get("/api/v1/roles")]);
  const refresh = () => page.read(read, (answers) => Object.assign(state, ...answers));
  const ask = (question) => (name) => {
    const { act, done, ...rest } = question(state, name);
    const change = async (values, { form }) => {
      await act(values, new FormData(form));
      page.say(done(values));
      refresh();
    };
    dialog(page, { ...rest, isSigned: false, act: change });
  };
  const actions = Object.fromEntries(
    Object.entries(QUESTIONS).map(([name, question]) => [name, ask(question)]),
  );
  const view = () => (part === "roles" ? roleList : userList)(state, [views(part), page.messages()]);
  const page = new WorkPage(element, "Admin", view, actions);
  refresh();
  return page.stop;
}

function views(here) {
  const all = [
    may("ADMIN") && ["Users", address(["admin"]), here !== "roles" && here !== "audit"],
    may("ADMIN") && session().login_required && ["Roles", address(["admin", "roles"]), here === "roles"],
    may("AUDIT") && ["Audit trail", address(["admin", "audit"]), here === "audit"],
  ];
  return tabs("Admin", all.filter(Boolean));
}

function firstUser(element, open) {
  const view = () => [
    h("h1", "This node has no password: whoever reaches it may do anything."),
    views(""),
    section(
      "first",
      "Set the first password",
      h(
        "form.fields",
        h("p", "From then on every port asks for a login: programs that call this node need a user, too."),
        field("Name of the administrator", "user", {
          value: "admin",
          required: true,
          autocomplete: "username",
        }),
        newPassword(),
        page.messages(),
        h("button.primary", "Set the password and log in"),
        commandLine(command("user", "add", "admin", "--roles", "admin")),
      ),
    ),
  ];
  const page = new WorkPage(element, "Admin", view);
  page.on("submit", ({ target: form }) =>
    page.attempt(async () => {
      const values = Object.fromEntries(new FormData(form));
      const [name, password] = [values.user.trim(), samePassword(values)];
      await post(userPath(name), { password, roles: ["admin"] });
      await logIn(name, password);
      open("/console/admin");
    }),
  );
  page.hasRead(null);
  return page.stop;
}

function userList({ users, wanted }, frame) {
  const found = users.filter(({ name }) => name.toLowerCase().includes(wanted.toLowerCase()));
  const disabled = users.filter((user) => user.disabled).length;
  const search = h(
    "form",
    { action: address(["admin"]) },
    field("Find a user", "name", { type: "search", value: wanted }),
  );
  const add = { key: "a", isPrimary: true, command: command("user", "add", "NAME") };
  return [
    h(
      "h1",
      `${plural(users.length - disabled, "user")} can log in${disabled > 0 ? `, ${disabled} can't` : ""}.`,
    ),
    frame,
    section(
      "entries",
      "Users",
      h("div.buttons", search, button("Add a user…", "addUser", add)),
      found.length > 0
        ? wideTable("Users", ["Name", "Roles", "State", ">Change"], found.slice(0, USERS_SHOWN).map(userLine))
        : h("p.empty", `No user has ${wanted} in their name.`),
      found.length > USERS_SHOWN &&
        h("p.hint", `The first ${USERS_SHOWN} are shown; a name finds any other.`),
    ),
  ];
}

const change = (label, action, name) =>
  button(`${label}…`, action, { value: name, name: `${label}: ${name}` });

function userLine({ name, roles, disabled, has_password, configured }) {
  const changes = [change("Roles", "setRoles", name)];
  // Nobody shuts themselves out by a slip. One's own password is changed on the page of one's account.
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
      disabled
        ? h("span.badge.reject", "disabled")
        : has_password
          ? "enabled"
          : "enabled, without a password",
    ),
    h("td.number", configured ? h("span.quiet", "in the configuration file") : joined(changes, " ")),
  );
}

function roleList({ roles, users }, frame) {
  const line = ({ name, grants, built_in }) =>
    h(
      "tr",
      { "data-key": name },
      h("th", { scope: "row" }, name),
      h("td", joined(grants.map((grant) => h("code", { title: MEANINGS[grant] }, grant)))),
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
    h(
      "h1",
      `There are ${plural(roles.length, "role")}, ${roles.filter((role) => !role.built_in).length} of your own.`,
    ),
    frame,
    section(
      "roles",
      "Roles",
      h("div.buttons", button("Add a role…", "setRole", add)),
      wideTable("Roles", ["Name", "Grants", ">Users", ">Change"], roles.map(line)),
    ),
  ];
}

/** Boxes for `[name, meaning]`; `ticked` finds those that are ticked among a dialog's values. */
function boxes(legend, all, chosen) {
  const box = ([name, meaning]) =>
    h(
      "label.check",
      h("input", { type: "checkbox", name: `box ${name}`, checked: chosen.includes(name) }),
      h("b", name),
      " ",
      h("span", meaning),
    );
  return h("fieldset", h("legend", legend), all.map(box));
}

const ticked = (values) =>
  Object.keys(values).flatMap((name) => (name.startsWith("box ") ? [name.slice(4)] : []));
const roleBoxes = (roles, chosen) =>
  boxes(
    "Roles",
    roles.map(({ name, grants }) => [name, grants.join(", ")]),
    chosen,
  );
const withRoles = (values) => (ticked(values).length > 0 ? ["--roles", ticked(values).join(",")] : []);
const grantsOf = (values) => [...ticked(values), ...(values.single ?? "").split(/[\s,]+/).filter(Boolean)];

/** The server makes or changes with one request, so a name that is taken would change somebody else. */
function nameField(taken) {
  const escaped = taken.map(({ name }) => name.replaceAll(/[$()*+.?[\\\]^{|}/]/g, "\\$&"));
  return field("Name", "name", {
    required: true,
    pattern: `(?!(${escaped.join("|")})$)\\S+`,
    title: "A name that is not taken",
  });
}

/** What each button asks. `act` gets the fields twice: trimmed, and as they were typed, for passwords. */
const QUESTIONS = {
  addUser: ({ users, roles }) => ({
    title: "Add a user",
    fields: [nameField(users), newPassword(), roleBoxes(roles, [])],
    submit: "Add",
    command: (values) => command("user", "add", values.name ?? "NAME", withRoles(values)),
    act: (values, typed) =>
      post(userPath(values.name), {
        password: samePassword(Object.fromEntries(typed)),
        roles: ticked(values),
      }),
    done: ({ name }) => `${name} can log in.`,
  }),
  setRoles: ({ users, roles }, name) => ({
    title: `Roles of ${name}`,
    fields: roleBoxes(roles, users.find((user) => user.name === name).roles),
    submit: "Save",
    command: (values) => command("user", "roles", name, ticked(values)),
    act: (values) => post(userPath(name), { roles: ticked(values) }),
    done: (values) => `${name} is now ${ticked(values).join(" and ") || "without a role"}.`,
  }),
  setPassword: (_, name) => ({
    title: `A new password for ${name}`,
    fields: newPassword(),
    submit: "Set",
    command: () => command("user", "password", name),
    act: (_, typed) => post(userPath(name), { password: samePassword(Object.fromEntries(typed)) }),
    done: () => `${name} has a new password.`,
  }),
  toggleUser({ users }, name) {
    const disabled = !users.find((user) => user.name === name).disabled;
    const word = disabled ? "Disable" : "Enable";
    return {
      title: `${word} ${name}`,
      text: disabled ? "They can't log in any more, and keep their roles." : "They can log in again.",
      submit: word,
      command: () => command("user", word.toLowerCase(), name),
      act: () => post(userPath(name), { disabled }),
      done: () => `${name} is ${word.toLowerCase()}d.`,
    };
  },
  removeUser: (_, name) => ({
    title: `Remove ${name}`,
    text: "They can't log in any more. The audit trail keeps what they did.",
    submit: "Remove",
    command: () => command("user", "remove", name),
    act: () => remove(userPath(name)),
    done: () => `${name} is removed.`,
  }),
  setRole({ roles, permissions }, known) {
    const grants = roles.find((role) => role.name === known)?.grants ?? [];
    const single = {
      value: grants.filter((grant) => grant.includes(":")).join(" "),
      placeholder: "call:ValidateEntry read:FRAUD",
    };
    return {
      title: known ? `Grants of ${known}` : "Add a role",
      fields: [
        !known && nameField(roles),
        boxes(
          "Permissions",
          permissions.map((name) => [name, MEANINGS[name]]),
          grants,
        ),
        field("Single procedures and topics", "single", single),
      ],
      submit: known ? "Save" : "Add",
      command: (values) => command("role", "set", known ?? values.name ?? "NAME", grantsOf(values)),
      act: (values) => post(rolePath(known ?? values.name), { grants: grantsOf(values) }),
      done: (values) => `The role ${known ?? values.name} is saved.`,
    };
  },
  removeRole: (_, name) => ({
    title: `Remove the role ${name}`,
    submit: "Remove",
    command: () => command("role", "remove", name),
    act: () => remove(rolePath(name)),
    done: () => `The role ${name} is removed.`,
  }),
};
