// The login page. After login it redirects to the `next` parameter, provided that is a console URL.

import { Button, Card, Form, PageHeader, TextField } from "../../components/index.js";
import { plural } from "../../lib/format.js";
import { Failure, withQuery } from "../../lib/http.js";
import { Redirect, useParams } from "../../lib/router.js";
import { logIn, needsLogin, session } from "../../lib/session.js";
import { html, useLayoutEffect } from "../../vendor/preact.js";

function toLoginError(failure) {
  const messages = {
    login_refused: "Incorrect username or password",
    too_many_attempts: `Too many attempts. Try again in ${plural(failure.retryMs / 1000, "second")}`,
  };
  const message = failure.kind === "unreachable" ? failure.message : messages[failure.code];
  return message ? new Failure("rejected", message) : failure;
}

async function submit({ user, password }, { form }) {
  try {
    await logIn(user ?? "", password);
  } catch (failure) {
    form.elements.password.value = "";
    form.elements.password.focus();
    throw toLoginError(failure);
  }
}

export default function Login() {
  const [{ next: requested = "" }] = useParams();
  const next = /^\/console\/(?!login)/.test(requested) && !requested.includes("..") ? requested : "/console/";
  useLayoutEffect(() => document.getElementById("username")?.focus(), []);
  if (!needsLogin()) return html`<${Redirect} to=${next} />`;
  const ssoUrl = withQuery("/api/v1/session/oidc", { next });
  return html`<div class="login stack">
    <img src="/console/icon.svg" alt="" width="40" height="40" />
    <${PageHeader} title="Log in to Tollgate" />
    <${Card} footer="Forgot your password? Ask an administrator to reset it.">
      <div class="stack">
        <${Form} submit="Log in" onSubmit=${submit}>
          <${TextField} label="Username" id="username" name="user" required autocomplete="username"
            autocapitalize="none" />
          <${TextField} label="Password" name="password" type="password" required
            autocomplete="current-password" />
        <//>
        ${session().single_sign_on && html`<${Button} href=${ssoUrl}>Log in with single sign-on<//>`}
      </div>
    <//>
  </div>`;
}
