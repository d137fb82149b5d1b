// Finds decline spikes and unusual rules in totals, and groups amounts by currency.

import { formatMoney, majorUnits } from "../../lib/money.js";
import { findPolicy, fullName } from "../../lib/policies.js";
import { decided, declined, evaluated, share, sum } from "../../lib/totals.js";

/** Minimum number of decisions from which a baseline is computed. */
const BASELINE_DECISIONS_MIN = 100;
const SPIKE_DECLINES_MIN = 10;
const SPIKES_MAX = 3;

/**
 * Compares a count with its baseline. Returns "more", "fewer", or null if the gap is not significant. A
 * baseline that was scaled up from a smaller sample by `scale` is less certain.
 */
function deviation(count, baseline, scale = 1) {
  if (baseline === null || Math.abs(count - baseline) < 4 * Math.sqrt((baseline + scale) * scale))
    return null;
  if (count >= 2 * baseline) return "more";
  return count <= baseline / 2 ? "fewer" : null;
}

/** Returns the largest runs of buckets in which a policy declined far more than usual, newest first. */
export function findSpikes(buckets, rows) {
  const spikes = [...Map.groupBy(rows, fullName)].flatMap(([policy, group]) =>
    findRuns(buckets.sums(group, decided), buckets.sums(group, declined)).map((run) => ({ ...run, policy })),
  );
  const largest = spikes.sort((a, b) => b.declines - a.declines).slice(0, SPIKES_MAX);
  return largest.sort((a, b) => b.first - a.first);
}

function findRuns(counts, declines) {
  const all = counts.map((count, index) => ({ index, count, declines: declines[index] }));
  const rateOf = (part) => sum(part, (bucket) => bucket.declines) / sum(part);
  // The baseline omits the worst tenth of the buckets, so that one spike cannot hide another.
  const ranked = all.filter(({ count }) => count > 0).sort((a, b) => rateOf([a]) - rateOf([b]));
  const typical = ranked.slice(0, Math.floor(ranked.length * 0.9));
  if (sum(typical) < BASELINE_DECISIONS_MIN) return [];
  const isSpike = ({ count, declines }) =>
    declines >= SPIKE_DECLINES_MIN && deviation(declines, rateOf(typical) * count) === "more";
  const [runs, usualRate] = [[], rateOf(all.filter((bucket) => !isSpike(bucket)))];
  for (const { index, count, declines } of all.filter(isSpike)) {
    if (runs.at(-1)?.last !== index - 1) runs.push({ first: index, count: 0, declines: 0, usualRate });
    const run = runs.at(-1);
    Object.assign(run, { last: index, count: run.count + count, declines: run.declines + declines });
  }
  return runs;
}

/** Returns each rule's hits, and the baseline that its previous hit rate predicts, unusual rules first. */
export function ruleStats({ buckets, rows, previous, rules, previousRules }) {
  const byRule = (all) => Map.groupBy(all, (row) => `${fullName(row)} ${row.rule}`);
  const [current, earlier] = [byRule(rules), byRule(previousRules)];
  const decisions = [rows, previous].map((all) => Map.groupBy(all, fullName));
  const stats = [...new Map([...earlier, ...current])].map(([key, [row]]) => {
    const [policy, matches] = [fullName(row), current.get(key) ?? []];
    const [now, before] = decisions.map((byPolicy) => sum(byPolicy.get(policy) ?? [], evaluated));
    const baseline = before >= BASELINE_DECISIONS_MIN ? (sum(earlier.get(key) ?? []) * now) / before : null;
    const hits = sum(matches);
    const [rate, trend] = [share(hits, now), buckets.sums(matches)];
    const gap = deviation(hits, baseline, Math.max(1, now / before));
    return { key, policy, rule: row.rule, hits, rate, trend, baseline, deviation: gap };
  });
  return stats.sort((a, b) => Boolean(b.deviation) - Boolean(a.deviation) || b.hits - a.hits);
}

/**
 * Returns the currencies in `rows`, most frequent first, each with functions that read and format a row's
 * amount. A policy without a currency is its own unit. A removed policy is skipped: its scale is unknown.
 */
export function currenciesOf(rows) {
  const moneyOf = (entry) => findPolicy(entry.policy, entry.pack)?.money;
  const codeOf = (entry) => entry.currency ?? moneyOf(entry).currency;
  const nameOf = (entry) => codeOf(entry) ?? fullName(entry);
  const entriesOf = (row) => row.amounts.filter(moneyOf);
  return [...Map.groupBy(rows.flatMap(entriesOf), nameOf)]
    .sort(([, a], [, b]) => b.length - a.length)
    .map(([name, [first]]) => ({
      name,
      format: (value, options) => formatMoney(value, null, codeOf(first), options),
      amount: (row, field = "amount") =>
        sum(entriesOf(row), (entry) =>
          nameOf(entry) === name ? majorUnits(entry[field], moneyOf(entry), codeOf(entry)) : 0,
        ),
    }));
}
