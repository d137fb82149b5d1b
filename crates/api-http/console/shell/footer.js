// The footer, and the list of keyboard shortcuts that it opens.

import { Button, Dialog, Properties } from "../components/index.js";
import { ZONE } from "../lib/format.js";
import { hasPermission } from "../lib/session.js";
import { activeShortcuts } from "../lib/shortcuts.js";
import { html, useState } from "../vendor/preact.js";

function ShortcutsDialog({ onClose }) {
  const items = activeShortcuts()
    .filter(({ description }) => description)
    .filter(({ key }, index, all) => all.findIndex((other) => other.key === key) === index)
    .map(({ key, description }) => [html`<kbd>${key}</kbd>`, description]);
  return html`<${Dialog} title="Keyboard shortcuts" onClose=${onClose}><${Properties} items=${items} /><//>`;
}

export function Footer() {
  const [isOpen, setOpen] = useState(false);
  return html`<footer class="app-footer">
    <span>Times in ${ZONE}</span>
    <a href="/openapi.json">HTTP API</a>
    ${hasPermission("MONITOR") && html`<a href="/metrics">Metrics</a>`}
    <a href="/api/v1/health">Health</a>
    <a href="/console/vendor/licenses.txt" target="_blank">Licenses</a>
    <${Button} small variant="ghost" class="push hide-on-phone" shortcut="?" onClick=${() => setOpen(true)}>
      Shortcuts
    <//>
    ${isOpen && html`<${ShortcutsDialog} onClose=${() => setOpen(false)} />`}
  </footer>`;
}
