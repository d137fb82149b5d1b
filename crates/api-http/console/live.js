// The live page: decision rates, recent declines, and rules whose hit count deviates from their baseline.

import { chart } from "./chart.js";
import { LOADING_AFTER_MS, loading, notice, section } from "./components.js";
import { decisionList } from "./decision_list.js";
import { h, patch } from "./dom.js";
import { Feed } from "./feed.js";
import { clock, number, percent, plural, time } from "./format.js";
import { Poll, summary } from "./http.js";
import * as links from "./links.js";
import { ruleHits } from "./rule_hits.js";
import { Samples } from "./samples.js";
import { hasPermission } from "./session.js";

/** Kept at module level so that the chart and totals survive navigation and filter changes. */
const samples = new Samples();
const last = { totals: null, readAt: null };

/** The events that reset the server's counters. */
const COUNTED_SINCE = "the last restart or deployment";

export function live(page, url) {
  const filter = links.filterOf(url);
  const feed = new Feed(filter);
  const state = {
    filter,
    feed,
    rows: null,
    failure: null,
    isPaused: false,
    hoverX: null,
  };
  const show = () => patch(page, view({ ...state, ...last }));
  const loadingTimer = setTimeout(show, LOADING_AFTER_MS);

  const read = async () => {
    const [totals] = await Promise.all([summary(), feed.read()]);
    samples.add(totals);
    Object.assign(last, { totals, readAt: Date.now() });
  };
  const onLoaded = (failure) => {
    clearTimeout(loadingTimer);
    state.failure = failure;
    // Freeze the rows while the table is hovered or has focus.
    const isHeld = state.rows?.length > 0 && page.querySelector(".decided tbody:is(:hover, :focus-within)");
    if (!isHeld) state.rows = feed.rows;
    show();
  };
  let poll = new Poll(read, onLoaded);

  const pause = () => {
    state.isPaused = !state.isPaused;
    if (state.isPaused) poll.stop();
    else poll = new Poll(read, onLoaded);
    show();
  };
  const onPointerMove = ({ target, clientX }) => {
    const plot = target.closest(".plot")?.getBoundingClientRect();
    const hoverX = plot ? (clientX - plot.left) / plot.width : null;
    if (hoverX === state.hoverX || !last.totals) return;
    state.hoverX = hoverX;
    show();
  };
  const listeners = new AbortController();
  const { signal } = listeners;
  page.addEventListener("click", ({ target }) => target.closest("#pause") && pause(), { signal });
  page.addEventListener("pointermove", onPointerMove, { signal });
  return () => {
    clearTimeout(loadingTimer);
    poll.stop();
    listeners.abort();
  };
}

function view(state) {
  const { totals, failure, readAt, feed } = state;
  if (!totals) return [h("h1", "Live"), failure ? notice(failure, null) : loading()];
  const rules = samples.rules();
  const top = [h("div.title", h("h1", headline(totals, rules, feed)), asOf(state)), notice(failure, readAt)];
  if (totals.decisions_total === 0 && !feed.hasDecisions) return [top, emptyState(totals)];
  return [
    top,
    stats(totals),
    chart(samples.rates(), samples.since(), samples.deployments(), state.hoverX),
    h("div.columns", decisionList(state), ruleHits(rules, samples.since())),
  ];
}

function headline(totals, rules, { hasDecisions }) {
  if (totals.decisions_total === 0) {
    return `No decisions since ${hasDecisions ? COUNTED_SINCE : "this node started"}`;
  }
  const distance = ({ hits, baseline }) => Math.abs(hits - baseline);
  const unusual = rules.filter((rule) => rule.deviation).sort((a, b) => distance(b) - distance(a));
  if (unusual.length > 0) {
    const others = plural(unusual.length - 1, "other anomaly", "other anomalies");
    const rest = unusual.length > 1 && ` (+${others})`;
    return [links.rule(unusual[0].name), " ", frequency(unusual[0]), rest];
  }
  if (samples.rate()?.decisions === 0) return "No decisions in the last few seconds";
  if (rules.some((rule) => rule.baseline > 0)) return "All rules are matching at their usual rates";
  return `${plural(totals.decisions_total, "decision")} since ${COUNTED_SINCE}`;
}

function frequency({ hits, baseline, deviation }) {
  if (hits === 0) return "has stopped matching";
  if (deviation === "fewer") return "is matching at less than half its usual rate";
  return baseline < 1
    ? "is matching far more often than usual"
    : `is matching at ${number(hits / baseline)} times its usual rate`;
}

/** Renders the empty state for a server that has no decisions. */
function emptyState({ policies }) {
  const call = ({ policy, procedure }) =>
    h("li", h("code", `POST /api/v1/procedures/${procedure}`), ` evaluates policy ${policy}`);
  const next =
    policies.length > 0
      ? [h("p", "Send an event to see its decision here."), h("ul", policies.map(call))]
      : h("p", "Deploy a policy to see its decisions here.");
  const all = h("a", { href: "/openapi.json" }, "The OpenAPI specification");
  const quickstart =
    hasPermission("ALLPROC") &&
    h("p", h("a", { href: "/console/start" }, "Try it"), " lets you send an event from your browser.");
  return section(
    "get-started",
    "Get started",
    quickstart,
    next,
    h("p", all, " lists all endpoints and their parameters."),
  );
}

function asOf({ isPaused, failure, totals }) {
  const json = { href: "/api/v1/decisions/summary", title: "View as JSON" };
  const button = { type: "button", id: "pause", "aria-keyshortcuts": "p" };
  return h(
    "p.as-of",
    h("span.dot", { class: !isPaused && !failure && "live", "aria-hidden": "true" }),
    isPaused ? "paused, as of " : "as of ",
    h("a", json, time(totals.as_of, clock)),
    h("button", button, isPaused ? "Resume" : "Pause"),
  );
}

function stats(totals) {
  const rate = samples.rate();
  const share = (value) => (rate?.decisions > 0 ? percent(value / rate.decisions) : "–");
  const isSlow = rate?.decisions > 0 && rate.decisions < 1;
  const decisions = isSlow ? rate.decisions * 60 : rate?.decisions;
  const all = [
    [rate ? number(decisions) : "–", isSlow ? "Decisions/min" : "Decisions/s", links.live({ show: "all" })],
    [share(rate?.declined), "Decline rate", links.live()],
    [share(rate?.review), "Review rate", links.live({ show: "review" })],
    [`${number(totals.latency_ms.p99)} ms`, "p99 latency", "/metrics"],
  ];
  const stat = ([value, name, href]) => h("li", h("a", { href }, h("strong", value), " ", name));
  return h("ul.figures", all.map(stat));
}
