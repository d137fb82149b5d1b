//! Keeps the [derived tables](tollgate_schema::derived) of a catalog in step with its tables and rules.

use super::{SchemaChange, SchemaChangeError};
use crate::registry::Registry;
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tollgate_rules::{CompiledCatalog, Policies, compile::routing::wanted_tables};
use tollgate_schema::{catalog::Catalog, derived};

impl Registry {
    /// Sets whether schema changes leave out new derived tables. They must during a rolling upgrade, because
    /// an older leader would not maintain them. The setting is shared by all registries of a server.
    pub fn defer_derived_tables(&self, is_deferred: bool) {
        self.defers_derived_tables.store(is_deferred, Relaxed);
    }

    /// Returns whether a rolling upgrade is in progress, as set by [`Registry::defer_derived_tables`].
    pub(super) fn is_upgrading(&self) -> bool {
        self.defers_derived_tables.load(Relaxed)
    }

    /// Returns whether the rules need a derived table that is missing and may be created now.
    pub fn lacks_derived_tables(&self) -> bool {
        self.reconcile(self.catalog(), self.catalog(), self.policies()).tables.len()
            > self.catalog().tables.len()
    }

    /// Returns `after`, the successor of `before`, with the derived tables that its rules need.
    pub(crate) fn with_derived_tables(&self, before: &Catalog, after: CompiledCatalog) -> CompiledCatalog {
        let reconciled = self.reconcile(before, &after, &after.policies());
        if reconciled.tables == after.tables { after } else { Arc::new(reconciled).into() }
    }

    fn reconcile(&self, before: &Catalog, after: &Catalog, policies: &Policies) -> Catalog {
        let wanted = wanted_tables(policies.iter().map(Arc::as_ref));
        derived::reconcile(before, after, wanted, !self.is_upgrading())
    }
}

impl SchemaChange {
    /// Plans a change that only creates the missing derived tables, as is necessary after an upgrade.
    pub fn by_derived_tables(registry: &Registry, now_us: i64) -> Result<SchemaChange, SchemaChangeError> {
        let catalog = registry.catalog();
        SchemaChange::new(registry, catalog.clone(), (**catalog).clone(), None, now_us)
    }
}
