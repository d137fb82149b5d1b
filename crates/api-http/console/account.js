// Who one is here: roles and what they allow, a new password, and the way out.

import { h } from "./dom.js";
import { post } from "./http.js";
import { section } from "./parts.js";
import { MEANINGS, newPassword, samePassword } from "./permissions.js";
import { logOut, session } from "./session.js";
import { field } from "./work_dialog.js";
import { WorkPage, button } from "./work_page.js";

export function account(element, url, open) {
  if (session().user === null) return open("/console/admin");
  const page = new WorkPage(element, "Your account", () => view(page), { leave });
  page.on("submit", ({ target: form }) =>
    page.attempt(async () => {
      const values = Object.fromEntries(new FormData(form));
      await post("/api/v1/session/password", { old: values.old, new: samePassword(values) });
      form.reset();
      page.say("Your password is changed.");
    }),
  );
  page.hasRead(null);
  return page.stop;
}

/** Nothing that was read stays for who comes next: neither in the pages' memory nor in the window's. */
async function leave() {
  await logOut();
  sessionStorage.clear();
  location.assign("/console/login");
}

function view(page) {
  const { user, roles, permissions } = session();
  const allowed = permissions.includes("ADMIN") ? ["ADMIN"] : permissions;
  const line = (name) => h("div", h("dt", h("code", name)), h("dd", MEANINGS[name]));
  const role = roles.length > 0 ? `as ${roles.join(" and ")}` : "without a role";
  return [
    h("div.title", h("h1", `You are ${user}, ${role}.`), button("Log out", "leave")),
    page.messages(),
    h(
      "div.halves",
      section(
        "allowed",
        "What you may do",
        allowed.length > 0 ? h("dl.terms", allowed.map(line)) : h("p.empty", "Nothing in the console yet."),
      ),
      section(
        "password",
        "Change your password",
        h(
          "form.fields",
          h("input", { name: "user", value: user, autocomplete: "username", hidden: true }),
          field("Present password", "old", {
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
