// Buttons, and text that can be copied.

import { copy } from "../lib/browser.js";
import { classes } from "../lib/classes.js";
import { html, useState } from "../vendor/preact.js";
import { Icon } from "./icon.js";

/**
 * A button, or a link that looks like one if `href` is set. `variant` is `primary`, `danger` or `ghost`.
 * `label` is the accessible name, `shortcut` a key, and `command` the equivalent CLI command.
 *
 * If `onClick` returns a promise, further clicks are ignored until it settles. The shell shows a rejection
 * as a toast.
 */
export function Button(props) {
  const { variant, small, icon, href, shortcut, command, label, pending, onClick, children, ...rest } = props;
  const [isWaiting, setWaiting] = useState(false);
  const isPending = pending || isWaiting;
  const click = async (event) => {
    if (isPending) return event.preventDefault();
    const result = onClick?.(event);
    if (!(result instanceof Promise)) return;
    setWaiting(true);
    await result.finally(() => setWaiting(false));
  };
  const isLink = href && !rest.disabled;
  const attributes = {
    ...(isLink ? { href } : { type: "button" }),
    "aria-label": label,
    "aria-keyshortcuts": shortcut || undefined,
    // A button with `disabled` would lose focus.
    "aria-disabled": isPending || undefined,
    "data-command": command || undefined,
    ...rest,
    class: classes("button", variant, small && "compact", !children && "icon-only", rest.class),
  };
  return html`<${isLink ? "a" : "button"} ...${attributes} onClick=${click}>
    ${icon && html`<${Icon} name=${icon} />`}
    ${children}
    ${shortcut && html`<kbd aria-hidden="true">${shortcut.replace("Escape", "Esc")}</kbd>`}
  <//>`;
}

/** A button that copies `text`. It accepts the properties of `Button`. */
export function CopyButton({ text, children = "Copy", ...rest }) {
  const [result, setResult] = useState(null);
  const onClick = async () => setResult({ text, message: (await copy(text)) ? "Copied" : "Could not copy" });
  const reset = () => setResult(null);
  return html`<${Button} small icon="copy" ...${rest} onClick=${onClick} onBlur=${reset} aria-live="polite">
    ${result && result.text === text ? result.message : children}
  <//>`;
}

export function CodeBlock({ text, label = "Code" }) {
  return html`<div class="code-block">
    <pre tabindex="0" role="group" aria-label=${label}><code>${text}</code></pre>
    <${CopyButton} text=${text} />
  </div>`;
}

/** A one-line shell command. */
export const Command = ({ text }) => html`<p class="command"><code>${text}</code></p>`;
