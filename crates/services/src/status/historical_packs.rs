//! Loads the packs of earlier rulesets from the database. Each policy's exposure, which records the outputs
//! that derive from personal columns, is cached so that a console page that polls every second does not
//! recompile the packs each time.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use tollgate_casework::{HistoricalPack, HistoricalPackError, decisions::RulesetFind};
use tollgate_node::calls::{
    CallError, models,
    request::{Lane, SlotError, run_blocking},
    router::{AdmissionError, CallRouter},
    schema_change::{SchemaRejection, run_in_background},
    system,
};
use tollgate_rules::{
    deploy::deployments::StoredRuleset, masking::Exposure, model::Ruleset, model_store::ModelSet,
};
use tollgate_schema::ddl;

/// Maximum number of cached rulesets. A full cache is cleared entirely, so the limit is higher than the
/// number of decisions in one response, each of which may use a different ruleset.
const RULESETS_MAX: usize = 4096;

/// The reason that an earlier ruleset is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The database could not be read. A retry may succeed.
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("ruleset {0} is not stored")]
    NotStored(Ruleset),
    #[error(transparent)]
    Models(SchemaRejection),
    #[error("the stored rules no longer compile: {0}")]
    Compile(HistoricalPackError),
    #[error(transparent)]
    Slot(#[from] SlotError),
}

/// Loads and compiles a stored ruleset, then applies `work` to it on a blocking thread.
pub async fn compile<T: Send + 'static>(
    router: &CallRouter,
    (pack, ruleset): (String, Ruleset),
    work: impl FnOnce(HistoricalPack) -> T + Send + 'static,
) -> Result<T, LoadError> {
    let stored =
        system::call(router, Some(0), RulesetFind { pack: pack.clone(), ruleset: ruleset.0 }).await?;
    let stored = stored.ok_or(LoadError::NotStored(ruleset))?;
    let _models = match load_models(router, &stored, pack.clone()).await {
        Ok(models) => models,
        Err(SchemaRejection::Call(error)) => return Err(error.into()),
        Err(error) => return Err(LoadError::Models(error)),
    };

    let compiled =
        run_blocking(Lane::Compile, move || HistoricalPack::compile(&stored, &pack).map(work)).await;
    compiled?.map_err(LoadError::Compile)
}

/// Loads the models that a stored version of a pack references.
async fn load_models(
    router: &CallRouter,
    stored: &StoredRuleset,
    name: String,
) -> Result<ModelSet, SchemaRejection> {
    if !stored.ddl.contains("sha256:") {
        return Ok(ModelSet::default());
    }

    let text = stored.ddl.clone();
    let find = move || ddl::parse(&text).ok()?.packs.into_iter().find(|pack| pack.name == name);
    match run_in_background(find).await? {
        Some(pack) => models::load(router, &pack).await,
        None => Ok(ModelSet::default()),
    }
}

/// The exposures of a pack's policies.
type Exposures = Vec<Arc<Exposure>>;

/// Cached exposures, keyed by pack and ruleset.
#[derive(Default)]
pub struct HistoricalExposures(Mutex<FxHashMap<(String, Ruleset), Exposures>>);

impl HistoricalExposures {
    /// Returns the exposures of a pack version. The result is empty if the ruleset is not stored or no longer
    /// compiles.
    pub async fn get(&self, router: &CallRouter, version: (String, Ruleset)) -> Result<Exposures, CallError> {
        if let Some(cached) = self.0.lock().get(&version) {
            return Ok(cached.clone());
        }

        let exposures = compile(router, version.clone(), |pack| pack.exposures().map(Arc::new).collect());
        let exposures: Exposures = match exposures.await {
            Err(LoadError::Call(error)) => return Err(error),
            Err(LoadError::Slot(SlotError::Busy | SlotError::Interrupted(_))) => {
                return Err(AdmissionError::Busy.into());
            }
            outcome => outcome.unwrap_or_default(),
        };

        let mut all = self.0.lock();
        if all.len() >= RULESETS_MAX {
            all.clear();
        }

        all.insert(version, exposures.clone());
        Ok(exposures)
    }
}
