// The admin page: users, roles, webhooks and the audit log.

import { PageHeader, Tabs } from "../../components/index.js";
import { consoleUrl } from "../../lib/links.js";
import { hasPermission, useSession } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";
import { AuditLog } from "./audit-log.js";
import { Roles } from "./roles.js";
import { FirstUser, Users } from "./users.js";
import Webhooks from "./webhooks.js";

export default function Admin({ path }) {
  const hasUsers = useSession().login_required;
  const isAdmin = hasPermission("ADMIN");
  const tab = (id, label, content) => ({ id, label, content, href: consoleUrl(["admin", id]) });
  const tabs = [
    isAdmin && tab("users", "Users", hasUsers ? Users : FirstUser),
    isAdmin && hasUsers && tab("roles", "Roles", Roles),
    isAdmin && tab("webhooks", "Webhooks", Webhooks),
    tab("audit", "Audit log", AuditLog),
  ].filter(Boolean);
  const current = tabs.find(({ id }) => id === path[0]) ?? tabs[0];
  return html`<${PageHeader} title="Admin" />
    <${Tabs} label="Admin" current=${current.id} tabs=${tabs} />
    <${current.content} />`;
}
