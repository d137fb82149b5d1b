// The server's estimates of precision and recall, and the events that they ignore.

import { count, percent, plural } from "../lib/format.js";
import { html } from "../vendor/preact.js";

/** Renders the `precision` or `recall` of `metrics` with its confidence interval below it or `inline`. */
export function Estimate({ metrics, name, inline, children }) {
  const value = metrics?.[name] ?? null;
  if (value === null) return "–";

  return html`<span class="nowrap">${percent(value)}${children}</span>${" "}
    <${inline ? "span" : "div"} class="muted small nowrap" title="95% confidence interval">
      ${intervalText(metrics[`${name}_interval`])}
    <//>`;
}

/** Formats a confidence interval, such as `(12%–48%)`. */
export const intervalText = (bounds) => (bounds ? `(${bounds.map(percent).join("–")})` : "");

export const unknownCount = ({ unknown }) => unknown.stopped + unknown.in_review + unknown.recent;

/** Explains how many of a policy's events have an unknown outcome, and why. */
export function UnknownOutcomes({ performance }) {
  const { unknown, decisions, control_group: control } = performance;
  const total = unknownCount(performance);
  const causes = [
    [unknown.stopped, "declined, with no chance of a chargeback"],
    [unknown.in_review, "held for review without a verdict"],
    [unknown.recent, "too recent for a label"],
  ]
    .filter(([events]) => events > 0)
    .map(([events, cause]) => `${count(events)} ${cause}`);

  const sentences = [
    total > 0 &&
      `The outcome of ${count(total)} of ${plural(decisions, "event")} is unknown: ${causes.join("; ")}. ` +
        "Precision and recall ignore these events.",
    control &&
      `The control group let ${plural(control.decisions, "decline")} through, including ` +
        `${count(control.frauds)} labeled as fraud. In the estimates, they represent the other declines.`,
    performance.frauds > 0 && "Ranges are 95% confidence intervals.",
  ].filter(Boolean);
  return sentences.length > 0 && html`<p class="muted small">${sentences.join(" ")}</p>`;
}
