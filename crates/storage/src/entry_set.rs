//! An ordered set of index entries of varying length. A search in it follows a pointer to each key, so
//! it can also count its entries by their *prefix*, all but their last bytes: to find that a prefix has none
//! then takes one look. Knows nothing of what an entry means.

use crate::id_table::{IdTable, bytes_tag};
use std::{collections::BTreeSet, ops::Deref};

/// It is read as a `BTreeSet` is.
#[derive(Debug, Default)]
pub(crate) struct EntrySet {
    entries: BTreeSet<Box<[u8]>>,
    prefixes: Option<PrefixCounts>,
}

#[derive(Debug)]
struct PrefixCounts {
    /// Of each entry, behind its prefix.
    suffix_bytes: usize,
    /// By the tags of prefixes; those with one tag are counted together.
    counts: IdTable,
}

impl PrefixCounts {
    fn tag_of(&self, entry: &[u8]) -> u32 {
        bytes_tag(&entry[..entry.len() - self.suffix_bytes])
    }

    fn add(&mut self, tag: u32, change: i32) {
        let old = self.counts.find(tag, |_| true).unwrap_or(0);
        match (old, old.checked_add_signed(change).expect("only entries that are there are taken out")) {
            (0, new) => self.counts.insert(tag, new),
            (old, 0) => self.counts.remove(tag, old),
            (old, new) => self.counts.replace(tag, old, new),
        }
    }
}

impl EntrySet {
    /// An empty set that counts its entries by what stands before their last so many bytes.
    pub(crate) fn with_prefixes(suffix_bytes: usize) -> EntrySet {
        let prefixes = Some(PrefixCounts { suffix_bytes, counts: IdTable::default() });
        EntrySet { entries: BTreeSet::new(), prefixes }
    }

    /// Adds an entry, if it is not there yet.
    pub(crate) fn insert(&mut self, entry: Box<[u8]>) {
        let counted = self.prefixes.as_mut().map(|prefixes| (prefixes.tag_of(&entry), prefixes));
        if self.entries.insert(entry)
            && let Some((tag, prefixes)) = counted
        {
            prefixes.add(tag, 1);
        }
    }

    /// Takes out an entry that is there.
    pub(crate) fn remove(&mut self, entry: &[u8]) {
        assert!(self.entries.remove(entry), "the entry is there");
        if let Some(prefixes) = &mut self.prefixes {
            prefixes.add(prefixes.tag_of(entry), -1);
        }
    }

    /// False if it counts prefixes, and no entry has this one.
    #[inline]
    pub(crate) fn may_have(&self, prefix: &[u8]) -> bool {
        self.prefixes.as_ref().is_none_or(|known| known.counts.find(bytes_tag(prefix), |_| true).is_some())
    }

    /// A pointer and a length in nodes about two thirds full, and the bytes themselves, rounded up.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        // Calls wait while memory is measured, so some entries at both ends stand for all.
        const SAMPLE: usize = 128;
        let sample = self.iter().take(SAMPLE).chain(self.iter().rev().take(SAMPLE));
        let bytes: usize = sample.map(|entry| 24 + entry.len().next_multiple_of(16)).sum();
        let counts = self.prefixes.as_ref().map_or(0, |prefixes| prefixes.counts.allocated_bytes());
        (bytes * self.len() / (2 * self.len().clamp(1, SAMPLE))) as u64 + counts
    }
}

impl Deref for EntrySet {
    type Target = BTreeSet<Box<[u8]>>;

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
        fn a_prefix_is_known_while_it_has_an_entry(changes: Vec<(bool, [u8; 2])>) {
            let mut set = EntrySet::with_prefixes(1);
            for (is_added, entry) in changes {
                let entry = entry.map(|byte| byte % 3);
                if is_added {
                    set.insert(entry.into());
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
