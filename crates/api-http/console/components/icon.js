// Decorative line icons on a 16 x 16 grid.

import { html } from "../vendor/preact.js";

const CIRCLE = "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2";
const PATHS = {
  alert: "M8 2 1.5 13.5h13zM8 6.5v3M8 11.5v.01",
  "arrow-right": "M3 8h10M9 4l4 4-4 4",
  block: `${CIRCLE}M3.8 3.8l8.4 8.4`,
  chart: "M2 2v12h12M5 10l3-4 2.5 2L14 4",
  check: "m3 8.5 3.5 3.5L13 4.5",
  "chevron-down": "m4 6 4 4 4-4",
  "chevron-left": "M10 4 6 8l4 4",
  "chevron-right": "m6 4 4 4-4 4",
  "chevron-up": "m4 10 4-4 4 4",
  clock: `${CIRCLE}M8 5v3l2 1.5`,
  copy: "M6 6h8v8H6zM3.5 10H2V2h8v1.5",
  download: "M8 2v8M5 7l3 3 3-3M2.5 11v2.5h11V11",
  edit: "m11 2 3 3-8.5 8.5L2 14l.5-3.5z",
  histogram: "M2 14h12M4 11.5V8M8 11.5v-9M12 11.5V6",
  inbox: "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.5h3l1-1.5H14",
  info: `${CIRCLE}M8 7.5V11M8 5v.01`,
  link: "m6 10 4-4M7 4l1-1a3.5 3.5 0 0 1 5 5l-1 1M9 12l-1 1a3.5 3.5 0 0 1-5-5l1-1",
  list: "M6 4h8M6 8h8M6 12h8M2 4h1M2 8h1M2 12h1",
  menu: "M2 4h12M2 8h12M2 12h12",
  note: "M2 3h12v8H7l-3 3v-3H2z",
  pause: "M5.5 3v10M10.5 3v10",
  play: "M4 2.5v11L13 8z",
  plus: "M8 3v10M3 8h10",
  refresh: "M13.4 9A5.5 5.5 0 1 1 13 5.7M13.5 2v4h-4",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M10.5 10.5 14 14",
  server: "M2 2h12v5H2zM2 9h12v5H2zM4.5 4.5h.01M4.5 11.5h.01",
  shield: "M8 1.5l5.5 2V8c0 3-2.5 5.5-5.5 6.5C5 13.5 2.5 11 2.5 8V3.5zM6 8l1.5 1.5L10 6.5",
  stream: "M2 4q3-2 6 0t6 0M2 8q3-2 6 0t6 0M2 12q3-2 6 0t6 0",
  tag: "M2 2h6l6.5 6.5-6 6L2 8zM5.5 5.5h.01",
  terminal: "m2.5 4 4 4-4 4M8.5 12H14",
  trash: "M2.5 4h11M6 4V2h4v2M4 4l.5 10h7L12 4",
  upload: "M8 10V2M5 5l3-3 3 3M2.5 11v2.5h11V11",
  user: "M8 2a3 3 0 1 0 0 6 3 3 0 0 0 0-6M2.5 14c1-4.5 10-4.5 11 0",
  x: "m4 4 8 8M12 4l-8 8",
};

export const Icon = ({ name }) =>
  html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
