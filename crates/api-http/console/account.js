// The account page: the user's roles and permissions, password change and logout.

import { section } from "./components.js";
import { field } from "./dialog.js";
import { h } from "./dom.js";
import { post } from "./http.js";
import { PageController, button } from "./page_controller.js";
import { PERMISSION_DESCRIPTIONS, confirmedPassword, newPassword } from "./permissions.js";
import { logOut, session } from "./session.js";

export function account(element, url, open) {
  if (session().user === null) return open("/console/admin");
  const page = new PageController(element, "Your account", () => view(page), { leave });
  page.on("submit", ({ target: form }) =>
    page.attempt(async () => {
      const values = Object.fromEntries(new FormData(form));
      await post("/api/v1/session/password", { old: values.old, new: confirmedPassword(values) });
      form.reset();
      page.notify("Password changed.");
    }),
  );
  page.onLoaded(null);
  return page.stop;
}

/** Logs out, then clears session storage and reloads so that no data remains for the next user. */
async function leave() {
  await logOut();
  sessionStorage.clear();
  location.assign("/console/login");
}

function view(page) {
  const { user, roles, permissions } = session();
  const allowed = permissions.includes("ADMIN") ? ["ADMIN"] : permissions;
  const line = (name) => h("div", h("dt", h("code", name)), h("dd", PERMISSION_DESCRIPTIONS[name]));
  const role = roles.length > 0 ? roles.join(", ") : "no roles";
  return [
    h("div.title", h("h1", `Logged in as ${user} (${role})`), button("Log out", "leave")),
    page.messages(),
    h(
      "div.halves",
      section(
        "allowed",
        "Permissions",
        allowed.length > 0
          ? h("dl.terms", allowed.map(line))
          : h("p.empty", "You have no console permissions."),
      ),
      section(
        "password",
        "Change your password",
        h(
          "form.fields",
          h("input", { name: "user", value: user, autocomplete: "username", hidden: true }),
          field("Current password", "old", {
            type: "password",
            required: true,
            autocomplete: "current-password",
          }),
          newPassword(),
          h("button.primary", "Change password"),
        ),
      ),
    ),
  ];
}
