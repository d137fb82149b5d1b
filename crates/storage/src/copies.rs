//! Maintenance of [entity copies](tollgate_schema::derived).
//!
//! A row and its copy are usually in different partitions. A write to the source therefore only queues the
//! change, and the transaction calls [`deliver_copies`] before it ends. The resulting writes are logged like
//! any others, so replay and rollback do not treat copies specially.

use crate::{
    Store, Timeline, WriteError,
    dynamic::{self, RowChange},
    key::{self, KeyColumn},
    shape::{Partitioning, Shape, key_columns},
};
use smallvec::SmallVec;
use std::ops::{Bound, Deref, RangeInclusive};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind, TableOrganization},
    decision_tables::DecisionTable,
    ring::Ring,
    row::{RowBuf, RowRef, Slot},
};

/// The reason that queued changes were not delivered. The transaction must be rolled back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryError {
    /// The transaction also needs these partitions.
    Missing(Vec<u16>),
    Write(WriteError),
}

/// A write to a source table that has not reached its copies.
#[derive(Debug)]
pub(crate) struct CopyChange {
    /// The end of the undo log after the write.
    pub(crate) undo_end: u64,
    source: TableId,
    old: Option<RowBuf>,
    new: Option<RowBuf>,
}

/// The relation of a copy to its source.
#[derive(Clone, Debug)]
pub(crate) struct CopyShape {
    source: TableId,
    source_partitioning: Partitioning,
    /// The position of the source's index on the copy's key and timestamp.
    index: usize,
    key_and_time: Vec<KeyColumn>,
    time_offset: usize,
    /// The columns by which that index sorts rows with the same key and timestamp.
    tie_breakers: Vec<KeyColumn>,
}

/// Links the shapes of copies and their sources, and marks the event tables.
pub(crate) fn link_shapes(catalog: &Catalog, shapes: &mut [Shape]) {
    for id in 0..shapes.len() {
        let table = &catalog.tables[id];
        shapes[id].has_decisions = !table.is_internal()
            && catalog.decision_table_of(DecisionTable::Decisions, &table.name).is_some();

        if let Some(copy) = CopyShape::new(catalog, shapes, id as TableId) {
            shapes[usize::from(copy.source)].copies.push(id as TableId);
            shapes[id].copy = Some(Box::new(copy));
        }
    }
}

impl CopyShape {
    fn new(catalog: &Catalog, shapes: &[Shape], id: TableId) -> Option<CopyShape> {
        let copy = catalog.table(id);
        let source = copy.copy_source()?;
        let TableKind::Table(TableOrganization::History { key, time }) = copy.kind else { return None };
        let Slot::Fixed { offset } = copy.layout.slots[time] else { return None };

        let table = catalog.tables.get(usize::from(source))?;
        let index = table.indexes.iter().position(|index| index.columns.starts_with(&[key, time]))?;
        let mut tie_breakers = table.indexes[index].columns[2..].to_vec();
        if let TableKind::Table(TableOrganization::History { key, time }) = table.kind {
            // The entries of a history index end with the source's own clustering key and timestamp.
            tie_breakers.extend([key, time]);
        }

        Some(CopyShape {
            source,
            source_partitioning: shapes[usize::from(source)].partitioning,
            index,
            key_and_time: key_columns(copy, &[key, time]),
            time_offset: offset as usize,
            tie_breakers: key_columns(table, &tie_breakers),
        })
    }

    /// Sorts rows with equal timestamps, given newest first, as a reverse scan of the source's index in all
    /// partitions would return them. Rules thus see the same order with and without the copy.
    fn sort_ties(&self, ring: &Ring, rows: &mut [RowRef<'_>]) {
        rows.sort_by_cached_key(|row| {
            let partition = partition_of(self.source_partitioning, ring, *row);
            std::cmp::Reverse((partition, key::of_row(*row, &self.tie_breakers)))
        });
    }
}

/// Returns the partition of a row, or `None` if its key is NULL.
fn partition_of(partitioning: Partitioning, ring: &Ring, row: RowRef<'_>) -> Option<u16> {
    match partitioning {
        Partitioning::Integer { offset, width } => {
            let key = row.integer(offset, width);
            // The minimum value of each integer type represents NULL.
            (key != i64::MIN >> (64 - 8 * width)).then(|| ring.partition_of_int(key))
        }
        Partitioning::Bytes { ordinal } => row.tail_value(ordinal).map(|key| ring.partition_of_bytes(key)),
        _ => None,
    }
}

/// Returns the position of a partition among `stores`, which are in ascending partition order.
#[inline]
pub fn position_of(stores: &[impl Deref<Target = Store>], partition: u16) -> Option<usize> {
    stores.binary_search_by_key(&Some(partition), |store| store.placement().map(|(_, number)| number)).ok()
}

impl Store {
    /// Queues a recorded write for the table's copies. Call this after pushing the undo record.
    #[inline]
    pub(crate) fn queue_copy_change(
        &mut self,
        source: TableId,
        old: Option<RowRef<'_>>,
        new: Option<RowRef<'_>>,
    ) {
        // A store without a partition holds all keys, so its readers do not use copies.
        if !self.shapes[usize::from(source)].copies.is_empty() && self.placement().is_some() {
            let old = old.map(|row| row.to_buf());
            let new = new.map(|row| row.to_buf());
            self.copy_changes.push(CopyChange { undo_end: self.undo.end(), source, old, new });
        }
    }

    /// Returns whether there are changes for [`deliver_copies`].
    #[inline]
    pub fn has_copy_changes(&self) -> bool {
        !self.copy_changes.is_empty()
    }

    /// Returns the partition that holds `row` in `table`, or `None` if the row has no partition key.
    pub fn partition_of_row(&self, table: TableId, row: RowRef<'_>) -> Option<u16> {
        partition_of(self.shapes[usize::from(table)].partitioning, self.placement()?.0, row)
    }

    fn copy_shape(&self, copy: TableId) -> (&CopyShape, &Ring) {
        let shape = self.shapes[usize::from(copy)].copy.as_ref().expect("the table is a copy");
        (shape, self.placement().expect("only partitions use copies").0)
    }
}

/// The maximum number of rows with equal timestamps that a reader of a copy sorts.
const TIES_MAX: usize = 256;

impl<'a> Timeline<'a> {
    /// Works like [`Timeline::visit`] on a copy, but visits equal timestamps in the order of the source.
    ///
    /// If too many rows share a timestamp, stops before them and returns it. Sorting them would be slow for a
    /// caller that needs only a few, so the caller must continue in the source.
    pub fn visit_copy(
        &self,
        times: RangeInclusive<i64>,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) -> Option<i64> {
        let (shape, ring) = self.stores[0].copy_shape(self.table);
        let time_of = |row: RowRef<'_>| row.integer(shape.time_offset, 8);
        let mut ties = SmallVec::<[RowRef<'a>; 4]>::new();
        let mut flush = |ties: &mut SmallVec<[RowRef<'a>; 4]>| {
            shape.sort_ties(ring, ties);
            let wants_more = ties.iter().all(|row| visit(*row));
            ties.clear();
            wants_more
        };

        self.visit(times, |row| {
            // A group of ties can be sorted only once an older row shows that it is complete.
            if ties.last().is_some_and(|last| time_of(*last) != time_of(row)) && !flush(&mut ties) {
                return false;
            }
            ties.push(row);
            ties.len() <= TIES_MAX
        });

        if ties.len() > TIES_MAX {
            return Some(time_of(ties[0]));
        }

        flush(&mut ties);
        None
    }
}

/// Applies the queued changes of `stores` to the copies. `stores` must be in ascending partition order.
///
/// # Errors
///
/// Fails if a copy's partition is not among `stores`, or if a copy rejects a write.
pub fn deliver_copies(stores: &mut [&mut Store]) -> Result<(), DeliveryError> {
    let mut missing = Vec::new();
    for from in 0..stores.len() {
        if !stores[from].has_copy_changes() {
            continue;
        }

        let shapes = stores[from].shapes.clone();
        for CopyChange { source, old, new, .. } in std::mem::take(&mut stores[from].copy_changes) {
            for &copy in &shapes[usize::from(source)].copies {
                let [old, new] = [&old, &new].map(|row| {
                    let row = row.as_ref()?.as_ref();
                    let partition = stores[from].partition_of_row(copy, row)?;
                    let position = position_of(stores, partition);
                    if position.is_none() && !missing.contains(&partition) {
                        missing.push(partition);
                    }

                    Some((position?, row))
                });

                // Once a partition is missing, the loop continues only to report all missing ones together.
                if missing.is_empty() {
                    apply_change(stores, copy, old, new).map_err(DeliveryError::Write)?;
                }
            }
        }
    }

    missing.sort_unstable();
    if missing.is_empty() { Ok(()) } else { Err(DeliveryError::Missing(missing)) }
}

/// Applies one change. Each row comes with the position of its store. The old row may be absent from the
/// copy, because it has expired or has not been backfilled.
fn apply_change(
    stores: &mut [&mut Store],
    copy: TableId,
    old: Option<(usize, RowRef<'_>)>,
    new: Option<(usize, RowRef<'_>)>,
) -> Result<(), WriteError> {
    if let Some((from, old)) = old
        && let Some((to, new)) = new
        && from == to
        && stores[to].rows_at_same_time(copy, old).any(|row| row == old)
    {
        // An updated row keeps its position among equal timestamps.
        let change = RowChange { old: old.to_buf(), new: Some(new.to_buf()) };
        return dynamic::change_rows(stores[to], copy, &[change]);
    }

    if let Some((from, old)) = old {
        stores[from].delete_equal(copy, old)?;
    }
    if let Some((to, new)) = new {
        stores[to].insert(copy, new)?;
    }
    Ok(())
}

/// Copies about `rows_max` source rows of one partition, starting at index key `from`. Returns the key at
/// which to resume, or `None` at the end. `stores` must hold all partitions.
///
/// Repeating a step is harmless, and the source may change between steps.
pub fn backfill_copy(
    stores: &mut [&mut Store],
    copy: TableId,
    partition: u16,
    from: &[u8],
    rows_max: usize,
) -> Result<Option<Vec<u8>>, WriteError> {
    let store = &*stores[usize::from(partition)];
    let (shape, _) = store.copy_shape(copy);
    let mut groups = Vec::<(Vec<u8>, Vec<RowBuf>)>::new();
    let mut next = None;
    let from = if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) };

    // Stop only between groups of equal key and timestamp, because the next step resumes at a key.
    for (count, row) in store.index_range(shape.source, shape.index, from, Bound::Unbounded).enumerate() {
        let key = key::of_row(row, &shape.key_and_time);
        match groups.last_mut() {
            Some((last, rows)) if *last == key => rows.push(row.to_buf()),
            _ if count >= rows_max => {
                next = Some(key);
                break;
            }
            _ => groups.push((key, vec![row.to_buf()])),
        }
    }

    for (key, rows) in groups {
        // An incomplete group is repeated by the next step, which skips the rows that it already has.
        if let Some(target) = stores[0].partition_of_row(copy, rows[0].as_ref())
            && !backfill_group(stores[usize::from(target)], copy, partition, &rows, rows_max)?
        {
            return Ok(Some(key));
        }
    }

    Ok(next)
}

/// Makes the copy agree with `rows`: all source rows of one partition, key and timestamp, in index order.
/// Returns `false` if that needs more than `rows_max` inserts and is therefore incomplete.
fn backfill_group(
    target: &mut Store,
    copy: TableId,
    partition: u16,
    rows: &[RowBuf],
    rows_max: usize,
) -> Result<bool, WriteError> {
    debug_assert!(!rows.is_empty(), "a group is created with its first row");

    let (shape, ring) = target.copy_shape(copy);
    let is_from_partition = |row: &RowRef<'_>| target.partition_of_row(shape.source, *row) == Some(partition);
    let mut copied =
        Vec::from_iter(target.rows_at_same_time(copy, rows[0].as_ref()).filter(is_from_partition));
    shape.sort_ties(ring, &mut copied);

    // `copied` is newest first, and `rows` is oldest first.
    let matching = copied.iter().rev().zip(rows).take_while(|(copied, row)| **copied == row.as_ref()).count();
    // Rows that were written during the backfill must follow the older ones.
    let misplaced: Vec<_> = copied[..copied.len() - matching].iter().map(|row| row.to_buf()).collect();
    for row in misplaced {
        target.delete_equal(copy, row.as_ref())?;
    }

    for row in rows[matching..].iter().take(rows_max) {
        target.insert(copy, row.as_ref())?;
    }
    Ok(rows.len() - matching <= rows_max)
}
