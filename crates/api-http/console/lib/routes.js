// The route table. The page at /console/NAME is the default export of pages/NAME/index.js, loaded on demand.

import { hasPermission } from "./session.js";

/**
 * Routes by name. The user needs one of the `permissions`, if any are listed. Routes with a `group` appear in
 * the navigation. `styles` names the pages whose style.css to load, by default the page's own.
 */
export const ROUTES = {
  __proto__: null,
  overview: { title: "Overview", group: "Investigate", icon: "chart", permissions: ["DECISIONS"] },
  decisions: { title: "Decisions", group: "Investigate", icon: "list", permissions: ["DECISIONS"] },
  drift: { title: "Drift", group: "Investigate", icon: "histogram", permissions: ["DECISIONS"] },
  cases: {
    title: "Cases",
    group: "Investigate",
    icon: "inbox",
    permissions: ["REVIEW"],
    styles: ["cases", "entities", "lists"],
  },
  rules: { title: "Rules", group: "Configure", icon: "shield", permissions: ["RULES"] },
  release: { title: "Release", group: "Configure", icon: "upload", permissions: ["RULES"] },
  lists: { title: "Lists", group: "Configure", icon: "tag", permissions: ["REVIEW"] },
  setup: {
    title: "Setup",
    group: "Configure",
    icon: "play",
    permissions: ["RULES", "ALLPROC"],
    styles: ["setup", "release"],
  },
  streams: { title: "Streams", group: "Operate", icon: "stream", permissions: ["STREAMREAD"], styles: [] },
  sql: { title: "SQL", group: "Operate", icon: "terminal", permissions: ["SQLREAD"] },
  cluster: { title: "Cluster", group: "Operate", icon: "server", permissions: ["MONITOR"], styles: [] },
  admin: { title: "Admin", group: "Operate", icon: "user", permissions: ["ADMIN", "AUDIT"], styles: [] },
  entities: { title: "Entity", permissions: ["DECISIONS"] },
  search: { title: "Search", permissions: ["DECISIONS"], styles: [] },
  account: { title: "Your account", styles: [] },
  login: { title: "Log in" },
};

export const routeUrl = (name) => (name === "overview" ? "/console/" : `/console/${name}`);
export const isPermitted = (name) => ROUTES[name].permissions?.some(hasPermission) ?? true;

const styleSheets = new Map();

function loadStyleSheet(name) {
  const href = `/console/pages/${name}/style.css`;
  const load = (onload, onerror) =>
    document.head.append(
      Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload, onerror }),
    );
  if (!styleSheets.has(name)) styleSheets.set(name, new Promise(load));
  return styleSheets.get(name);
}

/** Loads a page's style sheets and returns its module. */
export async function loadPage(name) {
  const { styles = [name] } = ROUTES[name];
  const [module] = await Promise.all([import(`../pages/${name}/index.js`), ...styles.map(loadStyleSheet)]);
  return module;
}
