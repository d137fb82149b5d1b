// The account page: the user's roles and permissions, password change and logout.

import {
  Button,
  Card,
  Empty,
  Form,
  PageHeader,
  Properties,
  TextField,
  toast,
} from "../../components/index.js";
import { NewPassword, confirmedPassword } from "../../components/new-password.js";
import { post } from "../../lib/http.js";
import { PERMISSION_DESCRIPTIONS } from "../../lib/permissions.js";
import { Redirect } from "../../lib/router.js";
import { logOut, session } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";

async function changePassword(values, { form }) {
  await post("/api/v1/session/password", { old: values.old, new: confirmedPassword(values) });
  form.reset();
  toast("Password changed.");
}

export default function Account() {
  const { user, roles, permissions } = session();
  if (user === null) return html`<${Redirect} to="/console/admin" />`;
  const granted = permissions.includes("ADMIN") ? ["ADMIN"] : permissions;
  const items = granted.map((name) => [html`<code>${name}</code>`, PERMISSION_DESCRIPTIONS[name]]);
  return html`
    <${PageHeader} title="Your account" subtitle="Logged in as ${user} (${roles.join(", ") || "no roles"})">
      <${Button} onClick=${logOut}>Log out<//>
    <//>
    <div class="grid-2">
      <${Card} title="Permissions">
        ${items.length > 0 && html`<${Properties} items=${items} />`}
        ${items.length === 0 && html`<${Empty} icon="user">You have no console permissions.<//>`}
      <//>
      <${Card} title="Change your password">
        <${Form} submit="Change password" onSubmit=${changePassword}>
          <input name="user" defaultValue=${user} autocomplete="username" hidden />
          <${TextField} label="Current password" name="old" type="password" required
            autocomplete="current-password" />
          <${NewPassword} />
        <//>
      <//>
    </div>`;
}
