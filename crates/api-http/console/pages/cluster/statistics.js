// This node's statistics. Each component takes the fields of `/api/v1/status` as its properties.

import { Card, Properties, Stat, Stats, Table, Time } from "../../components/index.js";
import { bytes, count, duration, number, percent, plural } from "../../lib/format.js";
import { html } from "../../vendor/preact.js";

const ROWS_SHOWN = 10;

export function KeyFigures({ machine, process, log, calls, ports, service }) {
  const mean = (us, times) => (times > 0 ? `${number(us / times / 1000)} ms` : "–");
  const share =
    machine.memory_bytes > 0 && `${percent(process.resident_bytes / machine.memory_bytes)} of the system`;
  const connections = Object.values(ports).reduce((sum, port) => sum + port.connections, 0);
  return html`<${Stats} label="This node">
    <${Stat} label="Memory used" value=${bytes(process.resident_bytes)} hint=${share} />
    <${Stat} label="Free disk space" value=${bytes(machine.disk_free_bytes)} />
    <${Stat} label="Mean call latency" value=${mean(calls.latency.sum_us, calls.latency.calls)} />
    <${Stat} label="Mean log sync time" value=${mean(log.sync_us, log.syncs)} />
    <${Stat} label="Connections" value=${count(connections)} />
    <${Stat} label="Uptime" value=${duration(service.uptime_s * 1000)} />
  <//>`;
}

/** A table in which each row is a name followed by formatted numbers. */
function NumberTable({ title, headers, rows, footer }) {
  const column = (header, index) => ({
    header,
    rowHeader: index === 0,
    numeric: index > 0,
    cell: (row) => row[index],
  });
  return html`<${Card} title=${title} footer=${footer} flush>
    <${Table} label=${title} columns=${headers.map(column)} rows=${rows} empty="No data yet." />
  <//>`;
}

const largest = (items, size) =>
  items
    .filter((item) => size(item) > 0)
    .sort((a, b) => size(b) - size(a))
    .slice(0, ROWS_SHOWN);

export function Calls({ calls }) {
  const total = ({ name, committed, aborted, failed }) =>
    name.startsWith("@") ? 0 : committed + aborted + failed;
  const row = (item) => [item.name, ...[item.committed, item.aborted, item.failed].map(count)];
  return html`<${NumberTable} title="Calls since startup" rows=${largest(calls.procedures, total).map(row)}
    headers=${["Procedure", "Committed", "Aborted", "Failed"]} />`;
}

export function LargestTables({ storage }) {
  const memory = (table) => table.row_bytes + table.tail_bytes + table.index_bytes;
  const size = (table) => (table.rows > 0 ? memory(table) + table.disk_bytes : 0);
  const row = (table) => [
    table.name.toLowerCase(),
    count(table.rows),
    count(table.disk_rows),
    bytes(memory(table)),
  ];
  return html`<${NumberTable} title="Largest tables" rows=${largest(storage.tables, size).map(row)}
    headers=${["Table", "Rows", "On disk", "Memory"]} />`;
}

function timeUntilFull({ full_in_s, growth_bytes_per_s }) {
  if (full_in_s !== null) return duration(full_in_s * 1000);
  return growth_bytes_per_s === null ? "Measuring" : "Not filling up";
}

export function StorageTiers({ storage, process, disk_tier: disk, capacity }) {
  const total = (key) => storage.tables.reduce((sum, table) => sum + table[key], 0);
  const row = (name, rows, used, projection) => [
    name,
    count(rows),
    bytes(used),
    bytes(projection.available_bytes),
    timeUntilFull(projection),
  ];
  const rows = [
    row("Memory", total("rows") - total("disk_rows"), process.memory_used_bytes, capacity.memory),
    row("Disk", total("disk_rows"), disk.bytes, capacity.disk),
  ];
  const cache = [
    `${bytes(disk.cache_bytes)} of ${bytes(disk.cache_capacity_bytes)}`,
    plural(disk.cache_hits, "hit"),
    plural(disk.cache_misses, "miss", "misses"),
    plural(disk.read_errors, "read error"),
  ];
  return html`<${NumberTable} title="Storage" rows=${rows} footer="Cache: ${cache.join(", ")}"
    headers=${["Tier", "Rows", "Used", "Available", "Time until full"]} />`;
}

export function RecentEvents({ backup, cluster, snapshots, process, recovery, version }) {
  const leaderEvent = ({ at_us, reason }) => [at_us, `Became leader: ${reason}`];
  const all = [
    [process.started_ms * 1000, `Started version ${version} (recovery took ${count(recovery.ms)} ms)`],
    snapshots.last_at_ms > 0 && [
      snapshots.last_at_ms * 1000,
      `Wrote snapshot (${bytes(snapshots.last_bytes)})`,
    ],
    backup?.last_success_us > 0 && [backup.last_success_us, "Backup is complete up to this time"],
    ...(cluster?.leader_changes ?? []).map(leaderEvent),
  ];
  const newest = largest(all.filter(Boolean), ([at]) => at);
  const items = newest.map(([at, text]) => [html`<${Time} micros=${at} />`, text]);
  return html`<${Card} title="Recent node events"><${Properties} items=${items} /><//>`;
}
