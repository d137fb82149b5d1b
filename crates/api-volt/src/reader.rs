//! The read half of a connection. The calls from each socket read are dispatched as one batch per executor.

use crate::{dispatch::Dispatcher, relay::Relay, system::SystemState, writer::ConnectionSink};
use bytes::BytesMut;
use std::{
    io,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::io::AsyncReadExt;
use tollgate_config::limits;
use tollgate_node::{
    ports::{client::read_large_frame, port::ConnectionSlot},
    runtime::mailbox::RunOn,
    security::Caller,
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_schema::codec::frame;
use tollgate_services::status::connections::ConnectionMetrics;
use tollgate_sys::{
    clock,
    memory_pool::{MemoryPool, Reservation},
    offload,
    tls::ReadHalf,
};

/// Reads calls until the client stops sending, then waits for pending replies. `leftover` holds any bytes
/// received after the login frame.
pub(crate) async fn read_calls(
    mut socket: ReadHalf,
    mut leftover: BytesMut,
    sink: Arc<ConnectionSink>,
    state: &Arc<SystemState>,
    metrics: Arc<ConnectionMetrics>,
    slot: &ConnectionSlot,
    caller: Caller,
) -> io::Result<()> {
    // Delay allocating the large buffer until the client sends a call.
    if leftover.is_empty() && socket.read_buf(&mut leftover).await? == 0 {
        return Ok(());
    }

    let mut buffer = BytesMut::with_capacity(limits::READ_BYTES);
    buffer.extend_from_slice(&leftover);
    drop(leftover);

    let identity = caller.client_identity(slot.peer);
    let mut dispatcher = Dispatcher::new(state.clone(), sink.clone(), metrics.clone(), caller);
    let mut relay = Relay::new(sink.context.clone(), sink.clone(), identity);
    let mut run_on = RunOn::NetThread;
    let mut full_reads = 0;

    loop {
        let complete = complete_frames(&buffer)?;
        // Wait for actual data before reserving memory, so that a length prefix alone cannot drain the pool.
        let is_large = complete.bytes == 0 && buffer.len() >= limits::READ_BYTES / 2;
        let (bytes, memory) = if is_large {
            run_on = RunOn::Executor;
            let pool = &sink.context.memory_pool;
            read_large_call(&mut socket, &buffer.split(), complete.missing, pool, &sink).await?.unzip()
        } else {
            ((complete.bytes > 0).then(|| buffer.split_to(complete.bytes)), None)
        };

        if let Some(bytes) = bytes {
            metrics.bytes_read.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            let received_us = clock::stopwatch_us();
            slot.record_call_at(received_us);

            let length = bytes.len();
            let dispatch = pin!(async {
                match &mut relay {
                    Some(relay) => relay.dispatch(&mut dispatcher, bytes, run_on, received_us).await,
                    None => dispatcher.dispatch(bytes, run_on, received_us).await,
                }
            });
            offload::if_large(length, dispatch).await?;
        }

        drop(memory);
        sink.wait_for_capacity().await;
        if sink.is_closed() {
            return Ok(());
        }

        buffer.reserve(limits::READ_BYTES / 4);
        let read = socket.read_buf(&mut buffer).await;
        if read.is_err() {
            sink.cancellation.cancel();
        }
        if read? == 0 {
            // Dropping the relay propagates the disconnect to the leader.
            drop(relay);
            let grace_period = Duration::from_millis(limits::QUERY_AFTER_HANG_UP_MAX_MS);
            if tokio::time::timeout(grace_period, sink.drained()).await.is_err() {
                sink.cancellation.cancel();
                sink.drained().await;
            }

            return Ok(());
        }

        full_reads = if buffer.len() == buffer.capacity() { full_reads + 1 } else { 0 };
        run_on = if full_reads > limits::FULL_READS_MAX { RunOn::Executor } else { RunOn::NetThread };
    }
}

/// Reads the rest of a large frame once there is memory for it. If there is none, skips the frame, fails its
/// call and returns `None`.
async fn read_large_call(
    socket: &mut ReadHalf,
    start: &[u8],
    missing: usize,
    pool: &MemoryPool,
    sink: &ConnectionSink,
) -> io::Result<Option<(BytesMut, Reservation)>> {
    let length = start.len() + missing;
    let mut memory = pool.reservation();
    let Err(error) = memory.resize(length).await else {
        return Ok(Some((read_large_frame(socket, start, length).await?, memory)));
    };

    let handle = Invocation::read(&start[4..]).map_err(|_| error)?.handle;
    tokio::io::copy(&mut socket.take(missing as u64), &mut tokio::io::sink()).await?;
    sink.add_pending(1);
    sink.fail([(handle, error.into())]);
    Ok(None)
}

struct CompleteFrames {
    /// The number of buffered bytes that form complete frames.
    bytes: usize,
    /// The number of bytes needed to complete the next frame.
    missing: usize,
}

fn complete_frames(buffer: &[u8]) -> io::Result<CompleteFrames> {
    let mut rest = buffer;
    loop {
        match frame::split(rest) {
            Ok(frame::Frame::Whole { rest: after, .. }) => rest = after,
            Ok(frame::Frame::Partial { missing }) => {
                return Ok(CompleteFrames { bytes: buffer.len() - rest.len(), missing });
            }
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }
}
