// Streams and exports: what leaves the node, how far each export has come, and the rows of one stream.

import { address } from "./casework.js";
import { h } from "./dom.js";
import { cell, clock, count, micros, plural } from "./format.js";
import { exactly, get, request } from "./http.js";
import { idOf } from "./links.js";
import { section } from "./parts.js";
import { exportTroubles, exportsOf, troubleList } from "./troubles.js";
import { may } from "./session.js";
import { WorkPage, commandLine, tabs, wideTable } from "./work_page.js";

const ROWS_SHOWN = 25;

export function streams(element, url) {
  const name = idOf(url).toUpperCase();
  const wanted = { partition: whole(url, "partition"), offset: whole(url, "offset") };
  let state;
  const view = () => (name ? oneStream(page, name, state, wanted) : overview(page, state));
  const page = new WorkPage(element, name ? `Stream ${name}` : "Streams and exports", view);
  const read = () => (name ? readStream(name, wanted) : readAll());
  // Rows stand still once a partition is chosen, so that they can be read.
  if (wanted.partition === null) page.poll(read, (answer) => (state = answer));
  else page.read(read, (answer) => (state = answer));
  return page.stop;
}

function whole(url, name) {
  const text = url.searchParams.get(name) ?? "";
  return /^\d{1,15}$/.test(text) ? Number(text) : null;
}

const sum = (all, of) => all.reduce((total, one) => total + of(one), 0);
const written = ({ partitions }) => sum(partitions, (one) => one.next_offset);
const kept = ({ partitions }) => sum(partitions, (one) => one.next_offset - one.first_offset);
const asOf = (page) => h("p.as-of", `as of ${clock(page.readAt)}`);

async function readAll() {
  const [{ streams }, answer] = await Promise.all([
    get("/api/v1/streams"),
    may("MONITOR") && get("/api/v1/exports"),
  ]);
  return { streams, exports: answer ? exportsOf(answer.exports) : null };
}

function overview(page, { streams, exports }) {
  const troubles = exportTroubles(exports ?? []);
  const well = exports?.length > 0 ? ", and every export runs" : "";
  const all = `${plural(streams.length, "stream has", "streams have")} had ${plural(sum(streams, written), "row")}${well}.`;
  const line = (stream) =>
    h(
      "tr",
      h(
        "th",
        { scope: "row" },
        h("a", { href: address(["streams", stream.name]), "data-row": true }, stream.name),
      ),
      h("td", stream.topic ?? "–"),
      h("td.quiet", stream.columns.map((column) => column.name.toLowerCase()).join(", ")),
      h("td.number", count(written(stream))),
      h("td.number", count(kept(stream))),
    );
  return [
    h(
      "div.title",
      h("h1", troubles[0]?.text ?? (streams.length > 0 ? all : "There is no stream yet.")),
      asOf(page),
    ),
    page.messages(),
    troubleList(troubles),
    section(
      "streams",
      "Streams",
      streams.length > 0
        ? wideTable(
            "Streams",
            ["Stream", "Kafka topic", "Columns", ">Rows so far", ">Still kept"],
            streams.map(line),
          )
        : h(
            "p.empty",
            h("code", "CREATE STREAM"),
            " makes one, and so does ",
            h("code", "[publish]"),
            " in a policy.",
          ),
    ),
    exports && section("exports", "Exports", exportTable(exports)),
  ];
}

function exportTable(exports) {
  if (exports.length === 0) {
    const how = [h("code", "[[export]]"), " in the configuration sends rows to Kafka or to a lake."];
    return h("p.empty", "Nothing is exported. Kafka's consumers can read the topics here, and ", how);
  }
  const looks = { running: "accept", starting: "", waiting: "review", stopped: "reject" };
  const line = (one) =>
    h(
      "tr",
      h("th", { scope: "row" }, one.export),
      one.mode === "pictures"
        ? h("td", one.stream, h("span.quiet", " as whole pictures"))
        : h("td", h("a", { href: address(["streams", one.stream]) }, one.stream)),
      h("td", one.topic, one.files !== undefined && h("span.quiet", ` ${plural(one.files, "file")}`)),
      h("td", h("span.badge", { class: looks[one.state] }, one.state)),
      [one.rows, one.lag_rows, one.dead_letters, one.lost_rows].map((number) =>
        h("td.number", count(number)),
      ),
    );
  const columns = ["Export", "Of", "To", "State", ">Sent", ">Behind", ">Dead letters", ">Lost"];
  return [wideTable("Exports", columns, exports.map(line)), commandLine("tollgate export status")];
}

/** The rows of one partition from an offset on, or else the newest of all partitions. */
async function readStream(name, { partition, offset }) {
  const stream = (await get("/api/v1/streams")).streams.find((one) => one.name === name);
  if (!stream) return {};
  const read = async ({ partition, first_offset, next_offset }) => {
    const from = Math.max(offset ?? next_offset - ROWS_SHOWN, first_offset);
    const query = new URLSearchParams({ partition, offset: from, limit: ROWS_SHOWN });
    const { rows } = await exactly(await request(`/api/v1/streams/${encodeURIComponent(name)}?${query}`));
    return rows.map((row) => ({ ...row, partition }));
  };
  const chosen = stream.partitions.filter((one) => partition === null || one.partition === partition);
  const rows = (await Promise.all(chosen.map(read))).flat();
  rows.sort((a, b) => (a.partition === b.partition ? b.offset - a.offset : b.timestamp_us - a.timestamp_us));
  return { stream, rows: rows.slice(0, ROWS_SHOWN) };
}

function oneStream(page, name, { stream, rows }, { partition }) {
  const back = h("a", { href: address(["streams"]) }, "All streams");
  if (!stream) return [h("h1", `There is no stream ${name}.`), h("p", back)];
  const at = (partition, offset) =>
    address(["streams", name], { partition: `${partition ?? ""}`, offset: `${offset ?? ""}` });
  const tab = (one) => [`Partition ${one.partition}`, at(one.partition), one.partition === partition];
  const bounds = stream.partitions.find((one) => one.partition === partition);
  const [newest, oldest] = [rows[0]?.offset, rows.at(-1)?.offset];
  const older = { href: at(partition, Math.max(oldest - ROWS_SHOWN, 0)), "aria-keyshortcuts": "n" };
  return [
    h(
      "div.title",
      h("h1", `${name} has had ${plural(written(stream), "row")}, and keeps ${count(kept(stream))}.`),
      asOf(page),
    ),
    h(
      "div.facts",
      h("p", back),
      stream.topic && h("p", "Kafka topic ", h("b", stream.topic)),
      commandLine(`tollgate stream tail ${name}`),
    ),
    tabs("Partitions", [["Newest, live", at(), partition === null], ...stream.partitions.map(tab)]),
    page.messages(),
    section(
      "rows",
      "Rows, newest first",
      rows.length > 0 ? rowTable(stream, rows) : h("p.empty", "No row is here."),
      bounds &&
        h(
          "p.buttons",
          newest + 1 < bounds.next_offset && h("a", { href: at(partition, newest + 1) }, "Newer rows"),
          oldest > bounds.first_offset && h("a", older, "Older rows"),
        ),
    ),
  ];
}

function rowTable({ columns }, rows) {
  const isNumber = ({ type }) => /INT|FLOAT|DECIMAL/.test(type);
  const line = ({ partition, offset, timestamp_us, values }) =>
    h(
      "tr",
      { "data-key": `${partition} ${offset}` },
      h("td", micros(timestamp_us)),
      h("td.quiet", `${partition}:${offset}`),
      columns.map((column) =>
        h(
          "td",
          { class: isNumber(column) && "number" },
          cell(values[column.name], column.type === "TIMESTAMP"),
        ),
      ),
    );
  const names = columns.map((column) => `${isNumber(column) ? ">" : ""}${column.name.toLowerCase()}`);
  return wideTable("Rows", ["Written", "Offset", ...names], rows.map(line));
}
