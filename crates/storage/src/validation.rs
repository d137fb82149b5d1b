//! Enforcement of CHECK constraints and of restricted column types, such as `DATE` and `TOKEN`, and redaction
//! of the free text in system tables.
//!
//! Every new row version is validated, whichever code writes it. Replay and rollback skip validation, because
//! their rows were already accepted. Conditions are SQL, so the owner of the store supplies their compiler.

use crate::{
    CatalogChangeError, ReadSnapshot, RowCow, Store, WriteError,
    catalog_change::{RowsMigration, rows_migration},
    conversion::Conversion,
    tier::{Direction, TableReader},
};
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use tollgate_schema::{
    catalog::{Catalog, ColumnDef, TableDef, TableId, TableKind},
    redact,
    row::{RowBuf, RowRef},
};

/// The compiled constraints of one table.
pub trait RowValidator: std::fmt::Debug + Send + Sync {
    /// Returns the first violation in `row`, if any.
    fn validate(&self, row: RowRef<'_>) -> Result<(), WriteError>;
}

/// A function that compiles the constraints of a table.
pub type ValidatorCompiler = fn(&TableDef, TableId) -> Arc<dyn RowValidator>;

/// A validator that is compiled on first use.
pub(crate) type LazyValidator = OnceLock<Arc<dyn RowValidator>>;

/// The reason a row fails a CHECK constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckFailure {
    /// The condition is false.
    Violation,
    DivisionByZero,
    /// A value in the condition is invalid or out of range.
    Value,
    /// The condition needs too much time or memory.
    Limit,
}

impl CheckFailure {
    pub(crate) fn message(self, table: &TableDef, check: u16) -> String {
        let name = table.checks[usize::from(check)].name.to_ascii_lowercase();
        let table = &table.name;
        let problem = match self {
            CheckFailure::Violation => {
                return format!("a row of {table} violates check constraint \"{name}\"");
            }
            CheckFailure::DivisionByZero => "division by zero",
            CheckFailure::Value => "a value is invalid or out of range",
            CheckFailure::Limit => "it needs too much time or memory",
        };

        format!("cannot evaluate check constraint \"{name}\" for a row of {table}: {problem}")
    }
}

/// Returns whether a table has anything to validate.
pub(crate) fn has_constraints(table: &TableDef) -> bool {
    let is_restricted = |column: &ColumnDef| column.declared_type().is_restricted();
    !table.is_internal() && (!table.checks.is_empty() || table.columns.iter().any(is_restricted))
}

/// Returns whether a row that is valid in `old` could be invalid after its conversion to `new`.
pub(crate) fn needs_validation(old: &TableDef, new: &TableDef) -> bool {
    let needs_scan = |column: &ColumnDef| {
        let is_retyped = |position: usize| old.columns[position].declared_type() != column.declared_type();
        (column.declared_type().is_json() || !new.checks.is_empty())
            && old.column(&column.name).is_some_and(is_retyped)
    };

    has_constraints(new)
        && old != new
        && (new.checks.iter().any(|check| !old.checks.contains(check)) || new.columns.iter().any(needs_scan))
}

/// Returns a copy of `row` in which the tail values with these ordinals are redacted, unless it is equal.
#[inline(never)]
fn redact_values(row: RowRef<'_>, ordinals: &[usize], tail_columns: usize) -> Option<RowBuf> {
    let mut values = ordinals.iter().filter_map(|ordinal| row.tail_value(*ordinal));
    values.find_map(|value| redact::card_numbers(value).next())?;

    let mut copy = RowBuf { fixed: row.fixed.to_vec(), tail: Vec::new() };
    for ordinal in 0..tail_columns {
        let redacted =
            |value| if ordinals.contains(&ordinal) { redact::bytes(value) } else { Cow::from(value) };
        copy.push_tail(row.tail_value(ordinal).map(redacted).as_deref());
    }

    Some(copy)
}

impl Store {
    /// Returns the row to store in place of `row`, if its free text contains a card number.
    #[inline]
    pub(crate) fn redacted(&self, table: TableId, row: RowRef<'_>) -> Option<RowBuf> {
        let shape = &self.shapes[usize::from(table)];
        if shape.free_text.is_empty() || !self.is_recording {
            return None;
        }

        redact_values(row, &shape.free_text, shape.layout.tail_columns)
    }

    /// Enables validation. A store that only holds copies of accepted rows does not need it.
    pub fn enforce_constraints(&mut self, compiler: ValidatorCompiler) {
        self.validator_compiler = Some(compiler);
    }

    /// Checks a row against the constraints of its table without storing it.
    #[inline]
    pub fn validate(&self, table: TableId, row: RowRef<'_>) -> Result<(), WriteError> {
        match (&self.shapes[usize::from(table)].validator, self.validator_compiler) {
            (Some(validator), Some(compile)) if self.is_recording => {
                validator.get_or_init(|| compile(self.catalog.table(table), table)).validate(row)
            }
            _ => Ok(()),
        }
    }

    /// Checks the existing rows against the constraints that the catalog `next` adds. `prepared` has checked
    /// some tables up to a snapshot.
    pub(crate) fn validate_tables(
        &self,
        next: &Catalog,
        now_us: i64,
        prepared: &[TableValidation],
    ) -> Result<(), CatalogChangeError> {
        let Some(compiler) = self.validator_compiler else { return Ok(()) };
        let fresh = TableValidation::plan(&self.catalog, next, compiler);
        for fresh in &fresh {
            let validation = prepared.iter().find(|prepared| prepared.table == fresh.table).unwrap_or(fresh);
            validation.check(self.reader(fresh.table), [&self.catalog, next], now_us, &mut || ())?;
        }
        Ok(())
    }
}

/// The check of a table's existing rows, in memory and on disk, against its new constraints.
#[derive(Debug)]
pub(crate) struct TableValidation {
    pub(crate) table: TableId,
    validator: Arc<dyn RowValidator>,
    /// A snapshot whose rows are known to be valid.
    pub(crate) checked: Option<ReadSnapshot>,
}

impl TableValidation {
    /// Returns the checks that a change from `before` to `after` needs.
    pub(crate) fn plan(before: &Catalog, after: &Catalog, compiler: ValidatorCompiler) -> Vec<Self> {
        let tables = (0..).zip(before.tables.iter().zip(&after.tables));
        let changed = tables.filter(|(_, (old, new))| {
            matches!(old.kind, TableKind::Table(_))
                && needs_validation(old, new)
                && rows_migration(Some(old), new) != RowsMigration::Empty
        });

        changed
            .map(|(table, (_, new))| TableValidation {
                table,
                validator: compiler(new, table),
                checked: None,
            })
            .collect()
    }

    /// Checks the rows that are not in [`TableValidation::checked`], and returns their number. `now_us` is
    /// the value of new columns with `DEFAULT NOW`, and `pause` is called for each row.
    pub(crate) fn check(
        &self,
        rows: TableReader<'_>,
        [before, after]: [&Catalog; 2],
        now_us: i64,
        pause: &mut dyn FnMut(),
    ) -> Result<usize, CatalogChangeError> {
        let checked = self.checked.as_ref().map(|snapshot| snapshot.reader(self.table));
        let unchecked = match checked.filter(|checked| rows.is_same_generation(*checked)) {
            Some(checked) => {
                let differences = rows.memory_pages().differences(checked.memory_pages());
                Box::new(differences.into_iter().filter_map(|difference| difference.new).map(RowCow::Stored))
            }
            None => rows.rows(Direction::Backward),
        };

        let conversion =
            Conversion::new(self.table, before.table(self.table), after.table(self.table), now_us);
        let mut image = RowBuf::default();
        let mut count = 0;
        for row in unchecked {
            pause();
            self.validator.validate(conversion.row(row.row(), &mut image)?)?;
            count += 1;
        }
        Ok(count)
    }
}
