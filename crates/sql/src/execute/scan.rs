//! Table access by key, by index or by full scan, and decoding of stored columns into slots.
//!
//! Within the executor, only this module, `columns`, `disk` and `summary` depend on the storage format.

use super::{
    Context, Flow, Partitions, Reservation, SnapshotSource, columns::retain_in_ranges, disk, row_set::RowSet,
    summary::PartialGroups, try_flow,
};
use crate::{
    Datum, SqlError,
    budget::{BYTES_PER_STEP, STEPS_PER_ROW},
    cast::arithmetic,
    error::Result,
    expression::Expr,
    plan::{Access, Load, Path, Placement, Scan},
};
use std::ops::{Bound, Range};
use tollgate_schema::{
    catalog::{Aggregate, TableKind, TableOrganization},
    mask::Mask,
    refinement::Refinement,
    ring::Ring,
    row::{self, RowRef},
    types::Type,
    value::{ArithmeticOp, Decimal, NULL_DECIMAL, NULL_FLOAT, decimal::DECIMAL_SCALE},
};
use tollgate_storage::{
    RowCow, RowId, SliceCursor, Store, key,
    tier::{Direction, RowStream},
};

/// A reference to a stored row and its location.
#[derive(Clone, Copy)]
pub(crate) struct StoredRow<'r> {
    /// Index of the row's partition in the statement's `Partitions`.
    pub(crate) partition: usize,
    pub(crate) row: RowRef<'r>,
    /// The row ID, if the row was found by primary key.
    pub(crate) id: Option<RowId>,
}

/// A callback that receives each row found.
trait Visitor: FnMut(&mut Context<'_>, StoredRow<'_>) -> Result<Flow> {}

impl<F: FnMut(&mut Context<'_>, StoredRow<'_>) -> Result<Flow>> Visitor for F {}

/// Evaluates the conditions of a scan for the row in the slots.
pub(super) trait Filter: Fn(&mut Context<'_>, &[Expr]) -> Result<bool> + Copy {}

impl<F: Fn(&mut Context<'_>, &[Expr]) -> Result<bool> + Copy> Filter for F {}

#[inline(always)]
fn all_hold(context: &mut Context<'_>, conditions: &[Expr]) -> Result<bool> {
    context.all_hold(conditions)
}

impl Load {
    pub(crate) fn read(&self, row: RowRef<'_>) -> Datum {
        let mut datum = Datum::Null;
        self.read_into(row, &mut datum);
        datum
    }

    /// Decodes the column into `slot`. If the slot still holds the previous row's integer, only the payload
    /// is overwritten.
    #[inline(always)]
    fn read_into(&self, row: RowRef<'_>, slot: &mut Datum) {
        match (self.integer(row), slot) {
            (Some(number), Datum::Integer(current) | Datum::Timestamp(current)) => *current = number,
            (Some(number), slot) if self.column_type == Type::Timestamp => *slot = Datum::Timestamp(number),
            (Some(number), slot) => *slot = Datum::Integer(number),
            (None, slot) => *slot = self.read_non_integer(row),
        }
    }

    /// Reads an integer or timestamp column. Returns `None` for other types and for NULL, which is stored as
    /// the type's minimum value.
    #[inline(always)]
    fn integer(&self, row: RowRef<'_>) -> Option<i64> {
        let row::Slot::Fixed { offset } = self.location else { return None };
        let read_width = |width: usize| {
            let number = row.integer(offset as usize, width);
            let null = i64::MIN >> (64 - 8 * width);
            (number != null).then_some(number)
        };

        match self.column_type {
            Type::TinyInt => read_width(1),
            Type::SmallInt => read_width(2),
            Type::Integer => read_width(4),
            Type::BigInt | Type::Timestamp => read_width(8),
            _ => None,
        }
    }

    #[inline(never)]
    fn read_non_integer(&self, row: RowRef<'_>) -> Datum {
        match (self.location, self.column_type) {
            (row::Slot::Tail { ordinal }, _) => {
                let datum = tail_datum(row.tail_value(ordinal as usize), self.column_type);
                if matches!(self.refinement, Some(Refinement::Jsonb)) { jsonb_datum(&datum) } else { datum }
            }
            (row::Slot::Fixed { offset }, Type::Float) => {
                let number = f64::from_bits(row.integer(offset as usize, 8) as u64);
                if number <= NULL_FLOAT { Datum::Null } else { Datum::Float(number) }
            }
            (row::Slot::Fixed { offset }, Type::Decimal) => {
                let number =
                    i128::from_le_bytes(*row.fixed[offset as usize..].first_chunk().expect("16 bytes"));
                match self.refinement {
                    _ if number == NULL_DECIMAL => Datum::Null,
                    Some(Refinement::Numeric { scale, .. }) => {
                        let unit = 10_i128.pow(DECIMAL_SCALE - u32::from(scale));
                        crate::Numeric::new(number / unit, scale.into()).into()
                    }
                    _ => Datum::from(Decimal(number)),
                }
            }
            (row::Slot::Fixed { offset }, Type::Boolean) => match row.fixed[offset as usize] as i8 {
                i8::MIN => Datum::Null,
                number => Datum::Boolean(number != 0),
            },
            _ => Datum::Null,
        }
    }
}

/// Normalizes stored JSON, which is valid but may have been written as a plain string.
#[inline(never)]
fn jsonb_datum(stored: &Datum) -> Datum {
    let Datum::Text(text) = stored else { return Datum::Null };
    crate::postgres::input(text, crate::SqlType::Jsonb, &crate::postgres::UTC).unwrap_or_default()
}

fn tail_datum(bytes: Option<&[u8]>, column_type: Type) -> Datum {
    match (bytes, column_type) {
        (None, _) => Datum::Null,
        (Some(bytes), Type::Varbinary { .. }) => Datum::Binary(bytes.into()),
        (Some(bytes), _) => match str::from_utf8(bytes) {
            Ok(text) => Datum::text(text),
            Err(_) => Datum::text(String::from_utf8_lossy(bytes)),
        },
    }
}

/// Returns the partition for a partition key, or `None` if `key` is NULL or not of a key type.
pub(crate) fn partition_of(key: &Datum, ring: &Ring) -> Option<u16> {
    match key {
        Datum::Integer(number) => Some(ring.partition_of_int(*number)),
        Datum::Text(text) => Some(ring.partition_of_bytes(text.as_bytes())),
        Datum::Binary(bytes) => Some(ring.partition_of_bytes(bytes)),
        _ => None,
    }
}

/// Appends the key encoding of `datum`. Returns `false` if no value of `column_type` can equal it.
#[inline]
pub(super) fn push_key(datum: &Datum, column_type: Type, key: &mut Vec<u8>) -> bool {
    let mut push_fixed = |bytes: &[u8]| {
        key.extend_from_slice(bytes);
        let start = key.len() - bytes.len();
        key::encode_fixed(bytes, column_type, &mut key[start..]);
    };

    match (datum, column_type) {
        (Datum::Float(number), Type::Float) if *number > NULL_FLOAT => push_fixed(&number.to_le_bytes()),
        (Datum::Decimal(number), Type::Decimal) => match number.to_exact_decimal() {
            Some(stored) => push_fixed(&stored.0.to_le_bytes()),
            None => return false,
        },
        (Datum::Timestamp(micros), Type::Timestamp) => key::push_integer(*micros, column_type, key),
        (Datum::Integer(number), _) if column_type.is_integer() && column_type.can_hold(*number) => {
            key::push_integer(*number, column_type, key);
        }
        (Datum::Boolean(truth), Type::Boolean) => key::push_integer((*truth).into(), column_type, key),
        (Datum::Text(text), Type::Varchar { .. } | Type::Uuid) => key::push_text(Some(text.as_bytes()), key),
        (Datum::Binary(bytes), Type::Varbinary { .. }) => key::push_text(Some(bytes), key),
        _ => return false,
    }

    true
}

/// The values and types of [`Access::from`] and [`Access::to`].
type Bounds = [Option<(Datum, Type)>; 2];

impl Access {
    pub(super) fn bounds(&self, context: &mut Context<'_>) -> Result<Bounds> {
        let mut bound = |bound: &Option<(Expr, Type)>| {
            bound
                .as_ref()
                .map(|(expr, column_type)| expr.value(context).map(|value| (value, *column_type)))
                .transpose()
        };
        Ok([bound(&self.from)?, bound(&self.to)?])
    }
}

/// Returns the index range for a key prefix and bounds on the next column, or `None` if it is empty.
pub(super) fn index_bounds(key: &[u8], bounds: &Bounds) -> Option<[Bound<Vec<u8>>; 2]> {
    let [from, to] = bounds.each_ref().map(|bound| {
        let mut key = key.to_vec();
        if let Some((value, column_type)) = bound {
            push_key(value, *column_type, &mut key);
        }
        key
    });

    (from <= to || from.starts_with(&to))
        .then(|| [from, to].map(|key| if key.is_empty() { Bound::Unbounded } else { Bound::Included(key) }))
}

impl Scan {
    /// Calls `visit` for each matching row, after loading its columns into their slots. The stored row is
    /// `None` for view rows that were merged from several partitions.
    #[inline]
    pub(crate) fn visit(
        &self,
        context: &mut Context<'_>,
        visit: impl FnMut(&mut Context<'_>, Option<StoredRow<'_>>) -> Result<Flow>,
    ) -> Result<Flow> {
        self.visit_where(context, all_hold, visit)
    }

    /// Like [`Scan::visit`], but evaluates the conditions with `filter`.
    #[inline]
    pub(super) fn visit_where(
        &self,
        context: &mut Context<'_>,
        filter: impl Filter,
        mut visit: impl FnMut(&mut Context<'_>, Option<StoredRow<'_>>) -> Result<Flow>,
    ) -> Result<Flow> {
        if let Some(view) = &self.view {
            return view.run(self, context, filter, &mut |context| visit(context, None));
        }

        let partitions = self.partitions(context)?;
        if matches!(self.placement, Placement::PartialGroups) && partitions.len() > 1 {
            let mut reservation = Reservation::default();
            let mut flow = Flow::Continue;
            for row in self.merge_parts(partitions, &mut reservation, context)? {
                context.spend(1)?;
                let read = |load: &Load, slot: &mut Datum| *slot = row[load.slot - self.first].clone();
                if self.load_and_filter(context, filter, read)? && visit(context, None)? == Flow::Stop {
                    flow = Flow::Stop;
                    break;
                }
            }

            context.release(&mut reservation);
            return Ok(flow);
        }

        self.find(partitions, context, &mut |context: &mut Context<'_>, stored: StoredRow<'_>| {
            if self.passes_where(stored.row, context, filter)? {
                visit(context, Some(stored))
            } else {
                Ok(Flow::Continue)
            }
        })
    }

    /// Returns whether `row` satisfies the conditions. If it does, its columns have been loaded into their
    /// slots.
    #[inline(always)]
    pub(crate) fn passes(&self, row: RowRef<'_>, context: &mut Context<'_>) -> Result<bool> {
        self.passes_where(row, context, all_hold)
    }

    #[inline(always)]
    fn passes_where(&self, row: RowRef<'_>, context: &mut Context<'_>, filter: impl Filter) -> Result<bool> {
        let columns = self.ranges.len() + self.early.len() + self.late.len();
        context.budget.spend(STEPS_PER_ROW.max(columns))?;
        if !self
            .ranges
            .iter()
            .all(|(load, range)| load.integer(row).is_some_and(|number| range.contains(&number)))
        {
            return Ok(false);
        }

        self.load_and_filter(
            context,
            filter,
            #[inline(always)]
            |load, slot| load.read_into(row, slot),
        )
    }

    #[inline(always)]
    pub(super) fn load_and_filter(
        &self,
        context: &mut Context<'_>,
        filter: impl Filter,
        read: impl Fn(&Load, &mut Datum),
    ) -> Result<bool> {
        if !self.conditions.is_empty() {
            self.load(&self.early, context, &read)?;
            if !filter(context, &self.conditions)? {
                return Ok(false);
            }
        }

        self.load(&self.late, context, &read)?;
        Ok(true)
    }

    #[inline(always)]
    fn load(
        &self,
        loads: &[Load],
        context: &mut Context<'_>,
        read: &impl Fn(&Load, &mut Datum),
    ) -> Result<()> {
        for load in loads {
            read(load, &mut context.slots[load.slot]);
            context.budget.track(&context.slots[load.slot])?;
        }

        if let Some(mask) = &self.mask {
            self.apply_mask(mask, loads, context);
        }
        Ok(())
    }

    /// Masks personal columns as they are loaded, so that filtering, grouping and sorting cannot leak their
    /// values.
    #[inline(never)]
    fn apply_mask(&self, mask: &Mask, loads: &[Load], context: &mut Context<'_>) {
        for load in loads.iter().filter(|load| mask.hides(load.slot - self.first)) {
            let datum = &mut context.slots[load.slot];
            let masked = mask.value(load.slot - self.first, datum.to_value());
            // A masked string is not valid JSON.
            let is_json = matches!(load.refinement, Some(Refinement::Json | Refinement::Jsonb));
            *datum = if is_json { Datum::Null } else { Datum::from_column(&masked, load.column_type) };
        }
    }

    /// Returns the indexes of the partitions that may contain matching rows.
    #[inline]
    fn partitions(&self, context: &mut Context<'_>) -> Result<Range<usize>> {
        let count = context.partitions.len();
        Ok(match (&self.placement, context.ring) {
            (Placement::Key(key), Some(ring)) if count > 1 => {
                match partition_of(&key.value(context)?, ring) {
                    Some(owner) => usize::from(owner)..usize::from(owner) + 1,
                    None => 0..0,
                }
            }
            (Placement::Replicated, _) => 0..1,
            _ => context.partition_cursor.partition.map_or(0..count, |partition| partition..partition + 1),
        })
    }

    #[inline]
    fn find(
        &self,
        partitions: Range<usize>,
        context: &mut Context<'_>,
        visit: &mut impl Visitor,
    ) -> Result<Flow> {
        if self.access.path == Path::FullScan {
            for partition in partitions {
                try_flow!(self.full_scan(partition, context, visit));
            }
            return Ok(Flow::Continue);
        }

        let Some(list) = self.access.list else {
            return self.look_up(&Datum::Null, partitions, context, visit);
        };

        let array = self.access.keys[list].0.value(context)?;
        let mut values = Vec::from_iter(array.elements());
        let mut reservation = Reservation::default();
        context.reserve(&mut reservation, size_of_val(&values[..]))?;
        context.budget.sort(&mut values, |value| std::slice::from_ref(*value), <[Datum]>::cmp)?;
        values.dedup();

        let mut flow = Ok(Flow::Continue);
        for value in values {
            flow = self.look_up(value, partitions.clone(), context, visit);
            if !matches!(flow, Ok(Flow::Continue)) {
                break;
            }
        }

        context.release(&mut reservation);
        flow
    }

    fn full_scan(
        &self,
        partition: usize,
        context: &mut Context<'_>,
        visit: &mut impl Visitor,
    ) -> Result<Flow> {
        let is_replicated = matches!(self.placement, Placement::Replicated);
        let cursor = &context.partition_cursor;
        let current_snapshot =
            if is_replicated { cursor.replicated.clone() } else { cursor.snapshot.clone() };

        let is_table = matches!(context.partitions.catalog().table(self.table).kind, TableKind::Table(_));
        let mut visit = |context: &mut Context<'_>, row: RowRef<'_>| {
            visit(context, StoredRow { partition, row, id: None })
        };

        let view = match context.partitions {
            Partitions::Stores(stores) if is_table => {
                let pages = self.prune(stores[partition].reader(self.table), context);
                return self.scan_pages(
                    |consume| pages.visit(&mut |rows| consume(rows)),
                    context,
                    &mut visit,
                );
            }
            Partitions::Stores(stores) => {
                return scan_rows(stores[partition].stream_rows(self.table), context, &mut visit);
            }
            Partitions::Snapshots(snapshots) => snapshots[partition],
            Partitions::Sequential(source) => {
                match context.partition_cursor.first_slices.get(&self.table).cloned() {
                    Some(first) => {
                        let slices =
                            |consume: PageConsumer<'_>| visit_slices(source, partition, first, consume);
                        return self.scan_pages(slices, context, &mut visit);
                    }
                    None => current_snapshot.as_deref().expect("the query is partitionwise"),
                }
            }
        };

        if !is_table {
            return scan_rows(view.stream_rows(self.table), context, &mut visit);
        }

        let reader = self.prune(view.reader(self.table), context);
        if let Some(access) = &self.disk_access
            && view.has_disk_rows(self.table)
            && access.is_built(reader)
        {
            let rows = disk::rows(reader, access, context)?;
            self.scan_pages(|consume| visit_batches(rows, consume), context, &mut visit)
        } else {
            self.scan_pages(|consume| reader.visit(&mut |rows| consume(rows)), context, &mut visit)
        }
    }

    /// Scans the pages supplied by `visit_pages`, applying range filters and any pre-aggregation.
    fn scan_pages(
        &self,
        visit_pages: impl FnOnce(PageConsumer<'_>) -> ScanResult,
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
    ) -> Result<Flow> {
        let mut groups = self.summary.as_ref().map(PartialGroups::new);
        let mut numbers = Vec::new();
        let mut consume = |rows: &mut Vec<RowRef<'_>>| {
            let count = rows.len();
            let subtotals = self.summary.as_ref().map_or(0, |summary| summary.subtotals.len());
            context.budget.spend(count * (self.ranges.len() + subtotals))?;
            retain_in_ranges(&self.ranges, rows, &mut numbers);

            // Rows that are passed to `visit` are charged there.
            context.spend(count - if groups.is_some() { 0 } else { rows.len() })?;
            let Some(groups) = &mut groups else {
                for row in rows {
                    try_flow!(visit(context, *row));
                }
                return Ok(Flow::Continue);
            };

            context.budget.spend(rows.iter().map(|row| row.tail.len()).sum::<usize>() / BYTES_PER_STEP)?;
            groups.add(rows);
            if groups.is_full() { groups.flush(context, &mut visit) } else { Ok(Flow::Continue) }
        };

        let ended = visit_pages(&mut |rows| match consume(rows) {
            Ok(Flow::Continue) => Ok(()),
            end => Err(end),
        });

        match (ended, groups) {
            (Err(end), _) => end,
            (Ok(()), Some(mut groups)) => groups.flush(context, visit),
            (Ok(()), None) => Ok(Flow::Continue),
        }
    }

    /// Performs one key or index lookup. `list_value` is the current element if one of the keys is an IN
    /// list.
    #[inline]
    fn look_up(
        &self,
        list_value: &Datum,
        partitions: Range<usize>,
        context: &mut Context<'_>,
        visit: &mut impl Visitor,
    ) -> Result<Flow> {
        let Partitions::Stores(stores) = context.partitions else {
            return Err(SqlError::unsupported("index access on a read snapshot"));
        };

        context.spend(1)?;
        // Most keys are one integer, which needs no encoding.
        if self.access.path == Path::PrimaryKey
            && self.access.list.is_none()
            && let [(key, column_type)] = &self.access.keys[..]
            && column_type.is_integer()
        {
            let Datum::Integer(key) = key.value(context)? else { return Ok(Flow::Continue) };
            if !column_type.can_hold(key) {
                return Ok(Flow::Continue);
            }

            for partition in partitions {
                if let Some(id) = stores[partition].find_int(self.table, key) {
                    try_flow!(visit(
                        context,
                        StoredRow { partition, row: stores[partition].row(self.table, id), id: Some(id) }
                    ));
                }
            }
            return Ok(Flow::Continue);
        }

        let mut key = Vec::with_capacity(32);
        for (position, (expr, column_type)) in self.access.keys.iter().enumerate() {
            let value =
                if self.access.list == Some(position) { list_value.clone() } else { expr.value(context)? };
            if !push_key(&value, *column_type, &mut key) {
                return Ok(Flow::Continue);
            }
        }

        for partition in partitions {
            let store: &Store = stores[partition];
            if let Path::Index(index) = self.access.path
                && store.has_disk_rows(self.table)
                && !store.reader(self.table).is_index_built(index)
            {
                try_flow!(self.scan_for_key(
                    store.reader(self.table),
                    index,
                    &key,
                    context,
                    |context, row| { visit(context, StoredRow { partition, row, id: None }) }
                ));
            } else if self.access.path != Path::PrimaryKey {
                for row in self.rows_of(store, &key, context)? {
                    try_flow!(visit(context, StoredRow { partition, row: row.row(), id: None }));
                }
            } else if let Some(id) = store.find(self.table, &key) {
                try_flow!(visit(
                    context,
                    StoredRow { partition, row: store.row(self.table, id), id: Some(id) }
                ));
            }
        }

        Ok(Flow::Continue)
    }

    /// Returns the rows for a view group, a history key or an index prefix. A bound outside the range of the
    /// column type is ignored here and enforced by the scan's conditions.
    fn rows_of<'s>(&self, store: &'s Store, key: &[u8], context: &mut Context<'_>) -> Result<RowStream<'s>> {
        let bounds = self.access.bounds(context)?;
        Ok(match (self.access.path, &store.catalog().table(self.table).kind) {
            (Path::Index(index), _) => {
                let Some(bounds) = index_bounds(key, &bounds) else {
                    return Ok(Box::new(std::iter::empty()));
                };

                let [from, to] = bounds.each_ref().map(|bound| bound.as_ref().map(Vec::as_slice));
                if store.has_disk_rows(self.table) {
                    self.prune(store.reader(self.table), context).index_range(
                        index,
                        from,
                        to,
                        Direction::Forward,
                    )
                } else {
                    Box::new(store.index_range(self.table, index, from, to).map(RowCow::Stored))
                }
            }
            (_, TableKind::Table(TableOrganization::History { .. })) => {
                let [from, to] = bounds.map(|bound| bound.map(|(value, _)| value.integer()));
                let rows = store.history_bytes(self.table, key).up_to(to.unwrap_or(i64::MAX));
                Box::new(rows.since(from.unwrap_or(i64::MIN)).map(RowCow::Stored))
            }
            _ => Box::new(store.view_find(self.table, key).into_iter()),
        })
    }

    /// Merges the per-partition groups of a materialized view that does not group by the partitioning column.
    fn merge_parts(
        &self,
        partitions: Range<usize>,
        reservation: &mut Reservation,
        context: &mut Context<'_>,
    ) -> Result<Vec<Vec<Datum>>> {
        let catalog = context.partitions.catalog();
        let table = catalog.table(self.table);
        let TableKind::View(view) = &table.kind else { unreachable!("only views have partial groups") };
        let source = catalog.table(view.source);
        let groups = view.groups.len();
        let read = self.early.iter().chain(&self.late);

        for aggregate in
            read.filter_map(|load| view.aggregates.get((load.slot - self.first).checked_sub(groups)?))
        {
            // Distinct counts of the partitioning column can be summed, because partitions share no keys.
            if matches!(aggregate, Aggregate::CountDistinct(column) if source.partition_column != Some(*column))
            {
                return Err(SqlError::value(format!(
                    "cannot merge COUNT(DISTINCT) of view {} across partitions; add the partitioning \
                     column of {} to the view's GROUP BY",
                    table.name, source.name
                )));
            }
        }

        let mut keys = RowSet::new(groups);
        let mut rows = Vec::<Vec<Datum>>::new();
        self.find(partitions, context, &mut |context: &mut Context<'_>, stored: StoredRow<'_>| {
            let part: Vec<Datum> = self.columns.iter().map(|load| load.read(stored.row)).collect();
            for datum in &part {
                context.budget.track(datum)?;
            }

            let (number, bytes) = keys.insert(&part[..groups]);
            match rows.get_mut(number) {
                Some(merged) => {
                    for ((merged, part), aggregate) in
                        merged[groups..].iter_mut().zip(&part[groups..]).zip(&view.aggregates)
                    {
                        *merged = merge_aggregate(*aggregate, merged, part)?;
                    }
                }
                None => {
                    context.reserve(reservation, bytes + crate::budget::held_bytes(&part))?;
                    rows.push(part);
                }
            }

            context.spend(1)?;
            Ok(Flow::Continue)
        })?;
        rows.sort_unstable();

        Ok(rows)
    }
}

/// The result of a scan. `Err` holds the reason it stopped before the last page.
type ScanResult = std::result::Result<(), Result<Flow>>;

/// A callback that consumes the rows of a page without retaining them.
type PageConsumer<'t> = &'t mut dyn FnMut(&mut Vec<RowRef<'_>>) -> ScanResult;

/// Passes the pages of each slice to `consume`, releasing a slice before requesting the next.
fn visit_slices(
    source: &dyn SnapshotSource,
    partition: usize,
    first: SliceCursor,
    consume: PageConsumer<'_>,
) -> ScanResult {
    let mut next = Some(first);
    while let Some(cursor) = next {
        let slice = source.freeze_slice(partition, cursor).map_err(Err)?;
        slice.visit(&mut |rows| consume(rows))?;
        next = slice.next;
    }
    Ok(())
}

/// Passes `rows` to `consume` in batches.
fn visit_batches(mut rows: RowStream<'_>, consume: PageConsumer<'_>) -> ScanResult {
    const BATCH_ROWS: usize = 64;

    while let Some(first) = rows.next() {
        let batch: Vec<_> = [first].into_iter().chain(rows.by_ref().take(BATCH_ROWS - 1)).collect();
        consume(&mut batch.iter().map(RowCow::row).collect())?;
    }
    Ok(())
}

/// Scans row by row. Used for streams and views, which cannot be read by page.
fn scan_rows<'r>(
    rows: impl Iterator<Item = RowCow<'r>>,
    context: &mut Context<'_>,
    mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
) -> Result<Flow> {
    for row in rows {
        try_flow!(visit(context, row.row()));
    }
    Ok(Flow::Continue)
}

fn merge_aggregate(aggregate: Aggregate, left: &Datum, right: &Datum) -> Result<Datum> {
    Ok(match aggregate {
        _ if left.is_null() || right.is_null() => left.max(right).clone(),
        Aggregate::Min(_) => left.min(right).clone(),
        Aggregate::Max(_) => left.max(right).clone(),
        _ => arithmetic(ArithmeticOp::Add, left, right)?,
    })
}
