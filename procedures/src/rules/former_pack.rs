//! A pack as it was when it made some decision, compiled again over the tables of its time. Explanations
//! judge by it, and masks learn from it what its texts show. Never knows: the tables of today.

use super::{Policy, compile, decisions::KeptRuleset, policy::Ruleset};
use std::sync::Arc;
use tollgate_schema::{catalog::Catalog, ddl};

/// It never changes, so it may be kept for any time.
pub struct FormerPack {
    name: String,
    ruleset: Ruleset,
    /// What its policies' numbers of tables are about.
    pub(super) catalog: Catalog,
    policies: Vec<Arc<Policy>>,
}

impl FormerPack {
    /// It takes as long as a deployment's check. An error: why the pack of that name can't be had.
    pub fn compile(kept: &KeptRuleset, name: &str) -> Result<FormerPack, String> {
        let catalog = ddl::parse(&kept.ddl).map_err(|error| error.to_string())?;
        let pack =
            catalog.packs.iter().find(|pack| pack.name == name).ok_or("the kept rules lack their pack")?;
        let compiled = compile(&catalog, pack)
            .map_err(|found| found.iter().map(|finding| format!("{finding}\n")).collect::<String>())?;
        let policies = compiled.policies.into_iter().map(Arc::new).collect();
        Ok(FormerPack { name: name.to_string(), ruleset: compiled.ruleset, catalog, policies })
    }

    pub fn is(&self, name: &str, ruleset: Ruleset) -> bool {
        self.name == name && self.ruleset == ruleset
    }

    pub fn policy(&self, name: &str) -> Option<&Arc<Policy>> {
        self.policies.iter().find(|policy| policy.name == name)
    }
}
