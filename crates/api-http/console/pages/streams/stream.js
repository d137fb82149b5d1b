// A browser for one stream's rows.

import {
  Async,
  Card,
  Command,
  Empty,
  PageHeader,
  Pagination,
  Table,
  Tabs,
  Time,
} from "../../components/index.js";
import { sqlColumn } from "../../components/sql-column.js";
import { tollgate } from "../../lib/cli.js";
import { count, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { apiPath, get } from "../../lib/http.js";
import { urlWith, useParams } from "../../lib/router.js";
import { describeColumn } from "../../lib/sql.js";
import { html } from "../../vendor/preact.js";

const ROWS_SHOWN = 25;

const total = ({ partitions }, key) => partitions.reduce((sum, partition) => sum + partition[key], 0);
export const rowsWritten = (stream) => total(stream, "next_offset");
export const rowsRetained = (stream) => rowsWritten(stream) - total(stream, "first_offset");

const parseInteger = (text) => (/^\d{1,15}$/.test(text) ? Number(text) : null);

/** Fetches a page of rows from one partition, or the newest rows across all partitions. */
async function readStream(name, { partition, offset }) {
  const stream = (await get("/api/v1/streams")).streams.find((item) => item.name === name);
  if (!stream) return {};
  const read = async ({ partition, first_offset, next_offset }) => {
    const from = Math.max(offset ?? next_offset - ROWS_SHOWN, first_offset);
    const { rows } = await get(apiPath("streams", name), { partition, offset: from, limit: ROWS_SHOWN });
    return rows.map((row) => ({ ...row, partition }));
  };
  const chosen = stream.partitions.filter((item) => partition === null || item.partition === partition);
  const rows = (await Promise.all(chosen.map(read))).flat();
  rows.sort((a, b) => (a.partition === b.partition ? b.offset - a.offset : b.timestamp_us - a.timestamp_us));
  return { stream, partition, rows: rows.slice(0, ROWS_SHOWN) };
}

function Rows({ stream, partition, rows, onSeek }) {
  const position = (row) => `${row.partition}:${row.offset}`;
  const columns = [
    { header: "Written", cell: (row) => html`<${Time} micros=${row.timestamp_us} />` },
    { header: "Offset", class: "muted", cell: position },
    ...stream.columns.map((column) => sqlColumn(describeColumn(column), (row) => row.values[column.name])),
  ];
  const tab = (id, label) => ({ id, label, href: urlWith({ partition: id, offset: null }) });
  const tabs = stream.partitions.map(({ partition }) => tab(partition, `Partition ${partition}`));
  const bounds = stream.partitions.find((item) => item.partition === partition);
  const [newest, oldest] = [rows[0]?.offset, rows.at(-1)?.offset];
  const footer =
    bounds &&
    html`<${Pagination} previous="Newer rows" next="Older rows"
      onPrevious=${newest + 1 < bounds.next_offset && (() => onSeek(newest + 1))}
      onNext=${oldest > bounds.first_offset && (() => onSeek(Math.max(oldest - ROWS_SHOWN, 0)))} />`;
  const summary = `${plural(rowsWritten(stream), "row")} written, ${count(rowsRetained(stream))} retained`;
  return html`<${Tabs} label="Partitions" current=${partition} tabs=${[tab(null, "Live tail"), ...tabs]} />
    <${Card} title="Rows, newest first" subtitle=${summary} footer=${footer} flush>
      <${Table} label="Rows" columns=${columns} rows=${rows} rowKey=${position} empty="No rows." />
    <//>`;
}

export function Stream({ name }) {
  const [params, setParams] = useParams();
  const position = { partition: parseInteger(params.partition), offset: parseInteger(params.offset) };
  // Do not poll when a partition is selected, so that the rows stay in place while the user reads them.
  const pollMs = position.partition === null ? 1000 : 0;
  const query = useQuery(() => readStream(name, position), [position], { pollMs, keepPrevious: true });
  const topic = query.data?.stream?.topic;
  const content = (data) =>
    data.stream
      ? html`<${Rows} ...${data} onSeek=${(offset) => setParams({ offset })} />`
      : html`<${Empty} icon="search" title="Stream ${name} not found" />`;
  return html`
    <${PageHeader} title=${name} subtitle=${topic && `Kafka topic ${topic}`}
      breadcrumbs=${[{ label: "All streams", href: "/console/streams" }]}>
      <${Command} text=${tollgate(["stream", "tail", name])} />
    <//>
    <${Async} query=${query}>${content}<//>`;
}
