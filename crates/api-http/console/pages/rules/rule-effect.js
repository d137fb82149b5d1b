// The part of the rule form that determines what a matching rule does.

import { Select, TextField } from "../../components/index.js";
import { html } from "../../vendor/preact.js";

const PRECEDENCES = [
  ["", "Normal"],
  ["allow", "Override"],
  ["final", "Final"],
];

/** Returns the outcome of each action, and adds a standard action for an outcome that the policy lacks. */
function actionsOf({ scope }) {
  const actions = { ...scope?.actions };
  const lacks = (...outcomes) => !Object.values(actions).some((outcome) => outcomes.includes(outcome));
  if (lacks("accept")) actions.ALLOW = "accept";
  if (lacks("review")) actions.REVIEW = "review";
  if (lacks("reject", "block")) actions.DENY = "reject";
  return actions;
}

/** Returns the initial action, precedence and points of a new rule. */
export function defaultEffect(policy, { outcomes = ["review", "reject", "block"], precedence }) {
  if (policy.scheduled) return {};
  if (policy.scoring && !precedence) return { points: 25 };
  const find = (actions) =>
    outcomes.flatMap((outcome) =>
      Object.keys(actions)
        .sort()
        .filter((name) => actions[name] === outcome),
    )[0];
  const action = find(policy.scope?.actions ?? {}) ?? find(actionsOf(policy));
  return { action, precedence };
}

/** Returns the rule that a new rule precedes by default: the first one that would hide its action. */
export function defaultPosition(policy, { action, precedence }) {
  const actions = actionsOf(policy);
  if (actions[action] === "accept" && !precedence)
    return policy.rules.find(({ line }) => line)?.rule.name ?? "";
  const declines = ["reject", "block"].includes(actions[action]);
  const hides = ({ rule, line }) =>
    line && rule.action && (rule.when.trim() === "true" || (declines && actions[rule.action] === "review"));
  return (action && !precedence && policy.rules.find(hides)?.rule.name) || "";
}

function describe({ scoring, levels = {} }, { precedence }) {
  const overridden = scoring ? "the score" : "normal rules";
  if (precedence === "allow") return `The action replaces that of ${overridden}, even a stricter one.`;
  if (precedence === "final")
    return (
      `The action replaces that of ${overridden} and of overrides, even a stricter one. ` +
      "A final rule cannot be suppressed or demoted."
    );
  if (!scoring) return "Among normal rules, the first match determines the action.";
  const ranges = Object.entries(levels).map(([from, action]) => `${action} from ${from}`);
  return ranges.length > 0 && `The score determines the action: ${ranges.join(", ")}.`;
}

/** `decides` is false for delayed and scheduled rules, which have neither points nor precedence. */
export function RuleEffect({ policy, rule, decides, onChange, children }) {
  const [actions, scoring] = [actionsOf(policy), policy.scoring && decides];
  const withCurrent = (all, current) => [...new Set([...Object.keys(all), current])].filter(Boolean);
  const options = [["", scoring ? "Add points" : "None"], ...withCurrent(actions, rule.action)];
  const setAction = (action) => {
    if (!action) onChange({ action: null, precedence: null, points: scoring ? (rule.points ?? 25) : null });
    else if (!scoring) onChange({ action });
    else onChange({ action, precedence: actions[action] === "accept" ? "allow" : "final" });
  };
  const limits = policy.scope?.groups ?? {};
  const groups = withCurrent(limits, rule.group).map((name) => [
    name,
    name in limits ? `${name} (at most ${limits[name]} points)` : name,
  ]);
  return html`<div class="stack tight"><div class="rules-fields">
    <${Select} label="Action" options=${options} value=${rule.action ?? ""} onChange=${setAction} />
    ${
      decides &&
      rule.action &&
      html`<${Select} label="Precedence" options=${PRECEDENCES.slice(scoring ? 1 : 0)}
      value=${rule.precedence?.replace("plain", "") ?? ""}
      onChange=${(precedence) => onChange({ precedence })} />`
    }
    ${
      scoring &&
      html`<${TextField} label="Points" type="number" step="1" min="-100000" max="100000"
      value=${rule.points ?? ""} onChange=${(points) => onChange({ points })} />`
    }
    ${
      scoring &&
      groups.length > 0 &&
      html`<${Select} label="Group" options=${[["", "None"], ...groups]}
      value=${rule.group ?? ""} onChange=${(group) => onChange({ group })} />`
    }
    ${children}</div>
    ${decides && html`<p class="muted small">${describe(policy, rule)}</p>`}
  </div>`;
}
