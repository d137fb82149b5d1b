// Maps actions to outcomes. Policies choose their own action names, such as `DECLINE`. Each decision reports
// which of the four outcomes its action has, and this module caches that mapping.

import { h } from "./dom.js";

const ICONS = { accept: "✓", review: "◷", reject: "✕", block: "⊘" };
const outcomesByAction = new Map();

export const isDecline = (outcome) => outcome === "reject" || outcome === "block";

export function cacheOutcomes(decisions) {
  for (const { action, outcome } of decisions) if (action) outcomesByAction.set(action, outcome);
}

export const outcomeOf = (action) => outcomesByAction.get(action);
export const actions = () => [...outcomesByAction.keys()].sort();

/** Renders an action with the icon and color of its outcome. */
export function badge(action, outcome = outcomeOf(action)) {
  const mark = ICONS[outcome];
  const text = action === "" ? "Imported" : action;
  return h("span.badge", { class: outcome }, mark && h("span", { "aria-hidden": "true" }, mark), text);
}

/** The score that the server reports when too few rules could be evaluated. */
export const NO_SCORE = -1;
export const isScore = (score) => score !== null && score !== NO_SCORE;
export const scoreText = (score) => (score === NO_SCORE ? "no score" : score);

/** Returns the reasons that support a decision, excluding those of overridden rules. */
export const groundsOf = ({ grounds, reasons }) => grounds ?? reasons ?? [];
