// A timeline of an entity's decisions. It is hidden from assistive technology, because the table below it has
// the same information.

import { h, svg } from "./dom.js";
import { dateTime, formatDuration } from "./format.js";
import { why } from "./links.js";

const WIDTH = 1000;
const HEIGHT = 40;
const MARGIN = 12;
const MIDDLE = HEIGHT / 2;

/** Renders the timeline. `events` are `{ id, at, action, outcome, isCurrent, isInWindow }`, in any order. */
export function timeline(events) {
  const times = events.map((event) => Date.parse(event.at));
  const [first, last] = [Math.min(...times), Math.max(...times)];
  if (first >= last) return null;
  const x = (at) => MARGIN + ((Date.parse(at) - first) / (last - first)) * (WIDTH - 2 * MARGIN);
  const dot = ({ id, at, action, outcome, isCurrent, isInWindow }) =>
    svg(
      "a",
      { href: why(id), tabindex: -1, class: `${outcome ?? ""}${isCurrent || isInWindow ? " counted" : ""}` },
      svg("title", `${action}, ${dateTime(new Date(at))}`),
      svg("circle", { cx: x(at).toFixed(1), cy: MIDDLE, r: isCurrent ? 9 : 6 }),
    );
  const line = svg("line", { x1: 0, x2: WIDTH, y1: MIDDLE, y2: MIDDLE });
  const ends = [dateTime(new Date(first)), formatDuration(last - first), dateTime(new Date(last))];
  return h(
    "div.timeline",
    { "aria-hidden": "true" },
    svg("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}` }, line, events.map(dot)),
    h(
      "p",
      ends.map((text) => h("span", text)),
    ),
  );
}
