// What an action means. Policies name their actions as they like, `REJECT`, `BLOCK`, `DECLINE`; the server
// says with each decision which of four outcomes its action is, and the console remembers it.

import { h } from "./dom.js";

const MARKS = { accept: "✓", review: "◷", reject: "✕", block: "⊘" };
const known = new Map();

export const isRefusal = (outcome) => outcome === "reject" || outcome === "block";

export function remember(decisions) {
  for (const { action, outcome } of decisions) known.set(action, outcome);
}

export const outcomeOf = (action) => known.get(action);
export const actions = () => [...known.keys()].sort();

/** An action as it is shown everywhere: a mark, a word, a colour. */
export function badge(action, outcome = outcomeOf(action)) {
  const mark = MARKS[outcome];
  return h("span.badge", { class: outcome }, mark && h("span", { "aria-hidden": "true" }, mark), action);
}

/** The server tells -1 where too little was known for a score. */
export const NO_SCORE = -1;
export const isScore = (score) => score !== null && score !== NO_SCORE;
export const scoreText = (score) => (score === NO_SCORE ? "no score" : score);

/** What speaks for a decision: its reasons, without those of rules that have lost. */
export const groundsOf = ({ grounds, reasons }) => grounds ?? reasons ?? [];
