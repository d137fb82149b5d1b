// Linked entities: the groups of customers that share something, and the graph and table of all links.

import {
  Async,
  Button,
  Card,
  Checkbox,
  Empty,
  EntityLink,
  Segmented,
  Table,
  Time,
} from "../../components/index.js";
import { plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { usePolicies } from "../../lib/policies.js";
import { useParams } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { html, useState } from "../../vendor/preact.js";
import { EntityActions, ListDialog } from "./actions.js";
import { ENTITIES, Flags, Warnings, countOf, describe, idOf, sentenceCase, total, unique } from "./common.js";
import { Graph } from "./graph.js";

const GROUPS_SHOWN = 3;

const risk = ({ totals }) => (totals.declined + totals.reviewed + totals.fraud) / (totals.events || 1);

/** Returns the first entity of each policy that links entities, starting with the best match for a graph. */
function useCustomerTypes(nodes) {
  const matches = ({ entities }) =>
    entities.filter((it) => nodes.some(({ type }) => type === it.name)).length;
  const linking = usePolicies().filter((policy) => matches(policy) > 1);
  return linking.sort((a, b) => matches(b) - matches(a)).map(({ entities }) => entities[0].name);
}

/** Returns the groups of customers that share the start or one of its neighbors, most suspicious first. */
function sharedGroups({ nodes, edges }, policies) {
  const groupsOf = (shared, index) => {
    if (shared.hub || shared.depth > 1) return [];
    const ends = edges.filter((edge) => edge.source === index || edge.target === index);
    const neighbors = ends.map(({ source, target }) => nodes[source === index ? target : source]);
    const owners = policies.filter(({ entities }) => entities.slice(1).some((it) => it.name === shared.type));
    const types = unique(owners.map(({ entities }) => entities[0].name));
    return types.map((type) => ({ shared, type, members: neighbors.filter((node) => node.type === type) }));
  };
  const groups = nodes.flatMap(groupsOf).filter(({ members }) => members.length > 1);
  return groups.sort((a, b) => a.shared.depth - b.shared.depth || risk(b.shared) - risk(a.shared));
}

/** Names the most suspicious hubs next to the start. A large ring's device is a hub too. */
function Hubs({ nodes }) {
  const [customer] = useCustomerTypes(nodes);
  const hubs = nodes.filter((node) => node.hub && node.depth === 1).sort((a, b) => risk(b) - risk(a));
  const item = ({ type, key, totals, neighbors: { [customer]: customers } }, index) => html`
    ${index > 0 && ", "}${type} <${EntityLink} kind=${type} id=${key} />
    ${customers && ` (${totals.complete ? "" : "at least "}${countOf(customers, customer)})`}`;
  const more = hubs.length > GROUPS_SHOWN ? ` and ${hubs.length - GROUPS_SHOWN} more` : "";
  return (
    hubs.length > 0 &&
    html`<p class="muted small">
      Hubs with too many links to follow: ${hubs.slice(0, GROUPS_SHOWN).map(item)}${more}.</p>`
  );
}

function SharedGroups({ graph, onChange }) {
  const [targets, setTargets] = useState(null);
  const groups = sharedGroups(graph, usePolicies());
  const line = ({ shared, type, members }) => {
    const { totals } = shared;
    const open = members.filter((member) => member.status !== "blocked");
    const facts = [
      `${total(totals, "events")} events`,
      `${totals.declined} declined`,
      `${totals.reviewed} reviewed`,
      totals.fraud > 0 && `${totals.fraud} labeled as fraud`,
      open.length < members.length && `${countOf(members.length - open.length, type)} blocked`,
    ];
    return html`<li key=${idOf(shared) + type} class="entity-group row between">
      <div>
        <p><b>${sentenceCase(shared.type)} <${EntityLink} kind=${shared.type} id=${shared.key} />
          ${` is shared by ${countOf(Math.max(shared.neighbors[type] ?? 0, members.length), type)}`}</b></p>
        <p class="muted small">${facts.filter(Boolean).join(" · ")}</p>
      </div>
      ${
        open.length > 0 &&
        hasPermission("REVIEW") &&
        html`<${Button} small icon="block"
        onClick=${() => setTargets(open)}>Block ${describe(open)}…<//>`
      }
    </li>`;
  };
  const rest = groups.slice(GROUPS_SHOWN);
  return html`
    ${groups.length > 0 && html`<ul class="stack tight">${groups.slice(0, GROUPS_SHOWN).map(line)}</ul>`}
    ${
      rest.length > 0 &&
      html`<details><summary>${countOf(rest.length, "more shared entity")}</summary>
      <ul class="stack tight">${rest.map(line)}</ul></details>`
    }
    <${Hubs} nodes=${graph.nodes} />
    ${
      targets &&
      html`<${ListDialog} action="block" entities=${targets} onDone=${onChange}
      onClose=${() => setTargets(null)} />`
    }`;
}

/** Loads and lists the devices, cards and other entities that an entity shares with other customers. */
export function SharedEntities({ type, entityKey: key }) {
  const query = useQuery(() => get(`${ENTITIES}/links`, { type, key }), [type, key]);
  return html`<${Async} query=${query}>${(graph) => html`
    <${SharedGroups} graph=${graph} onChange=${query.reload} /><${Warnings} warnings=${graph.warnings} />`}
  <//>`;
}

/** The card with an entity's links. `query` loads the graph. */
export function LinkedEntities({ query, onChange }) {
  const [{ hops, hubs }, setParams] = useParams({ hops: "2" });
  const hubCount = query.data?.nodes.slice(1).filter((node) => node.hub).length ?? 0;
  const controls = html`
    ${
      hubCount > 0 &&
      html`<${Checkbox} label=${`Draw ${plural(hubCount, "hub")}`} checked=${Boolean(hubs)}
      onChange=${(checked) => setParams({ hubs: checked ? "1" : null }, { replace: true })} />`
    }
    <${Segmented} label="Distance" value=${hops} options=${[
      ["1", "1 hop"],
      ["2", "2 hops"],
    ]}
      onChange=${(value) => setParams({ hops: value }, { replace: true })} />`;
  return html`<${Card} title="Linked entities" actions=${controls}>
    <${Async} query=${query}>${(graph) => html`<div class="stack">
      <${Warnings} warnings=${graph.warnings} />
      ${
        graph.nodes.length === 1
          ? html`<${Empty} icon="link" title="No linked entities" />`
          : html`<${Links} graph=${graph} showsHubs=${Boolean(hubs)} onChange=${onChange} />`
      }
    </div>`}<//>
  <//>`;
}

function Links({ graph, showsHubs, onChange }) {
  const { nodes } = graph;
  const customerTypes = useCustomerTypes(nodes);
  const [selected, setSelected] = useState(new Set());
  const [{ linked }, setParams] = useParams();
  const ofType = (name) => nodes.filter((node) => node.type === name);
  const types = unique(nodes.slice(1).map((node) => node.type)).sort();
  const type = [linked, ...customerTypes, ...types].find((name) => types.includes(name));
  const selection = nodes.filter((node) => selected.has(idOf(node)));
  const toggle = (id) =>
    setSelected(new Set(selected.has(id) ? [...selected].filter((it) => it !== id) : [...selected, id]));
  const onDone = () => {
    setSelected(new Set());
    onChange();
  };
  const link = (node) => html`<${EntityLink} kind=${node.type} id=${node.key} />`;
  const via = ({ depth, parent }) => ["–", "Direct"][depth] ?? link(nodes[parent]);
  const number = (name) => ({
    header: sentenceCase(name),
    numeric: true,
    cell: (it) => total(it.totals, name),
  });
  const columns = [
    {
      header: sentenceCase(type),
      rowHeader: true,
      cell: (it) => html`<div class="entity-name">${link(it)}<${Flags} entity=${it} /></div>`,
    },
    { header: "Linked by", cell: via },
    ...["events", "declined", "fraud"].map(number),
    {
      header: "Last seen",
      hideOnPhone: true,
      nowrap: true,
      cell: ({ totals }) => totals.last_seen && html`<${Time} value=${totals.last_seen} relative />`,
    },
  ];
  const mayAct = hasPermission("REVIEW");
  return html`
    <${SharedGroups} graph=${graph} onChange=${onChange} />
    <${Graph} graph=${graph} showsHubs=${showsHubs} customer=${customerTypes[0]} selected=${selected}
      onToggle=${toggle} />
    <${Segmented} label="Entity type" value=${type}
      options=${types.map((name) => [name, countOf(ofType(name).length, name)])}
      onChange=${(value) => setParams({ linked: value }, { replace: true })} />
    <div class="entity-table"><${Table} label="Links" rows=${ofType(type)} columns=${columns} rowKey=${idOf}
      rowLabel=${(node) => node.key} ...${mayAct && { selected, onSelect: setSelected }} /></div>
    ${
      selection.length > 0 &&
      html`<div class="entity-group row" role="group" aria-label="Selection">
      <b>${`Selected: ${describe(selection)}`}</b>
      <${EntityActions} entities=${selection} onDone=${onDone} small />
    </div>`
    }`;
}
