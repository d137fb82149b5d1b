//! Maintenance of [entity copies](tollgate_schema::derived).
//!
//! A row and its copy are usually in different partitions. A write to the source therefore only queues the
//! change, and the transaction calls [`deliver_copies`] before it ends. The resulting writes are logged like
//! any others, so replay and rollback do not treat copies specially.
//!
//! An incomplete copy holds exactly the source rows before each partition's backfill cursor. Writes maintain
//! those, and [`backfill_copy`] adds the others without reading the copy.

use crate::{
    Store, Timeline, WriteError,
    dynamic::{self, RowChange},
    key::{self, KeyColumn},
    shape::{Partitioning, Shape, key_columns},
    tier::Direction,
};
use smallvec::SmallVec;
use std::ops::{Bound, Deref, RangeInclusive};
use tollgate_schema::{
    catalog::{Catalog, JOURNAL_STREAM, JOURNALED_TABLE, TableId, TableKind, TableOrganization},
    decision_tables::DecisionTable,
    derived::BACKFILLS,
    record,
    ring::Ring,
    row::{RowBuf, RowRef, Slot, split_tail_value},
    value::Value,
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
    /// Whether the write is part of an update that preserves the order of rows with equal timestamps.
    pub(crate) keeps_order: bool,
}

/// The relation of a copy to its source.
#[derive(Clone, Debug)]
pub(crate) struct CopyShape {
    source: TableId,
    source_partitioning: Partitioning,
    /// The position of the source's index on the copy's key and timestamp.
    index: usize,
    /// The columns of a backfill cursor.
    cursor_columns: Vec<KeyColumn>,
    backfills: Option<TableId>,
    time_offset: usize,
    /// The columns by which that index sorts rows with the same key and timestamp.
    tie_breakers: Vec<KeyColumn>,
    /// The offset and the encoded NULL of each omitted fixed-width column.
    omitted_fixed: Vec<(usize, Vec<u8>)>,
    /// Whether the copy omits each variable-length column, in storage order.
    omitted_tail: Vec<bool>,
}

/// Links the shapes of copies and their sources, and marks the event tables.
pub(crate) fn link_shapes(catalog: &Catalog, shapes: &mut [Shape]) {
    if let Some(first) = shapes.first_mut() {
        first.journal = catalog.find(JOURNAL_STREAM).zip(catalog.find(JOURNALED_TABLE));
    }

    for id in 0..shapes.len() {
        let table = &catalog.tables[id];
        shapes[id].has_decisions = !table.is_internal()
            && catalog.decision_table_of(DecisionTable::Decisions, &table.name).is_some();
        shapes[id].may_hold_entities =
            !table.is_internal() && !shapes[id].has_decisions && table.primary_key.is_some();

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
        let index = table.history_index(key, time)?;

        let mut omitted_fixed = Vec::new();
        let mut omitted_tail = vec![false; copy.layout.tail_columns];
        for (position, column) in copy.columns.iter().enumerate() {
            match copy.layout.slots[position] {
                _ if !column.is_omitted() => {}
                Slot::Tail { ordinal } => omitted_tail[ordinal as usize] = true,
                Slot::Fixed { offset } => {
                    let mut null = RowBuf::default();
                    record::write(&Value::Null, column.column_type, &mut null.fixed, &mut null.tail);
                    omitted_fixed.push((offset as usize, null.fixed));
                }
            }
        }

        Some(CopyShape {
            source,
            source_partitioning: shapes[usize::from(source)].partitioning,
            index,
            cursor_columns: key_columns(table, &catalog.backfill_order(id)?),
            backfills: catalog.find(BACKFILLS),
            time_offset: offset as usize,
            tie_breakers: key_columns(table, &table.tie_breakers(index)),
            omitted_fixed,
            omitted_tail,
        })
    }

    /// Writes the copy of a source row to `image`.
    fn project<'i>(&self, row: RowRef<'_>, image: &'i mut RowBuf) -> RowRef<'i> {
        image.fixed.clear();
        image.fixed.extend_from_slice(row.fixed);
        for (offset, null) in &self.omitted_fixed {
            image.fixed[*offset..][..null.len()].copy_from_slice(null);
        }

        image.tail.clear();
        let mut tail = row.tail;
        for &is_omitted in &self.omitted_tail {
            let (value, rest) = split_tail_value(tail);
            image.push_tail(value.filter(|_| !is_omitted));
            tail = rest;
        }

        RowBuf::as_ref(image)
    }

    fn copy_of(&self, row: RowRef<'_>) -> RowBuf {
        let mut image = RowBuf::default();
        self.project(row, &mut image);
        image
    }

    /// Returns whether the backfill of `copy` has yet to reach a row of the source in `store`.
    fn awaits_backfill(&self, store: &Store, copy: TableId, row: RowRef<'_>) -> bool {
        let Some(backfills) = self.backfills.filter(|table| store.count(*table) > 0) else { return false };
        let cursor =
            store.find_int(backfills, copy.into()).and_then(|id| store.row(backfills, id).tail_value(0));
        cursor.is_some_and(|cursor| key::of_row(row, &self.cursor_columns).as_slice() >= cursor)
    }

    /// Returns the changes that affect the copy.
    fn relevant<'c>(&self, changes: &'c [CopyChange]) -> SmallVec<&'c CopyChange, 4> {
        let is_same = |old: &RowBuf, new: &RowBuf| self.copy_of(old.as_ref()) == self.copy_of(new.as_ref());
        let mut relevant = SmallVec::<&CopyChange, 4>::new();

        for change in changes.iter().filter(|change| change.source == self.source) {
            match (relevant.last().copied(), &change.old, &change.new) {
                (_, Some(old), Some(new)) if is_same(old, new) => {}
                // An update of a history table deletes its rows, and then inserts them in the opposite order.
                (Some(CopyChange { old: Some(old), new: None, keeps_order: true, .. }), None, Some(new))
                    if is_same(old, new) =>
                {
                    relevant.pop();
                }
                _ => relevant.push(change),
            }
        }

        relevant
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
            self.copy_changes.push(CopyChange {
                undo_end: self.undo.end(),
                source,
                old,
                new,
                keeps_order: false,
            });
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

    /// Returns a source row as the entity copy `copy` holds it.
    pub fn copied_row(&self, copy: TableId, row: RowRef<'_>) -> RowBuf {
        self.copy_shape(copy).0.copy_of(row)
    }

    /// Returns the position of the source's index that [`backfill_copy`] reads.
    pub fn backfill_index(&self, copy: TableId) -> usize {
        self.copy_shape(copy).0.index
    }

    fn copy_shape(&self, copy: TableId) -> (&CopyShape, &Ring) {
        let shape = self.shapes[usize::from(copy)].copy.as_ref().expect("the table is a copy");
        (shape, self.placement().expect("only partitions use copies").0)
    }
}

impl<'a> Timeline<'a> {
    /// Works like [`Timeline::visit`] on a copy, but visits equal timestamps in the order of the source.
    ///
    /// If more than `ties_max` rows share a timestamp, stops before them and returns it.
    pub fn visit_copy(
        &self,
        times: RangeInclusive<i64>,
        ties_max: usize,
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) -> Option<i64> {
        let (shape, ring) = self.stores[0].copy_shape(self.table);
        let time_of = |row: RowRef<'_>| row.integer(shape.time_offset, 8);
        let mut ties = SmallVec::<RowRef<'a>, 4>::new();
        let mut flush = |ties: &mut SmallVec<RowRef<'a>, 4>| {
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
            ties.len() <= ties_max
        });

        if ties.len() > ties_max {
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
        let changes = std::mem::take(&mut stores[from].copy_changes);
        let mut old_image = RowBuf::default();
        let mut new_image = std::mem::take(&mut stores[from].spare_row);

        let mut sources: SmallVec<TableId, 4> = changes.iter().map(|change| change.source).collect();
        sources.sort_unstable();
        sources.dedup();

        for &copy in sources.iter().flat_map(|source| &shapes[usize::from(*source)].copies) {
            let shape = shapes[usize::from(copy)].copy.as_ref().expect("the table is a copy");
            for CopyChange { old, new, .. } in shape.relevant(&changes) {
                let [old, new] = [(old, &mut old_image), (new, &mut new_image)].map(|(row, image)| {
                    let row = row.as_ref()?.as_ref();
                    if shape.awaits_backfill(stores[from], copy, row) {
                        return None;
                    }

                    let partition = stores[from].partition_of_row(copy, row)?;
                    let position = position_of(stores, partition);
                    if position.is_none() && !missing.contains(&partition) {
                        missing.push(partition);
                    }

                    Some((position?, shape.project(row, image)))
                });

                // Once a partition is missing, the loop continues only to report all missing ones together.
                if missing.is_empty() {
                    apply_change(stores, copy, old, new).map_err(DeliveryError::Write)?;
                }
            }
        }

        stores[from].spare_row = new_image;
    }

    missing.sort_unstable();
    if missing.is_empty() { Ok(()) } else { Err(DeliveryError::Missing(missing)) }
}

/// Applies one change. Each row comes with the position of its store.
fn apply_change(
    stores: &mut [&mut Store],
    copy: TableId,
    old: Option<(usize, RowRef<'_>)>,
    new: Option<(usize, RowRef<'_>)>,
) -> Result<(), WriteError> {
    if let Some((from, old)) = old
        && let Some((to, new)) = new
        && from == to
        && stores[to].contains_equal(copy, old)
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

/// The approximate limit on the rows that one step of a backfill writes.
const STEP_BYTES_MAX: usize = 1 << 20;

/// The result of [`backfill_copy`].
#[derive(Debug)]
pub enum BackfillStep {
    /// The number of copied rows, and the new cursor unless they were the last.
    Copied(usize, Option<Vec<u8>>),
    /// Nothing was copied, because too many rows have the same cursor.
    TooManyTies,
}

/// Copies about `rows_max` source rows of one partition, starting at its cursor `from`, and up to `ties_max`
/// more that a cursor cannot separate from them.
///
/// `stores` must hold all partitions. The caller must store the new cursor in the same transaction.
pub fn backfill_copy(
    stores: &mut [&mut Store],
    copy: TableId,
    partition: u16,
    from: &[u8],
    rows_max: usize,
    ties_max: usize,
) -> Result<BackfillStep, WriteError> {
    assert!(rows_max > 0, "a step must make progress");

    let store = &*stores[usize::from(partition)];
    let (shape, _) = store.copy_shape(copy);

    // Rows without a key come first, and are not copied.
    let mut null = Vec::new();
    dynamic::push_value(&Value::Null, shape.cursor_columns[0].column_type, &mut null);
    let from = if from.is_empty() { Bound::Excluded(&null[..]) } else { Bound::Included(from) };

    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut last = Vec::new();
    let mut next = None;
    for row in store.reader(shape.source).index_range(shape.index, from, Bound::Unbounded, Direction::Forward)
    {
        let cursor = key::of_row(row.row(), &shape.cursor_columns);
        if cursor != last && (rows.len() >= rows_max || bytes >= STEP_BYTES_MAX) {
            next = Some(cursor);
            break;
        }
        if rows.len() >= rows_max.saturating_add(ties_max) {
            return Ok(BackfillStep::TooManyTies);
        }

        let row = shape.copy_of(row.row());
        bytes += row.fixed.len() + row.tail.len();
        rows.push(row);
        last = cursor;
    }

    for row in &rows {
        if let Some(target) = stores[0].partition_of_row(copy, row.as_ref()) {
            stores[usize::from(target)].insert(copy, row.as_ref())?;
        }
    }

    Ok(BackfillStep::Copied(rows.len(), next))
}
