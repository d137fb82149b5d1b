//! Keeps the [derived tables](tollgate_schema::derived) of a catalog in step with its tables and rules.

use std::sync::Arc;
use tollgate_rules::{CompiledCatalog, compile::routing::wanted_tables};
use tollgate_schema::{catalog::Catalog, derived};

/// Returns `after`, the successor of `before`, with the derived tables that its rules need.
pub(crate) fn with_derived_tables(before: &Catalog, after: CompiledCatalog) -> CompiledCatalog {
    let wanted = wanted_tables(after.policies().iter().map(Arc::as_ref));
    let reconciled = derived::reconcile(before, &after, wanted);
    if reconciled.tables == after.tables { after } else { Arc::new(reconciled).into() }
}
