// The structure of a page: its header, cards, key figures and tabs.

import { classes } from "../lib/classes.js";
import { count } from "../lib/format.js";
import { html, useId, useLayoutEffect, useRef } from "../vendor/preact.js";
import { Icon } from "./icon.js";

/** The page's heading, which also names the browser tab. The children are the page's actions. */
export function PageHeader({ title, subtitle, breadcrumbs, badge, children }) {
  const heading = useRef();
  useLayoutEffect(() => {
    document.title = `${heading.current.textContent} · Tollgate`;
  }, [title]);
  const crumb = ({ label, href }) => html`<a href=${href}>${label}</a><${Icon} name="chevron-right" />`;
  const trail = (breadcrumbs || []).filter(Boolean).map(crumb);
  return html`<div class="page-header">
    <div class="page-heading">
      ${trail.length > 0 && html`<nav class="breadcrumbs" aria-label="Breadcrumbs">${trail}</nav>`}
      <div class="row"><h1 ref=${heading}>${title}</h1>${badge}</div>
      ${subtitle && html`<div class="subtitle">${subtitle}</div>`}
    </div>
    ${children && html`<div class="row">${children}</div>`}
  </div>`;
}

/** A section whose title is also its accessible name. `flush` removes the padding, for a table. */
export function Card({ title, subtitle, actions, flush, footer, class: extra, children, ...rest }) {
  const id = useId();
  const header = html`<div class="card-header">
    <div>
      ${title && html`<h2 id=${id}>${title}</h2>`}
      ${subtitle && html`<div class="subtitle">${subtitle}</div>`}
    </div>
    ${actions && html`<div class="row">${actions}</div>`}
  </div>`;
  return html`<section class=${classes("card", extra)} aria-labelledby=${title ? id : undefined} ...${rest}>
    ${(title || actions) && header}
    <div class=${classes("card-body", flush && "flush")}>${children}</div>
    ${footer && html`<div class="card-footer">${footer}</div>`}
  </section>`;
}

/** A row of `Stat` tiles. */
export const Stats = ({ label, children }) => html`<ul class="stats" aria-label=${label}>${children}</ul>`;

export function Stat({ label, value, hint, href, tone, children }) {
  return html`<li>
    <${href ? "a" : "div"} class="stat" href=${href || undefined}>
      <span class="stat-label">${label}</span>
      <strong class=${classes("stat-value", tone && `text-${tone}`)}>${value}</strong>
      ${hint && html`<span class="muted small">${hint}</span>`}
      ${children}
    <//>
  </li>`;
}

/** A list of `[label, value]` pairs, one per row or, with `columns`, in a grid. Skips falsy items. */
export function Properties({ items, columns }) {
  return html`<dl class=${columns ? "property-grid" : "properties"}>
    ${items.filter(Boolean).map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}
  </dl>`;
}

/** A bar of `{ id, label, href, count }` tabs. A tab without `href` calls `onSelect(id)`. */
export function Tabs({ label, current, tabs, onSelect }) {
  const tab = ({ id, label, href, count: total }) => {
    const attributes = href ? { href } : { type: "button", onClick: () => onSelect(id) };
    const text = typeof total === "number" ? count(total) : total;
    return html`<${href ? "a" : "button"} key=${id} aria-current=${id === current} ...${attributes}>
      ${label}${text && html`${" "}<span class="tab-count">${text}</span>`}
    <//>`;
  };
  return html`<nav class="tabs" aria-label=${label}>${tabs.filter(Boolean).map(tab)}</nav>`;
}

/** An active filter that can be removed. */
export function Chip({ label, onRemove, children }) {
  const name = `Remove ${label ?? "this"} filter`;
  const icon = html`<${Icon} name="x" />`;
  return html`<span class="chip">
    ${label && html`<span class="muted">${label}</span>`}
    <span class="truncate">${children}</span>
    ${onRemove && html`<button type="button" aria-label=${name} onClick=${onRemove}>${icon}</button>`}
  </span>`;
}
