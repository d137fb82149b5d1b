// UI components shared by several pages.

import { h } from "./dom.js";
import { clock, plural } from "./format.js";

/** Delay before the loading indicator appears, so that fast responses do not cause flicker. */
export const LOADING_AFTER_MS = 300;

/** Renders a section whose heading is also its accessible name. */
export function section(name, title, ...content) {
  const id = `${name}-title`;
  return h(`section.${name}`, { "aria-labelledby": id }, h("h2", { id }, title), content);
}

export function table(columns, rows) {
  const head = columns.map((column) => h("th", { scope: "col" }, column));
  return h("table", h("thead", h("tr", head)), h("tbody", rows));
}

export const loading = () => h("p.loading", { role: "status" }, "Loading…");

/** Returns the suggested next step for a failed read. */
function adviceOn(failure) {
  if (failure.kind === "forbidden") return "Ask an administrator for access.";
  if (failure.kind === "unreachable") {
    return "Check that the node is running and reachable, or open the console on another node.";
  }
  const seconds = plural((failure.retryMs ?? 1000) / 1000, "second");
  return failure.kind === "busy" ? `Retrying in ${seconds}.` : "";
}

/** Renders a failed read. `shownAt` is when the data on screen was fetched (Unix ms), or null. */
export function notice(failure, shownAt) {
  if (!failure) return null;
  const prefixes = { busy: "Server busy: ", unreachable: "", forbidden: "Permission denied: " };
  const message = `${prefixes[failure.kind] ?? "Request failed: "}${failure.message}.`;
  const age = shownAt ? `Showing data from ${clock(shownAt)}. ` : "";
  return h(
    "p.notice",
    { class: failure.kind, role: "status" },
    h("strong", message),
    " ",
    age,
    adviceOn(failure),
  );
}

/** Copies text to the clipboard and returns whether it succeeded. */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // The Clipboard API requires HTTPS or localhost, so fall back to `execCommand`.
    const field = document.body.appendChild(h("textarea", text));
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    return isCopied;
  }
}
