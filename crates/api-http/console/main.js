// The application shell: client-side routing, the header and keyboard shortcuts.

import { LOADING_AFTER_MS, loading, notice } from "./components.js";
import { h, patch } from "./dom.js";
import { ZONE } from "./format.js";
import { Failure, decisions, loadWithRetry, summary } from "./http.js";
import { idOf, login } from "./links.js";
import * as pages from "./pages.js";
import { hasPermission, needsLogin, readSession, session } from "./session.js";

const main = document.getElementById("page");
const field = document.querySelector("header input");
const keys = document.getElementById("keys");
let currentPath = null;
let stop = () => {};

const isAllowed = ({ needs }) => needs.length === 0 || needs.some(hasPermission);

/** Returns the landing page for users who cannot access the live page. */
const firstAllowed = () => Object.keys(pages.PAGES).find((name) => isAllowed(pages.PAGES[name]));

function show(url) {
  if (!session()) return;
  stop();
  stop = () => {};
  const name = pages.nameOf(url);
  const page = pages.PAGES[name];
  if (needsLogin() && name !== "login") return open(login(url), true);
  if (name === "live" && !isAllowed(page)) return open(pages.addressOf(firstAllowed()), true);
  document.title = [idOf(url), page?.title ?? "Page not found", "Tollgate"].filter(Boolean).join(" · ");
  renderHeader(name);
  // Preserve the scroll position and focus when only the query string changes.
  if (currentPath !== url.pathname) {
    // On a slow start, the loading indicator stays until the first page replaces it.
    if (currentPath !== null) {
      main.replaceChildren();
      main.focus({ preventScroll: true });
    }
    scrollTo(0, 0);
    currentPath = url.pathname;
  }
  if (!page) notFound(main, url);
  else if (!isAllowed(page)) forbidden(page);
  else mount(name, url);
}

async function mount(name, url) {
  let hasNavigated = false;
  stop = () => (hasNavigated = true);
  const page = await pages.load(name).catch(() => null);
  if (hasNavigated) return;
  if (!page) return loadFailed(name, url);
  const stopPage = page(main, url, (address) => open(address, true)) ?? (() => {});
  // The page may have redirected during initialization.
  if (hasNavigated) stopPage();
  else stop = stopPage;
}

/** Offers a full reload after a page module fails to load, because browsers cache failed imports. */
function loadFailed(name, url) {
  const reloadLink = h("a", { href: url.href }, "Reload the page");
  const failure = new Failure("unreachable", "Cannot reach this node");
  patch(main, h("h1", pages.PAGES[name].title), notice(failure, null), h("p", reloadLink));
}

/** Renders the navigation tabs that the user can access, and the account link. */
function renderHeader(current) {
  const tab = ([name, page]) =>
    h("a", { href: pages.addressOf(name), "aria-current": name === current && "page" }, page.tab);
  const tabs = Object.entries(pages.PAGES).filter(([, page]) => page.tab && isAllowed(page));
  patch(document.querySelector("header nav"), tabs.map(tab));
  document.querySelector("header nav").hidden = tabs.length === 0;
  document.querySelector('footer [href="/metrics"]').hidden = !hasPermission("MONITOR");
  field.form.hidden = !hasPermission("DECISIONS");
  const { user, roles, login_required } = session();
  const account = h("a", { href: "/console/account" }, user, " ", h("span.hint", `(${roles.join(", ")})`));
  const setupLink = !login_required && h("a.open", { href: "/console/admin" }, "Set up authentication");
  patch(document.getElementById("who"), user ? account : setupLink);
}

function forbidden({ title, needs }) {
  const failure = new Failure("forbidden", `this page requires ${needs.join(" or ")}`);
  patch(main, h("h1", title), notice(failure, null));
}

function notFound(page, url) {
  const home = h("a", { href: "/console/" }, "Go to the Live page");
  patch(page, h("h1", "Page not found"), h("p", url.pathname, " does not exist. ", home, "."));
}

function open(address, isInPlace = false) {
  const url = new URL(address, location.href);
  history[isInPlace ? "replaceState" : "pushState"](null, "", url);
  show(url);
}

/** Returns a form's target URL, omitting empty fields. */
function addressOf(form) {
  const provided = [...new FormData(form)].filter(([, value]) => value !== "");
  return `${form.getAttribute("action")}?${new URLSearchParams(provided)}`;
}

document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href]");
  const hasModifier = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
  // Read the attribute, because the `href` property of an SVG link is not a string.
  const address = link?.getAttribute("href");
  if (!address?.startsWith("/console/") || hasModifier || event.defaultPrevented) return;
  event.preventDefault();
  open(address);
});

document.addEventListener("submit", (event) => {
  const { target: form } = event;
  if (form.method === "dialog") return;
  event.preventDefault();
  // Forms without an action are handled by their page.
  if (!form.hasAttribute("action")) return;
  open(addressOf(form));
  if (form.contains(field)) field.value = "";
});

document.addEventListener("change", ({ target }) => {
  const form = target.closest("[data-filters]");
  if (form) open(addressOf(form));
});

/** Moves focus by `step` rows, or to the first row if none has focus. */
function move(step) {
  const rows = [...main.querySelectorAll("[data-row]")];
  const index = rows.indexOf(document.activeElement);
  rows[index < 0 ? 0 : Math.min(Math.max(index + step, 0), rows.length - 1)]?.focus();
}

document.addEventListener("keydown", (event) => {
  const { target, key } = event;
  if (key === "Escape" && target === field) field.blur();
  // Match only open dialogs, because a dialog keeps focus briefly after it closes.
  const isTyping = target.closest("input, select, textarea, dialog[open]");
  if (isTyping || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
  if (key === "j") move(1);
  else if (key === "k") move(-1);
  else if (key === "l") open("/console/");
  else {
    // Elements declare all other shortcuts with `aria-keyshortcuts`.
    const owner = document.querySelector(`[aria-keyshortcuts="${CSS.escape(key)}"]`);
    if (!owner) return;
    if (owner === field) field.focus();
    else owner.click();
  }
  event.preventDefault();
});

document.getElementById("show-keys").addEventListener("click", () => keys.showModal());
addEventListener("popstate", () => show(new URL(location.href)));
document.getElementById("zone").textContent = `Times in ${ZONE}`;
const suggest = async () => (await import("./find.js")).suggest(document.getElementById("names"));
field.addEventListener("focus", suggest, { once: true });

/** Loads the session, then shows the page for the current URL. */
function initialize() {
  const showStatus = (content) => patch(main, h("h1", "Tollgate"), content);
  const timer = setTimeout(() => showStatus(loading()), LOADING_AFTER_MS);
  const read = async () => {
    await readSession();
    return needsQuickstart();
  };
  loadWithRetry(
    () => read().finally(() => clearTimeout(timer)),
    (isNew) => (isNew ? open(pages.addressOf("start"), true) : show(new URL(location.href))),
    (failure) => showStatus(notice(failure, null)),
  );
}

/** Returns whether to open the quickstart because the live page would be empty. */
async function needsQuickstart() {
  if (
    location.pathname !== "/console/" ||
    location.search ||
    !hasPermission("DECISIONS") ||
    !hasPermission("ALLPROC")
  )
    return false;
  if ((await summary().catch(() => null))?.decisions_total !== 0) return false;
  return (await decisions({ limit: 1 }).catch(() => null))?.decisions.length === 0;
}

addEventListener("login-required", async () => {
  await readSession().catch(() => {});
  const current = new URL(location.href);
  if (session() && needsLogin() && pages.nameOf(current) !== "login") show(current);
});
initialize();
