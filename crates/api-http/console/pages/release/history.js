// A pack's deployment history and its guarded rules.

import { Badge, Button, Card, RuleLink, Table, Time } from "../../components/index.js";
import { command } from "../../lib/cli.js";
import { percent } from "../../lib/format.js";
import { consoleUrl } from "../../lib/links.js";
import { isActivation, versionLabel } from "../../lib/packs.js";
import { html } from "../../vendor/preact.js";

const EVENTS = {
  deployment: "Deployed",
  rollback: "Rolled back",
  proposal: "Approval requested",
  shadow: "Shadow started",
  "end of shadow": "Shadow stopped",
  demotion: "Rule demoted",
};

function Guards({ pack: { pack, guards } }) {
  const rows = guards.filter((guard) => !guard.demoted && Date.parse(guard.guarded_until) > Date.now());
  const columns = [
    { header: "Rule", rowHeader: true, cell: ({ rule }) => html`<${RuleLink} ...${{ rule, pack }} />` },
    { header: "Policy", cell: (guard) => guard.policy },
    { header: "Until", cell: (guard) => html`<${Time} value=${guard.guarded_until} />` },
    {
      header: "Expected decline rate",
      numeric: true,
      cell: (guard) => percent(guard.expected_percent / 100),
    },
  ];
  if (rows.length === 0) return null;
  return html`<${Card} title="Guarded rules" flush><${Table} label="Guards" ...${{ rows, columns }} /><//>`;
}

export function History({ pack }) {
  const url = (ruleset, params) => consoleUrl(["release", pack.pack, ruleset], params);
  const link = ({ ruleset }) => html`<a href=${url(ruleset)}>${versionLabel(pack, ruleset)}</a>`;
  const status = (entry) => {
    const to = entry.ruleset;
    if (entry === pack.deployment) return html`<${Badge} tone="success">Active<//>`;
    if (pack.proposals.includes(entry)) return html`<${Badge} tone="warning">Pending approval<//>`;
    if (!isActivation(entry) || to === pack.ruleset) return null;
    return html`<${Button} small href=${url(to, { dialog: "rollback" })}
      label=${`Roll back to ${versionLabel(pack, to)}`} command=${command(["rollback", pack.pack], { to })}
    >Roll back…<//>`;
  };
  const columns = [
    { header: "Version", rowHeader: true, nowrap: true, cell: link },
    { header: "Event", nowrap: true, cell: ({ kind }) => EVENTS[kind] ?? kind },
    { header: "Time", nowrap: true, cell: ({ at }) => html`<${Time} value=${at} />` },
    { header: "Author", cell: ({ author }) => author ?? "–" },
    { header: "Reason", hideOnPhone: true, cell: ({ note }) => note ?? "–" },
    { header: "Status", numeric: true, cell: status },
  ];
  return html`<${Guards} pack=${pack} />
    <${Card} title="Deployment history" flush>
      <${Table} label="History" rows=${pack.history.toReversed()} columns=${columns}
        empty="No earlier versions" />
    <//>`;
}
