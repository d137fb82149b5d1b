//! A feature of the rule index: an expression that conditions compare with constants.
//!
//! The constants divide the feature's domain into segments, and each segment has a bitset of the cases it
//! allows. If these bitsets would use too much memory, only some are stored. The others are encoded as a
//! short list of changes to the preceding stored bitset.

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
    /// The bitset of cases that test this feature.
    cases: Vec<u64>,
    /// The concatenated bitsets of allowed cases, each as long as `cases`.
    sets: AlignedWords,
    /// The delta encoding of each segment. Empty if all bitsets are stored.
    segments: Vec<Segment>,
    changes: Vec<Change>,
}

/// Words aligned to a cache line, so that a 128-byte bitset spans two lines instead of three.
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
    fn starting_at(&self, index: usize) -> &[u64] {
        &self.memory[self.first.wrapping_add(index)..]
    }
}

/// The constants that divide a feature's domain into segments.
#[derive(Debug)]
pub(super) enum Constants {
    /// Sorted keys. A value's segment is the number of keys less than or equal to it.
    Numbers(Vec<i128>),
    /// Sorted strings. String `n` is segment `n + 1`, and all unlisted strings are segment 0.
    Texts(Vec<Arc<str>>),
}

/// The lookup structure built from `Constants`.
#[derive(Debug)]
#[repr(u8)]
enum Keys {
    /// The fast path for an integer query result, such as a count. Requires that all bitsets are stored.
    Observed(u16, Thresholds),
    /// The fast path for an integer event field. Requires that all bitsets are stored.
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

        // Lookups clamp values to `i64`, so keys must lie strictly inside that range.
        let is_small = |key: &i128| i128::from(i64::MIN) < *key && *key < i128::from(i64::MAX);
        if !keys.iter().all(is_small) {
            return Keys::Large(keys);
        }

        let keys = Thresholds::new(keys.into_iter().map(|key| key as i64).collect());
        match (code.node(value), code.kind(value)) {
            (Node::Observed(query), Kind::Integer) if has_all_sets => Keys::Observed(*query, keys),
            (Node::Variable(position), Kind::Integer) if has_all_sets => Keys::Variable(*position, keys),
            _ => Keys::Small(keys),
        }
    }
}

/// The index of a stored bitset and the range of changes to apply to it.
#[derive(Clone, Copy, Debug)]
struct Segment {
    set: u32,
    changes: (u32, u32),
}

/// A case that becomes allowed or disallowed at the start of a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) segment: u32,
    pub(super) case: u32,
    pub(super) is_allowed: bool,
}

/// The number of words in a cache line.
const LINE_WORDS: usize = 8;
/// The maximum number of changes per segment before a new bitset is stored.
const CHANGES_MAX: usize = 32;
/// The total size in words (128 KiB) up to which every segment's bitset is stored.
const SET_WORDS_MAX: usize = if cfg!(test) { 1 << 8 } else { 1 << 14 };

impl Feature {
    /// Builds a feature. `cases` is the bitset of cases that test `value`. These start out disallowed and are
    /// toggled by `changes`, which must be sorted by segment.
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
        let mut sets = Vec::new();
        let mut segments = Vec::new();
        let mut saved = 0;
        let mut next = 0;
        for segment in 0..count as u32 {
            while let Some(change) = changes.get(next).filter(|change| change.segment <= segment) {
                let word = change.case as usize / 64;
                let bit = 1 << (change.case % 64);
                allowed[word] = if change.is_allowed { allowed[word] | bit } else { allowed[word] & !bit };
                next += 1;
            }

            if has_all_sets || segment == 0 || next - saved > changes_max {
                sets.extend_from_slice(&allowed);
                saved = next;
            }
            if !has_all_sets {
                let set = (sets.len() / allowed.len()) as u32 - 1;
                segments.push(Segment { set, changes: (saved as u32, next as u32) });
            }
        }

        let kind = code.kind(value);
        let keys = Keys::new(code, value, constants, has_all_sets);
        Feature { value, kind, keys, cases, sets: AlignedWords::new(&sets), segments, changes }
    }

    /// Returns whether the feature supports the `direct_set` fast path.
    pub(super) fn is_direct(&self) -> bool {
        matches!(self.keys, Keys::Observed(..) | Keys::Variable(..))
    }

    /// Returns the bitset of cases allowed for this event, or `None` if the fast path does not apply.
    ///
    /// This function makes no out-of-line calls, so the caller's loop can keep its bitset in registers.
    #[inline(always)]
    pub(super) fn direct_set<const WORDS: usize>(&self, scope: &Scope<'_>) -> Option<&[u64; WORDS]> {
        let (number, keys) = match &self.keys {
            Keys::Observed(query, keys) => match scope.observed.get(usize::from(*query))? {
                Observed::Integer(number) => (*number, keys),
                _ => return None,
            },
            Keys::Variable(position, keys) => match scope.event.get(usize::from(*position))? {
                Value::BigInt(number) => (*number, keys),
                other => (other.as_integer()?, keys),
            },
            _ => return None,
        };

        self.sets.starting_at(keys.rank(number).wrapping_mul(WORDS)).first_chunk()
    }

    /// Returns the segment that contains the feature's value for this event.
    pub(super) fn segment(&self, scope: &Scope<'_>) -> Outcome<usize> {
        match &self.keys {
            Keys::Observed(_, keys) | Keys::Variable(_, keys) | Keys::Small(keys) => {
                let key = match self.kind {
                    Kind::Bool => i64::from(scope.boolean(self.value)?),
                    // Clamping is safe because all values beyond the outermost key share a segment.
                    Kind::Decimal => clamped(scope.decimal(self.value)?.0),
                    Kind::Float => float_key(scope.float(self.value)?),
                    _ => scope.integer(self.value)?,
                };

                Ok(keys.rank(key))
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
                Ok(found.map_or(0, |index| index + 1))
            }
        }
    }

    /// Removes the cases that `segment` does not allow from `cases`.
    #[inline(always)]
    pub(super) fn restrict(&self, segment: usize, cases: &mut [u64]) {
        if !self.segments.is_empty() {
            self.restrict_by_changes(segment, cases);
            return;
        }

        let set = &self.sets.starting_at(segment * cases.len())[..cases.len()];
        for (cases, allowed) in cases.iter_mut().zip(set) {
            *cases &= allowed;
        }
    }

    /// Implements `restrict` for delta-encoded segments.
    #[inline(never)]
    fn restrict_by_changes(&self, segment: usize, cases: &mut [u64]) {
        let Segment { set, changes: (from, to) } = self.segments[segment];
        let set = self.sets.starting_at(set as usize * cases.len());
        let changes = &self.changes[from as usize..to as usize];

        // Save the bits of the changed cases. Intersecting with the stored bitset may clear a bit that one of
        // the changes then has to restore.
        let mut saved = 0_u32;
        for (index, change) in changes.iter().enumerate() {
            let is_in = cases[change.case as usize / 64] >> (change.case % 64) & 1;
            saved |= (is_in as u32) << index;
        }

        for (cases, allowed) in cases.iter_mut().zip(set) {
            *cases &= allowed;
        }

        for (index, change) in changes.iter().enumerate() {
            let word = change.case as usize / 64;
            let bit = change.case % 64;
            let is_in = change.is_allowed && saved >> index & 1 == 1;
            cases[word] = cases[word] & !(1 << bit) | u64::from(is_in) << bit;
        }
    }

    /// Removes all cases that test this feature from `cases`.
    pub(super) fn exclude(&self, cases: &mut [u64]) {
        for (cases, dependent) in cases.iter_mut().zip(&self.cases) {
            *cases &= !dependent;
        }
    }
}

fn clamped(key: i128) -> i64 {
    i64::try_from(key).unwrap_or(if key < 0 { i64::MIN } else { i64::MAX })
}
