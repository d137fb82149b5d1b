// The requests of the Overview page.

import { apiPath, get, nullIfMissing } from "../../lib/http.js";
import { fullName } from "../../lib/policies.js";
import {
  Buckets,
  DAY_MS,
  MINUTE_MS,
  RETENTION_MS,
  readExtent,
  readSeries,
  readTotals,
  sum,
  warningsOf,
} from "../../lib/totals.js";

/** The ranges that the page can open with, and their lengths. */
const RANGES = [
  ["-1h", DAY_MS / 24],
  ["-24h", DAY_MS],
  ["-7d", 7 * DAY_MS],
  ["-90d", 90 * DAY_MS],
  ["-400d", RETENTION_MS],
];
const WEEK = 2;

const newest = async () => (await get("/api/v1/decisions", { limit: 1 })).decisions[0];

/** Returns the period of each policy's events before all `RANGES`, if imported or its only ones. */
async function readArchived(recent) {
  const to = Math.ceil((Date.now() - RETENTION_MS) / DAY_MS) * DAY_MS;
  const { rows } = await readTotals({ from: 0, to }, { group_by: "policy" });
  const names = rows.filter((row) => row.imported || !recent.has(fullName(row))).map(fullName);
  return new Map(await Promise.all(names.map(async (policy) => [policy, await readExtent({ policy }, to)])));
}

/**
 * Chooses the initial view. Volumes can differ by orders of magnitude, so it shows one policy: the one with
 * the longest recent activity. The range is a week, unless the policy's decisions are all newer or older.
 */
export async function readDefaults() {
  const now = Date.now();
  const readPeriod = async ([, length], period) => {
    const range = { from: now - length, to: now - (RANGES[period - 1]?.[1] ?? 0) };
    return (await readTotals(range, { group_by: "policy" })).rows.map((row) => ({ ...row, period }));
  };
  // Read this first. Otherwise a first decision could arrive after its policy had been found to have none.
  const latest = await newest();
  const periods = await Promise.all(RANGES.map(readPeriod));
  const byPolicy = Map.groupBy(periods.flat(), fullName);
  const archived = await readArchived(byPolicy);
  const ranked = [...byPolicy].sort(([, a], [, b]) => b.length - a.length || sum(b) - sum(a));
  const rangeOf = (policy) => {
    if (archived.has(policy) && !byPolicy.has(policy)) return archived.get(policy);

    const active = (byPolicy.get(policy) ?? periods.flat()).map((row) => row.period);
    if (active.length === 0) return [...archived.values()][0] ?? { from: RANGES[WEEK + 1][0] };

    // An older history, such as an imported one, is shown in full.
    const oldest = Math.max(...active);
    return { from: RANGES[active.some((it) => it <= WEEK) ? Math.min(oldest, WEEK) : oldest][0] };
  };
  const names = [...new Set([...ranked.map(([name]) => name), ...archived.keys()])];
  return { names, rangeOf, archived, isEmpty: !latest && names.length === 0 };
}

/** Fetches the deployments and rollbacks of the policies' packs within a range, as chart markers. */
export async function readDeployments(policies, { from, to }) {
  const packs = [...new Set(policies.map(({ pack }) => pack))];
  const read = async (pack) => {
    const { history = [] } = (await get(apiPath("packs", pack, "history")).catch(nullIfMissing)) ?? {};
    const marker = (entry) => {
      const version = entry.version ? `v${entry.version}` : entry.ruleset.slice(0, 8);
      return {
        ...entry,
        pack,
        x: Date.parse(entry.at),
        label: packs.length > 1 ? `${pack} ${version}` : version,
      };
    };
    return history.filter(({ kind }) => kind === "deployment" || kind === "rollback").map(marker);
  };
  const all = (await Promise.all(packs.map(read))).flat();
  return all.filter(({ x }) => x >= from && x < to).sort((a, b) => a.x - b.x);
}

/** Fetches the totals of a range and of the equally long period before it. A null `policy` selects all. */
export async function readOverview(range, policy, policies) {
  const buckets = new Buckets(range);
  const before = { from: 2 * buckets.from - buckets.to, to: buckets.from };
  // The totals of an old period exist only for whole hours.
  const readBefore = (params) =>
    before.from < Date.now() - RETENTION_MS && (buckets.unit === MINUTE_MS || before.from < 0)
      ? { rows: [] }
      : readTotals(before, params);
  const isSelected = (item) => !policy || fullName(item) === policy;
  const [deployments, ...responses] = await Promise.all([
    readDeployments(
      policies.filter((item) => item.stores_decisions && isSelected(item)),
      buckets,
    ),
    readSeries(buckets, { group_by: "policy,action" }),
    readBefore({ policy, group_by: "policy,outcome" }),
    readSeries(buckets, { policy, group_by: "policy,rule" }),
    readBefore({ policy, group_by: "policy,rule" }),
  ]);
  const [allRows, previous, rules, previousRules] = responses.map((response) => response.rows);
  const [rows, warnings] = [allRows.filter(isSelected), warningsOf(responses)];
  return { buckets, deployments, allRows, rows, previous, rules, previousRules, warnings };
}
