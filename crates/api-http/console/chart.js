// The live chart of decisions and declines per second.

import { h, svg } from "./dom.js";
import { clock, minute, number } from "./format.js";
import { WINDOW_MS } from "./samples.js";

const WIDTH = 1000;
const HEIGHT = 100;

/** Time ranges of the chart. It starts with the shortest and widens as samples accumulate. */
const SPANS_MS = [60_000, 5 * 60_000, WINDOW_MS];

/** Positions of the time axis labels, in thirds of the width. */
const THIRDS = [0, 1, 2, 3];
const CLOCK_SPAN_MAX_MS = 60_000;

/** Rounds up to 1, 2 or 5 times a power of ten. */
function ceiling(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [1, 2, 5, 10].map((factor) => factor * power).find((step) => step >= value);
}

/** Returns the SVG path of a step chart. Each step starts at the previous sample. */
function area(rates, since, x, y, name) {
  const steps = rates.map(
    (rate, index) => `H${x(rates[index - 1]?.at ?? since)}V${y(rate[name])}H${x(rate.at)}`,
  );
  return `M0 ${HEIGHT}${steps.join("")}V${HEIGHT}Z`;
}

/**
 * Renders the chart. `hoverX` is the pointer position from 0 to 1, or null. Each deployment is `{ at, policy,
 * ruleset }`.
 */
export function chart(rates, since, deployments, hoverX) {
  const end = rates.at(-1)?.at ?? since;
  const span = SPANS_MS.find((span) => span >= end - since) ?? WINDOW_MS;
  const start = end - span;
  const top = ceiling(Math.max(...rates.map((rate) => rate.decisions), 1));
  const x = (at) => (Math.max((at - start) / span, 0) * WIDTH).toFixed(1);
  const y = (value) => (HEIGHT - (value / top) * HEIGHT).toFixed(1);
  const line = (name, at) => svg(`line.${name}`, { x1: x(at), x2: x(at), y1: 0, y2: HEIGHT });

  const at = hoverX === null ? null : start + hoverX * span;
  const hovered = at !== null && at >= since ? rates.find((rate) => rate.at >= at) : null;
  const deployed = deployments.filter((item) => item.at > start);
  const times = THIRDS.map((third) => start + (third * span) / 3);
  return h(
    "figure.chart",
    h("figcaption", legend(deployed), h("span.read", caption(hovered ?? rates.at(-1)))),
    h(
      "div.plot",
      svg(
        "svg",
        { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
        svg("path.decisions", { d: area(rates, since, x, y, "decisions") }),
        svg("path.declined", { d: area(rates, since, x, y, "declined") }),
        deployed.map((item) => line("deployment", item.at)),
        hovered && line("pointed", at),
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
  return [h("span.key.decisions", "decisions"), h("span.key.declined", "declined"), deployed.map(deployment)];
}

function caption(rate) {
  if (!rate) return "Collecting data…";
  return `${clock(rate.at)}: ${number(rate.decisions)} decisions/s, ${number(rate.declined)} declined/s`;
}
