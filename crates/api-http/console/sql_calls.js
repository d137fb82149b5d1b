// SQL by `POST /api/v1/sql`, and the catalogue by VoltDB's JSON interface.

import { Failure, exactly, request } from "./http.js";

const SUCCESS = 1;
const NUMBERS = ["TINYINT", "SMALLINT", "INTEGER", "BIGINT", "FLOAT", "DECIMAL"];

/** The conventions are those of `tollgate sql`, whose command the page shows. Only `signal` ends the waiting. */
function ask(format, statements, signal) {
  const body = JSON.stringify({ ...statements, conventions: "voltdb" });
  const headers = { "Content-Type": "application/json" };
  return request(`/api/v1/sql?format=${format}`, { method: "POST", headers, body, signal });
}

/** For each query `{ columns: [{ name, isNumber, isTime }], rows }`, for each change `{ changed_rows }`. */
export async function run(sql, signal) {
  const { results } = await exactly(await ask("json", { sql }, signal));
  const column = ({ name, type }) => ({
    name,
    isNumber: NUMBERS.includes(type),
    isTime: type === "TIMESTAMP" || type === "DATE",
  });
  return results.map((result) => ({ ...result, columns: result.columns?.map(column) }));
}

/** Runs a query again, and never a change. */
export async function parquet(sql, signal) {
  const response = await ask("parquet", { sql, read_only: true }, signal);
  return response.blob().catch(() => Promise.reject(new Failure("lost", "This node does not answer")));
}

/** The columns of each table, view and stream, `{ name, type }`, by its name. */
export async function tables() {
  const body = new URLSearchParams({ Procedure: "@SystemCatalog", Parameters: '["COLUMNS"]' });
  const answer = await exactly(await request("/api/1.0/", { method: "POST", body }));
  if (answer.status !== SUCCESS)
    throw new Failure("refused", (answer.statusstring ?? "It failed").replace(/\.$/, ""));
  const [{ schema: columns, data: rows }] = answer.results;
  const place = (wanted) => columns.findIndex(({ name }) => name === wanted);
  const [table, name, type] = ["TABLE_NAME", "COLUMN_NAME", "TYPE_NAME"].map(place);
  const all = new Map();
  for (const row of rows)
    all.set(row[table], [...(all.get(row[table]) ?? []), { name: row[name], type: row[type] }]);
  return all;
}

/** A spreadsheet would run a text that begins like a formula, and anybody may have written these texts. */
function cell(value, { isTime, isNumber }) {
  if (value === null) return "";
  if (isNumber) return String(value);
  const text = isTime ? timeText(value) : String(value).replace(/^[=+\-@\t\r]/, "'$&");
  return text === "" || /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

function timeText(us) {
  const rest = ((BigInt(us) % 1000n) + 1000n) % 1000n;
  const at = new Date(Number((BigInt(us) - rest) / 1000n));
  return Number.isNaN(at.getTime())
    ? String(us)
    : at.toISOString().replace("Z", `${String(rest).padStart(3, "0")}Z`);
}

export function csv({ columns, rows }) {
  const line = (row) => row.map((value, place) => cell(value, columns[place])).join(",");
  return `${[columns.map(({ name }) => cell(name, {})).join(","), ...rows.map(line)].join("\r\n")}\r\n`;
}
