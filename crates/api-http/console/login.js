// The login page. It leads on to the page that was asked for, if that is one of the console's.

import { h } from "./dom.js";
import { plural } from "./format.js";
import { Failure } from "./http.js";
import { logIn, needsLogin, session } from "./session.js";
import { field } from "./work_dialog.js";
import { WorkPage } from "./work_page.js";

export function login(element, url, open) {
  const asked = url.searchParams.get("next") ?? "";
  const next = /^\/console\/(?!login)/.test(asked) && !asked.includes("..") ? asked : "/console/";
  if (!needsLogin()) return open(next);
  const page = new WorkPage(element, "Log in", () => view(page, next));
  page.on("submit", ({ target: form }) =>
    page.attempt(async () => {
      const { user, password } = form.elements;
      try {
        await logIn(user.value.trim(), password.value);
      } catch (failure) {
        password.value = "";
        password.focus();
        throw inOwnWords(failure);
      }
      open(next);
    }),
  );
  page.hasRead(null);
  element.querySelector("input").focus();
  return page.stop;
}

function inOwnWords(failure) {
  const texts = {
    login_refused: "The name or the password is wrong",
    too_many_attempts: `There were too many attempts: wait ${plural(Math.ceil(failure.retryMs / 1000), "second")}`,
  };
  const text = failure.kind === "lost" ? failure.message : texts[failure.code];
  return text ? new Failure("refused", text) : failure;
}

function view(page, next) {
  const other = { href: `/api/v1/session/oidc?${new URLSearchParams({ next })}` };
  return h(
    "form.fields.login",
    h("h1", "Log in to Tollgate"),
    field("Name", "user", { required: true, autocomplete: "username", autocapitalize: "none" }),
    field("Password", "password", { required: true, type: "password", autocomplete: "current-password" }),
    page.messages(),
    h("button.primary", "Log in"),
    session().single_sign_on && h("a.other", other, "Log in with single sign-on"),
    h("p.quiet", "If you have forgotten your password, an administrator can set a new one."),
  );
}
