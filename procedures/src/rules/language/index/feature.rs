//! A value that conditions compare with constants, and which cases each of its values allows.
//!
//! The constants cut the values into segments; in each of them the same cases are allowed. Where a set of
//! cases for each segment would take megabytes, only some segments have one. What changes from there to the
//! segment at hand is a short list.

use std::{slice, sync::Arc};

use tollgate_schema::store::prefetch_line;

use super::thresholds::Thresholds;
use crate::rules::language::{
    cases::float_key,
    code::{Code, Node, NodeId},
    evaluate::{Outcome, Scope},
    scalar::Kind,
};

#[derive(Debug)]
pub(super) struct Feature {
    value: NodeId,
    kind: Kind,
    keys: Keys,
    /// Cases that compare it with anything.
    cases: Vec<u64>,
    /// Sets of allowed cases, one after another, each of as many words as `cases`.
    sets: Vec<u64>,
    /// Empty if each segment has a set of its own.
    segments: Vec<Segment>,
    changes: Vec<Change>,
}

/// What the values are compared with.
#[derive(Debug)]
pub(super) enum Constants {
    /// Keys in their order. Segment n has the values that n of them are not above.
    Numbers(Vec<i128>),
    /// In their order. Segment 0 has all other texts, segment n + 1 the text n.
    Texts(Vec<Arc<str>>),
}

/// The same, as values are looked up.
#[derive(Debug)]
#[repr(u8)]
enum Keys {
    /// Of an integer that was observed, as counts and sums are, with its question.
    Observed(u16, Thresholds),
    /// Of an integer that the event has, with its position.
    Variable(u16, Thresholds),
    Small(Thresholds),
    Large(Vec<i128>),
    Texts(Vec<Arc<str>>),
}

impl Keys {
    fn new(code: &Code, value: NodeId, constants: Constants) -> Keys {
        let keys = match constants {
            Constants::Numbers(keys) => keys,
            Constants::Texts(texts) => return Keys::Texts(texts),
        };
        // A value that is cut off at the ends must not meet a key there.
        let is_small = |key: &i128| i128::from(i64::MIN) < *key && *key < i128::from(i64::MAX);
        if !keys.iter().all(is_small) {
            return Keys::Large(keys);
        }
        let keys = Thresholds::new(keys.into_iter().map(|key| key as i64).collect());
        match (code.node(value), code.kind(value)) {
            (Node::Observed(question), Kind::Integer) => Keys::Observed(*question, keys),
            (Node::Variable(position), Kind::Integer) => Keys::Variable(*position, keys),
            _ => Keys::Small(keys),
        }
    }
}

/// A set, and what changes from there on.
#[derive(Clone, Copy, Debug)]
struct Segment {
    set: u32,
    changes: (u32, u32),
}

/// A case that is allowed from a segment on, or not any more.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) segment: u32,
    pub(super) case: u32,
    pub(super) is_allowed: bool,
}

/// Words of a cache line.
pub(super) const LINE_WORDS: usize = 8;
/// More changes than this are not followed: there is a set of its own instead.
const CHANGES_MAX: usize = 32;
/// Each segment has a set of its own if all of them together take no more words than this: 128 KiB.
const SET_WORDS_MAX: usize = if cfg!(test) { 1 << 8 } else { 1 << 14 };

impl Feature {
    /// `cases`: a bit for each that compares the value. `changes`: which of them are allowed, in the order of
    /// segments; before the first change none is.
    pub(super) fn new(
        code: &Code,
        value: NodeId,
        constants: Constants,
        cases: Vec<u64>,
        changes: Vec<Change>,
    ) -> Feature {
        let count = 1 + match &constants {
            Constants::Numbers(keys) => keys.len(),
            Constants::Texts(texts) => texts.len(),
        };
        let has_all_sets = count * cases.len() <= SET_WORDS_MAX;
        let changes_max = CHANGES_MAX.min(cases.len() / 2);
        let mut allowed: Vec<u64> = cases.iter().map(|cases| !cases).collect();
        let (mut sets, mut segments) = (Vec::new(), Vec::new());
        let (mut kept, mut next) = (0, 0);
        for segment in 0..count as u32 {
            while let Some(change) = changes.get(next).filter(|change| change.segment <= segment) {
                let (word, bit) = (change.case as usize / 64, 1 << (change.case % 64));
                allowed[word] = if change.is_allowed { allowed[word] | bit } else { allowed[word] & !bit };
                next += 1;
            }
            if has_all_sets || segment == 0 || next - kept > changes_max {
                sets.extend_from_slice(&allowed);
                kept = next;
            }
            if !has_all_sets {
                let set = (sets.len() / allowed.len()) as u32 - 1;
                segments.push(Segment { set, changes: (kept as u32, next as u32) });
            }
        }
        let (kind, keys) = (code.kind(value), Keys::new(code, value, constants));
        Feature { value, kind, keys, cases, sets, segments, changes }
    }

    /// The segment that today's value lies in.
    #[inline(always)]
    pub(super) fn segment(&self, scope: &Scope<'_>) -> Outcome<usize> {
        match &self.keys {
            Keys::Observed(question, keys) => Ok(keys.reached_by(scope.observed_integer(*question)?)),
            Keys::Variable(position, keys) => Ok(keys.reached_by(scope.variable_integer(*position)?)),
            _ => self.segment_of_any_kind(scope),
        }
    }

    #[inline(never)]
    fn segment_of_any_kind(&self, scope: &Scope<'_>) -> Outcome<usize> {
        match &self.keys {
            Keys::Observed(_, keys) | Keys::Variable(_, keys) | Keys::Small(keys) => {
                let key = match self.kind {
                    Kind::Truth => i64::from(scope.truth(self.value)?),
                    // Beyond the largest key all values are alike.
                    Kind::Decimal => clamped(scope.decimal(self.value)?.0),
                    Kind::Float => float_key(scope.float(self.value)?),
                    _ => scope.integer(self.value)?,
                };
                Ok(keys.reached_by(key))
            }
            Keys::Large(keys) => {
                let key = match self.kind {
                    Kind::Decimal => scope.decimal(self.value)?.0,
                    _ => i128::from(scope.integer(self.value)?),
                };
                Ok(keys.partition_point(|other| *other <= key))
            }
            Keys::Texts(texts) => {
                let text = scope.bytes(self.value)?;
                let found = texts.binary_search_by(|other| other.as_bytes().cmp(&text));
                Ok(found.map_or(0, |place| place + 1))
            }
        }
    }

    /// The cases that a segment allows, in so many lanes, if each segment has a set of its own. It is on its
    /// way to the processor's cache.
    #[inline(always)]
    pub(super) fn own_set<const WORDS: usize>(
        &self,
        segment: usize,
        lanes: usize,
    ) -> Option<&[[u64; WORDS]]> {
        if !self.segments.is_empty() {
            return None;
        }
        let sets = self.sets.as_chunks().0;
        let set =
            if lanes == 1 { slice::from_ref(&sets[segment]) } else { &sets[segment * lanes..][..lanes] };
        if WORDS > LINE_WORDS {
            [0, LINE_WORDS, WORDS - 1].iter().for_each(|word| prefetch_line(&raw const set[0][*word]));
        }
        Some(set)
    }

    /// Takes out the cases that a segment does not allow, where segments have no sets of their own.
    #[inline(never)]
    pub(super) fn restrict_by_changes(&self, segment: usize, cases: &mut [u64]) {
        let Segment { set, changes: (from, to) } = self.segments[segment];
        let set = &self.sets[set as usize * cases.len()..];
        let changes = &self.changes[from as usize..to as usize];
        // A case that is allowed since then may be in the set or not, whatever the older set says of it.
        let mut kept = 0_u32;
        for (place, change) in changes.iter().enumerate() {
            let is_in = cases[change.case as usize / 64] >> (change.case % 64) & 1;
            kept |= (is_in as u32) << place;
        }
        cases.iter_mut().zip(set).for_each(|(cases, allowed)| *cases &= allowed);
        for (place, change) in changes.iter().enumerate() {
            let (word, bit) = (change.case as usize / 64, change.case % 64);
            let is_in = change.is_allowed && kept >> place & 1 == 1;
            cases[word] = cases[word] & !(1 << bit) | u64::from(is_in) << bit;
        }
    }

    /// Takes out the cases that ask for the value.
    pub(super) fn exclude(&self, cases: &mut [u64]) {
        cases.iter_mut().zip(&self.cases).for_each(|(cases, asking)| *cases &= !asking);
    }
}

fn clamped(key: i128) -> i64 {
    i64::try_from(key).unwrap_or(if key < 0 { i64::MIN } else { i64::MAX })
}
