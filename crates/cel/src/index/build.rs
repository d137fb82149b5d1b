//! Construction of the rule index from a program's conditions.

use super::{
    Case, Index,
    feature::{Change, Constants, Feature},
    words_for,
};
use crate::{
    cases::{Comparison, Constant, Key, cases, intersect_ranges, is_cheap},
    code::{Code, NodeId},
    syntax::Operator,
};
use rustc_hash::FxHashMap;

/// The minimum number of comparisons that justifies indexing a computed value.
const COMPARISONS_MIN: usize = 4;

/// The number of comparisons up to which direct evaluation is faster than an index.
const UNINDEXED_COMPARISONS_MAX: usize = 12;

/// Half-open ranges of segment numbers.
type Segments = Vec<(u32, u32)>;

impl Index {
    /// Builds the index from pairs of expression index and node, sorted by expression index.
    pub(crate) fn new(code: &Code, conditions: &[(u32, NodeId)]) -> Index {
        let mut parts: Vec<(u32, Vec<Comparison>)> = Vec::with_capacity(conditions.len());
        for (index, condition) in conditions {
            match cases(code, *condition, false) {
                Some(cases) => parts.extend(cases.into_iter().map(|case| (*index, case))),
                None => {
                    let whole = Comparison { condition: *condition, is_negated: false, constant: None };
                    parts.push((*index, vec![whole]));
                }
            }
        }

        if parts.iter().map(|(_, case)| case.len()).sum::<usize>() <= UNINDEXED_COMPARISONS_MAX {
            let unindexed = conditions.to_vec();
            return Index { unindexed, ..Index::default() };
        }

        let words = words_for(parts.len());
        let mut counts: FxHashMap<NodeId, usize> = FxHashMap::default();
        for constant in parts.iter().flat_map(|(_, case)| case).filter_map(|part| part.constant.as_ref()) {
            *counts.entry(constant.value).or_default() += 1;
        }

        // Each indexed value costs one pass over the whole case bitset per event, so values that appear in
        // few comparisons are evaluated directly.
        let should_index = |constant: &Constant| {
            let least = if is_cheap(code, constant.value) { 1 } else { COMPARISONS_MIN };
            counts[&constant.value] >= least.max(words / 8)
        };

        let mut feature_indexes: FxHashMap<NodeId, usize> = FxHashMap::default();
        let mut by_value: Vec<(NodeId, Vec<(u32, Constant)>)> = Vec::new();
        let mut cases = Vec::with_capacity(parts.len());
        let mut residuals = Vec::new();
        for (number, (condition, case)) in parts.into_iter().enumerate() {
            let first = residuals.len() as u32;
            for Comparison { condition, is_negated, constant } in case {
                let Some(constant) = constant.filter(should_index) else {
                    residuals.push((condition, is_negated));
                    continue;
                };

                let index = *feature_indexes.entry(constant.value).or_insert_with(|| {
                    by_value.push((constant.value, Vec::new()));
                    by_value.len() - 1
                });
                by_value[index].1.push((number as u32, constant));
            }

            cases.push(Case { condition, residuals: (first, residuals.len() as u32) });
        }

        let features = by_value.into_iter().map(|(value, constants)| feature(code, value, constants, words));
        let mut features: Vec<_> = features.collect();
        features.sort_by_key(|feature| !feature.is_direct());

        let mut all_cases = vec![0; words];
        for case in 0..cases.len() {
            all_cases[case / 64] |= 1 << (case % 64);
        }

        Index { unindexed: Vec::new(), cases, all_cases, residuals, features }
    }
}

fn feature(code: &Code, value: NodeId, comparisons: Vec<(u32, Constant)>, words: usize) -> Feature {
    let constants = constants(&comparisons);
    let mut cases = vec![0_u64; words];
    let mut allowed: Vec<(u32, Segments)> = Vec::with_capacity(comparisons.len());
    for (case, constant) in comparisons {
        cases[case as usize / 64] |= 1 << (case % 64);
        let segments = segments(&constants, &constant);

        // The comparisons of one case are adjacent.
        match allowed.last_mut().filter(|(other, _)| *other == case) {
            Some((_, both)) => *both = intersect_ranges(both, &segments),
            None => allowed.push((case, segments)),
        }
    }

    let mut changes = Vec::with_capacity(2 * allowed.len());
    for (case, segments) in allowed {
        for (from, to) in segments {
            changes.push(Change { segment: from, case, is_allowed: true });
            changes.push(Change { segment: to, case, is_allowed: false });
        }
    }

    // Removals sort first, so a case stays allowed where one of its ranges ends and another begins.
    changes.sort_by_key(|change| (change.segment, change.case, change.is_allowed));
    Feature::new(code, value, constants, cases, changes)
}

/// Returns the sorted segment boundaries for the comparisons of one value.
fn constants(comparisons: &[(u32, Constant)]) -> Constants {
    let mut numbers = Vec::new();
    let mut texts = Vec::new();
    for (_, constant) in comparisons {
        match &constant.key {
            Key::Text(text) => texts.push(text.clone()),
            Key::Number(key) => match constant.operator {
                Operator::Less | Operator::GreaterOrEqual => numbers.push(*key),
                Operator::LessOrEqual | Operator::Greater => numbers.push(key + 1),
                _ => numbers.extend([*key, key + 1]),
            },
        }
    }

    if !texts.is_empty() {
        texts.sort_unstable();
        texts.dedup();
        return Constants::Texts(texts);
    }

    numbers.sort_unstable();
    numbers.dedup();
    Constants::Numbers(numbers)
}

/// Returns the segments in which a comparison is true.
fn segments(constants: &Constants, constant: &Constant) -> Segments {
    let (equal, count) = match (constants, &constant.key) {
        (Constants::Numbers(keys), Key::Number(key)) => {
            let count = keys.len() as u32 + 1;
            // Finds the segment that starts at `key`.
            let start = |key: i128| keys.partition_point(|other| *other < key) as u32 + 1;
            match constant.operator {
                Operator::Less => return vec![(0, start(*key))],
                Operator::LessOrEqual => return vec![(0, start(key + 1))],
                Operator::Greater => return vec![(start(key + 1), count)],
                Operator::GreaterOrEqual => return vec![(start(*key), count)],
                _ => ((start(*key), start(key + 1)), count),
            }
        }
        (Constants::Texts(texts), Key::Text(text)) => {
            let index = texts.partition_point(|other| other < text) as u32 + 1;
            ((index, index + 1), texts.len() as u32 + 1)
        }
        // Type checking ensures that a value is never compared with both numbers and strings.
        _ => return Vec::new(),
    };

    if constant.operator == Operator::Equal { vec![equal] } else { vec![(0, equal.0), (equal.1, count)] }
}
