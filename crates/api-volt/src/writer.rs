//! The write half of a connection. It coalesces replies from the executors into as few writes as possible.

use crate::VoltContext;
use crossbeam::queue::ArrayQueue;
use parking_lot::Mutex;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    sync::{
        Notify,
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    },
};
use tollgate_config::limits;
use tollgate_engine::{call::Arrival, forwarding::Channel};
use tollgate_node::calls::request::Cancellation;
use tollgate_node::calls::volt::{self, SystemError};
use tollgate_schema::codec::response::{self, Tables};
use tollgate_services::status::connections::ConnectionMetrics;
use tollgate_sys::{
    clock,
    memory_pool::{GUARANTEED_REQUEST_BYTES, OutOfMemory, Reservation},
    tls::WriteHalf,
};

/// The handle of the "forwarding channel closed" notice. The leader sends this notice to the follower before
/// any further responses.
pub(crate) const HANDLE_CHANNEL_CLOSED: i64 = i64::MIN;

/// The reply queue of a connection.
///
/// The queue can be unbounded because the reader applies backpressure: it stops reading while more than
/// [`limits::CONNECTION_CALLS_MAX`] calls are pending or more than [`limits::CONNECTION_REPLY_BYTES_MAX`]
/// bytes are unsent.
pub(crate) struct ConnectionSink {
    replies: UnboundedSender<Outgoing>,
    waiting_calls: AtomicU32,
    memory: Mutex<ReplyMemory>,
    /// Notified when the number of pending calls or unsent bytes decreases.
    progress: Notify,
    closed: AtomicBool,
    /// A pool of reusable reply buffers.
    spare: ArrayQueue<Vec<u8>>,
    pub(crate) context: Arc<VoltContext>,
    metrics: Arc<ConnectionMetrics>,
    /// Cancels the connection's SQL statements when the client disconnects.
    pub(crate) cancellation: Cancellation,
    /// The forwarding channel, if this connection comes from a follower. On such a connection, each call
    /// handle is a request ID.
    pub(crate) channel: Option<Arc<Channel>>,
}

/// The size of the buffer pool. It is small so that thousands of connections use little memory.
const SPARES: usize = 4;
const SPARE_BYTES_MAX: usize = 256 << 10;

/// The memory of a connection's replies.
struct ReplyMemory {
    reservation: Reservation,
    /// Large replies that executors hold until their commit.
    pending_bytes: usize,
    /// Replies that are queued but not yet written to the socket.
    unsent_bytes: usize,
}

/// The bytes reserved per byte of a pending reply: two for the partition's buffer, which grows by doubling,
/// and one for a copy of the reply.
const PENDING_COPIES: usize = 3;

pub(crate) struct Outgoing {
    frames: Vec<u8>,
    calls: u32,
    /// Whether the writer stops after this message.
    last: bool,
}

impl ConnectionSink {
    pub(crate) fn new(
        context: Arc<VoltContext>,
        metrics: Arc<ConnectionMetrics>,
        channel: Option<Arc<Channel>>,
    ) -> (Arc<ConnectionSink>, UnboundedReceiver<Outgoing>) {
        let (replies, outgoing) = unbounded_channel();
        let sink = ConnectionSink {
            replies,
            waiting_calls: AtomicU32::new(0),
            memory: Mutex::new(ReplyMemory {
                reservation: context.memory_pool.reservation(),
                pending_bytes: 0,
                unsent_bytes: 0,
            }),
            progress: Notify::new(),
            closed: AtomicBool::new(false),
            spare: ArrayQueue::new(SPARES),
            context,
            metrics,
            cancellation: Cancellation::default(),
            channel,
        };

        (Arc::new(sink), outgoing)
    }

    /// Records calls that have been read and now await a reply.
    pub(crate) fn add_pending(&self, calls: u32) {
        self.waiting_calls.fetch_add(calls, Ordering::AcqRel);
        self.metrics.calls_read.fetch_add(u64::from(calls), Ordering::Relaxed);
    }

    pub(crate) fn waiting_calls(&self) -> u32 {
        self.waiting_calls.load(Ordering::Acquire)
    }

    fn is_full(&self) -> bool {
        let unsent_bytes = self.memory.lock().unsent_bytes;
        self.waiting_calls() > limits::CONNECTION_CALLS_MAX
            || unsent_bytes > limits::CONNECTION_REPLY_BYTES_MAX
            || unsent_bytes > GUARANTEED_REQUEST_BYTES && self.context.memory_pool.is_exhausted()
    }

    /// Reserves memory for a large reply before its call commits.
    pub(crate) fn reserve_reply(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let mut memory = self.memory.lock();
        memory.reservation.try_grow(PENDING_COPIES * bytes)?;
        memory.pending_bytes += bytes;
        Ok(())
    }

    /// Accounts for replies that were queued for the socket or written to it.
    fn account(&self, queued_bytes: usize, written_bytes: usize) {
        let ReplyMemory { reservation, pending_bytes, unsent_bytes } = &mut *self.memory.lock();
        // Reset the count when idle, because pending replies never arrive if the node loses leadership.
        *pending_bytes =
            if self.waiting_calls() == 0 { 0 } else { pending_bytes.saturating_sub(queued_bytes) };
        *unsent_bytes = *unsent_bytes + queued_bytes - written_bytes;
        reservation.force_resize(PENDING_COPIES * *pending_bytes + *unsent_bytes);
    }

    /// Waits until the connection can accept more calls or is closed.
    pub(crate) async fn wait_for_capacity(&self) {
        while self.is_full() && !self.closed.load(Ordering::Acquire) {
            let progress = self.progress.notified();
            if self.is_full() {
                progress.await;
            }
        }
    }

    /// Waits until no call is pending or the connection is closed.
    pub(crate) async fn drained(&self) {
        while self.waiting_calls() > 0 && !self.closed.load(Ordering::Acquire) {
            let progress = self.progress.notified();
            if self.waiting_calls() > 0 {
                progress.await;
            }
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Queues frames that complete `calls` pending calls, without recording latency.
    pub(crate) fn enqueue(&self, frames: Vec<u8>, calls: u32) {
        self.account(frames.len(), 0);
        self.metrics.replies_made.fetch_add(u64::from(calls), Ordering::Relaxed);
        // Sending fails only if the connection has closed, in which case the reply can be dropped.
        let _ = self.replies.send(Outgoing { frames, calls, last: false });
    }

    /// Queues an error response for each call handle.
    pub(crate) fn fail(&self, failures: impl IntoIterator<Item = (i64, SystemError)>) {
        let mut frames = Vec::new();
        let mut calls = 0;
        for (handle, error) in failures {
            volt::write_failure(&mut frames, handle, &error);
            calls += 1;
        }

        self.enqueue(frames, calls);
    }

    /// Queues replies and records their latency.
    pub(crate) fn send(&self, frames: Vec<u8>, arrivals: &[Arrival]) {
        self.send_at(frames, arrivals, clock::stopwatch_us());
    }

    /// Queues replies and records their latency as of `now_us`.
    pub(crate) fn send_at(&self, frames: Vec<u8>, arrivals: &[Arrival], now_us: u64) {
        self.context.latency.record(arrivals, now_us);
        self.enqueue(frames, arrivals.iter().map(|arrival| arrival.calls).sum());
    }

    /// Returns an empty reply buffer, from the pool if possible.
    pub(crate) fn buffer(&self) -> Vec<u8> {
        self.spare.pop().unwrap_or_default()
    }

    /// Returns a buffer to the pool, unless it is oversized or the pool is full.
    fn recycle(&self, mut frames: Vec<u8>) {
        if (1..=SPARE_BYTES_MAX).contains(&frames.capacity()) {
            frames.clear();
            let _ = self.spare.push(frames);
        }
    }

    /// Stops the writer after it has written the replies queued so far.
    pub(crate) fn finish(&self) {
        let _ = self.replies.send(Outgoing { frames: Vec::new(), calls: 0, last: true });
    }
}

/// The size up to which small messages are coalesced into one write.
const WRITE_BYTES: usize = 256 << 10;

/// Writes replies until the connection ends.
pub(crate) async fn write_replies(
    mut socket: WriteHalf,
    mut outgoing: UnboundedReceiver<Outgoing>,
    sink: Arc<ConnectionSink>,
) {
    let mut open_channel = sink.context.cluster.as_ref().zip(sink.channel.as_ref());
    while let Some(mut message) = outgoing.recv().await {
        while message.frames.len() < WRITE_BYTES
            && let Ok(next) = outgoing.try_recv()
        {
            message.frames.extend_from_slice(&next.frames);
            sink.recycle(next.frames);
            message.calls += next.calls;
            message.last |= next.last;
        }

        let mut written = Ok(());
        if open_channel.take_if(|(cluster, channel)| !cluster.is_open(channel)).is_some() {
            let mut notice = Vec::new();
            response::write_success(&mut notice, HANDLE_CHANNEL_CLOSED, Tables { count: 0, bytes: &[] });
            written = write_all(&mut socket, &notice).await;
        }

        if written.is_ok() {
            written = write_all(&mut socket, &message.frames).await;
        }

        sink.waiting_calls.fetch_sub(message.calls, Ordering::AcqRel);
        sink.account(0, message.frames.len());
        sink.metrics.bytes_written.fetch_add(message.frames.len() as u64, Ordering::Relaxed);
        sink.metrics.replies_written.fetch_add(u64::from(message.calls), Ordering::Relaxed);

        if let Err(error) = written {
            tracing::debug!(%error, "failed to write replies");
            sink.closed.store(true, Ordering::Release);
            sink.cancellation.cancel();
        }

        sink.recycle(message.frames);
        sink.progress.notify_waiters();
        if sink.is_closed() || message.last {
            break;
        }
    }

    let _ = socket.shutdown().await;
}

/// Writes all of `bytes`, failing if the client accepts no data for `REPLY_STALL_MAX_MS`.
async fn write_all(socket: &mut WriteHalf, mut bytes: &[u8]) -> io::Result<()> {
    // These timeouts are cheap, because no timer is registered for a write that completes immediately.
    let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
    while !bytes.is_empty() {
        match tokio::time::timeout(stall_max, socket.write(bytes)).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }

    tokio::time::timeout(stall_max, socket.flush()).await?
}
