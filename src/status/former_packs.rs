//! The packs of earlier rulesets that were asked for lately, so that a page which is read every second does
//! not compile them each time. It never knows what is asked of them.

use crate::calls::{CallError, own, router::CallRouter};
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc};
use tollgate_procedures::rules::{FormerPack, decisions::RulesetFind, policy::Ruleset};

/// So many are kept. Each has the catalogue of its time.
pub(crate) const FORMER_PACKS_MAX: usize = 16;

/// The one that was asked for last stands first.
#[derive(Default)]
pub(crate) struct FormerPacks(Mutex<VecDeque<Arc<FormerPack>>>);

impl FormerPacks {
    /// The inner error: why those rules can't be had.
    pub(crate) async fn get(
        &self,
        router: &CallRouter,
        pack: &str,
        ruleset: Ruleset,
    ) -> Result<Result<Arc<FormerPack>, String>, CallError> {
        let known = self.0.lock().iter().find(|known| known.is(pack, ruleset)).cloned();
        let found = match known {
            Some(known) => Ok(known),
            None => {
                let name = pack.to_string();
                let kept = own::call(router, Some(0), RulesetFind { pack: name.clone(), ruleset: ruleset.0 })
                    .await?;
                let Some(kept) = kept else { return Ok(Err(format!("ruleset {ruleset} is not kept"))) };
                let compiled = tokio::task::spawn_blocking(move || FormerPack::compile(&kept, &name)).await;
                let compiled = compiled.unwrap_or_else(|error| Err(error.to_string()));
                compiled.map(Arc::new).map_err(|error| format!("its rules don't compile any more: {error}"))
            }
        };
        if let Ok(found) = &found {
            let mut all = self.0.lock();
            all.retain(|known| !known.is(pack, ruleset));
            all.push_front(found.clone());
            all.truncate(FORMER_PACKS_MAX);
        }
        Ok(found)
    }
}
