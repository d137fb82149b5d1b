//! `GET /api/v1/streams` and `GET /api/v1/streams/{name}`: committed rows of streams, read by the partition
//! itself, or in a follower's copy of it.

use crate::{
    HttpContext,
    call::{self, Reply, to_json},
    error::ApiError,
    max_age::{AGE_HEADER, MaxAge},
    procedures::json_response,
    results::Named,
};
use axum::{
    extract::{Extension, Path, Query, State, rejection::QueryRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use serde::{
    Deserialize, Serialize, Serializer,
    ser::{Error, SerializeSeq},
};
use std::sync::Arc;
use tollgate_node::{
    calls::single::SingleCall,
    runtime::executors::{FREEZE_MAX, LocalCopy},
    security::Caller,
};
use tollgate_procedures::{
    Results,
    builtin::streams::{self, STREAM_READ_ROWS_MAX, StreamBounds, StreamPage, StreamRead},
};
use tollgate_registry::privileges::Permission;
use tollgate_schema::{
    catalog::{TableDef, TableKind},
    codec::{
        CodecError, RawParam, RowReader, TableReader,
        response::{self, Tables},
    },
    mask::Mask,
    suggest::did_you_mean,
};

const LIMIT_DEFAULT: usize = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PageStart {
    partition: Option<u16>,
    offset: Option<u64>,
    limit: Option<usize>,
}

/// `GET /api/v1/streams/{name}`.
pub(crate) async fn read(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    MaxAge { copy, .. }: MaxAge,
    from: Result<Query<PageStart>, QueryRejection>,
) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let catalog = registry.catalog();
    if !caller.rights().may_read(catalog, &name) {
        return Err(caller.deny_reading(&name).into());
    }
    let id = catalog.find(&name).filter(|&id| catalog.table(id).is_clients_stream());
    let id = id.ok_or_else(|| {
        let hint = did_you_mean(&name, catalog.streams().map(|def| def.name.as_str()));
        ApiError::not_found(format!("there is no stream {name}{hint}"))
    })?;
    let stream = catalog.table(id);
    let Query(from) = from.map_err(query_error)?;
    let partitions = context.config.partitions;
    let partition = match from.partition {
        Some(partition) if partition < partitions => partition,
        Some(_) => {
            let reason = format!("must be from 0 to {}: there are {partitions} partitions", partitions - 1);
            return Err(ApiError::parameter("partition", reason));
        }
        None if partitions == 1 => 0,
        None => return Err(ApiError::parameter("partition", "is missing: offsets count in each partition")),
    };
    let limit = from.limit.unwrap_or(LIMIT_DEFAULT);
    if limit == 0 || limit > STREAM_READ_ROWS_MAX {
        return Err(ApiError::parameter("limit", format!("must be from 1 to {STREAM_READ_ROWS_MAX}")));
    }
    let offset = i64::try_from(from.offset.unwrap_or(0));
    let offset = offset.map_err(|_| ApiError::parameter("offset", "is beyond every stream"))?;
    let call = StreamRead { stream: &stream.name, offset, limit: limit as i32 };
    let reply = match copy {
        Some(copy) => read_copy(&context, copy, partition, &call).await?,
        None => call_builtin(&context, StreamRead::NAME, partition, call.parameters()).await?,
    };
    let name = stream.name.clone();
    // The rows are of the catalogue of now, in which more may be personal.
    let registry = context.router.registry();
    let mask = caller.mask(registry.catalog(), id);
    let json = reply.written(move |reply| page(&name, partition, offset, reply, mask.as_ref())).await?;
    let age_ms = copy.map_or(0, |copy| copy.age.as_millis());
    Ok(([(AGE_HEADER, age_ms.to_string())], json_response(StatusCode::OK, json)?).into_response())
}

/// What the partition would answer if it ran calls here.
async fn read_copy(
    context: &HttpContext,
    copy: LocalCopy,
    partition: u16,
    call: &StreamRead<'_>,
) -> Result<Reply, ApiError> {
    let (executors, name, offset, limit) =
        (context.executors.clone(), call.stream.to_string(), call.offset as u64, call.limit as usize);
    let read = move || {
        let view = executors.freeze_copy(partition, copy, FREEZE_MAX);
        let rows = view.map_err(|error| ApiError::unavailable("unavailable", format!("{error:#}")))?.rows;
        let stream = rows.catalog().find(&name).filter(|id| rows.catalog().table(*id).is_clients_stream());
        let stream = stream.ok_or_else(|| ApiError::not_found(format!("there is no stream {name}")))?;
        let (mut tables, mut frame) = (Vec::new(), Vec::new());
        let mut results = Results::new(&mut tables);
        let (bounds, page) = (rows.stream_bounds(stream), rows.stream_read(stream, offset, limit));
        streams::write_page(rows.catalog().table(stream), bounds, page, &mut results);
        response::write_success(&mut frame, 0, Tables { count: results.tables(), bytes: &tables });
        Ok(Reply::of_frame(frame))
    };
    tokio::task::spawn_blocking(read).await.map_err(|error| ApiError::internal(error.to_string()))?
}

/// What does not read as a query names no field by itself.
fn query_error(rejection: QueryRejection) -> ApiError {
    let text = rejection.body_text();
    let named = ["partition", "offset", "limit"].into_iter().find(|name| text.contains(name));
    match named {
        Some(name) => ApiError::parameter(name, text),
        None => ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid_parameter", text),
    }
}

async fn call_builtin(
    context: &Arc<HttpContext>,
    name: &str,
    partition: u16,
    parameters: Vec<u8>,
) -> Result<Reply, ApiError> {
    let procedure = context.router.admit(name)?;
    let destination = Some(i32::from(partition));
    Ok(call::run(context, SingleCall { procedure, parameters, destination, identity: None }).await?)
}

#[derive(Serialize)]
struct Page<'a> {
    stream: &'a str,
    partition: u16,
    /// The oldest that is still there: what was before it is trimmed.
    first_offset: i64,
    /// Where to read on.
    next_offset: i64,
    /// What the stream's next row will get.
    end_offset: i64,
    rows: Rows<'a>,
}

fn page(
    stream: &str,
    partition: u16,
    offset: i64,
    reply: &Reply,
    mask: Option<&Mask>,
) -> Result<Vec<u8>, ApiError> {
    let response = reply.success()?;
    let StreamPage { first_offset, next_offset: end_offset, rows } =
        StreamPage::read(response.tables).map_err(malformed)?;
    let last = rows.rows().last().transpose().map_err(malformed)?;
    let last = last.and_then(|mut row| row.next()?.ok()?.as_integer());
    // Beyond the end there is nothing yet; the caller stays where it is.
    let next_offset = last.map_or(offset.max(first_offset), |last| last + 1);
    let page = Page { stream, partition, first_offset, next_offset, end_offset, rows: Rows(rows, mask) };
    to_json(&page)
}

fn malformed(error: CodecError) -> ApiError {
    ApiError::internal(error.to_string())
}

/// `[{"offset","timestamp_us","values":{…}}]`.
struct Rows<'a>(TableReader<'a>, Option<&'a Mask>);

impl Serialize for Rows<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Row<'a> {
            offset: i64,
            timestamp_us: i64,
            values: Named<'a>,
        }
        let names: Vec<&str> = self.0.columns().map(|(name, _)| name).skip(2).collect();
        let mut list = serializer.serialize_seq(None)?;
        for row in self.0.rows() {
            let mut cells = row.map_err(S::Error::custom)?;
            let (offset, timestamp_us) = (head(&mut cells), head(&mut cells));
            let (Some(offset), Some(timestamp_us)) = (offset, timestamp_us) else {
                return Err(S::Error::custom("a row begins with its offset and its time"));
            };
            list.serialize_element(&Row {
                offset,
                timestamp_us,
                values: Named { names: &names, cells, mask: self.1 },
            })?;
        }
        list.end()
    }
}

fn head(cells: &mut RowReader<'_>) -> Option<i64> {
    match cells.next()?.ok()? {
        RawParam::Timestamp(micros) => Some(micros),
        other => other.as_integer(),
    }
}

#[derive(Serialize)]
struct List<'a> {
    streams: Vec<StreamInfo<'a>>,
}

#[derive(Serialize)]
struct StreamInfo<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition_column: Option<&'a str>,
    /// Columns of the message key.
    key: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'a str>,
    columns: Vec<ColumnInfo<'a>>,
    partitions: Vec<Bounds>,
}

#[derive(Serialize)]
struct ColumnInfo<'a> {
    name: &'a str,
    #[serde(rename = "type")]
    column_type: String,
}

#[derive(Serialize)]
struct Bounds {
    partition: u16,
    first_offset: i64,
    next_offset: i64,
}

/// `GET /api/v1/streams`.
pub(crate) async fn list(
    State(context): State<Arc<HttpContext>>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ApiError> {
    let registry = context.router.registry();
    let catalog = registry.catalog();
    let rights = caller.rights();
    let is_shown = |def: &&TableDef| rights.has(Permission::Monitor) || rights.may_read(catalog, &def.name);
    let mut streams: Vec<StreamInfo<'_>> = catalog.streams().filter(is_shown).map(listed).collect();
    for partition in 0..context.config.partitions {
        let reply = call_builtin(&context, StreamBounds::NAME, partition, StreamBounds::parameters()).await?;
        for bounds in StreamBounds::read(reply.success()?.tables).map_err(malformed)? {
            let StreamBounds { stream, first_offset, next_offset } = bounds;
            if let Some(listed) = streams.iter_mut().find(|listed| listed.name == stream) {
                listed.partitions.push(Bounds { partition, first_offset, next_offset });
            }
        }
    }
    json_response(StatusCode::OK, to_json(&List { streams })?)
}

fn listed(def: &TableDef) -> StreamInfo<'_> {
    let name_of = |&column: &usize| def.columns[column].name.as_str();
    let (key, topic) = match &def.kind {
        TableKind::Stream { key, topic } => (key.iter().map(name_of).collect(), topic.as_deref()),
        _ => (Vec::new(), None),
    };
    let columns = def.visible().iter();
    let columns =
        columns.map(|c| ColumnInfo { name: &c.name, column_type: c.column_type.to_string() }).collect();
    let partition_column = def.partition_column.as_ref().map(name_of);
    StreamInfo { name: &def.name, partition_column, key, topic, columns, partitions: Vec::new() }
}
