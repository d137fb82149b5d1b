//! Handlers for `/api/v1/model-files`: upload, download, list and remove the model files that packs reference
//! by content hash.

use crate::{
    AppState, HttpContext,
    arguments::{Json, JsonBody},
    budget,
    error::{ApiError, Result},
    route,
    routing::{Idempotency, Routes},
};
use axum::extract::{Path, State};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use tollgate_node::calls::{models, system};
use tollgate_registry::stored_models::{CHUNK_BYTES, ModelAppend, ModelBegin, ModelRead, StoredModel};
use tollgate_rules::{model::iso, model_store};
use utoipa::ToSchema;

pub(crate) fn routes() -> Routes {
    vec![
        route!(list_model_files, Read(Decisions), Leader, Retry, reads_rows = false),
        route!(
            begin_model_upload,
            Change(Rules),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Inherent
        ),
        route!(
            upload_model_chunk,
            Change(Rules),
            Leader,
            Retry,
            reads_rows = false,
            idempotency = Idempotency::Inherent
        ),
        route!(download_model_chunk, Read(Decisions), Leader, Retry, reads_rows = false),
        route!(remove_model_file, Change(Admin), Leader, Retry),
    ]
}

fn parse_hash(text: String) -> Result<String> {
    if model_store::is_hash(&text) {
        return Ok(text);
    }
    let reason = format!("invalid hash '{text:.100}'; expected 64 lowercase hexadecimal digits");
    Err(ApiError::parameter("sha256", reason))
}

fn parse_chunk(text: &str) -> Result<u32> {
    let reason = || format!("invalid chunk '{text:.100}'; expected a number, starting at 0");
    text.parse().map_err(|_| ApiError::parameter("chunk", reason()))
}

/// A stored or partially uploaded model file.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ModelFile {
    pub sha256: String,
    /// The size of the complete file.
    pub bytes: u64,
    /// The number of stored chunks, which is also the number of the next chunk to upload.
    pub chunks: u32,
    /// Whether all chunks are stored and match the hash.
    pub complete: bool,
    /// When the file was last uploaded, deployed or replaced.
    pub used_at: String,
    /// The packs whose active or shadow version references the file.
    pub packs: Vec<String>,
}

fn describe(context: &HttpContext, model: StoredModel) -> ModelFile {
    let packs = model.packs(context.router.registry().catalog()).map(String::from).collect();
    let StoredModel { sha256, bytes, chunks, is_verified: complete, used_us, .. } = model;
    ModelFile { sha256, bytes, chunks, complete, used_at: iso(used_us), packs }
}

/// The stored model files.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ModelFileList {
    /// The files, least recently used first.
    pub models: Vec<ModelFile>,
}

/// List model files
#[utoipa::path(
    get,
    path = "/api/v1/model-files",
    tag = "packs",
    responses((status = 200, description = "The files.", body = ModelFileList)),
)]
async fn list_model_files(State(context): AppState) -> Result<Json<ModelFileList>> {
    let models = models::list(&context.router).await?;
    Ok(Json(ModelFileList { models: models.into_iter().map(|model| describe(&context, model)).collect() }))
}

/// A model file to upload.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ModelUpload {
    /// The size of the file, at most 64 MiB.
    pub bytes: u64,
}

/// Start or resume the upload of a model file
#[utoipa::path(
    post,
    path = "/api/v1/model-files/{sha256}",
    tag = "packs",
    params(("sha256" = String, Path, description = "The SHA-256 hash of the file.")),
    request_body = ModelUpload,
    responses((status = 200, description = "The state of the upload.", body = ModelFile)),
)]
async fn begin_model_upload(
    State(context): AppState,
    Path(sha256): Path<String>,
    JsonBody(ModelUpload { bytes }): JsonBody<ModelUpload>,
) -> Result<Json<ModelFile>> {
    let sha256 = parse_hash(sha256)?;
    let total_bytes_max = context.config.limits.model_bytes;
    let model = models::begin_upload(&context.router, ModelBegin { sha256, bytes, total_bytes_max }).await?;
    Ok(Json(describe(&context, model)))
}

/// A part of a model file.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ModelChunk {
    /// The content as base64. Every chunk but the last has 1,048,576 bytes.
    pub data: String,
}

/// Upload the next chunk of a model file
#[utoipa::path(
    post,
    path = "/api/v1/model-files/{sha256}/{chunk}",
    tag = "packs",
    params(
        ("sha256" = String, Path, description = "The SHA-256 hash of the file."),
        ("chunk" = u32, Path, description = "The chunk number, starting at 0."),
    ),
    request_body = ModelChunk,
    responses((status = 200, description = "The state of the upload.", body = ModelFile)),
)]
async fn upload_model_chunk(
    State(context): AppState,
    Path((sha256, chunk)): Path<(String, String)>,
    JsonBody(ModelChunk { data }): JsonBody<ModelChunk>,
) -> Result<Json<ModelFile>> {
    let content = STANDARD
        .decode(data)
        .map_err(|error| ApiError::parameter("data", format!("invalid base64: {error}")))?;
    let call =
        ModelAppend { sha256: parse_hash(sha256)?, chunk: parse_chunk(&chunk)?, content: content.into() };
    let model = models::upload_chunk(&context.router, call).await?;
    Ok(Json(describe(&context, model)))
}

/// Download a chunk of a model file
#[utoipa::path(
    get,
    path = "/api/v1/model-files/{sha256}/{chunk}",
    tag = "packs",
    params(
        ("sha256" = String, Path, description = "The SHA-256 hash of the file."),
        ("chunk" = u32, Path, description = "The chunk number, starting at 0."),
    ),
    responses((status = 200, description = "The chunk.", body = ModelChunk)),
)]
async fn download_model_chunk(
    State(context): AppState,
    Path((sha256, chunk)): Path<(String, String)>,
) -> Result<Json<ModelChunk>> {
    let call = ModelRead { sha256: parse_hash(sha256)?, chunk: parse_chunk(&chunk)? };
    let unknown = format!("chunk {} of model {} is not stored", call.chunk, call.sha256);

    // The chunk, its base64 encoding and the response.
    budget::reserve_request(4 * CHUNK_BYTES)?;
    budget::offload_handler().await;
    let content = system::call_on_executor(&context.router, Some(0), call).await?;
    Ok(Json(ModelChunk { data: STANDARD.encode(content.ok_or_else(|| ApiError::not_found(unknown))?) }))
}

/// Remove a model file that no active or shadow version references
#[utoipa::path(
    delete,
    path = "/api/v1/model-files/{sha256}",
    tag = "packs",
    params(("sha256" = String, Path, description = "The SHA-256 hash of the file.")),
    responses((status = 200, description = "The removed file.", body = ModelFile)),
)]
async fn remove_model_file(State(context): AppState, Path(sha256): Path<String>) -> Result<Json<ModelFile>> {
    let sha256 = parse_hash(sha256)?;
    let model = models::list(&context.router).await?.into_iter().find(|model| model.sha256 == sha256);
    let model = model.ok_or_else(|| ApiError::not_found(format!("model {sha256} is not stored")))?;
    models::remove(&context.router, &model).await?;
    Ok(Json(describe(&context, model)))
}
