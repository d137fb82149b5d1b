//! The rule index, which finds the true conditions without evaluating each one.
//!
//! Each condition is expanded into cases: `a && (b || c)` has the cases `a && b` and `a && c`. Each value
//! that is compared with constants becomes a `Feature`, which maps the event's value to a bitset of allowed
//! cases. Intersecting these bitsets yields the candidate cases. Comparisons that are not indexed
//! (*residuals*) are evaluated only for the candidates.

mod build;
mod feature;
mod thresholds;

use crate::{
    code::NodeId,
    evaluate::{Outcome, Scope},
};
use feature::Feature;
use smallvec::SmallVec;

/// Expression indexes of conditions, in ascending order.
type Conditions = SmallVec<u32, 24>;

/// Returns the bitset length in words for `cases` cases. Up to 1,024 cases, the length is rounded up to a
/// width that has specialized code and fits in CPU registers.
fn words_for(cases: usize) -> usize {
    match cases.div_ceil(64) {
        ..=2 => 2,
        3..=6 => 6,
        words => words.max(16),
    }
}

/// Passes the indexes of all set bits to `visit` in ascending order, in batches.
///
/// The number of bits per word is unpredictable but rarely above two, so the first two are extracted without
/// branching.
#[inline(always)]
fn visit_set_bits(words: &[u64], mut visit: impl FnMut(&mut [u32])) {
    const CAPACITY: usize = 128;

    let mut indexes = [0; CAPACITY];
    let mut count = 0_usize;
    for (word, mut bits) in words.iter().copied().enumerate() {
        let mut take = |bits: &mut u64| {
            indexes[count % CAPACITY] = (word as u32) << 6 | bits.trailing_zeros();
            count = count.wrapping_add(usize::from(*bits != 0));
            *bits &= bits.wrapping_sub(1);
        };

        take(&mut bits);
        take(&mut bits);
        while bits != 0 {
            take(&mut bits);
        }

        if count >= CAPACITY / 2 {
            visit(&mut indexes[..std::mem::take(&mut count)]);
        }
    }

    visit(&mut indexes[..count]);
}

#[derive(Debug, Default)]
pub(crate) struct Index {
    /// The conditions of a program that is too small to index. They are evaluated directly.
    unindexed: Vec<(u32, NodeId)>,
    /// All cases, sorted by condition.
    cases: Vec<Case>,
    /// The bitset that contains every case.
    all_cases: Vec<u64>,
    /// The comparisons that no feature covers, each with a flag that is set if it is negated.
    residuals: Vec<(NodeId, bool)>,
    /// All features, starting with those that support the fast path.
    features: Vec<Feature>,
}

/// A conjunction of comparisons that makes a condition true.
#[derive(Debug)]
struct Case {
    condition: u32,
    /// The range of `Index::residuals` that must also be true.
    residuals: (u32, u32),
}

/// The true and unknown conditions for one event. All other conditions are false.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndexResults {
    pub(crate) matched: Conditions,
    pub(crate) unknown: Vec<u32>,
    /// Whether an overflow occurred, which may have made a condition unknown.
    pub(crate) has_overflow: bool,
}

impl IndexResults {
    pub(crate) fn holds(&self, condition: u32) -> bool {
        self.matched.binary_search(&condition).is_ok()
    }

    /// Converts an outcome to an `Option`, recording any overflow.
    #[inline(always)]
    fn note_overflow<T>(&mut self, outcome: Outcome<T>) -> Option<T> {
        if let Err(no_value) = &outcome {
            self.has_overflow |= no_value.is_overflow();
        }
        outcome.ok()
    }

    /// Sorts and deduplicates `unknown`, and removes the conditions that another case made true.
    #[cold]
    fn normalize_unknown(&mut self) {
        let mut unknown = std::mem::take(&mut self.unknown);
        unknown.sort_unstable();
        unknown.dedup();
        unknown.retain(|condition| !self.holds(*condition));
        self.unknown = unknown;
    }
}

impl Index {
    #[inline(always)]
    pub(crate) fn evaluate(&self, scope: &Scope<'_>) -> IndexResults {
        let mut results = IndexResults::default();
        for (condition, node) in &self.unindexed {
            match results.note_overflow(scope.boolean(*node)) {
                Some(true) => results.matched.push(*condition),
                Some(false) => {}
                None => results.unknown.push(*condition),
            }
        }

        match self.all_cases.len() {
            0 => {}
            2 => self.evaluate_in_registers::<2>(scope, &mut results),
            6 => self.evaluate_in_registers::<6>(scope, &mut results),
            16 => self.evaluate_in_registers::<16>(scope, &mut results),
            _ => self.evaluate_cases(scope, &self.features, &mut self.all_cases.clone(), &mut results),
        }

        results
    }

    #[inline(never)]
    fn evaluate_in_registers<const WORDS: usize>(&self, scope: &Scope<'_>, results: &mut IndexResults) {
        let mut possible: [u64; WORDS] = *self.all_cases.first_chunk().expect("the bitset has WORDS words");
        let mut rest = &self.features[..];
        while let [feature, tail @ ..] = rest
            && let Some(set) = feature.direct_set::<WORDS>(scope)
        {
            possible = std::array::from_fn(|word| possible[word] & set[word]);
            rest = tail;
        }

        // Most events match no rule and stop here. Pass a copy so that the bitset can stay in registers.
        if possible.iter().fold(0, |any, word| any | word) != 0 {
            self.evaluate_cases(scope, rest, &mut { possible }, results);
        }
    }

    /// Narrows the candidate cases in `possible` by the remaining `features`, then evaluates them.
    #[inline(always)]
    fn evaluate_cases(
        &self,
        scope: &Scope<'_>,
        features: &[Feature],
        possible: &mut [u64],
        results: &mut IndexResults,
    ) {
        let mut missing = Vec::new();
        for feature in features {
            match results.note_overflow(feature.segment(scope)) {
                Some(segment) => feature.restrict(segment, possible),
                None => missing.push(feature),
            }
        }

        if missing.is_empty() {
            self.evaluate_candidates(scope, possible, true, results);
        } else {
            let mut certain = possible.to_vec();
            for feature in &missing {
                feature.exclude(&mut certain);
            }

            self.evaluate_candidates(scope, &certain, true, results);
            for (possible, certain) in possible.iter_mut().zip(&certain) {
                *possible &= !certain;
            }

            self.evaluate_candidates(scope, possible, false, results);
        }

        debug_assert!(results.matched.is_sorted());
        if !results.unknown.is_empty() {
            results.normalize_unknown();
        }
    }

    /// Evaluates the residuals of the candidate `cases` and records the results. If `are_certain` is false,
    /// the cases depend on a missing value and can only be false or unknown.
    fn evaluate_candidates(
        &self,
        scope: &Scope<'_>,
        cases: &[u64],
        are_certain: bool,
        results: &mut IndexResults,
    ) {
        visit_set_bits(cases, |numbers| {
            // Overwrite the case numbers in place with the deduplicated true conditions.
            let mut count = 0;
            let mut last = results.matched.last().copied();
            for index in 0..numbers.len() {
                let case = &self.cases[numbers[index] as usize];
                let is_settled = are_certain && case.residuals.0 == case.residuals.1;
                if last != Some(case.condition)
                    && (is_settled || self.evaluate_case(scope, case, are_certain, results))
                {
                    numbers[count] = case.condition;
                    last = Some(case.condition);
                    count += 1;
                }
            }

            results.matched.extend(numbers[..count].iter().copied());
        });
    }

    /// Returns whether `case` is the first to make its condition true. An unknown result is added to
    /// `results`.
    #[inline(never)]
    fn evaluate_case(
        &self,
        scope: &Scope<'_>,
        case: &Case,
        is_certain: bool,
        results: &mut IndexResults,
    ) -> bool {
        if results.holds(case.condition) {
            return false;
        }

        match self.evaluate_residuals(scope, case, results) {
            Some(false) => false,
            Some(true) if is_certain => true,
            _ => {
                results.unknown.push(case.condition);
                false
            }
        }
    }

    /// Returns whether all residuals of `case` are true, or `None` if the result is unknown.
    fn evaluate_residuals(&self, scope: &Scope<'_>, case: &Case, results: &mut IndexResults) -> Option<bool> {
        let mut result = Some(true);
        for (condition, is_negated) in &self.residuals[case.residuals.0 as usize..case.residuals.1 as usize] {
            match results.note_overflow(scope.boolean(*condition)) {
                Some(boolean) if boolean == *is_negated => return Some(false),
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
        fn visits_each_set_bit_once_in_order(
            words in prop::collection::vec(prop_oneof![0..8_u64, any::<u64>(), Just(u64::MAX)], 0..20),
        ) {
            let mut indexes = Vec::new();
            visit_set_bits(&words, |batch| indexes.extend_from_slice(batch));
            let is_set = |index: &u32| words[*index as usize / 64] >> (index % 64) & 1 == 1;
            prop_assert_eq!(indexes, Vec::from_iter((0..64 * words.len() as u32).filter(is_set)));
        }
    }
}
