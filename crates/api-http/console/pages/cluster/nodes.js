// The table of cluster members, or of the only node.

import { Badge, Card, Table } from "../../components/index.js";
import { count } from "../../lib/format.js";
import { isMember } from "../../lib/health.js";
import { html } from "../../vendor/preact.js";
import { OperationButton } from "./operations.js";

function stateOf({ is_alive, is_caught_up, impediment }) {
  if (!is_alive) return ["danger", "unreachable"];
  if (impediment) return ["warning", impediment === "drain" ? "drained" : "cannot lead"];
  return is_caught_up ? ["success", "ok"] : ["warning", "lagging"];
}

const badge = ([tone, text]) => html`<${Badge} tone=${tone}>${text}<//>`;

const STANDALONE_COLUMNS = [
  { header: "Node", rowHeader: true, cell: ({ machine }) => machine.hostname },
  {
    header: "Status",
    cell: ({ service: { state } }) => badge([state === "ok" ? "success" : "warning", state]),
  },
  { header: "Partitions", cell: ({ service }) => service.partitions.length },
  { header: "Version", cell: ({ version }) => version },
  { header: "VoltDB", cell: ({ listen }) => listen.volt },
  { header: "HTTP", cell: ({ listen }) => listen.http },
  { header: "Kafka", cell: ({ listen }) => listen.kafka },
];

function Members({ nodes }) {
  const [current] = nodes;
  const committed = Math.max(...nodes.map((node) => node.committed_index));
  const name = (node) => {
    if (node === current) return html`${node.name} <span class="muted">(this node)</span>`;
    const href = `${location.protocol}//${node.http}/console/cluster`;
    return node.http ? html`<a href=${href}>${node.name}</a>` : node.name;
  };
  const actions = (node) => {
    const button = (operation, label) =>
      html`<${OperationButton} operation=${operation} label=${label} node=${node.name} />`;
    return [
      node.role === "follower" && stateOf(node)[1] === "ok" && button("transfer", "Make leader"),
      node === current && node.impediment !== "drain" && button("drain", "Drain"),
      isMember(node) && button("remove", "Remove"),
    ];
  };
  const ifAlive = (cell) => (node) => (node.is_alive ? cell(node) : "–");
  const columns = [
    { header: "Node", rowHeader: true, nowrap: true, cell: name },
    { header: "Status", cell: (node) => badge(stateOf(node)) },
    { header: "Role", cell: (node) => node.role },
    { header: "Version", cell: (node) => node.version || "–" },
    {
      header: "Lag (entries)",
      numeric: true,
      cell: ifAlive((node) => count(committed - node.committed_index)),
    },
    { header: "Clock offset", numeric: true, cell: ifAlive((node) => `${node.clock_offset_ms} ms`) },
    { header: "Actions", numeric: true, cell: actions },
  ];
  const rows = nodes.toSorted((a, b) => a.name.localeCompare(b.name));
  return html`<${Table} label="Nodes" columns=${columns} rows=${rows} rowKey=${(node) => node.member} />`;
}

export function Nodes({ status }) {
  const table = status.cluster
    ? html`<${Members} nodes=${status.cluster.nodes} />`
    : html`<${Table} label="Nodes" columns=${STANDALONE_COLUMNS} rows=${[status]} />`;
  return html`<${Card} title="Nodes" flush>${table}<//>`;
}
