//! Loads the packs of earlier rulesets from the database. Their exposures are cached, so that a page polled
//! every second does not recompile them each time.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use tollgate_node::calls::{CallError, router::CallRouter, system};
use tollgate_rules::{Exposure, HistoricalPack, casework::decisions::RulesetFind, model::Ruleset};

/// With so many rulesets all are forgotten. It is more than an answer has decisions.
const RULESETS_MAX: usize = 4096;

/// What `work` makes of a pack of that ruleset, beside the calls. The inner error: why the rules can't be
/// had.
pub async fn compile<T: Send + 'static>(
    router: &CallRouter,
    (pack, ruleset): (String, Ruleset),
    work: impl FnOnce(HistoricalPack) -> T + Send + 'static,
) -> Result<Result<T, String>, CallError> {
    let kept = system::call(router, Some(0), RulesetFind { pack: pack.clone(), ruleset: ruleset.0 }).await?;
    let Some(kept) = kept else { return Ok(Err(format!("ruleset {ruleset} is not kept"))) };
    let compiled = tokio::task::spawn_blocking(move || HistoricalPack::compile(&kept, &pack).map(work)).await;
    let compiled = compiled.unwrap_or_else(|error| Err(error.to_string()));
    Ok(compiled.map_err(|error| format!("its rules don't compile any more: {error}")))
}

/// Those of a pack's policies.
type Exposures = Vec<Arc<Exposure>>;

/// Cached exposures, keyed by pack and ruleset.
#[derive(Default)]
pub struct HistoricalExposures(Mutex<FxHashMap<(String, Ruleset), Exposures>>);

impl HistoricalExposures {
    /// Rules that can't be had have none.
    pub async fn get(&self, router: &CallRouter, version: (String, Ruleset)) -> Result<Exposures, CallError> {
        if let Some(known) = self.0.lock().get(&version) {
            return Ok(known.clone());
        }
        let exposures = compile(router, version.clone(), |pack| pack.exposures().map(Arc::new).collect());
        let exposures: Exposures = exposures.await?.unwrap_or_default();
        let mut all = self.0.lock();
        if all.len() >= RULESETS_MAX {
            all.clear();
        }
        all.insert(version, exposures.clone());
        Ok(exposures)
    }
}
