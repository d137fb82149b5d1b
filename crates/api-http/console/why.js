// One decision: why it was made. The answer comes first, then the rules that hit and what they saw, the
// events that counted, what was checked and was not the reason, and the history of whom it is about.

import { h, patch } from "./dom.js";
import { number, plural, time, value } from "./format.js";
import { counted, history } from "./history.js";
import { ask, decision as readDecision, decisions, summary } from "./http.js";
import * as links from "./links.js";
import { NO_SCORE, badge, groundsOf, isScore, remember } from "./outcomes.js";
import { LOADING_AFTER_MS, copy, loading, notice, section, table } from "./parts.js";

/** So many rules that did not hit are shown until somebody asks for all. */
const RULES_SHOWN = 20;
const EVENTS_SHOWN = 12;

/** A shorter way from the event to its decision is not worth a word. */
const LATE_MS = 60_000;

const WORDS = { accept: "Accepted", review: "Held for review", reject: "Refused", block: "Blocked" };

export function why(page, url) {
  const id = links.idOf(url);
  const state = { id, decision: null, failure: null, policy: null, showsAll: false, isCopied: false };
  const show = () => patch(page, view(state));
  const waiting = setTimeout(show, LOADING_AFTER_MS);
  const hasRead = (found) => {
    clearTimeout(waiting);
    Object.assign(state, found);
    show();
  };
  const stop = ask(
    () => read(id, url.searchParams.get("number")),
    hasRead,
    (failure) => hasRead({ failure }),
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
    clearTimeout(waiting);
    stop();
    listeners.abort();
  };
}

/**
 * The decision, with its policy of today. Other decisions about the same tell which outcome each action has.
 */
async function read(id, which) {
  const decision = await readDecision(id, which);
  const [entity] = Object.values(decision.about ?? {});
  const others = entity && !decision.what ? decisions({ about: entity }) : { decisions: [] };
  // The page is good without them, so it does not wait for a server that is busy.
  const [totals, found] = await Promise.allSettled([summary(), others]);
  remember([...(found.value?.decisions ?? []), decision]);
  const isIts = ({ pack, policy }) => pack === decision.pack && policy === decision.policy;
  return { decision, policy: totals.value?.policies.find(isIts) };
}

function view(state) {
  const { id, decision, failure } = state;
  if (decision) return whole(state, decision);
  if (failure?.kind === "missing") {
    const about = h("a", { href: links.live({ show: "all", about: id }) }, `decisions about ${id}`);
    return [
      h("h1", `No decision is known by ${id}.`),
      h(
        "p",
        "It may be older than what the server keeps. Or the id is somebody's: there may be ",
        about,
        ".",
      ),
    ];
  }
  return [h("h1", `Why ${id} was decided so`), failure ? notice(failure, null) : loading()];
}

function whole(state, decision) {
  const hits = hitsOf(decision);
  return [
    h("h1", sentence(decision, hits)),
    facts(state, decision),
    namesakes(state.id, decision),
    findings(decision, state.showsAll),
    known(decision.values),
    history(decision, hits),
  ];
}

/** Events of several customers may have one id, and whoever asks may mean another than the strictest. */
function namesakes(id, { same_id: all, at }) {
  const words = (other, index) => [
    other.at === at ? "this one" : h("a", { href: links.why(id, index + 1) }, time(other.at)),
    " ",
    badge(other.action, other.outcome),
    ` policy ${other.policy}, `,
    links.about(other.about),
  ];
  const line = (other, index) => h("li", h("p", words(other, index)));
  return all && section("namesakes", `${all.length} decisions have this id`, h("ol", all.map(line)));
}

/** Of a decision whose rules can't be read any more, only their names are left. */
const rulesOf = (decision) => (decision.unexplained ? [] : decision.rules);

function hitsOf(decision) {
  const hits = rulesOf(decision).filter((rule) => rule.hit);
  return hits.sort((a, b) => (b.points ?? 0) - (a.points ?? 0));
}

/** The rules that hit, and all that was not the reason. */
export function findings(decision, showsAll) {
  const reasons = hitsOf(decision).map((rule) => reason(rule, decision));
  const { muted = [] } = decision;
  const others = rulesOf(decision).filter((rule) => rule.hit === false && !muted.includes(rule.name));
  const unknown = rulesOf(decision).filter((rule) => rule.hit === null);
  const { passed = [], remarks = [], judged_again, judged_otherwise } = decision;
  const check = (text) => h("li.holds-true", h("span.mark", { "aria-hidden": "true" }, "✓ "), text);
  const cleared = [
    passed.length > 0 && h("ul.passed", passed.map(check)),
    others.length > 0 && list(others, showsAll),
  ];
  const again =
    "Only the outcome of such an event is kept. The rules in force now have judged it again to say why.";
  return [
    decision.unexplained && h("p.notice", `Its rules can't be shown any more: ${decision.unexplained}.`),
    judged_otherwise && h("p.notice", "The rules in force now judge it otherwise. Below is what they see."),
    muted.length > 0 && h("p.notice", `Suppressed or demoted, and so not counted: ${muted.join(", ")}.`),
    remarks.map((remark) => h("p.notice", remark)),
    reasons.length > 0 &&
      section("reasons", "The rules that hit", h("ol", reasons), judged_again && h("p.hint", again)),
    unknown.length > 0 && section("unknown", "Not judged, for something was missing", list(unknown, true)),
    cleared.some(Boolean) && section("others", "Checked, and not the reason", cleared),
  ];
}

/** The answer. */
export function sentence(decision, hits) {
  return `${WORDS[decision.outcome] ?? decision.action}: ${because(decision, hits)}.`;
}

/** Policies write their reasons as sentences of their own; here they are parts of one. */
export function because(decision, hits = hitsOf(decision)) {
  const inside = (reason) =>
    /^[A-Z][a-z ]/.test(reason) ? reason[0].toLowerCase() + reason.slice(1) : reason;
  const grounds = groundsOf(decision);
  const all = grounds.length > 0 ? grounds : hits.map((rule) => rule.name);
  const when = decision.judged_otherwise ? " then" : "";
  const none = decision.muted ? "no rule hit that counts" : `no rule hit${when}`;
  return all.map((reason, index) => (index > 0 ? inside(reason) : reason)).join("; ") || none;
}

function facts({ policy, isCopied }, decision) {
  const { id, event, what, about, at, score, level, coverage, ruleset } = decision;
  const ofPolicy = { href: links.live({ show: "all", policy: decision.policy }) };
  const entities = links.keysOf(about).map(([kind, name]) => [
    `, ${kind} `,
    links.about({ [kind]: name }),
  ]);
  const json = { href: `/api/v1/decisions/${encodeURIComponent(id)}`, title: "The same as JSON" };
  return h(
    "div.facts",
    h(
      "p",
      badge(decision.action, decision.outcome),
      score === NO_SCORE && " without a score",
      isScore(score) && [" score ", h("b", score), level && `, ${level}`],
      coverage < 100 && `, ${number(coverage)} % of the rules could be judged`,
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
      h("a", ofPolicy, decision.policy),
      ", ruleset ",
      h("a", ofPolicy, h("code", ruleset)),
      policy && !what && (policy.ruleset === ruleset ? ", still in force" : ", replaced since"),
    ),
    h("button", { type: "button", id: "copy", "aria-keyshortcuts": "c" }, isCopied ? "Copied" : "Copy link"),
  );
}

/** An event may come long after it happened, and is judged by its own time. */
function late({ at, event_at }) {
  const isLate = event_at && Math.abs(Date.parse(at) - Date.parse(event_at)) >= LATE_MS;
  return isLate && [", for what happened at ", time(event_at)];
}

/**
 * A rule that hit: its reason, what it says, the values that made it true, and the events in its window.
 */
export function reason(rule, decision) {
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
    h("div", parts(rule), events(counted(rule, decision))),
  );
}

function events(all) {
  if (all.length === 0) return null;
  const event = ({ id, at, action, outcome, what }) =>
    h(
      "li",
      links.toDecision(id, time(at)),
      " ",
      what && `${what} `,
      action && badge(action, outcome),
    );
  // No number is told: the rule may take only some of them, the history is cut, and rows come late or go.
  return [
    h("p", "The latest events in its window, before this one:"),
    h("ol.events", all.length > EVENTS_SHOWN && h("li", "…"), all.slice(-EVENTS_SHOWN).map(event)),
  ];
}

/** What a rule asks for, part by part: whether it was so, and what was seen. */
function parts({ parts, when, hit }) {
  const all = parts?.length > 0 ? parts : [{ text: when, holds: hit, seen: [] }];
  const marks = { true: ["✓", "true"], false: ["✕", "false"], null: ["?", "not known"] };
  const sight = (text, [name, seen], index) => {
    // What was computed stands in the text already.
    const computed = text.startsWith("!") ? "what follows the ! was " : "it was ";
    const what = name.includes("(") ? computed : `${name} was `;
    return [index > 0 && ", ", what, h("b", value(seen === "?" ? null : seen))];
  };
  const part = ({ text, holds, seen }) => {
    const [mark, word] = marks[holds];
    return h(
      `li.holds-${holds}`,
      h("span.mark", { role: "img", "aria-label": word }, mark),
      h("code", text),
      seen.length > 0 && h("span.seen", seen.map(sight.bind(null, text))),
    );
  };
  return h("ul.parts", all.map(part));
}

/** Rules in a line each: the name, the reason that they would have given, and what they saw. */
function list(rules, showsAll) {
  const shown = showsAll ? rules : rules.slice(0, RULES_SHOWN);
  const rest = rules.length - shown.length;
  const line = (rule) =>
    h(
      "tr",
      h("th", { scope: "row" }, links.rule(rule.name, { show: "all" })),
      h("td", rule.reason),
      h("td", parts(rule)),
    );
  return [
    table(["Rule", "Its reason, had it hit", "What it saw"], shown.map(line)),
    rest > 0 && h("button", { type: "button", id: "all-rules" }, `Show ${plural(rest, "more rule")}`),
  ];
}

export function known(values) {
  const all = Object.entries(values ?? {});
  const line = ([name, known]) => h("div", h("dt", name), h("dd", value(known)));
  return all.length > 0 && section("values", "What was known", h("dl", all.map(line)));
}
