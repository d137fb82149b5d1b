//! The endpoint that streams a training set as a Parquet file.

use super::{JobState, period, start_job};
use crate::{
    arguments::{Binary, JsonBody, TimestampArg},
    error::Result,
    packs::{Files, candidate, deployed_pack},
};
use axum::{
    body::{Body, HttpBody},
    extract::{Path, State},
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::body::Frame;
use serde::{Deserialize, Serialize};
use std::{
    future::poll_fn,
    io::{self, Write},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{runtime::Handle, sync::mpsc};
use tollgate_api_http::{
    route,
    routing::{Idempotency, Routes},
};
use tollgate_services::rules::jobs::JobEvent;
use utoipa::ToSchema;

const CHUNK_BYTES: usize = 256 << 10;

/// The time after which a client that does not read loses the job, which holds a snapshot and a lock.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The features and period of a training set.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TrainingSetRequest {
    /// The policy. It is required if the pack has several that accept events.
    pub policy: Option<String>,
    /// The file contents by name. If empty, the deployed pack is used.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub files: Files,
    /// The earliest event time to include.
    #[schema(value_type = Option<String>)]
    pub since: Option<TimestampArg>,
    /// The event time at which to stop, exclusive.
    #[schema(value_type = Option<String>)]
    pub until: Option<TimestampArg>,
}

pub(super) fn routes() -> Routes<JobState> {
    vec![route!(export_training_set, Read(Rules), Leader, Retry, idempotency = Idempotency::Inherent)]
}

/// Export the features and labels of past events
#[utoipa::path(
    post,
    path = "/api/v1/packs/{pack}/export",
    tag = "packs",
    params(("pack" = String, Path, description = "The pack name.")),
    request_body = TrainingSetRequest,
    responses((
        status = 200,
        description = "A Parquet file. If the export fails after it has started, the connection is aborted.",
        content((inline(Binary) = "application/vnd.apache.parquet")),
    )),
)]
async fn export_training_set(
    State(JobState { context, lock, .. }): State<JobState>,
    Path(pack): Path<String>,
    JsonBody(request): JsonBody<TrainingSetRequest>,
) -> Result<Response> {
    let pack = candidate(deployed_pack(&context, &pack)?.name, request.files)?;

    let (sender, chunks) = mpsc::channel(4);
    let period = period(request.since, request.until);
    let out = ChunkWriter { sender, runtime: Handle::current(), buffer: Vec::new() };
    let events = start_job(&context, &lock, move |job| {
        let result = job.export_training_set(&pack, request.policy.as_deref(), period, Box::new(out));
        result.inspect_err(|error| tracing::warn!(pack = pack.name, %error, "training set export failed"))
    })?;
    let mut download = Download { first: None, chunks, events };

    // Most errors precede the first chunk, and can still determine the status.
    let first = poll_fn(|cx| download.poll_chunk(cx)).await.transpose();
    download.first = first.map_err(|error| super::job_failed(&error))?;
    Ok(([(header::CONTENT_TYPE, "application/vnd.apache.parquet")], Body::new(download)).into_response())
}

/// The job's end of a download. Unlike a `BufWriter`, it sends nothing when it is dropped after an error.
struct ChunkWriter {
    sender: mpsc::Sender<Bytes>,
    runtime: Handle,
    buffer: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == CHUNK_BYTES {
            self.flush()?;
        }
        self.buffer.write(&bytes[..bytes.len().min(CHUNK_BYTES - self.buffer.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        let send = self.sender.send_timeout(std::mem::take(&mut self.buffer).into(), SEND_TIMEOUT);
        self.runtime.block_on(send).map_err(|_| io::Error::other("the client stopped reading"))
    }
}

/// A response body that ends normally only if its job succeeds. Dropping it cancels the job.
pub(super) struct Download {
    pub(super) first: Option<Bytes>,
    pub(super) chunks: mpsc::Receiver<Bytes>,
    pub(super) events: mpsc::Receiver<JobEvent<()>>,
}

impl Download {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<anyhow::Result<Bytes>>> {
        let chunk = if self.first.is_some() { self.first.take() } else { ready!(self.chunks.poll_recv(cx)) };
        if chunk.is_some() {
            return Poll::Ready(chunk.map(Ok));
        }

        loop {
            return Poll::Ready(match ready!(self.events.poll_recv(cx)) {
                Some(JobEvent::Progress(_)) => continue,
                Some(JobEvent::End(result)) => result.err().map(Err),
                None => Some(Err(anyhow::anyhow!("the export failed; see the server log"))),
            });
        }
    }
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = anyhow::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.poll_chunk(cx).map_ok(Frame::data)
    }
}
