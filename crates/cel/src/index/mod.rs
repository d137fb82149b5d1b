//! Which of many conditions hold, found without looking at each: a thousand cost little more than a hundred.
//!
//! Each condition is written as cases: `a && (b || c)` has the cases `a && b` and `a && c`. For each value
//! that conditions compare with constants, a [`Feature`] knows which cases a value of today allows. What all
//! features allow holds; comparisons of other forms are the case's `others` and evaluated only then.

mod build;
mod feature;
mod thresholds;

use crate::{
    code::NodeId,
    evaluate::{NoValue, Outcome, Scope},
};
use feature::Feature;
use smallvec::SmallVec;

/// Conditions by their places among the program's expressions, in ascending order. Few of many hold.
type Conditions = SmallVec<[u32; 24]>;

/// The words of a set of so many cases. Up to a thousand fit the processor's registers, and code is compiled
/// for each of these widths.
fn words_for(cases: usize) -> usize {
    match cases.div_ceil(64) {
        ..=2 => 2,
        3..=6 => 6,
        words => words.max(16),
    }
}

/// Shows the places of the bits that are set, the lowest first, some at a time. The processor can't guess how
/// many a word has, but few have more than two: those are taken without asking whether they are there.
#[inline(always)]
fn visit_set_bits(words: &[u64], mut visit: impl FnMut(&mut [u32])) {
    const ROOM: usize = 128;
    let (mut places, mut count) = ([0; ROOM], 0_usize);
    for (word, mut bits) in words.iter().copied().enumerate() {
        let mut take = |bits: &mut u64| {
            places[count % ROOM] = (word as u32) << 6 | bits.trailing_zeros();
            count = count.wrapping_add(usize::from(*bits != 0));
            *bits &= bits.wrapping_sub(1);
        };
        take(&mut bits);
        take(&mut bits);
        while bits != 0 {
            take(&mut bits);
        }
        if count >= ROOM / 2 {
            visit(&mut places[..std::mem::take(&mut count)]);
        }
    }
    visit(&mut places[..count]);
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Conditions that are evaluated as they are, when there are no others.
    few: Vec<(u32, NodeId)>,
    /// In the order of their conditions.
    cases: Vec<Case>,
    /// The set of them all.
    all_cases: Vec<u64>,
    /// Conditions that no feature stands for, and whether each has to fail.
    others: Vec<(NodeId, bool)>,
    /// The direct ones come first.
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
pub(crate) struct Verdicts {
    pub(crate) holding: Conditions,
    pub(crate) unknown: Vec<u32>,
    /// Some number was too large, which may be why one is unknown.
    pub(crate) has_overflow: bool,
}

impl Verdicts {
    pub(crate) fn holds(&self, condition: u32) -> bool {
        self.holding.binary_search(&condition).is_ok()
    }

    /// The value, if there is one.
    #[inline(always)]
    fn known<T>(&mut self, outcome: Outcome<T>) -> Option<T> {
        outcome.inspect_err(|absence| self.has_overflow |= *absence == NoValue::Overflow).ok()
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
    pub(crate) fn judge(&self, scope: &Scope<'_>) -> Verdicts {
        let mut verdicts = Verdicts::default();
        for (condition, node) in &self.few {
            match verdicts.known(scope.truth(*node)) {
                Some(true) => verdicts.holding.push(*condition),
                Some(false) => {}
                None => verdicts.unknown.push(*condition),
            }
        }
        match self.all_cases.len() {
            0 => {}
            2 => self.judge_in_registers::<2>(scope, &mut verdicts),
            6 => self.judge_in_registers::<6>(scope, &mut verdicts),
            16 => self.judge_in_registers::<16>(scope, &mut verdicts),
            _ => self.judge_cases(scope, &self.features, &mut self.all_cases.clone(), &mut verdicts),
        }
        verdicts
    }

    #[inline(never)]
    fn judge_in_registers<const WORDS: usize>(&self, scope: &Scope<'_>, verdicts: &mut Verdicts) {
        let mut possible: [u64; WORDS] = *self.all_cases.first_chunk().expect("a set has so many words");
        let mut rest = &self.features[..];
        while let [feature, others @ ..] = rest
            && let Some(set) = feature.direct_set::<WORDS>(scope)
        {
            (possible, rest) = (std::array::from_fn(|word| possible[word] & set[word]), others);
        }
        // Most events hit no rule, and end here. Only a copy of the set is lent out.
        if possible.iter().fold(0, |any, word| any | word) != 0 {
            self.judge_cases(scope, rest, &mut { possible }, verdicts);
        }
    }

    /// `possible`: the cases that no value of the event speaks against, but for those of `features`.
    #[inline(always)]
    fn judge_cases(
        &self,
        scope: &Scope<'_>,
        features: &[Feature],
        possible: &mut [u64],
        verdicts: &mut Verdicts,
    ) {
        let mut missing = Vec::new();
        for feature in features {
            match verdicts.known(feature.segment(scope)) {
                Some(segment) => feature.restrict(segment, possible),
                None => missing.push(feature),
            }
        }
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
        visit_set_bits(cases, |numbers| {
            // The conditions that hold take the places of the cases, each once.
            let (mut count, mut last) = (0, verdicts.holding.last().copied());
            for place in 0..numbers.len() {
                let case = &self.cases[numbers[place] as usize];
                let is_settled = are_certain && case.others.0 == case.others.1;
                if last != Some(case.condition)
                    && (is_settled || self.holds_by_others(scope, case, are_certain, verdicts))
                {
                    (numbers[count], last) = (case.condition, Some(case.condition));
                    count += 1;
                }
            }
            verdicts.holding.extend(numbers[..count].iter().copied());
        });
    }

    /// Whether a case makes its condition hold. If that is unknown, it is entered so.
    #[inline(never)]
    fn holds_by_others(
        &self,
        scope: &Scope<'_>,
        case: &Case,
        is_certain: bool,
        verdicts: &mut Verdicts,
    ) -> bool {
        if verdicts.holds(case.condition) {
            return false;
        }
        let holds = self.others_hold(scope, case, verdicts).filter(|holds| is_certain || !holds);
        verdicts.unknown.extend(holds.is_none().then_some(case.condition));
        holds == Some(true)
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn each_set_bit_is_shown_once_and_in_order(
            words in prop::collection::vec(prop_oneof![0..8_u64, any::<u64>(), Just(u64::MAX)], 0..20),
        ) {
            let mut places = Vec::new();
            visit_set_bits(&words, |some| places.extend_from_slice(some));
            let is_set = |place: &u32| words[*place as usize / 64] >> (place % 64) & 1 == 1;
            prop_assert_eq!(places, Vec::from_iter((0..64 * words.len() as u32).filter(is_set)));
        }
    }
}
