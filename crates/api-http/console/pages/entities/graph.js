// A force-directed graph of linked entities. The layout is computed once, so nothing moves under the pointer.

import { seriesColor } from "../../lib/actions.js";
import { entityUrl } from "../../lib/links.js";
import {
  forceCollide,
  forceLink,
  forceManyBody,
  forceSimulation,
  forceX,
  forceY,
} from "../../vendor/d3-force.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "../../vendor/preact.js";
import { flagsOf, idOf, sentenceCase, titleOf, unique } from "./common.js";

/** The number of nodes above which labels are no longer legible. */
const NODES_MAX = 30;
/** Labels are wider than they are tall, so the layout is stretched horizontally. */
const STRETCH = 1.9;
const STEPS = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 };

const shorten = (key) => (key.length > 12 ? `${key.slice(0, 6)}…${key.slice(-5)}` : key);

/** Returns the positions of the most relevant nodes, the lines between them, and the number omitted. */
function layOut({ nodes, edges }, showsHubs, customer) {
  const isCustomer = (index) => nodes[index].type === customer;
  const candidates = [...nodes.keys()].filter((index) => index === 0 || showsHubs || !nodes[index].hub);
  const drawn = new Set([0]);
  for (const index of [...candidates.filter(isCustomer), ...candidates]) {
    if (drawn.size < NODES_MAX) drawn.add(nodes[index].parent ?? 0).add(index);
  }
  // All entities of an event are linked to each other. Lines to the customer show the same more clearly.
  const visible = edges.filter(({ source, target }) => drawn.has(source) && drawn.has(target));
  const main = visible.filter(({ source, target }) => isCustomer(source) || isCustomer(target));
  const connected = new Set(main.flatMap(({ source, target }) => [source, target]));
  const others = visible.filter(
    ({ source, target }) => !connected.has(target) && nodes[target].parent === source,
  );
  const lines = [...main, ...others].map((edge) => ({ ...edge }));
  const points = [...drawn].map((id) => ({ id, node: nodes[id] }));
  const simulation = forceSimulation(points)
    .force(
      "link",
      forceLink(lines)
        .id(({ id }) => id)
        .distance(55),
    )
    .force("charge", forceManyBody().strength(-170))
    .force("x", forceX().strength(0.05))
    .force("y", forceY().strength(0.07))
    .stop();
  // Let the lines untangle before nodes start to collide.
  simulation.tick(150).force("collide", forceCollide(30)).alpha(0.3).tick(200);
  for (const point of points) point.x *= STRETCH;
  return { points, lines, omitted: candidates.length - points.length };
}

/** Returns the start and the length of the range that holds `values` with a margin. */
const extent = (values, margin) => [
  Math.min(...values) - margin,
  Math.max(...values) - Math.min(...values) + 2 * margin,
];

/** Draws a graph. It is one tab stop. `onToggle(id)` selects or deselects a node. */
export function Graph({ graph, showsHubs, customer, selected, onToggle }) {
  const { points, lines, omitted } = useMemo(() => layOut(graph, showsHubs, customer), [graph, showsHubs]);
  const [focus, setFocus] = useState(0);
  const frame = useRef();
  const types = unique(graph.nodes.map((node) => node.type)).sort();
  const colorOf = (type) => seriesColor(types.indexOf(type));
  const [left, width] = extent(
    points.map(({ x }) => x),
    60,
  );
  const [top, height] = extent(
    points.map(({ y }) => y),
    42,
  );
  useLayoutEffect(() => {
    frame.current.scrollLeft = (frame.current.scrollWidth - frame.current.clientWidth) / 2;
  }, [width]);
  const draw = ({ id, node, x, y }, position) => {
    const [href, isSelected] = [entityUrl(node.key, node.type), selected.has(idOf(node))];
    const flags = flagsOf(node).map(([text]) => text.toLowerCase());
    const name = [titleOf(node), ...flags, ...(isSelected ? ["selected"] : [])].join(", ");
    const onKeyDown = (event) => {
      if (event.key === " ") onToggle(idOf(node));
      else if (!STEPS[event.key] || event.altKey || event.metaKey) return;
      else [...frame.current.querySelectorAll("a")].at((position + STEPS[event.key]) % points.length).focus();
      event.preventDefault();
    };
    const onClick = (event) => {
      if (!event.shiftKey) return;
      event.preventDefault();
      onToggle(idOf(node));
    };
    const radius = id === 0 ? 14 : 10;
    return html`<a key=${idOf(node)} href=${href} aria-label=${name} transform=${`translate(${x} ${y})`}
      class=${`${id === 0 ? "is-start" : ""} ${isSelected ? "is-selected" : ""}`}
      tabindex=${position === Math.min(focus, points.length - 1) ? 0 : -1}
      onFocus=${() => setFocus(position)} onKeyDown=${onKeyDown} onClick=${onClick}>
      <title>${name}</title>
      <circle class="entity-halo" r=${radius + 5} />
      <circle r=${radius} style=${{ fill: colorOf(node.type), opacity: node.hub ? 0.45 : 1 }} />
      ${flags.includes("blocked") && html`<${Mark} kind="blocked" x=${radius} y=${2 - radius} />`}
      ${flags.includes("fraud") && html`<${Mark} kind="fraud" x=${-radius} y=${2 - radius} />`}
      <text y=${radius + 15}>${shorten(node.key)}</text>
    </a>`;
  };
  const legend = (text, shape) =>
    html`<span><svg viewBox="-9 -9 18 18" aria-hidden="true">${shape}</svg>${text}</span>`;
  const dot = (type) => legend(sentenceCase(type), html`<circle r="6" style=${{ fill: colorOf(type) }} />`);
  return html`<div class="stack tight">
    <div class="entity-graph" ref=${frame}>
      <svg role="group" aria-label="Graph" viewBox=${`${left} ${top} ${width} ${height}`}
        style=${{ maxWidth: `${width}px`, minWidth: `${width * 0.8}px` }}>
        ${lines.map(
          ({ source, target, events }) => html`<line x1=${source.x} y1=${source.y} x2=${target.x}
          y2=${target.y} stroke-width=${Math.min(1 + Math.log10(events), 3)} />`,
        )}
        ${points.map(draw)}
      </svg>
    </div>
    <p class="entity-legend row muted small">
      ${types.filter((type) => points.some(({ node }) => node.type === type)).map(dot)}
      ${["blocked", "fraud"].map((kind) => legend(sentenceCase(kind), html`<${Mark} kind=${kind} />`))}
      ${omitted > 0 && html`<b>${omitted} more in the table</b>`}
      <span class="push hide-on-phone">Arrow keys move, Space selects</span>
    </p>
  </div>`;
}

/** A symbol that differs in shape as well as in color. */
const Mark = ({ kind, x = 0, y = 0 }) => html`<g class=${`entity-mark is-${kind}`}
  transform=${`translate(${x} ${y})`}>
  <circle r="7.5" /><path d=${kind === "blocked" ? "M-4 0H4" : "M0 -4V1M0 2.5V4.5"} />
</g>`;
