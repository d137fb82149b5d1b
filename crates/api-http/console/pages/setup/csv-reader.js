// Reads a CSV file as a stream, so that memory use does not depend on the size of the file.

import { Failure } from "../../lib/http.js";

const SEPARATORS = [",", ";", "\t", "|"];
const RECORD_CHARS_MAX = 1 << 17;
const CHARACTER_BYTES_MAX = 4;

/**
 * Parses the record at `start`. Returns `{fields, end}` or `{error, end}`, or null if it needs more text. A
 * malformed record ends with its first line, so that a stray quote does not hide the rows after it.
 */
function parseRecord(text, start, { separator, newline }, isLast) {
  const lineEnd = (from) => text.indexOf(newline, from) + 1 || text.length + 1;
  const lineFrom = (from) => text.slice(from, lineEnd(from) - 1).replace(/\r$/, "");
  const finish = (from, record) =>
    lineEnd(from) <= text.length || isLast ? { end: lineEnd(from), ...record } : null;
  const line = lineFrom(start);
  if (!line.includes('"')) return finish(start, { fields: line.split(separator) });
  const fields = [];
  for (let at = start; ; at += 1) {
    if (text[at] === '"') {
      let close = text.indexOf('"', at + 1);
      while (close >= 0 && text[close + 1] === '"') close = text.indexOf('"', close + 2);
      const isTooLong = (close < 0 ? text.length : close) - start > RECORD_CHARS_MAX;
      if (close < 0 && !isLast && !isTooLong) return null;
      if (close < 0 || isTooLong)
        return finish(start, { error: "a quote is not closed; close or remove it" });
      fields.push(text.slice(at + 1, close).replaceAll('""', '"'));
      at = close + 1;
    } else {
      fields.push(lineFrom(at).split(separator, 1)[0]);
      at += fields.at(-1).length;
    }
    if (text[at] === separator) continue;
    if (lineFrom(at) === "") return finish(at, { fields });
    return finish(start, { error: "a quote is misplaced; double each quote inside a quoted field" });
  }
}

/** Returns the separator that splits the first records into the most columns, preferably the same number. */
function detectFormat(text) {
  const newline = text.includes("\r") && !text.includes("\n") ? "\r" : "\n";
  const formats = SEPARATORS.map((separator) => {
    const header = parseRecord(text, 0, { separator, newline }, true);
    const row = parseRecord(text, header.end, { separator, newline }, true);
    const width = header.fields?.length ?? 0;
    return { separator, newline, rank: width > 1 && row.fields?.length === width ? width * 100 : width };
  });
  return formats.toSorted((left, right) => right.rank - left.rank)[0];
}

/** Returns the encoding that the start of a file declares with a byte order mark, if it is UTF-16. */
function markedEncoding(bytes) {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return "utf-16le";
  if (bytes[0] === 0xfe && bytes[1] === 0xff) return "utf-16be";
  if (bytes.includes(0)) {
    const remedy = "Save a spreadsheet as CSV. For Parquet, use the command tollgate rules new";
    throw new Failure("rejected", `This is not a CSV file. ${remedy}`);
  }
  return null;
}

/**
 * Returns a function that decodes consecutive chunks. As in the CLI, a file without a byte order mark is
 * UTF-8 if its first non-ASCII character is valid UTF-8, and Windows-1252 otherwise.
 */
function chunkDecoder(firstChunk) {
  const marked = markedEncoding(firstChunk);
  let decoder = marked && new TextDecoder(marked);
  let pending = [];

  return (chunk, isLast) => {
    if (decoder) return decoder.decode(chunk, { stream: !isLast });

    const bytes = pending.length > 0 ? Uint8Array.from([...pending, ...chunk]) : chunk;
    const start = bytes.findIndex((byte) => byte > 0x7f);
    if (start < 0) return new TextDecoder().decode(bytes);

    // The character may continue in the next chunk.
    if (bytes.length - start < CHARACTER_BYTES_MAX && !isLast) {
      pending = bytes.slice(start);
      return new TextDecoder().decode(bytes.subarray(0, start));
    }

    const sample = bytes.subarray(start, start + CHARACTER_BYTES_MAX);
    const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(sample);
    decoder = new TextDecoder(text.startsWith("\ufffd") ? "windows-1252" : "utf-8");
    return decoder.decode(bytes, { stream: !isLast });
  };
}

/** Yields `{text, bytes}` with the number of bytes read so far. The last item has `isLast`. */
async function* readText(file) {
  const unreadable = () => {
    throw new Failure(
      "rejected",
      `Cannot read ${file.name}. It is corrupt, or changed after you selected it`,
    );
  };
  const slice = (from, length) => file.slice(from, from + length).arrayBuffer();
  const [first, second] = new Uint8Array(await slice(0, 2).catch(unreadable));
  let bytes = 0;
  let decode = null;
  const raw = new ReadableStream({
    async pull(controller) {
      const chunk = new Uint8Array(await slice(bytes, 1 << 18));
      bytes += chunk.length;
      return chunk.length > 0 ? controller.enqueue(chunk) : controller.close();
    },
  });
  const isGzip = first === 0x1f && second === 0x8b;
  const reader = (isGzip ? raw.pipeThrough(new DecompressionStream("gzip")) : raw).getReader();
  for (let isLast = false; !isLast;) {
    const { value = new Uint8Array(), done } = await reader.read().catch(unreadable);
    decode ??= chunkDecoder(value);
    isLast = done;
    yield { text: decode(value, done), bytes, isLast };
  }
}

function rowError(fields, source, columns) {
  if (source.length > RECORD_CHARS_MAX) return "the row is too long; shorten its text fields";
  if (source.includes("\ufffd")) return "the row is not valid UTF-8; save the file in that encoding";
  return fields.length !== columns.length && `${fields.length} fields, ${columns.length} expected`;
}

/** Yields `{columns, rows, bytes}`. Each row has its `line`, `source` text, and `fields` or an `error`. */
export async function* readCsv(file) {
  let [text, line, format, columns] = ["", 1, null, null];
  for await (const { text: more, bytes, isLast } of readText(file)) {
    text += more;
    // Excel can start a file with a line that names its separator.
    format ??= detectFormat(text.replace(/^(sep=.)?[\r\n]+/, ""));
    const rows = [];
    let [start, record] = [0, null];
    while (start < text.length && (record = parseRecord(text, start, format, isLast))) {
      const [{ fields, error, end }, source] = [record, text.slice(start, record.end - 1)];
      if (source.trim() && columns) {
        rows.push({ line, source, fields, error: error ?? rowError(fields, source, columns) });
      } else if (source.trim() && !/^sep=.\r?$/.test(source)) {
        if (error) throw new Failure("rejected", `Cannot read the header: ${error}`);
        columns = fields.map((field) => field.trim());
      }
      line += source.includes(format.newline) ? source.split(format.newline).length : 1;
      start = end;
    }
    text = text.slice(start);
    if (text.length > 64 * RECORD_CHARS_MAX) throw new Failure("rejected", `Line ${line} is too long`);
    if (columns) yield { columns, rows, bytes };
  }
}

const encoder = new TextEncoder();

/** Returns the size of a row in a request. */
export const jsonBytes = (fields) => encoder.encode(JSON.stringify(fields)).length;
