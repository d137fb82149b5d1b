//! Compiles the SQL and PL/pgSQL procedures of a catalog, and links them to the policies that they call.

use super::{Origin, Registry, RegistryError};
use rustc_hash::FxHashMap;
use std::sync::Arc;
use tollgate_procedures::{Procedure, sql};
use tollgate_rules::{CompiledCatalog, formats::tokens::TokenKey, runtime::callee};
use tollgate_schema::catalog::{Catalog, ProcedureDecl, TableId};

impl Registry {
    /// Sets the key that tokenizes the arguments of a policy call in a procedure, unless one is already set.
    /// Registries derived from this one share the key.
    pub fn set_token_key(&self, key: &TokenKey) {
        self.token_key.get_or_init(|| key.clone());
        self.share_key_id();
    }

    /// Returns the key from [`Registry::set_token_key`].
    pub fn token_key(&self) -> Option<&TokenKey> {
        self.token_key.get()
    }

    /// Makes the entities of the policies reject the tokens of other databases.
    pub(super) fn share_key_id(&self) {
        let Some(id) = self.token_key.get().and_then(TokenKey::required_id) else { return };
        for entity in self.policies.iter().flat_map(|policy| &policy.sources.entities) {
            entity.key_id.get_or_init(|| id);
        }
    }

    /// Returns an error message for each procedure that cannot be planned, in catalog order.
    pub fn planning_errors(&self) -> Vec<String> {
        let in_sql = self.catalog.procedures.iter().filter(|declared| declared.sql.is_some());
        in_sql.filter_map(|declared| self.unavailable_reason(&declared.name)).collect()
    }

    /// Plans the catalog's SQL procedures and records any errors. A compiled procedure with the same name
    /// takes precedence.
    pub(super) fn plan_sql(&mut self, is_taken: impl Fn(&Registry, &str) -> bool) -> Vec<Arc<Procedure>> {
        let mut procedures = Vec::new();
        let mut errors = FxHashMap::default();
        let policies = self.callable_policies();
        let resolver = &|name: &str| callee::resolve(&policies, &self.token_key, name);

        for declared in self.catalog.procedures.iter().filter(|declared| !is_taken(self, &declared.name)) {
            // The declaration in a schema file has the positions for error messages.
            let mut in_files = self.declared.procedures.iter().filter(|source| source.name == declared.name);
            let source = in_files.find(|source| source.plpgsql == declared.plpgsql).unwrap_or(declared);
            let declared = &ProcedureDecl { plpgsql: source.plpgsql.clone(), ..declared.clone() };
            match sql::procedure(declared, &self.catalog, resolver) {
                Some(Ok(procedure)) => procedures.push(Arc::new(procedure)),
                Some(Err(error)) => {
                    errors.insert(declared.name.clone(), error.to_string());
                }
                None => {}
            }
        }

        self.sql_errors = errors;
        procedures
    }

    /// Returns the columns in which the procedures of `catalog` store personal values unmasked.
    pub(crate) fn unmasked_columns(&self, catalog: &CompiledCatalog) -> Vec<(TableId, usize)> {
        let policies = catalog.policies();
        let resolver = &|name: &str| callee::resolve(&policies, &self.token_key, name);
        let plan = |declared| sql::procedure(declared, catalog, resolver)?.ok();
        let locate = |name: String| {
            let (table, column) = name.split_once('.')?;
            let id = catalog.find(table)?;
            Some((id, catalog.table(id).column(column)?))
        };

        let procedures = catalog.procedures.iter().filter_map(plan);
        procedures.flat_map(|procedure| procedure.unmasked_columns).filter_map(locate).collect()
    }

    /// Checks that a requested schema change does not break procedures or views. Breakage caused by
    /// schema files is reported by [`Registry::warnings`] instead, so that the server can still start.
    pub(crate) fn check_sql(&self, before: &Catalog, after: &CompiledCatalog) -> Result<(), RegistryError> {
        let is_new = |declared: &&ProcedureDecl| {
            declared.sql.is_some() && before.procedures.iter().all(|existing| existing.name != declared.name)
        };
        let is_taken = |declared: &&ProcedureDecl| {
            self.find(&declared.name).is_some_and(|id| self.get(id).origin != Origin::Sql)
        };
        if let Some(declared) = after.procedures.iter().filter(is_new).find(is_taken) {
            return Err(RegistryError::DuplicateProcedure(declared.name.clone()));
        }

        let old_policies = self.decision_policies();
        let new_policies = after.policies();
        self.check_calls(&new_policies)?;

        let resolve_old = |name: &str| callee::resolve(&old_policies, &self.token_key, name);
        let resolve_new = |name: &str| callee::resolve(&new_policies, &self.token_key, name);

        match sql::broken_by_change(before, after, [&resolve_old, &resolve_new]) {
            Some(reason) => Err(RegistryError::Sql(reason)),
            None => Ok(()),
        }
    }
}
