// The table of recent decisions on the live page, and its filters.

import { loading, section, table } from "./components.js";
import { h } from "./dom.js";
import { GROUPS, ROWS_MAX, keyOf } from "./feed.js";
import { count, time } from "./format.js";
import * as links from "./links.js";
import { actions, badge, groundsOf, scoreText } from "./outcomes.js";

export function decisionList({ filter, feed, rows, totals }) {
  const title = GROUPS[filter.show || "refused"]?.label ?? filter.show;
  return section(
    "decided",
    `${title}, newest first`,
    newCount(feed.rows, rows),
    filters(filter, totals),
    content(rows, filter),
    rows?.length >= ROWS_MAX &&
      h("p.hint", `Showing the latest ${ROWS_MAX}. Search by ID to find older decisions.`),
  );
}

/** Renders the number of decisions that arrived while the table was paused by hover or focus. */
function newCount(newest, visible) {
  if (!visible?.length) return null;
  const index = newest.findIndex((row) => keyOf(row) === keyOf(visible[0]));
  const number = index < 0 ? newest.length : index;
  return number > 0 && h("p.newer", `${count(number)} new (paused while you browse)`);
}

/** Renders the filter form. It has no submit button, because main.js navigates on every change. */
function filters(filter, { policies }) {
  const selected = policies.filter((policy) => !filter.policy || policy.policy === filter.policy);
  const rules = new Set(selected.flatMap((policy) => policy.rules.map((rule) => rule.name)));
  const toOption = (name) => [name, name];
  const groups = Object.entries(GROUPS).map(([value, { label }]) => [value, label]);
  const { about } = filter;
  const all = { href: links.live({ ...filter, about: "" }), "aria-label": `Entity ${about}: clear filter` };
  return h(
    "form.filters",
    { action: "/console/", "data-filters": true },
    select("show", "Decision", filter, [...groups, ...actions().map(toOption)]),
    select("policy", "Policy", filter, [["", "any"], ...policies.map(({ policy }) => toOption(policy))]),
    select("rule", "Rule", filter, [["", "any"], ...[...rules].map(toOption)]),
    about && [
      h("input", { type: "hidden", name: "about", value: about }),
      h("a.chosen", all, "entity ", h("b", about), " ×"),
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
      ["Time", "Event", "Entity", "Decision", "Reason"],
      rows.map((row) => line(row, filter)),
    );
  }
  const isFiltered = Object.values(filter).some(Boolean);
  const all = h("a", { href: links.live({ show: "all" }) }, "Show all decisions");
  return h("p.empty", isFiltered ? "No recent decisions match these filters. " : "No recent declines. ", all);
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
