//! Makes an index of conditions.

use super::{
    Case, Index,
    feature::{Change, Constants, Feature},
    words_for,
};
use crate::{
    cases::{Comparison, Constant, Key, cases, common, is_at_hand},
    code::{Code, NodeId},
    syntax::Operator,
};
use rustc_hash::FxHashMap;

/// A value that has to be computed is worth it when so many comparisons ask for it.
const COMPARISONS_MIN: usize = 4;

/// So few are faster evaluated as they are.
const COMPARISONS_FEW: usize = 12;

/// Segments from the first up to, but not with, the second.
type Segments = Vec<(u32, u32)>;

impl Index {
    /// `conditions`: their places among the expressions, ascending, and what they are.
    pub(crate) fn new(code: &Code, conditions: &[(u32, NodeId)]) -> Index {
        let mut parts: Vec<(u32, Vec<Comparison>)> = Vec::with_capacity(conditions.len());
        for (place, condition) in conditions {
            match cases(code, *condition, false) {
                Some(cases) => parts.extend(cases.into_iter().map(|case| (*place, case))),
                None => {
                    let whole = Comparison { condition: *condition, is_negated: false, constant: None };
                    parts.push((*place, vec![whole]));
                }
            }
        }
        if parts.iter().map(|(_, case)| case.len()).sum::<usize>() <= COMPARISONS_FEW {
            let few = conditions.to_vec();
            return Index { few, ..Index::default() };
        }
        let words = words_for(parts.len());
        let mut counts: FxHashMap<NodeId, usize> = FxHashMap::default();
        for constant in parts.iter().flat_map(|(_, case)| case).filter_map(|part| part.constant.as_ref()) {
            *counts.entry(constant.value).or_default() += 1;
        }
        // To go through all cases for a value that few of them ask for costs more than to ask these.
        let is_worth_it = |constant: &Constant| {
            let least = if is_at_hand(code, constant.value) { 1 } else { COMPARISONS_MIN };
            counts[&constant.value] >= least.max(words / 8)
        };

        let mut places: FxHashMap<NodeId, usize> = FxHashMap::default();
        let mut asked: Vec<(NodeId, Vec<(u32, Constant)>)> = Vec::new();
        let (mut cases, mut others) = (Vec::with_capacity(parts.len()), Vec::new());
        for (number, (condition, case)) in parts.into_iter().enumerate() {
            let first = others.len() as u32;
            for Comparison { condition, is_negated, constant } in case {
                let Some(constant) = constant.filter(is_worth_it) else {
                    others.push((condition, is_negated));
                    continue;
                };
                let place = *places.entry(constant.value).or_insert_with(|| {
                    asked.push((constant.value, Vec::new()));
                    asked.len() - 1
                });
                asked[place].1.push((number as u32, constant));
            }
            cases.push(Case { condition, others: (first, others.len() as u32) });
        }
        let features = asked.into_iter().map(|(value, constants)| feature(code, value, constants, words));
        let mut features: Vec<_> = features.collect();
        features.sort_by_key(|feature| !feature.is_direct());
        let mut all_cases = vec![0; words];
        (0..cases.len()).for_each(|case| all_cases[case / 64] |= 1 << (case % 64));
        Index { few: Vec::new(), cases, all_cases, others, features }
    }
}

fn feature(code: &Code, value: NodeId, comparisons: Vec<(u32, Constant)>, words: usize) -> Feature {
    let constants = constants(&comparisons);
    let mut cases = vec![0_u64; words];
    let mut allowed: Vec<(u32, Segments)> = Vec::with_capacity(comparisons.len());
    for (case, constant) in comparisons {
        cases[case as usize / 64] |= 1 << (case % 64);
        let segments = segments(&constants, &constant);
        // A case's comparisons follow each other.
        match allowed.last_mut().filter(|(other, _)| *other == case) {
            Some((_, both)) => *both = common(both, &segments),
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
    // Where one range ends and another begins, the case stays allowed.
    changes.sort_by_key(|change| (change.segment, change.case, change.is_allowed));
    Feature::new(code, value, constants, cases, changes)
}

/// All constants that a value is compared with, and what comes next after those that end a segment.
fn constants(comparisons: &[(u32, Constant)]) -> Constants {
    let (mut numbers, mut texts) = (Vec::new(), Vec::new());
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

/// The segments in which a comparison holds.
fn segments(constants: &Constants, constant: &Constant) -> Segments {
    let (equal, count) = match (constants, &constant.key) {
        (Constants::Numbers(keys), Key::Number(key)) => {
            let count = keys.len() as u32 + 1;
            // The segment that begins with a number.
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
            let place = texts.partition_point(|other| other < text) as u32 + 1;
            ((place, place + 1), texts.len() as u32 + 1)
        }
        // A value has one type, and so have its constants.
        _ => return Vec::new(),
    };
    if constant.operator == Operator::Equal { vec![equal] } else { vec![(0, equal.0), (equal.1, count)] }
}
