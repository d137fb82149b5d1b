// Rates, made of the totals that the server counts: a reading is what it had counted at one moment, and
// between two readings lies a rate, however long nobody looked. Totals begin anew with the server, and with
// the ruleset of a policy, unless a compiled procedure asks that.

import { isRefusal } from "./outcomes.js";

export const WINDOW_MS = 15 * 60_000;
const STEP_MS = 5000;

/** So many answers, a second apart, make the rate of now. */
const RECENT = 6;

/** Fewer earlier decisions say nothing of what is usual. */
const USUAL_DECISIONS_MIN = 100;

function totalsOf({ policy, compiled, ruleset, decisions_total, outcomes, rules }) {
  const sum = (test) =>
    Object.entries(outcomes).reduce((total, [outcome, number]) => total + (test(outcome) ? number : 0), 0);
  return {
    policy,
    compiled,
    ruleset,
    decisions: decisions_total,
    refused: sum(isRefusal),
    review: sum((outcome) => outcome === "review"),
    hits: new Map(rules.map((rule) => [rule.name, rule.hits_total])),
  };
}

const NOTHING = { decisions: 0, refused: 0, review: 0, hits: new Map() };

/** What a policy had counted at an earlier reading, which is nothing if it began anew since. */
function before(reading, totals) {
  const earlier = reading.policies.get(totals.policy);
  const isSame =
    (totals.compiled || earlier?.ruleset === totals.ruleset) && earlier?.decisions <= totals.decisions;
  return isSame ? earlier : NOTHING;
}

/** What was decided a second between two readings. */
function rate(from, to) {
  const seconds = (to.at - from.at) / 1000;
  const each = (name) => {
    const all = [...to.policies.values()].map((totals) => totals[name] - before(from, totals)[name]);
    return all.reduce((sum, number) => sum + number, 0) / seconds;
  };
  return { at: to.at, decisions: each("decisions"), refused: each("refused"), review: each("review") };
}

/** How a number of hits compares with the usual one: more, fewer, or null if chance explains it. */
function deviation(hits, usual) {
  if (usual === null || Math.abs(hits - usual) < 4 * Math.sqrt(usual + 1)) return null;
  if (hits >= 2 * usual) return "more";
  return hits <= usual / 2 ? "fewer" : null;
}

export class Readings {
  /** One for each step of the window, and the newest. */
  #steps = [];
  #recent = [];

  add({ as_of, policies }) {
    const newest = { at: Date.parse(as_of), policies: new Map() };
    for (const policy of policies) newest.policies.set(policy.policy, totalsOf(policy));
    const last = this.#steps.at(-1);
    // Another server answers, whose clock and totals have nothing to do with the earlier ones.
    if (last?.at > newest.at) this.#steps = this.#recent = [];
    if (last?.at === newest.at) return;
    this.#recent = [...this.#recent, newest].slice(-RECENT);
    const isSameStep = this.#steps.length > 1 && newest.at - this.#steps.at(-2).at < STEP_MS;
    this.#steps = [...(isSameStep ? this.#steps.slice(0, -1) : this.#steps), newest];
    while (this.#steps.length > 2 && newest.at - this.#steps[1].at > WINDOW_MS) this.#steps.shift();
  }

  /** Decisions a second of now, or null as long as there is one reading. */
  rate() {
    return this.#recent.length > 1 ? rate(this.#recent[0], this.#recent.at(-1)) : null;
  }

  /** The rate of each step, oldest first, with the moment when it ended. */
  rates() {
    return this.#steps.slice(1).map((step, index) => rate(this.#steps[index], step));
  }

  /** Since when there are readings, in ms since 1970. */
  since() {
    return this.#steps[0]?.at ?? null;
  }

  /**
   * Rulesets that came into force within the window, `{ at, policy, ruleset }`, as a reading saw them first.
   */
  deployments() {
    return this.#steps.slice(1).flatMap(({ at, policies }, index) => {
      const earlier = this.#steps[index].policies;
      const isNew = ({ policy, ruleset }) => earlier.has(policy) && earlier.get(policy).ruleset !== ruleset;
      return [...policies.values()].filter(isNew).map(({ policy, ruleset }) => ({ at, policy, ruleset }));
    });
  }

  /**
   * Each rule's hits within the window, beside those that its share of all earlier decisions would give,
   * which is null if there were too few.
   */
  rules() {
    const [first, last] = [this.#steps[0], this.#steps.at(-1)];
    return [...(last?.policies.values() ?? [])].flatMap((totals) => {
      const earlier = before(first, totals);
      const decisions = totals.decisions - earlier.decisions;
      return [...totals.hits].map(([name, total]) => {
        const hitsBefore = earlier.hits.get(name) ?? 0;
        const isKnown = earlier.decisions >= USUAL_DECISIONS_MIN;
        const usual = isKnown ? (hitsBefore / earlier.decisions) * decisions : null;
        const hits = total - hitsBefore;
        return { policy: totals.policy, name, hits, usual, deviation: deviation(hits, usual) };
      });
    });
  }
}
