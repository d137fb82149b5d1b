// Example events: a metro tap, and an event for each policy. An example has form `fields`, their initial
// `values()`, `call(values)` and `send(values)`. `call` returns the procedure, its typed parameters and the
// `path` of an endpoint that accepts them. `send` returns the `message` and `findId()` for the decision ID.

import { apiPath, get, post } from "../../lib/http.js";
import { fullName } from "../../lib/policies.js";
import { hasPermission } from "../../lib/session.js";

const TAP = "ValidateEntry";
const METRO_POLICY = "transit.entry_fraud";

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
  const typed = ({ card, station }, at) => [
    ["card_id", "INTEGER", Number(card)],
    ["date_time", "BIGINT", at],
    ["station_id", "INTEGER", Number(station)],
    ["activity_code", "TINYINT", 1],
    ["amount", "INTEGER", 0],
  ];
  const stations = STATIONS.map((name, position) => [String(position + 1), name]);
  return {
    name: "metro",
    submit: "Tap",
    hint: "To trigger a rule, tap twice in a second. Missing cards and stations are created.",
    fields: [
      { label: "Card", name: "card", type: "number", min: 1, max: 2 ** 31 - 1, required: true },
      { label: "Station", name: "station", options: stations },
    ],
    values: () => ({ card: "7", station: "4" }),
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
      const findId = async () => {
        const query = { policy: METRO_POLICY, before: new Date(at + 1).toISOString(), limit: 1 };
        const { histories } = await get(apiPath("decisions", "about", String(card_id)), query);
        return histories[0].events[0].id;
      };
      return { message, findId };
    },
  };
}

/** Parameter placeholder for the current time in Unix milliseconds. */
export const NOW = Symbol("now");

const randomHex = (digits) =>
  Array.from({ length: digits }, () => Math.floor(Math.random() * 16).toString(16)).join("");

function sample(name, type, { id_field, money }) {
  if (type.startsWith("TIMESTAMP")) return new Date().toISOString();
  if (type === "UUID") return `00000000-0000-4000-8000-${randomHex(12)}`;
  if (/amount|cents/.test(name) || name.startsWith(money?.column)) return "25";
  if (name === money?.currency_column) return type.includes("INT") ? "840" : "USD";
  if (/^(VAR|TEXT)/.test(type)) return `try-${randomHex(8)}`.slice(-Number(/\d+/.exec(type)?.[0] ?? 12));
  return name === id_field ? String(2 ** 30 + Number.parseInt(randomHex(7), 16)) : "1";
}

function policyExample(metadata, { properties, required }, path) {
  const { pack, policy, procedure, entities, id_field, money } = metadata;
  const all = Object.entries(properties).map(([name, schema]) => [name, schema["x-sql-type"]]);
  const amounts = [money?.column, `${money?.column}_text`, money?.currency_column];
  const filled = [...required, id_field, ...amounts, ...entities.map(({ column }) => column)];
  const initial = ([name, type]) => [name, filled.includes(name) ? sample(name, type, metadata) : ""];
  const typed = (values) =>
    all.map(([name, type]) => {
      const text = values[name].trim();
      const isNumber = /INT|FLOAT/.test(type) && String(Number(text)) === text;
      return [name, type.replace(/\(.*/, ""), text === "" ? null : isNumber ? Number(text) : text];
    });
  return {
    name: fullName(metadata),
    pack,
    submit: "Send",
    hint: "This sends a real event. It is stored and affects later decisions.",
    fields: all.map(([name, type]) => ({
      name,
      label: name,
      required: required.includes(name),
      placeholder: type.toLowerCase().replace(/^varchar.*/, "text"),
    })),
    values: () => Object.fromEntries(all.map(initial)),
    nextValues: () => Object.fromEntries(all.filter(([name]) => name === id_field).map(initial)),
    call: (values) => ({ procedure, path, parameters: typed(values) }),
    async send(values) {
      const response = await call(
        procedure,
        typed(values).map(([, , value]) => value),
      );
      const findId = async () => {
        if (values[id_field]) return values[id_field].trim();
        const [{ name: type, column }] = entities;
        const filter = { type, key: values[column].trim(), policy, limit: 1 };
        return (await get(apiPath("entities", "events"), filter)).events[0].id;
      };
      return { message: JSON.stringify(response), findId };
    },
  };
}

/** Returns the available examples, with the given policies before the metro example. */
export async function readExamples(policies) {
  const { paths, components } = await get("/openapi.json");
  const resolve = (schema) => components.schemas[schema?.$ref?.split("/").pop()];
  const bodyOf = (path) => resolve(paths[path]?.post.requestBody.content["application/json"]?.schema);
  const schemaOf = (name) => resolve(bodyOf(`/api/v1/procedures/${name}`)?.properties.parameters.oneOf[0]);
  const example = (policy) => {
    const schema = schemaOf(policy.procedure);
    const path = Object.keys(paths).find((it) => paths[it].post?.summary?.endsWith(` ${fullName(policy)}`));
    // An endpoint can rename or nest the fields of the procedure.
    const isFlat = Object.keys(schema.properties).every((name) => bodyOf(path)?.properties[name]);
    return policyExample(policy, schema, isFlat ? path : null);
  };
  // The metro's policy is meant to be called by its procedure, which also charges the fare.
  const isDirect = (policy) => policy.stores_decisions && fullName(policy) !== METRO_POLICY;
  const callable = policies.filter((policy) => isDirect(policy) && schemaOf(policy.procedure));
  return [...callable.map(example), ...(schemaOf(TAP) ? [metro()] : [])];
}
