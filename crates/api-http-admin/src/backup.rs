//! Handlers for `/api/v1/admin/backup`. `POST` streams a consistent set of the node's files to `tollgate
//! backup`, and `GET` returns the status of the continuous backup.
//!
//! A dedicated thread reads the files into a bounded channel, so only a few chunks are in memory even if the
//! client is slow.

use crate::{
    AdminContext,
    admin::OperationLock,
    arguments::{Binary, JsonBody, QueryParams},
    error::{ApiError, Result},
};
use axum::{
    Json,
    body::{Body, HttpBody},
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::body::Frame;
use serde::{Deserialize, Serialize};
use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::mpsc;
use tollgate_api_http::{route, routing::Routes};
use tollgate_backup::{protocol::Request, source::Source};
use tollgate_config::limits;
use tollgate_node::{calls::router::AdmissionError, runtime::status_board::BackupStatus};
use tollgate_sys::threads::lower_priority;
use utoipa::{IntoParams, ToSchema};

#[derive(Serialize, ToSchema)]
pub(crate) struct ContinuousBackup {
    /// The destination, if one is configured.
    to: Option<String>,
    /// Null on followers and if no destination is configured.
    status: Option<BackupStatus>,
}

pub(crate) fn routes() -> Routes<(Arc<AdminContext>, OperationLock)> {
    vec![
        route!(get_backup_status, Read(Monitor), AnyNode, Retry, is_for_operators = true),
        route!(stream_backup, Change(Backup), AnyNode, NoRetry, is_for_operators = true),
    ]
}

/// Get the status of the continuous backup
#[utoipa::path(
    get, path = "/api/v1/admin/backup", tag = "admin",
    responses((status = 200, description = "The destination and status", body = ContinuousBackup))
)]
async fn get_backup_status(
    State((context, _lock)): State<(Arc<AdminContext>, OperationLock)>,
) -> Json<ContinuousBackup> {
    let to = context.config.backup.to.as_ref().map(ToString::to_string);
    Json(ContinuousBackup { to, status: context.status.backup() })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct BackupOptions {
    /// Whether to back up even if the cluster has no leader. Acknowledged transactions may be missing.
    #[serde(rename = "without-leader")]
    #[param(value_type = Option<bool>)]
    without_leader: Option<Flag>,
}

/// A boolean query parameter, which is true if it has no value.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Flag {
    #[serde(alias = "")]
    True,
    False,
}

/// Stream backup files to `tollgate backup`
#[utoipa::path(
    post, path = "/api/v1/admin/backup", tag = "admin",
    params(BackupOptions),
    request_body = Request,
    responses((status = 200, description = "The files", content((inline(Binary) = "application/octet-stream"))))
)]
async fn stream_backup(
    State((context, lock)): State<(Arc<AdminContext>, OperationLock)>,
    QueryParams(options): QueryParams<BackupOptions>,
    JsonBody(request): JsonBody<Request>,
) -> Result<Response> {
    let permit = lock.begin("another backup is in progress")?;
    if let Some(cluster) = &context.cluster
        && !cluster.wait_until_caught_up(options.without_leader != Some(Flag::True)).await
    {
        return Err(ApiError::unavailable(
            "behind",
            "this node may be missing committed transactions; back up another node, or pass \
             --without-leader if the cluster has lost quorum",
        ));
    }

    // Unlike a snapshot, a backup shares the network thread with client calls, so its rate limit is lower.
    let bytes_per_second = context.config.snapshot.bytes_per_second.div_ceil(4);
    let awaits_promotion = context.board.supervisor.awaits_promotion();
    let opened = tokio::task::spawn_blocking(move || {
        let AdminContext { config, replication, identity, disk_tier, .. } = &*context;
        Source::open(
            &config.data_dir,
            disk_tier,
            config.partitions,
            replication,
            identity.cluster_start_ms,
            &request,
        )
    });
    let mut source = match opened.await {
        Ok(source) => source.map_err(|error| ApiError::internal(format!("{error:#}")))?,
        Err(_) => return Err(AdmissionError::Stopping.into()),
    };
    source.offer.awaits_promotion = awaits_promotion;

    let (sender, chunks) = mpsc::channel(limits::BACKUP_CHUNKS_WAITING_MAX);
    let work = move || {
        let _permit = permit;
        lower_priority();
        source.send(bytes_per_second, &mut |chunk| sender.blocking_send(Bytes::from(chunk)).is_ok());
    };
    let thread = std::thread::Builder::new().name("backup".to_string()).spawn(work);
    thread.map_err(|error| ApiError::internal(format!("cannot start the backup thread: {error}")))?;

    let head = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((head, Body::new(Chunks(chunks))).into_response())
}

/// A response body that is streamed from a channel.
pub(crate) struct Chunks(pub(crate) mpsc::Receiver<Bytes>);

impl HttpBody for Chunks {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(cx).map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}
