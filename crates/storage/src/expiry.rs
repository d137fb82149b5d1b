//! Expiry by a logged cutoff.
//!
//! One effect deletes every row whose TTL column is below the cutoff at that point in the log. Each replica
//! removes the rows that it has in memory, which an index on the TTL column finds, and hides those on disk
//! without reading them. Rows that are written later are unaffected, however old they are.

use crate::{
    RowCow, Store, WriteError, deliver_copies, dynamic,
    effect::Effect,
    key::{self, KeyColumn},
    shape::key_column,
    table::{Body, ttl_index},
    tier::{ALL_TIMES, Direction, NEVER, RowStream},
    undo::Inverse,
    view_plan::ViewPlan,
};
use std::ops::Bound;
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind},
    row::{RowBuf, RowRef, Slot},
};

/// The result of [`expire`] in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The number of deleted rows. Those on disk are estimated.
    pub rows: u64,
    /// The number of rows that were removed one by one.
    pub touched: usize,
    /// Whether all rows before the cutoff are gone.
    pub is_complete: bool,
    /// The time before which no rows remain. It is earlier than the requested cutoff if there is a backlog.
    pub reached: i64,
}

/// Returns the value of an integer or timestamp column, or [`NEVER`] if it is NULL or there is no column.
#[inline]
pub(crate) fn time_of(row: RowRef<'_>, column: Option<KeyColumn>) -> i64 {
    let Some(column @ KeyColumn { slot: Slot::Fixed { offset }, .. }) = column else { return NEVER };

    let value = row.integer(offset as usize, width_of(column));
    if value == null_of(column) { NEVER } else { value }
}

fn width_of(column: KeyColumn) -> usize {
    column.width().expect("integers and timestamps have a fixed width")
}

/// Returns the NULL sentinel of a column, which is the minimum of its type.
fn null_of(column: KeyColumn) -> i64 {
    i64::MIN >> (64 - 8 * width_of(column))
}

/// Encodes the greatest value of `column` that is below `time`, or NULL if there is none.
fn key_before(time: i64, column: KeyColumn) -> Vec<u8> {
    let null = null_of(column);
    let maximum = !null;

    let mut encoded = Vec::new();
    key::push_integer(time.saturating_sub(1).clamp(null, maximum), column.column_type, &mut encoded);
    encoded
}

pub(crate) fn has_stored_view(catalog: &Catalog, table: TableId) -> bool {
    catalog.tables.iter().any(|other| match &other.kind {
        TableKind::View(view) => view.source == table && !ViewPlan::is_virtual(catalog, view),
        _ => false,
    })
}

/// Deletes the rows whose TTL column is below `cutoff` and not NULL, from a table, its entity copies and its
/// `companions`, which have no views. All use the same cutoff in all `stores`. It is earlier than requested
/// if a store would otherwise have to touch more than `rows_max` of the table's rows.
///
/// # Panics
///
/// Panics if a table has no TTL, or `stores` lacks a partition that holds the copy of a deleted row.
pub fn expire(
    stores: &mut [&mut Store],
    table: TableId,
    companions: &[TableId],
    cutoff: i64,
    rows_max: usize,
) -> Vec<Expired> {
    let column = stores[0].ttl_column(table).expect("the table has a TTL");
    let time = |row: &RowBuf| time_of(row.as_ref(), Some(column));
    let has_views = !stores[0].table(table).views.is_empty();
    let mut results =
        vec![Expired { rows: 0, touched: 0, is_complete: false, reached: i64::MIN }; stores.len()];
    let is_indexed =
        stores.iter().filter_map(|store| store.disk(table)).all(|disk| disk.is_indexed_by(&[column]));
    if has_views && !is_indexed {
        return results;
    }

    let copies = stores[0].shapes[usize::from(table)].copies.to_vec();
    let others = [&copies[..], companions].concat();
    let mut reached = cutoff;
    let mut batches = Vec::new();
    for store in stores.iter() {
        let due = store.due_rows(
            table,
            cutoff.min(reached.saturating_add(1)),
            rows_max.saturating_add(1),
            has_views,
        );
        reached = due.get(rows_max).map_or(reached, time);
        batches.push((store.mark(), store.estimated_count(table), due));

        // One partition can hold the copies of all others, and in memory even if their sources are on disk.
        for &other in &others {
            let mut rows = store.memory_rows_before(other, reached).into_iter().flatten();
            if let Some(excess) = rows.nth(rows_max.saturating_mul(stores.len())) {
                reached = time_of(excess, store.ttl_column(other)) + 1;
            }
        }
    }

    let mut is_applied = true;
    for ((store, (_, _, due)), result) in stores.iter_mut().zip(&mut batches).zip(&mut results) {
        result.touched = due.partition_point(|row| time(row) < reached);
        is_applied &= store.log_cutoff(table, reached, &mut due[..result.touched]).is_ok();

        for &other in &others {
            let mut rows = store.due_rows(other, reached, usize::MAX, false);
            store.log_cutoff(other, reached, &mut rows).expect("the table has no views");
        }
    }

    // A cutoff cannot split rows with equal times, or skip a row whose removal overflows a view's sum.
    // Ordinary deletes make progress in both cases, and reach the copies like any other write.
    for ((store, (start, rows_before, due)), result) in stores.iter_mut().zip(batches).zip(&mut results) {
        if !is_applied {
            store.rollback_to(start);
        }

        if !is_applied || (result.touched == 0 && due.first().is_some_and(|row| time(row) == reached)) {
            let edits = store.edits.len();
            let row_writes = store.row_writes.len();
            result.touched = due.len().min(rows_max);
            for row in &due[..result.touched] {
                if store.delete_expired(table, row.as_ref()).is_err() {
                    reached = reached.min(time(row));
                }
            }
            store.edits.truncate(edits);
            store.row_writes.truncate(row_writes);
        }

        let rows = rows_before.saturating_sub(store.estimated_count(table));
        result.rows = if has_views { rows.min(result.touched as u64) } else { rows };
    }

    if !copies.is_empty() {
        deliver_copies(stores).expect("the stores hold all copies");
    }

    results.into_iter().map(|result| Expired { is_complete: reached == cutoff, reached, ..result }).collect()
}

impl Store {
    /// Runs [`expire`] on a table that has no entity copies in other partitions.
    pub fn expire(&mut self, table: TableId, cutoff: i64, rows_max: usize) -> Expired {
        expire(&mut [self], table, &[], cutoff, rows_max)[0]
    }

    /// Returns whether expiry must read a table's rows from disk, to subtract them from a view.
    pub fn expiry_reads_disk(&self, table: TableId) -> bool {
        self.disk(table).is_some() && !self.table(table).views.is_empty()
    }

    /// Returns up to `rows_max` of the rows that `cutoff` would delete, oldest first. A tiered table should
    /// declare an index on its TTL column.
    pub fn expired_rows(&self, table: TableId, cutoff: i64, rows_max: usize) -> Vec<RowBuf> {
        self.due_rows(table, cutoff, rows_max, true)
    }

    /// Returns the approximate uncompressed size of the disk rows that have expired since the last flush.
    pub fn expired_bytes(&self) -> u64 {
        let tables = self.tables.iter().filter_map(|table| Some(table.disk.as_ref()?.expired_bytes()));
        let streams =
            self.streams().filter_map(|stream| Some(stream.disk()?.trimmed_bytes(stream.bounds().0)));
        tables.chain(streams).sum()
    }

    pub(crate) fn ttl_column(&self, table: TableId) -> Option<KeyColumn> {
        let definition = self.catalog.table(table);
        Some(key_column(definition, definition.ttl.as_ref()?.column))
    }

    /// Iterates over the rows in memory that are before `cutoff`. Returns `None` if the table has no TTL.
    pub(crate) fn memory_rows_before(&self, id: TableId, cutoff: i64) -> Option<crate::IndexRange<'_>> {
        let column = self.ttl_column(id)?;
        let table = self.table(id);
        let index = &table.indexes[ttl_index(self.catalog.table(id))?];

        let null = key_before(i64::MIN, column);
        Some(table.memory_range(index, Bound::Excluded(&null), Bound::Included(&key_before(cutoff, column))))
    }

    fn due_rows(&self, table: TableId, cutoff: i64, rows_max: usize, reads_disk: bool) -> Vec<RowBuf> {
        let memory = self.memory_rows_before(table, cutoff).into_iter().flatten();
        let mut rows: RowStream<'_> = Box::new(memory.map(RowCow::Stored));

        if reads_disk
            && let Some(column) = self.ttl_column(table)
            && let Some(disk) = self.disk(table).filter(|disk| disk.may_have_rows_before(cutoff))
        {
            let hidden = key_before(disk.cutoff(), column);
            let last = key_before(cutoff, column);
            let bounds = [Bound::Excluded(&hidden[..]), Bound::Included(&last[..])];
            rows = disk.index_range(&[column], bounds, ALL_TIMES, Direction::Forward, rows);
        }

        rows.take(rows_max).map(|row| row.row().to_buf()).collect()
    }

    /// Applies and logs a cutoff, unless it would change nothing. `due` has the rows to remove individually.
    /// On error, the caller must roll back.
    fn log_cutoff(&mut self, table: TableId, cutoff: i64, due: &mut [RowBuf]) -> Result<(), WriteError> {
        let start = self.mark();
        let effect_bytes = self.effects.len();
        let copy_changes = self.copy_changes.len();
        self.without_edit_tracking(|store| store.apply_cutoff(table, cutoff, due))?;

        // The copies get a cutoff of their own.
        self.copy_changes.truncate(copy_changes);

        if self.mark() != start {
            self.effects.truncate(effect_bytes);
            Effect::Expire { table, cutoff }.push(&mut self.effects);
        }

        Ok(())
    }

    /// Applies a cutoff from the log.
    pub(crate) fn replay_cutoff(&mut self, table: TableId, cutoff: i64) -> Result<(), WriteError> {
        /// A replica can have far more of the rows in memory than the leader had.
        const BATCH_ROWS: usize = 1024;

        let has_views = !self.table(table).views.is_empty();
        let rows_max = if has_views { usize::MAX } else { BATCH_ROWS };

        loop {
            let mut due = self.due_rows(table, cutoff, rows_max, has_views);
            if due.len() < rows_max {
                return self.apply_cutoff(table, cutoff, &mut due);
            }

            due.iter().try_for_each(|row| self.delete_expired(table, row.as_ref()))?;
        }
    }

    fn apply_cutoff(&mut self, id: TableId, cutoff: i64, due: &mut [RowBuf]) -> Result<(), WriteError> {
        if !self.table(id).views.is_empty() {
            // Whether a sum overflows depends on the order, which must be the same on every replica.
            due.sort_unstable_by(|left, right| (&left.fixed, &left.tail).cmp(&(&right.fixed, &right.tail)));
        }
        due.iter().try_for_each(|row| self.delete_expired(id, row.as_ref()))?;

        let table = &self.tables[usize::from(id)];
        let Some(disk) = table.disk.as_ref().filter(|disk| disk.may_have_rows_before(cutoff)) else {
            return Ok(());
        };

        if self.is_recording {
            self.undo.push(Inverse::Cutoff, id, &[&disk.cutoff().to_le_bytes()]);
        }
        table.expire_totals(disk, cutoff);

        self.table_mut(id).set_cutoff(cutoff);
        Ok(())
    }

    fn delete_expired(&mut self, table: TableId, row: RowRef<'_>) -> Result<(), WriteError> {
        let is_found = match self.table(table).body {
            // Unlike `delete_equal`, this does not invalidate sliced scans.
            Body::History(_) => self.delete_from_history(table, row)?,
            _ => dynamic::delete_row(self, table, row)?,
        };

        assert!(is_found, "the TTL index of table {table} lists a missing row");
        Ok(())
    }
}
