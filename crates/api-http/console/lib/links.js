// URLs of the console's pages. components/links.js renders them.

import { withQuery } from "./http.js";

/** Builds a console URL from unescaped path segments, omitting empty parameters. */
export const consoleUrl = (segments, parameters) =>
  withQuery(`/console/${segments.map(encodeURIComponent).join("/")}`, parameters);

/** Returns a decision's URL. `number` selects among decisions that share the ID, starting at 1. */
export const decisionUrl = (id, number) => consoleUrl(["decisions", id], { number });
export const decisionsUrl = (filter) => consoleUrl(["decisions"], filter);
/** Returns an entity's URL. Browsers remove `.` and `..` from a path, so those keys go in the query. */
export const entityUrl = (key, kind) =>
  /^\.\.?$/.test(key) ? consoleUrl(["entities"], { kind, key }) : consoleUrl(["entities", key], { kind });
export const caseUrl = (id) => consoleUrl(["cases", id]);
export const ruleUrl = (pack, rule) => consoleUrl(["rules", pack], { rule });
export const listUrl = (name) => consoleUrl(["lists"], { list: name });

/** Returns whether the server masked a personal value. Masked values cannot be looked up. */
export const isMasked = (value) => String(value).startsWith("****");
