// The health issues of lib/health.js, with their remedies.

import { html } from "../vendor/preact.js";
import { Badge, Card, Command } from "./index.js";

export function IssueList({ issues }) {
  if (issues.length === 0) return null;
  const item = ({ isCritical, text, remedy, command }) => html`<li class="issue">
    <${Badge} tone=${isCritical ? "danger" : "warning"}>${isCritical ? "critical" : "warning"}<//>
    <div class="stack tight">
      <p><strong>${text}</strong> ${remedy}</p>
      ${command && html`<${Command} text=${command} />`}
    </div>
  </li>`;
  return html`<${Card} title="Issues"><ul class="stack">${issues.map(item)}</ul><//>`;
}
