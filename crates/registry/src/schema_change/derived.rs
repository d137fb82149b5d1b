//! Keeps the token columns and [derived tables](tollgate_schema::derived) in step with a catalog's rules.

use super::SchemaChangeError;
use std::sync::Arc;
use tollgate_rules::{
    CompiledCatalog,
    compile::routing::{event_tables, wanted_tables},
    formats::tokens,
};
use tollgate_schema::{catalog::Catalog, decision_tables, derived};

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

/// Returns `after`, the successor of `before`, with the derived and decision tables that its rules need.
pub(crate) fn with_derived_tables(before: &Catalog, after: CompiledCatalog) -> CompiledCatalog {
    let wanted = wanted_tables(after.policies().iter().map(Arc::as_ref));
    let mut reconciled = derived::reconcile(before, &after, wanted);
    decision_tables::reconcile(&mut reconciled, &event_tables(after.policies().iter().map(Arc::as_ref)));
    if reconciled.tables == after.tables { after } else { Arc::new(reconciled).into() }
}
