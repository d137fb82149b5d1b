// The decision page: the outcome and its reasons, the matched and unmatched rules with their inputs, and the
// entity's history.

import { LOADING_AFTER_MS, copy, loading, notice, section, table } from "./components.js";
import { h, patch } from "./dom.js";
import { number, plural, time, value } from "./format.js";
import { eventsInWindow, history } from "./history.js";
import { decision as readDecision, decisions, loadWithRetry, summary } from "./http.js";
import * as links from "./links.js";
import { NO_SCORE, badge, cacheOutcomes, groundsOf, isScore } from "./outcomes.js";

/** Number of unmatched rules shown before the user expands the list. */
const RULES_SHOWN = 20;
const EVENTS_SHOWN = 12;

/** The event time is shown only if it differs from the decision time by at least this much. */
const LATE_MS = 60_000;

const CONTRIBUTION_METHODS = {
  tree_shap: "TreeSHAP values, in units of the trees' raw output, such as log-odds.",
  sampled_shapley: "Estimated Shapley values relative to the model's sample rows, in units of the score.",
  tree_path: "Approximated from the decision paths, in units of the trees' raw output, such as log-odds.",
};

const OUTCOME_LABELS = {
  accept: "Accepted",
  review: "Held for review",
  reject: "Declined",
  block: "Blocked",
};

export function why(page, url) {
  const id = links.idOf(url);
  const state = { id, decision: null, failure: null, policy: null, showsAll: false, isCopied: false };
  const show = () => patch(page, view(state));
  const loadingTimer = setTimeout(show, LOADING_AFTER_MS);
  const onLoaded = (found) => {
    clearTimeout(loadingTimer);
    Object.assign(state, found);
    show();
  };
  const stop = loadWithRetry(
    () => read(id, url.searchParams.get("number")),
    onLoaded,
    (failure) => onLoaded({ failure }),
  );

  const click = async ({ target }) => {
    if (target.closest("#all-rules")) state.showsAll = true;
    else if (target.closest("#copy")) state.isCopied = await copy(url.href);
    else return;
    show();
  };
  const listeners = new AbortController();
  page.addEventListener("click", click, { signal: listeners.signal });
  return () => {
    clearTimeout(loadingTimer);
    stop();
    listeners.abort();
  };
}

/** Fetches the decision and its current policy. Other decisions for the entity map actions to outcomes. */
async function read(id, ordinal) {
  const decision = await readDecision(id, ordinal);
  const [entity] = Object.values(decision.about ?? {});
  const others = entity && !decision.what ? decisions({ about: entity }) : { decisions: [] };
  // These requests are optional, so failures are ignored instead of retried.
  const [totals, found] = await Promise.allSettled([summary(), others]);
  cacheOutcomes([...(found.value?.decisions ?? []), decision]);
  const isSamePolicy = ({ pack, policy }) => pack === decision.pack && policy === decision.policy;
  return { decision, policy: totals.value?.policies.find(isSamePolicy) };
}

function view(state) {
  const { id, decision, failure } = state;
  if (decision) return details(state, decision);
  if (failure?.kind === "missing") {
    const about = h("a", { href: links.live({ show: "all", about: id }) }, `decisions for ${id}`);
    return [
      h("h1", `Decision ${id} not found`),
      h("p", "It may be older than the retention period. If this is a card or account ID, see ", about, "."),
    ];
  }
  return [h("h1", `Decision ${id}`), failure ? notice(failure, null) : loading()];
}

function details(state, decision) {
  const hits = hitsOf(decision);
  return [
    h("h1", headline(decision, hits)),
    metadata(state, decision),
    sameIdList(state.id, decision),
    ruleResults(decision, state.showsAll),
    eventData(decision.values),
    history(decision, hits),
  ];
}

/** Lists the decisions that share this ID, since the user may want one other than the strictest. */
function sameIdList(id, { same_id: all, at }) {
  const describe = (other, index) => [
    other.at === at ? "this decision" : h("a", { href: links.why(id, index + 1) }, time(other.at)),
    " ",
    badge(other.action, other.outcome),
    ` policy ${other.policy}, `,
    links.about(other.about),
  ];
  const line = (other, index) => h("li", h("p", describe(other, index)));
  return all && section("same-id", `${all.length} decisions share this ID`, h("ol", all.map(line)));
}

/** Returns the rule details. They are unavailable if the decision's ruleset can no longer be loaded. */
const rulesOf = (decision) => (decision.unexplained ? [] : decision.rules);

function hitsOf(decision) {
  const hits = rulesOf(decision).filter((rule) => rule.hit);
  return hits.sort((a, b) => (b.points ?? 0) - (a.points ?? 0));
}

/** Renders the matched, unevaluated and unmatched rules, with any notices about the decision. */
export function ruleResults(decision, showsAll) {
  const reasons = hitsOf(decision).map((rule) => matchedRule(rule, decision));
  const { muted = [] } = decision;
  const others = rulesOf(decision).filter((rule) => rule.hit === false && !muted.includes(rule.name));
  const unknown = rulesOf(decision).filter((rule) => rule.hit === null);
  const { passed = [], remarks = [], judged_again, judged_otherwise } = decision;
  const check = (text) => h("li.holds-true", h("span.mark", { "aria-hidden": "true" }, "✓ "), text);
  const cleared = [
    passed.length > 0 && h("ul.passed", passed.map(check)),
    others.length > 0 && list(others, showsAll),
  ];
  const reevaluatedHint =
    "Only the outcome of this event was stored. It was re-evaluated with the active rules to explain it.";
  return [
    decision.unexplained && h("p.notice", `Rule details are no longer available: ${decision.unexplained}.`),
    judged_otherwise &&
      h("p.notice", "The active rules give a different result for this event, as shown below."),
    muted.length > 0 && h("p.notice", `Ignored (suppressed or demoted): ${muted.join(", ")}.`),
    remarks.map((remark) => h("p.notice", remark)),
    reasons.length > 0 &&
      section("reasons", "Matched rules", h("ol", reasons), judged_again && h("p.hint", reevaluatedHint)),
    unknown.length > 0 && section("unknown", "Not evaluated (missing data)", list(unknown, true)),
    cleared.some(Boolean) && section("others", "Passed checks", cleared),
    decision.models?.length > 0 && section("models", "Models", decision.models.map(modelScore)),
    decision.features && featureValues(decision.features),
  ];
}

/** Renders a model's score and the inputs that contributed most to it. */
function modelScore({ name, score, contributions, method }) {
  const known = (seen) => value(seen === "?" ? null : seen);
  const row = ({ input, value: seen, contribution }) =>
    h(
      "tr",
      h("th", { scope: "row" }, h("code", input)),
      h("td", known(seen)),
      h("td", `${contribution > 0 ? "+" : ""}${contribution.toFixed(6)}`),
    );
  return h(
    "div",
    h("h3", `${name}: score `, known(score)),
    contributions?.length > 0 && [
      table(["Input", "Value", "Contribution"], contributions.map(row)),
      h("p.hint", CONTRIBUTION_METHODS[method]),
    ],
  );
}

function featureValues(features) {
  const row = ([name, seen]) => h("tr", h("td", h("code", name)), h("td", value(seen)));
  return section("features", "Features", table(["Feature", "Value"], Object.entries(features).map(row)));
}

/** Returns the outcome and its reasons as one sentence. */
export function headline(decision, hits) {
  return `${OUTCOME_LABELS[decision.outcome] ?? decision.action}: ${reasonText(decision, hits)}.`;
}

/** Joins a decision's reasons into one clause, starting all but the first in lowercase. */
export function reasonText(decision, hits = hitsOf(decision)) {
  const lowerFirst = (reason) =>
    /^[A-Z][a-z ]/.test(reason) ? reason[0].toLowerCase() + reason.slice(1) : reason;
  const grounds = groundsOf(decision);
  const all = grounds.length > 0 ? grounds : hits.map((rule) => rule.name);
  const when = decision.judged_otherwise ? " at the time" : "";
  const none = decision.muted ? "only ignored rules matched" : `no rule matched${when}`;
  return all.map((reason, index) => (index > 0 ? lowerFirst(reason) : reason)).join("; ") || none;
}

function metadata({ policy, isCopied }, decision) {
  const { id, event, what, about, at, score, level, coverage, ruleset } = decision;
  const policyLink = { href: links.live({ show: "all", policy: decision.policy }) };
  const entities = links.keysOf(about).map(([kind, name]) => [`, ${kind} `, links.about({ [kind]: name })]);
  const json = { href: `/api/v1/decisions/${encodeURIComponent(id)}`, title: "View as JSON" };
  return h(
    "div.metadata",
    h(
      "p",
      badge(decision.action, decision.outcome),
      score === NO_SCORE && " no score",
      isScore(score) && [" score ", h("b", score), level && `, ${level}`],
      coverage < 100 && `, ${number(coverage)}% of rules evaluated`,
    ),
    h(
      "p",
      !what && (event ? "event " : "decision "),
      h("b", event ?? what ?? id),
      entities,
      ", ",
      h("a", json, time(at)),
      late(decision),
    ),
    h(
      "p",
      "policy ",
      h("a", policyLink, decision.policy),
      ", ruleset ",
      h("a", policyLink, h("code", ruleset)),
      policy && !what && (policy.ruleset === ruleset ? " (active)" : " (superseded)"),
    ),
    h("button", { type: "button", id: "copy", "aria-keyshortcuts": "c" }, isCopied ? "Copied" : "Copy link"),
  );
}

/** Renders the event time of a late event, because rules are evaluated as of that time. */
function late({ at, event_at }) {
  const isLate = event_at && Math.abs(Date.parse(at) - Date.parse(event_at)) >= LATE_MS;
  return isLate && [", event time ", time(event_at)];
}

/** Renders a matched rule: its description, condition, input values and the events in its window. */
export function matchedRule(rule, decision) {
  const { name, points, advise } = rule;
  return h(
    "li",
    h(
      "div",
      h(
        "h3",
        rule.reason || name,
        points ? h("span.points", points > 0 ? ` +${points}` : ` ${points}`) : null,
      ),
      h("p", "rule ", links.rule(name, { show: "all" })),
      advise && h("p", "advice: ", advise),
    ),
    h("div", parts(rule), events(eventsInWindow(rule, decision))),
  );
}

function events(all) {
  if (all.length === 0) return null;
  const event = ({ id, at, action, outcome, what }) =>
    h("li", links.toDecision(id, time(at)), " ", what && `${what} `, action && badge(action, outcome));
  // A count would be misleading: the rule may filter these events, the history is truncated, and rows can
  // arrive late or expire.
  return [
    h("p", "Recent events in this rule's window:"),
    h("ol.events", all.length > EVENTS_SHOWN && h("li", "…"), all.slice(-EVENTS_SHOWN).map(event)),
  ];
}

/** Renders each clause of a rule's condition with its result and input values. */
function parts({ parts, when, hit }) {
  const all = parts?.length > 0 ? parts : [{ text: when, holds: hit, seen: [] }];
  const marks = { true: ["✓", "true"], false: ["✕", "false"], null: ["?", "unknown"] };
  const observedValue = (text, [name, seen], index) => {
    // Do not repeat a computed expression, which already appears in the clause.
    const computed = text.startsWith("!") ? "operand of ! was " : "value was ";
    const prefix = name.includes("(") ? computed : `${name} was `;
    return [index > 0 && ", ", prefix, h("b", value(seen === "?" ? null : seen))];
  };
  const part = ({ text, holds, seen }) => {
    const [mark, word] = marks[holds];
    return h(
      `li.holds-${holds}`,
      h("span.mark", { role: "img", "aria-label": word }, mark),
      h("code", text),
      seen.length > 0 && h("span.seen", seen.map(observedValue.bind(null, text))),
    );
  };
  return h("ul.parts", all.map(part));
}

/** Renders a table of rules with their descriptions and evaluated conditions. */
function list(rules, showsAll) {
  const visible = showsAll ? rules : rules.slice(0, RULES_SHOWN);
  const rest = rules.length - visible.length;
  const line = (rule) =>
    h(
      "tr",
      h("th", { scope: "row" }, links.rule(rule.name, { show: "all" })),
      h("td", rule.reason),
      h("td", parts(rule)),
    );
  return [
    table(["Rule", "Description", "Condition"], visible.map(line)),
    rest > 0 && h("button", { type: "button", id: "all-rules" }, `Show ${plural(rest, "more rule")}`),
  ];
}

export function eventData(values) {
  const all = Object.entries(values ?? {});
  const line = ([name, content]) => h("div", h("dt", name), h("dd", value(content)));
  return all.length > 0 && section("values", "Event data", h("dl", all.map(line)));
}
