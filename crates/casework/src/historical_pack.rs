//! Recompiles the pack version that made a decision, against the tables of that time. Explanations use it to
//! reevaluate the decision, and masking uses it to determine which values its messages expose.

use crate::explanation;
use tollgate_rules::{
    Diagnostic, Policy, compile, deploy::deployments::StoredRuleset, error_lines, masking::Exposure,
    runtime::stored_decision::StoredDecision,
};
use tollgate_schema::{catalog::Catalog, ddl};

/// An earlier version of a pack. It is as large as an active pack and should not be retained.
pub struct HistoricalPack {
    /// The catalog that the policies' table IDs refer to.
    catalog: Catalog,
    policies: Vec<Policy>,
}

/// The reason that a stored ruleset does not compile.
#[derive(Debug, thiserror::Error)]
pub enum HistoricalPackError {
    #[error(transparent)]
    Schema(ddl::DdlError),
    #[error("the stored ruleset does not contain the pack")]
    MissingPack,
    #[error("{}", error_lines(.0))]
    Rules(Vec<Diagnostic>),
}

impl HistoricalPack {
    /// Compiles the named pack from a stored ruleset. This is as expensive as validating a deployment.
    ///
    /// # Errors
    ///
    /// Returns an error if the pack is missing or no longer compiles.
    pub fn compile(stored: &StoredRuleset, name: &str) -> Result<HistoricalPack, HistoricalPackError> {
        let catalog = ddl::parse(&stored.ddl).map_err(HistoricalPackError::Schema)?;
        let pack =
            catalog.packs.iter().find(|pack| pack.name == name).ok_or(HistoricalPackError::MissingPack)?;
        let compiled = compile(&catalog, pack).map_err(HistoricalPackError::Rules)?;
        Ok(HistoricalPack { catalog, policies: compiled.policies })
    }

    /// Returns the policy that made a decision. `ALTER TABLE` can change the layout of stored observations
    /// without changing the ruleset. If the policy cannot decode the decision's observations, the pack is
    /// therefore recompiled against the `current` catalog.
    pub fn into_policy_of(self, decision: &StoredDecision<'_>, current: &Catalog) -> Option<Policy> {
        let find =
            |policies: Vec<Policy>| policies.into_iter().find(|policy| policy.id.name == decision.policy);
        let original = find(self.policies)?;
        let recompiled = || {
            let pack = self.catalog.packs.iter().find(|pack| pack.name == decision.pack)?;
            find(compile(current, pack).ok()?.policies)
                .filter(|policy| explanation::can_explain(policy, decision))
        };

        Some(if explanation::can_explain(&original, decision) {
            original
        } else {
            recompiled().unwrap_or(original)
        })
    }

    /// Returns, for each policy, which of its outputs derive from `PERSONAL` columns.
    pub fn exposures(&self) -> impl Iterator<Item = Exposure> {
        self.policies.iter().map(|policy| Exposure::for_policy(policy, &self.catalog))
    }
}
