// The newest decisions of the live page, with what filters them.

import { h } from "./dom.js";
import { GROUPS, ROWS_MAX, keyOf } from "./feed.js";
import { count, time } from "./format.js";
import * as links from "./links.js";
import { actions, badge, groundsOf, scoreText } from "./outcomes.js";
import { loading, section, table } from "./parts.js";

export function decisionList({ filter, feed, rows, totals }) {
  const title = GROUPS[filter.show || "refused"]?.label ?? filter.show;
  return section(
    "decided",
    `${title}, newest first`,
    newer(feed.rows, rows),
    filters(filter, totals),
    content(rows, filter),
    rows?.length >= ROWS_MAX && h("p.hint", `The newest ${ROWS_MAX} are shown; an id finds any other.`),
  );
}

/** How many came while the shown ones stand still. */
function newer(newest, shown) {
  if (!shown?.length) return null;
  const place = newest.findIndex((row) => keyOf(row) === keyOf(shown[0]));
  const number = place < 0 ? newest.length : place;
  return number > 0 && h("p.newer", `${count(number)} newer wait while you are among these.`);
}

/** A form without a button: main.js goes to its address as soon as something is chosen. */
function filters(filter, { policies }) {
  const ofPolicy = policies.filter((policy) => !filter.policy || policy.policy === filter.policy);
  const rules = new Set(ofPolicy.flatMap((policy) => policy.rules.map((rule) => rule.name)));
  const same = (name) => [name, name];
  const groups = Object.entries(GROUPS).map(([value, { label }]) => [value, label]);
  const { about } = filter;
  const all = { href: links.live({ ...filter, about: "" }), "aria-label": `About ${about}: show all again` };
  return h(
    "form.filters",
    { action: "/console/", "data-filters": true },
    select("show", "Decision", filter, [...groups, ...actions().map(same)]),
    select("policy", "Policy", filter, [["", "any"], ...policies.map(({ policy }) => same(policy))]),
    select("rule", "Rule", filter, [["", "any"], ...[...rules].map(same)]),
    about && [
      h("input", { type: "hidden", name: "about", value: about }),
      h("a.chosen", all, "about ", h("b", about), " ×"),
    ],
  );
}

function select(name, label, filter, options) {
  const chosen = filter[name] || options[0][0];
  const isKnown = options.some(([value]) => value === chosen);
  const all = isKnown ? options : [...options, [chosen, chosen]];
  const option = ([value, text]) => h("option", { value, selected: value === chosen }, text);
  return h("label", label, " ", h("select", { name }, all.map(option)));
}

function content(rows, filter) {
  if (!rows) return loading();
  if (rows.length > 0) {
    return table(
      ["Time", "Event", "About", "Decision", "Why"],
      rows.map((row) => line(row, filter)),
    );
  }
  const isFiltered = Object.values(filter).some(Boolean);
  const all = h("a", { href: links.live({ show: "all" }) }, "Show all decisions");
  return h("p.empty", isFiltered ? "No recent decision is like that. " : "Nothing was refused lately. ", all);
}

function line(row, filter) {
  const rules = row.rules.map((name) => [links.rule(name, { ...filter, show: "all" }), " "]);
  return h(
    "tr",
    { "data-key": keyOf(row) },
    h("td", links.toDecision(row.id, time(row.at), { tabindex: -1 })),
    h("td", links.toDecision(row.id, links.nameOf(row), { "data-row": true })),
    h("td", links.about(row.about)),
    h(
      "td",
      badge(row.action, row.outcome),
      row.score !== null && h("span.score", { title: "score" }, scoreText(row.score)),
    ),
    h("td", groundsOf(row).join(" · "), " ", h("span.rules", rules)),
  );
}
