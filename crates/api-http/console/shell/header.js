// The navigation, the search box and the account link.

import { Button, Icon } from "../components/index.js";
import { classes } from "../lib/classes.js";
import { consoleUrl } from "../lib/links.js";
import { usePolicies } from "../lib/policies.js";
import { navigate, useLocation } from "../lib/router.js";
import { ROUTES, isPermitted, routeUrl } from "../lib/routes.js";
import { session } from "../lib/session.js";
import { html, useLayoutEffect, useState } from "../vendor/preact.js";

function Navigation({ current }) {
  const routes = Object.entries(ROUTES).filter(([name, { group }]) => group && isPermitted(name));
  const link = ([name, { title, icon }]) =>
    html`<a href=${routeUrl(name)} aria-current=${name === current && "page"}
      aria-keyshortcuts=${name === "overview" ? "h" : undefined}><${Icon} name=${icon} />${title}</a>`;
  const section = (title) =>
    html`<div><p>${title}</p>${routes.filter(([, { group }]) => group === title).map(link)}</div>`;
  const groups = new Set(routes.map(([, { group }]) => group));
  return html`<nav class="app-navigation" aria-label="Pages">${[...groups].map(section)}</nav>`;
}

function SearchBox() {
  const names = new Set(usePolicies().flatMap(({ policy, rules }) => [policy, ...rules]));
  const search = (event) => {
    event.preventDefault();
    const { q } = event.target.elements;
    navigate(consoleUrl(["search"], { q: q.value.trim() }));
    q.value = "";
    q.blur();
  };
  return html`<form class="app-search" role="search" onSubmit=${search}>
    <${Icon} name="search" />
    <input type="search" name="q" required autocomplete="off" spellcheck=${false} list="search-names"
      aria-label="Search cards, accounts, decisions and rules" aria-keyshortcuts="/"
      placeholder="Search by ID or name"
      onKeyDown=${({ key, target }) => key === "Escape" && target.blur()} />
    <kbd aria-hidden="true">/</kbd>
    <datalist id="search-names">${[...names].map((name) => html`<option value=${name} />`)}</datalist>
  </form>`;
}

function AccountLink() {
  const { user, roles } = session();
  if (user === null) {
    return html`<a class="app-account text-warning" href=${routeUrl("admin")}>
      <${Icon} name="alert" />Set up authentication
    </a>`;
  }
  return html`<a class="app-account" href=${routeUrl("account")}>
    <${Icon} name="user" />${user} <span class="muted truncate">(${roles.join(", ") || "no roles"})</span>
  </a>`;
}

/** A sidebar and a top bar on wide screens, and a single bar with a menu on narrow ones. */
export function Header({ current }) {
  const [isOpen, setOpen] = useState(false);
  useLayoutEffect(() => setOpen(false), [useLocation()]);
  return html`<header class=${classes("app-header", isOpen && "menu-open")}>
    <a class="app-brand" href=${routeUrl("overview")}>
      <img src="/console/icon.svg" alt="" width="24" height="24" />Tollgate
    </a>
    ${isPermitted("search") && html`<${SearchBox} />`}
    <${Button} class="app-menu" variant="ghost" icon=${isOpen ? "x" : "menu"} label="Menu"
      aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)} />
    <${Navigation} current=${current} />
    <${AccountLink} />
  </header>`;
}
