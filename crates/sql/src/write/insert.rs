//! Execution of INSERT and UPSERT, including ON CONFLICT.

use super::{ChangeSize, Verb, Write, partition_of_row, row_error, storage_error, updated_row};
use crate::{
    Datum, Environment, PartitionScope, Partitions, SqlError, Usage,
    error::Result,
    execute::{Context, Flow},
    expression::Expr,
    plan::{Node, Scan},
};
use smallvec::SmallVec;
use std::{collections::BTreeMap, ops::Bound};
use tollgate_schema::{
    catalog::TableId,
    record::encode_row,
    ring::Ring,
    row::{RowBuf, RowRef},
    value::Value,
};
use tollgate_storage::{
    RowCow, Store,
    dynamic::{self, RowChange},
    key::{self, KeyColumn},
    replicated,
};

/// The approximate overhead of an entry in [`Resolution`].
const ENTRY_BYTES: usize = 128;

#[derive(Debug)]
pub(crate) struct Insert {
    pub(crate) source: Node,
    /// One expression per non-hidden column, evaluated for each source row.
    pub(crate) cells: Vec<Expr>,
    /// Columns that an UPSERT omits. An existing row keeps its values for them.
    pub(crate) preserved: Vec<usize>,
    pub(crate) on_conflict: Option<Box<OnConflict>>,
}

/// An ON CONFLICT clause. Its scans are not run. They only load single rows into slots.
#[derive(Debug)]
pub(crate) struct OnConflict {
    pub(crate) arbiters: Vec<Arbiter>,
    /// Loads the proposed row.
    pub(crate) excluded: Scan,
    /// Loads the existing row and evaluates the WHERE clause.
    pub(crate) existing: Scan,
    /// Empty for DO NOTHING.
    pub(crate) assignments: Vec<(usize, Expr)>,
}

/// A unique key whose violation triggers the ON CONFLICT action.
#[derive(Debug)]
pub(crate) struct Arbiter {
    /// The index, numbered as in `Store::index_range`, or `None` for the primary key.
    pub(crate) index: Option<usize>,
    pub(crate) columns: Vec<usize>,
}

/// The planned effect of the proposed rows so far. The stores remain unchanged until all are resolved.
#[derive(Default)]
struct Resolution {
    /// The keys of each arbiter that the statement takes (`true`) or vacates (`false`).
    keys: BTreeMap<(usize, Vec<u8>), bool>,
    /// The positions of the rows that are not inserted, each with the update to make instead, if any.
    conflicts: BTreeMap<usize, Option<RowChange>>,
}

impl Write {
    pub(super) fn insert(
        &self,
        insert: &Insert,
        stores: &mut [&mut Store],
        environment: &mut Environment<'_>,
        size: &mut ChangeSize,
        returned: &mut Vec<Vec<Datum>>,
    ) -> Result<u64> {
        let ring = if stores.len() > 1 { environment.ring } else { None };
        let now_us = environment.now_us;
        let catalog = stores[0].catalog();
        let mut values = Vec::with_capacity(insert.cells.len());
        let table = catalog.table(self.table);

        let mut row_partitions = SmallVec::<usize, 4>::new();
        let mut buffered = 0;
        let mut resolution = Resolution::default();
        let mut context = Context::new(self.frame, Partitions::Stores(stores), environment);

        insert.source.run(&mut context, &mut |context| {
            let start = values.len();
            let mut bytes = table.layout.fixed_width;
            for cell in &insert.cells {
                let datum = match cell.as_datum(context) {
                    Some(datum) => datum,
                    None => &cell.value(context)?,
                };
                bytes += datum.bytes() - size_of::<Datum>();
                self.check(ChangeSize { rows: 1, bytes, ..*size }, table)?;
                values.push(datum.to_value());
            }

            let partition = match (table.partition_column, ring) {
                (Some(column), Some(ring)) => partition_of_row(&values[start + column], table, column, ring)?,
                _ => 0,
            };

            if insert.on_conflict.is_some() || self.returning.is_some() {
                let store = &*stores[partition];
                let position = row_partitions.len();
                let mut row = Some(encode(store, self.table, &values[start..], now_us)?);
                if let Some(clause) = &insert.on_conflict
                    && let Some(proposed) = row
                {
                    row = clause.resolve(position, proposed, store, &mut resolution, context)?;
                }

                if let Some(Some(change)) = resolution.conflicts.get(&position) {
                    bytes += super::change_bytes(change);
                }
                if let Some(returning) = &self.returning
                    && let Some(row) = row
                {
                    returned.push(returning.evaluate(row.as_ref(), context)?);
                }
            }

            let held = size_of_val(&values[start..]) + bytes - table.layout.fixed_width;
            buffered += held;
            context.budget.hold(held)?;

            row_partitions.push(partition);
            size.rows += 1;
            size.bytes += bytes;
            self.check(*size, table)?;
            Ok(Flow::Continue)
        })?;
        context.budget.finish()?;
        drop(context);

        replicated::reclaim_for(self.table, stores, |stores| {
            for (number, (row, partition)) in
                values.chunks(insert.cells.len()).zip(&row_partitions).enumerate()
            {
                // Views and indexes can make a row expensive to store.
                if number % 256 == 255 {
                    (environment.watch)(Usage { rows: 0, bytes: buffered })?;
                }

                let store = &mut *stores[*partition];
                let written = match (resolution.conflicts.get(&number), self.verb) {
                    (Some(None), _) => Ok(()),
                    (Some(change), _) => {
                        dynamic::change_rows(store, self.table, change.as_slice()).map_err(Into::into)
                    }
                    (_, Verb::Upsert) => dynamic::upsert(store, self.table, row, &insert.preserved, now_us),
                    _ => dynamic::insert(store, self.table, row, now_us),
                };

                written.map_err(|error| match storage_error(error, store.catalog()) {
                    error if row_partitions.len() > 1 => error.within(format_args!("row {}", number + 1)),
                    error => error,
                })?;
            }

            let skipped = resolution.conflicts.values().filter(|update| update.is_none()).count();
            Ok((row_partitions.len() - skipped) as u64)
        })
    }
}

fn encode(store: &Store, table: TableId, values: &[Value], now_us: i64) -> Result<RowBuf> {
    let mut row = RowBuf::default();
    encode_row(store.catalog().table(table), values, now_us, &mut row.fixed, &mut row.tail)
        .map_err(|error| row_error(&error))?;
    Ok(row)
}

impl Insert {
    /// Returns the target partitions, to the extent that literals determine them. `column` is the
    /// partitioning column.
    pub(super) fn partition_scope(&self, column: usize, ring: &Ring) -> PartitionScope {
        let (Node::Values { rows, slots }, Expr::Slot(slot)) = (&self.source, &self.cells[column]) else {
            return PartitionScope::of_key(&self.cells[column], ring);
        };

        let Some(position) = slots.iter().position(|other| other == slot) else { return PartitionScope::All };
        rows.iter()
            .map(|row| PartitionScope::of_key(&row[position], ring))
            .fold(PartitionScope::Any, PartitionScope::and)
    }
}

impl OnConflict {
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.assignments.iter().map(|(_, value)| value).chain(&self.existing.conditions)
    }

    /// Returns the row's key for each arbiter. A key that contains NULL never triggers the action.
    fn keys<'a>(&'a self, row: RowRef<'a>) -> impl Iterator<Item = (usize, Vec<u8>)> {
        self.arbiters.iter().enumerate().filter_map(move |(position, arbiter)| {
            let mut key = Vec::new();
            for load in arbiter.columns.iter().map(|column| &self.existing.columns[*column]) {
                if load.read(row).is_null() {
                    return None;
                }
                let column = KeyColumn { slot: load.location, column_type: load.column_type };
                key::push_column(row, column, &mut key);
            }

            Some((position, key))
        })
    }

    /// Returns the row with a key. A row on disk is not pinned, because many proposed rows can match it.
    fn find<'s>(&self, store: &'s Store, (arbiter, key): &(usize, Vec<u8>)) -> Option<RowCow<'s>> {
        let table = self.existing.table;
        let bound = Bound::Included(&key[..]);
        match self.arbiters[*arbiter].index {
            Some(index) => store.index_range(table, index, bound, bound).next().map(RowCow::Stored),
            None => store.reader(table).get(key),
        }
    }

    /// Decides what to do with a proposed row. Returns the row that will be stored, if any.
    fn resolve(
        &self,
        position: usize,
        proposed: RowBuf,
        store: &Store,
        resolution: &mut Resolution,
        context: &mut Context<'_>,
    ) -> Result<Option<RowBuf>> {
        // `Some(None)` is a conflict with an earlier row of the same statement.
        let conflict = self.keys(proposed.as_ref()).find_map(|key| match resolution.keys.get(&key) {
            Some(is_taken) => is_taken.then_some(None),
            None => self.find(store, &key).map(Some),
        });
        if conflict.is_some() {
            store
                .validate(self.existing.table, proposed.as_ref())
                .map_err(|error| storage_error(error.into(), store.catalog()))?;
        }

        let updates = !self.assignments.is_empty();
        context.budget.hold(ENTRY_BYTES)?;
        let new = match conflict.as_ref().map(|old| old.as_ref().map(RowCow::row)) {
            None => proposed,
            Some(None) if updates => {
                let message = "ON CONFLICT DO UPDATE cannot affect a row twice; remove the proposed rows \
                               that have duplicate keys";
                return Err(SqlError::coded("21000", message));
            }
            Some(Some(old))
                if updates
                    && self.excluded.passes(proposed.as_ref(), context)?
                    && self.existing.passes(old, context)? =>
            {
                let table = store.catalog().table(self.existing.table);
                let new = updated_row(&self.assignments, &self.existing, old, table, context)?;
                resolution.keys.extend(self.keys(old).map(|key| (key, false)));

                let change = RowChange { old: old.to_buf(), new: Some(new.clone()) };
                resolution.conflicts.insert(position, Some(change));
                new
            }
            Some(_) => {
                resolution.conflicts.insert(position, None);
                return Ok(None);
            }
        };

        for key in self.keys(new.as_ref()) {
            context.budget.hold(ENTRY_BYTES + key.1.len())?;
            resolution.keys.insert(key, true);
        }

        Ok(Some(new))
    }
}
