//! The endpoint that splits a CSV file into rows, so that a client reads it as the command line does.

use crate::{
    arguments::{Json, JsonBody},
    budget,
    error::{ApiError, Result},
    route,
    routing::{Idempotency, Routes},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use tollgate_formats::csv::{Chunk, FileFormat, Position, Record};
use utoipa::ToSchema;

const ROWS_MAX: usize = 20_000;

/// An upper bound on the memory that a byte of the file needs, if it is a whole field, and that a row needs.
const MEMORY_PER_BYTE: usize = 48;
const MEMORY_PER_ROW: usize = 400;

/// Consecutive bytes of a CSV file.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CsvChunk {
    /// The uncompressed bytes in Base64. The format is detected from the first 256 KiB of text.
    data: String,
    /// Whether the file continues after these bytes.
    #[serde(default)]
    is_partial: bool,
    #[serde(default)]
    format: FileFormat,
    /// The `position` in the previous response. Omit it at the start of the file.
    #[schema(value_type = Option<Object>)]
    position: Option<Position>,
}

/// The first complete rows of a chunk.
#[derive(Serialize, ToSchema)]
struct CsvRows {
    /// The column names. Empty unless this is the start of the file.
    columns: Vec<String>,
    rows: Vec<CsvRow>,
    /// The number of bytes that were read. The next chunk must start after them.
    bytes: usize,
    /// The state of the reader, to send with the next chunk.
    #[schema(value_type = Object)]
    position: Position,
}

/// A row of a CSV file.
#[derive(Serialize, ToSchema)]
struct CsvRow {
    /// The line on which the row begins, counted from 1.
    line: u64,
    fields: Vec<Option<String>>,
    /// The reason why the row is malformed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

pub(crate) fn routes() -> Routes {
    vec![route!(
        read_csv_rows,
        Read(Rules),
        Leader,
        Retry,
        reads_rows = false,
        idempotency = Idempotency::Inherent
    )]
}

/// Decodes the request field that holds the bytes of a file.
pub fn file_bytes(data: &str) -> Result<Vec<u8>> {
    STANDARD.decode(data).map_err(|_| ApiError::parameter("data", "expected the bytes of the file in Base64"))
}

/// Split a CSV file into rows
#[utoipa::path(
    post,
    path = "/api/v1/csv/rows",
    tag = "packs",
    request_body = CsvChunk,
    responses((status = 200, description = "The rows. Nothing is stored.", body = CsvRows)),
)]
async fn read_csv_rows(JsonBody(request): JsonBody<CsvChunk>) -> Result<Json<CsvRows>> {
    budget::offload_handler().await;
    let data = file_bytes(&request.data)?;
    budget::reserve_request(data.len() * MEMORY_PER_BYTE + data.len().min(ROWS_MAX) * MEMORY_PER_ROW)?;

    let chunk = Chunk::read(&data, !request.is_partial, &request.format, request.position, ROWS_MAX);
    let Chunk { headers, rows, bytes, position } =
        chunk.map_err(|error| ApiError::parameter("data", error.to_string()))?;

    let row = |row: Record| CsvRow {
        line: row.line,
        fields: (0..row.fields.len()).map(|column| row.cell(column).map(String::from)).collect(),
        error: row.problem(position.columns()),
    };
    Ok(Json(CsvRows { columns: headers, rows: rows.into_iter().map(row).collect(), bytes, position }))
}
