// The application shell: loads the session, and shows the page for the current URL inside the navigation.

import {
  Async,
  Button,
  DialogOutlet,
  Empty,
  ErrorNotice,
  Loading,
  Notice,
  PageHeader,
  ToastOutlet,
} from "../components/index.js";
import { useQuery } from "../lib/hooks.js";
import { Failure, get } from "../lib/http.js";
import { consoleUrl } from "../lib/links.js";
import { refreshPolicies } from "../lib/policies.js";
import { Redirect, navigate, segmentsOf, useLocation } from "../lib/router.js";
import { ROUTES, isPermitted, loadPage, routeUrl } from "../lib/routes.js";
import { hasPermission, loadSession, needsLogin, useSession } from "../lib/session.js";
import { html, useErrorBoundary, useLayoutEffect, useRef } from "../vendor/preact.js";
import { Footer } from "./footer.js";
import { Header } from "./header.js";

/** Returns whether the node is known to have made no decisions. */
async function isNewNode() {
  if ((await get("/api/v1/decisions/summary")).decisions_total !== 0) return false;
  const { decisions, partial } = await get("/api/v1/decisions", { limit: 1 });
  return decisions.length === 0 && !partial;
}

/** Loads the session. On a new node, opens Setup in place of an empty overview. */
async function start() {
  await loadSession();
  const isHome = () => location.pathname === routeUrl("overview") && !location.search;
  if (isHome() && hasPermission("DECISIONS") && isPermitted("setup")) {
    const isNew = await isNewNode().catch(() => false);
    if (isNew && isHome()) navigate(routeUrl("setup"), { replace: true });
  }
  return true;
}

/** Offers a full reload, because browsers cache failed imports. */
function PageError({ title, children }) {
  const reload = html`<${Button} small onClick=${() => location.reload()}>Reload the page<//>`;
  return html`<${PageHeader} title=${title} />
    <${Notice} tone="danger" role="alert" title="This page could not be displayed." actions=${reload}>
      ${children}
    <//>`;
}

/** Loads and renders a page, and acts as its error boundary. */
function Page({ name, path, policies }) {
  const { title, group } = ROUTES[name];
  const [error, clearError] = useErrorBoundary((error) => console.error(error));
  useLayoutEffect(() => clearError, [useLocation()]);
  const { data: module } = useQuery(() =>
    loadPage(name).catch((error) => {
      console.error(error);
      return null;
    }),
  );
  if (error) return html`<${PageError} title=${title}>${error.message}<//>`;
  if (module === null) return html`<${PageError} title=${title}>Check that the node is reachable.<//>`;
  // Operations pages must work during an outage, when the policies cannot be read.
  const lacksPolicies = group !== "Operate" && !policies.updatedAt;
  if (!module || (lacksPolicies && policies.isLoading))
    return html`<${PageHeader} title=${title} /><${Loading} />`;
  const warning = html`<${Notice} tone="warning" title="Policy details are unavailable.">
    Amounts are shown as they are stored, which may be in cents.
  <//>`;
  return html`${lacksPolicies && warning}<${module.default} path=${path} />`;
}

function Route({ url, name, path }) {
  const policies = useQuery(refreshPolicies, [name], { keepPrevious: true });
  if (needsLogin() && name !== "login") {
    return html`<${Redirect} to=${consoleUrl(["login"], { next: url.pathname + url.search })} />`;
  }
  if (!ROUTES[name]) {
    const home = html`<${Button} href=${routeUrl("overview")}>Go to the overview<//>`;
    return html`<${PageHeader} title="Page not found" />
      <${Empty} icon="search" actions=${home}>${url.pathname} does not exist.<//>`;
  }
  if (isPermitted(name)) return html`<${Page} key=${name} name=${name} path=${path} policies=${policies} />`;
  if (name === "overview") return html`<${Redirect} to=${routeUrl(Object.keys(ROUTES).find(isPermitted))} />`;
  const error = new Failure("forbidden", `this page requires ${ROUTES[name].permissions.join(" or ")}`);
  return html`<${PageHeader} title=${ROUTES[name].title} /><${ErrorNotice} error=${error} />`;
}

function CellNotice({ name }) {
  return html`<${Notice} title="Cell ${name}.">
    Figures, searches and changes cover only this cell. Repeat changes to rules and lists in every cell.
  <//>`;
}

export function App() {
  const [session, url, main] = [useSession(), useLocation(), useRef()];
  const startup = useQuery(start);
  const [name = "overview", ...path] = segmentsOf(url);
  // Reset the focus and the scroll position when leaving a path, but not when only the query changes.
  useLayoutEffect(
    () => () => {
      main.current.focus({ preventScroll: true });
      scrollTo(0, 0);
    },
    [url.pathname],
  );
  const hasNavigation = session && !needsLogin();
  return html`<div class=${hasNavigation ? "app with-navigation" : "app"}>
    <a class="skip-link" href="#page">Skip to content</a>
    ${hasNavigation && html`<${Header} current=${name} />`}
    <main id="page" class="stack" tabindex="-1" ref=${main}>
      ${!startup.data && html`<${PageHeader} title="Tollgate" />`}
      ${hasNavigation && session.cell && html`<${CellNotice} name=${session.cell} />`}
      <${Async} query=${startup}>
        ${() => html`<${Route} key=${session.user} url=${url} name=${name} path=${path} />`}
      <//>
    </main>
    ${hasNavigation && html`<${Footer} />`}
    <${DialogOutlet} />
    <${ToastOutlet} />
  </div>`;
}
