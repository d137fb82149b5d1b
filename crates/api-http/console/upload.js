// CSV files of any length, sent in pieces like those of the command line. What is sent may be sent twice, so
// a file that was cut short can be sent again.

import { count } from "./format.js";
import { Failure } from "./http.js";

/** Lines of one request. For a list that is one transaction, which all partitions wait for. */
const LINES_AT_ONCE = 400;

/** The lines that are not empty, each as its cells. */
function* linesOf(text) {
  const separator = /^[\r\n]*(?:"[^"\n]*"|[^",;\t\n])*([,;\t])/.exec(text)?.[1] ?? ",";
  // Quotes hold no line break, so a stray one does not swallow the lines after it.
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

const wrong = (message) => new Failure("refused", message);

/**
 * Calls `send(lines)` for each piece. With `headings` the first line names the columns, and each line has the
 * cells of those.
 */
export async function upload(file, headings, { signal, progressed }, send) {
  const text = await file.text().catch(() => Promise.reject(wrong(`${file.name} could not be read`)));
  let lines = [...linesOf(text)];
  if (headings.length > 0) {
    const missing = headings.find((heading) => !lines[0]?.includes(heading));
    if (missing) throw wrong(`The first line of ${file.name} has no ${missing}`);
    const columns = headings.map((heading) => lines[0].indexOf(heading));
    lines = lines.slice(1).map((cells) => columns.flatMap((column) => cells[column] ?? []));
  }
  lines = lines.filter(([first]) => first);
  if (lines.length === 0) throw wrong(`${file.name} has no lines to send`);
  let done = 0;
  for (; done < lines.length && !signal.aborted; done += LINES_AT_ONCE) {
    progressed({ progress: "lines sent", done, of: lines.length });
    await send(lines.slice(done, done + LINES_AT_ONCE)).catch((failure) => {
      if (done === 0 || !(failure instanceof Failure)) throw failure;
      throw wrong(`${failure.message}. The first ${count(done)} lines are in; the file may be sent again`);
    });
  }
  return done < lines.length ? ` You stopped it after ${count(done)} of ${count(lines.length)} lines.` : "";
}
