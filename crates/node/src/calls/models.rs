//! Uploads, loads and removes stored model files. Each transaction handles one chunk. Hashing and parsing run
//! on background threads, for one request at a time.

use super::{
    CallError,
    router::CallRouter,
    schema_change::{SchemaRejection, run_in_background},
    system::call_on_executor,
};
use std::collections::VecDeque;
use tokio::sync::Mutex;
use tollgate_config::limits;
use tollgate_engine::failure::{Failure, FailureKind};
use tollgate_registry::stored_models::{
    ModelAppend, ModelBegin, ModelList, ModelRead, ModelShrink, ModelVerified, OldestDecision, StoredModel,
};
use tollgate_rules::model_store::{self, ModelSet};
use tollgate_schema::catalog::PackDef;

/// The models of the latest loads, so that a series of checks or explanations parses them only once. The
/// lock is held while a whole file is in memory.
static RECENT: Mutex<VecDeque<ModelSet>> = Mutex::const_new(VecDeque::new());

/// Returns the stored chunks of a file.
async fn read(router: &CallRouter, sha256: &str) -> Result<Vec<u8>, CallError> {
    let mut bytes = Vec::new();
    for chunk in 0.. {
        match call_on_executor(router, Some(0), ModelRead { sha256: sha256.into(), chunk }).await? {
            Some(content) => bytes.extend_from_slice(&content),
            None => break,
        }
    }

    Ok(bytes)
}

/// Loads the models that `pack` references. Hold the result while compiling the pack. A file that is missing
/// or invalid is reported by the compiler.
pub async fn load(router: &CallRouter, pack: &PackDef) -> Result<ModelSet, SchemaRejection> {
    let count = model_store::references(pack).count();
    let limit = limits::PACK_MODEL_REFERENCES_MAX;
    if count > limit {
        let reason = format!("pack {} references {count} model files; the limit is {limit}", pack.name);
        return Err(SchemaRejection::User(reason));
    }

    let models = ModelSet::for_packs([pack]);
    if models.unloaded().next().is_none() {
        return Ok(models);
    }

    // Another request may load the files while this one waits for the lock.
    let mut recent = RECENT.lock().await;
    let hashes = Vec::from_iter(models.unloaded().map(|file| file.hash.clone()));
    if !hashes.is_empty() {
        recent.push_front(models.clone());
        recent.truncate(limits::RECENT_MODEL_SETS_MAX);
    }

    for hash in hashes {
        let bytes = read(router, &hash).await?;
        let models = models.clone();

        // The thread owns the lock, because it continues if the request is canceled.
        recent = run_in_background(move || {
            for file in models.unloaded().filter(|file| file.hash == hash) {
                file.load(&bytes);
            }
            recent
        })
        .await?;
    }

    Ok(models)
}

/// Starts or resumes an upload.
pub async fn begin_upload(router: &CallRouter, call: ModelBegin) -> Result<StoredModel, SchemaRejection> {
    let mut model = call_on_executor(router, Some(0), call.clone()).await?;
    // An abandoned upload with the wrong size would otherwise block this hash.
    if model.bytes != call.bytes && !model.is_verified {
        remove(router, &model).await?;
        model = call_on_executor(router, Some(0), call).await?;
    }

    verify_if_complete(router, model).await
}

/// Stores a chunk, and verifies the file if it was the last one.
pub async fn upload_chunk(router: &CallRouter, call: ModelAppend) -> Result<StoredModel, SchemaRejection> {
    let model = call_on_executor(router, Some(0), call).await?;
    verify_if_complete(router, model).await
}

async fn verify_if_complete(router: &CallRouter, model: StoredModel) -> Result<StoredModel, SchemaRejection> {
    if model.is_verified || model.missing_bytes() > 0 {
        return Ok(model);
    }

    let lock = RECENT.lock().await;
    let bytes = read(router, &model.sha256).await?;
    let sha256 = run_in_background(move || {
        let _lock = lock;
        model_store::hash(&bytes)
    })
    .await?;

    if sha256 != model.sha256 {
        remove(router, &model).await?;
        let reason = format!(
            "the uploaded data has SHA-256 {sha256}, expected {}; it was discarded, so upload it again",
            model.sha256
        );
        let failure = Failure::new(FailureKind::Aborted, reason);
        return Err(CallError::Failed(failure).into());
    }

    Ok(call_on_executor(router, Some(0), ModelVerified { sha256, used_us: model.used_us }).await?)
}

/// Returns the stored files, least recently used first.
pub async fn list(router: &CallRouter) -> Result<Vec<StoredModel>, CallError> {
    call_on_executor(router, Some(0), ModelList {}).await
}

/// Removes a file. Fails if a pack references it, or if it has been used since `model` was read.
pub async fn remove(router: &CallRouter, model: &StoredModel) -> Result<(), CallError> {
    let step = ModelShrink { sha256: model.sha256.clone(), used_us: model.used_us };
    while call_on_executor(router, Some(0), step.clone()).await? {}
    RECENT.lock().await.clear();
    Ok(())
}

/// Removes the files that are no longer needed at `now_us`, and frees the parsed models that are not in use.
pub async fn remove_expired(router: &CallRouter, now_us: i64) -> Result<(), CallError> {
    RECENT.lock().await.clear();

    // Stored decisions must stay reproducible, so their models are retained too (invariant 29).
    let mut oldest = Vec::new();
    for partition in 0..router.ring().partitions() {
        oldest.extend(call_on_executor(router, Some(partition), OldestDecision {}).await?);
    }

    for model in list(router).await? {
        if model.is_expired(router.registry().catalog(), oldest.iter().min().copied(), now_us) {
            remove(router, &model).await?;
            tracing::info!(sha256 = model.sha256, bytes = model.bytes, "removed an unused model file");
        }
    }

    Ok(())
}
