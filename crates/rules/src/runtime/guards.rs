//! Guards for newly deployed rules. A *guard* monitors a new or changed rule for a limited time, and demotes
//! it if it declines far more events than its backtest predicted. A demoted rule is still evaluated and
//! recorded, but does not affect decisions.

use crate::model::{Declines, Guard, Policies, Policy, Rule, RuleLogic, words};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_schema::catalog::PackDef;

const FILE: &str = "@guards.json";

/// The number of decisions in a counting window. Resetting the counts keeps a long quiet period from masking
/// a spike.
const DECISIONS_MAX: u64 = 10_000;

/// A map keyed by policy name and then rule name.
pub type ByRule<T> = BTreeMap<String, BTreeMap<String, T>>;

/// The guards requested with a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardRequest {
    /// The guard duration, starting when the rules become active.
    pub lasts_us: i64,
    /// See [`Guard::per_million`].
    pub per_million: ByRule<u32>,
}

impl GuardRequest {
    /// Merges the requests of two approvers, taking the higher rate for each rule. Returns `None` unless both
    /// have the same duration and rules and similar rates. Otherwise, one user could submit false rates to
    /// get a rule demoted or to disable its guard.
    pub(crate) fn merge(&self, other: &GuardRequest) -> Option<GuardRequest> {
        const ONE_PERCENT: u32 = 10_000;

        let count = |request: &GuardRequest| request.per_million.values().map(BTreeMap::len).sum::<usize>();
        let mut agreed = self.clone();
        for (policy, rules) in &mut agreed.per_million {
            for (rule, rate) in rules {
                let theirs = *other.per_million.get(policy)?.get(rule)?;

                // The approvers ran separate backtests, so allow a factor of two or one percentage point.
                let is_similar = theirs.abs_diff(*rate) <= theirs.min(*rate).max(ONE_PERCENT);
                if !is_similar {
                    return None;
                }
                *rate = theirs.max(*rate);
            }
        }

        // The loop found each of our rules in `other`, so equal counts mean equal sets.
        (self.lasts_us == other.lasts_us && count(self) == count(other)).then_some(agreed)
    }

    /// Returns the guards for a deployment from `before` to `after`, and a warning for each requested rule
    /// that cannot be guarded.
    pub fn grant(
        &self,
        pack: &str,
        [before, after]: [&Policies; 2],
        now_us: i64,
    ) -> (ByRule<Guard>, Vec<String>) {
        let mut guards: ByRule<Guard> = ByRule::new();
        let mut warnings = Vec::new();
        for (policy, rules) in &self.per_million {
            let guardable =
                after.get(pack, policy).map(|policy| guardable_rules(policy, before)).unwrap_or_default();
            for (rule, &per_million) in rules {
                if guardable.contains(rule.as_str()) {
                    let guard = Guard { per_million, until_us: now_us + self.lasts_us, is_demoted: false };
                    guards.entry(policy.clone()).or_default().insert(rule.clone(), guard);
                } else {
                    warnings.push(format!(
                        "cannot guard {policy}.{rule}: the rule is unchanged, final or unknown"
                    ));
                }
            }
        }

        (guards, warnings)
    }
}

impl Guard {
    /// Returns whether the declines exceed the limit: twice the expected number (or halfway to all decisions,
    /// if that is lower), plus four standard deviations, plus 10.
    fn is_exceeded(self, declines: u64, decisions: u64) -> bool {
        let expected = decisions * u64::from(self.per_million) / 1_000_000;
        let tolerated = (2 * expected).min(expected.midpoint(decisions));
        declines > tolerated + 4 * expected.isqrt() + 10
    }
}

/// Returns the names of the rules that can be guarded: those that are new, changed or demoted, and for which
/// `may_mute` is true. Established rules are never guarded. If they were, the spike in declines during an
/// attack would demote the very rules that stop the attack.
pub fn guardable_rules<'p>(policy: &'p Policy, active: &Policies) -> BTreeSet<&'p str> {
    let before = active.get(&policy.id.pack, &policy.id.name).into_iter().flat_map(|known| {
        known
            .logic
            .rules
            .iter()
            .filter(|rule| !rule.is_demoted())
            .map(|rule| (&rule.name, signature(&known.logic, rule)))
    });
    let before: BTreeMap<_, _> = before.collect();
    let is_guardable = |rule: &&Rule| {
        policy.logic.may_mute(rule) && before.get(&rule.name) != Some(&signature(&policy.logic, rule))
    };
    policy.logic.rules.iter().filter(is_guardable).map(|rule| rule.name.as_str()).collect()
}

/// Returns the index and guard of each rule in `logic` that is unchanged from `other` and demoted there.
pub fn demoted_in(logic: &RuleLogic, other: &Policy) -> Vec<(usize, Guard)> {
    let demoted = other.logic.rules.iter().filter(|rule| rule.is_demoted());
    demoted.filter_map(|rule| position_of_same(logic, other, rule).zip(rule.guard)).collect()
}

/// Returns the index in `logic` of a rule from `other`, if the rule is unchanged.
fn position_of_same(logic: &RuleLogic, other: &Policy, rule: &Rule) -> Option<usize> {
    logic.rules.iter().position(|candidate| {
        candidate.name == rule.name && signature(logic, candidate) == signature(&other.logic, rule)
    })
}

/// Returns the parts of a rule that determine its decline rate: the points, the action, the condition and the
/// definitions that the condition uses.
fn signature<'p>(logic: &'p RuleLogic, rule: &'p Rule) -> (i64, Option<&'p str>, Vec<&'p str>) {
    let mut texts = vec![rule.when.as_str()];
    // A definition uses only earlier ones, so one backward pass finds the indirect uses too.
    for (name, text) in logic.lets.iter().rev() {
        if texts.iter().flat_map(|known| words(known)).any(|word| word == name) {
            texts.push(text);
        }
    }

    (rule.points, rule.action.as_deref(), texts)
}

/// Returns the guards that carry over a redeployment because their rules are unchanged. Changing one rule
/// must not reactivate another rule that was demoted.
pub fn inherited(pack: &str, [before, after]: [&Policies; 2], now_us: i64) -> ByRule<Guard> {
    let mut guards: ByRule<Guard> = ByRule::new();
    for old in before.of_pack(pack) {
        let Some(new) = after.get(pack, &old.id.name) else { continue };
        let guarded = old.logic.rules.iter().filter_map(|rule| Some((rule, rule.guard?)));

        // A demotion outlasts its guard's period.
        for (rule, guard) in guarded.filter(|(_, guard)| guard.is_demoted || now_us < guard.until_us) {
            if position_of_same(&new.logic, old, rule).is_some() {
                guards.entry(old.id.name.clone()).or_default().insert(rule.name.clone(), guard);
            }
        }
    }

    guards
}

/// Returns the guards stored in a deployed pack.
pub fn from_pack(pack: &PackDef) -> ByRule<Guard> {
    read(text(pack))
}

pub(crate) fn text(pack: &PackDef) -> Option<&str> {
    pack.text(FILE)
}

pub(crate) fn read(text: Option<&str>) -> ByRule<Guard> {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// Returns the pack with its guards replaced.
pub fn with_guards(mut pack: PackDef, guards: &ByRule<Guard>) -> PackDef {
    pack.files.retain(|(name, _)| name != FILE);
    if !guards.is_empty() {
        pack.files.push((FILE.to_string(), serde_json::to_string(guards).expect("the map keys are strings")));
        pack.files.sort_unstable();
    }
    pack
}

pub(crate) fn attach(pack: &PackDef, policies: &mut [Policy]) {
    let guards = from_pack(pack);
    for policy in policies {
        let Some(guards) = guards.get(&policy.id.name) else { continue };
        for rule in policy.logic.rules.iter_mut() {
            rule.guard = guards.get(&rule.name).copied();
        }
    }
}

/// A monitor that checks a policy's counters against its guards.
pub struct GuardMonitor {
    policy: Arc<Policy>,
    /// The policy's decision count at the start of the current counting window.
    decisions: u64,
    /// The decisions in this window that were made by earlier compilations of the policy.
    carried_decisions: u64,
}

/// A rule that exceeded its guard and must be demoted.
#[derive(Debug)]
pub struct Breach {
    pub rule: String,
    pub reason: String,
}

impl GuardMonitor {
    pub fn new(policy: Arc<Policy>) -> GuardMonitor {
        GuardMonitor { decisions: 0, carried_decisions: 0, policy }
    }

    /// Switches to a recompiled policy, and carries the counts over if its rules and guards are unchanged.
    /// Every schema change or shadow deployment recompiles the policy, and that must not reset a guard.
    pub fn update_policy(&mut self, policy: Arc<Policy>) {
        if Arc::ptr_eq(&self.policy, &policy) {
            return;
        }

        let before = &self.policy;
        let carried_decisions = self.decisions_counted();
        let is_same = before.id.ruleset == policy.id.ruleset
            && before.logic.rules.iter().zip(&policy.logic.rules).all(|(old, new)| old.guard == new.guard);

        if is_same {
            for (old, new) in before.stats.declines.iter().zip(&policy.stats.declines) {
                let old = old.counts();
                let mut new = new.counts();
                for (customer, count) in old.iter() {
                    *new.entry(*customer).or_default() += count;
                }
            }
        }

        *self = GuardMonitor {
            carried_decisions: if is_same { carried_decisions } else { 0 },
            ..GuardMonitor::new(policy)
        };
    }

    fn decisions_counted(&self) -> u64 {
        self.carried_decisions + self.policy.stats.counters.decisions() - self.decisions
    }

    /// Returns the rule with the most declines among those that exceeded their guards. Only one rule is
    /// returned, because the others may have exceeded their guards merely by matching events that this rule
    /// declined.
    pub fn check(&mut self, now_us: i64) -> Option<Breach> {
        let policy = &self.policy;
        let declines: Vec<_> = policy.stats.declines.iter().map(Declines::totals).collect();
        let decisions = self.decisions_counted();

        let breaches = policy.logic.rules.iter().enumerate().filter_map(|(position, rule)| {
            let guard = rule.active_guard(now_us)?;
            let (declined, counted) = declines[position];
            (policy.logic.may_mute(rule) && guard.is_exceeded(counted, decisions))
                .then_some((declined, rule, guard))
        });

        let breach = breaches.max_by_key(|(declined, ..)| *declined).map(|(declined, rule, guard)| {
            let name = &rule.name;
            let percent = f64::from(guard.per_million) / 10_000.0;
            let reason = format!(
                "{}.{name} declined {declined} of {decisions} events; its backtest predicted {percent}%",
                policy.id.name
            );
            Breach { rule: name.clone(), reason }
        });

        // Start a new counting window.
        if breach.is_none() && decisions >= DECISIONS_MAX {
            self.decisions += decisions - std::mem::take(&mut self.carried_decisions);
            for declines in self.policy.stats.declines.iter() {
                declines.counts().clear();
            }
        }

        breach
    }
}
