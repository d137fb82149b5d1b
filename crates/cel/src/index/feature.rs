//! A value that conditions compare with constants, and which cases each of its values allows.
//!
//! The constants cut the values into segments; in each of them the same cases are allowed. Where a set of
//! cases for each segment would take megabytes, only some segments have one. What changes from there to the
//! segment at hand is a short list.

use super::thresholds::Thresholds;
use crate::{
    cases::float_key,
    code::{Code, Node, NodeId},
    evaluate::{Outcome, Scope},
    observed::Observed,
    scalar::Kind,
};
use std::sync::Arc;
use tollgate_schema::value::Value;

#[derive(Debug)]
pub(super) struct Feature {
    value: NodeId,
    kind: Kind,
    keys: Keys,
    /// Cases that compare it with anything.
    cases: Vec<u64>,
    /// Sets of allowed cases, one after another, each of as many words as `cases`.
    sets: AlignedWords,
    /// Empty if each segment has a set of its own.
    segments: Vec<Segment>,
    changes: Vec<Change>,
}

/// Words that begin where a cache line does: a set of two lines would else lie in three.
#[derive(Debug)]
struct AlignedWords {
    memory: Vec<u64>,
    first: usize,
}

impl AlignedWords {
    fn new(words: &[u64]) -> AlignedWords {
        let mut memory: Vec<u64> = Vec::with_capacity(words.len() + LINE_WORDS);
        let first = memory.as_ptr().align_offset(LINE_WORDS * size_of::<u64>()) % LINE_WORDS;
        memory.resize(first, 0);
        memory.extend_from_slice(words);
        AlignedWords { memory, first }
    }

    #[inline(always)]
    fn starting_at(&self, place: usize) -> &[u64] {
        &self.memory[self.first.wrapping_add(place)..]
    }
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
    /// Of an integer that was observed, as counts and sums are, with its question. Each segment has a set.
    Observed(u16, Thresholds),
    /// The same of an integer that the event has, with its position.
    Variable(u16, Thresholds),
    Small(Thresholds),
    Large(Vec<i128>),
    Texts(Vec<Arc<str>>),
}

impl Keys {
    fn new(code: &Code, value: NodeId, constants: Constants, has_all_sets: bool) -> Keys {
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
            (Node::Observed(question), Kind::Integer) if has_all_sets => Keys::Observed(*question, keys),
            (Node::Variable(position), Kind::Integer) if has_all_sets => Keys::Variable(*position, keys),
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
const LINE_WORDS: usize = 8;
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
        let (kind, keys) = (code.kind(value), Keys::new(code, value, constants, has_all_sets));
        Feature { value, kind, keys, cases, sets: AlignedWords::new(&sets), segments, changes }
    }

    /// Whether its value is mostly an integer that need not be computed, and its set is found by one look.
    pub(super) fn is_direct(&self) -> bool {
        matches!(self.keys, Keys::Observed(..) | Keys::Variable(..))
    }

    /// The cases that today's value allows, if it is [direct](Feature::is_direct). It calls nothing, so
    /// that a loop over features keeps its own set in registers. `WORDS`: those of a set.
    #[inline(always)]
    pub(super) fn direct_set<const WORDS: usize>(&self, scope: &Scope<'_>) -> Option<&[u64; WORDS]> {
        let (number, keys) = match &self.keys {
            Keys::Observed(question, keys) => match scope.observed.get(usize::from(*question))? {
                Observed::Integer(number) => (*number, keys),
                _ => return None,
            },
            Keys::Variable(position, keys) => match scope.event.get(usize::from(*position))? {
                Value::BigInt(number) => (*number, keys),
                other => (other.as_integer()?, keys),
            },
            _ => return None,
        };
        self.sets.starting_at(keys.reached_by(number).wrapping_mul(WORDS)).first_chunk()
    }

    /// The segment that today's value lies in.
    pub(super) fn segment(&self, scope: &Scope<'_>) -> Outcome<usize> {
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

    /// Takes out the cases that a segment does not allow.
    #[inline(always)]
    pub(super) fn restrict(&self, segment: usize, cases: &mut [u64]) {
        if !self.segments.is_empty() {
            return self.restrict_by_changes(segment, cases);
        }
        let set = &self.sets.starting_at(segment * cases.len())[..cases.len()];
        cases.iter_mut().zip(set).for_each(|(cases, allowed)| *cases &= allowed);
    }

    /// The same where segments have no sets of their own.
    #[inline(never)]
    fn restrict_by_changes(&self, segment: usize, cases: &mut [u64]) {
        let Segment { set, changes: (from, to) } = self.segments[segment];
        let set = self.sets.starting_at(set as usize * cases.len());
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
