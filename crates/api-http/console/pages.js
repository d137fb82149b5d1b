// The route table. Each page is loaded on demand from `NAME.js`, which exports `NAME(element, url, open)`.
// That function renders into the element and returns a cleanup function.

const RULES_STYLES = ["rules.css"];
const NODE_STYLES = [...RULES_STYLES, "node.css"];

/**
 * Pages by route name. The user must have at least one permission in `needs`. `tab` is the optional
 * navigation label, and `styles` lists additional style sheets.
 */
export const PAGES = {
  __proto__: null,
  live: { title: "Live", tab: "Live", needs: ["DECISIONS"] },
  review: { title: "Review", tab: "Review", needs: ["REVIEW"], styles: RULES_STYLES },
  rules: { title: "Rules", tab: "Rules", needs: ["RULES"], styles: RULES_STYLES },
  lists: { title: "Lists and tags", tab: "Lists", needs: ["REVIEW"], styles: RULES_STYLES },
  streams: { title: "Streams and exports", tab: "Streams", needs: ["STREAMREAD"], styles: NODE_STYLES },
  sql: { title: "SQL", tab: "SQL", needs: ["SQLREAD"], styles: NODE_STYLES },
  cluster: { title: "Cluster", tab: "Cluster", needs: ["MONITOR"], styles: NODE_STYLES },
  admin: { title: "Admin", tab: "Admin", needs: ["ADMIN", "AUDIT"], styles: NODE_STYLES },
  start: { title: "Quickstart", tab: "Try it", needs: ["ALLPROC"], styles: NODE_STYLES },
  find: { title: "Search", needs: ["DECISIONS"] },
  why: { title: "Decision", needs: ["DECISIONS"] },
  about: { title: "History", needs: ["DECISIONS"], styles: NODE_STYLES },
  account: { title: "Your account", needs: [], styles: NODE_STYLES },
  login: { title: "Log in", needs: [], styles: NODE_STYLES },
};

export const nameOf = (url) => url.pathname.split("/")[2] || "live";
export const addressOf = (name) => (name === "live" ? "/console/" : `/console/${name}`);

const sheets = new Map();

function sheet(file) {
  const load = (resolve, reject) => {
    const link = Object.assign(document.createElement("link"), {
      rel: "stylesheet",
      href: `/console/${file}`,
    });
    link.addEventListener("load", resolve);
    link.addEventListener("error", () => {
      sheets.delete(file);
      reject(new Error(`failed to load ${file}`));
    });
    document.head.append(link);
  };
  if (!sheets.has(file)) sheets.set(file, new Promise(load));
  return sheets.get(file);
}

/** Loads a page's module and style sheets, and returns its entry function. */
export async function load(name) {
  const { styles = [] } = PAGES[name];
  const [module] = await Promise.all([import(`./${name}.js`), ...styles.map(sheet)]);
  return module[name];
}
