//! Keeps the token columns, the personal columns and [derived tables](tollgate_schema::derived) in step with
//! a catalog's rules.

use super::SchemaChangeError;
use crate::Registry;
use std::sync::Arc;
use tollgate_rules::{
    CompiledCatalog,
    compile::routing::{event_tables, wanted_tables},
    formats::tokens,
    masking,
};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    decision_tables, derived,
};

/// Returns `after`, the successor of `before`, with the type `TOKEN` for the columns that policies tokenize.
///
/// # Errors
///
/// Fails if a column cannot have the type, or would lose it.
pub(super) fn with_token_columns(
    before: &Catalog,
    mut after: CompiledCatalog,
) -> Result<CompiledCatalog, SchemaChangeError> {
    // A new token column affects the other policies on its table, which can copy it to further columns.
    loop {
        let policies = Vec::from_iter(after.policies().iter().cloned());
        let unmarked = tokens::unmarked_columns(&policies, &after);
        if unmarked.is_empty() {
            break;
        }

        after = Arc::new(after.with_token_columns(&unmarked)?).into();
    }

    for (id, position) in before.token_columns() {
        let old = before.table(id);
        let name = &old.columns[position].name;
        if let Some(new) = after.tables.get(usize::from(id))
            && new.name == old.name
            && !old.is_internal()
            && !old.is_view()
            && new.column(name).is_some_and(|position| !new.columns[position].is_token())
        {
            return Err(SchemaChangeError::Declaration(format!(
                "{}.{name} holds tokens, so its type cannot change; declare it TOKEN, or use another column",
                old.name
            )));
        }
    }

    Ok(after)
}

/// Returns the columns in which policies store personal data, although they are not `PERSONAL`.
///
/// At startup, `procedures` adds the columns in which procedures do so. DDL fails instead, but a server must
/// start with its stored procedures and schema files.
pub(super) fn unmarked_personal_columns(
    catalog: &CompiledCatalog,
    procedures: Option<&Registry>,
) -> Vec<(TableId, usize)> {
    let mut columns = masking::unmarked_columns(&Vec::from_iter(catalog.policies().iter().cloned()), catalog);
    columns.extend(procedures.into_iter().flat_map(|registry| registry.unmasked_columns(catalog)));
    columns
}

/// Returns `after` with the attribute `PERSONAL` for its [`unmarked_personal_columns`].
pub(super) fn with_personal_columns(
    mut after: CompiledCatalog,
    procedures: Option<&Registry>,
) -> CompiledCatalog {
    // Other policies can read a new personal column, and copy it to further columns.
    while let unmarked @ [_, ..] = &unmarked_personal_columns(&after, procedures)[..] {
        let marked = CompiledCatalog::from(Arc::new(after.with_personal_columns(unmarked)));

        // A deployed pack must keep compiling. The copy is then reported as a mistake instead.
        if marked.policies().iter().count() < after.policies().iter().count() {
            break;
        }
        after = marked;
    }

    after
}

/// Rejects a statement that removes `PERSONAL` from a column into which a policy still copies personal data.
/// `requested` is the result of the statement, and `after` that of [`with_personal_columns`].
pub(super) fn check_unmasking(
    before: &Catalog,
    requested: &Catalog,
    after: &Catalog,
) -> Result<(), SchemaChangeError> {
    let is_personal = |table: &TableDef, name: &str| Some(table.columns[table.column(name)?].personal);
    for ((old, wanted), new) in before.tables.iter().zip(&requested.tables).zip(&after.tables) {
        for name in old.columns.iter().filter(|column| column.personal).map(|column| &column.name) {
            if is_personal(wanted, name) == Some(false) && is_personal(new, name) == Some(true) {
                return Err(SchemaChangeError::Declaration(format!(
                    "{}.{name} must stay PERSONAL, because a policy stores personal data in it; change the \
                     policy or the source column first",
                    old.name
                )));
            }
        }
    }

    Ok(())
}

/// Returns `after`, the successor of `before`, with the derived and decision tables that its rules need.
pub(crate) fn with_derived_tables(before: &Catalog, after: CompiledCatalog) -> CompiledCatalog {
    let wanted = wanted_tables(after.policies().iter().map(Arc::as_ref));
    let mut reconciled = derived::reconcile(before, &after, wanted);
    decision_tables::reconcile(&mut reconciled, &event_tables(after.policies().iter().map(Arc::as_ref)));
    if reconciled.tables == after.tables { after } else { Arc::new(reconciled).into() }
}
