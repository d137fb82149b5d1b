// The entity page for a card, account or device: its most recent decline, the rules behind that decision, and
// its paginated event history.

import { consoleUrl } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { clock, count, time, value } from "./format.js";
import { tally } from "./history.js";
import { findDecision, histories, nullIfMissing } from "./http.js";
import * as links from "./links.js";
import { badge, cacheOutcomes, groundsOf, scoreText } from "./outcomes.js";
import { PageController, joined, tabs, wideTable } from "./page_controller.js";
import { hasPermission } from "./session.js";
import { timeline } from "./timeline.js";
import { reasonText, ruleResults } from "./why.js";

const DECLINE_OUTCOMES = "reject,block";
const EVENTS_SHOWN = 25;

/** Maximum number of event fields shown as table columns. */
const VALUES_MAX = 5;

export function about(element, url) {
  const [kind, ...rest] = links.idOf(url).split("/");
  const params = { ...Object.fromEntries(url.searchParams), kind, key: rest.join("/") };
  const state = { ...params, name: `${kind.charAt(0).toUpperCase()}${kind.slice(1)} ${params.key}` };
  const page = new PageController(element, state.name, () => view(page, state));
  page.on("click", ({ target }) => {
    if (!target.closest("#all-rules")) return;
    state.showsAll = true;
    page.show();
  });
  page.read(
    () => read(params),
    (found) => Object.assign(state, found),
  );
  return page.stop;
}

/** Loads the entity. If several policies track it, defaults to the one that declined it most recently. */
async function read({ kind, key, policy, before, show }) {
  if (!key) return {};
  const [all, declines] = await Promise.all([
    histories(key, { kind, limit: 1 }),
    histories(key, { kind, limit: 1, outcome: DECLINE_OUTCOMES }),
  ]);
  const newest = (candidates) => candidates.filter(({ events }) => events.length > 0).sort(byNewest)[0];
  const latest = all.find((item) => item.policy === policy) ?? newest(declines) ?? newest(all) ?? all[0];
  if (!latest) return {};
  const decline = declines.find((item) => item.policy === latest.policy);
  const [held] = decline?.events[0]
    ? []
    : await histories(key, { kind, policy: latest.policy, limit: 1, outcome: "review" });
  const highlight = decline?.events[0] ?? held?.events[0];
  const id = highlight?.id;
  const outcome = show === "refused" ? DECLINE_OUTCOMES : null;
  const [[history], decision] = await Promise.all([
    histories(key, { kind, policy: latest.policy, before, outcome, limit: EVENTS_SHOWN }),
    id && findDecision(id, (item) => String(item.about[kind]) === key).catch(nullIfMissing),
  ]);
  const events = history?.events ?? [];
  cacheOutcomes([...events, ...(decision?.history ?? [])].filter((event) => event.outcome));
  return {
    policies: all.map((item) => item.policy),
    latest,
    highlight,
    searchedTo: decline?.before,
    decision,
    events,
    next: history?.before,
  };
}

const byNewest = (item, other) => (item.events[0].at < other.events[0].at ? 1 : -1);

function view(page, state) {
  const { kind, key, name, latest, decision, policies, before } = state;
  if (!latest) {
    const find = h("a", { href: consoleUrl(["find"], { for: key }) }, `Search for ${key}`);
    return [
      h("h1", `${name} not found`),
      h("p", "No active policy has data for this entity that you can access. ", find, "."),
    ];
  }
  const policyLink = (policy) => [
    policy,
    consoleUrl(["about", kind, key], { policy }),
    policy === latest.policy,
  ];
  return [
    h("h1", headline(state)),
    metadata(state, page.readAt),
    policies.length > 1 && tabs("Policies", policies.map(policyLink)),
    page.messages(),
    decision && !before && ruleResults(decision, state.showsAll),
    historySection(state),
    latest.row && !latest.description && currentValues(name, latest.row),
  ];
}

function headline({ name, latest, highlight: event, searchedTo, decision }) {
  if (event) {
    const when = links.toDecision(event.id, time(event.at));
    const what = event.what && ` (${event.what})`;
    const verb = event.outcome === "review" ? "held for review" : "declined";
    return [`${name} was last ${verb} at `, when, what, decision ? `: ${reasonText(decision)}.` : "."];
  }
  if (latest.events.length === 0) return `${name} has no events yet.`;
  const [newest] = latest.events;
  if (!newest.action && !newest.what) return `No decisions are recorded in the events of ${name}.`;
  if (searchedTo) return [`${name} has not been declined since `, time(searchedTo), "."];
  return `${name} has no declines in its retained history.`;
}

function metadata({ key, latest, decision }, readAt) {
  const holder = { href: consoleUrl(["lists", "ledgers"], { holder: key }) };
  const held = Object.entries(latest.ledgers).filter(([, points]) => points !== 0);
  const ledger = ([name, points]) => [
    hasPermission("REVIEW") ? h("a", holder, name) : name,
    " ",
    h("b", count(points)),
  ];
  const policyLink = { href: links.live({ show: "all", policy: latest.policy }) };
  return h(
    "div.metadata",
    latest.description && h("p", h("b", latest.description)),
    held.length > 0 && h("p", joined(held.map(ledger))),
    h(
      "p",
      "policy ",
      h("a", policyLink, latest.policy),
      decision && [", ruleset ", h("code", decision.ruleset)],
    ),
    h("p", h("a", { href: links.live({ show: "all", about: key }) }, "View live decisions")),
    h("p.as-of", `as of ${clock(readAt)}`),
  );
}

function historySection(state) {
  const { kind, key, latest, decision, events, before, show, next } = state;
  const pageUrl = (more) => consoleUrl(["about", kind, key], { policy: latest.policy, show, ...more });
  const dots = events
    .filter((event) => event.id)
    .map((event) => ({ ...event, isCurrent: event.id === decision?.id }));
  const totals = tally(events);
  return section(
    "past",
    before ? ["Before ", time(before), `: ${totals}`] : `Recent activity: ${totals}`,
    tabs("Events", [
      ["All events", pageUrl({ show: null }), show !== "refused"],
      ["Declined only", pageUrl({ show: "refused" }), show === "refused"],
    ]),
    dots.length > 1 && timeline(dots),
    events.length > 0
      ? eventTable(state)
      : h("p.empty", next ? "No matching events on this page." : "No events."),
    h(
      "p.buttons",
      before && h("a", { href: pageUrl() }, "Newest events"),
      next && h("a", { href: pageUrl({ before: next }), "aria-keyshortcuts": "n" }, "Older events"),
    ),
  );
}

function eventTable({ key, events, decision }) {
  const isDuplicate = ({ id, at, action, score }, item) =>
    [key, id, at, action, score].map(String).includes(String(item));
  const isInformative = (name) =>
    events.some((event) => event.values[name] !== null && !isDuplicate(event, event.values[name]));
  const names = Object.keys(events[0].values).filter(isInformative).slice(0, VALUES_MAX);
  const line = ({ id, at, action, outcome, score, values, ...fields }) =>
    h(
      "tr",
      { "aria-current": id !== null && id === decision?.id && "true" },
      h("td", links.toDecision(id, time(at), { "data-row": true })),
      names.map((name) => h("td", values[name] === null ? "–" : value(values[name]))),
      h(
        "td.decision",
        action ? badge(action, outcome) : "–",
        score !== null && h("span.score", scoreText(score)),
      ),
      h("td", groundsOf(fields).join(" · ")),
    );
  const titles = names.map((name) => name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " "));
  return wideTable("Events", ["Time", ...titles, "Decision", "Reason"], events.map(line));
}

function currentValues(name, values) {
  const line = ([column, content]) => h("div", h("dt", column), h("dd", value(content)));
  return section("values", `${name}: current values`, h("dl", Object.entries(values).map(line)));
}
