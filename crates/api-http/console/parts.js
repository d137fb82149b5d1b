// Parts that several pages are made of.

import { h } from "./dom.js";
import { clock, plural } from "./format.js";

/** An answer that comes sooner is shown without a word about waiting. */
export const LOADING_AFTER_MS = 300;

/** A part of a page with its title, which assistive technology calls it by. */
export function section(name, title, ...content) {
  const id = `${name}-title`;
  return h(`section.${name}`, { "aria-labelledby": id }, h("h2", { id }, title), content);
}

export function table(columns, rows) {
  const head = columns.map((column) => h("th", { scope: "col" }, column));
  return h("table", h("thead", h("tr", head)), h("tbody", rows));
}

/** In place of what is not there yet. */
export const loading = () => h("p.loading", { role: "status" }, "Asking the server …");

/** What else there is to say of each kind of failure: what it means, and what to do next. */
function adviceOn(failure) {
  if (failure.kind === "forbidden") return "An administrator can give you a role that allows it.";
  if (failure.kind === "lost") {
    return "Check that it runs and can be reached, or open the console of another node.";
  }
  const seconds = plural((failure.retryMs ?? 1000) / 1000, "second");
  return failure.kind === "busy" ? `Nothing is lost; it is asked again in ${seconds}.` : "";
}

/** Why there is no answer. `shownAt` is when the shown was read, in ms since 1970, or null if nothing was. */
export function notice(failure, shownAt) {
  if (!failure) return null;
  const openings = { busy: "The server is busy: ", lost: "", forbidden: "You have no permission: " };
  const what = `${openings[failure.kind] ?? "The server says: "}${failure.message}.`;
  const age = shownAt ? `What you see is from ${clock(shownAt)}. ` : "";
  return h(
    "p.notice",
    { class: failure.kind, role: "status" },
    h("strong", what),
    " ",
    age,
    adviceOn(failure),
  );
}

/** Puts a text on the clipboard, and says whether that worked. */
export async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Browsers keep the clipboard from pages that came without TLS from another machine; the old way is left.
    const field = document.body.appendChild(h("textarea", text));
    field.select();
    const isCopied = document.execCommand("copy");
    field.remove();
    return isCopied;
  }
}
