// Derives rates from samples of the server's cumulative counters. Counters reset when the server restarts.
// They also reset when a policy's ruleset changes, unless a compiled procedure calls that policy.

import { isDecline } from "./outcomes.js";

export const WINDOW_MS = 15 * 60_000;
const STEP_MS = 5000;

/** Number of samples, one second apart, over which the current rate is averaged. */
const RECENT = 6;

/** Minimum number of earlier decisions required for a baseline. */
const BASELINE_DECISIONS_MIN = 100;

function totalsOf({ policy, compiled, ruleset, decisions_total, outcomes, rules }) {
  const sum = (test) =>
    Object.entries(outcomes).reduce((total, [outcome, number]) => total + (test(outcome) ? number : 0), 0);
  return {
    policy,
    compiled,
    ruleset,
    decisions: decisions_total,
    declined: sum(isDecline),
    review: sum((outcome) => outcome === "review"),
    hits: new Map(rules.map((rule) => [rule.name, rule.hits_total])),
  };
}

const ZERO_COUNTERS = { decisions: 0, declined: 0, review: 0, hits: new Map() };

/** Returns a policy's counters in an earlier sample, or zeros if they have been reset since. */
function earlierTotals(sample, totals) {
  const earlier = sample.policies.get(totals.policy);
  const isSame =
    (totals.compiled || earlier?.ruleset === totals.ruleset) && earlier?.decisions <= totals.decisions;
  return isSame ? earlier : ZERO_COUNTERS;
}

/** Returns the per-second rates between two samples. */
function rate(from, to) {
  const seconds = (to.at - from.at) / 1000;
  const perSecond = (name) => {
    const all = [...to.policies.values()].map((totals) => totals[name] - earlierTotals(from, totals)[name]);
    return all.reduce((sum, number) => sum + number, 0) / seconds;
  };
  return {
    at: to.at,
    decisions: perSecond("decisions"),
    declined: perSecond("declined"),
    review: perSecond("review"),
  };
}

/** Compares a hit count with its baseline. Returns "more", "fewer", or null if the gap is not significant. */
function deviation(hits, baseline) {
  if (baseline === null || Math.abs(hits - baseline) < 4 * Math.sqrt(baseline + 1)) return null;
  if (hits >= 2 * baseline) return "more";
  return hits <= baseline / 2 ? "fewer" : null;
}

export class Samples {
  /** One sample per step of the window, plus the newest sample. */
  #steps = [];
  #recent = [];

  add({ as_of, policies }) {
    const newest = { at: Date.parse(as_of), policies: new Map() };
    for (const policy of policies) newest.policies.set(policy.policy, totalsOf(policy));
    const last = this.#steps.at(-1);
    // Time went backwards, so assume that a different server responded and discard the earlier samples.
    if (last?.at > newest.at) this.#steps = this.#recent = [];
    if (last?.at === newest.at) return;
    this.#recent = [...this.#recent, newest].slice(-RECENT);
    const isSameStep = this.#steps.length > 1 && newest.at - this.#steps.at(-2).at < STEP_MS;
    this.#steps = [...(isSameStep ? this.#steps.slice(0, -1) : this.#steps), newest];
    while (this.#steps.length > 2 && newest.at - this.#steps[1].at > WINDOW_MS) this.#steps.shift();
  }

  /** Returns the current rates, or null until there are two samples. */
  rate() {
    return this.#recent.length > 1 ? rate(this.#recent[0], this.#recent.at(-1)) : null;
  }

  /** Returns the rates and end time of each step, oldest first. */
  rates() {
    return this.#steps.slice(1).map((step, index) => rate(this.#steps[index], step));
  }

  /** Returns the time of the oldest sample (Unix ms), or null. */
  since() {
    return this.#steps[0]?.at ?? null;
  }

  /**
   * Returns the deployments in the window as `{ at, policy, ruleset }`, timed by when they were first seen.
   */
  deployments() {
    return this.#steps.slice(1).flatMap(({ at, policies }, index) => {
      const earlier = this.#steps[index].policies;
      const isNew = ({ policy, ruleset }) => earlier.has(policy) && earlier.get(policy).ruleset !== ruleset;
      return [...policies.values()].filter(isNew).map(({ policy, ruleset }) => ({ at, policy, ruleset }));
    });
  }

  /**
   * Returns each rule's hit count in the window and its baseline, which is the count predicted by its earlier
   * hit rate. The baseline is null if there were too few earlier decisions.
   */
  rules() {
    const [first, last] = [this.#steps[0], this.#steps.at(-1)];
    return [...(last?.policies.values() ?? [])].flatMap((totals) => {
      const earlier = earlierTotals(first, totals);
      const decisions = totals.decisions - earlier.decisions;
      return [...totals.hits].map(([name, total]) => {
        const hitsBefore = earlier.hits.get(name) ?? 0;
        const isKnown = earlier.decisions >= BASELINE_DECISIONS_MIN;
        const baseline = isKnown ? (hitsBefore / earlier.decisions) * decisions : null;
        const hits = total - hitsBefore;
        return { policy: totals.policy, name, hits, baseline, deviation: deviation(hits, baseline) };
      });
    });
  }
}
