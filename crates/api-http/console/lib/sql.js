// Runs SQL through `POST /api/v1/sql`, reads the catalog through the VoltDB JSON API, and formats CSV.

import { csvCell, toCsv } from "./csv.js";
import { Failure, jsonOptions, parseJson, request } from "./http.js";
import { hasPermission } from "./session.js";

const SUCCESS = 1;
const NUMBERS = ["TINYINT", "SMALLINT", "INTEGER", "BIGINT", "OID", "REAL", "FLOAT", "DECIMAL"];
const TIMES = ["DATE", "TIMESTAMP", "TIMESTAMP WITHOUT TIME ZONE"];

/** The views of docs/reference/system-views.md by required permission. The VoltDB catalog omits them. */
const SYSTEM_VIEWS = {
  DECISIONS: ["DECISIONS", "LABELS", "DECISION_TOTALS", "RULE_TOTALS"],
  REVIEW: ["CASES", "REVIEWS"],
};

/** Classifies a `{ name, type }` column for display. */
export const describeColumn = ({ name, type }) => ({
  name,
  isNumber: NUMBERS.includes(type),
  isTime: TIMES.includes(type),
});

/** Formats a value that is not NULL. An array becomes JSON, which keeps its elements apart. */
export const valueText = (value) => (Array.isArray(value) ? JSON.stringify(value) : String(value));

/** Posts SQL. There is no timeout; abort `signal` to stop. */
function postSql(format, statements, signal) {
  const options = jsonOptions("POST", statements);
  return request(`/api/v1/sql?format=${format}`, { ...options, signal });
}

/**
 * Runs the statements. Returns `{ columns: [{ name, isNumber, isTime }], rows }` for each query and `{
 * changed_rows }` for each write.
 */
export async function runSql(sql, signal) {
  const { results } = await parseJson(await postSql("json", { sql }, signal));
  return results.map((result) => ({ ...result, columns: result.columns?.map(describeColumn) }));
}

/** Reruns a query in read-only mode and returns the result as a Parquet blob. */
export async function queryToParquet(sql, signal) {
  const response = await postSql("parquet", { sql, read_only: true }, signal);
  return response.blob().catch(() => Promise.reject(new Failure("unreachable", "Cannot reach this node")));
}

/** Returns a map from each table, view and stream name to its `{ name, type }` columns. */
export async function readTables() {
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

/** Returns a `[name, columns]` pair for each system view that the user can query. */
export async function readSystemViews(signal) {
  const permitted = Object.keys(SYSTEM_VIEWS).filter(hasPermission);
  const views = [];
  for (const name of permitted.flatMap((permission) => SYSTEM_VIEWS[permission])) {
    const [{ columns }] = await runSql(`SELECT * FROM tollgate.${name} LIMIT 0`, signal);
    views.push([`TOLLGATE.${name}`, columns]);
  }
  return views;
}

function timeText(us) {
  const rest = ((BigInt(us) % 1000n) + 1000n) % 1000n;
  const at = new Date(Number((BigInt(us) - rest) / 1000n));
  return Number.isNaN(at.getTime())
    ? String(us)
    : at.toISOString().replace("Z", `${String(rest).padStart(3, "0")}Z`);
}

/** Formats a query result as CSV, with times in UTC. */
export function resultToCsv({ columns, rows }) {
  const cell = (value, index) => {
    // Large integers and decimals are strings, but their minus sign is not a formula.
    if (value === null || columns[index].isNumber) return String(value ?? "");
    return csvCell(columns[index].isTime ? timeText(value) : valueText(value));
  };
  return toCsv([columns.map(({ name }) => name)]) + toCsv(rows, cell);
}
