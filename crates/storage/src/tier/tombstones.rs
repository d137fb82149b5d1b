//! Deleted disk rows, in an ordered set that read snapshots share by copy-on-write.

use super::{DiskTable, time_of_key};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::row::{RowBuf, RowRef};

const LEAF_ENTRIES_MAX: usize = 256;
/// The estimated memory used by an entry, in addition to its bytes.
const ENTRY_BYTES: usize = 80;

/// A deleted row. A flush needs its values to remove its index entries, and must not depend on reading them.
#[derive(Clone, Debug)]
pub(super) struct Tombstone {
    /// The locator, followed by the row as it is stored on disk.
    bytes: Arc<[u8]>,
    locator_len: usize,
}

impl Tombstone {
    pub(super) fn new(table: &DiskTable, locator: &[u8], row: RowRef<'_>) -> Tombstone {
        let version = table.metadata.layout_version().to_le_bytes();
        Tombstone {
            bytes: [locator, &version[..], row.fixed, row.tail].concat().into(),
            locator_len: locator.len(),
        }
    }

    pub(super) fn locator(&self) -> &[u8] {
        &self.bytes[..self.locator_len]
    }

    /// Returns the row in the current layout of `table`.
    pub(super) fn row(&self, table: &DiskTable) -> RowBuf {
        table.decode(&self.bytes[self.locator_len..])
    }
}

#[derive(Clone, Debug)]
pub(super) struct Tombstones {
    /// All rows with an earlier time are deleted too, without being listed. See [`Tombstones::set_cutoff`].
    pub(super) cutoff: i64,
    /// Sorted leaves, none of which is empty.
    leaves: Vec<Arc<Vec<Tombstone>>>,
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
    pub(super) fn unexpired(&self) -> impl Iterator<Item = &Tombstone> {
        self.iter().filter(|entry| !self.is_expired(entry.locator()))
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
        let leaf = self.leaves.partition_point(|leaf| leaf[0].locator() <= locator).saturating_sub(1);
        (
            leaf,
            self.leaves.get(leaf).map_or(0, |leaf| leaf.partition_point(|entry| entry.locator() <= locator)),
        )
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
        Some(self.leaves[leaf][count - distance - 1].locator())
    }

    pub(super) fn contains(&self, locator: &[u8]) -> bool {
        self.floor(locator) == Some(locator)
    }

    /// Adds an entry, which must be absent.
    pub(super) fn insert(&mut self, entry: Tombstone) {
        let locator = entry.locator();
        debug_assert!(!self.contains(locator), "the row is already deleted");

        let (leaf, count) = self.position(locator);
        if self.leaves.is_empty() {
            self.leaves.push(Arc::default());
        }

        *Arc::make_mut(&mut self.times).entry(time_of_key(locator)).or_default() += 1;
        self.expired += u64::from(self.is_expired(locator));
        self.len += 1;
        self.bytes += ENTRY_BYTES + entry.bytes.len();

        let entries = Arc::make_mut(&mut self.leaves[leaf]);
        entries.insert(count, entry);
        debug_assert!(entries.len() <= LEAF_ENTRIES_MAX, "a leaf is split as soon as it is full");

        if entries.len() == LEAF_ENTRIES_MAX {
            let upper = entries.split_off(LEAF_ENTRIES_MAX / 2);
            self.leaves.insert(leaf + 1, Arc::new(upper));
        }
    }

    /// Removes a locator, which must be present.
    pub(super) fn remove(&mut self, locator: &[u8]) {
        let (leaf, count) = self.position(locator);
        let removed = Arc::make_mut(&mut self.leaves[leaf]).remove(count - 1);
        assert!(removed.locator() == locator, "the row is not deleted");

        // `position` reads the first entry of each leaf, so none may be empty.
        if self.leaves[leaf].is_empty() {
            self.leaves.remove(leaf);
        }

        *Arc::make_mut(&mut self.times).entry(time_of_key(locator)).or_default() -= 1;
        self.expired -= u64::from(self.is_expired(locator));
        self.len -= 1;
        self.bytes -= ENTRY_BYTES + removed.bytes.len();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Tombstone> {
        self.leaves.iter().flat_map(|leaf| leaf.iter())
    }

    /// Iterates over the entries that `other` lacks. Skips the leaves that both sets share.
    pub(super) fn difference<'a>(&'a self, other: &'a Tombstones) -> impl Iterator<Item = &'a Tombstone> {
        let changed = self.leaves.iter().filter(|leaf| {
            other
                .leaves
                .get(other.position(leaf[0].locator()).0)
                .is_none_or(|other| !Arc::ptr_eq(leaf, other))
        });
        changed.flat_map(|leaf| leaf.iter()).filter(|entry| !other.contains(entry.locator()))
    }
}
