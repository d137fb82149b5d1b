//! Enforcement of CHECK constraints and of restricted column types, such as `DATE` and `TOKEN`, and redaction
//! of the free text in system tables.
//!
//! Every new row version is validated, whichever code writes it. Replay and rollback skip validation, because
//! their rows were already accepted. Conditions are SQL, so the owner of the store supplies their compiler.

use crate::{
    CatalogChangeError, Store, WriteError,
    catalog_change::{RowsMigration, rows_migration},
    conversion::{Conversion, Part},
    tier::{Direction, TableReader},
};
use std::{
    borrow::Cow,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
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
    // A rewrite finds NULLs by itself.
    let adds_not_null = rows_migration(Some(old), new) == RowsMigration::Keep
        && old.columns.iter().zip(&new.columns).any(|(old, new)| old.nullable && !new.nullable);
    adds_not_null || needs_validator(old, new)
}

fn needs_validator(old: &TableDef, new: &TableDef) -> bool {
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

    /// Checks a row against the constraints that are being added. A violation fails the catalog change, not
    /// the write.
    #[cold]
    pub(crate) fn validate_pending(&mut self, table: TableId, row: RowRef<'_>) {
        self.pending_validations.retain(|pending| pending.strong_count() > 0);

        for pending in self.pending_validations.iter().filter_map(|pending| pending.upgrade()) {
            if pending.table == table && pending.failure.get().is_none() {
                let _ = pending.check(&pending.conversion(), row, &mut RowBuf::default());
            }
        }
    }

    /// Checks the existing rows against the constraints that the catalog `next` adds. Reads no rows of a
    /// table whose validation in `prepared` is complete.
    pub(crate) fn validate_tables(
        &self,
        next: &Arc<Catalog>,
        now_us: i64,
        prepared: &[Arc<TableValidation>],
    ) -> Result<(), CatalogChangeError> {
        for table in TableValidation::tables(&self.catalog, next) {
            let has_seen_all_writes = |validation| {
                self.pending_validations.iter().any(|pending| pending.as_ptr() == Arc::as_ptr(validation))
            };
            let validation = match prepared.iter().find(|validation| validation.table == table) {
                Some(validation) if has_seen_all_writes(validation) => validation.clone(),
                _ => TableValidation::new(table, [&self.catalog, next], now_us, self.validator_compiler),
            };

            validation.scan_once(self.reader(table), &mut || ())?;
        }
        Ok(())
    }
}

/// The check of a table's rows, in memory and on disk, against its new constraints.
///
/// The store checks each row that is written, and a single scan checks the older rows. Neither depends on
/// where a row is stored, so a flush causes no further work.
#[derive(Debug)]
pub(crate) struct TableValidation {
    pub(crate) table: TableId,
    before: Arc<Catalog>,
    after: Arc<Catalog>,
    /// The conversion to the new columns, which enforces NOT NULL.
    parts: Vec<Part>,
    validator: Option<Arc<dyn RowValidator>>,
    is_scanned: AtomicBool,
    /// The first violation.
    failure: OnceLock<CatalogChangeError>,
}

impl TableValidation {
    /// Returns the tables that a change from `before` to `after` must validate.
    pub(crate) fn tables(before: &Catalog, after: &Catalog) -> impl Iterator<Item = TableId> {
        let tables = (0..).zip(before.tables.iter().zip(&after.tables));
        let changed = tables.filter(|(_, (old, new))| {
            matches!(old.kind, TableKind::Table(_))
                && needs_validation(old, new)
                && rows_migration(Some(old), new) != RowsMigration::Empty
        });

        changed.map(|(table, _)| table)
    }

    /// Plans a validation. `now_us` is the value of new columns with `DEFAULT NOW`.
    pub(crate) fn new(
        table: TableId,
        [before, after]: [&Arc<Catalog>; 2],
        now_us: i64,
        compiler: Option<ValidatorCompiler>,
    ) -> Arc<TableValidation> {
        let old = before.table(table);
        let new = after.table(table);

        Arc::new(TableValidation {
            table,
            before: before.clone(),
            after: after.clone(),
            parts: Conversion::new(table, old, new, now_us).parts,
            validator: compiler.filter(|_| needs_validator(old, new)).map(|compile| compile(new, table)),
            is_scanned: AtomicBool::new(false),
            failure: OnceLock::new(),
        })
    }

    /// Checks all rows, unless an earlier call has done so. `pause` is called for each row.
    ///
    /// # Errors
    ///
    /// Fails if a scanned row or a written row violates the constraints.
    pub(crate) fn scan_once(
        &self,
        rows: TableReader<'_>,
        pause: &mut dyn FnMut(),
    ) -> Result<(), CatalogChangeError> {
        if !self.is_scanned.load(Relaxed) {
            let conversion = self.conversion();
            let mut image = RowBuf::default();
            for row in rows.rows(Direction::Backward) {
                pause();
                self.check(&conversion, row.row(), &mut image)?;
            }
            self.is_scanned.store(true, Relaxed);
        }

        self.outcome()
    }

    fn conversion(&self) -> Conversion<'_> {
        let table = self.table;
        Conversion::from_parts(table, self.before.table(table), self.after.table(table), self.parts.clone())
    }

    /// Checks a row, and returns the first violation by any row.
    fn check(
        &self,
        conversion: &Conversion<'_>,
        row: RowRef<'_>,
        image: &mut RowBuf,
    ) -> Result<(), CatalogChangeError> {
        let validate =
            |row| Ok(self.validator.as_ref().map_or(Ok(()), |validator| validator.validate(row))?);
        if let Err(error) = conversion.row(row, image).and_then(validate) {
            self.failure.get_or_init(|| error);
        }

        self.outcome()
    }

    fn outcome(&self) -> Result<(), CatalogChangeError> {
        self.failure.get().copied().map_or(Ok(()), Err)
    }
}
