// Which address is which page, and who may see it. A page is loaded when it is first opened: `NAME.js`,
// which exports `NAME(element, url, open)`. That shows the page in the element, and returns how to stop it.

const WORK = ["rules.css"];
const NODE = [...WORK, "node.css"];

/**
 * `needs` are permissions of which one is enough; `tab` is the page's name in the navigation, if it is
 * there; `styles` are style sheets that only some pages need.
 */
export const PAGES = {
  __proto__: null,
  live: { title: "Live", tab: "Live", needs: ["DECISIONS"] },
  review: { title: "Review", tab: "Review", needs: ["REVIEW"], styles: WORK },
  rules: { title: "Rules", tab: "Rules", needs: ["RULES"], styles: WORK },
  lists: { title: "Lists and tags", tab: "Lists", needs: ["REVIEW"], styles: WORK },
  streams: { title: "Streams and exports", tab: "Streams", needs: ["STREAMREAD"], styles: NODE },
  sql: { title: "SQL", tab: "SQL", needs: ["SQLREAD"], styles: NODE },
  cluster: { title: "Cluster", tab: "Cluster", needs: ["MONITOR"], styles: NODE },
  admin: { title: "Admin", tab: "Admin", needs: ["ADMIN", "AUDIT"], styles: NODE },
  start: { title: "First minute", tab: "Try it", needs: ["ALLPROC"], styles: NODE },
  find: { title: "Find", needs: ["DECISIONS"] },
  why: { title: "Why", needs: ["DECISIONS"] },
  about: { title: "History", needs: ["DECISIONS"], styles: NODE },
  account: { title: "Your account", needs: [], styles: NODE },
  login: { title: "Log in", needs: [], styles: NODE },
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
      reject(new Error(`${file} was not loaded`));
    });
    document.head.append(link);
  };
  if (!sheets.has(file)) sheets.set(file, new Promise(load));
  return sheets.get(file);
}

/** The function that shows a page, once its files are here. */
export async function load(name) {
  const { styles = [] } = PAGES[name];
  const [module] = await Promise.all([import(`./${name}.js`), ...styles.map(sheet)]);
  return module[name];
}
