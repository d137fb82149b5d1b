// Decisions and refusals a second over the last minutes, on one axis.

import { h, svg } from "./dom.js";
import { clock, minute, number } from "./format.js";
import { WINDOW_MS } from "./readings.js";

const WIDTH = 1000;
const HEIGHT = 100;

/** The chart begins with a short span, so that it says something at once, and grows to the whole window. */
const SPANS_MS = [60_000, 5 * 60_000, WINDOW_MS];

/** Below each third of the chart stands the time; minutes do for the longer spans. */
const THIRDS = [0, 1, 2, 3];
const CLOCK_SPAN_MAX_MS = 60_000;

/** The next number above that is easy to read: 1, 2 or 5 with zeros. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map((factor) => factor * power).find((step) => step >= value);
}

/** A rate holds from the end of the one before it. */
function area(rates, since, x, y, name) {
  const steps = rates.map(
    (rate, index) => `H${x(rates[index - 1]?.at ?? since)}V${y(rate[name])}H${x(rate.at)}`,
  );
  return `M0 ${HEIGHT}${steps.join("")}V${HEIGHT}Z`;
}

/** `pointed` is where somebody points, from 0 to 1, or null; `deployments` are `{ at, policy, ruleset }`. */
export function chart(rates, since, deployments, pointed) {
  const end = rates.at(-1)?.at ?? since;
  const span = SPANS_MS.find((span) => span >= end - since) ?? WINDOW_MS;
  const start = end - span;
  const top = ceiling(Math.max(...rates.map((rate) => rate.decisions), 1));
  const x = (at) => (Math.max((at - start) / span, 0) * WIDTH).toFixed(1);
  const y = (value) => (HEIGHT - (value / top) * HEIGHT).toFixed(1);
  const line = (name, at) => svg(`line.${name}`, { x1: x(at), x2: x(at), y1: 0, y2: HEIGHT });

  const at = pointed === null ? null : start + pointed * span;
  const read = at !== null && at >= since ? rates.find((rate) => rate.at >= at) : null;
  const deployed = deployments.filter((one) => one.at > start);
  const times = THIRDS.map((third) => start + (third * span) / 3);
  return h(
    "figure.chart",
    h("figcaption", legend(deployed), h("span.read", caption(read ?? rates.at(-1)))),
    h(
      "div.plot",
      svg(
        "svg",
        { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
        svg("path.decisions", { d: area(rates, since, x, y, "decisions") }),
        svg("path.refused", { d: area(rates, since, x, y, "refused") }),
        deployed.map((one) => line("deployment", one.at)),
        read && line("pointed", at),
      ),
      h("span.top", { "aria-hidden": "true" }, number(top)),
    ),
    h(
      "div.times",
      { "aria-hidden": "true" },
      times.map((at) => h("span", (span > CLOCK_SPAN_MAX_MS ? minute : clock)(at))),
    ),
  );
}

function legend(deployed) {
  const deployment = ({ at, policy, ruleset }) =>
    h("span.key.deployment", `ruleset ${ruleset} of ${policy} deployed at ${clock(at)}`);
  return [h("span.key.decisions", "decisions"), h("span.key.refused", "refused"), deployed.map(deployment)];
}

function caption(rate) {
  if (!rate) return "The chart fills while this page is open";
  return `${clock(rate.at)}: ${number(rate.decisions)} decisions a second, ${number(rate.refused)} refused`;
}
