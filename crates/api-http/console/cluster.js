// The cluster page: current issues with their remedies, the member list and this node's statistics.

import { section } from "./components.js";
import { dialog } from "./dialog.js";
import { h } from "./dom.js";
import { bytes, clock, count, formatDuration, micros, number, percent, plural } from "./format.js";
import { get, request } from "./http.js";
import { isMember, issueList, issuesOf } from "./issues.js";
import { PageController, button, joined, quote, wideTable } from "./page_controller.js";
import { hasPermission, userName } from "./session.js";

const LINES_SHOWN = 10;

const clusterCommand = (subcommand) => (name) => `tollgate cluster ${subcommand} ${quote(name)}`;

/** Operator actions. Each one posts `body` to `path`. */
const OPERATIONS = {
  snapshot: {
    title: () => "Take snapshot",
    text: "A snapshot speeds up the next restart and frees old log segments. Calls are not interrupted.",
    submit: "Take snapshot",
    path: "/api/v1/admin/snapshot",
    command: () =>
      `curl -X POST ${userName() ? `--user ${quote(userName())} ` : ""}${location.origin}/api/v1/admin/snapshot`,
    done: () => "Snapshot written.",
  },
  transfer: {
    title: (name) => `Transfer leadership to ${name}`,
    text: "Calls pause briefly during the transfer.",
    submit: "Transfer",
    path: "/api/v1/cluster/transfer",
    body: (node) => ({ node }),
    command: clusterCommand("transfer"),
    done: (name) => `${name} is now the leader.`,
  },
  drain: {
    title: (name) => `Drain ${name}`,
    text: "The node gives up leadership and stops serving clients until it is restarted.",
    submit: "Drain",
    path: "/api/v1/admin/drain",
    command: clusterCommand("drain"),
    done: (name) => `${name} is drained and safe to stop.`,
  },
  remove: {
    title: (name) => `Remove ${name} from the cluster`,
    text: "This cannot be undone. The node can only rejoin with an empty data directory.",
    submit: "Remove",
    path: "/api/v1/cluster/remove",
    body: (node) => ({ node }),
    command: clusterCommand("remove"),
    done: (name) => `${name} was removed. Stop it and empty its data directory.`,
  },
};

export function cluster(element) {
  let status;
  const openDialog = ({ title, text, submit, path, body, command, done }, name) => {
    const onSubmit = async (_, { signal }) => {
      // Passing `signal` replaces the default timeout, because a snapshot can take minutes.
      const headers = { "Content-Type": "application/json" };
      await request(path, { method: "POST", headers, body: JSON.stringify(body?.(name) ?? {}), signal });
      page.notify(done(name));
    };
    dialog(page, {
      title: title(name),
      text,
      submit,
      command: () => command(name),
      onSubmit,
      needsAuthor: false,
    });
  };
  const actions = Object.entries(OPERATIONS).map(([action, change]) => [
    action,
    (name) => openDialog(change, name),
  ]);
  const page = new PageController(element, "Cluster", () => view(page, status), Object.fromEntries(actions));
  page.poll(read, (response) => (status = response));
  return page.stop;
}

/**
 * Fetches this node's status, plus the export status if another node is the leader. Exports run only on the
 * leader, so that request is skipped when there is none and cannot block the page during an outage.
 */
async function read() {
  const status = await get("/api/v1/status");
  const [, ...others] = status.cluster?.nodes ?? [];
  if (!others.some((node) => node.role === "leader" && node.is_alive)) return status;
  return { ...status, ...(await get("/api/v1/exports").catch(() => null)) };
}

function change(label, action, name) {
  const named = name && `${label}: ${name}`;
  return (
    hasPermission("OPERATE") &&
    button(`${label}…`, action, { value: name, name: named, command: OPERATIONS[action].command(name) })
  );
}

function view(page, status) {
  const issues = issuesOf(status);
  const nodes = section(
    "nodes",
    "Nodes",
    nodeTable(status),
    h("div.buttons", change("Take snapshot", "snapshot")),
  );
  nodes.dataset.key = "nodes";
  return [
    h("div.title", h("h1", headline(page, status, issues)), h("p.as-of", `as of ${clock(page.readAt)}`)),
    page.messages(),
    issueList(issues),
    stats(status),
    nodes,
    tiers(status),
    h("div.halves", procedures(status.calls), tables(status.storage)),
    recentEvents(status),
  ];
}

function headline(page, { cluster }, issues) {
  if (page.failure?.kind === "unreachable") return "Cannot reach this node.";
  if (issues.length > 1) return `${issues[0].text} (+${plural(issues.length - 1, "more issue")})`;
  if (issues.length > 0) return issues[0].text;
  if (!cluster) return "Healthy: standalone node";
  const leader = cluster.nodes.find((node) => node.role === "leader");
  return `Healthy: ${plural(cluster.nodes.filter(isMember).length, "node")}, leader ${leader.name}`;
}

function stats({ machine, process, log, calls, ports, service }) {
  const mean = (us, times) => (times > 0 ? `${number(us / times / 1000)} ms` : "–");
  const share =
    machine.memory_bytes > 0 ? ` (${percent(process.resident_bytes / machine.memory_bytes)})` : "";
  const all = [
    [bytes(process.resident_bytes), `Memory used${share}`],
    [bytes(machine.disk_free_bytes), "Free disk space"],
    [mean(calls.latency.sum_us, calls.latency.calls), "Mean call latency"],
    [mean(log.sync_us, log.syncs), "Mean log sync time"],
    [count(Object.values(ports).reduce((sum, port) => sum + port.connections, 0)), "Connections"],
    [formatDuration(service.uptime_s * 1000), "Uptime"],
  ];
  const stat = ([value, name]) => h("li", h("a", { href: "/api/v1/status" }, h("strong", value), " ", name));
  return h("ul.figures", { "data-key": "figures", "aria-label": "This node" }, all.map(stat));
}

function stateOf({ is_alive, is_caught_up, impediment }) {
  if (!is_alive) return ["reject", "unreachable"];
  if (impediment) return ["review", impediment === "drain" ? "drained" : "cannot lead"];
  return is_caught_up ? ["accept", "ok"] : ["review", "lagging"];
}

function nodeTable({ cluster, machine, version, service, listen }) {
  if (!cluster) {
    const style = service.state === "ok" ? "accept" : "review";
    const cells = [
      h("span.badge", { class: style }, service.state),
      service.partitions.length,
      version,
      listen.volt,
      listen.http,
      listen.kafka,
    ];
    const line = h(
      "tr",
      h("th", { scope: "row" }, machine.hostname),
      cells.map((content) => h("td", content)),
    );
    return wideTable("Nodes", ["Node", "Status", "Partitions", "Version", "VoltDB", "HTTP", "Kafka"], [line]);
  }
  const committed = Math.max(...cluster.nodes.map((node) => node.committed_index));
  const line = (node) => {
    const { name, role, is_alive, http } = node;
    const isCurrent = node === cluster.nodes[0];
    const [style, state] = stateOf(node);
    const buttons = [
      role === "follower" && state === "ok" && change("Make leader", "transfer", name),
      isCurrent && node.impediment !== "drain" && change("Drain", "drain", name),
      isMember(node) && change("Remove", "remove", name),
    ];
    const link = { href: `${location.protocol}//${http}/console/cluster` };
    return h(
      "tr",
      { "data-key": node.member },
      h(
        "th",
        { scope: "row" },
        isCurrent || !http ? name : h("a", link, name),
        isCurrent && h("span.quiet", " (this node)"),
      ),
      h("td", h("span.badge", { class: style }, state)),
      h("td", role),
      h("td", node.version || "–"),
      h("td.number", is_alive ? count(committed - node.committed_index) : "–"),
      h("td.number", is_alive ? `${node.clock_offset_ms} ms` : "–"),
      h("td.number", joined(buttons.filter(Boolean), " ")),
    );
  };
  const nodes = cluster.nodes.toSorted((a, b) => a.name.localeCompare(b.name));
  return wideTable(
    "Nodes",
    ["Node", "Status", "Role", "Version", ">Lag (entries)", ">Clock offset", ">Actions"],
    nodes.map(line),
  );
}

/** Renders the top items by `size`. `toCells` returns an item's name followed by its numeric cells. */
function topItems(name, title, columns, all, size, toCells) {
  const visible = all.filter((item) => size(item) > 0).sort((a, b) => size(b) - size(a));
  const row = ([first, ...rest]) =>
    h(
      "tr",
      h("th", { scope: "row" }, first),
      rest.map((text) => h("td.number", text)),
    );
  const rows = visible.slice(0, LINES_SHOWN).map(toCells).map(row);
  return section(
    name,
    title,
    rows.length > 0 ? wideTable(title, columns, rows) : h("p.empty", "No data yet."),
  );
}

function procedures({ procedures }) {
  const calls = ({ name, committed, aborted, failed }) =>
    name.startsWith("@") ? 0 : committed + aborted + failed;
  const line = (item) => [item.name, ...[item.committed, item.aborted, item.failed].map(count)];
  return topItems(
    "calls",
    "Calls since startup",
    ["Procedure", ">Committed", ">Aborted", ">Failed"],
    procedures,
    calls,
    line,
  );
}

function timeUntilFull({ full_in_s, growth_bytes_per_s }) {
  if (full_in_s !== null) return formatDuration(full_in_s * 1000);
  return growth_bytes_per_s === null ? "Measuring" : "Not filling up";
}

function tiers({ storage, process, disk_tier: disk, capacity }) {
  const total = (key) => storage.tables.reduce((sum, table) => sum + table[key], 0);
  const line = (name, rows, used, projection) => {
    const cells = [count(rows), bytes(used), bytes(projection.available_bytes), timeUntilFull(projection)];
    return h("tr", h("th", { scope: "row" }, name), ...cells.map((text) => h("td.number", text)));
  };
  const lines = [
    line("Memory", total("rows") - total("disk_rows"), process.memory_used_bytes, capacity.memory),
    line("Disk", total("disk_rows"), disk.bytes, capacity.disk),
  ];
  const cache = [
    `${bytes(disk.cache_bytes)} of ${bytes(disk.cache_capacity_bytes)}`,
    plural(disk.cache_hits, "hit"),
    plural(disk.cache_misses, "miss", "misses"),
    plural(disk.read_errors, "read error"),
  ];
  return section(
    "tiers",
    "Storage",
    wideTable("Storage", ["Tier", ">Rows", ">Used", ">Available", ">Time until full"], lines),
    h("p.quiet", `Cache: ${cache.join(", ")}`),
  );
}

function tables({ tables }) {
  const memory = (table) => table.row_bytes + table.tail_bytes + table.index_bytes;
  const size = (table) => (table.rows > 0 ? memory(table) + table.disk_bytes : 0);
  const line = (it) => [it.name.toLowerCase(), count(it.rows), count(it.disk_rows), bytes(memory(it))];
  return topItems("tables", "Largest tables", ["Table", ">Rows", ">On disk", ">Memory"], tables, size, line);
}

function recentEvents({ backup, cluster, snapshots, process, recovery, version }) {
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
  const line = ([at, text]) => h("div", h("dt", micros(at)), h("dd", text));
  const newest = all
    .filter(Boolean)
    .sort(([a], [b]) => b - a)
    .slice(0, LINES_SHOWN);
  return section("node-events", "Recent node events", h("dl.terms", newest.map(line)));
}
