//! Gets rows out of partitions and their columns into slots: by key, by index, or by a walk over all. Of the
//! executor only it, `columns` and `summary` know how rows are kept. It never knows what becomes of them.

use super::{
    Context, Flow, Partitions, Reservation, SnapshotSource, columns::keep_within, pass, row_set::RowSet,
    summary::Classes,
};
use crate::{
    Datum, SqlError,
    budget::{BYTES_PER_STEP, STEPS_PER_ROW},
    cast::arithmetic,
    error::Result,
    expression::Expr,
    plan::{Load, Path, Placement, Scan},
};
use std::ops::{Bound, Range};
use tollgate_schema::{
    catalog::{Aggregate, TableKind, TableOrganization},
    mask::Mask,
    ring::Ring,
    row::{self, RowRef},
    types::Type,
    value::{ArithmeticOp, Decimal, NULL_DECIMAL, NULL_FLOAT},
};
use tollgate_storage::{RowCow, RowId, SliceCursor, Store, key};

/// A row as it is stored.
#[derive(Clone, Copy)]
pub(crate) struct StoredRow<'r> {
    /// The position of its partition among those that the statement sees.
    pub(crate) partition: usize,
    pub(crate) row: RowRef<'r>,
    /// Known if it was found by its primary key.
    pub(crate) id: Option<RowId>,
}

/// Takes the rows that are found.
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

    /// A slot that holds an integer of the row before gets only the number.
    #[inline(always)]
    fn read_into(&self, row: RowRef<'_>, slot: &mut Datum) {
        match (self.integer(row), slot) {
            (Some(number), Datum::Integer(held) | Datum::Timestamp(held)) => *held = number,
            (Some(number), slot) if self.column_type == Type::Timestamp => *slot = Datum::Timestamp(number),
            (Some(number), slot) => *slot = Datum::Integer(number),
            (None, slot) => *slot = self.other(row),
        }
    }

    /// The number of an integer or a timestamp. `None`: it is NULL, which is the smallest number of each
    /// width, or of another type.
    #[inline(always)]
    fn integer(&self, row: RowRef<'_>) -> Option<i64> {
        let row::Slot::Fixed { offset } = self.place else { return None };
        let of_width = |width: usize| {
            Some(row.integer(offset as usize, width)).filter(|number| *number != i64::MIN >> (64 - 8 * width))
        };
        match self.column_type {
            Type::TinyInt => of_width(1),
            Type::SmallInt => of_width(2),
            Type::Integer => of_width(4),
            Type::BigInt | Type::Timestamp => of_width(8),
            _ => None,
        }
    }

    #[inline(never)]
    fn other(&self, row: RowRef<'_>) -> Datum {
        match (self.place, self.column_type) {
            (row::Slot::Tail { ordinal }, _) => {
                tail_datum(row.tail_value(ordinal as usize), self.column_type)
            }
            (row::Slot::Fixed { offset }, Type::Float) => {
                let number = f64::from_bits(row.integer(offset as usize, 8) as u64);
                if number <= NULL_FLOAT { Datum::Null } else { Datum::Float(number) }
            }
            (row::Slot::Fixed { offset }, Type::Decimal) => {
                let number =
                    i128::from_le_bytes(*row.fixed[offset as usize..].first_chunk().expect("16 bytes"));
                if number == NULL_DECIMAL { Datum::Null } else { Datum::Decimal(Decimal(number)) }
            }
            _ => Datum::Null,
        }
    }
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

/// The partition that a value of a partitioning column belongs to. `None`: no row can have it.
pub(crate) fn partition_of(key: &Datum, ring: &Ring) -> Option<u16> {
    match key {
        Datum::Integer(number) => Some(ring.partition_of_int(*number)),
        Datum::Text(text) => Some(ring.partition_of_bytes(text.as_bytes())),
        Datum::Binary(bytes) => Some(ring.partition_of_bytes(bytes)),
        _ => None,
    }
}

/// Appends a value to a key. False: no row has it in a column of that type.
#[inline]
fn push_key(datum: &Datum, column_type: Type, key: &mut Vec<u8>) -> bool {
    let mut push_fixed = |bytes: &[u8]| {
        key.extend_from_slice(bytes);
        let start = key.len() - bytes.len();
        key::encode_fixed(bytes, column_type, &mut key[start..]);
    };
    match (datum, column_type) {
        (Datum::Float(number), Type::Float) if *number > NULL_FLOAT => push_fixed(&number.to_le_bytes()),
        (Datum::Decimal(number), Type::Decimal) => push_fixed(&number.0.to_le_bytes()),
        (Datum::Timestamp(micros), Type::Timestamp) => key::push_integer(*micros, column_type, key),
        (Datum::Integer(number), _) if column_type.is_integer() && column_type.holds(*number) => {
            key::push_integer(*number, column_type, key);
        }
        (Datum::Text(text), Type::Varchar { .. }) => key::push_text(Some(text.as_bytes()), key),
        (Datum::Binary(bytes), Type::Varbinary { .. }) => key::push_text(Some(bytes), key),
        _ => return false,
    }
    true
}

impl Scan {
    /// Shows each row that passes the conditions, with its columns in their slots. The rows of a view whose
    /// parts were put together are not stored anywhere.
    #[inline]
    pub(crate) fn visit(
        &self,
        context: &mut Context<'_>,
        visit: impl FnMut(&mut Context<'_>, Option<StoredRow<'_>>) -> Result<Flow>,
    ) -> Result<Flow> {
        self.visit_where(context, all_hold, visit)
    }

    /// Like [`Scan::visit`], with another way to evaluate the conditions.
    #[inline]
    pub(super) fn visit_where(
        &self,
        context: &mut Context<'_>,
        filter: impl Filter,
        mut visit: impl FnMut(&mut Context<'_>, Option<StoredRow<'_>>) -> Result<Flow>,
    ) -> Result<Flow> {
        let partitions = self.partitions(context)?;
        if matches!(self.placement, Placement::Parts) && partitions.len() > 1 {
            let (mut reservation, mut flow) = (Reservation::default(), Flow::More);
            for row in self.merge_parts(partitions, &mut reservation, context)? {
                context.spend(1)?;
                if self.test(context, filter, |load, slot| *slot = row[load.slot - self.first].clone())?
                    && visit(context, None)? == Flow::Enough
                {
                    flow = Flow::Enough;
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
                Ok(Flow::More)
            }
        })
    }

    /// Whether a row passes the conditions. If so, its columns are in their slots.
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
        self.test(
            context,
            filter,
            #[inline(always)]
            |load, slot| load.read_into(row, slot),
        )
    }

    #[inline(always)]
    fn test(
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
            self.hide(mask, loads, context);
        }
        Ok(())
    }

    /// Conditions, groups and orders see no more of a personal column than the caller may, so they tell him
    /// nothing.
    #[inline(never)]
    fn hide(&self, mask: &Mask, loads: &[Load], context: &mut Context<'_>) {
        for load in loads.iter().filter(|load| mask.hides(load.slot - self.first)) {
            let datum = &mut context.slots[load.slot];
            *datum = Datum::from(&mask.value(load.slot - self.first, datum.to_value()));
        }
    }

    /// The positions of the partitions that may have rows.
    #[inline]
    fn partitions(&self, context: &mut Context<'_>) -> Result<Range<usize>> {
        let count = context.partitions.len();
        Ok(match (&self.placement, context.ring) {
            (Placement::Key(key), Some(ring)) if count > 1 => partition_of(&key.value(context)?, ring)
                .map_or(0..0, |home| home.into()..usize::from(home) + 1),
            (Placement::Replicated, _) => 0..1,
            _ => context.turn.partition.map_or(0..count, |partition| partition..partition + 1),
        })
    }

    #[inline]
    fn find(
        &self,
        partitions: Range<usize>,
        context: &mut Context<'_>,
        visit: &mut impl Visitor,
    ) -> Result<Flow> {
        if self.access.path == Path::Walk {
            for partition in partitions {
                pass!(self.walk(partition, context, visit));
            }
            return Ok(Flow::More);
        }
        let Some(list) = self.access.list else {
            return self.look_up(&Datum::Null, partitions, context, visit);
        };
        let array = self.access.keys[list].0.value(context)?;
        let (mut values, mut reservation) = (Vec::from_iter(array.elements()), Reservation::default());
        context.reserve(&mut reservation, size_of_val(&values[..]))?;
        context.budget.sort(&mut values, |value| std::slice::from_ref(*value), <[Datum]>::cmp)?;
        values.dedup();
        let mut flows = values.iter().map(|value| self.look_up(value, partitions.clone(), context, visit));
        let flow = flows.find(|flow| !matches!(flow, Ok(Flow::More))).unwrap_or(Ok(Flow::More));
        context.release(&mut reservation);
        flow
    }

    fn walk(&self, partition: usize, context: &mut Context<'_>, visit: &mut impl Visitor) -> Result<Flow> {
        let is_replicated = matches!(self.placement, Placement::Replicated);
        let in_turn = if is_replicated { &context.turn.replicated } else { &context.turn.view }.clone();
        let is_table = matches!(context.partitions.catalog().table(self.table).kind, TableKind::Table(_));
        let mut visit = |context: &mut Context<'_>, row: RowRef<'_>| {
            visit(context, StoredRow { partition, row, id: None })
        };
        let view = match context.partitions {
            Partitions::Stores(stores) if is_table => {
                let pages = stores[partition].pages(self.table);
                return self.walk_pages(|take| pages.visit(&mut |rows| take(rows)), context, &mut visit);
            }
            Partitions::Stores(stores) => {
                return walk_rows(stores[partition].scan(self.table), context, &mut visit);
            }
            Partitions::Frozen(views) => views[partition],
            Partitions::InTurn(freezer) => match context.turn.first_slices.get(&self.table).cloned() {
                Some(first) => {
                    let slices = |take: PageConsumer<'_>| show_slices(freezer, partition, first, take);
                    return self.walk_pages(slices, context, &mut visit);
                }
                None => in_turn.as_deref().expect("the query is partitionwise"),
            },
        };
        if is_table {
            self.walk_pages(|take| view.pages(self.table).visit(&mut |rows| take(rows)), context, &mut visit)
        } else {
            walk_rows(view.scan(self.table), context, &mut visit)
        }
    }

    /// `show_pages` shows one page after the other.
    fn walk_pages(
        &self,
        show_pages: impl FnOnce(PageConsumer<'_>) -> ScanResult,
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
    ) -> Result<Flow> {
        let (mut classes, mut numbers) = (self.summary.as_ref().map(Classes::new), Vec::new());
        let mut take = |rows: &mut Vec<RowRef<'_>>| {
            let count = rows.len();
            let subtotals = self.summary.as_ref().map_or(0, |summary| summary.subtotals.len());
            context.budget.spend(count * (self.ranges.len() + subtotals))?;
            keep_within(&self.ranges, rows, &mut numbers);
            // A row that is shown counts then.
            context.spend(count - if classes.is_some() { 0 } else { rows.len() })?;
            let Some(classes) = &mut classes else {
                for row in rows {
                    pass!(visit(context, *row));
                }
                return Ok(Flow::More);
            };
            context.budget.spend(rows.iter().map(|row| row.tail.len()).sum::<usize>() / BYTES_PER_STEP)?;
            classes.add(rows);
            if classes.is_full() { classes.give(context, &mut visit) } else { Ok(Flow::More) }
        };
        let ended = show_pages(&mut |rows| match take(rows) {
            Ok(Flow::More) => Ok(()),
            end => Err(end),
        });
        match (ended, classes) {
            (Err(end), _) => end,
            (Ok(()), Some(mut classes)) => classes.give(context, visit),
            (Ok(()), None) => Ok(Flow::More),
        }
    }

    /// `listed` stands for the key that is a list.
    #[inline]
    fn look_up(
        &self,
        listed: &Datum,
        partitions: Range<usize>,
        context: &mut Context<'_>,
        visit: &mut impl Visitor,
    ) -> Result<Flow> {
        let Partitions::Stores(stores) = context.partitions else {
            return Err(SqlError::unsupported("running a plan with indexes on frozen views"));
        };
        context.spend(1)?;
        // Most keys are one integer, which needs no encoding.
        if let (Path::PrimaryKey, [(key, column_type)], None) =
            (self.access.path, &self.access.keys[..], self.access.list)
            && column_type.is_integer()
        {
            let Datum::Integer(key) = key.value(context)? else { return Ok(Flow::More) };
            for partition in partitions.filter(|_| column_type.holds(key)) {
                if let Some(id) = stores[partition].find_int(self.table, key) {
                    pass!(visit(
                        context,
                        StoredRow { partition, row: stores[partition].row(self.table, id), id: Some(id) }
                    ));
                }
            }
            return Ok(Flow::More);
        }
        let mut key = Vec::with_capacity(32);
        for (position, (expr, column_type)) in self.access.keys.iter().enumerate() {
            let value =
                if self.access.list == Some(position) { listed.clone() } else { expr.value(context)? };
            if !push_key(&value, *column_type, &mut key) {
                return Ok(Flow::More);
            }
        }
        for partition in partitions {
            let store: &Store = stores[partition];
            if self.access.path != Path::PrimaryKey {
                for row in self.rows_of(store, &key, context)? {
                    pass!(visit(context, StoredRow { partition, row: row.row(), id: None }));
                }
            } else if let Some(id) = store.find(self.table, &key) {
                pass!(visit(context, StoredRow { partition, row: store.row(self.table, id), id: Some(id) }));
            }
        }
        Ok(Flow::More)
    }

    /// The rows of a group, of a history's key or of the beginning of an index. A bound that the column's
    /// type can't hold is left to the conditions.
    fn rows_of<'s>(
        &self,
        store: &'s Store,
        key: &[u8],
        context: &mut Context<'_>,
    ) -> Result<Box<dyn Iterator<Item = RowCow<'s>> + 's>> {
        let mut bound = |bound: &Option<(Expr, Type)>| {
            bound
                .as_ref()
                .map(|(expr, column_type)| expr.value(context).map(|value| (value, *column_type)))
                .transpose()
        };
        let (from, to) = (bound(&self.access.from)?, bound(&self.access.to)?);
        Ok(match (self.access.path, &store.catalog().table(self.table).kind) {
            (Path::Index(index), _) => {
                let [from, to] = [from, to].map(|bound| {
                    let mut key = key.to_vec();
                    bound.inspect(|(value, column_type)| _ = push_key(value, *column_type, &mut key));
                    key
                });
                let [lower, upper] = [&from, &to]
                    .map(|key| if key.is_empty() { Bound::Unbounded } else { Bound::Included(&key[..]) });
                if from > to && !from.starts_with(&to) {
                    return Ok(Box::new(std::iter::empty()));
                }
                Box::new(store.index_range(self.table, index, lower, upper).map(RowCow::Stored))
            }
            (_, TableKind::Table(TableOrganization::History { time, .. })) => {
                let (time, from) = (self.columns[*time], from.map_or(Datum::Null, |(value, _)| value));
                let rows = store
                    .history_bytes(self.table, key)
                    .up_to(to.map_or(i64::MAX, |(value, _)| value.integer()));
                Box::new(rows.take_while(move |row| time.read(*row) >= from).map(RowCow::Stored))
            }
            _ => Box::new(store.view_find(self.table, key).into_iter()),
        })
    }

    /// The rows of a view that does not group by the partitioning column, of whose groups each partition has
    /// a part.
    fn merge_parts(
        &self,
        partitions: Range<usize>,
        reservation: &mut Reservation,
        context: &mut Context<'_>,
    ) -> Result<Vec<Vec<Datum>>> {
        let catalog = context.partitions.catalog();
        let table = catalog.table(self.table);
        let TableKind::View(view) = &table.kind else { unreachable!("only a view is in parts") };
        let source = catalog.table(view.source);
        let (groups, read) = (view.groups.len(), self.early.iter().chain(&self.late));
        for aggregate in
            read.filter_map(|load| view.aggregates.get((load.slot - self.first).checked_sub(groups)?))
        {
            // Keys of different partitions differ, so they may be counted apart.
            if matches!(aggregate, Aggregate::CountDistinct(column) if source.partition_column != Some(*column))
            {
                return Err(SqlError::value(format!(
                    "{} counts different values in each partition, which cannot be added up: let it group by the \
                     partitioning column of {}",
                    table.name, source.name
                )));
            }
        }
        let (mut keys, mut rows) = (RowSet::new(groups), Vec::<Vec<Datum>>::new());
        self.find(partitions, context, &mut |context: &mut Context<'_>, stored: StoredRow<'_>| {
            let part: Vec<Datum> = self.columns.iter().map(|load| load.read(stored.row)).collect();
            part.iter().try_for_each(|datum| context.budget.track(datum))?;
            let (number, bytes) = keys.insert(&part[..groups]);
            match rows.get_mut(number) {
                Some(whole) => {
                    for ((whole, part), aggregate) in
                        whole[groups..].iter_mut().zip(&part[groups..]).zip(&view.aggregates)
                    {
                        *whole = together(*aggregate, whole, part)?;
                    }
                }
                None => {
                    context.reserve(reservation, bytes + crate::budget::held_bytes(&part))?;
                    rows.push(part);
                }
            }
            context.spend(1).map(|()| Flow::More)
        })?;
        rows.sort_unstable();
        Ok(rows)
    }
}

/// The result of a scan. `Err` holds the reason it stopped before the last page.
type ScanResult = std::result::Result<(), Result<Flow>>;

/// A callback that consumes the rows of a page without retaining them.
type PageConsumer<'t> = &'t mut dyn FnMut(&mut Vec<RowRef<'_>>) -> ScanResult;

/// Shows the pages of one slice after the other, and lets each go before the next is frozen.
fn show_slices(
    freezer: &dyn SnapshotSource,
    partition: usize,
    first: SliceCursor,
    take: PageConsumer<'_>,
) -> ScanResult {
    let mut next = Some(first);
    while let Some(place) = next {
        let slice = freezer.freeze_slice(partition, place).map_err(Err)?;
        slice.visit(&mut |rows| take(rows))?;
        next = slice.next;
    }
    Ok(())
}

/// Streams and views are not read by pages.
fn walk_rows<'r>(
    rows: impl Iterator<Item = RowCow<'r>>,
    context: &mut Context<'_>,
    mut visit: impl FnMut(&mut Context<'_>, RowRef<'_>) -> Result<Flow>,
) -> Result<Flow> {
    for row in rows {
        pass!(visit(context, row.row()));
    }
    Ok(Flow::More)
}

fn together(aggregate: Aggregate, a: &Datum, b: &Datum) -> Result<Datum> {
    Ok(match aggregate {
        _ if a.is_null() || b.is_null() => a.max(b).clone(),
        Aggregate::Min(_) => a.min(b).clone(),
        Aggregate::Max(_) => a.max(b).clone(),
        _ => arithmetic(ArithmeticOp::Add, a, b)?,
    })
}
