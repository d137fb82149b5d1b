//! Finds expired disk rows in bounded steps.

use super::{
    Direction, DiskRows, DiskTable,
    format::{KeyRange, ROWS},
};
use crate::{
    Store,
    key::{self, KeyColumn},
    shape::key_column,
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    row::{RowBuf, RowRef, Slot},
};

/// The maximum number of entries in [`Restored`].
const RESTORED_MAX: usize = 64;

/// The position at which [`Store::sweep_disk`] resumes.
#[derive(Clone, Debug, Default)]
pub struct DiskSweep {
    /// The table's stamp and its number of restored rows at the last step.
    version: (u64, u64),
    /// The keyspace and column of the last step.
    path: Option<(u16, Slot)>,
    /// The first key that has not been examined.
    from: Vec<u8>,
    /// The lowest value that remains, if it is known. Until it expires, a step reads nothing.
    next_value: Option<i64>,
}

/// The deletes that were rolled back, which a sweep may have passed. Each entry has a serial number, and a
/// lower bound on the expiry column of the rows restored after the previous entry. Both are ascending.
#[derive(Clone, Debug, Default)]
pub(super) struct Restored(Vec<(u64, i64)>);

impl Restored {
    fn count(&self) -> u64 {
        self.0.last().map_or(0, |(serial, _)| *serial)
    }

    pub(super) fn push(&mut self, value: i64) {
        let serial = self.count() + 1;
        // A sweep that has not seen an older entry has not seen this one either, so higher bounds are
        // redundant.
        self.0.retain(|(_, lowest)| *lowest < value);
        self.0.push((serial, value));
        if self.0.len() > RESTORED_MAX {
            // Merge the two oldest entries. The lower of their bounds is valid for both.
            let (merged_serial, _) = self.0.remove(1);
            self.0[0].0 = merged_serial;
        }
    }

    /// Returns a lower bound for the rows after the first `count`.
    fn lowest_since(&self, count: u64) -> i64 {
        // A higher count belongs to a replaced table, so nothing is known about the rows.
        let fallback = if count == self.count() { i64::MAX } else { i64::MIN };
        self.0.iter().find(|(serial, _)| *serial > count).map_or(fallback, |(_, lowest)| *lowest)
    }
}

/// Returns the value of an integer or timestamp column.
pub(super) fn integer(row: RowRef<'_>, column: KeyColumn) -> i64 {
    let Slot::Fixed { offset } = column.slot else {
        unreachable!("integers and timestamps have a fixed width")
    };
    row.integer(offset as usize, column.width().expect("a fixed slot has a fixed type"))
}

/// Returns the NULL sentinel of an integer or timestamp column.
pub(super) fn null_of(column: KeyColumn) -> i64 {
    i64::MIN >> (64 - 8 * column.width().expect("integers and timestamps have a fixed width"))
}

fn encode(value: i64, column: KeyColumn) -> Vec<u8> {
    let mut encoded = Vec::new();
    // NULL is the type's minimum and never expires. Its complement is the type's maximum.
    let null = null_of(column);
    key::push_integer(value.clamp(null + 1, !null), column.column_type, &mut encoded);
    encoded
}

impl DiskTable {
    /// Returns the column by which [`Store::sweep_disk`] finds rows.
    pub(super) fn expiry_column(&self, table: &TableDef) -> Option<KeyColumn> {
        self.metadata.order.or_else(|| Some(key_column(table, table.ttl.as_ref()?.column)))
    }
}

impl DiskSweep {
    /// Moves back if rows may have appeared before the position.
    fn rewind(&mut self, disk: &DiskRows, space: u16, column: KeyColumn, is_sorted: bool) {
        let version = (disk.table.metadata.stamp, disk.restored.count());
        let path = Some((space, column.slot));
        if self.version == version && self.path == path {
            return;
        }

        // Only the last flush is remembered. After several, rows may have appeared anywhere.
        let flushed = match disk.table.last_flush {
            _ if self.version.0 == version.0 => i64::MAX,
            Some((stamp, lowest)) if self.version.0 == stamp => lowest,
            _ => i64::MIN,
        };

        let lowest = flushed.min(disk.restored.lowest_since(self.version.1));
        let from = match (self.path == path, is_sorted) {
            (true, true) => encode(lowest, column).min(std::mem::take(&mut self.from)),
            // An unsorted sweep wraps around, and finds the new rows in its next cycle.
            (true, false) => std::mem::take(&mut self.from),
            (false, true) => encode(i64::MIN, column),
            (false, false) => Vec::new(),
        };
        *self = DiskSweep { version, path, from, next_value: None };
    }
}

impl Store {
    /// Examines up to `rows_max` disk rows, oldest first, and returns those whose TTL column is below
    /// `before` and not NULL. Also returns whether the caller should continue at once. A row that the caller
    /// does not delete may not be returned again until the cursor is reset.
    ///
    /// For a keyed table that is stored in time order, `before` applies to that timestamp instead.
    pub fn sweep_disk(
        &self,
        table: TableId,
        cursor: &mut DiskSweep,
        before: i64,
        rows_max: usize,
    ) -> (Vec<RowBuf>, bool) {
        let Some(disk) = self.disk(table) else { return (Vec::new(), false) };
        let Some(column) = disk.table.expiry_column(self.catalog.table(table)) else {
            return (Vec::new(), false);
        };
        let table = &*disk.table;

        // A new TTL has no index until the next flush. Until then, cycle through all rows.
        let space = table.index(&[column]).map_or(ROWS, |index| index.space);
        let is_sorted = space != ROWS || table.is_ordered_by(&[column]);
        cursor.rewind(disk, space, column, is_sorted);

        let mut expired = Vec::new();
        if cursor.next_value.is_some_and(|value| value >= before) {
            return (expired, false);
        }

        let range = KeyRange { from: cursor.from.clone(), to: None };
        let entries = table.scan(space, &range, Direction::Forward, |key, value| {
            let locator = if space == ROWS { key } else { table.split_entry(&[column], key).1 };
            let read = || if space == ROWS { table.decode(value) } else { table.row(locator) };
            (key.to_vec(), (!disk.tombstones.contains(locator)).then(read))
        });

        // The cursor changes only after the last read, so that a failed read skips no rows.
        let mut from = range.from.clone();
        for (examined, (key, row)) in entries.enumerate() {
            let value = row.as_ref().map(|row| integer(row.as_ref(), column));
            let is_expired = value.is_some_and(|value| (null_of(column) + 1..before).contains(&value));
            // In sorted order, the first live row that has not expired ends the sweep.
            let next_value = if is_sorted && !is_expired { value } else { None };
            if examined == rows_max || next_value.is_some() {
                cursor.from = key;
                cursor.next_value = next_value;
                let has_more = next_value.is_none() && (is_sorted || !expired.is_empty());
                return (expired, has_more);
            }

            if is_expired && let Some(row) = row {
                expired.push(row);
            }

            // Appending a zero gives the smallest key after this one.
            from = key;
            from.push(0);
        }

        cursor.from = if is_sorted { from } else { Vec::new() };
        cursor.next_value = is_sorted.then_some(i64::MAX);
        (expired, false)
    }
}
