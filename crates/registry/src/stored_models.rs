//! The system tables and procedures that store model files in partition 0.
//!
//! A file is written and removed one chunk per transaction, so the stored chunks are always a prefix of it.
//! Its hash is verified outside any transaction. Every upload step advances `used_us`, so a call that names
//! the `used_us` it has seen has no effect if the file has changed since.

use bytes::Bytes;
use tollgate_procedures::{
    abort::Abort,
    builtin::tables::{Tables, TollgateModelChunks, TollgateModels, TollgateModelsRef},
    procedure::Procedure,
    system_call::{message, system_call},
    transaction::Tx,
};
use tollgate_rules::{
    model::SystemTables,
    model_store::{self, BYTES_MAX, ModelSet},
};
use tollgate_schema::{
    catalog::Catalog,
    decision_tables::{DecisionRow, DecisionTable},
    row::RowRef,
};
use tollgate_storage::{RowCow, Store, typed::Access};

/// The size of every chunk but the last.
pub const CHUNK_BYTES: usize = 1 << 20;

/// Maximum number of stored files, which bounds the scans of the tables.
const FILES_MAX: usize = 10_000;

const DAY_US: i64 = 86_400_000_000;
/// The retention of a file that was never deployed.
const UPLOAD_RETENTION_US: i64 = DAY_US;
/// The minimum retention of a replaced or proposed file, for rollbacks and approvals.
const DEPLOYED_RETENTION_US: i64 = 90 * DAY_US;

message! {
    /// A row of `TOLLGATE_MODELS`.
    struct StoredModel {
        sha256: String,
        bytes: u64,
        chunks: u32,
        is_verified: bool,
        was_deployed: bool,
        used_us: i64,
    }
}

system_call! {
    /// Reserves space for a file, or extends the retention of a known one, whose size may differ.
    ModelBegin("@ModelBegin") -> StoredModel {
        sha256: String,
        bytes: u64,
        total_bytes_max: u64,
    }
}

system_call! {
    /// Stores the next chunk of a file. A chunk that is already stored is ignored.
    ModelAppend("@ModelAppend") -> StoredModel {
        sha256: String,
        chunk: u32,
        content: Bytes,
    }
}

system_call! {
    /// Records that the chunks match the hash, unless the file has changed since `used_us`.
    ModelVerified("@ModelVerified") -> StoredModel {
        sha256: String,
        used_us: i64,
    }
}

system_call! {
    /// Retains a file as if it had been deployed now.
    ModelRetain("@ModelRetain") -> () {
        sha256: String,
    }
}

system_call! {
    /// Removes the last chunk of a file, unless it was used after `used_us`. Returns whether to call again.
    ModelShrink("@ModelShrink") -> bool {
        sha256: String,
        used_us: i64,
    }
}

system_call! {
    /// Returns a chunk of a file.
    ModelRead("@ModelRead") -> Option<Bytes> {
        sha256: String,
        chunk: u32,
    }
}

system_call! {
    /// Returns all files, least recently used first.
    ModelList("@ModelList") -> Vec<StoredModel> {}
}

system_call! {
    /// Returns the time of a partition's oldest stored decision.
    OldestDecision("@OldestDecision") -> Option<i64> {}
}

pub(crate) fn procedures() -> [Procedure; 8] {
    [
        Procedure::system(begin),
        Procedure::system(append).loading(),
        Procedure::system(mark_verified),
        Procedure::system(|tx, ModelRetain { sha256 }| retain(tx, &sha256)),
        Procedure::system(shrink),
        Procedure::system(read).read_only(),
        Procedure::system(|tx, ModelList {}| Ok(list(tx.store()))).read_only(),
        Procedure::system(|tx, OldestDecision {}| Ok(oldest_decision_us(tx.store()))).read_only(),
    ]
}

impl StoredModel {
    fn new(sha256: String, bytes: u64) -> StoredModel {
        StoredModel { sha256, bytes, chunks: 0, is_verified: false, was_deployed: false, used_us: 0 }
    }

    fn from_row(row: TollgateModelsRef<'_>) -> StoredModel {
        StoredModel {
            sha256: row.sha256().to_string(),
            bytes: row.bytes() as u64,
            chunks: row.chunks() as u32,
            is_verified: row.is_verified() != 0,
            was_deployed: row.was_deployed() != 0,
            used_us: row.used_at(),
        }
    }

    fn save(self, tx: &mut Tx<'_>) -> Result<StoredModel, Abort> {
        tx.tollgate_models().upsert(TollgateModels {
            sha256: &self.sha256,
            bytes: self.bytes as i64,
            chunks: self.chunks.into(),
            is_verified: self.is_verified.into(),
            was_deployed: self.was_deployed.into(),
            used_at: self.used_us,
        })?;

        Ok(self)
    }

    fn save_as_used(self, tx: &mut Tx<'_>) -> Result<StoredModel, Abort> {
        StoredModel { used_us: tx.now_us(), ..self }.save(tx)
    }

    /// Returns the number of bytes that have yet to be uploaded.
    pub fn missing_bytes(&self) -> u64 {
        self.bytes.saturating_sub(u64::from(self.chunks) * CHUNK_BYTES as u64)
    }

    /// Returns the names of the packs whose active or shadow version references the file.
    pub fn packs<'c>(&self, catalog: &'c Catalog) -> impl Iterator<Item = &'c str> {
        let packs = catalog.packs.iter();
        let packs = packs.filter(|pack| model_store::references(pack).any(|(_, hash)| hash == self.sha256));
        packs.map(|pack| pack.name.as_str())
    }

    /// Returns whether the file is no longer needed to decide, to roll back or to explain a stored decision.
    pub fn is_expired(&self, catalog: &Catalog, oldest_decision_us: Option<i64>, now_us: i64) -> bool {
        let needed_since_us = if self.was_deployed {
            // `used_us` is the time at which the replacement was planned. Decisions continued until it ran.
            (now_us - DEPLOYED_RETENTION_US).min(oldest_decision_us.unwrap_or(now_us) - DAY_US)
        } else {
            now_us - UPLOAD_RETENTION_US
        };
        self.used_us < needed_since_us && self.packs(catalog).next().is_none()
    }
}

/// Returns the rows of a system table, or nothing if it does not exist yet.
pub(crate) fn rows<'s>(store: &'s Store, table: &str) -> impl Iterator<Item = RowRef<'s>> {
    store.catalog().find(table).into_iter().flat_map(|table| store.scan(table)).filter_map(|row| match row {
        RowCow::Stored(row) => Some(row),
        RowCow::Computed(_) => None,
    })
}

fn list(store: &Store) -> Vec<StoredModel> {
    let mut models =
        Vec::from_iter(rows(store, "TOLLGATE_MODELS").map(|row| StoredModel::from_row(row.into())));
    models.sort_by_key(|model| model.used_us);
    models
}

fn oldest_decision_us(store: &Store) -> Option<i64> {
    use std::ops::Bound::Unbounded;
    let tables = store.catalog().decision_tables(DecisionTable::Decisions);
    let oldest = tables.filter_map(|table| store.index_range(table, 0, Unbounded, Unbounded).next());
    oldest.map(|row| DecisionRow(row).at()).min()
}

fn find(tx: &Tx<'_>, sha256: &str) -> Option<StoredModel> {
    tx.read().tollgate_models().get(sha256).map(StoredModel::from_row)
}

fn find_upload(tx: &Tx<'_>, sha256: &str) -> Result<StoredModel, Abort> {
    let error = || Abort::user(format!("model {sha256} is not being uploaded; start the upload again"));
    find(tx, sha256).ok_or_else(error)
}

fn begin(tx: &mut Tx<'_>, call: ModelBegin) -> Result<StoredModel, Abort> {
    let ModelBegin { sha256, bytes, total_bytes_max } = call;
    if !(1..=BYTES_MAX as u64).contains(&bytes) {
        return Err(Abort::user(format!("invalid model size {bytes}: the range is 1 to {BYTES_MAX} bytes")));
    }

    match find(tx, &sha256) {
        // Do not invalidate a verification that is in progress.
        Some(known) if known.missing_bytes() == 0 && !known.is_verified => return Ok(known),
        Some(known) => return known.save_as_used(tx),
        None => {}
    }

    let models = list(tx.store());
    let files = models.len() + 1;
    let total = models.iter().map(|model| model.bytes).sum::<u64>() + bytes;
    if total > total_bytes_max || files > FILES_MAX {
        return Err(Abort::user(format!(
            "the stored models would total {total} bytes in {files} files, but the limits are \
             {total_bytes_max} bytes and {FILES_MAX} files; raise limits.model_bytes, or remove models with \
             `tollgate rules models --remove`"
        )));
    }

    StoredModel::new(sha256, bytes).save_as_used(tx)
}

fn append(tx: &mut Tx<'_>, call: ModelAppend) -> Result<StoredModel, Abort> {
    let ModelAppend { sha256, chunk, content } = call;
    let model = find_upload(tx, &sha256)?;
    if chunk < model.chunks {
        return Ok(model);
    }

    let next = model.chunks;
    let expected = CHUNK_BYTES.min(model.missing_bytes() as usize);
    if expected == 0 {
        return Err(Abort::user(format!("invalid chunk {chunk}: the model has only {next} chunks")));
    }

    if chunk != next || content.len() != expected {
        return Err(Abort::user(format!(
            "received chunk {chunk} with {} bytes, expected chunk {next} with {expected} bytes",
            content.len()
        )));
    }

    let row = TollgateModelChunks { sha256: &sha256, chunk: chunk.into(), content: &content };
    tx.tollgate_model_chunks().insert(row)?;
    StoredModel { chunks: next + 1, ..model }.save_as_used(tx)
}

fn mark_verified(tx: &mut Tx<'_>, call: ModelVerified) -> Result<StoredModel, Abort> {
    match find_upload(tx, &call.sha256)? {
        model if model.is_verified => Ok(model),
        model if model.used_us == call.used_us && model.missing_bytes() == 0 => {
            StoredModel { is_verified: true, ..model }.save_as_used(tx)
        }
        _ => Err(Abort::user(format!("model {} changed during its upload; try again", call.sha256))),
    }
}

fn shrink(tx: &mut Tx<'_>, ModelShrink { sha256, used_us }: ModelShrink) -> Result<bool, Abort> {
    let Some(model) = find(tx, &sha256) else { return Ok(false) };
    if let Some(pack) = model.packs(tx.store().catalog()).next() {
        return Err(Abort::user(format!("pack {pack} uses model {sha256}; replace it in the pack first")));
    }
    if model.used_us != used_us {
        return Err(Abort::user(format!("model {sha256} was used during its removal; try again")));
    }

    let Some(last) = model.chunks.checked_sub(1) else {
        tx.tollgate_models().delete(&sha256)?;
        return Ok(false);
    };

    tx.tollgate_model_chunks().delete(&sha256, i64::from(last))?;
    StoredModel { chunks: last, is_verified: false, ..model }.save(tx)?;
    Ok(true)
}

fn read(tx: &mut Tx<'_>, ModelRead { sha256, chunk }: ModelRead) -> Result<Option<Bytes>, Abort> {
    let tables = tx.read();
    let row = tables.tollgate_model_chunks().get(&sha256, i64::from(chunk));
    Ok(row.map(|row| Bytes::copy_from_slice(row.content())))
}

/// Marks a file as deployed. A file of a pack in the server's configuration is stored here, all at once,
/// because those packs are applied before clients are admitted.
pub(crate) fn retain(tx: &mut Tx<'_>, sha256: &str) -> Result<(), Abort> {
    let model = match find(tx, sha256) {
        Some(model) if model.is_verified => model,
        partial => {
            let bytes =
                model_store::local(sha256).ok_or_else(|| Abort::user(model_store::missing(sha256)))?;
            for chunk in 0..partial.map_or(0, |partial| i64::from(partial.chunks)) {
                tx.tollgate_model_chunks().delete(sha256, chunk)?;
            }

            for (chunk, content) in (0..).zip(bytes.chunks(CHUNK_BYTES)) {
                tx.tollgate_model_chunks().insert(TollgateModelChunks { sha256, chunk, content })?;
            }

            let chunks = bytes.len().div_ceil(CHUNK_BYTES) as u32;
            StoredModel { chunks, is_verified: true, ..StoredModel::new(sha256.into(), bytes.len() as u64) }
        }
    };

    StoredModel { was_deployed: true, ..model }.save_as_used(tx)?;
    Ok(())
}

/// Retains the files that a schema change starts or stops using. `store` is partition 0 after the change.
///
/// # Errors
/// Fails if a file is not stored, because no other node could compile the new catalog.
pub(crate) fn record_change(store: &mut Store, before: &Catalog, now_us: i64) -> Result<(), Abort> {
    let after = store.catalog().clone();
    let [old, new] = [before, &*after].map(|catalog| {
        let references = catalog.packs.iter().flat_map(model_store::references);
        std::collections::BTreeSet::from_iter(references.map(|(_, hash)| hash))
    });

    for hash in old.symmetric_difference(&new) {
        retain(&mut SystemTables::new(&after).tx(store, now_us), hash)?;
    }
    Ok(())
}

/// Loads the models of the store's packs. `store` must be partition 0.
pub fn load(store: &Store) -> ModelSet {
    load_for(store, &store.catalog().packs)
}

/// Loads the models of `packs`. `store` must be partition 0.
pub fn load_for(store: &Store, packs: &[tollgate_schema::catalog::PackDef]) -> ModelSet {
    ModelSet::for_packs(packs).load(|hash| model_store::assemble(rows(store, "TOLLGATE_MODEL_CHUNKS"), hash))
}

#[cfg(test)]
mod tests;
