// The rules of the live page: how often each hit lately, beside how often it usually does.

import { h } from "./dom.js";
import { clock, count, plural } from "./format.js";
import * as links from "./links.js";
import { section } from "./parts.js";

/** So many rules are shown, those with the most hits. */
const ROWS_MAX = 50;

const MARKS = { more: "▲", fewer: "▼" };

/** `since` is when counting began, in ms since 1970. */
export function ruleHits(rules, since) {
  const rows = rules.filter((rule) => rule.hits > 0 || rule.usual > 0).sort((a, b) => b.hits - a.hits);
  const rest = rules.length - Math.min(rows.length, ROWS_MAX);
  if (rows.length === 0) {
    return section(
      "hits",
      `Rules since ${clock(since)}`,
      h("p.hint", "Hits are counted while this page is open."),
    );
  }
  const head = h(
    "tr",
    h("th", { scope: "col" }, "Rule"),
    h("th.number", { scope: "col" }, "Hits"),
    h("th.number", { scope: "col", title: "By the rule's share of all decisions before" }, "Usual"),
  );
  return section(
    "hits",
    `Rules since ${clock(since)}`,
    h("table", h("thead", head), h("tbody", rows.slice(0, ROWS_MAX).map(line))),
    rest > 0 && h("p.hint", `${plural(rest, "other rule")} hit less or not at all.`),
  );
}

function line({ policy, name, hits, usual, deviation }) {
  const href = links.live({ show: "all", policy, rule: name });
  const mark = deviation && h("span.mark", { title: `${deviation} than usual` }, MARKS[deviation], " ");
  return h(
    "tr",
    { "data-key": `${policy} ${name}`, class: deviation },
    h("th", { scope: "row" }, h("a", { href }, name)),
    h("td.number", mark, count(hits)),
    h("td.number", usual === null ? "–" : count(usual)),
  );
}
