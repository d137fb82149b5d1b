// The cluster page: current issues with their remedies, the member list and this node's statistics.

import { Async, Badge, Button, PageHeader } from "../../components/index.js";
import { IssueList } from "../../components/issue-list.js";
import { plural } from "../../lib/format.js";
import { isMember, issuesOf } from "../../lib/health.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { html } from "../../vendor/preact.js";
import { Nodes } from "./nodes.js";
import { OperationButton } from "./operations.js";
import { Calls, KeyFigures, LargestTables, RecentEvents, StorageTiers } from "./statistics.js";

/**
 * Fetches this node's status, plus that of imports and exports if another node is the leader. They run only
 * on the leader, so the requests are skipped when there is none and cannot block the page during an outage.
 */
async function readStatus() {
  const status = await get("/api/v1/status");
  const [, ...others] = status.cluster?.nodes ?? [];
  if (!others.some((node) => node.role === "leader" && node.is_alive)) return status;
  const fromLeader = ["/api/v1/imports", "/api/v1/exports"].map((path) => get(path).catch(() => null));
  return Object.assign(status, ...(await Promise.all(fromLeader)));
}

/** Returns the tone and text of the health badge, and a one-line summary. */
function health({ data: status, error }) {
  if (error) return ["neutral", "Unknown"];
  if (!status) return [];
  const [first, ...others] = issuesOf(status);
  if (first) {
    const summary = first.text + (others.length > 0 ? ` (+${plural(others.length, "more issue")})` : "");
    return first.isCritical ? ["danger", "Critical", summary] : ["warning", "Warning", summary];
  }
  if (!status.cluster) return ["success", "Healthy", "Standalone node"];
  const members = status.cluster.nodes.filter(isMember);
  const leader = members.find((node) => node.role === "leader");
  return ["success", "Healthy", `${plural(members.length, "node")}, leader ${leader.name}`];
}

export default function Cluster() {
  const query = useQuery(readStatus, [], { pollMs: 1000 });
  const [tone, state, summary] = health(query);
  const badge = state && html`<${Badge} tone=${tone}>${state}<//>`;
  const content = (status) => html`<${IssueList} issues=${issuesOf(status)} />
    <${KeyFigures} ...${status} />
    <${Nodes} status=${status} />
    <${StorageTiers} ...${status} />
    <div class="grid-2"><${Calls} ...${status} /><${LargestTables} ...${status} /></div>
    <${RecentEvents} ...${status} />`;
  return html`
    <${PageHeader} title="Cluster" badge=${badge} subtitle=${summary}>
      <${Button} variant="ghost" href="/api/v1/status">View JSON<//>
      <${OperationButton} operation="snapshot" label="Take snapshot" />
    <//>
    <${Async} query=${query}>${content}<//>`;
}
