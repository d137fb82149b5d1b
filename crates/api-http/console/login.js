// The login page. After login it redirects to the `next` parameter, provided that is a console URL.

import { field } from "./dialog.js";
import { h } from "./dom.js";
import { plural } from "./format.js";
import { Failure } from "./http.js";
import { PageController } from "./page_controller.js";
import { logIn, needsLogin, session } from "./session.js";

export function login(element, url, open) {
  const requested = url.searchParams.get("next") ?? "";
  const next = /^\/console\/(?!login)/.test(requested) && !requested.includes("..") ? requested : "/console/";
  if (!needsLogin()) return open(next);
  const page = new PageController(element, "Log in", () => view(page, next));
  page.on("submit", ({ target: form }) =>
    page.attempt(async () => {
      const { user, password } = form.elements;
      try {
        await logIn(user.value.trim(), password.value);
      } catch (failure) {
        password.value = "";
        password.focus();
        throw toLoginError(failure);
      }
      open(next);
    }),
  );
  page.onLoaded(null);
  element.querySelector("input").focus();
  return page.stop;
}

function toLoginError(failure) {
  const texts = {
    login_refused: "Incorrect username or password",
    too_many_attempts: `Too many attempts. Try again in ${plural(Math.ceil(failure.retryMs / 1000), "second")}`,
  };
  const text = failure.kind === "unreachable" ? failure.message : texts[failure.code];
  return text ? new Failure("rejected", text) : failure;
}

function view(page, next) {
  const ssoLink = { href: `/api/v1/session/oidc?${new URLSearchParams({ next })}` };
  return h(
    "form.fields.login",
    h("h1", "Log in to Tollgate"),
    field("Username", "user", { required: true, autocomplete: "username", autocapitalize: "none" }),
    field("Password", "password", { required: true, type: "password", autocomplete: "current-password" }),
    page.messages(),
    h("button.primary", "Log in"),
    session().single_sign_on && h("a.other", ssoLink, "Log in with single sign-on"),
    h("p.quiet", "Forgot your password? Ask an administrator to reset it."),
  );
}
