// Data tables with optional sorting, selection and clickable rows.

import { classes } from "../lib/classes.js";
import { navigate } from "../lib/router.js";
import { html } from "../vendor/preact.js";
import { Button } from "./button.js";
import { Empty } from "./feedback.js";
import { Icon } from "./icon.js";

const alignment = ({ numeric, nowrap, hideOnPhone }) =>
  classes(numeric && "numeric", nowrap && "nowrap", hideOnPhone && "hide-on-phone");

function headerCell(column, { sort, onSort }) {
  const isSorted = column.sort && column.sort === sort?.key;
  const [order, icon] = sort?.descending ? ["descending", "chevron-down"] : ["ascending", "chevron-up"];
  let content = column.header;
  if (column.hideHeader) content = html`<span class="visually-hidden">${content}</span>`;
  if (column.sort && onSort) {
    content = html`<button type="button" class="sort" onClick=${() => onSort(column.sort)}>
      ${content}${isSorted && html`<${Icon} name=${icon} />`}
    </button>`;
  }
  return html`<th scope="col" class=${alignment(column)} aria-sort=${isSorted ? order : undefined}>
    ${content}
  </th>`;
}

function selectionColumn(keys, { selected, onSelect, rowLabel }) {
  const checkbox = (label, targets) => {
    const matches = targets.filter((key) => selected.has(key)).length;
    const isChecked = matches === targets.length;
    const toggle = () =>
      onSelect(
        new Set(
          isChecked ? [...selected].filter((key) => !targets.includes(key)) : [...selected, ...targets],
        ),
      );
    return html`<input type="checkbox" aria-label=${label} checked=${isChecked}
      indeterminate=${matches > 0 && !isChecked} onChange=${toggle} />`;
  };
  return {
    header: html`<span class="visually-hidden">Selection</span>${checkbox("Select all", keys)}`,
    cell: (row, index) => checkbox(`Select ${rowLabel?.(row) ?? keys[index]}`, [keys[index]]),
    class: "selection",
  };
}

/** Returns the attributes that make a row respond to a click or to Enter, except on its own controls. */
function clickable(row, { onRowClick, rowHref }) {
  const href = rowHref?.(row);
  if (!onRowClick && !href) return {};
  const activate = (event) => {
    event.preventDefault();
    if (href && (event.ctrlKey || event.metaKey)) open(href);
    else if (onRowClick) onRowClick(row);
    else navigate(href);
  };
  const onClick = (event) => {
    const isSelectingText =
      !getSelection().isCollapsed && event.currentTarget.contains(getSelection().anchorNode);
    const isControl = event
      .composedPath()
      .some((node) => node.matches?.("td :is(label, summary, dialog), a, button, input, select, .selection"));
    if (!isSelectingText && !isControl) activate(event);
  };
  const onKeyDown = (event) => {
    if (event.key === "Enter" && event.target === event.currentTarget) activate(event);
  };
  return { "data-row": true, tabindex: 0, onClick, onKeyDown };
}

/**
 * A table that scrolls horizontally. A column is `{ header, cell(row, index), numeric, nowrap, rowHeader,
 * hideOnPhone, hideHeader, class, sort }`; falsy columns are skipped. `empty` is shown if there are no rows.
 *
 * - Opening a row: `onRowClick(row)` or `rowHref(row)`, and `isCurrent(row)`.
 * - Sorting, which the caller performs: `sort` is `{ key, descending }`, and `onSort(key)` requests a change.
 * - Selection: `selected` is a set of `rowKey(row)` values, `onSelect(set)` replaces it, and `rowLabel(row)`
 *   names a row's checkbox.
 */
export function Table(props) {
  const { label, rows, rowKey = (_, index) => index, empty = "No results.", isCurrent, rowClass } = props;
  if (rows.length === 0) return typeof empty === "string" ? html`<${Empty}>${empty}<//>` : empty;
  const keys = rows.map(rowKey);
  const columns = [props.selected && props.onSelect && selectionColumn(keys, props), ...props.columns].filter(
    Boolean,
  );
  const bodyRow = (row, index) => {
    const cell = (column) => {
      const [content, style] = [column.cell(row, index), classes(alignment(column), column.class)];
      return column.rowHeader
        ? html`<th scope="row" class=${style}>${content}</th>`
        : html`<td class=${style}>${content}</td>`;
    };
    return html`<tr key=${keys[index]} class=${classes(rowClass?.(row))}
      aria-current=${isCurrent?.(row) ? "true" : undefined} ...${clickable(row, props)}>
      ${columns.map(cell)}
    </tr>`;
  };
  return html`<div class="table-scroll" role="group" aria-label=${label} tabindex="0">
    <table aria-label=${label}>
      <thead><tr>${columns.map((column) => headerCell(column, props))}</tr></thead>
      <tbody>${rows.map(bodyRow)}</tbody>
    </table>
  </div>`;
}

/** Buttons for moving between pages. A button without a handler is disabled. */
export function Pagination({ onPrevious, onNext, previous = "Previous", next = "Next", children }) {
  return html`<div class="pagination row">
    <div class="muted">${children}</div>
    <${Button} small class="push" disabled=${!onPrevious} onClick=${onPrevious}>${previous}<//>
    <${Button} small shortcut="n" disabled=${!onNext} onClick=${onNext}>${next}<//>
  </div>`;
}
