// The live page's table of recent hit counts per rule, compared with their baselines.

import { section } from "./components.js";
import { h } from "./dom.js";
import { clock, count, plural } from "./format.js";
import * as links from "./links.js";

/** Maximum number of rules shown, in descending order of hits. */
const ROWS_MAX = 50;

const MARKS = { more: "▲", fewer: "▼" };

/** Renders the table. `since` is when counting began (Unix ms). */
export function ruleHits(rules, since) {
  const rows = rules.filter((rule) => rule.hits > 0 || rule.baseline > 0).sort((a, b) => b.hits - a.hits);
  const rest = rules.length - Math.min(rows.length, ROWS_MAX);
  if (rows.length === 0) {
    return section(
      "hits",
      `Rule hits since ${clock(since)}`,
      h("p.hint", "Hits are counted while this page is open."),
    );
  }
  const head = h(
    "tr",
    h("th", { scope: "col" }, "Rule"),
    h("th.number", { scope: "col" }, "Hits"),
    h(
      "th.number",
      { scope: "col", title: "Expected hits, based on the rule's earlier hit rate" },
      "Baseline",
    ),
  );
  return section(
    "hits",
    `Rule hits since ${clock(since)}`,
    h("table", h("thead", head), h("tbody", rows.slice(0, ROWS_MAX).map(line))),
    rest > 0 && h("p.hint", `${plural(rest, "other rule")} had fewer or no hits.`),
  );
}

function line({ policy, name, hits, baseline, deviation }) {
  const href = links.live({ show: "all", policy, rule: name });
  const mark = deviation && h("span.mark", { title: `${deviation} than usual` }, MARKS[deviation], " ");
  return h(
    "tr",
    { "data-key": `${policy} ${name}`, class: deviation },
    h("th", { scope: "row" }, h("a", { href }, name)),
    h("td.number", mark, count(hits)),
    h("td.number", baseline === null ? "–" : count(baseline)),
  );
}
