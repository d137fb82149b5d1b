//! Keeps the [derived tables](tollgate_schema::derived) of a catalog in step with its tables and rules.

use std::sync::Arc;
use tollgate_rules::{
    CompiledCatalog,
    compile::routing::{event_tables, wanted_tables},
};
use tollgate_schema::{catalog::Catalog, decision_tables, derived};

/// Returns `after`, the successor of `before`, with the derived and decision tables that its rules need.
pub(crate) fn with_derived_tables(before: &Catalog, after: CompiledCatalog) -> CompiledCatalog {
    let wanted = wanted_tables(after.policies().iter().map(Arc::as_ref));
    let mut reconciled = derived::reconcile(before, &after, wanted);
    decision_tables::reconcile(&mut reconciled, &event_tables(after.policies().iter().map(Arc::as_ref)));
    if reconciled.tables == after.tables { after } else { Arc::new(reconciled).into() }
}
