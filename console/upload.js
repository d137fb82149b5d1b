// CSV files of any length, sent in pieces like those of the command line. What is sent may be sent twice, so
// a file that was cut short can be sent again.

import { count } from "./format.js";
import { Failure } from "./http.js";

/** Lines of one request. For a list that is one transaction, which all partitions wait for. */
const LINES_AT_ONCE = 400;

/** The lines that are not empty, each as its cells. */
function* linesOf(text) {
  const cell = /(?:[ \t]*"([^"]*(?:""[^"]*)*)"[ \t]*|([^,\r\n]*))(,|\r\n|\r|\n|$)/y;
  let cells = [];
  for (;;) {
    const [, quoted, plain, end] = cell.exec(text);
    cells.push((quoted?.replaceAll('""', '"') ?? plain).trim());
    if (end === ",") continue;
    if (cells.some(Boolean)) yield cells;
    if (end === "") return;
    cells = [];
  }
}

const wrong = (message) => new Failure("refused", message);

/**
 * Calls `send(lines)` for each piece. With a `heading` the first line names the columns, and each line begins
 * with the cell of that column.
 */
export async function upload(file, heading, { signal, progressed }, send) {
  const text = await file.text().catch(() => Promise.reject(wrong(`${file.name} could not be read`)));
  let lines = [...linesOf(text)];
  if (heading) {
    const column = lines[0]?.indexOf(heading) ?? -1;
    if (column < 0) throw wrong(`The first line of ${file.name} has no ${heading}`);
    lines = lines.slice(1).map((cells) => cells.slice(column));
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
