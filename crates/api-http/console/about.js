// One card, account or device. The answer comes first: when it was last refused, and why. Then come the rules
// with the events that they counted, what was not the reason, and all that happened to it, a page at a time.

import { address } from "./casework.js";
import { h } from "./dom.js";
import { clock, count, time, value } from "./format.js";
import { tally } from "./history.js";
import { decisionThat, histories, orNothing } from "./http.js";
import * as links from "./links.js";
import { badge, groundsOf, remember, scoreText } from "./outcomes.js";
import { section } from "./parts.js";
import { may } from "./session.js";
import { timeLine } from "./time_line.js";
import { because, findings } from "./why.js";
import { WorkPage, joined, tabs, wideTable } from "./work_page.js";

const REFUSALS = "reject,block";
const EVENTS_SHOWN = 25;

/** So many values of each event have room beside its decision. */
const VALUES_MAX = 5;

export function about(element, url) {
  const [kind, ...rest] = links.idOf(url).split("/");
  const wanted = { ...Object.fromEntries(url.searchParams), kind, key: rest.join("/") };
  const state = { ...wanted, name: `${kind.charAt(0).toUpperCase()}${kind.slice(1)} ${wanted.key}` };
  const page = new WorkPage(element, state.name, () => view(page, state));
  page.on("click", ({ target }) => {
    if (!target.closest("#all-rules")) return;
    state.showsAll = true;
    page.show();
  });
  page.read(
    () => read(wanted),
    (found) => Object.assign(state, found),
  );
  return page.stop;
}

/** Of several policies that know the key, the one that has last refused it is shown first. */
async function read({ kind, key, policy, before, show }) {
  if (!key) return {};
  const [all, refusals] = await Promise.all([
    histories(key, { kind, limit: 1 }),
    histories(key, { kind, limit: 1, outcome: REFUSALS }),
  ]);
  const newest = (some) => some.filter(({ events }) => events.length > 0).sort(byNewest)[0];
  const latest = all.find((one) => one.policy === policy) ?? newest(refusals) ?? newest(all) ?? all[0];
  if (!latest) return {};
  const refusal = refusals.find((one) => one.policy === latest.policy);
  const [held] = refusal?.events[0]
    ? []
    : await histories(key, { kind, policy: latest.policy, limit: 1, outcome: "review" });
  const telling = refusal?.events[0] ?? held?.events[0];
  const id = telling?.id;
  const outcome = show === "refused" ? REFUSALS : null;
  const [[history], decision] = await Promise.all([
    histories(key, { kind, policy: latest.policy, before, outcome, limit: EVENTS_SHOWN }),
    id && decisionThat(id, (one) => String(one.about[kind]) === key).catch(orNothing),
  ]);
  const events = history?.events ?? [];
  remember([...events, ...(decision?.history ?? [])].filter((event) => event.outcome));
  return {
    policies: all.map((one) => one.policy),
    latest,
    telling,
    searchedTo: refusal?.before,
    decision,
    events,
    next: history?.before,
  };
}

const byNewest = (one, other) => (one.events[0].at < other.events[0].at ? 1 : -1);

function view(page, state) {
  const { kind, key, name, latest, decision, policies, before } = state;
  if (!latest) {
    const find = h("a", { href: address(["find"], { for: key }) }, `Look for ${key} everywhere`);
    return [
      h("h1", `${name} is not known.`),
      h("p", "No policy in force has a row or an event of it that you may look up. ", find, "."),
    ];
  }
  const ofPolicy = (policy) => [policy, address(["about", kind, key], { policy }), policy === latest.policy];
  return [
    h("h1", answer(state)),
    facts(state, page.readAt),
    policies.length > 1 && tabs("Policies", policies.map(ofPolicy)),
    page.messages(),
    decision && !before && findings(decision, state.showsAll),
    past(state),
    latest.row && !latest.description && row(name, latest.row),
  ];
}

function answer({ name, latest, telling: event, searchedTo, decision }) {
  if (event) {
    const when = links.toDecision(event.id, time(event.at));
    const what = event.what && ` (${event.what})`;
    const verb = event.outcome === "review" ? "held for review" : "refused";
    return [`${name} was last ${verb} at `, when, what, decision ? `: ${because(decision)}.` : "."];
  }
  if (latest.events.length === 0) return `${name} has no events yet.`;
  const [newest] = latest.events;
  if (!newest.action && !newest.what) return `The events of ${name} do not say what was decided.`;
  if (searchedTo) return [`${name} was not refused since `, time(searchedTo), "."];
  return `${name} was not refused in any event that is kept.`;
}

function facts({ key, latest, decision }, readAt) {
  const holder = { href: address(["lists", "ledgers"], { holder: key }) };
  const held = Object.entries(latest.ledgers).filter(([, points]) => points !== 0);
  const ledger = ([name, points]) => [
    may("REVIEW") ? h("a", holder, name) : name,
    " ",
    h("b", count(points)),
  ];
  const ofPolicy = { href: links.live({ show: "all", policy: latest.policy }) };
  return h(
    "div.facts",
    latest.description && h("p", h("b", latest.description)),
    held.length > 0 && h("p", joined(held.map(ledger))),
    h(
      "p",
      "policy ",
      h("a", ofPolicy, latest.policy),
      decision && [", ruleset ", h("code", decision.ruleset)],
    ),
    h("p", h("a", { href: links.live({ show: "all", about: key }) }, "Watch it live")),
    h("p.as-of", `as of ${clock(readAt)}`),
  );
}

function past(state) {
  const { kind, key, latest, decision, events, before, show, next } = state;
  const at = (more) => address(["about", kind, key], { policy: latest.policy, show, ...more });
  const dots = events
    .filter((event) => event.id)
    .map((event) => ({ ...event, isThis: event.id === decision?.id }));
  const shown = tally(events);
  return section(
    "past",
    before ? ["Before ", time(before), `: ${shown}`] : `Newest first: ${shown}`,
    tabs("Events", [
      ["All events", at({ show: null }), show !== "refused"],
      ["Only refusals", at({ show: "refused" }), show === "refused"],
    ]),
    dots.length > 1 && timeLine(dots),
    events.length > 0 ? eventTable(state) : h("p.empty", next ? "None among these." : "There is none."),
    h(
      "p.buttons",
      before && h("a", { href: at() }, "Newest events"),
      next && h("a", { href: at({ before: next }), "aria-keyshortcuts": "n" }, "Older events"),
    ),
  );
}

function eventTable({ key, events, decision }) {
  const isSaid = ({ id, at, action, score }, one) =>
    [key, id, at, action, score].map(String).includes(String(one));
  const tells = (name) =>
    events.some((event) => event.values[name] !== null && !isSaid(event, event.values[name]));
  const names = Object.keys(events[0].values).filter(tells).slice(0, VALUES_MAX);
  const line = ({ id, at, action, outcome, score, values, ...told }) =>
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
      h("td", groundsOf(told).join(" · ")),
    );
  const titles = names.map((name) => name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " "));
  return wideTable("Events", ["Time", ...titles, "Decision", "Why"], events.map(line));
}

function row(name, values) {
  const line = ([column, known]) => h("div", h("dt", column), h("dd", value(known)));
  return section("values", `${name} as it is now`, h("dl", Object.entries(values).map(line)));
}
