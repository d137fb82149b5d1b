// Quickstart examples: a metro tap, and an event for each policy. An example has `label`, `hint`, `fields()`,
// `call(values)` and `send(values)`. `call` returns the procedure and its typed parameters. `send` returns `{
// message, id }`: the response to display and the decision ID.

import { field } from "./dialog.js";
import { h } from "./dom.js";
import { get, histories, post, summary } from "./http.js";
import { dropdown } from "./page_controller.js";
import { hasPermission } from "./session.js";

const TAP = "ValidateEntry";

/** The first stations of the demo line, in order of ID starting at 1. */
const STATIONS = ["Alewife", "Davis Square", "Porter Square", "Harvard", "Central Square", "Kendall Square"];
const FARE_CENTS = 250;
const BALANCE_CENTS = 5000;

/** Calls a procedure and returns the first result row, keyed by lowercase column name. */
async function call(procedure, parameters) {
  const { results } = await post(`/api/v1/procedures/${encodeURIComponent(procedure)}`, { parameters });
  const [{ columns, rows } = { rows: [] }] = results;
  return (
    rows[0] &&
    Object.fromEntries(columns.map(({ name }, position) => [name.toLowerCase(), rows[0][position]]))
  );
}

/** Inserts a row unless it exists. The lookup is skipped for users without the PERSONAL permission. */
async function insertIfMissing(table, key, row) {
  if (!hasPermission("DEFAULTPROC") || (hasPermission("PERSONAL") && (await call(`${table}.select`, [key]))))
    return;
  await call(`${table}.insert`, row).catch((failure) => {
    if (failure.code !== "constraint_violation") throw failure;
  });
}

function metro() {
  const typed = ({ card = 7, station = 4 }, at) => [
    ["card_id", "INTEGER", Number(card)],
    ["date_time", "BIGINT", at],
    ["station_id", "INTEGER", Number(station)],
    ["activity_code", "TINYINT", 1],
    ["amount", "INTEGER", 0],
  ];
  const stations = STATIONS.map((name, position) => [String(position + 1), name]);
  return {
    name: "metro",
    label: "Metro tap",
    submit: "Tap",
    hint: "To trigger a rule, tap twice in a second or at six stations. Missing cards and stations are created.",
    fields: () => [
      field("Card", "card", { type: "number", value: 7, min: 1, max: 2 ** 31 - 1, required: true }),
      dropdown("Station", "station", stations, "4"),
    ],
    call: (values) => ({ procedure: TAP, parameters: typed(values, NOW) }),
    async send(values) {
      const [card_id, station_id] = [Number(values.card), Number(values.station)];
      await insertIfMissing("STATIONS", station_id, {
        station_id,
        name: STATIONS[station_id - 1],
        fare: FARE_CENTS,
      });
      await insertIfMissing("CARDS", card_id, { card_id, balance: BALANCE_CENTS });
      // Use the server's time, because the browser's clock may be wrong.
      const at = Math.floor((await get("/api/v1/health")).timestamp_us / 1000);
      const { message } = await call(
        TAP,
        typed(values, at).map(([, , value]) => value),
      );
      return { message, id: `${TAP}:${card_id}:${at * 1000}:0` };
    },
  };
}

/** Parameter placeholder for the current time in Unix milliseconds. */
export const NOW = Symbol("now");

function sample(name, type) {
  if (type === "TIMESTAMP") return new Date().toISOString();
  if (type.startsWith("VAR"))
    return `try-${Math.random().toString(36).slice(2, 6)}`.slice(0, Number(/\d+/.exec(type)?.[0] ?? 8));
  return /amount|cents/.test(name) ? "25" : "1";
}

function policyExample({ policy, procedure, entities }, { properties, required }) {
  const all = Object.entries(properties).map(([name, { "x-sql-type": type }]) => [
    name,
    type,
    required.includes(name) ? sample(name, type) : "",
  ]);
  const typed = (values) =>
    all.map(([name, type, first]) => {
      const text = (values[name] ?? first).trim();
      const isNumber = /INT|FLOAT/.test(type) && String(Number(text)) === text;
      return [name, type.replace(/\(.*/, ""), text === "" ? null : isNumber ? Number(text) : text];
    });
  return {
    name: policy,
    label: `Policy ${policy}`,
    submit: "Send",
    hint: "This sends a real event. It is stored and affects later decisions.",
    fields: () =>
      all.map(([name, type, value]) =>
        field(name, name, { value, required: value !== "", placeholder: type.toLowerCase() }),
      ),
    call: (values) => ({ procedure, parameters: typed(values) }),
    async send(values) {
      const response = await call(
        procedure,
        typed(values).map(([, , value]) => value),
      );
      const [kind, column] = Object.entries(entities)[0] ?? [];
      const [history] = kind ? await histories(values[column].trim(), { kind, policy, limit: 1 }) : [];
      return { message: h("code", JSON.stringify(response)), id: history?.events[0]?.id };
    },
  };
}

/** Returns the available examples, with the node's own policies before the metro example. */
export async function examples() {
  const [{ paths, components }, totals] = await Promise.all([
    get("/openapi.json"),
    hasPermission("DECISIONS") ? summary() : null,
  ]);
  const resolve = ({ $ref }) => components.schemas[$ref.split("/").pop()];
  const schemaOf = (procedure) => {
    const body = paths[`/api/v1/procedures/${procedure}`]?.post.requestBody.content["application/json"];
    return body && resolve(resolve(body.schema).properties.parameters.oneOf[0]);
  };
  const policies = (totals?.policies ?? []).filter(
    (policy) => !policy.compiled && schemaOf(policy.procedure),
  );
  return [
    ...policies.map((policy) => policyExample(policy, schemaOf(policy.procedure))),
    ...(schemaOf(TAP) ? [metro()] : []),
  ];
}
