// The streams page: stream sizes, export progress, and a row browser for each stream.

import { consoleUrl } from "./casework.js";
import { section } from "./components.js";
import { h } from "./dom.js";
import { cell, clock, count, micros, plural } from "./format.js";
import { get, parseJson, request } from "./http.js";
import { exportIssues, exportsOf, issueList } from "./issues.js";
import { idOf } from "./links.js";
import { PageController, commandLine, tabs, wideTable } from "./page_controller.js";
import { hasPermission } from "./session.js";

const ROWS_SHOWN = 25;

export function streams(element, url) {
  const name = idOf(url).toUpperCase();
  const params = { partition: integerParam(url, "partition"), offset: integerParam(url, "offset") };
  let state;
  const view = () => (name ? streamView(page, name, state, params) : overview(page, state));
  const page = new PageController(element, name ? `Stream ${name}` : "Streams and exports", view);
  const read = () => (name ? readStream(name, params) : readAll());
  // Do not poll when a partition is selected, so that the rows stay in place while the user reads them.
  if (params.partition === null) page.poll(read, (response) => (state = response));
  else page.read(read, (response) => (state = response));
  return page.stop;
}

function integerParam(url, name) {
  const text = url.searchParams.get(name) ?? "";
  return /^\d{1,15}$/.test(text) ? Number(text) : null;
}

const sum = (all, select) => all.reduce((total, item) => total + select(item), 0);
const written = ({ partitions }) => sum(partitions, (item) => item.next_offset);
const retained = ({ partitions }) => sum(partitions, (item) => item.next_offset - item.first_offset);
const asOf = (page) => h("p.as-of", `as of ${clock(page.readAt)}`);

async function readAll() {
  const [{ streams }, response] = await Promise.all([
    get("/api/v1/streams"),
    hasPermission("MONITOR") && get("/api/v1/exports"),
  ]);
  return { streams, exports: response ? exportsOf(response.exports) : null };
}

function overview(page, { streams, exports }) {
  const issues = exportIssues(exports ?? []);
  const exportStatus = exports?.length > 0 ? ", all exports running" : "";
  const all = `${plural(streams.length, "stream")}, ${plural(sum(streams, written), "row")} written${exportStatus}`;
  const line = (stream) =>
    h(
      "tr",
      h(
        "th",
        { scope: "row" },
        h("a", { href: consoleUrl(["streams", stream.name]), "data-row": true }, stream.name),
      ),
      h("td", stream.topic ?? "–"),
      h("td.quiet", stream.columns.map((column) => column.name.toLowerCase()).join(", ")),
      h("td.number", count(written(stream))),
      h("td.number", count(retained(stream))),
    );
  return [
    h("div.title", h("h1", issues[0]?.text ?? (streams.length > 0 ? all : "No streams defined")), asOf(page)),
    page.messages(),
    issueList(issues),
    section(
      "streams",
      "Streams",
      streams.length > 0
        ? wideTable(
            "Streams",
            ["Stream", "Kafka topic", "Columns", ">Rows written", ">Rows retained"],
            streams.map(line),
          )
        : h(
            "p.empty",
            "Create a stream with ",
            h("code", "CREATE STREAM"),
            ", or with ",
            h("code", "[publish]"),
            " in a policy.",
          ),
    ),
    exports && section("exports", "Exports", exportTable(exports)),
  ];
}

function exportTable(exports) {
  if (exports.length === 0) {
    const hint = [h("code", "[[export]]"), " to the configuration to export to Kafka or a data lake."];
    return h("p.empty", "No exports configured. Consume topics directly from this node, or add ", hint);
  }
  const style = { running: "accept", starting: "", waiting: "review", stopped: "reject" };
  const line = (item) =>
    h(
      "tr",
      h("th", { scope: "row" }, item.export),
      item.mode === "pictures"
        ? h("td", item.stream, h("span.quiet", " (full table export)"))
        : h("td", h("a", { href: consoleUrl(["streams", item.stream]) }, item.stream)),
      h("td", item.topic, item.files !== undefined && h("span.quiet", ` ${plural(item.files, "file")}`)),
      h("td", h("span.badge", { class: style[item.state] }, item.state)),
      [item.rows, item.lag_rows, item.dead_letters, item.lost_rows].map((number) =>
        h("td.number", count(number)),
      ),
    );
  const columns = ["Export", "Source", "Destination", "Status", ">Sent", ">Lag", ">Dead letters", ">Lost"];
  return [wideTable("Exports", columns, exports.map(line)), commandLine("tollgate export status")];
}

/** Fetches a page of rows from one partition, or the newest rows across all partitions. */
async function readStream(name, { partition, offset }) {
  const stream = (await get("/api/v1/streams")).streams.find((item) => item.name === name);
  if (!stream) return {};
  const read = async ({ partition, first_offset, next_offset }) => {
    const from = Math.max(offset ?? next_offset - ROWS_SHOWN, first_offset);
    const query = new URLSearchParams({ partition, offset: from, limit: ROWS_SHOWN });
    const { rows } = await parseJson(await request(`/api/v1/streams/${encodeURIComponent(name)}?${query}`));
    return rows.map((row) => ({ ...row, partition }));
  };
  const chosen = stream.partitions.filter((item) => partition === null || item.partition === partition);
  const rows = (await Promise.all(chosen.map(read))).flat();
  rows.sort((a, b) => (a.partition === b.partition ? b.offset - a.offset : b.timestamp_us - a.timestamp_us));
  return { stream, rows: rows.slice(0, ROWS_SHOWN) };
}

function streamView(page, name, { stream, rows }, { partition }) {
  const back = h("a", { href: consoleUrl(["streams"]) }, "All streams");
  if (!stream) return [h("h1", `Stream ${name} not found`), h("p", back)];
  const at = (partition, offset) =>
    consoleUrl(["streams", name], { partition: `${partition ?? ""}`, offset: `${offset ?? ""}` });
  const tab = (item) => [`Partition ${item.partition}`, at(item.partition), item.partition === partition];
  const bounds = stream.partitions.find((item) => item.partition === partition);
  const [newest, oldest] = [rows[0]?.offset, rows.at(-1)?.offset];
  const older = { href: at(partition, Math.max(oldest - ROWS_SHOWN, 0)), "aria-keyshortcuts": "n" };
  return [
    h(
      "div.title",
      h("h1", `${name}: ${plural(written(stream), "row")} written, ${count(retained(stream))} retained`),
      asOf(page),
    ),
    h(
      "div.metadata",
      h("p", back),
      stream.topic && h("p", "Kafka topic ", h("b", stream.topic)),
      commandLine(`tollgate stream tail ${name}`),
    ),
    tabs("Partitions", [["Live tail", at(), partition === null], ...stream.partitions.map(tab)]),
    page.messages(),
    section(
      "rows",
      "Rows, newest first",
      rows.length > 0 ? rowTable(stream, rows) : h("p.empty", "No rows."),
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
