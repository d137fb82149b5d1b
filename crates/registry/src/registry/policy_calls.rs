//! Links compiled procedures to the policies that they call, and keeps deployments from breaking the calls.

use super::{Registry, RegistryError};
use std::sync::Arc;
use tollgate_procedures::{Kind, Procedure, callee::CalledPolicy};
use tollgate_rules::{
    CompiledCatalog, Policies, Policy, deploy::change_warnings::moved_field, runtime::callee,
};
use tollgate_schema::catalog::Catalog;

impl Registry {
    /// Returns the policies that a procedure can call, whether or not the registry is bound to a catalog.
    pub(super) fn callable_policies(&self) -> Policies {
        self.policies.iter().chain(self.decision_policies().iter()).cloned().collect()
    }

    /// Returns the deployed policies whose events a call of the named procedure can decide.
    pub fn policies_called_by(&self, procedure: &str) -> Vec<&Arc<Policy>> {
        let Some(registered) = self.find(procedure).map(|id| self.get(id)) else { return Vec::new() };
        let names = registered.procedure.policies.iter().chain(&registered.procedure.linked_policies);
        let called = names.filter_map(|name| callee::find(self.policies(), name).ok());
        called.chain(&registered.policy).collect()
    }

    /// Returns the policies that a compiled procedure calls and, if there is exactly one, its rule names.
    pub(super) fn link(&self, procedure: &Procedure) -> (Vec<CalledPolicy>, Option<Vec<String>>) {
        if procedure.policies.is_empty() {
            return (Vec::new(), None);
        }

        let policies = self.callable_policies();
        let callees = procedure.policies.iter().map(|name| CalledPolicy {
            name: name.clone(),
            callee: callee::resolve(&policies, &self.token_key, name).ok(),
        });

        let only = match &procedure.policies[..] {
            [name] => callee::find(&policies, name).ok(),
            _ => None,
        };
        let rules = only.map(|policy| policy.logic.rules.iter().map(|rule| rule.name.clone()).collect());
        (callees.collect(), rules)
    }

    /// Returns each compiled procedure with each policy that it calls.
    fn calls(&self) -> impl Iterator<Item = (&Procedure, &String)> {
        let procedures = self.named().map(|registered| &*registered.procedure);
        procedures.flat_map(|procedure| procedure.policies.iter().map(move |name| (procedure, name)))
    }

    /// Rejects a change to the policies `after` if it would make a working call fail.
    pub(super) fn check_calls(&self, after: &Policies) -> Result<(), RegistryError> {
        let before = self.callable_policies();
        for (procedure, name) in self.calls() {
            let old = callee::find(&before, name).ok().filter(|old| obstacle(procedure, old).is_none());
            let reason = match (old, callee::find(after, name).ok()) {
                (None, None) => None,
                (Some(_), None) => Some("must stay deployed under that name".to_string()),
                (Some(old), Some(new)) if old.event.table_name != new.event.table_name => {
                    Some(format!("must keep its event table {}", old.event.table_name))
                }
                (Some(_), Some(new)) => obstacle(procedure, new),
                // A deployment that is already broken must not block unrelated changes.
                (None, Some(_)) if callee::find(&before, name).is_ok() => None,
                (None, Some(new)) => obstacle(procedure, new),
            };

            if let Some(reason) = reason {
                let procedure = procedure.name.clone();
                return Err(RegistryError::PolicyCall { procedure, policy: name.clone(), reason });
            }
        }

        Ok(())
    }

    /// Rejects a change after which an unchanged PL/pgSQL procedure would pass its arguments to other fields.
    pub(crate) fn check_positional_calls(
        &self,
        before: &Arc<Catalog>,
        old_policies: &Policies,
        after: &CompiledCatalog,
    ) -> Result<(), RegistryError> {
        let new_policies = after.policies();
        let moved = |name: &str, count| {
            moved_field(
                callee::find(old_policies, name).ok()?,
                callee::find(&new_policies, name).ok()?,
                count,
            )
        };
        if old_policies.iter().all(|policy| moved(&policy.id.full_name, usize::MAX).is_none()) {
            return Ok(());
        }

        // At startup, this registry does not have the stored procedures yet.
        let stored = self.bind(before.clone());
        let unchanged = before.procedures.iter().filter(|old| {
            after.procedures.iter().any(|new| new.name == old.name && new.plpgsql == old.plpgsql)
        });

        for id in unchanged.filter_map(|declared| stored.find(&declared.name)) {
            let procedure = &stored.get(id).procedure;
            for (policy, count) in &procedure.positional_arguments {
                let Some((was, now)) = moved(policy, *count) else { continue };
                let reason = format!(
                    "would receive the positional argument for {was} as {now}; keep the order of its fields, \
                     or first name the arguments, as in {was} => value"
                );
                let procedure = procedure.name.clone();
                return Err(RegistryError::PolicyCall { procedure, policy: policy.clone(), reason });
            }
        }

        Ok(())
    }

    /// Returns a warning for each call that fails with the current policies.
    pub(super) fn call_warnings(&self) -> Vec<String> {
        let policies = self.callable_policies();
        let warning = |(procedure, name): (&Procedure, &String)| {
            let reason = match callee::find(&policies, name) {
                Ok(policy) => obstacle(procedure, policy)?,
                Err(_) => "is not deployed".to_string(),
            };

            let procedure = procedure.name.clone();
            Some(RegistryError::PolicyCall { procedure, policy: name.clone(), reason }.to_string())
        };

        self.calls().filter_map(warning).collect()
    }
}

/// Returns the reason why a procedure cannot call a policy.
fn obstacle(procedure: &Procedure, policy: &Policy) -> Option<String> {
    (procedure.kind != Kind::Multi && !policy.runs_in_one_partition()).then(|| {
        format!(
            "must stay in one partition like the procedure: its rules can use only the data of one {}, and \
             cannot add to lists or check IDs globally",
            policy.event.names[policy.home()]
        )
    })
}
