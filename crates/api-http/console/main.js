// The frame around the pages: which address is which page, links without a new load, and keys.

import { h, patch } from "./dom.js";
import { ZONE } from "./format.js";
import { Failure, ask, decisions, summary } from "./http.js";
import { idOf, login } from "./links.js";
import * as pages from "./pages.js";
import { LOADING_AFTER_MS, loading, notice } from "./parts.js";
import { may, needsLogin, readSession, session } from "./session.js";

const main = document.getElementById("page");
const field = document.querySelector("header input");
const keys = document.getElementById("keys");
let shown = null;
let stop = () => {};

const isAllowed = ({ needs }) => needs.length === 0 || needs.some(may);

/** The first page of those who may not see the live one. */
const firstAllowed = () => Object.keys(pages.PAGES).find((name) => isAllowed(pages.PAGES[name]));

function show(url) {
  if (!session()) return;
  stop();
  stop = () => {};
  const name = pages.nameOf(url);
  const page = pages.PAGES[name];
  if (needsLogin() && name !== "login") return open(login(url), true);
  if (name === "live" && !isAllowed(page)) return open(pages.addressOf(firstAllowed()), true);
  document.title = [idOf(url), page?.title ?? "Not here", "Tollgate"].filter(Boolean).join(" · ");
  frame(name);
  // Another filter of the same page keeps its place, and the keyboard's.
  if (shown !== url.pathname) {
    main.replaceChildren();
    if (shown !== null) main.focus({ preventScroll: true });
    scrollTo(0, 0);
    shown = url.pathname;
  }
  if (!page) nowhere(main, url);
  else if (!isAllowed(page)) forbidden(page);
  else begin(name, url);
}

async function begin(name, url) {
  let isLeft = false;
  stop = () => (isLeft = true);
  const page = await pages.load(name).catch(() => null);
  if (isLeft) return;
  if (!page) return unloaded(name, url);
  const stopPage = page(main, url, (address) => open(address, true)) ?? (() => {});
  // A page may lead on to another one at once.
  if (isLeft) stopPage();
  else stop = stopPage;
}

/** Browsers remember a module that they could not load, so only a new load of all helps. */
function unloaded(name, url) {
  const again = h("a", { href: url.href }, "Load the page again");
  const failure = new Failure("lost", "This node does not answer");
  patch(main, h("h1", pages.PAGES[name].title), notice(failure, null), h("p", again));
}

/** What stands around every page: the pages that one may see, and who one is. */
function frame(here) {
  const tab = ([name, page]) =>
    h("a", { href: pages.addressOf(name), "aria-current": name === here && "page" }, page.tab);
  const tabs = Object.entries(pages.PAGES).filter(([, page]) => page.tab && isAllowed(page));
  patch(document.querySelector("header nav"), tabs.map(tab));
  document.querySelector("header nav").hidden = tabs.length === 0;
  document.querySelector('footer [href="/metrics"]').hidden = !may("MONITOR");
  field.form.hidden = !may("DECISIONS");
  const { user, roles, login_required } = session();
  const account = h("a", { href: "/console/account" }, user, " ", h("span.hint", `(${roles.join(", ")})`));
  const isOpen = !login_required && h("a.open", { href: "/console/admin" }, "No password yet: set one");
  patch(document.getElementById("who"), user ? account : isOpen);
}

function forbidden({ title, needs }) {
  const failure = new Failure("forbidden", `this page needs ${needs.join(" or ")}`);
  patch(main, h("h1", title), notice(failure, null));
}

function nowhere(page, url) {
  const home = h("a", { href: "/console/" }, "The live page");
  patch(
    page,
    h("h1", "There is no such page."),
    h("p", url.pathname, " leads nowhere. ", home, " is always there."),
  );
}

function open(address, isInPlace = false) {
  const url = new URL(address, location.href);
  history[isInPlace ? "replaceState" : "pushState"](null, "", url);
  show(url);
}

/** Where a form leads, without the fields that are empty. */
function addressOf(form) {
  const given = [...new FormData(form)].filter(([, value]) => value !== "");
  return `${form.getAttribute("action")}?${new URLSearchParams(given)}`;
}

document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href]");
  const hasModifier = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
  // A link of a drawing has an address of another type.
  const address = link?.getAttribute("href");
  if (!address?.startsWith("/console/") || hasModifier || event.defaultPrevented) return;
  event.preventDefault();
  open(address);
});

document.addEventListener("submit", (event) => {
  const { target: form } = event;
  if (form.method === "dialog") return;
  event.preventDefault();
  // A form that leads nowhere is its page's own matter.
  if (!form.hasAttribute("action")) return;
  open(addressOf(form));
  if (form.contains(field)) field.value = "";
});

document.addEventListener("change", ({ target }) => {
  const form = target.closest("[data-filters]");
  if (form) open(addressOf(form));
});

/** Moves among the rows of a page: to the next one, to the one before, or to the first. */
function move(step) {
  const rows = [...main.querySelectorAll("[data-row]")];
  const place = rows.indexOf(document.activeElement);
  rows[place < 0 ? 0 : Math.min(Math.max(place + step, 0), rows.length - 1)]?.focus();
}

document.addEventListener("keydown", (event) => {
  const { target, key } = event;
  if (key === "Escape" && target === field) field.blur();
  // A dialog keeps the keyboard for a moment after it was closed.
  const isTyping = target.closest("input, select, textarea, dialog[open]");
  if (isTyping || event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
  if (key === "j") move(1);
  else if (key === "k") move(-1);
  else if (key === "l") open("/console/");
  else {
    // Whatever has a key says so itself.
    const owner = document.querySelector(`[aria-keyshortcuts="${CSS.escape(key)}"]`);
    if (!owner) return;
    if (owner === field) field.focus();
    else owner.click();
  }
  event.preventDefault();
});

document.getElementById("show-keys").addEventListener("click", () => keys.showModal());
addEventListener("popstate", () => show(new URL(location.href)));
document.getElementById("zone").textContent = `Times are those of ${ZONE}`;
const suggest = async () => (await import("./find.js")).suggest(document.getElementById("names"));
field.addEventListener("focus", suggest, { once: true });

/** Asks who is there, and then shows what the address says. */
function enter() {
  const waiting = (what) => patch(main, h("h1", "Tollgate"), what);
  const timer = setTimeout(() => waiting(loading()), LOADING_AFTER_MS);
  const read = async () => {
    await readSession();
    return isNewcomer();
  };
  ask(
    () => read().finally(() => clearTimeout(timer)),
    (isNew) => (isNew ? open(pages.addressOf("start"), true) : show(new URL(location.href))),
    (failure) => waiting(notice(failure, null)),
  );
}

/** Whoever comes to a node that has decided nothing gets the first minute, not an empty page. */
async function isNewcomer() {
  if (location.pathname !== "/console/" || location.search || !may("DECISIONS") || !may("ALLPROC"))
    return false;
  if ((await summary().catch(() => null))?.decisions_total !== 0) return false;
  return (await decisions({ limit: 1 }).catch(() => null))?.decisions.length === 0;
}

addEventListener("login-required", async () => {
  await readSession().catch(() => {});
  const here = new URL(location.href);
  if (session() && needsLogin() && pages.nameOf(here) !== "login") show(here);
});
enter();
