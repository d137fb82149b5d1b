// Outcomes and colors of actions. Policies choose their own action names, such as `DECLINE`, and map each to
// one of four outcomes. The outcome determines an action's hue, and each action gets its own shade.

/** The number of `--OUTCOME-N` and `--series-N` colors in styles/base.css. */
const SHADES = 6;
const SERIES_COLORS = 8;

/** The known actions of each outcome, in order of shade. The most common name always has the first shade. */
const shades = {
  __proto__: null,
  accept: ["ALLOW"],
  review: ["REVIEW"],
  reject: ["DECLINE"],
  block: ["BLOCK"],
};
const outcomes = new Map();

/** Assigns shades to new `{ action, outcome }` pairs, alphabetically so that all users see the same ones. */
export function registerActions(actions) {
  for (const { action, outcome } of actions.toSorted((a, b) => a.action.localeCompare(b.action, "en"))) {
    outcomes.set(action, outcome);
    if (!shades[outcome]?.includes(action)) shades[outcome]?.push(action);
  }
}

export const outcomeOf = (action) => outcomes.get(action);
export const isDecline = (outcome) => outcome === "reject" || outcome === "block";

/** Returns whether a decision has a score. The server reports -1 if too few rules could be evaluated. */
export const isScore = (score) => typeof score === "number" && score !== -1;

export const outcomeColor = (outcome) => (outcome in shades ? `var(--${outcome}-0)` : "var(--neutral)");
export const seriesColor = (index) => `var(--series-${index % SERIES_COLORS})`;

/** Returns an action's CSS color. */
export function actionColor(action, outcome = outcomeOf(action)) {
  if (!action || !(outcome in shades)) return "var(--neutral)";
  if (!shades[outcome].includes(action)) registerActions([{ action, outcome }]);
  return `var(--${outcome}-${shades[outcome].indexOf(action) % SHADES})`;
}
