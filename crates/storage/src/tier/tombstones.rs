//! The locators of deleted disk rows, in an ordered set that read snapshots share by copy-on-write.

use super::time_of_key;
use std::{collections::BTreeMap, sync::Arc};

const LEAF_ENTRIES_MAX: usize = 256;
/// The estimated memory used by an entry, in addition to its locator.
const ENTRY_BYTES: usize = 72;

#[derive(Clone, Debug)]
pub(super) struct Tombstones {
    /// All rows with an earlier time are deleted too, without being listed. See [`Tombstones::set_cutoff`].
    pub(super) cutoff: i64,
    /// Sorted leaves, none of which is empty.
    leaves: Vec<Arc<Vec<Arc<[u8]>>>>,
    /// The number of entries per time. Read snapshots omit it, so that writes need not copy it.
    times: Arc<BTreeMap<i64, u32>>,
    /// The number of entries before the cutoff.
    expired: u64,
    len: u64,
    bytes: usize,
}

impl Default for Tombstones {
    fn default() -> Self {
        Tombstones {
            cutoff: i64::MIN,
            leaves: Vec::new(),
            times: Arc::default(),
            expired: 0,
            len: 0,
            bytes: 0,
        }
    }
}

impl Tombstones {
    /// Returns a copy that must not be changed.
    pub(super) fn freeze(&self) -> Tombstones {
        Tombstones { times: Arc::default(), ..self.clone() }
    }

    /// Moves the cutoff forward, or back in a rollback.
    pub(super) fn set_cutoff(&mut self, cutoff: i64) {
        let crossed = self.times.range(cutoff.min(self.cutoff)..cutoff.max(self.cutoff));
        let entries: u64 = crossed.map(|(_, count)| u64::from(*count)).sum();

        self.expired = if cutoff > self.cutoff { self.expired + entries } else { self.expired - entries };
        self.cutoff = cutoff;
    }

    /// Returns whether a row is deleted or expired.
    pub(super) fn hides(&self, locator: &[u8]) -> bool {
        self.is_expired(locator) || self.contains(locator)
    }

    pub(super) fn is_expired(&self, locator: &[u8]) -> bool {
        time_of_key(locator) < self.cutoff
    }

    /// Iterates over the entries that the cutoff does not make redundant.
    pub(super) fn unexpired(&self) -> impl Iterator<Item = &[u8]> {
        self.iter().filter(|locator| !self.is_expired(locator))
    }

    #[inline]
    pub(super) fn unexpired_len(&self) -> u64 {
        self.len - self.expired
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn allocated_bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Returns the leaf in which `locator` belongs, and the number of its entries at or below `locator`.
    fn position(&self, locator: &[u8]) -> (usize, usize) {
        // A locator below all entries belongs in the first leaf.
        let leaf = self.leaves.partition_point(|leaf| *leaf[0] <= *locator).saturating_sub(1);
        (leaf, self.leaves.get(leaf).map_or(0, |leaf| leaf.partition_point(|entry| **entry <= *locator)))
    }

    /// Returns the greatest entry at or below `locator`.
    pub(super) fn floor(&self, locator: &[u8]) -> Option<&[u8]> {
        self.before(locator, 0)
    }

    /// Returns the entry that is `distance` places before the [floor](Tombstones::floor) of `locator`.
    pub(super) fn before(&self, locator: &[u8], distance: usize) -> Option<&[u8]> {
        let (mut leaf, mut count) = self.position(locator);
        while count <= distance {
            leaf = leaf.checked_sub(1)?;
            count += self.leaves[leaf].len();
        }
        Some(&self.leaves[leaf][count - distance - 1])
    }

    pub(super) fn contains(&self, locator: &[u8]) -> bool {
        self.floor(locator) == Some(locator)
    }

    /// Adds a locator, which must be absent.
    pub(super) fn insert(&mut self, locator: &[u8]) {
        debug_assert!(!self.contains(locator), "the row is already deleted");

        let (leaf, count) = self.position(locator);
        if self.leaves.is_empty() {
            self.leaves.push(Arc::default());
        }

        let entries = Arc::make_mut(&mut self.leaves[leaf]);
        entries.insert(count, locator.into());
        debug_assert!(entries.len() <= LEAF_ENTRIES_MAX, "a leaf is split as soon as it is full");

        if entries.len() == LEAF_ENTRIES_MAX {
            let upper = entries.split_off(LEAF_ENTRIES_MAX / 2);
            self.leaves.insert(leaf + 1, Arc::new(upper));
        }

        *Arc::make_mut(&mut self.times).entry(time_of_key(locator)).or_default() += 1;
        self.expired += u64::from(self.is_expired(locator));
        self.len += 1;
        self.bytes += ENTRY_BYTES + locator.len();
    }

    /// Removes a locator, which must be present.
    pub(super) fn remove(&mut self, locator: &[u8]) {
        let (leaf, count) = self.position(locator);
        let removed = Arc::make_mut(&mut self.leaves[leaf]).remove(count - 1);
        assert!(*removed == *locator, "the row is not deleted");

        // `position` reads the first entry of each leaf, so none may be empty.
        if self.leaves[leaf].is_empty() {
            self.leaves.remove(leaf);
        }

        *Arc::make_mut(&mut self.times).entry(time_of_key(locator)).or_default() -= 1;
        self.expired -= u64::from(self.is_expired(locator));
        self.len -= 1;
        self.bytes -= ENTRY_BYTES + locator.len();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.leaves.iter().flat_map(|leaf| leaf.iter()).map(|entry| &**entry)
    }

    /// Iterates over the entries that `other` lacks. Skips the leaves that both sets share.
    pub(super) fn difference<'a>(&'a self, other: &'a Tombstones) -> impl Iterator<Item = &'a [u8]> {
        let changed = self.leaves.iter().filter(|leaf| {
            other.leaves.get(other.position(&leaf[0]).0).is_none_or(|other| !Arc::ptr_eq(leaf, other))
        });
        changed.flat_map(|leaf| leaf.iter()).map(|entry| &**entry).filter(|entry| !other.contains(entry))
    }
}
