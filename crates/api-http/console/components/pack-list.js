// The list of deployed packs.

import { count, dateTime } from "../lib/format.js";
import { useQuery } from "../lib/hooks.js";
import { get } from "../lib/http.js";
import { consoleUrl } from "../lib/links.js";
import { readPacks, shortId } from "../lib/packs.js";
import { decided, sum } from "../lib/totals.js";
import { html } from "../vendor/preact.js";
import { Async, Badge, Button, Card, Empty, PageHeader, Table } from "./index.js";

function Status({ pack: { pack, proposals, shadow, guards, drafts } }) {
  const link = (text, tone, path, params) =>
    html`<a href=${consoleUrl(path, params)}><${Badge} tone=${tone}>${text}<//></a>`;
  const links = [
    proposals.length > 0 && link("Pending approval", "warning", ["release", pack, proposals.at(-1).ruleset]),
    shadow && link("Shadow running", "info", ["release", pack, shadow]),
    guards.some(({ demoted }) => demoted) && link("Rule demoted", "danger", ["rules", pack]),
    ...drafts.map(({ name }) =>
      link(name === "default" ? "Draft" : `Draft: ${name}`, "info", ["rules", pack], { draft: name }),
    ),
  ].filter(Boolean);
  return html`<div class="row"><${Badge} tone="success">Active<//>${links}</div>`;
}

/** A page that lists the packs, and links each to its own page under `route`. */
export function PackList({ route, title, subtitle }) {
  const packs = useQuery(readPacks, []);
  const totals = useQuery(() => get("/api/v1/decisions/totals", { group_by: "policy,outcome" }), []).data;
  const decisions = ({ pack }) => {
    const rows = totals?.complete ? totals.rows.filter((row) => row.pack === pack) : [];
    return rows.length > 0 ? count(sum(rows, decided)) : "–";
  };
  const href = ({ pack }) => consoleUrl([route, pack]);
  const version = ({ pack, version, ruleset }) =>
    html`<a href=${consoleUrl(["release", pack, "history"])}>Version ${version}</a>
      ${" "}<span class="mono muted small hide-on-phone">${shortId(ruleset)}</span>`;
  const deployed = ({ deployment }) =>
    [dateTime(deployment?.at), deployment?.author].filter(Boolean).join(" by ");
  const columns = [
    { header: "Pack", rowHeader: true, cell: (pack) => html`<a href=${href(pack)}>${pack.pack}</a>` },
    { header: "Policies", hideOnPhone: true, cell: (pack) => pack.policies.join(", ") },
    { header: "Version", nowrap: true, cell: version },
    { header: "Deployed", hideOnPhone: true, cell: deployed },
    { header: "Decisions in 24 hours", numeric: true, hideOnPhone: true, cell: decisions },
    { header: "Status", cell: (pack) => html`<${Status} pack=${pack} />` },
  ];
  const content = (rows) =>
    rows.length > 0
      ? html`<${Card} title="Packs" flush>
          <${Table} label="Deployed packs" rows=${rows} columns=${columns} rowHref=${href} /><//>`
      : html`<${Empty} title="No rule packs deployed">
          Create a pack from a CSV file, or deploy a directory with <code>tollgate rules deploy</code>.<//>`;
  return html`<${PageHeader} title=${title} subtitle=${subtitle}>
      <${Button} icon="plus" href=${consoleUrl(["setup"])}>New pack<//>
    <//>
    <${Async} query=${packs}>${content}<//>`;
}
