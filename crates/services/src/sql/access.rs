//! What a caller may do by SQL, and what the audit trail hears of it: never the text, which may have personal
//! values. It never knows how he has logged in.

use std::collections::BTreeSet;
use tollgate_node::security::{Caller, PermissionDenied};
use tollgate_registry::privileges::Permission;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    mask::Mask,
};
use tollgate_sql::{Query, Verb, Write};

pub(super) fn masks_personal(caller: &Caller) -> bool {
    !caller.rights().has(Permission::Personal)
}

pub(super) fn check_query(caller: &Caller, catalog: &Catalog, query: &Query) -> Result<(), PermissionDenied> {
    check_reads(caller, catalog, &query.tables())
}

fn check_reads(
    caller: &Caller,
    catalog: &Catalog,
    tables: &BTreeSet<TableId>,
) -> Result<(), PermissionDenied> {
    match tables.iter().find(|table| caller.rights().is_kept_from(catalog, **table)) {
        Some(table) => Err(caller.deny_reading(&catalog.table(*table).name)),
        None => Ok(()),
    }
}

pub(super) fn check_write(caller: &Caller, catalog: &Catalog, write: &Write) -> Result<(), PermissionDenied> {
    caller.require(Permission::Sql, "change rows by SQL")?;
    let tables = write.tables();
    check_reads(caller, catalog, &tables)?;
    // What he would write of a masked column is the mask, and a condition on it would choose other rows than
    // he thinks.
    let Some(table) = tables.into_iter().find(|table| Mask::of(catalog, *table).is_some()) else {
        return Ok(());
    };
    let verb = if table == write.table() { "UPDATE or DELETE in" } else { "write what is read from" };
    caller.require(
        Permission::Personal,
        format_args!("{verb} {}, which has personal columns", catalog.table(table).name),
    )
}

/// Records which personal columns he is about to see.
pub(super) fn note_reads(caller: &Caller, catalog: &Catalog, tables: BTreeSet<TableId>) {
    tables.into_iter().for_each(|table| drop(caller.mask(catalog, table)));
}

/// What the audit trail says of a transaction that updates or deletes. Programs insert all day, so that is
/// only counted.
pub(super) fn note_writes(caller: &Caller, catalog: &Catalog, writes: &[Write]) -> Option<String> {
    let mut changed = BTreeSet::new();
    for write in writes {
        let (name, mut tables) = (catalog.table(write.table()).name.as_str(), write.tables());
        if matches!(write.verb(), Verb::Insert | Verb::Upsert) {
            let verb = if write.verb() == Verb::Insert { "INSERT" } else { "UPSERT" };
            caller.note_change(format_args!("{verb} in {name}"));
        } else {
            changed.insert(name);
            tables.remove(&write.table());
        }
        note_reads(caller, catalog, tables);
    }
    (!changed.is_empty()).then(|| format!("UPDATE or DELETE in {}", Vec::from_iter(changed).join(", ")))
}
