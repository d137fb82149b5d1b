//! Handlers for `/api/v1/streams`: lists streams and reads their committed rows, on the leader or from a
//! follower's replica.

use crate::{
    AppState, HttpContext,
    call::{self, Reply, to_json},
    error::{ApiError, Result},
    max_age::{AGE_HEADER, MaxAge},
    procedures::json_response,
    results::Named,
    route,
    routing::Routes,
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
    runtime::executors::{LocalCopy, READ_SNAPSHOT_TIMEOUT},
    security::Caller,
};
use tollgate_procedures::{
    Results,
    builtin::streams::{self, STREAM_READ_ROWS_MAX, StreamBounds, StreamPage, StreamRead},
    storage::tier::DiskError,
};
use tollgate_registry::privileges::Permission;
use tollgate_rules::runtime::notifications;
use tollgate_schema::{
    catalog::{TableDef, TableKind},
    codec::{
        CodecError, RawParam, RowReader, TableReader,
        response::{self, Tables},
    },
    mask::Mask,
    suggest::did_you_mean,
    types::Type,
};
use utoipa::{IntoParams, ToSchema};

const LIMIT_DEFAULT: usize = 100;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct PageStart {
    /// Required if there is more than one partition.
    partition: Option<u16>,
    /// The offset of the first row. The default is the oldest retained row.
    offset: Option<u64>,
    /// The maximum number of rows. The default is 100.
    limit: Option<usize>,
}

pub(crate) fn routes() -> Routes {
    vec![
        route!(read_stream, Login, LeaderOrReplica, Retry, is_bounded = true, is_long_running = true),
        route!(list_streams, Login, Leader, Retry),
    ]
}

/// Get a page of rows from one partition of a stream
#[utoipa::path(
    get, path = "/api/v1/streams/{name}", tag = "streams",
    params(("name" = String, Path, description = "The name of the stream"), PageStart, MaxAge),
    responses((
        status = 200, description = "Committed rows", body = Page<'_>,
        headers(("Tollgate-Age-Ms" = u64, description = "The age of the data in milliseconds"))
    ))
)]
async fn read_stream(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    MaxAge { copy, .. }: MaxAge,
    from: Result<Query<PageStart>, QueryRejection>,
) -> Result<Response> {
    let registry = context.router.registry();
    let catalog = registry.catalog();
    if !caller.privileges().may_read(catalog, &name) {
        return Err(caller.deny_reading(&name).into());
    }

    let id = catalog.find(&name).filter(|&id| catalog.table(id).is_readable_stream());
    let id = id.ok_or_else(|| {
        let hint = did_you_mean(&name, catalog.streams().map(|def| def.name.as_str()));
        ApiError::not_found(format!("stream {name} does not exist{hint}"))
    })?;
    let stream = catalog.table(id);

    let Query(from) = from.map_err(query_error)?;
    let partitions = context.config.partitions;
    let partition = match from.partition {
        Some(partition) if partition < partitions => partition,
        Some(_) => {
            let reason =
                format!("must be between 0 and {} (there are {partitions} partitions)", partitions - 1);
            return Err(ApiError::parameter("partition", reason));
        }
        None if partitions == 1 => 0,
        None => {
            return Err(ApiError::parameter("partition", "is required, because offsets are per partition"));
        }
    };

    let limit = from.limit.unwrap_or(LIMIT_DEFAULT);
    if limit == 0 || limit > STREAM_READ_ROWS_MAX {
        return Err(ApiError::parameter("limit", format!("must be between 1 and {STREAM_READ_ROWS_MAX}")));
    }

    let offset = i64::try_from(from.offset.unwrap_or(0));
    let offset = offset.map_err(|_| ApiError::parameter("offset", "is out of range"))?;
    let call = StreamRead { stream: &stream.name, offset, limit: limit as i32 };
    let reply = match copy {
        Some(copy) => read_replica(&context, copy, partition, &call).await?,
        None => call_builtin(&context, StreamRead::NAME, partition, call.parameters()).await?,
    };
    let name = stream.name.clone();
    let types: Vec<Type> = stream.visible().iter().map(|column| column.column_type).collect();

    // Reload the catalog, because more columns may have been marked as personal during the read.
    let registry = context.router.registry();
    let mask = caller.mask(registry.catalog(), id);
    let json =
        reply.encode_with(move |reply| page(&name, partition, offset, reply, mask.as_ref(), &types)).await?;
    let age_ms = copy.map_or(0, |copy| copy.age.as_millis());
    Ok(([(AGE_HEADER, age_ms.to_string())], json_response(StatusCode::OK, json)?).into_response())
}

/// Reads a page from the local replica, in the same format as a `StreamRead` reply.
async fn read_replica(
    context: &HttpContext,
    copy: LocalCopy,
    partition: u16,
    call: &StreamRead<'_>,
) -> Result<Reply> {
    let executors = context.executors.clone();
    let name = call.stream.to_string();
    let offset = call.offset as u64;
    let limit = call.limit as usize;
    let read = move || {
        let view = executors.freeze_copy(partition, copy, READ_SNAPSHOT_TIMEOUT);
        let rows = view.map_err(|error| ApiError::unavailable("unavailable", format!("{error:#}")))?.rows;
        let stream = rows.catalog().find(&name).filter(|id| rows.catalog().table(*id).is_readable_stream());
        let stream = stream.ok_or_else(|| ApiError::not_found(format!("stream {name} does not exist")))?;

        let mut tables = Vec::new();
        let mut frame = Vec::new();
        let mut results = Results::new(&mut tables);
        let bounds = rows.stream_bounds(stream);
        let page = rows.stream_read(stream, offset, limit);
        DiskError::catch(|| streams::write_page(rows.catalog().table(stream), bounds, page, &mut results))
            .map_err(|error| ApiError::unavailable("unavailable", error.to_string()))?;
        response::write_success(&mut frame, 0, Tables { count: results.tables(), bytes: &tables });
        Ok(Reply::from_frame(frame))
    };

    tokio::task::spawn_blocking(read).await.map_err(ApiError::internal)?
}

/// Converts a query string error. The error has no field name, so the name is inferred from its message.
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
) -> Result<Reply> {
    let procedure = context.router.admit(name)?;
    let destination = Some(i32::from(partition));
    Ok(call::run(context, SingleCall { procedure, parameters, destination, identity: None }).await?)
}

#[derive(Serialize, ToSchema)]
#[schema(as = StreamPage)]
struct Page<'a> {
    stream: &'a str,
    partition: u16,
    /// The offset of the oldest retained row.
    first_offset: i64,
    /// The offset at which the next page starts.
    next_offset: i64,
    /// The offset of the next row appended to the stream.
    end_offset: i64,
    #[schema(value_type = Vec<StreamRow<'a>>)]
    rows: Rows<'a>,
}

fn page(
    stream: &str,
    partition: u16,
    offset: i64,
    reply: &Reply,
    mask: Option<&Mask>,
    types: &[Type],
) -> Result<Vec<u8>> {
    let response = reply.success()?;
    let StreamPage { first_offset, next_offset: end_offset, rows } =
        StreamPage::read(response.tables).map_err(malformed)?;
    let last = rows.rows().last().transpose().map_err(malformed)?;
    let last = last.and_then(|mut row| row.next()?.ok()?.as_integer());

    // A read past the end returns no rows and does not advance the offset.
    let next_offset = last.map_or(offset.max(first_offset), |last| last + 1);
    let page =
        Page { stream, partition, first_offset, next_offset, end_offset, rows: Rows(rows, mask, types) };
    to_json(&page)
}

fn malformed(error: CodecError) -> ApiError {
    ApiError::internal(error)
}

#[derive(Serialize, ToSchema)]
struct StreamRow<'a> {
    offset: i64,
    timestamp_us: i64,
    /// The values by column name.
    #[schema(value_type = std::collections::BTreeMap<String, serde_json::Value>)]
    values: Named<'a>,
}

/// Stream rows, serialized as `[{"offset","timestamp_us","values":{…}}]`.
struct Rows<'a>(TableReader<'a>, Option<&'a Mask>, &'a [Type]);

impl Serialize for Rows<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let names: Vec<&str> = self.0.columns().map(|(name, _)| name).skip(2).collect();
        let mut list = serializer.serialize_seq(None)?;
        for row in self.0.rows() {
            let mut cells = row.map_err(S::Error::custom)?;
            let missing = || S::Error::custom("stream row is missing its offset or timestamp");
            let offset = next_integer(&mut cells).ok_or_else(missing)?;
            let timestamp_us = next_integer(&mut cells).ok_or_else(missing)?;

            list.serialize_element(&StreamRow {
                offset,
                timestamp_us,
                values: Named { names: &names, cells, mask: self.1, types: self.2 },
            })?;
        }

        list.end()
    }
}

fn next_integer(cells: &mut RowReader<'_>) -> Option<i64> {
    match cells.next()?.ok()? {
        RawParam::Timestamp(micros) => Some(micros),
        other => other.as_integer(),
    }
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct StreamList {
    pub streams: Vec<StreamInfo>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct StreamInfo {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition_column: Option<String>,
    /// Columns of the message key.
    pub key: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    pub columns: Vec<StreamColumn>,
    pub partitions: Vec<StreamOffsets>,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct StreamColumn {
    pub name: String,
    #[serde(rename = "type")]
    pub column_type: String,
}

#[derive(Serialize, Deserialize, ToSchema)]
pub struct StreamOffsets {
    pub partition: u16,
    pub first_offset: i64,
    pub next_offset: i64,
}

/// List the streams that the caller may see, with their offset ranges
#[utoipa::path(
    get, path = "/api/v1/streams", tag = "streams",
    responses((status = 200, description = "The streams", body = StreamList))
)]
async fn list_streams(State(context): AppState, Extension(caller): Extension<Caller>) -> Result<Response> {
    let registry = context.router.registry();
    let catalog = registry.catalog();
    let rights = caller.privileges();
    let is_shown = |def: &&TableDef| rights.has(Permission::Monitor) || rights.may_read(catalog, &def.name);
    let built_in = notifications::streams_in_use(registry.policies());
    let built_in = built_in.into_iter().filter_map(|name| Some(catalog.table(catalog.find(name)?)));
    let mut streams: Vec<_> = catalog.streams().chain(built_in).filter(is_shown).map(stream_info).collect();

    for partition in 0..context.config.partitions {
        let reply = call_builtin(&context, StreamBounds::NAME, partition, StreamBounds::parameters()).await?;
        let all = StreamBounds::read(reply.success()?.tables).map_err(malformed)?;
        for stream in &mut streams {
            let bounds = all.iter().find(|bounds| bounds.stream == stream.name);
            let (first_offset, next_offset) =
                bounds.map_or((0, 0), |bounds| (bounds.first_offset, bounds.next_offset));
            stream.partitions.push(StreamOffsets { partition, first_offset, next_offset });
        }
    }

    json_response(StatusCode::OK, to_json(&StreamList { streams })?)
}

fn stream_info(def: &TableDef) -> StreamInfo {
    let name_of = |&column: &usize| def.columns[column].name.clone();
    let (key, topic) = match &def.kind {
        _ if def.is_notification_stream() => (Vec::new(), Some(def.name.clone())),
        TableKind::Stream { key, topic } => (key.iter().map(name_of).collect(), topic.clone()),
        _ => (Vec::new(), None),
    };

    let columns = def.visible().iter();
    let columns = columns
        .map(|column| StreamColumn { name: column.name.clone(), column_type: column.column_type.to_string() })
        .collect();
    let partition_column = def.partition_column.as_ref().map(name_of);
    StreamInfo { name: def.name.clone(), partition_column, key, topic, columns, partitions: Vec::new() }
}
