// Inline displays of single values.

import { actionColor, outcomeOf } from "../lib/actions.js";
import { dateTime, relativeTime } from "../lib/format.js";
import { formatMoney } from "../lib/money.js";
import { findPolicy, usePolicies } from "../lib/policies.js";
import { html } from "../vendor/preact.js";
import { Icon } from "./icon.js";

const OUTCOME_ICONS = { accept: "check", review: "clock", reject: "x", block: "block" };

export const Badge = ({ tone, children, ...rest }) =>
  html`<span class="badge tone-${tone || "neutral"}" ...${rest}>${children}</span>`;

/** An action in its color, with the icon of its outcome. Imported events have an empty action. */
export function ActionBadge({ action, outcome }) {
  outcome ??= outcomeOf(action);
  return html`<span class="badge action-badge" style=${{ "--color": actionColor(action, outcome) }}>
    ${action && outcome in OUTCOME_ICONS && html`<${Icon} name=${OUTCOME_ICONS[outcome]} />`}
    ${action === "" ? "Imported" : action}
  </span>`;
}

/** An amount in the units of a policy's money column. Pass the policy's name or its `money` metadata. */
export function Money({ amount, policy, pack, money, currency, compact }) {
  usePolicies();
  const text = formatMoney(amount, money ?? findPolicy(policy, pack)?.money, currency, { compact });
  return html`<span class="nowrap">${text}</span>`;
}

/** A time, given as `value` or as Unix `micros`, with the exact UTC timestamp as its tooltip. */
export function Time({ value, micros, relative, format = relative ? relativeTime : dateTime }) {
  const at = new Date(value ?? Number(micros ?? NaN) / 1000);
  if (Number.isNaN(at.getTime())) return String(value ?? micros ?? "–");
  const iso = typeof value === "string" && value.endsWith("Z") ? value : at.toISOString();
  return html`<time datetime=${iso} title=${iso.replace("T", " ").replace("Z", " UTC")}>${format(at)}</time>`;
}

/** The value of an event field. */
export function Value({ value }) {
  if (value === null || value === undefined) return html`<i class="muted">missing</i>`;
  if (typeof value === "object") return JSON.stringify(value);
  return /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(value) ? html`<${Time} value=${value} />` : String(value);
}

/** A small trend line that starts at zero. Without a `label`, it is decorative. */
export function Sparkline({ values, label, color = "var(--series-0)", width = 96, height = 24 }) {
  const points = values.length > 1 ? values : [values[0], values[0]];
  const max = Math.max(...points.map((value) => value || 0)) || 1;
  const point = (value, index) =>
    `${(index * width) / (points.length - 1)},${height - 1 - ((value || 0) / max) * (height - 2)}`;
  const line = points.map(point).join(" ");
  return html`<svg class="sparkline" width=${width} height=${height} viewBox="0 0 ${width} ${height}"
    preserveAspectRatio="none" style=${{ color }} role="img" aria-label=${label} aria-hidden=${!label}>
    <polygon points="0,${height} ${line} ${width},${height}" />
    <polyline points=${line} />
  </svg>`;
}

/** A decorative bar that illustrates the number next to it. */
export function Meter({ value, max = 1, color = "var(--series-0)" }) {
  const style = { width: `${100 * Math.min(value / max || 0, 1)}%`, background: color };
  return html`<span class="meter" aria-hidden="true"><span style=${style} /></span>`;
}
