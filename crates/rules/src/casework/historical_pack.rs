//! Recompiles the pack version that made a decision, against the tables of that time. Explanations use it to
//! re-evaluate the decision, and masking uses it to determine which values its messages expose.

use super::{decisions::KeptRuleset, explanation, exposure::Exposure};
use crate::{Policy, compile, runtime::stored_decision::StoredDecision};
use tollgate_schema::{catalog::Catalog, ddl};

/// An earlier version of a pack. It is as large as an active pack and should not be retained.
pub struct HistoricalPack {
    /// The catalog that the policies' table IDs refer to.
    catalog: Catalog,
    policies: Vec<Policy>,
}

impl HistoricalPack {
    /// It takes as long as a deployment's check. An error: why the pack of that name can't be had.
    pub fn compile(kept: &KeptRuleset, name: &str) -> Result<HistoricalPack, String> {
        let catalog = ddl::parse(&kept.ddl).map_err(|error| error.to_string())?;
        let pack =
            catalog.packs.iter().find(|pack| pack.name == name).ok_or("the kept rules lack their pack")?;
        let compiled = compile(&catalog, pack)
            .map_err(|found| found.iter().map(|finding| format!("{finding}\n")).collect::<String>())?;
        Ok(HistoricalPack { catalog, policies: compiled.policies })
    }

    /// The policy that has made a decision, over the tables that it then had. `ALTER TABLE` changes what
    /// rules observe and leaves their ruleset as it is, so those may be `today`'s rather than the first ones.
    pub fn into_policy_of(self, decision: &StoredDecision<'_>, today: &Catalog) -> Option<Policy> {
        let find =
            |policies: Vec<Policy>| policies.into_iter().find(|policy| policy.id.name == decision.policy);
        let first = find(self.policies)?;
        let later = || {
            let pack = self.catalog.packs.iter().find(|pack| pack.name == decision.pack)?;
            find(compile(today, pack).ok()?.policies)
                .filter(|policy| explanation::can_explain(policy, decision))
        };
        Some(if explanation::can_explain(&first, decision) { first } else { later().unwrap_or(first) })
    }

    /// One for each of its policies.
    pub fn exposures(&self) -> impl Iterator<Item = Exposure> {
        self.policies.iter().map(|policy| Exposure::of(policy, &self.catalog))
    }
}
