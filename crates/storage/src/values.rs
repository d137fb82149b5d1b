//! Ordered multisets of column values, which views use to maintain MIN, MAX and COUNT(DISTINCT).
//!
//! Each key is an encoded value with a prefix that identifies its group and aggregate.

use crate::rows::Rows;
use std::{borrow::Borrow, collections::BTreeMap, ops::Bound};
use tollgate_schema::row::RowRef;

/// An ordered multiset of encoded values.
pub(crate) trait Values {
    /// Adds one occurrence of `key`, or removes one if `retract` is set. Returns whether the set of distinct
    /// keys changed.
    fn change(&mut self, key: &[u8], retract: bool) -> bool;

    /// Returns the smallest key that starts with `prefix`.
    fn first(&self, prefix: &[u8]) -> Option<&[u8]>;

    /// Returns the largest key that starts with `prefix`. The last byte of `prefix` must be below 255.
    fn last(&self, prefix: &[u8]) -> Option<&[u8]>;
}

/// A temporary multiset of values, used while one group is read.
#[derive(Debug, Default)]
pub(crate) struct TransientValues(BTreeMap<Box<[u8]>, u64>);

/// A multiset on copy-on-write pages. Each row has the count in its fixed part and the key in its tail.
#[derive(Clone, Debug)]
pub(crate) struct StoredValues {
    pub(crate) rows: Rows,
    ids: BTreeMap<Box<[u8]>, u32>,
}

const COUNT_BYTES: usize = 8;

/// The largest count accepted when loading a snapshot.
pub(crate) const COUNT_MAX: u64 = 1 << 40;

fn first<'a, V>(keys: &'a BTreeMap<Box<[u8]>, V>, prefix: &[u8]) -> Option<&'a [u8]> {
    let from = (Bound::Included(prefix), Bound::Unbounded);
    keys.range::<[u8], _>(from)
        .next()
        .map(|(key, _)| key.borrow())
        .filter(|key: &&[u8]| key.starts_with(prefix))
}

fn last<'a, V>(keys: &'a BTreeMap<Box<[u8]>, V>, prefix: &[u8]) -> Option<&'a [u8]> {
    let mut above = prefix.to_vec();
    // The keys of the next aggregate are the first that do not start with the prefix.
    *above.last_mut().expect("a prefix ends with the aggregate number") += 1;
    let below = (Bound::Included(prefix), Bound::Excluded(above.as_slice()));
    keys.range::<[u8], _>(below).next_back().map(|(key, _)| key.borrow())
}

impl Values for TransientValues {
    fn change(&mut self, key: &[u8], retract: bool) -> bool {
        assert!(!retract, "transient values cannot be retracted");
        if let Some(count) = self.0.get_mut(key) {
            *count += 1;
            return false;
        }

        self.0.insert(key.into(), 1);
        true
    }

    fn first(&self, prefix: &[u8]) -> Option<&[u8]> {
        first(&self.0, prefix)
    }

    fn last(&self, prefix: &[u8]) -> Option<&[u8]> {
        last(&self.0, prefix)
    }
}

impl Default for StoredValues {
    fn default() -> StoredValues {
        StoredValues { rows: Rows::new(COUNT_BYTES, true), ids: BTreeMap::new() }
    }
}

impl StoredValues {
    /// Loads a value from a snapshot. Returns `false` if the key is a duplicate or the count is out of range.
    pub(crate) fn load(&mut self, count: u64, key: &[u8]) -> bool {
        if count == 0 || count > COUNT_MAX || self.ids.contains_key(key) {
            return false;
        }
        self.add(count, key);
        true
    }

    /// Adds a row of another multiset. Returns whether its key is new.
    pub(crate) fn merge(&mut self, row: RowRef<'_>) -> bool {
        let Some(&id) = self.ids.get(row.tail) else {
            self.add(row.integer(0, COUNT_BYTES) as u64, row.tail);
            return true;
        };

        crate::exact_sum::merge(self.rows.pages.fixed_mut(id), row.fixed);
        false
    }

    fn add(&mut self, count: u64, key: &[u8]) {
        let row = RowRef { fixed: &count.to_le_bytes(), tail: key };
        let id = self.rows.insert(row).expect("the multiset has enough row IDs for its source's rows");
        self.ids.insert(key.into(), id);
    }

    /// Returns the estimated size of the key index, excluding the row pages.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.ids.keys().map(|key| 32 + (key.len() as u64).next_multiple_of(16)).sum()
    }
}

impl Values for StoredValues {
    fn change(&mut self, key: &[u8], retract: bool) -> bool {
        let Some(&id) = self.ids.get(key) else {
            assert!(!retract, "cannot retract a value that was never added");
            self.add(1, key);
            return true;
        };

        let count = self.rows.pages.fixed_mut(id);
        let old = u64::from_le_bytes((&*count).try_into().expect("eight bytes"));
        debug_assert!(old > 0, "a value is removed with its last occurrence");
        let new = if retract { old - 1 } else { old + 1 };
        count.copy_from_slice(&new.to_le_bytes());
        if new == 0 {
            self.rows.remove(id);
            self.ids.remove(key);
        }

        new == 0
    }

    fn first(&self, prefix: &[u8]) -> Option<&[u8]> {
        first(&self.ids, prefix)
    }

    fn last(&self, prefix: &[u8]) -> Option<&[u8]> {
        last(&self.ids, prefix)
    }
}
