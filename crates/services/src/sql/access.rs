//! Authorization and audit logging of SQL statements. The statement text is never logged, because it may
//! contain personal data.

use std::collections::BTreeSet;
use tollgate_casework::system_views;
use tollgate_node::security::{Caller, PermissionDenied};
use tollgate_registry::privileges::Permission;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    mask::Mask,
};
use tollgate_sql::{BoundStatement, Query, Statement, Verb, Write, system_view::ViewDefinition};

pub(super) fn masks_personal(caller: &Caller) -> bool {
    !caller.privileges().has(Permission::Personal)
}

pub(super) fn check_query(caller: &Caller, catalog: &Catalog, query: &Query) -> Result<(), PermissionDenied> {
    let tables = query.tables();
    for table in tables.iter().map(|id| catalog.table(*id)).filter(|table| table.is_internal()) {
        caller.require(view_permission(&table.name), "read this system view")?;
    }
    check_reads(caller, catalog, &tables)
}

/// Returns the system views that the caller may read.
pub fn readable_views(caller: &Caller) -> impl Iterator<Item = &'static ViewDefinition> {
    system_views::definitions().filter(|view| {
        caller.privileges().has(Permission::SqlRead) && caller.privileges().has(view_permission(view.table))
    })
}

/// Returns the permission that the system views over a table require in addition to `SQLREAD`.
fn view_permission(table: &str) -> Permission {
    match table {
        "TOLLGATE_REVIEWS" | "TOLLGATE_CASES" => Permission::Review,
        _ => Permission::Decisions,
    }
}

fn check_reads(
    caller: &Caller,
    catalog: &Catalog,
    tables: &BTreeSet<TableId>,
) -> Result<(), PermissionDenied> {
    match tables.iter().find(|table| caller.privileges().is_denied_by_allow_clause(catalog, **table)) {
        Some(table) => Err(caller.deny_reading(&catalog.table(*table).name)),
        None => Ok(()),
    }
}

pub(super) fn check_transaction(
    caller: &Caller,
    catalog: &Catalog,
    statements: &[BoundStatement],
) -> Result<(), PermissionDenied> {
    statements.iter().try_for_each(|statement| match &**statement {
        Statement::Query(query) => check_query(caller, catalog, query),
        Statement::Write(write) => check_write(caller, catalog, write),
    })
}

fn check_write(caller: &Caller, catalog: &Catalog, write: &Write) -> Result<(), PermissionDenied> {
    caller.require(Permission::Sql, "modify rows with SQL")?;
    let tables = write.tables();
    check_reads(caller, catalog, &tables)?;
    if write.columns().is_some() {
        check_reads(caller, catalog, &BTreeSet::from([write.table()]))?;
    }

    // Writes that involve personal columns require PERSONAL. If they ran on masked data instead, they would
    // store masked values, and their conditions would match unexpected rows.
    let Some(table) = tables.into_iter().find(|table| Mask::for_table(catalog, *table).is_some()) else {
        return Ok(());
    };

    let verb = if table == write.table() { "UPDATE or DELETE in" } else { "copy data from" };
    caller.require(
        Permission::Personal,
        format_args!("{verb} {}, which has personal columns", catalog.table(table).name),
    )
}

/// Audits a transaction's reads and inserts, and returns the audit subject for its updates and deletes, if
/// any. Inserts are too frequent to log individually, so the audit log only counts them. A trial run only
/// reads.
pub(super) fn audit_writes(
    caller: &Caller,
    catalog: &Catalog,
    statements: &[BoundStatement],
    is_trial: bool,
) -> Option<String> {
    let mut changed = BTreeSet::new();
    for statement in statements {
        caller.audit_reads(&statement.personal_reads(catalog));
        let Some(write) = statement.as_write() else { continue };

        let name = catalog.table(write.table()).name.as_str();
        match write.verb() {
            _ if is_trial => {}
            _ if write.is_upsert() => caller.audit_write(format_args!("UPSERT in {name}")),
            Verb::Insert => caller.audit_write(format_args!("INSERT in {name}")),
            _ => {
                changed.insert(name);
            }
        }
    }

    (!changed.is_empty()).then(|| format!("UPDATE or DELETE in {}", Vec::from_iter(changed).join(", ")))
}
