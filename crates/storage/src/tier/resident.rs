//! The newest disk rows of a history table, which stay in memory after a flush.
//!
//! They are complete: every row after one time boundary is resident. A window that starts after the boundary
//! therefore reads no file, even if its key has no rows. Each flush moves the boundary to fit the budget.

use super::{
    Direction, DiskTable, FlushedTable,
    block::{KeyRows, RowBlock, image_bytes},
    format::{KeyRange, Position},
};
use crate::{
    id_table::{IdTable, bytes_tag},
    key::{self, KeyColumn},
};
use std::sync::Arc;
use tollgate_schema::row::RowRef;

/// The estimated memory for locating a row and its key.
const ROW_OVERHEAD_BYTES: usize = 24;

/// The number of rows from which the boundary is estimated.
const SAMPLE_ROWS: usize = 8192;

/// The number of disk rows that a flush examines in order to move the boundary back.
const RELOADED_ROWS_MAX: usize = 16_384;

#[derive(Debug)]
pub(super) struct Resident {
    /// The boundary: the latest timestamp that is not resident, or `None` if all rows are.
    pub(super) older_us: Option<i64>,
    /// An upper bound on the timestamps of all disk rows, or `None` if there are none.
    newest_us: Option<i64>,
    pub(super) block: RowBlock,
    key_column: KeyColumn,
    /// The index of each key's first row, in key order, followed by the number of rows.
    starts: Vec<u32>,
    /// A hash table of positions in `starts`.
    keys: IdTable,
}

impl Resident {
    pub(super) fn new(table: &DiskTable, older_us: Option<i64>) -> Resident {
        Resident {
            older_us,
            newest_us: older_us,
            block: RowBlock::new(table),
            key_column: table.clustering[0],
            starts: vec![0],
            keys: IdTable::default(),
        }
    }

    /// Returns whether the rows with this timestamp are resident.
    pub(super) fn covers(&self, time_us: i64) -> bool {
        Some(time_us) > self.older_us
    }

    /// Returns the empty range that follows all disk rows of a key. This needs no lookup.
    pub(super) fn end_of<'a>(&'a self, key: &'a [u8]) -> KeyRows<'a> {
        KeyRows { key, block: &self.block, first: 0, end: 0, older_us: self.newest_us }
    }

    pub(super) fn rows_of<'a>(&'a self, key: &'a [u8]) -> KeyRows<'a> {
        let has_key = |number: u32| key::equals(self.first_row(number as usize), &[self.key_column], key);

        match self.keys.find(bytes_tag(key), has_key) {
            Some(number) => self.rows_at(number as usize, key),
            None => KeyRows { older_us: self.older_us, ..self.end_of(key) },
        }
    }

    fn first_row(&self, number: usize) -> RowRef<'_> {
        self.block.row(self.starts[number] as usize)
    }

    fn rows_at<'a>(&'a self, number: usize, key: &'a [u8]) -> KeyRows<'a> {
        let first = self.starts[number] as usize;
        let end = self.starts[number + 1] as usize;
        KeyRows { key, block: &self.block, first, end, older_us: self.older_us }
    }

    /// Adds those rows of the next key that are after the boundary.
    fn push_key<'r>(&mut self, key: &[u8], rows: impl IntoIterator<Item = (Position, RowRef<'r>)>) {
        let first = self.block.len();
        for (position, row) in rows {
            if self.covers(position.time_us) {
                self.newest_us = self.newest_us.max(Some(position.time_us));
                self.block.push(position, row);
            }
        }

        if self.block.len() > first {
            self.keys.insert(bytes_tag(key), self.starts.len() as u32 - 1);
            self.starts.push(self.block.len() as u32);
        }
    }

    /// Reads the rows after `older_us` from disk. Returns `None` if there are too many.
    fn reload(table: &DiskTable, older_us: i64) -> Option<Resident> {
        let range = KeyRange { times: table.history_times(older_us..=i64::MAX), ..KeyRange::default() };
        let rows = table.scan_rows(&range, Direction::Forward, |locator, value| {
            let (key, _) = table.split_entry(&table.clustering[..1], locator);
            (key.to_vec(), table.position_of(locator, key), table.decode(value))
        });

        let rows = Vec::from_iter(rows.take(RELOADED_ROWS_MAX));
        if rows.len() == RELOADED_ROWS_MAX {
            return None;
        }

        let mut resident = Resident::new(table, Some(older_us));
        for key_rows in rows.chunk_by(|left, right| left.0 == right.0) {
            let (key, ..) = &key_rows[0];
            resident.push_key(key, key_rows.iter().map(|(_, position, row)| (*position, row.as_ref())));
        }

        Some(resident)
    }
}

impl FlushedTable {
    /// Returns the resident rows after this flush. `base` is the table before it.
    pub(super) fn next_resident(&self, base: &DiskTable) -> Arc<Resident> {
        let pages = self.rows.pages();
        let timestamp = base.history_timestamp().expect("the table is a history");
        let stride = 1 + (base.resident().block.len() + pages.count()) / SAMPLE_ROWS;
        let measure =
            |row: RowRef<'_>| (timestamp.read(row.fixed), stride * (image_bytes(row) + ROW_OVERHEAD_BYTES));

        let flushed = self.heads.0.iter().flat_map(|(_, head)| pages.chain(*head));
        let mut sample = Vec::from_iter(flushed.step_by(stride).map(measure));
        sample.sort_unstable();

        // After a restart, the boundary is the newest timestamp on disk. If that row is dated far in the
        // future, new rows would never become resident.
        let behind = sample.partition_point(|(time_us, _)| !base.resident().covers(*time_us));
        let is_stuck = 2 * behind > sample.len() && base.resident().block.len() < RELOADED_ROWS_MAX;
        let reloaded = if is_stuck { Resident::reload(base, sample[behind - 1].0) } else { None };
        let old = reloaded.as_ref().unwrap_or(base.resident());

        sample.extend((0..old.block.len()).step_by(stride).map(|index| measure(old.block.row(index))));
        let older_us = boundary(sample, base.cache.shared.resident_bytes()).max(old.older_us);

        let mut new = Resident::new(base, older_us);
        self.merge_into(&mut new, old);
        new.starts.shrink_to_fit();
        new.block.finish(size_of_val(&new.starts[1..]) + new.keys.allocated_bytes() as usize);
        Arc::new(new)
    }

    /// Merges the flushed rows with the live rows of `old`, key by key.
    fn merge_into(&self, new: &mut Resident, old: &Resident) {
        let from_us = new.older_us.unwrap_or(i64::MIN);
        let flushed_rows = |head| self.disk.positions(self.rows.pages().chain(head).take_from(from_us));
        let mut heads = self.heads.0.iter().peekable();
        let mut key = Vec::new();

        for number in 0..old.starts.len() - 1 {
            key.clear();
            key::push_column(old.first_row(number), old.key_column, &mut key);
            while let Some((earlier, head)) = heads.next_if(|(other, _)| **other < *key) {
                new.push_key(earlier, flushed_rows(*head));
            }

            let retained = old.rows_at(number, &key).since(from_us).live_rows(&self.tombstones);
            if let Some((_, head)) = heads.next_if(|(other, _)| **other == *key) {
                let mut rows = Vec::from_iter(retained.chain(flushed_rows(*head)));
                rows.sort_by_key(|(position, _)| *position);
                new.push_key(&key, rows);
            } else {
                new.push_key(&key, retained);
            }
        }

        for (later, head) in heads {
            new.push_key(later, flushed_rows(*head));
        }
    }
}

/// Returns the latest timestamp whose rows do not fit in the budget, given pairs of timestamp and size.
fn boundary(mut sample: Vec<(i64, usize)>, mut budget_bytes: usize) -> Option<i64> {
    sample.sort_unstable();

    for (time_us, bytes) in sample.into_iter().rev() {
        if bytes > budget_bytes {
            return Some(time_us);
        }
        budget_bytes -= bytes;
    }

    None
}
