//! Evaluates CHECK constraints and restricted column types for the store, which enforces them on every write.

use crate::{
    Environment, ErrorKind, Partitions, PlanBudget, SqlError, SqlType, Usage,
    budget::{STEPS_PER_ROW, meter},
    error::Result,
    execute::Context,
    planner::{CheckPlan, plan_check},
    postgres,
};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, CheckDef, TableDef, TableId},
    record::value_at,
    refinement::DeclaredType,
    row::{RowRef, Slot},
    token::{TOKEN, is_stored_token},
    value::Value,
};
use tollgate_storage::{CatalogChangeError, CheckFailure, RowValidator, WriteError};

/// The work that the CHECK constraints of a table may do for one row, plus [`STEPS_PER_BYTE`] for its size.
/// The work also counts toward the limits of the transaction, through the thread's [`meter`].
const STEPS_MAX: usize = 1 << 22;
const STEPS_PER_BYTE: usize = 64;
const MEMORY_BYTES_MAX: usize = 32 << 20;

/// Stack space guaranteed for evaluating a condition.
const STACK_BYTES: usize = 1 << 20;

#[derive(Debug)]
struct Validator {
    table: TableId,
    /// The position, location and type of each column with a restricted type.
    columns: Vec<(u16, Slot, DeclaredType)>,
    checks: Vec<Result<CheckPlan>>,
}

/// Compiles the constraints of a table, for [`tollgate_storage::Store::enforce_constraints`]. A constraint
/// that cannot be planned rejects every row.
pub fn compile(definition: &TableDef, table: TableId) -> Arc<dyn RowValidator> {
    let columns = (0..).zip(&definition.layout.slots).zip(&definition.columns);
    let columns = columns.map(|((position, slot), column)| (position, *slot, column.declared_type()));
    let plan = |check: &CheckDef| plan_check(definition, &check.sql, &PlanBudget::default());

    Arc::new(Validator {
        table,
        columns: columns.filter(|(.., declared)| declared.is_restricted()).collect(),
        checks: definition.checks.iter().map(plan).collect(),
    })
}

/// Describes the first invalid CHECK constraint or default in the tables that a schema change modifies.
pub fn broken_by_change(before: &Catalog, after: &Catalog) -> Option<SqlError> {
    let budget = PlanBudget::default();
    let mut changed = after.tables.iter().enumerate().filter(|(id, new)| before.tables.get(*id) != Some(new));
    changed.find_map(|(_, table)| {
        if let Some(column) =
            table.columns.iter().find(|column| !is_valid(&column.default, column.declared_type()))
        {
            let table = &table.name;
            let name = &column.name;
            let wanted = column.declared_type();
            return Some(SqlError::value(format!("the DEFAULT of {table}.{name} requires a valid {wanted}")));
        }

        table.checks.iter().find_map(|check| {
            let error = plan_check(table, &check.sql, &budget).err()?;
            let error =
                error.within(format_args!("constraint {} of {} would be invalid", check.name, table.name));
            Some(SqlError { position: None, ..error })
        })
    })
}

fn is_valid(value: &Value, declared: DeclaredType) -> bool {
    match value {
        Value::Varchar(text) if declared.is_json() => {
            postgres::input(text, SqlType::from(declared), &crate::postgres::UTC).is_ok()
        }
        Value::Float(number) if number.is_nan() => true,
        _ => declared.refinement.is_none_or(|refinement| refinement.round(value).as_ref() == Some(value)),
    }
}

impl RowValidator for Validator {
    fn validate(&self, row: RowRef<'_>) -> std::result::Result<(), WriteError> {
        let table = self.table;
        for &(column, slot, declared) in &self.columns {
            let is_valid = match slot {
                // Decisions write tokens, so avoid copying them.
                Slot::Tail { ordinal } if declared == TOKEN => {
                    row.tail_value(ordinal as usize).is_none_or(is_stored_token)
                }
                _ => is_valid(&value_at(row, slot, declared.storage), declared),
            };
            if !is_valid {
                return Err(WriteError::InvalidValue { table, column });
            }
        }

        let mut steps_left = STEPS_MAX + STEPS_PER_BYTE * row.tail.len();
        for (check, plan) in (0..).zip(&self.checks) {
            let plan = plan.as_ref().map_err(|error| error.kind);
            let outcome = plan.and_then(|plan| truth(plan, row, &mut steps_left).map_err(|error| error.kind));
            let failure = match outcome {
                Ok(Some(true) | None) => continue,
                Ok(Some(false)) => CheckFailure::Violation,
                Err(ErrorKind::DivisionByZero) => CheckFailure::DivisionByZero,
                Err(ErrorKind::Limit) => CheckFailure::Limit,
                Err(_) => CheckFailure::Value,
            };
            return Err(WriteError::Check { table, check, failure });
        }

        Ok(())
    }
}

fn truth(plan: &CheckPlan, row: RowRef<'_>, steps_left: &mut usize) -> Result<Option<bool>> {
    let mut watch = |usage: Usage| {
        meter::charge(usage.rows * STEPS_PER_ROW);
        let left = steps_left.checked_sub(usage.rows * STEPS_PER_ROW);
        *steps_left =
            left.ok_or_else(|| SqlError::new(ErrorKind::Limit, "the constraint is too expensive"))?;
        Ok(())
    };

    let mut environment = Environment {
        parameters: &[],
        now_us: 0,
        random: Default::default(),
        clock: None,
        ring: None,
        memory_bytes: MEMORY_BYTES_MAX,
        watch: &mut watch,
    };

    let mut context = Context::new(plan.frame, Partitions::Snapshots(&[]), &mut environment);
    for load in plan.loads.iter() {
        context.slots[load.slot] = load.read(row);
    }

    let truth = stacker::maybe_grow(STACK_BYTES, 8 * STACK_BYTES, || plan.condition.truth(&mut context))?;
    context.budget.finish().map(|()| truth)
}

/// Converts the error for existing rows that do not fit the new `catalog`.
pub fn existing_rows_error(error: CatalogChangeError, catalog: &Catalog) -> SqlError {
    let is_nullable = |table, column: u16| catalog.table(table).columns[usize::from(column)].nullable;
    let state = match error {
        CatalogChangeError::Value { table, column } if is_nullable(table, column) => "22000",
        CatalogChangeError::Value { .. } | CatalogChangeError::NoDefault { .. } => "23502",
        CatalogChangeError::Stream { .. } | CatalogChangeError::Partitioning { .. } => "42P17",
        CatalogChangeError::Write(error) => sqlstate(error),
    };

    SqlError::coded(state, error.message(catalog))
}

/// Returns the SQLSTATE of a rejected write.
pub fn sqlstate(error: WriteError) -> &'static str {
    match error {
        WriteError::Duplicate { .. } => "23505",
        WriteError::NotNull { .. } => "23502",
        WriteError::Check { failure: CheckFailure::Violation, .. } => "23514",
        WriteError::Check { failure: CheckFailure::DivisionByZero, .. } => "22012",
        WriteError::Check { failure: CheckFailure::Limit, .. } => "54000",
        WriteError::Check { failure: CheckFailure::Value, .. } | WriteError::InvalidValue { .. } => "22000",
        _ => "23000",
    }
}
