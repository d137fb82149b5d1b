// Single-key shortcuts. An element declares one with `aria-keyshortcuts`, and a component with `useShortcut`.

/** Registered shortcuts, newest first. */
let registered = [];

/** Registers `{ key, handle, description }`, and returns a function that removes it. */
export function addShortcut(shortcut) {
  registered = [shortcut, ...registered];
  return () => (registered = registered.filter((other) => other !== shortcut));
}

function elementShortcut(element) {
  const text = [...element.childNodes].filter((node) => !node.ariaHidden).map((node) => node.textContent);
  return {
    key: element.getAttribute("aria-keyshortcuts"),
    description: element.ariaLabel ?? text.join(""),
    handle: () => (element.matches("input, textarea, select") ? element.focus() : element.click()),
  };
}

/** Moves focus by `step` rows, starting from the focused or the current row. */
function moveFocus(step) {
  const rows = [...document.querySelectorAll("[data-row]")];
  const start =
    document.activeElement.closest("[data-row]") ?? rows.find((row) => row.ariaCurrent === "true");
  rows[start ? rows.indexOf(start) + step : 0]?.focus();
}

/** Returns the shortcuts that are currently available. If several have the same key, the first one wins. */
export function activeShortcuts() {
  return [
    ...registered,
    ...[...document.querySelectorAll("[aria-keyshortcuts]:not(:disabled)")].map(elementShortcut),
    { key: "j", description: "Next row (Enter opens it)", handle: () => moveFocus(1) },
    { key: "k", description: "Previous row", handle: () => moveFocus(-1) },
  ];
}

addEventListener("keydown", (event) => {
  // The composed path reaches into the code editor's shadow root.
  const [target] = event.composedPath();
  const isTyping =
    target.isContentEditable || target.matches?.("input:not([type=checkbox]), select, textarea");
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  if (isTyping || hasModifier || event.defaultPrevented || document.querySelector("dialog:modal")) return;
  // Holding a key must not repeat an action such as a verdict.
  if (event.repeat && !["j", "k"].includes(event.key)) return;
  const shortcut = activeShortcuts().find(({ key }) => key === event.key);
  if (!shortcut) return;
  event.preventDefault();
  shortcut.handle(event);
});
