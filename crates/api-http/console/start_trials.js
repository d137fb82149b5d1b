// What a newcomer can try: a tap on the metro, or an event for one of the policies. A trial has `label`,
// `hint`, `fields()`, `call(values)` with the procedure and its typed parameters, and `send(values)`, which
// gives `{ said, id }`: the answer in words, and the id of the decision.

import { h } from "./dom.js";
import { get, histories, post, summary } from "./http.js";
import { may } from "./session.js";
import { field } from "./work_dialog.js";
import { choice } from "./work_page.js";

const TAP = "ValidateEntry";

/** The first stations of the demo's line, by their numbers from 1. */
const STATIONS = ["Alewife", "Davis Square", "Porter Square", "Harvard", "Central Square", "Kendall Square"];
const FARE_CENTS = 250;
const BALANCE_CENTS = 5000;

/** The first row of the answer, by the names of its columns in lower case. */
async function call(procedure, parameters) {
  const { results } = await post(`/api/v1/procedures/${encodeURIComponent(procedure)}`, { parameters });
  const [{ columns, rows } = { rows: [] }] = results;
  return (
    rows[0] && Object.fromEntries(columns.map(({ name }, place) => [name.toLowerCase(), rows[0][place]]))
  );
}

/** What is there already is never written over. Only who may see personal columns can look first. */
async function provide(table, key, row) {
  if (!may("DEFAULTPROC") || (may("PERSONAL") && (await call(`${table}.select`, [key])))) return;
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
  const stations = STATIONS.map((name, place) => [String(place + 1), name]);
  return {
    name: "metro",
    label: "A tap on the metro",
    submit: "Tap",
    hint: "Tap twice within a second, or at six stations, and see. A card or a station that is missing is made first.",
    fields: () => [
      field("Card", "card", { type: "number", value: 7, min: 1, max: 2 ** 31 - 1, required: true }),
      choice("Station", "station", stations, "4"),
    ],
    call: (values) => ({ procedure: TAP, parameters: typed(values, NOW) }),
    async send(values) {
      const [card_id, station_id] = [Number(values.card), Number(values.station)];
      await provide("STATIONS", station_id, { station_id, name: STATIONS[station_id - 1], fare: FARE_CENTS });
      await provide("CARDS", card_id, { card_id, balance: BALANCE_CENTS });
      // The clock of a browser may be anywhere.
      const at = Math.floor((await get("/api/v1/health")).timestamp_us / 1000);
      const { message } = await call(
        TAP,
        typed(values, at).map(([, , value]) => value),
      );
      return { said: message, id: `${TAP}:${card_id}:${at * 1000}:0` };
    },
  };
}

/** Stands for the present among parameters, in milliseconds since 1970. */
export const NOW = Symbol("now");

function sample(name, type) {
  if (type === "TIMESTAMP") return new Date().toISOString();
  if (type.startsWith("VAR"))
    return `try-${Math.random().toString(36).slice(2, 6)}`.slice(0, Number(/\d+/.exec(type)?.[0] ?? 8));
  return /amount|cents/.test(name) ? "25" : "1";
}

function ofPolicy({ policy, procedure, entities }, schema) {
  const { properties, required } = schema.properties.parameters.oneOf[1];
  const all = Object.entries(properties).map(([name, { title }]) => [
    name,
    title,
    required.includes(name) ? sample(name, title) : "",
  ]);
  const typed = (values) =>
    all.map(([name, type, first]) => {
      const text = (values[name] ?? first).trim();
      const isNumber = /INT|FLOAT/.test(type) && String(Number(text)) === text;
      return [name, type.replace(/\(.*/, ""), text === "" ? null : isNumber ? Number(text) : text];
    });
  return {
    name: policy,
    label: `An event for ${policy}`,
    submit: "Send",
    hint: "It is a real event: it is kept, and counts for the next ones.",
    fields: () =>
      all.map(([name, type, value]) =>
        field(name, name, { value, required: value !== "", placeholder: type.toLowerCase() }),
      ),
    call: (values) => ({ procedure, parameters: typed(values) }),
    async send(values) {
      const answer = await call(
        procedure,
        typed(values).map(([, , value]) => value),
      );
      const [kind, column] = Object.entries(entities)[0] ?? [];
      const [history] = kind ? await histories(values[column].trim(), { kind, policy, limit: 1 }) : [];
      return { said: h("code", JSON.stringify(answer)), id: history?.events[0]?.id };
    },
  };
}

/** The node's own policies come first: whoever has some has not come for the metro. */
export async function trials() {
  const [{ paths }, totals] = await Promise.all([get("/openapi.json"), may("DECISIONS") ? summary() : null]);
  const schemaOf = (procedure) =>
    paths[`/api/v1/procedures/${procedure}`]?.post.requestBody.content["application/json"].schema;
  const policies = (totals?.policies ?? []).filter(
    (policy) => !policy.compiled && schemaOf(policy.procedure),
  );
  return [
    ...policies.map((policy) => ofPolicy(policy, schemaOf(policy.procedure))),
    ...(schemaOf(TAP) ? [metro()] : []),
  ];
}
