// Parses, formats and uploads CSV files.

import { count } from "./format.js";
import { Failure } from "./http.js";

/** Rows per request. For a list, each request is one transaction that blocks all partitions. */
const BATCH_ROWS = 400;

/** Yields the cells of each non-empty row. The separator is detected from the first row. */
function* linesOf(text) {
  const separator = /^[\r\n]*(?:"[^"\n]*"|[^",;\t\n])*([,;\t])/.exec(text)?.[1] ?? ",";
  // Quoted cells cannot span lines, so a stray quote does not consume the following rows.
  const inQuotes = / *"([^"\n]*(?:""[^"\n]*)*)" */.source;
  const cell = new RegExp(`(?:${inQuotes}|([^${separator}\r\n]*))(${separator}|\r\n|\r|\n|$)`, "y");
  let cells = [];
  for (;;) {
    const [, quoted, plain, end] = cell.exec(text);
    cells.push((quoted?.replaceAll('""', '"') ?? plain).trim());
    if (end === separator) continue;
    if (cells.some(Boolean)) yield cells;
    if (end === "") return;
    cells = [];
  }
}

/** Formats a cell. Strings that look like formulas get a leading `'` to prevent CSV injection. */
export function csvCell(value) {
  if (typeof value !== "string") return String(value ?? "");
  const text = value.replace(/^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/, "'$&");
  return text === "" || /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Formats rows as CSV. `format(value, columnIndex)` returns the escaped text of a cell. */
export const toCsv = (rows, format = csvCell) =>
  rows.map((row) => `${row.map(format).join(",")}\r\n`).join("");

const uploadError = (message) => new Failure("rejected", message);

/**
 * Calls `send(lines)` for each batch. If `headings` is not empty, the first row is a header and only those
 * columns are sent. Returns a message if the user canceled, and an empty string otherwise. `send` must be
 * idempotent, so that an interrupted upload can be repeated.
 */
export async function uploadCsv(file, headings, { signal, onProgress }, send) {
  const text = await file.text().catch(() => Promise.reject(uploadError(`${file.name} could not be read`)));
  let lines = [...linesOf(text)];
  if (headings.length > 0) {
    const missing = headings.find((heading) => !lines[0]?.includes(heading));
    if (missing) throw uploadError(`Column ${missing} not found in the header row of ${file.name}`);
    const columns = headings.map((heading) => lines[0].indexOf(heading));
    lines = lines.slice(1).map((cells) => columns.flatMap((column) => cells[column] ?? []));
  }
  lines = lines.filter(([first]) => first);
  if (lines.length === 0) throw uploadError(`${file.name} has no rows to upload`);
  let done = 0;
  for (; done < lines.length && !signal.aborted; done += BATCH_ROWS) {
    onProgress({ progress: "rows uploaded", done, of: lines.length });
    await send(lines.slice(done, done + BATCH_ROWS)).catch((failure) => {
      if (done === 0 || !(failure instanceof Failure)) throw failure;
      throw uploadError(
        `${failure.message}. The first ${count(done)} rows were uploaded; it is safe to retry`,
      );
    });
  }
  return done < lines.length ? ` Canceled after ${count(done)} of ${count(lines.length)} rows.` : "";
}
