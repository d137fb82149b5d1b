//! An ordered set of variable-length index entries.
//!
//! A search misses the CPU cache at each level of the tree. The set can therefore also count entries by
//! *prefix* (the entry without a fixed-length suffix), so that one hash lookup can rule a prefix out.

use crate::id_table::{IdTable, bytes_tag};
use smallvec::SmallVec;
use std::{borrow::Borrow, cmp::Ordering, collections::BTreeSet, ops::Deref};

/// The size up to which an entry is stored in its tree node. Two short strings and a timestamp fit.
const INLINE_BYTES: usize = 40;

/// An index entry, ordered like its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry(SmallVec<u8, INLINE_BYTES>);

impl Ord for Entry {
    /// Compares a word at a time. Entries usually differ early, so calling `memcmp` would cost more.
    #[inline]
    fn cmp(&self, other: &Entry) -> Ordering {
        let mut equal_bytes = 0;
        for (left, right) in self.0.as_chunks().0.iter().zip(other.0.as_chunks().0) {
            if left != right {
                return u64::from_be_bytes(*left).cmp(&u64::from_be_bytes(*right));
            }
            equal_bytes += size_of::<u64>();
        }

        self.0[equal_bytes..].cmp(&other.0[equal_bytes..])
    }
}

impl PartialOrd for Entry {
    #[inline]
    fn partial_cmp(&self, other: &Entry) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Deref for Entry {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for Entry {
    #[inline]
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// A set of index entries that dereferences to a `BTreeSet` for reading.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntrySet {
    entries: BTreeSet<Entry>,
    prefixes: Option<PrefixCounts>,
}

#[derive(Clone, Debug)]
struct PrefixCounts {
    /// The number of bytes that follow the prefix in each entry.
    suffix_bytes: usize,
    /// Entry counts by prefix tag. Prefixes with colliding tags share a count.
    counts: IdTable,
}

impl PrefixCounts {
    fn tag_of(&self, entry: &[u8]) -> u32 {
        bytes_tag(&entry[..entry.len() - self.suffix_bytes])
    }

    fn add(&mut self, tag: u32, change: i32) {
        // The table's ID field holds the count, so each tag has at most one entry.
        let old = self.counts.find(tag, |_| true).unwrap_or(0);
        match (old, old.checked_add_signed(change).expect("only existing entries are removed")) {
            (0, new) => self.counts.insert(tag, new),
            (old, 0) => self.counts.remove(tag, old),
            (old, new) => self.counts.replace(tag, old, new),
        }
    }
}

impl EntrySet {
    /// Creates an empty set that counts entries by all but their last `suffix_bytes` bytes.
    pub(crate) fn with_prefixes(suffix_bytes: usize) -> EntrySet {
        let prefixes = Some(PrefixCounts { suffix_bytes, counts: IdTable::default() });
        EntrySet { entries: BTreeSet::new(), prefixes }
    }

    /// Adds an entry unless it is already present.
    pub(crate) fn insert(&mut self, entry: &[u8]) {
        let counted = self.prefixes.as_mut().map(|prefixes| (prefixes.tag_of(entry), prefixes));
        if self.entries.insert(Entry(SmallVec::from(entry)))
            && let Some((tag, prefixes)) = counted
        {
            prefixes.add(tag, 1);
        }
    }

    /// Removes an entry, which must exist.
    pub(crate) fn remove(&mut self, entry: &[u8]) {
        assert!(self.entries.remove(entry), "index entry not found");
        if let Some(prefixes) = &mut self.prefixes {
            prefixes.add(prefixes.tag_of(entry), -1);
        }
    }

    /// Returns `false` if the prefix counts show that no entry has `prefix`. May return false positives.
    #[inline]
    pub(crate) fn may_have(&self, prefix: &[u8]) -> bool {
        self.prefixes
            .as_ref()
            .is_none_or(|prefixes| prefixes.counts.find(bytes_tag(prefix), |_| true).is_some())
    }

    /// Estimates memory usage: nodes that are two-thirds full, plus the rounded-up bytes of long entries.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        // Procedure calls wait while memory usage is measured, so sample only the first and last entries.
        const SAMPLE: usize = 128;

        let sample = self.iter().take(SAMPLE).chain(self.iter().rev().take(SAMPLE));
        let heap_bytes = |entry: &Entry| if entry.0.spilled() { entry.len().next_multiple_of(16) } else { 0 };
        let bytes: usize = sample.map(|entry| size_of::<Entry>() * 3 / 2 + heap_bytes(entry)).sum();
        let counts = self.prefixes.as_ref().map_or(0, |prefixes| prefixes.counts.allocated_bytes());
        (bytes * self.len() / (2 * self.len().clamp(1, SAMPLE))) as u64 + counts
    }
}

impl Deref for EntrySet {
    type Target = BTreeSet<Entry>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn entries_are_ordered_like_their_bytes(shared: Vec<u8>, left: Vec<u8>, right: Vec<u8>) {
            let [left, right] = [left, right].map(|rest| [&shared[..], &rest[..rest.len() % 20]].concat());
            let entry = |bytes: &[u8]| Entry(SmallVec::from(bytes));
            prop_assert_eq!(entry(&left).cmp(&entry(&right)), left.cmp(&right));
        }

        #[test]
        fn prefix_counts_track_entries(changes: Vec<(bool, [u8; 2])>) {
            let mut set = EntrySet::with_prefixes(1);
            for (is_added, entry) in changes {
                let entry = entry.map(|byte| byte % 3);
                if is_added {
                    set.insert(&entry);
                } else if set.contains(&entry[..]) {
                    set.remove(&entry);
                }

                for prefix in 0..3 {
                    prop_assert_eq!(set.may_have(&[prefix]), set.iter().any(|entry| entry[0] == prefix));
                }
            }
        }
    }
}
