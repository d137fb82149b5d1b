//! CHECK constraints in schema files. Earlier versions ignored them, so a constraint that cannot be enforced
//! is skipped with a warning instead of preventing startup.

use tollgate_procedures::sql::constraints::check_error;
use tollgate_schema::{
    catalog::{Catalog, CheckDef, TableDef},
    ddl::Declarations,
};
use tollgate_storage::{CatalogChangeError, Store, WriteError};

/// Removes the constraints for which `objection` gives a reason, and returns a warning for each.
fn remove(
    tables: &mut [TableDef],
    objection: impl Fn(&TableDef, &CheckDef) -> Option<String>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for table in tables {
        for check in std::mem::take(&mut table.checks) {
            match objection(table, &check) {
                Some(reason) => warnings.push(format!(
                    "CHECK constraint {} of {} is not applied: {reason}",
                    check.name, table.name
                )),
                None => table.checks.push(check),
            }
        }
    }
    warnings
}

/// Removes the constraints whose conditions are invalid or unsupported.
pub(crate) fn remove_invalid(tables: &mut [TableDef]) -> Vec<String> {
    remove(tables, check_error)
}

/// Removes the new constraints that cannot be added yet. `last` holds the declarations of the previous start.
pub(crate) fn postpone(
    declared: &mut Catalog,
    last: &Declarations,
    stores: &[&Store],
    is_upgrading: bool,
    now_us: i64,
) -> Vec<String> {
    remove(&mut declared.tables, |table, check| {
        // An edited constraint is not new: postponing it would drop its predecessor.
        let earlier = last.get(&format!("table {}", table.name));
        if earlier.is_some_and(|text| text.contains(&format!("CONSTRAINT {} CHECK (", check.name))) {
            return None;
        }
        if is_upgrading {
            return Some("a node runs an earlier version; restart the leader after the upgrade".to_owned());
        }
        let id = stores[0].catalog().find(&table.name)?;
        let candidate = TableDef { checks: vec![check.clone()], ..table.clone() };
        let is_violated = stores.iter().any(|store| {
            let outcome = store.validate_table(id, &candidate, now_us);
            matches!(outcome, Err(CatalogChangeError::Write(WriteError::Check { .. })))
        });
        is_violated.then(|| "existing rows violate it; correct them and restart the server".to_owned())
    })
}
