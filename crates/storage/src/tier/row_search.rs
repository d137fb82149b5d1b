//! Finds a history row on disk by its values, for an update or a delete.
//!
//! Rows with the same key and timestamp are in insertion order, so the search is linear. If they span many
//! segments, it leaves a filter of each behind, with which later searches skip nearly all of them.

use super::{
    DiskRows,
    block::KeyRows,
    cache::lock,
    format::{Key, Position},
};
use rustc_hash::FxBuildHasher;
use std::{collections::BTreeMap, hash::BuildHasher};
use tollgate_schema::row::RowRef;

/// The filters of a table may use one part in this many of its share of the cache.
const CAPACITY_DIVISOR: usize = 4;

/// The sorted fingerprints of the rows after a position, up to the previous filter.
#[derive(Debug)]
struct Filter {
    after: Position,
    fingerprints: Vec<u16>,
}

/// The filters of one version of a table.
#[derive(Debug, Default)]
pub(super) struct TieFilters {
    /// The filters of each key and timestamp, from its last row backward and without gaps.
    filters: BTreeMap<(Vec<u8>, i64), Vec<Filter>>,
    bytes: usize,
}

fn fingerprint(row: RowRef<'_>) -> u16 {
    FxBuildHasher.hash_one((row.fixed, row.tail)) as u16
}

impl DiskRows {
    /// Returns the locator of the last live history row that equals `row`.
    pub(crate) fn locate_equal(&self, row: RowRef<'_>) -> Option<Key> {
        let tie = self.key_and_time(row);
        let key = &tie.0[..];
        let first = Position::first(tie.1);
        let search = |rows: KeyRows<'_>| {
            let rows = rows.since(first.time_us);
            let equal = (rows.first..rows.end).rev().filter(|index| rows.block.row(*index) == row);
            equal.map(|index| rows.locator(index)).find(|locator| !self.tombstones.hides(locator))
        };

        let mut cached = lock(&self.table.cache.tie_filters);
        let mut last = Position::last(first.time_us);
        let wanted = fingerprint(row);
        for filter in cached.filters.get(&tie).into_iter().flatten() {
            if filter.fingerprints.binary_search(&wanted).is_ok() {
                for (segment, last) in self.parts_at(key, filter.after.offset(1)?..=last) {
                    if let Some(locator) = search(self.rows_in(segment.as_deref(), key).through(last)) {
                        return Some(locator);
                    }
                }
            }
            last = filter.after;
        }

        let mut has_capacity = true;
        self.parts_at(key, first..=last).find_map(|(segment, last)| {
            let rows = self.rows_in(segment.as_deref(), key).through(last);
            let after = segment.as_ref().and_then(|segment| segment.from.offset(-1));

            if let Some(after) = after.filter(|after| *after >= first) {
                has_capacity &= cached.bytes < self.table.cache.shared.bytes_per_table() / CAPACITY_DIVISOR;
                if has_capacity {
                    let mut fingerprints = Vec::from_iter(
                        (rows.first..rows.end).map(|index| fingerprint(rows.block.row(index))),
                    );
                    fingerprints.sort_unstable();
                    cached.bytes += size_of::<Filter>() + size_of_val(&fingerprints[..]);
                    cached.filters.entry(tie.clone()).or_default().push(Filter { after, fingerprints });
                }
            }

            search(rows)
        })
    }
}
