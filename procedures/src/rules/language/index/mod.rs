//! Which of many conditions hold, found without looking at each: a thousand cost little more than a hundred.
//!
//! Each condition is written as cases: `a && (b || c)` has the cases `a && b` and `a && c`. For each value
//! that conditions compare with constants, a [`Feature`] knows which cases a value of today allows. What all
//! features allow holds; comparisons of other forms are the case's `rest` and evaluated only then.

mod build;
mod feature;
mod thresholds;

use arrayvec::ArrayVec;
use smallvec::SmallVec;

use super::{
    code::NodeId,
    evaluate::{Absence, Outcome, Scope},
    walk::set_bits,
};
use feature::{Feature, LINE_WORDS};

/// Conditions by their places among the program's expressions, in ascending order. Few of many hold.
type Conditions = SmallVec<[u32; 24]>;

/// The words of a set of so many cases. A set is made of *lanes*, which fit the processor's registers;
/// code is compiled for each width of them.
fn words_for(cases: usize) -> usize {
    match cases.div_ceil(64) {
        ..=2 => 2,
        3..=6 => 6,
        words => words.next_multiple_of(16),
    }
}

/// The cases that two lanes have in common.
#[inline(always)]
fn both<const WORDS: usize>(one: [u64; WORDS], other: &[u64; WORDS]) -> [u64; WORDS] {
    std::array::from_fn(|word| one[word] & other[word])
}

/// The sets of so many features are found before the first of them is read.
const FEATURES_AT_ONCE: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Index {
    /// Conditions that are evaluated as they are, when there are no others.
    few: Vec<(u32, NodeId)>,
    /// In the order of their conditions.
    cases: Vec<Case>,
    /// The set of them all.
    all_cases: Vec<u64>,
    /// Conditions that no feature stands for, and whether each has to fail.
    others: Vec<(NodeId, bool)>,
    features: Vec<Feature>,
}

/// Comparisons that together make a condition hold.
#[derive(Debug)]
struct Case {
    condition: u32,
    /// Which of the others have to hold, too.
    others: (u32, u32),
}

/// For every condition whether it holds.
#[derive(Clone, Debug, Default)]
pub(super) struct Verdicts {
    pub(super) holding: Conditions,
    pub(super) unknown: Vec<u32>,
    /// Some number was too large, which may be why one is unknown.
    pub(super) has_overflow: bool,
}

impl Verdicts {
    pub(super) fn holds(&self, condition: u32) -> bool {
        self.holding.binary_search(&condition).is_ok()
    }

    /// The value, if there is one.
    #[inline(always)]
    fn known<T>(&mut self, outcome: Outcome<T>) -> Option<T> {
        outcome.inspect_err(|absence| self.has_overflow |= *absence == Absence::Overflow).ok()
    }

    /// `None`: it is unknown. Those that hold are entered in their order.
    #[inline(always)]
    fn enter(&mut self, condition: u32, holds: Option<bool>) {
        match holds {
            Some(true) if self.holding.last() != Some(&condition) => self.holding.push(condition),
            Some(_) => {}
            None => self.unknown.push(condition),
        }
    }

    /// A condition is unknown once, and only if none of its cases holds.
    #[cold]
    fn settle_unknown(&mut self) {
        let mut unknown = std::mem::take(&mut self.unknown);
        unknown.sort_unstable();
        unknown.dedup();
        unknown.retain(|condition| !self.holds(*condition));
        self.unknown = unknown;
    }
}

impl Index {
    #[inline(always)]
    pub(super) fn judge(&self, scope: &Scope<'_>) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for (condition, node) in &self.few {
            let holds = verdicts.known(scope.truth(*node));
            verdicts.enter(*condition, holds);
        }
        match self.all_cases.len() {
            0 => {}
            2 => self.judge_one_lane::<2>(scope, &mut verdicts),
            6 => self.judge_one_lane::<6>(scope, &mut verdicts),
            16 => self.judge_one_lane::<16>(scope, &mut verdicts),
            _ => self.judge_many_lanes(scope, &mut verdicts),
        }
        verdicts
    }

    #[inline(never)]
    fn judge_one_lane<const WORDS: usize>(&self, scope: &Scope<'_>, verdicts: &mut Verdicts) {
        self.judge_cases(scope, &mut [[0; WORDS]], verdicts);
    }

    #[inline(never)]
    fn judge_many_lanes(&self, scope: &Scope<'_>, verdicts: &mut Verdicts) {
        self.judge_cases(scope, &mut vec![[0; 16]; self.all_cases.len() / 16], verdicts);
    }

    /// `possible`: memory for the set of cases that no value of the event speaks against.
    #[inline(always)]
    fn judge_cases<const WORDS: usize>(
        &self,
        scope: &Scope<'_>,
        possible: &mut [[u64; WORDS]],
        verdicts: &mut Verdicts,
    ) {
        possible.as_flattened_mut().copy_from_slice(&self.all_cases);
        let mut missing = Vec::new();
        for features in self.features.chunks(FEATURES_AT_ONCE) {
            // The sets of many rules outgrow the nearest caches, so all are asked for before any is read.
            let mut sets = ArrayVec::<&[[u64; WORDS]], FEATURES_AT_ONCE>::new();
            for feature in features {
                match verdicts.known(feature.segment(scope)) {
                    Some(segment) => match feature.own_set(segment, possible.len()) {
                        Some([set]) if WORDS <= LINE_WORDS => possible[0] = both(possible[0], set),
                        Some(set) => sets.push(set),
                        None => feature.restrict_by_changes(segment, possible.as_flattened_mut()),
                    },
                    None => missing.push(feature),
                }
            }
            for (lane, cases) in possible.iter_mut().enumerate() {
                *cases = sets.iter().fold(*cases, |cases, set| both(cases, &set[lane]));
            }
        }
        let possible = possible.as_flattened_mut();
        if missing.is_empty() {
            self.decide(scope, possible, true, verdicts);
        } else {
            let mut certain = possible.to_vec();
            missing.iter().for_each(|feature| feature.exclude(&mut certain));
            self.decide(scope, &certain, true, verdicts);
            possible.iter_mut().zip(&certain).for_each(|(possible, certain)| *possible &= !certain);
            self.decide(scope, possible, false, verdicts);
        }
        debug_assert!(verdicts.holding.is_sorted());
        if !verdicts.unknown.is_empty() {
            verdicts.settle_unknown();
        }
    }

    /// Enters the conditions that a set of cases speaks for: those that hold, as far as no other part is in
    /// the way, if the cases are certain.
    fn decide(&self, scope: &Scope<'_>, cases: &[u64], are_certain: bool, verdicts: &mut Verdicts) {
        for (word, bits) in cases.iter().enumerate() {
            for bit in set_bits(*bits) {
                let case = &self.cases[word * 64 + bit];
                if are_certain && case.others.0 == case.others.1 {
                    verdicts.enter(case.condition, Some(true));
                } else if !verdicts.holds(case.condition) {
                    let holds = self.others_hold(scope, case, verdicts);
                    verdicts.enter(case.condition, holds.filter(|holds| are_certain || !holds));
                }
            }
        }
    }

    /// `None`: it is unknown.
    fn others_hold(&self, scope: &Scope<'_>, case: &Case, verdicts: &mut Verdicts) -> Option<bool> {
        let mut result = Some(true);
        for (condition, is_negated) in &self.others[case.others.0 as usize..case.others.1 as usize] {
            match verdicts.known(scope.truth(*condition)) {
                Some(truth) if truth == *is_negated => return Some(false),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }
}
