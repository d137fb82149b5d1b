// Selects the rows from which the server generates a pack. The same file always gives the same sample.
//
// The first rows provide consecutive histories for the thresholds. Evenly spaced rows show how the columns
// change later. Rows with a new category or format reveal rare labels and types.

import { Failure } from "../../lib/http.js";
import { jsonBytes, readCsv } from "./csv-reader.js";

const BUDGETS = { first: 500_000, spaced: 200_000, unusual: 150_000 };
const SCAN_CHARS_MAX = 200_000_000;
const CATEGORIES_MAX = 64;

/** Returns a bit for each class of character in a value: digit, point, minus, comma and other. */
function formatOf(text) {
  let classes = 0;
  for (let at = 0; at < text.length && at < 24; at += 1) {
    const code = text.charCodeAt(at);
    classes |= code >= 48 && code <= 57 ? 1 : code >= 44 && code <= 46 ? 2 << (code - 44) : 16;
  }
  return classes;
}

/** Records the values of a row, and returns whether any is a new category or format. */
function observe(seen, fields) {
  let isNew = false;
  for (let index = 0; index < fields.length; index += 1) {
    const column = (seen[index] ??= { values: new Set(), formats: 0 });
    const [{ values, formats }, text] = [column, fields[index]];
    column.formats |= 1 << formatOf(text);
    const isNewValue = values.size <= CATEGORIES_MAX && !values.has(text);
    if (isNewValue) values.add(structuredClone(text));
    isNew ||= isNewValue || formats !== column.formats;
  }
  return isNew;
}

/** Returns `{file, columns, rows, total, isComplete}`. `total` counts the rows that were scanned. */
export async function readSample(file, onProgress) {
  const [parts, sizes] = [
    { first: [], spaced: [], unusual: [] },
    { first: 0, spaced: 0, unusual: 0 },
  ];
  const add = (part, fields) => {
    if (sizes[part] > BUDGETS[part]) return false;
    sizes[part] += jsonBytes(fields);
    // A substring would keep its whole chunk in memory.
    return parts[part].push(structuredClone(fields));
  };
  const seen = [];
  let [columns, total, chars, stride] = [[], 0, 0, 1];
  for await (const chunk of readCsv(file)) {
    columns = chunk.columns;
    for (const { fields, error, source } of chunk.rows) {
      total += 1;
      chars += source.length;
      if (error) continue;
      const isNew = observe(seen, fields);
      if (add("first", fields) || (isNew && add("unusual", fields))) continue;
      if (total % stride > 0 || add("spaced", fields)) continue;
      parts.spaced = parts.spaced.filter((_, index) => index % 2 === 0);
      [sizes.spaced, stride] = [jsonBytes(parts.spaced), stride * 2];
    }
    onProgress(chunk.bytes);
    if (chars > SCAN_CHARS_MAX) break;
  }
  if (parts.first.length === 0) {
    throw new Failure("rejected", `${file.name} has no valid rows. It needs a header and one event per row`);
  }
  return { file, columns, rows: Object.values(parts).flat(), total, isComplete: chars <= SCAN_CHARS_MAX };
}
