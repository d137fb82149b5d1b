// The streams page: stream sizes, and the progress of imports and exports.

import { Async, Badge, Card, Command, Empty, PageHeader, Table } from "../../components/index.js";
import { IssueList } from "../../components/issue-list.js";
import { count, plural } from "../../lib/format.js";
import { exportIssues, exportsOf, importIssues } from "../../lib/health.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { consoleUrl } from "../../lib/links.js";
import { hasPermission } from "../../lib/session.js";
import { html } from "../../vendor/preact.js";
import { Stream, rowsRetained, rowsWritten } from "./stream.js";

const STATE_TONES = { running: "success", waiting: "warning", stopped: "danger" };

const stateBadge = ({ state }) => html`<${Badge} tone=${STATE_TONES[state]}>${state}<//>`;
const streamUrl = (name) => consoleUrl(["streams", name]);
const streamLink = (name) => html`<a href=${streamUrl(name)}>${name}</a>`;

const STREAM_COLUMNS = [
  { header: "Stream", rowHeader: true, cell: ({ name }) => streamLink(name) },
  { header: "Kafka topic", nowrap: true, hideOnPhone: true, cell: ({ topic }) => topic ?? "–" },
  {
    header: "Columns",
    class: "muted",
    hideOnPhone: true,
    cell: ({ columns }) => columns.map(({ name }) => name.toLowerCase()).join(", "),
  },
  { header: "Rows written", numeric: true, cell: (stream) => count(rowsWritten(stream)) },
  { header: "Rows retained", numeric: true, cell: (stream) => count(rowsRetained(stream)) },
];

const IMPORT_COLUMNS = [
  { header: "Import", rowHeader: true, cell: (item) => item.name },
  { header: "Topic", cell: (item) => item.topic },
  { header: "Target", cell: (item) => item.target },
  { header: "Status", cell: stateBadge },
  { header: "Consumed", numeric: true, cell: (item) => count(item.records) },
  { header: "Lag", numeric: true, cell: ({ lag_records: lag }) => (lag === null ? "–" : count(lag)) },
  { header: "Dead letters", numeric: true, cell: (item) => count(item.dead_letters) },
];

const EXPORT_COLUMNS = [
  { header: "Export", rowHeader: true, cell: (item) => item.export },
  {
    header: "Source",
    cell: ({ mode, stream }) => (mode === "full_table" ? `${stream} (full table export)` : streamLink(stream)),
  },
  {
    header: "Destination",
    cell: ({ topic, files }) => [topic, files !== undefined && ` (${plural(files, "file")})`],
  },
  { header: "Status", cell: stateBadge },
  { header: "Sent", numeric: true, cell: (item) => count(item.rows) },
  { header: "Lag", numeric: true, cell: (item) => count(item.lag_rows) },
  { header: "Dead letters", numeric: true, cell: (item) => count(item.dead_letters) },
  { header: "Lost", numeric: true, cell: (item) => count(item.lost_rows) },
];

async function readAll() {
  const [{ streams }, imported, exported] = await Promise.all([
    get("/api/v1/streams"),
    hasPermission("MONITOR") && get("/api/v1/imports"),
    hasPermission("MONITOR") && get("/api/v1/exports"),
  ]);
  return {
    streams,
    imports: imported ? imported.imports : [],
    exports: exported ? exportsOf(exported.exports) : null,
  };
}

function StreamTable({ streams }) {
  const total = streams.reduce((sum, stream) => sum + rowsWritten(stream), 0);
  const summary = `${plural(streams.length, "stream")}, ${plural(total, "row")} written`;
  const empty = html`<${Empty} icon="stream" title="No streams defined">
    Create a stream with <code>CREATE STREAM</code>, or with <code>[publish]</code> in a policy.
  <//>`;
  return html`<${Card} title="Streams" subtitle=${summary} flush>
    <${Table} label="Streams" columns=${STREAM_COLUMNS} rows=${streams} empty=${empty}
      rowKey=${({ name }) => name} rowHref=${({ name }) => streamUrl(name)} />
  <//>`;
}

function ImportTable({ imports }) {
  return html`<${Card} title="Imports" flush actions=${html`<${Command} text="tollgate import status" />`}>
    <${Table} label="Imports" columns=${IMPORT_COLUMNS} rows=${imports} />
  <//>`;
}

function ExportTable({ exports }) {
  const empty = html`<${Empty} icon="upload" title="No exports configured">
    <p>You can consume topics directly from this node.</p>
    <p>To export to Kafka or a data lake, add <code>[[export]]</code> to the configuration.</p>
  <//>`;
  return html`<${Card} title="Exports" flush actions=${html`<${Command} text="tollgate export status" />`}>
    <${Table} label="Exports" columns=${EXPORT_COLUMNS} rows=${exports} empty=${empty} />
  <//>`;
}

function AllStreams() {
  const query = useQuery(readAll, [], { pollMs: 1000 });
  const content = ({ streams, imports, exports }) => html`<${IssueList}
      issues=${[...importIssues(imports), ...exportIssues(exports ?? [])]} />
    ${imports.length > 0 && html`<${ImportTable} imports=${imports} />`}
    <${StreamTable} streams=${streams} />
    ${exports && html`<${ExportTable} exports=${exports} />`}`;
  return html`<${PageHeader} title="Streams and exports" /><${Async} query=${query}>${content}<//>`;
}

export default function Streams({ path: [name] }) {
  return name ? html`<${Stream} key=${name} name=${name.toUpperCase()} />` : html`<${AllStreams} />`;
}
