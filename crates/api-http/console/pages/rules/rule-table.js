// The rules of one policy, with their state, hits, trend and fraud labels.

import {
  ActionBadge,
  Badge,
  Button,
  Card,
  ErrorNotice,
  Notice,
  Sparkline,
  Table,
} from "../../components/index.js";
import { count, percent, plural } from "../../lib/format.js";
import { useQuery } from "../../lib/hooks.js";
import { get } from "../../lib/http.js";
import { decisionsUrl } from "../../lib/links.js";
import { packPath } from "../../lib/packs.js";
import { urlWith } from "../../lib/router.js";
import { hasPermission } from "../../lib/session.js";
import { evaluated, sum } from "../../lib/totals.js";
import { html, useState } from "../../vendor/preact.js";
import { Reason } from "./reason.js";
import { errorsOf, fileUrl } from "./validation.js";

const HOUR_MS = 3_600_000;
const PAGE_SIZE = 200;

/** The periods, each divided into `buckets` of `hours`. */
export const PERIODS = {
  "24h": { label: "24 hours", hours: 1, buckets: 24 },
  "7d": { label: "7 days", hours: 6, buckets: 28 },
  "30d": { label: "30 days", hours: 24, buckets: 30 },
  "90d": { label: "90 days", hours: 72, buckets: 30 },
};

/** Fetches a policy's number of decisions, and the hits, label counts and trend of each rule. */
async function readStats(policy, { hours, buckets }) {
  const startMs = (Math.ceil(Date.now() / HOUR_MS) - hours * buckets) * HOUR_MS;
  const filter = { policy, from: new Date(startMs).toISOString() };
  const read = (params) => get("/api/v1/decisions/totals", { ...filter, ...params });
  const [all, byRule] = await Promise.all([
    read({ group_by: "outcome" }),
    read({ group_by: "rule", interval: `${hours}h` }),
  ]);
  const rules = new Map();
  const of = (name) => rules.get(name) ?? { hits: 0, labeled: 0, fraud: 0, trend: Array(buckets).fill(0) };
  for (const row of byRule.rows) {
    const { hits, labeled, fraud, trend } = of(row.rule);
    trend[Math.min(Math.floor((Date.parse(row.start) - startMs) / HOUR_MS / hours), buckets - 1)] +=
      row.count;
    rules.set(row.rule, {
      hits: hits + row.count,
      labeled: labeled + row.labeled,
      fraud: fraud + row.fraud,
      trend,
    });
  }

  return {
    filter,
    of,
    decisions: sum(all.rows, evaluated),
    warnings: byRule.complete ? null : (byRule.warnings ?? []),
  };
}

const signature = (entry) => entry && JSON.stringify([entry.rule, entry.other_keys]);

/** Returns one row for each rule in any version, with its `draft`, `active`, `base` and `shadow` entries. */
function rowsOf(policy, versions) {
  const rows = new Map();
  for (const [version, policies] of Object.entries({ draft: [policy], ...versions })) {
    for (const entry of policies?.find((other) => other.policy === policy.policy)?.rules ?? []) {
      const { name } = entry.rule;
      rows.set(name, { name, entry, ...rows.get(name), [version]: entry });
    }
  }
  const common = [...rows.values()].filter(({ draft, base }) => draft?.line && base?.line);
  common
    .toSorted((a, b) => a.base.line - b.base.line)
    .forEach((row, at) => (row.isMoved = row !== common[at]));
  return [...rows.values()].filter(({ draft, active, shadow }) => draft || active || shadow);
}

function draftChange({ draft, base, isMoved }) {
  if (signature(draft) === signature(base)) return isMoved && "Moved";
  if (!draft || !base) return draft ? "New" : "Deleted";
  const [isOff, wasOff] = [draft, base].map(({ rule }) => rule.enabled === false);
  if (isOff === wasOff) return "Changed";
  return isOff ? "Disabled" : "Enabled";
}

function State({ row, pack, policy, suppressed }) {
  const { name, draft, active, shadow } = row;
  const guard = pack.guards.find((guard) => guard.policy === policy.policy && guard.rule === name);
  const holders = suppressed?.suppressions.filter(({ rule }) => rule === name).length;
  const more = suppressed?.count > suppressed?.suppressions.length ? "+" : "";
  const live = active?.rule.enabled === false ? ["neutral", "Disabled"] : ["success", "Active"];
  const change = draftChange(row);
  const badges = [
    active && (guard?.demoted ? ["danger", "Demoted"] : live),
    guard && !guard.demoted && Date.parse(guard.guarded_until) > Date.now() && ["neutral", "Guarded"],
    holders > 0 && ["warning", `Suppressed (${count(holders)}${more})`],
    pack.shadow && signature(shadow) !== signature(active) && ["info", shadow ? "Shadow" : "Not in shadow"],
    change && ["info", `${change} in draft`],
    draft?.findings.length > 0 &&
      (errorsOf(draft.findings).length > 0 ? ["danger", "Error"] : ["warning", "Warning"]),
  ];
  return html`<div class="rules-badges">
    ${badges.filter(Boolean).map(([tone, text]) => html`<${Badge} tone=${tone}>${text}<//>`)}
  </div>`;
}

const SIDE_EFFECTS = { give: "Gives points", tag: "Adds a tag", list: "Adds to a list", set: "Sets a value" };

function Effect({ entry: { rule, other_keys }, policy }) {
  const { action, points, precedence } = rule;
  const notes = [
    { final: "Final", allow: "Override" }[precedence],
    ...Object.keys(other_keys).map((key) => SIDE_EFFECTS[key]),
    other_keys.after && `after ${other_keys.after.slice(1, -1)}`,
  ];
  return html`<div class="rules-badges">
    ${action && html`<${ActionBadge} action=${action} outcome=${policy.scope?.actions[action]} />`}
    ${Boolean(points) && html`<span class="nowrap">${points > 0 && "+"}${plural(points, "point")}</span>`}
    ${notes.filter(Boolean).map((note) => html`<span class="muted small nowrap">${note}</span>`)}
  </div>`;
}

function statsColumns(stats) {
  // Delayed rules run after the decision, so they are not in its totals.
  const cell =
    (render) =>
    ({ name, active }) =>
      stats && active && !active.other_keys.after ? render(stats.of(name), name) : "–";
  const hits = ({ hits }, rule) => html`<div><a href=${decisionsUrl({ ...stats.filter, rule })}
      aria-label="${plural(hits, "hit")} of ${rule}">${count(hits)}</a></div>
    ${hits > 0 && html`<div class="muted small">${percent(hits / Math.max(hits, stats.decisions))}</div>`}`;
  const trend = ({ trend }, rule) => html`<${Sparkline} values=${trend} label="Trend of ${rule}" />`;
  const fraud = ({ labeled, fraud }) =>
    labeled > 0
      ? html`${count(fraud)}<div class="muted small nowrap">of ${count(labeled)} labeled</div>`
      : "–";
  return [
    { header: "Hits", numeric: true, cell: cell(hits) },
    { header: "Trend", hideOnPhone: true, cell: cell(trend) },
    { header: "Fraud", numeric: true, hideOnPhone: true, cell: cell(fraud) },
  ];
}

function Toggle({ rule, isBusy, onEdit }) {
  const isOn = rule.enabled !== false;
  const edit = { type: "update_rule", name: rule.name, rule: { ...rule, enabled: isOn ? false : null } };
  return html`<button type="button" class="rules-switch" role="switch" aria-checked=${String(isOn)}
    aria-disabled=${String(isBusy)} aria-label="Enable ${rule.name}" onClick=${() => onEdit(edit)} />`;
}

/** `onEdit` applies an edit to the draft. `versions` has the `active`, `shadow` and `base` policies. */
export function RuleTable(props) {
  const { pack, draft, policy, versions, period, filter, isFirst, isReadOnly } = props;
  const [limit, setLimit] = useState(PAGE_SIZE);
  const [name, decides] = [
    `${pack.pack}.${policy.policy}`,
    !policy.scheduled && pack.policies.includes(policy.policy),
  ];
  const stats = useQuery(decides ? () => readStats(name, PERIODS[period]) : null, [name, period, decides], {
    pollMs: 30_000,
  });
  const readSuppressions = () => get(packPath(pack.pack, "policies", policy.policy, "suppressions"));
  const suppressed = useQuery(decides && hasPermission("REVIEW") ? readSuppressions : null, [name]).data;
  const matches = ({ entry }) =>
    Object.values(entry.rule).join(" ").toLowerCase().includes(filter.trim().toLowerCase());
  const rows = rowsOf(policy, versions).filter(matches);
  const isEditable = (row) => !isReadOnly && row.draft?.line;
  const title = (row) => {
    const href = isEditable(row)
      ? urlWith({ policy: policy.policy, rule: row.name })
      : fileUrl(pack, draft, row.entry);
    const { rule } = row.entry;
    const reason = html`<${Reason} rule=${rule} />`;
    return html`<div>${row.draft ? html`<a href=${href} data-row>${reason}</a>` : reason}</div>
      <div class="rules-condition">${rule.reason && html`<b>${rule.name}</b>: `}${rule.when}</div>`;
  };
  const columns = [
    { header: "Rule", rowHeader: true, class: "rules-name", cell: title },
    { header: "State", cell: (row) => html`<${State} ...${{ row, pack, policy, suppressed }} />` },
    { header: "Action", hideOnPhone: true, cell: ({ entry }) => html`<${Effect} ...${{ entry, policy }} />` },
    ...(policy.scheduled ? [] : statsColumns(stats.data)),
    {
      header: "On",
      cell: (row) => isEditable(row) && html`<${Toggle} ...${props} rule=${row.draft.rule} />`,
    },
  ];
  const kind = policy.scoring ? "Points add up to a score" : "The first matching rule decides";
  const exempt = suppressed?.suppressions.filter(({ rule }) => !rule).length;
  const subtitle = [
    policy.scheduled ? "Runs on a schedule" : kind,
    stats.data && `${plural(stats.data.decisions, "decision")} in ${PERIODS[period].label}`,
    exempt > 0 && `All suppressible rules are suppressed for ${plural(exempt, "customer")}`,
    isReadOnly && "Missing or invalid in the draft",
  ];
  const suggestUrl = urlWith({ policy: policy.policy, suggest: "true", rule: null });
  const actions =
    !isReadOnly &&
    html`${decides && html`<${Button} href=${suggestUrl}>Suggest rules<//>`}
    <${Button} icon="plus" shortcut=${isFirst ? "a" : undefined}
      href=${urlWith({ policy: policy.policy, template: "velocity", rule: null })}>Add rule<//>`;
  const footer =
    rows.length > limit &&
    html`<${Button} onClick=${() => setLimit(limit + PAGE_SIZE)}>
    Show more (${count(rows.length - limit)} left)<//>`;
  return html`
    ${stats.error && html`<${ErrorNotice} error=${stats.error} updatedAt=${stats.updatedAt} />`}
    ${
      stats.data?.warnings &&
      html`<${Notice} tone="warning" title="The hits of ${policy.policy} are partial">
      ${stats.data.warnings.join(" ")}<//>`
    }
    <${Card} title=${policy.policy} subtitle=${subtitle.filter(Boolean).join(" · ")} flush
      actions=${actions} footer=${footer}>
      <${Table} label="Rules of ${policy.policy}" rows=${rows.slice(0, limit)} columns=${columns}
        rowKey=${(row) => row.name} empty=${filter ? "No rules match the filter." : "No rules yet."} />
    <//>`;
}
