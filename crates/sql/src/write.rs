//! Execution of INSERT, UPSERT, UPDATE, DELETE and TRUNCATE.
//!
//! A statement collects all affected rows before it modifies any, so it never sees its own writes. The caller
//! is responsible for rolling back after an error.

mod bulk;
mod insert;

pub(crate) use insert::{Arbiter, Insert, OnConflict};

use crate::{
    Column, Constraint, Datum, Environment, ErrorKind, PartitionScope, Partitions, SqlError,
    error::Result,
    execute::{Context, Flow, Frame, scan::StoredRow, sort},
    expression::Expr,
    limits::{CHANGED_BYTES_MAX, CHANGED_ROWS_MAX},
    plan::{Load, Node, Path, Placement, Scan, SortKey, visit_scans, visit_scans_in},
};
use smallvec::SmallVec;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    mask::PersonalReads,
    record::{RowError, decode_row, encode_row},
    ring::Ring,
    row::{self, RowBuf, RowRef},
    types::Type,
    value::Value,
};
use tollgate_storage::{
    RowId, Store, WriteError,
    dynamic::{self, DynamicError, RowChange},
    replicated,
};

/// A planned write statement, which can be run any number of times.
#[derive(Debug)]
pub struct Write {
    pub(crate) table: TableId,
    pub(crate) verb: Verb,
    pub(crate) action: Action,
    pub(crate) returning: Option<Box<Returning>>,
    pub(crate) personal: crate::PersonalWrites,
    pub(crate) frame: Frame,
}

/// The kind of a write statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Insert,
    Upsert,
    Update,
    Delete,
    Truncate,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_uppercase())
    }
}

#[derive(Debug)]
pub(crate) enum Action {
    Insert(Insert),
    Change(Box<Change>),
    Bulk(bulk::BulkRows),
}

/// A RETURNING clause.
#[derive(Debug)]
pub(crate) struct Returning {
    /// Loads an inserted, updated or deleted row into slots. The scan itself is not run.
    pub(crate) row: Scan,
    pub(crate) columns: Vec<Column>,
    pub(crate) values: Vec<Expr>,
}

impl Returning {
    fn evaluate(&self, row: RowRef<'_>, context: &mut Context<'_>) -> Result<Vec<Datum>> {
        let mut values = Vec::with_capacity(self.values.len());
        self.row.passes(row, context)?;
        context.compute(&self.values, &mut values)?;
        context.budget.hold(size_of_val(&values) + crate::budget::held_bytes(&values))?;
        Ok(values)
    }
}

/// The other tables of UPDATE … FROM or DELETE … USING.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) node: Node,
    /// Whether each of these rows looks up target rows by key. Otherwise, `node` runs for each target row.
    pub(crate) is_outer: bool,
}

#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) scan: Scan,
    pub(crate) joined: Option<Joined>,
    /// Column indexes and their new values. Empty for DELETE and TRUNCATE.
    pub(crate) assignments: Vec<(usize, Expr)>,
    pub(crate) order: Vec<SortKey>,
    pub(crate) limit: Expr,
    /// Whether the statement deletes groups from a view over a stream.
    pub(crate) targets_view: bool,
    /// See [`Change::sets_numbers_by_key`].
    pub(crate) is_in_place: bool,
}

/// A matched row and the change to apply to it.
#[derive(Clone)]
pub(crate) struct FoundRow {
    /// Index of the row's partition in the statement's `Partitions`.
    pub(crate) partition: usize,
    id: Option<RowId>,
    /// Values of the ORDER BY keys.
    order: Vec<Datum>,
    pub(crate) change: RowChange,
    /// Values of the RETURNING clause.
    pub(crate) returned: Vec<Datum>,
}

impl FoundRow {
    pub(crate) fn bytes(&self) -> usize {
        // Short sort keys are not counted, so that ORDER BY does not lower the effective row limit.
        let key = crate::datum::bytes_of(&self.order).saturating_sub(Datum::SMALL_BYTES_MAX);
        change_bytes(&self.change) + key
    }
}

fn change_bytes(change: &RowChange) -> usize {
    change.new.iter().chain([&change.old]).map(|row| row.fixed.len() + row.tail.len()).sum()
}

/// The number of rows and bytes that a transaction has modified so far.
#[derive(Clone, Copy, Debug)]
pub struct ChangeSize {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
    /// The limit on `bytes`.
    pub(crate) bytes_max: usize,
}

impl Default for ChangeSize {
    fn default() -> ChangeSize {
        ChangeSize { rows: 0, bytes: 0, bytes_max: CHANGED_BYTES_MAX }
    }
}

impl ChangeSize {
    /// The memory that a changed byte can take until it has committed: in the matches and their copy, the
    /// undo records, the effects and the log, with a margin.
    const COPIES: usize = 6;

    /// Lowers the limit, so that the changes fit in `spare_bytes` of memory.
    pub(crate) fn fit_in(&mut self, spare_bytes: usize) {
        self.bytes_max = (spare_bytes / Self::COPIES).clamp(1 << 20, self.bytes_max);
    }
}

/// Number of rows beyond a LIMIT that are buffered before the excess is discarded.
const SURPLUS_ROWS: usize = 1_000;

impl Write {
    /// Returns the target table.
    pub fn table(&self) -> TableId {
        self.table
    }

    pub fn personal_writes(&self) -> &crate::PersonalWrites {
        &self.personal
    }

    pub fn verb(&self) -> Verb {
        self.verb
    }

    /// Returns the columns of the RETURNING clause, if there is one.
    pub fn columns(&self) -> Option<&[Column]> {
        self.returning.as_ref().map(|returning| &returning.columns[..])
    }

    /// Returns whether the statement is an UPSERT or has ON CONFLICT DO UPDATE.
    pub fn is_upsert(&self) -> bool {
        self.verb == Verb::Upsert || self.on_conflict().is_some_and(|clause| !clause.assignments.is_empty())
    }

    fn on_conflict(&self) -> Option<&OnConflict> {
        if let Action::Insert(insert) = &self.action { insert.on_conflict.as_deref() } else { None }
    }

    /// Visits every scan in the statement, including those in subqueries.
    pub(crate) fn visit_scans<'w>(&'w self, visit: &mut dyn FnMut(&'w Scan)) {
        match &self.action {
            Action::Insert(insert) => visit_scans(&insert.source, visit),
            Action::Change(change) => {
                visit(&change.scan);
                if let Some(joined) = &change.joined {
                    visit_scans(&joined.node, visit);
                }
                for expr in change.expressions() {
                    visit_scans_in(expr, visit);
                }
            }
            Action::Bulk(_) => {}
        }

        let returned = self.returning.iter().flat_map(|returning| &returning.values);
        let on_conflict = self.on_conflict().into_iter().flat_map(OnConflict::expressions);
        for expr in returned.chain(on_conflict) {
            visit_scans_in(expr, visit);
        }
    }

    /// Returns the tables, streams and materialized views whose existing rows the statement reads. For
    /// UPDATE, DELETE and ON CONFLICT DO UPDATE, this includes the target table.
    pub fn tables(&self) -> BTreeSet<TableId> {
        let mut tables = BTreeSet::new();
        if self.on_conflict().is_some() && self.is_upsert() {
            tables.insert(self.table);
        }
        self.visit_scans(&mut |scan| {
            tables.insert(scan.table);
        });
        tables
    }

    /// Returns the unmasked personal columns that the statement uses in any clause, view or subquery.
    pub(crate) fn personal_reads(&self, catalog: &Catalog) -> PersonalReads {
        let mut reads = PersonalReads::default();
        self.visit_scans(&mut |scan| scan.add_personal_reads(catalog, &mut reads));

        let returned = self.returning.iter().map(|returning| &returning.row);
        for scan in returned.chain(self.on_conflict().map(|clause| &clause.existing)) {
            scan.add_personal_reads(catalog, &mut reads);
        }

        reads
    }

    /// Returns the partitions that the statement reads or writes.
    pub fn partition_scope(&self, catalog: &Catalog, ring: &Ring) -> PartitionScope {
        let mut partition_scope = match (&self.action, catalog.table(self.table).partition_column) {
            _ if catalog.is_replicated(self.table) => PartitionScope::All,
            (Action::Bulk(_), _) => PartitionScope::All,
            (Action::Insert(insert), Some(column)) => insert.partition_scope(column, ring),
            _ => PartitionScope::Any,
        };

        self.visit_scans(&mut |scan| {
            partition_scope = partition_scope.and(PartitionScope::of_scan(scan, ring))
        });
        partition_scope
    }

    /// Executes the statement and returns the number of affected rows.
    ///
    /// `stores` holds either one partition or all of them ordered by ID. They must use the catalog that the
    /// statement was planned for.
    ///
    /// # Errors
    ///
    /// Fails on an evaluation error, a constraint violation or an exceeded limit. The caller must then roll
    /// back the stores.
    #[inline]
    pub fn run(
        &self,
        stores: &mut [&mut Store],
        environment: &mut Environment<'_>,
        size: &mut ChangeSize,
    ) -> Result<u64> {
        self.run_returning(stores, environment, size, &mut Vec::new())
    }

    /// Like [`Write::run`], but also appends the rows of the RETURNING clause to `returned`.
    #[inline]
    pub fn run_returning(
        &self,
        stores: &mut [&mut Store],
        environment: &mut Environment<'_>,
        size: &mut ChangeSize,
        returned: &mut Vec<Vec<Datum>>,
    ) -> Result<u64> {
        match &self.action {
            Action::Insert(insert) => self.insert(insert, stores, environment, size, returned),
            Action::Bulk(rows) => replicated::reclaim_for(self.table, stores, |stores| {
                rows.store(self.table, stores, environment)
            }),
            Action::Change(change) => {
                if change.is_in_place
                    && let [store] = stores
                    && let Some(rows) = self.update_in_place(change, store, environment, size, returned)?
                {
                    return Ok(rows);
                }

                size.fit_in(stores[0].spare_bytes());
                let rows = self.find(change, stores, environment, size.bytes_max)?;
                self.apply(rows, stores, size, returned)
            }
        }
    }

    /// Updates one row without copying its strings. This is the fast path for typical stored procedures.
    /// Returns `None` without changing anything if a value is NULL or out of range.
    #[inline]
    fn update_in_place(
        &self,
        change: &Change,
        store: &mut Store,
        environment: &mut Environment<'_>,
        size: &mut ChangeSize,
        returned: &mut Vec<Vec<Datum>>,
    ) -> Result<Option<u64>> {
        let mut fixed = SmallVec::<u8, 128>::new();
        let mut found = None;
        let mut all_fit = true;
        let stores = [store];

        change.scan.visit(
            &mut Context::new(self.frame, Partitions::Stores(&stores), environment),
            |context, stored| {
                let stored = stored.expect("a table scan yields stored rows");
                fixed.extend_from_slice_copy(stored.row.fixed);
                for (column, value) in &change.assignments {
                    all_fit &= put_number(&value.value(context)?, &change.scan.columns[*column], &mut fixed);
                }

                if all_fit && let Some(returning) = &self.returning {
                    returned.push(returning.evaluate(RowRef { fixed: &fixed, ..stored.row }, context)?);
                }

                let id = stored.id.expect("a primary key lookup yields a row ID");
                found = Some((id, stored.row.tail.len()));
                context.budget.finish()?;
                Ok(Flow::Stop)
            },
        )?;

        if !all_fit {
            return Ok(None);
        }
        let Some((id, tail_bytes)) = found else { return Ok(Some(0)) };
        let [store] = stores;

        // Count both the old and the new row, as `FoundRow::bytes` does.
        size.rows += 1;
        size.bytes += 2 * (fixed.len() + tail_bytes);
        self.check(*size, store.catalog().table(self.table))?;
        store
            .update_fixed(self.table, id, &fixed)
            .map_err(|error| storage_error(error.into(), store.catalog()))?;
        Ok(Some(1))
    }

    /// Collects the rows to modify, applying ORDER BY and LIMIT.
    fn find(
        &self,
        change: &Change,
        stores: &[&mut Store],
        environment: &mut Environment<'_>,
        bytes_max: usize,
    ) -> Result<Vec<FoundRow>> {
        let table = stores[0].catalog().table(self.table);
        let mut context = Context::new(self.frame, Partitions::Stores(stores), environment);
        let limit = sort::count(&change.limit, &mut context)?.unwrap_or(usize::MAX);
        let mut rows = Vec::new();
        let mut bytes = 0;

        change.visit(&mut context, |context, stored| {
            if change.order.is_empty() && rows.len() >= limit {
                return Ok(Flow::Stop);
            }

            let row = change.prepare_row(stored, self.returning.as_deref(), table, context)?;
            bytes += row.bytes();
            rows.push(row);
            if rows.len() > limit.saturating_add(SURPLUS_ROWS) {
                change.keep_first(&mut rows, limit);
                bytes = rows.iter().map(FoundRow::bytes).sum();
            }

            self.check(ChangeSize { rows: rows.len().min(limit), bytes, bytes_max }, table)?;
            Ok(Flow::Continue)
        })?;

        change.keep_first(&mut rows, limit);
        context.budget.finish()?;
        Ok(rows)
    }

    /// Applies the changes in `rows`, which must reflect the current contents of `stores`.
    pub(crate) fn apply(
        &self,
        mut rows: Vec<FoundRow>,
        stores: &mut [&mut Store],
        size: &mut ChangeSize,
        returned: &mut Vec<Vec<Datum>>,
    ) -> Result<u64> {
        let Action::Change(change) = &self.action else { unreachable!("`apply` is never called for INSERT") };
        let is_replicated = matches!(change.scan.placement, Placement::Replicated);
        let count = rows.len();
        let table = stores[0].catalog().table(self.table);

        size.rows += count;
        size.bytes += rows.iter().map(FoundRow::bytes).sum::<usize>();
        self.check(*size, table)?;

        if self.returning.is_some() {
            returned.extend(rows.iter_mut().map(|row| std::mem::take(&mut row.returned)));
        }

        let is_key_column = |column: &usize| table.primary_key.iter().any(|key| key.columns.contains(column));
        // A single row whose primary key is unchanged can be updated directly by row ID.
        if let [FoundRow { partition, id: Some(id), change: RowChange { old, new: Some(new) }, .. }] =
            &rows[..]
            && !is_replicated
            && !change.assignments.iter().any(|(column, _)| is_key_column(column))
        {
            let store = &mut stores[*partition];
            let updated = if old.tail == new.tail {
                store.update_fixed(self.table, *id, &new.fixed)
            } else {
                store.update(self.table, *id, new.as_ref())
            };
            updated.map_err(|error| storage_error(error.into(), store.catalog()))?;
            return Ok(1);
        }

        let mut changes: Vec<Vec<RowChange>> = stores.iter().map(|_| Vec::new()).collect();
        for row in rows {
            changes[row.partition].push(row.change);
        }

        replicated::reclaim_for(self.table, stores, |stores| {
            for (store, changes) in stores.iter_mut().zip(&changes).filter(|(_, changes)| !changes.is_empty())
            {
                dynamic::change_rows(store, self.table, changes)
                    .map_err(|error| storage_error(error.into(), store.catalog()))?;
            }

            Ok(count as u64)
        })
    }

    /// Enforces the transaction size limits. The error suggests how to split the statement.
    #[inline]
    pub(crate) fn check(&self, size: ChangeSize, table: &TableDef) -> Result<()> {
        let ChangeSize { rows, bytes, bytes_max } = size;
        if rows <= CHANGED_ROWS_MAX && bytes <= bytes_max {
            return Ok(());
        }

        // Suggest a batch that fills half of the byte limit at the current average row size.
        let batch_size = (rows * (bytes_max / 2) / bytes.max(1)).clamp(1, CHANGED_ROWS_MAX);
        let advice = match (self.verb, &self.action) {
            (Verb::Delete, Action::Change(change)) if change.order.is_empty() => {
                format!(
                    "use a narrower WHERE clause, or add LIMIT {batch_size} and repeat until no rows are \
                     affected"
                )
            }
            (Verb::Truncate, _) => {
                format!("repeat DELETE FROM {} LIMIT {batch_size} until no rows are affected", table.name)
            }
            _ => "use WHERE to split the statement into smaller batches".to_string(),
        };

        let megabytes = bytes_max >> 20;
        let cause = if bytes_max < CHANGED_BYTES_MAX { " while memory is short" } else { "" };
        let message = format!(
            "a transaction cannot change more than {CHANGED_ROWS_MAX} rows or {megabytes} MiB{cause}; {advice}"
        );
        Err(SqlError::new(ErrorKind::Limit, message))
    }
}

impl Change {
    /// Returns whether the statement can update in place. It must find one row by primary key and assign only
    /// integer or timestamp columns outside the primary key and the partitioning column.
    pub(crate) fn sets_numbers_by_key(&self, table: &TableDef) -> bool {
        let is_number = |(column, _): &(usize, Expr)| {
            let column_type = table.columns[*column].column_type;
            (column_type.is_integer() || column_type == Type::Timestamp)
                && table.partition_column != Some(*column)
                && table.primary_key.iter().all(|key| !key.columns.contains(column))
        };

        self.scan.access.path == Path::PrimaryKey
            && self.scan.access.list.is_none()
            && matches!(self.limit, Expr::Literal(Datum::Null))
            && !self.assignments.is_empty()
            && self.assignments.iter().all(is_number)
    }

    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        let values = self.assignments.iter().map(|(_, value)| value);
        let keys = self.order.iter().map(|key| &key.expr);
        values.chain(keys).chain([&self.limit]).chain(self.scan.expressions())
    }

    /// Calls `visit` once for each target row. If it joins with several rows, the first is in the slots.
    #[inline]
    fn visit(
        &self,
        context: &mut Context<'_>,
        mut visit: impl FnMut(&mut Context<'_>, StoredRow<'_>) -> Result<Flow>,
    ) -> Result<Flow> {
        const STORED: &str = "a table scan yields stored rows";

        let Some(Joined { node, is_outer: true }) = &self.joined else {
            return self.scan.visit(context, |context, stored| {
                let stored = stored.expect(STORED);
                let Some(joined) = &self.joined else { return visit(context, stored) };

                let mut flow = Flow::Continue;
                joined.node.run(context, &mut |context| {
                    flow = visit(context, stored)?;
                    Ok(Flow::Stop)
                })?;
                Ok(flow)
            });
        };

        // A table without a primary key can have equal rows. They all match the same outer row first.
        let mut first_matches = BTreeMap::new();
        let mut outer_row = 0_u64;
        node.run(context, &mut |context| {
            outer_row += 1;
            self.scan.visit(context, |context, stored| {
                let stored = stored.expect(STORED);
                let image = [stored.row.fixed, stored.row.tail].concat();
                let bytes = size_of_val(&image) + image.len();
                context.budget.hold(bytes)?;
                if *first_matches.entry(image).or_insert(outer_row) == outer_row {
                    return visit(context, stored);
                }

                context.budget.release(bytes);
                Ok(Flow::Continue)
            })
        })
    }

    /// Computes the change for the row that is currently loaded in the slots.
    pub(crate) fn prepare_row(
        &self,
        stored: StoredRow<'_>,
        returning: Option<&Returning>,
        table: &TableDef,
        context: &mut Context<'_>,
    ) -> Result<FoundRow> {
        let bytes = stored.row.fixed.len() + stored.row.tail.len();
        context.budget.spend(bytes / crate::budget::BYTES_PER_STEP)?;

        let mut order = Vec::new();
        context.compute(self.order.iter().map(|key| &key.expr), &mut order)?;

        let new = if self.assignments.is_empty() {
            None
        } else {
            Some(updated_row(&self.assignments, &self.scan, stored.row, table, context)?)
        };
        let row = new.as_ref().map_or(stored.row, RowBuf::as_ref);
        let returned = match returning {
            Some(returning) => returning.evaluate(row, context)?,
            None => Vec::new(),
        };

        Ok(FoundRow {
            returned,
            partition: stored.partition,
            id: stored.id,
            order,
            change: RowChange { old: stored.row.to_buf(), new },
        })
    }

    /// Retains the first `count` rows in ORDER BY order.
    pub(crate) fn keep_first(&self, rows: &mut Vec<FoundRow>, count: usize) {
        if rows.len() > count {
            rows.sort_by(|left, right| sort::compare(&self.order, &left.order, &right.order));
            rows.truncate(count);
        }
    }
}

/// Returns the updated row. Integers and timestamps are patched into a copy, while other types require
/// re-encoding the row.
fn updated_row(
    assignments: &[(usize, Expr)],
    scan: &Scan,
    old: RowRef<'_>,
    table: &TableDef,
    context: &mut Context<'_>,
) -> Result<RowBuf> {
    let mut new = old.to_buf();
    let mut others = Vec::new();
    let mut copied = 0;
    for (column, value) in assignments {
        let datum = value.value(context)?;
        if !put_number(&datum, &scan.columns[*column], &mut new.fixed) {
            context.budget.hold(datum.bytes())?;
            copied += datum.bytes();
            others.push((*column, datum.to_value()));
        }
    }

    if !others.is_empty() {
        let mut values = decode_row(table, std::mem::take(&mut new).as_ref());
        for (column, value) in others {
            values[column] = value;
        }

        let encoded = encode_row(table, &values, 0, &mut new.fixed, &mut new.tail);
        encoded.map_err(|error| row_error(&error))?;
    }

    context.budget.release(copied);
    let assigned = assignments.iter().map(|(column, _)| *column);
    for column in assigned.filter(|column| table.partition_column == Some(*column)) {
        if scan.columns[column].read(old) != scan.columns[column].read(new.as_ref()) {
            let message = format!(
                "cannot update partitioning column {}.{}; delete the row and insert a new one",
                table.name, table.columns[column].name
            );
            return Err(SqlError::new(ErrorKind::Unsupported, message));
        }
    }

    Ok(new)
}

/// Writes an integer or timestamp into the fixed part of a row. Returns `false` if `datum` has another type
/// or is out of range.
#[inline]
fn put_number(datum: &Datum, column: &Load, fixed: &mut [u8]) -> bool {
    let (number, column_type) = match (datum, column.column_type) {
        (Datum::Integer(number), column_type) if column_type.is_integer() => (*number, column_type),
        (Datum::Timestamp(micros), Type::Timestamp) if column.refinement.is_none() => {
            (*micros, Type::Timestamp)
        }
        _ => return false,
    };

    let row::Slot::Fixed { offset } = column.location else { return false };
    let Some(width) = column_type.fixed_width() else { return false };
    if !column_type.can_hold(number) {
        return false;
    }

    fixed[offset as usize..][..width].copy_from_slice(&number.to_le_bytes()[..width]);
    true
}

/// Returns the partition for a new row whose partitioning column has the value `key`.
fn partition_of_row(key: &Value, table: &TableDef, column: usize, ring: &Ring) -> Result<usize> {
    let column = &table.columns[column];
    let violation = |constraint, reason: String| {
        SqlError::new(ErrorKind::Constraint(constraint), format!("{}.{}{reason}", table.name, column.name))
    };
    let key = tollgate_schema::value::convert(key, column.column_type)
        .map_err(|error| violation(Constraint::Other, format!(": {error}")))?;

    ring.partition_of_value(&key)
        .map(usize::from)
        .ok_or_else(|| violation(Constraint::NotNull, " must not be NULL".to_string()))
}

/// Converts the error of a failed write.
#[cold]
pub fn storage_error(error: DynamicError, catalog: &Catalog) -> SqlError {
    match error {
        DynamicError::Write(error) => {
            let is_duplicate = matches!(error, WriteError::Duplicate { .. });
            let constraint = if is_duplicate { Constraint::Unique } else { Constraint::Other };
            SqlError::new(ErrorKind::Constraint(constraint), error.message(catalog))
                .with_state(crate::constraints::sqlstate(error))
        }
        DynamicError::Row(error) => row_error(&error),
        other => SqlError::value(other.to_string()),
    }
}

/// Converts a row encoding error.
fn row_error(error: &RowError) -> SqlError {
    let kind = if let RowError::NotNull { .. } = error {
        ErrorKind::Constraint(Constraint::NotNull)
    } else {
        ErrorKind::Value
    };
    SqlError::new(kind, error.to_string())
}
