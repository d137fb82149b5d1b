// Table columns for SQL values.

import { valueText } from "../lib/sql.js";
import { html } from "../vendor/preact.js";
import { Time } from "./values.js";

/** Returns a `Table` column for a result of `describeColumn`. `select(row)` returns the value. */
export function sqlColumn({ name, isNumber, isTime }, select) {
  const cell = (row) => {
    const value = select(row) ?? null;
    if (value === null) return html`<i class="muted">null</i>`;
    return isTime ? html`<${Time} micros=${value} />` : valueText(value);
  };
  return { header: name.toLowerCase() || "value", numeric: isNumber, cell };
}
