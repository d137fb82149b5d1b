// The live page: what is decided now, what was refused and why, and which rules hit more than they use to.

import { chart } from "./chart.js";
import { decisionList } from "./decision_list.js";
import { h, patch } from "./dom.js";
import { Feed } from "./feed.js";
import { clock, number, percent, plural, time } from "./format.js";
import { Poll, summary } from "./http.js";
import * as links from "./links.js";
import { LOADING_AFTER_MS, loading, notice, section } from "./parts.js";
import { Readings } from "./readings.js";
import { ruleHits } from "./rule_hits.js";
import { may } from "./session.js";

/**
 * They outlive the page: the chart is still there after a look at a decision, and all of it with another
 * filter.
 */
const readings = new Readings();
const last = { totals: null, readAt: null };

/** The server's totals begin anew with each of these. */
const COUNTED_SINCE = "the last start or deployment";

export function live(page, url) {
  const filter = links.filterOf(url);
  const feed = new Feed(filter);
  const state = {
    filter,
    feed,
    rows: null,
    failure: null,
    isPaused: false,
    pointed: null,
  };
  const show = () => patch(page, view({ ...state, ...last }));
  const waiting = setTimeout(show, LOADING_AFTER_MS);

  const read = async () => {
    const [totals] = await Promise.all([summary(), feed.read()]);
    readings.add(totals);
    Object.assign(last, { totals, readAt: Date.now() });
  };
  const hasRead = (failure) => {
    clearTimeout(waiting);
    state.failure = failure;
    // Rows stand still while somebody points at them, or is among them with the keyboard.
    const isHeld = state.rows?.length > 0 && page.querySelector(".decided tbody:is(:hover, :focus-within)");
    if (!isHeld) state.rows = feed.rows;
    show();
  };
  let poll = new Poll(read, hasRead);

  const pause = () => {
    state.isPaused = !state.isPaused;
    if (state.isPaused) poll.stop();
    else poll = new Poll(read, hasRead);
    show();
  };
  const point = ({ target, clientX }) => {
    const plot = target.closest(".plot")?.getBoundingClientRect();
    const pointed = plot ? (clientX - plot.left) / plot.width : null;
    if (pointed === state.pointed || !last.totals) return;
    state.pointed = pointed;
    show();
  };
  const listeners = new AbortController();
  const { signal } = listeners;
  page.addEventListener("click", ({ target }) => target.closest("#pause") && pause(), { signal });
  page.addEventListener("pointermove", point, { signal });
  return () => {
    clearTimeout(waiting);
    poll.stop();
    listeners.abort();
  };
}

function view(state) {
  const { totals, failure, readAt, feed } = state;
  if (!totals) return [h("h1", "Live"), failure ? notice(failure, null) : loading()];
  const rules = readings.rules();
  const top = [h("div.title", h("h1", answer(totals, rules, feed)), asOf(state)), notice(failure, readAt)];
  if (totals.decisions_total === 0 && !feed.isAnyKept) return [top, beginning(totals)];
  return [
    top,
    figures(totals),
    chart(readings.rates(), readings.since(), readings.deployments(), state.pointed),
    h("div.columns", decisionList(state), ruleHits(rules, readings.since())),
  ];
}

/** The page in one sentence. */
function answer(totals, rules, { isAnyKept }) {
  if (totals.decisions_total === 0) {
    return `Nobody has asked for a decision since ${isAnyKept ? COUNTED_SINCE : "this node started"}.`;
  }
  const distance = ({ hits, usual }) => Math.abs(hits - usual);
  const unusual = rules.filter((rule) => rule.deviation).sort((a, b) => distance(b) - distance(a));
  if (unusual.length > 0) {
    const others = plural(unusual.length - 1, "other rule is", "other rules are");
    const rest = unusual.length > 1 && `, and ${others} unusual`;
    return [links.rule(unusual[0].name), " ", frequency(unusual[0]), rest, "."];
  }
  if (readings.rate()?.decisions === 0) return "Nothing was decided in the last seconds.";
  if (rules.some((rule) => rule.usual > 0)) return "Every rule hits about as often as usual.";
  return `${plural(totals.decisions_total, "decision")} since ${COUNTED_SINCE}.`;
}

function frequency({ hits, usual, deviation }) {
  if (hits === 0) return "does not hit any more";
  if (deviation === "fewer") return "hits less than half as often as usual";
  return usual < 1
    ? "hits, which it hardly ever does"
    : `hits ${number(hits / usual)} times as often as usual`;
}

/** What to do on a server that has nothing to show. */
function beginning({ policies }) {
  const call = ({ policy, procedure }) =>
    h("li", h("code", `POST /api/v1/procedures/${procedure}`), ` decides by ${policy}`);
  const next =
    policies.length > 0
      ? [h("p", "Send an event; its decision is here a second later."), h("ul", policies.map(call))]
      : h("p", "A policy says what is refused, and why. What it decides appears here once it is deployed.");
  const all = h("a", { href: "/openapi.json" }, "The HTTP interface");
  const trial =
    may("ALLPROC") && h("p", h("a", { href: "/console/start" }, "Try it"), " has something decided at once.");
  return section(
    "beginning",
    "How to begin",
    trial,
    next,
    h("p", all, " lists all calls with their parameters."),
  );
}

function asOf({ isPaused, failure, totals }) {
  const json = { href: "/api/v1/decisions/summary", title: "The same as JSON" };
  const button = { type: "button", id: "pause", "aria-keyshortcuts": "p" };
  return h(
    "p.as-of",
    h("span.dot", { class: !isPaused && !failure && "live", "aria-hidden": "true" }),
    isPaused ? "paused, as of " : "as of ",
    h("a", json, time(totals.as_of, clock)),
    h("button", button, isPaused ? "Go on" : "Pause"),
  );
}

function figures(totals) {
  const rate = readings.rate();
  const share = (value) => (rate?.decisions > 0 ? percent(value / rate.decisions) : "–");
  const isSlow = rate?.decisions > 0 && rate.decisions < 1;
  const decisions = isSlow ? rate.decisions * 60 : rate?.decisions;
  const all = [
    [
      rate ? number(decisions) : "–",
      isSlow ? "decisions a minute" : "decisions a second",
      links.live({ show: "all" }),
    ],
    [share(rate?.refused), "refused", links.live()],
    [share(rate?.review), "to review", links.live({ show: "review" })],
    [`${number(totals.latency_ms.p99)} ms`, "at most, for 99 of 100", "/metrics"],
  ];
  const figure = ([value, name, href]) => h("li", h("a", { href }, h("strong", value), " ", name));
  return h("ul.figures", all.map(figure));
}
