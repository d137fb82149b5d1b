// Runs SQL through `POST /api/v1/sql`, reads the catalog through the VoltDB JSON API, and formats CSV.

import { Failure, parseJson, request } from "./http.js";

const SUCCESS = 1;
const NUMBERS = ["TINYINT", "SMALLINT", "INTEGER", "BIGINT", "FLOAT", "DECIMAL"];

/** Posts SQL with the same conventions as `tollgate sql`. There is no timeout; abort `signal` to stop. */
function postSql(format, statements, signal) {
  const body = JSON.stringify({ ...statements, conventions: "voltdb" });
  const headers = { "Content-Type": "application/json" };
  return request(`/api/v1/sql?format=${format}`, { method: "POST", headers, body, signal });
}

/**
 * Runs the statements. Returns `{ columns: [{ name, isNumber, isTime }], rows }` for each query and `{
 * changed_rows }` for each write.
 */
export async function run(sql, signal) {
  const { results } = await parseJson(await postSql("json", { sql }, signal));
  const column = ({ name, type }) => ({
    name,
    isNumber: NUMBERS.includes(type),
    isTime: type === "TIMESTAMP" || type === "DATE",
  });
  return results.map((result) => ({ ...result, columns: result.columns?.map(column) }));
}

/** Reruns a query in read-only mode and returns the result as a Parquet blob. */
export async function parquet(sql, signal) {
  const response = await postSql("parquet", { sql, read_only: true }, signal);
  return response.blob().catch(() => Promise.reject(new Failure("unreachable", "Cannot reach this node")));
}

/** Returns a map from each table, view and stream name to its `{ name, type }` columns. */
export async function tables() {
  const body = new URLSearchParams({ Procedure: "@SystemCatalog", Parameters: '["COLUMNS"]' });
  const response = await parseJson(await request("/api/1.0/", { method: "POST", body }));
  if (response.status !== SUCCESS)
    throw new Failure("rejected", (response.statusstring ?? "Could not load the catalog").replace(/\.$/, ""));
  const [{ schema: columns, data: rows }] = response.results;
  const columnIndex = (columnName) => columns.findIndex(({ name }) => name === columnName);
  const [table, name, type, code] = ["TABLE_NAME", "COLUMN_NAME", "TYPE_NAME", "DATA_TYPE"].map(columnIndex);
  // The catalog identifies these two types only by their JDBC codes.
  const typeOf = (row) => ({ 16: "BOOLEAN", 1111: "UUID" })[row[code]] ?? row[type];
  const all = new Map();
  for (const row of rows)
    all.set(row[table], [...(all.get(row[table]) ?? []), { name: row[name], type: typeOf(row) }]);
  return all;
}

/** Formats a CSV cell. Strings that look like formulas get a leading `'` to prevent CSV injection. */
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
  const line = (row) => row.map((value, index) => cell(value, columns[index])).join(",");
  return `${[columns.map(({ name }) => cell(name, {})).join(","), ...rows.map(line)].join("\r\n")}\r\n`;
}
