//! A *guard* watches a new rule for a while, and demotes it if it declines much more than its back-test said.
//! A demoted rule is still judged and noted, but does not count. Never knows: who looks at the counters, or
//! when.

use crate::model::{Declines, Guard, Policies, Policy, Rule, RuleLogic, words};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_schema::catalog::PackDef;

const FILE: &str = "@guards.json";

/// After so many decisions a watch counts anew, so that a quiet morning hides no bad noon.
const DECISIONS_MAX: u64 = 10_000;

/// Something for some rules, by the names of the policy and the rule.
pub type ByRule<T> = BTreeMap<String, BTreeMap<String, T>>;

/// The guards that somebody asks for with a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardRequest {
    /// From the moment at which the rules come into force.
    pub lasts_us: i64,
    /// See [`Guard::per_million`].
    pub per_million: ByRule<u32>,
}

impl GuardRequest {
    /// The guards with the greater share of each rule, if two have asked for the same time and rules, and
    /// their back-tests are about alike. With made-up figures one of them could else have a rule demoted, or
    /// leave it unguarded.
    pub(crate) fn agreement(&self, other: &GuardRequest) -> Option<GuardRequest> {
        const ONE_PERCENT: u32 = 10_000;
        let count = |request: &GuardRequest| request.per_million.values().map(BTreeMap::len).sum::<usize>();
        let mut agreed = self.clone();
        for (policy, rules) in &mut agreed.per_million {
            for (rule, share) in rules {
                let theirs = *other.per_million.get(policy)?.get(rule)?;
                let is_alike = theirs.abs_diff(*share) <= theirs.min(*share).max(ONE_PERCENT);
                *share = is_alike.then_some(theirs.max(*share))?;
            }
        }
        (self.lasts_us == other.lasts_us && count(self) == count(other)).then_some(agreed)
    }

    /// The guards of a pack that goes from one version to another now, and a warning for each rule that is
    /// named and can't have one.
    pub fn grant(
        &self,
        pack: &str,
        [before, after]: [&Policies; 2],
        now_us: i64,
    ) -> (ByRule<Guard>, Vec<String>) {
        let (mut guards, mut warnings): (ByRule<Guard>, _) = (ByRule::new(), Vec::new());
        for (policy, rules) in &self.per_million {
            let open =
                after.get(pack, policy).map(|policy| guardable_rules(policy, before)).unwrap_or_default();
            for (rule, &per_million) in rules {
                if open.contains(rule.as_str()) {
                    let guard = Guard { per_million, until_us: now_us + self.lasts_us, is_demoted: false };
                    guards.entry(policy.clone()).or_default().insert(rule.clone(), guard);
                } else {
                    warnings
                        .push(format!("{policy}.{rule} gets no guard: it is unchanged, final or not known"));
                }
            }
        }
        (guards, warnings)
    }
}

impl Guard {
    /// Twice as many as expected, and more than chance adds to that: four standard deviations and ten.
    fn is_exceeded(self, declines: u64, decisions: u64) -> bool {
        let expected = decisions * u64::from(self.per_million) / 1_000_000;
        let tolerated = (2 * expected).min(expected.midpoint(decisions));
        declines > tolerated + 4 * expected.isqrt() + 10
    }
}

/// The names of the rules that are new, changed or demoted, and not final. Others get no guard: an attack
/// would demote the very rules that stop it.
pub(crate) fn guardable_rules<'p>(policy: &'p Policy, in_force: &Policies) -> BTreeSet<&'p str> {
    let before = in_force.get(&policy.id.pack, &policy.id.name).into_iter().flat_map(|known| {
        known
            .logic
            .rules
            .iter()
            .filter(|rule| !rule.is_demoted())
            .map(|rule| (&rule.name, gist(&known.logic, rule)))
    });
    let before: BTreeMap<_, _> = before.collect();
    let is_open = |rule: &&Rule| {
        policy.logic.may_mute(rule) && before.get(&rule.name) != Some(&gist(&policy.logic, rule))
    };
    policy.logic.rules.iter().filter(is_open).map(|rule| rule.name.as_str()).collect()
}

/// Its rules that another version has, too, and has demoted: the position of each, and its guard there.
pub(crate) fn demoted_in(logic: &RuleLogic, other: &Policy) -> Vec<(usize, Guard)> {
    let demoted = other.logic.rules.iter().filter(|rule| rule.is_demoted());
    demoted.filter_map(|rule| position_of_same(logic, other, rule).zip(rule.guard)).collect()
}

/// Where it has a rule of another version unchanged.
fn position_of_same(logic: &RuleLogic, other: &Policy, rule: &Rule) -> Option<usize> {
    logic.rules.iter().position(|own| own.name == rule.name && gist(logic, own) == gist(&other.logic, rule))
}

/// What decides how much a rule declines: its points, its action, its condition and the definitions in
/// that.
fn gist<'p>(logic: &'p RuleLogic, rule: &'p Rule) -> (i64, Option<&'p str>, Vec<&'p str>) {
    let mut texts = vec![rule.when.as_str()];
    for (name, text) in logic.lets.iter().rev() {
        if texts.iter().flat_map(|known| words(known)).any(|word| word == name) {
            texts.push(text);
        }
    }
    (rule.points, rule.action.as_deref(), texts)
}

/// The guards that go on when a pack is deployed anew: those of the rules that stay as they are. A change of
/// another rule must not bring back one that was demoted.
pub fn inherited(pack: &str, [before, after]: [&Policies; 2], now_us: i64) -> ByRule<Guard> {
    let mut guards: ByRule<Guard> = ByRule::new();
    for old in before.of_pack(pack) {
        let Some(new) = after.get(pack, &old.id.name) else { continue };
        let guarded = old.logic.rules.iter().filter_map(|rule| Some((rule, rule.guard?)));
        for (rule, guard) in guarded.filter(|(_, guard)| guard.is_demoted || now_us < guard.until_us) {
            if position_of_same(&new.logic, old, rule).is_some() {
                guards.entry(old.id.name.clone()).or_default().insert(rule.name.clone(), guard);
            }
        }
    }
    guards
}

/// The guards of a pack that is in force.
pub fn of(pack: &PackDef) -> ByRule<Guard> {
    read(text(pack))
}

pub(crate) fn text(pack: &PackDef) -> Option<&str> {
    pack.text(FILE)
}

pub(crate) fn read(text: Option<&str>) -> ByRule<Guard> {
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The pack with these guards.
pub fn with(mut pack: PackDef, guards: &ByRule<Guard>) -> PackDef {
    pack.files.retain(|(name, _)| name != FILE);
    if !guards.is_empty() {
        pack.files.push((FILE.to_string(), serde_json::to_string(guards).expect("its keys are texts")));
        pack.files.sort_unstable();
    }
    pack
}

pub(crate) fn attach(pack: &PackDef, policies: &mut [Policy]) {
    let guards = of(pack);
    for policy in policies {
        let Some(guards) = guards.get(&policy.id.name) else { continue };
        policy.logic.rules.iter_mut().for_each(|rule| rule.guard = guards.get(&rule.name).copied());
    }
}

/// A monitor that checks a policy's counters against its guards.
pub struct GuardMonitor {
    policy: Arc<Policy>,
    /// The policy's decision count at the start of the current counting window.
    decisions: u64,
    /// The decisions in this window that were made by earlier compilations of the policy.
    former_decisions: u64,
}

/// A rule that is to be demoted.
#[derive(Debug)]
pub struct Breach {
    pub rule: String,
    pub reason: String,
}

impl GuardMonitor {
    pub fn new(policy: Arc<Policy>) -> GuardMonitor {
        GuardMonitor { decisions: 0, former_decisions: 0, policy }
    }

    /// Goes on with the policy as it is now. Any change of the schema compiles it anew, a shadow too, and
    /// must not spare a rule its guard.
    pub fn follow(&mut self, policy: Arc<Policy>) {
        if Arc::ptr_eq(&self.policy, &policy) {
            return;
        }
        let (before, former_decisions) = (&self.policy, self.decisions_counted());
        let is_same = before.id.ruleset == policy.id.ruleset
            && before.logic.rules.iter().zip(&policy.logic.rules).all(|(old, new)| old.guard == new.guard);
        for (old, new) in before.stats.declines.iter().zip(&policy.stats.declines).filter(|_| is_same) {
            let (old, mut new) = (old.counts(), new.counts());
            old.iter().for_each(|(customer, count)| *new.entry(*customer).or_default() += count);
        }
        *self = GuardMonitor {
            former_decisions: if is_same { former_decisions } else { 0 },
            ..GuardMonitor::new(policy)
        };
    }

    fn decisions_counted(&self) -> u64 {
        self.former_decisions + self.policy.stats.counters.decisions() - self.decisions
    }

    /// The rule that has declined most among those that have exceeded their guards: the others may only have
    /// hit beside it.
    pub fn look(&mut self, now_us: i64) -> Option<Breach> {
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
            let (name, percent) = (&rule.name, f64::from(guard.per_million) / 10_000.0);
            let reason = format!(
                "{}.{name} declined {declined} of {decisions}; its back-test said {percent} %",
                policy.id.name
            );
            Breach { rule: name.clone(), reason }
        });
        if breach.is_none() && decisions >= DECISIONS_MAX {
            self.decisions += decisions - std::mem::take(&mut self.former_decisions);
            self.policy.stats.declines.iter().for_each(|declines| declines.counts().clear());
        }
        breach
    }
}
