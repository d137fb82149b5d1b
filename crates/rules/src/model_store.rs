//! Resolves the model files of a pack, which it references by content hash: `sha256:<64 hex digits>`.
//!
//! Parsed models are interned per process, so that all versions, shadows and partitions share one copy. The
//! key is the content, so interning cannot change a score. A reference compiles while a loaded [`ModelSet`]
//! contains it, or if the file was passed to [`add_local`]. Otherwise, it is a compile error.
//!
//! A pack can also contain a small model inline.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ring::digest::{SHA256, digest};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
};
use tollgate_models::{Model, ModelError};
use tollgate_procedures::builtin::tables::TollgateModelChunksRef;
use tollgate_schema::{catalog::PackDef, row::RowRef};

pub use tollgate_models::BYTES_MAX;

const PREFIX: &str = "sha256:";

/// Returns the SHA-256 hash of a file in lowercase hexadecimal.
pub fn hash(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns whether `text` has the form of a [`hash`].
pub fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns the hash if the text of a pack's file is a reference.
pub fn referenced_hash(text: &str) -> Option<&str> {
    text.strip_prefix(PREFIX).map(str::trim_end).filter(|hash| is_hash(hash))
}

/// Returns the file name and hash of each reference in a pack, including its shadow.
pub fn references(pack: &PackDef) -> impl Iterator<Item = (&str, &str)> {
    pack.files.iter().filter_map(|(file, text)| Some((file.as_str(), referenced_hash(text)?)))
}

/// Returns the extension, which selects the parser. The name of a shadow's file ends with `~`.
fn extension(file: &str) -> &str {
    file.rsplit_once('.').map_or("", |(_, extension)| extension.trim_end_matches('~'))
}

fn is_binary(file: &str) -> bool {
    matches!(extension(file), "onnx" | "ubj")
}

/// Returns the inline form of a model file. Binary formats are encoded as base64.
pub fn model_text(file: &str, bytes: &[u8]) -> String {
    if is_binary(file) { STANDARD.encode(bytes) } else { String::from_utf8_lossy(bytes).into() }
}

/// Returns the contents on disk of a pack's inline file; the inverse of [`model_text`].
///
/// # Errors
/// Fails if a binary model is not valid base64.
pub fn file_bytes(file: &str, text: &str) -> Result<Vec<u8>, ModelError> {
    if !is_binary(file) {
        return Ok(text.into());
    }

    // The `base64` command wraps its output, so ignore whitespace.
    let encoded: String = text.split_ascii_whitespace().collect();
    STANDARD
        .decode(encoded)
        .map_err(|error| ModelError::Invalid(format!("a binary model must be encoded as base64: {error}")))
}

/// Returns the reference to a model file, whether `text` is already a reference or the inline model.
pub fn as_reference(file: &str, text: &str) -> String {
    let content_hash = match referenced_hash(text) {
        Some(referenced) => referenced.to_string(),
        None => hash(&file_bytes(file, text).unwrap_or_else(|_| text.into())),
    };
    format!("{PREFIX}{content_hash}")
}

/// Returns `pack` with each reference replaced by the inline file of `other` that has the same content.
pub fn inline_like(pack: &PackDef, other: &PackDef) -> PackDef {
    let mut pack = pack.clone();
    for (file, text) in pack.files.iter_mut().filter(|(_, text)| referenced_hash(text).is_some()) {
        if let Some(inline) = other.text(file).filter(|inline| as_reference(file, inline) == *text) {
            *text = inline.to_string();
        }
    }
    pack
}

/// Concatenates a file's chunks, given the rows of `TOLLGATE_MODEL_CHUNKS` in any order.
pub fn assemble<'r>(rows: impl Iterator<Item = RowRef<'r>>, hash: &str) -> Vec<u8> {
    let mut rows = Vec::from_iter(rows.map(TollgateModelChunksRef::from).filter(|row| row.sha256() == hash));
    rows.sort_by_key(|row| row.chunk());
    rows.iter().map(|row| row.content()).collect::<Vec<_>>().concat()
}

/// An interned model file.
pub struct ModelFile {
    pub hash: String,
    extension: String,
    parsed: OnceLock<Result<Arc<Model>, ModelError>>,
}

/// The files that are in use, by hash and extension.
static INTERNED: Mutex<BTreeMap<(String, String), Weak<ModelFile>>> = Mutex::new(BTreeMap::new());

/// The files that were read from pack directories, by hash.
static LOCAL: Mutex<BTreeMap<String, (Bytes, Arc<ModelFile>)>> = Mutex::new(BTreeMap::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ModelFile {
    fn intern(file: &str, hash: &str) -> Arc<ModelFile> {
        debug_assert!(is_hash(hash), "model files are interned by their SHA-256 hash");

        let key = (hash.to_string(), extension(file).to_string());
        let mut interned = lock(&INTERNED);
        if let Some(known) = interned.get(&key).and_then(Weak::upgrade) {
            return known;
        }

        // Forget the files that are no longer in use.
        interned.retain(|_, file| file.strong_count() > 0);

        let (hash, extension) = key.clone();
        let new = Arc::new(ModelFile { hash, extension, parsed: OnceLock::new() });
        interned.insert(key, Arc::downgrade(&new));
        new
    }

    /// Parses the file. If `bytes` does not match its hash, the file remains missing.
    pub fn load(&self, bytes: &[u8]) {
        if hash(bytes) == self.hash {
            self.parse(bytes);
        }
    }

    fn parse(&self, bytes: &[u8]) {
        let name = format!("model.{}", self.extension);
        self.parsed.get_or_init(|| tollgate_models::read(&name, bytes).map(Arc::new));
    }
}

/// Makes a model file available for the lifetime of the process, and returns the reference to it.
pub fn add_local(file: &str, bytes: Vec<u8>) -> String {
    let file = ModelFile::intern(file, &hash(&bytes));
    let reference = format!("{PREFIX}{}", file.hash);
    lock(&LOCAL).entry(file.hash.clone()).or_insert((bytes.into(), file));
    reference
}

/// Returns the contents of a file that was passed to [`add_local`].
pub fn local(hash: &str) -> Option<Bytes> {
    lock(&LOCAL).get(hash).map(|(bytes, _)| bytes.clone())
}

/// Returns the error message for a reference that cannot be resolved.
pub fn missing(hash: &str) -> String {
    format!(
        "model {PREFIX}{hash} is not stored on the server; upload it with `tollgate rules models --upload \
         FILE`"
    )
}

/// Returns the model that a pack's file references or contains.
pub(crate) fn resolve(file: &str, text: &str) -> Result<Arc<Model>, ModelError> {
    let Some(hash) = referenced_hash(text) else {
        return tollgate_models::read(file, &file_bytes(file, text)?).map(Arc::new);
    };

    // Local files are parsed on first use. They were hashed when added, so they need no verification.
    let file = ModelFile::intern(file, hash);
    if let Some(bytes) = local(hash) {
        file.parse(&bytes);
    }

    file.parsed.get().cloned().unwrap_or_else(|| Err(ModelError::Invalid(missing(hash))))
}

/// The model files that some packs reference. Once loaded, they stay in memory while the set exists.
#[derive(Clone, Default)]
#[must_use = "the models are freed when the set is dropped"]
pub struct ModelSet(Vec<Arc<ModelFile>>);

impl ModelSet {
    pub fn for_packs<'p>(packs: impl IntoIterator<Item = &'p PackDef>) -> ModelSet {
        let files = packs.into_iter().flat_map(references);
        ModelSet(files.map(|(file, hash)| ModelFile::intern(file, hash)).collect())
    }

    /// Returns the files that have not been loaded yet.
    pub fn unloaded(&self) -> impl Iterator<Item = &ModelFile> {
        self.0.iter().map(Arc::as_ref).filter(|file| file.parsed.get().is_none())
    }

    /// Loads the files that are not in memory. `read` returns the stored bytes for a hash.
    pub fn load(self, read: impl Fn(&str) -> Vec<u8>) -> ModelSet {
        for file in self.unloaded() {
            file.load(&read(&file.hash));
        }
        self
    }
}
