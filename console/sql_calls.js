// SQL and the catalogue, by VoltDB's JSON interface. Its form with arrays is the one that tells the columns'
// types, also of a result without rows.

import { Failure, exactly, request } from "./http.js";

const SUCCESS = 1;
const TIMESTAMP = 11;
const NUMBERS = [3, 4, 5, 6, 8, 22];

/** The results of a procedure: `{ columns: [{ name, isNumber, isTime }], rows }` for each. */
async function call(procedure, parameter, options) {
  const body = new URLSearchParams({ Procedure: procedure, Parameters: JSON.stringify([parameter]) });
  const answer = await exactly(await request("/api/1.0/", { method: "POST", body, ...options }));
  if (answer.status !== SUCCESS)
    throw new Failure("refused", (answer.statusstring ?? "It failed").replace(/\.$/, ""));
  const column = ({ name, type }) => ({ name, isNumber: NUMBERS.includes(type), isTime: type === TIMESTAMP });
  return answer.results.map(({ schema, data }) => ({ columns: schema.map(column), rows: data }));
}

/** It may take long: only `signal` ends the waiting. */
export const run = (text, signal) => call("@AdHoc", text, { signal });

/** The columns of each table, view and stream, `{ name, type }`, by its name. */
export async function tables() {
  const [{ columns, rows }] = await call("@SystemCatalog", "COLUMNS");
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
