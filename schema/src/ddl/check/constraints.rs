//! Names and validates constraints, and evaluates `IF [NOT] EXISTS`. The SQL planner validates the conditions
//! of CHECK constraints.

use super::{
    super::{
        DdlError, DdlErrorKind, Position, Result,
        statement::{Check, ObjectKind, Precondition},
    },
    table::index_names,
};
use crate::catalog::{Catalog, CheckDef, TableDef};

/// The maximum number of CHECK constraints on a table.
const CHECKS_MAX: usize = 2048;

fn has_constraint(table: &TableDef, name: &str) -> bool {
    table.primary_key.iter().chain(&table.uniques).any(|key| key.name == name)
        || table.checks.binary_search_by(|check| check.name.as_str().cmp(name)).is_ok()
}

/// Generates a constraint name as PostgreSQL does: `table_columns_suffix`, numbered if that is taken.
pub(super) fn generated_name(table: &TableDef, columns: &[usize], suffix: &str) -> String {
    let columns = columns.iter().map(|column| table.columns[*column].name.as_str());
    let prefix = [table.name.as_str()].into_iter().chain(columns).collect::<Vec<_>>().join("_");
    let mut name = format!("{prefix:.100}_{suffix}");
    let mut number = 0;

    while has_constraint(table, &name) {
        // Skip ahead after a few attempts, so that naming many constraints does not take quadratic time.
        if number >= 16 {
            number = table.checks.len().max(number);
        }
        number += 1;
        name = format!("{prefix:.100}_{suffix}{number}");
    }

    name
}

pub(super) fn add_checks(table: &mut TableDef, checks: &[Check]) -> Result<()> {
    if let Some(check) = checks.get(CHECKS_MAX) {
        return Err(DdlError::at(check.at, format!("too many CHECK constraints: more than {CHECKS_MAX}")));
    }

    for check in checks {
        let mut definition = CheckDef { name: String::new(), sql: check.sql.clone() };
        definition.name = match &check.name {
            Some(name) if !has_constraint(table, &name.text) => name.text.clone(),
            Some(name) => return Err(duplicate(table, &name.text, name.at)),
            None => match definition.columns(table)[..] {
                [column] => generated_name(table, &[column], "CHECK"),
                _ => generated_name(table, &[], "CHECK"),
            },
        };

        let position = table.checks.partition_point(|other| other.name < definition.name);
        table.checks.insert(position, definition);
    }

    Ok(())
}

pub(super) fn duplicate(table: &TableDef, name: &str, at: Position) -> DdlError {
    DdlErrorKind::DuplicateObject.at(at, format!("constraint {name} of {} already exists", table.name))
}

/// Rejects JSON columns in a key or an index, because equal values can have different text.
pub(super) fn check_key_types(table: &TableDef, columns: &[usize], at: Position) -> Result<()> {
    let mut definitions = columns.iter().map(|column| &table.columns[*column]);
    let Some(column) = definitions.find(|column| column.declared_type().is_json()) else { return Ok(()) };

    let problem = format!("a key or index on the JSON column {} is not supported", column.name);
    Err(DdlErrorKind::Unsupported.at(at, problem + "; store the field in a column of its own"))
}

impl Precondition {
    /// Returns whether the statement must be applied. It is, and then fails, if its table is missing.
    pub(in super::super) fn holds(&self, catalog: &Catalog) -> bool {
        let name = &self.name.text;
        let table = |name: &str| catalog.find(name).map(|id| catalog.table(id));
        let exists = match &self.kind {
            ObjectKind::Relation => Some(table(name).is_some() || catalog.query_view(name).is_some()),
            ObjectKind::Index => Some(catalog.tables.iter().flat_map(index_names).any(|index| index == name)),
            ObjectKind::Column(owner) => table(&owner.text).map(|table| table.column(name).is_some()),
            ObjectKind::Constraint(owner) => table(&owner.text).map(|table| has_constraint(table, name)),
        };

        exists.is_none_or(|exists| exists == self.must_exist)
    }
}
