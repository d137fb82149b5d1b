// An entity's decisions along a line of time. The table below it says the same in words, so it is for eyes
// and pointers only.

import { h, svg } from "./dom.js";
import { moment, span } from "./format.js";
import { why } from "./links.js";

const WIDTH = 1000;
const HEIGHT = 40;
const MARGIN = 12;
const MIDDLE = HEIGHT / 2;

/** `events` are `{ id, at, action, outcome, isThis, hasCounted }`, in any order. */
export function timeLine(events) {
  const times = events.map((event) => Date.parse(event.at));
  const [first, last] = [Math.min(...times), Math.max(...times)];
  if (first >= last) return null;
  const x = (at) => MARGIN + ((Date.parse(at) - first) / (last - first)) * (WIDTH - 2 * MARGIN);
  const dot = ({ id, at, action, outcome, isThis, hasCounted }) =>
    svg(
      "a",
      { href: why(id), tabindex: -1, class: `${outcome ?? ""}${isThis || hasCounted ? " counted" : ""}` },
      svg("title", `${action}, ${moment(new Date(at))}`),
      svg("circle", { cx: x(at).toFixed(1), cy: MIDDLE, r: isThis ? 9 : 6 }),
    );
  const line = svg("line", { x1: 0, x2: WIDTH, y1: MIDDLE, y2: MIDDLE });
  const ends = [moment(new Date(first)), span(last - first), moment(new Date(last))];
  return h(
    "div.time-line",
    { "aria-hidden": "true" },
    svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}` }, line, events.map(dot)),
    h(
      "p",
      ends.map((text) => h("span", text)),
    ),
  );
}
