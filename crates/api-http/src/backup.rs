//! `POST /api/v1/admin/backup`: sends the node's files, all of one consistent state, to `tollgate backup`.
//! `GET` says how the continuous backup is.
//!
//! The files are read on a thread of their own. It waits when this one is busy or the peer is slow: a few
//! parts of a file are all that is in memory.

use crate::{AdminContext, admin::OneAtATime, body, error::ApiError};
use axum::{
    Json,
    body::{Body, HttpBody},
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::body::Frame;
use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::sync::mpsc;
use tollgate_cluster::disk::RealDisk;
use tollgate_config::limits;
use tollgate_node::calls::router::AdmissionError;
use tollgate_services::backup::{continuous::BackupStatus, protocol::Request, source::Source};
use tollgate_sys::threads::lower_priority;

/// `status` is null on a node that does not lead, or has no place configured.
pub(crate) async fn show(
    State((context, _)): State<(Arc<AdminContext>, OneAtATime)>,
) -> Json<serde_json::Value> {
    let to = context.config.backup.to.as_ref().map(ToString::to_string);
    Json(serde_json::json!({ "to": to, "status": BackupStatus::gather(&context.status) }))
}

pub(crate) async fn send(
    State((context, one)): State<(Arc<AdminContext>, OneAtATime)>,
    uri: axum::http::Uri,
    body: Body,
) -> Result<Response, ApiError> {
    let request = body::read(body).await?;
    let request: Request =
        serde_json::from_slice(&request).map_err(|error| ApiError::malformed(error.to_string()))?;
    let permit = one.begin("another backup is being sent")?;
    if let Some(cluster) = &context.cluster
        && !cluster.wait_until_level(uri.query() != Some("without-leader")).await
    {
        return Err(ApiError::unavailable(
            "behind",
            "this node may lack what the cluster has acknowledged: ask another one, or, if the majority is lost, say --without-leader",
        ));
    }
    // The net thread sends all of it beside the calls: slower than a snapshot, which it has nothing to do
    // with.
    let bytes_per_second = context.config.snapshot.bytes_per_second.div_ceil(4);
    let opened = tokio::task::spawn_blocking(move || {
        let AdminContext { config, replication, identity, .. } = &*context;
        Source::open(
            &config.data_dir,
            config.partitions,
            replication,
            identity.cluster_start_ms,
            &RealDisk,
            &request,
        )
    });
    let source = match opened.await {
        Ok(source) => source.map_err(|error| ApiError::internal(format!("{error:#}")))?,
        Err(_) => return Err(AdmissionError::Stopping.into()),
    };
    let (sender, chunks) = mpsc::channel(limits::BACKUP_CHUNKS_WAITING_MAX);
    let work = move || {
        let _permit = permit;
        lower_priority();
        source.send(bytes_per_second, &mut |chunk| sender.blocking_send(Bytes::from(chunk)).is_ok());
    };
    let thread = std::thread::Builder::new().name("backup".to_string()).spawn(work);
    thread.map_err(|error| ApiError::internal(format!("no thread could be started: {error}")))?;
    let head = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((head, Body::new(Chunks(chunks))).into_response())
}

/// A body that is sent as it is made.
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
