// For who is on call: what is wrong and what to do about it, the nodes, and the figures of this one.

import { h } from "./dom.js";
import { bytes, clock, count, micros, number, percent, plural, span } from "./format.js";
import { get, request } from "./http.js";
import { section } from "./parts.js";
import { may, userName } from "./session.js";
import { isMember, troubleList, troublesOf } from "./troubles.js";
import { dialog } from "./work_dialog.js";
import { WorkPage, button, joined, quote, wideTable } from "./work_page.js";

const LINES_SHOWN = 10;

const ofNode = (what) => (name) => `tollgate cluster ${what} ${quote(name)}`;

/** What operators can do: `body` is sent to `path`. */
const CHANGES = {
  snapshot: {
    title: () => "Take a snapshot",
    text: "Calls go on meanwhile. The next start is quicker, and older parts of the log can go.",
    submit: "Take it",
    path: "/api/v1/admin/snapshot",
    command: () =>
      `curl -X POST ${userName() ? `--user ${quote(userName())} ` : ""}${location.origin}/api/v1/admin/snapshot`,
    done: () => "The snapshot is written.",
  },
  transfer: {
    title: (name) => `Have ${name} lead`,
    text: "Calls wait for a moment while the leader hands over.",
    submit: "Hand over",
    path: "/api/v1/cluster/transfer",
    body: (node) => ({ node }),
    command: ofNode("transfer"),
    done: (name) => `${name} leads.`,
  },
  drain: {
    title: (name) => `Drain ${name}`,
    text: "It hands over and sends its clients away, until it is restarted.",
    submit: "Drain",
    path: "/api/v1/admin/drain",
    command: ofNode("drain"),
    done: (name) => `${name} is drained and may be stopped.`,
  },
  remove: {
    title: (name) => `Remove ${name} from the cluster`,
    text: "That is for good: it can only come back with an empty data directory.",
    submit: "Remove",
    path: "/api/v1/cluster/remove",
    body: (node) => ({ node }),
    command: ofNode("remove"),
    done: (name) => `${name} is no member any more: stop it, and empty its data directory.`,
  },
};

export function cluster(element) {
  let status;
  const ask = ({ title, text, submit, path, body, command, done }, name) => {
    const act = async (_, { signal }) => {
      // A snapshot may take minutes.
      const headers = { "Content-Type": "application/json" };
      await request(path, { method: "POST", headers, body: JSON.stringify(body?.(name) ?? {}), signal });
      page.say(done(name));
    };
    dialog(page, { title: title(name), text, submit, command: () => command(name), act, isSigned: false });
  };
  const actions = Object.entries(CHANGES).map(([action, change]) => [action, (name) => ask(change, name)]);
  const page = new WorkPage(element, "Cluster", () => view(page, status), Object.fromEntries(actions));
  page.poll(read, (answer) => (status = answer));
  return page.stop;
}

/** Only the leader exports. Without one the page is needed most, so it does not wait for that. */
async function read() {
  const status = await get("/api/v1/status");
  const [, ...others] = status.cluster?.nodes ?? [];
  if (!others.some((node) => node.role === "leader" && node.is_alive)) return status;
  return { ...status, ...(await get("/api/v1/exports").catch(() => null)) };
}

function change(label, action, name) {
  const named = name && `${label}: ${name}`;
  return (
    may("OPERATE") &&
    button(`${label}…`, action, { value: name, name: named, command: CHANGES[action].command(name) })
  );
}

function view(page, status) {
  const troubles = troublesOf(status);
  const nodes = section(
    "nodes",
    "Nodes",
    nodeTable(status),
    h("div.buttons", change("Take a snapshot", "snapshot")),
  );
  nodes.dataset.key = "nodes";
  return [
    h("div.title", h("h1", sentence(page, status, troubles)), h("p.as-of", `as of ${clock(page.readAt)}`)),
    page.messages(),
    troubleList(troubles),
    figures(status),
    nodes,
    h("div.halves", procedures(status.calls), tables(status.storage)),
    changes(status),
  ];
}

function sentence(page, { cluster }, troubles) {
  if (page.failure?.kind === "lost") return "This node does not answer.";
  if (troubles.length > 1)
    return `${troubles[0].text} There ${troubles.length > 2 ? "are" : "is"} ${troubles.length - 1} more to look at.`;
  if (troubles.length > 0) return troubles[0].text;
  if (!cluster) return "Nothing is wrong. This node works alone.";
  const leader = cluster.nodes.find((node) => node.role === "leader");
  return `Nothing is wrong. ${leader.name} leads ${plural(cluster.nodes.filter(isMember).length, "node")}.`;
}

function figures({ machine, process, log, calls, ports, service }) {
  const mean = (us, times) => (times > 0 ? `${number(us / times / 1000)} ms` : "–");
  const share =
    machine.memory_bytes > 0 ? `, ${percent(process.resident_bytes / machine.memory_bytes)} of all` : "";
  const all = [
    [bytes(process.resident_bytes), `of memory${share}`],
    [bytes(machine.disk_free_bytes), "free on the disk"],
    [mean(calls.latency.sum_us, calls.latency.calls), "a call, on average"],
    [mean(log.sync_us, log.syncs), "a write to the log"],
    [count(Object.values(ports).reduce((sum, port) => sum + port.connections, 0)), "connections"],
    [span(service.uptime_s * 1000), "since the start"],
  ];
  const figure = ([value, name]) =>
    h("li", h("a", { href: "/api/v1/status" }, h("strong", value), " ", name));
  return h("ul.figures", { "data-key": "figures", "aria-label": "This node" }, all.map(figure));
}

function stateOf({ is_alive, is_caught_up, impediment }) {
  if (!is_alive) return ["reject", "no answer"];
  if (impediment) return ["review", impediment === "drain" ? "drained" : "can't lead"];
  return is_caught_up ? ["accept", "ok"] : ["review", "behind"];
}

function nodeTable({ cluster, machine, version, service, listen }) {
  if (!cluster) {
    const looks = service.state === "ok" ? "accept" : "review";
    const cells = [
      h("span.badge", { class: looks }, service.state),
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
    return wideTable(
      "Nodes",
      ["Node", "State", "Partitions", "Version", "Volt port", "HTTP", "Kafka"],
      [line],
    );
  }
  const committed = Math.max(...cluster.nodes.map((node) => node.committed_index));
  const line = (node) => {
    const { name, role, is_alive, http } = node;
    const isThis = node === cluster.nodes[0];
    const [looks, state] = stateOf(node);
    const buttons = [
      role === "follower" && state === "ok" && change("Have it lead", "transfer", name),
      isThis && node.impediment !== "drain" && change("Drain", "drain", name),
      isMember(node) && change("Remove", "remove", name),
    ];
    const there = { href: `${location.protocol}//${http}/console/cluster` };
    return h(
      "tr",
      { "data-key": node.member },
      h(
        "th",
        { scope: "row" },
        isThis || !http ? name : h("a", there, name),
        isThis && h("span.quiet", " (this one)"),
      ),
      h("td", h("span.badge", { class: looks }, state)),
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
    ["Node", "State", "Role", "Version", ">Entries behind", ">Clock ahead", ">Change"],
    nodes.map(line),
  );
}

/** The largest lines of a table; `line` gives a name and its numbers. */
function largest(name, title, columns, all, size, line) {
  const shown = all.filter((one) => size(one) > 0).sort((a, b) => size(b) - size(a));
  const row = ([first, ...rest]) =>
    h(
      "tr",
      h("th", { scope: "row" }, first),
      rest.map((text) => h("td.number", text)),
    );
  const rows = shown.slice(0, LINES_SHOWN).map(line).map(row);
  return section(
    name,
    title,
    rows.length > 0 ? wideTable(title, columns, rows) : h("p.empty", "There are none yet."),
  );
}

function procedures({ procedures }) {
  const calls = ({ name, committed, aborted, failed }) =>
    name.startsWith("@") ? 0 : committed + aborted + failed;
  const line = (one) => [one.name, ...[one.committed, one.aborted, one.failed].map(count)];
  return largest(
    "calls",
    "Calls since the start",
    ["Procedure", ">Done", ">Refused", ">Failed"],
    procedures,
    calls,
    line,
  );
}

function tables({ tables }) {
  const size = (table) => (table.rows > 0 ? table.row_bytes + table.tail_bytes + table.index_bytes : 0);
  const line = (table) => [table.name.toLowerCase(), count(table.rows), bytes(size(table))];
  return largest("tables", "Largest tables", ["Table", ">Rows", ">Memory"], tables, size, line);
}

function changes({ backup, cluster, snapshots, process, recovery, version }) {
  const led = ({ at_us, reason }) => [at_us, `This node came to lead: ${reason}`];
  const all = [
    [process.started_ms * 1000, `Version ${version} started, and read its data in ${count(recovery.ms)} ms`],
    snapshots.last_at_ms > 0 && [
      snapshots.last_at_ms * 1000,
      `A snapshot of ${bytes(snapshots.last_bytes)} was written`,
    ],
    backup?.last_success_us > 0 && [backup.last_success_us, "All that was answered by then is backed up"],
    ...(cluster?.leader_changes ?? []).map(led),
  ];
  const line = ([at, text]) => h("div", h("dt", micros(at)), h("dd", text));
  const newest = all
    .filter(Boolean)
    .sort(([a], [b]) => b - a)
    .slice(0, LINES_SHOWN);
  return section("lately", "Last changes on this node", h("dl.terms", newest.map(line)));
}
