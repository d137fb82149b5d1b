// Reads decisions and describes them in words.

import { apiPath, get } from "./http.js";

const OUTCOME_LABELS = {
  accept: "Accepted",
  review: "Held for review",
  reject: "Declined",
  block: "Blocked",
};

/** The `outcome` filter that selects all declines. */
export const DECLINED = "reject,block";

/** The score that the server reports when too few rules could be evaluated. */
const NO_SCORE = -1;
export const scoreText = (score) => (score === NO_SCORE ? "no score" : (score ?? "–"));

/** Returns a row key. The ID alone is not unique: customers can share event IDs, and IDs can be masked. */
export const decisionKey = ({ id, at }) => `${id} ${at}`;

/** Returns the event ID, the event description, or a shortened decision ID. */
export const decisionName = (decision) => decision.event ?? decision.what ?? shortId(decision.id);

/** Abbreviates a decision ID. Those of unflagged decisions start with their policy, and differ at the end. */
export const shortId = (id) => (id.includes(":") ? `…${id.slice(-8)}` : `${id.slice(0, 8)}…`);

/** Returns the reasons that support a decision, excluding those of overridden rules. */
export const reasonsOf = ({ grounds, reasons }) => grounds ?? reasons ?? [];

/** Returns the rule details. They are unavailable if the decision's ruleset can no longer be loaded. */
export const rulesOf = (decision) => (decision.unexplained ? [] : decision.rules);

/** Returns the matched rules of an explanation, by descending points. */
export function matchedRules(decision) {
  const matched = rulesOf(decision).filter((rule) => rule.hit);
  return matched.sort((a, b) => (b.points ?? 0) - (a.points ?? 0));
}

/** Joins a decision's reasons into one clause, starting all but the first in lowercase. */
export function reasonText(decision) {
  if (decision.imported || decision.outcome === "none") return "no rules were evaluated";
  const lowerFirst = (text) => (/^[A-Z][a-z ]/.test(text) ? text[0].toLowerCase() + text.slice(1) : text);
  const reasons = reasonsOf(decision);
  const all = reasons.length > 0 ? reasons : matchedRules(decision).map((rule) => rule.name);
  const when = decision.judged_otherwise ? " at the time" : "";
  const none = decision.muted ? "only ignored rules matched" : `no rule matched${when}`;
  return all.map((reason, index) => (index > 0 ? lowerFirst(reason) : reason)).join("; ") || none;
}

/** Returns the outcome and its reasons as one sentence. */
export const headline = (decision) =>
  `${OUTCOME_LABELS[decision.outcome] ?? (decision.action || "Imported")}: ${reasonText(decision)}.`;

/** Fetches an explanation. `number` or the decision time `at` selects among decisions that share the ID. */
export async function readDecision(id, { number, at } = {}) {
  const decision = { ...(await get(apiPath("decisions", id), { number })), requestedId: id };
  const index = decision.same_id?.findIndex((other) => other.at === at) ?? -1;
  return index < 0 || decision.at === at ? decision : readDecision(id, { number: index + 1 });
}

/** Fetches the search result for an explanation, which adds the label and the currency. */
export async function readSummary({ id, at, event_at, judged_again, about, pack, policy }) {
  const find = async (from, entity) => {
    const to = new Date(Date.parse(from) + 1).toISOString();
    const { decisions } = await get("/api/v1/decisions", { pack, policy, from, to, entity, limit: 500 });
    return decisions.find((other) => other.id === id && other.at === at) ?? null;
  };
  // A decision that is not stored is found by its entity and event time.
  return (await find(at)) ?? (judged_again === undefined ? null : find(event_at, Object.values(about)[0]));
}
