//! The writing half of a connection: replies come from executors, leave in as few writes as possible.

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
use tollgate_node::calls::volt::{self, SystemError};
use tollgate_schema::codec::response::{self, Tables};
use tollgate_services::{sql::Cancellation, status::connections::ConnectionMetrics};
use tollgate_sys::{
    clock,
    memory_pool::{GUARANTEED_REQUEST_BYTES, OutOfMemory, Reservation},
    tls::WriteHalf,
};

/// The handle of the notice that precedes all responses that a leader sends after the channel closed.
pub(crate) const HANDLE_CHANNEL_CLOSED: i64 = i64::MIN;

/// Where executors put replies. The channel is unbounded because the calls are bounded: a reader takes no
/// more calls while [`limits::CONNECTION_CALLS_MAX`] wait or [`limits::CONNECTION_REPLY_BYTES_MAX`] are
/// unsent.
pub(crate) struct ConnectionSink {
    replies: UnboundedSender<Outgoing>,
    waiting_calls: AtomicU32,
    memory: Mutex<ReplyMemory>,
    /// Told when either went down.
    eased: Notify,
    closed: AtomicBool,
    /// Buffers that were written, to be filled again.
    spare: ArrayQueue<Vec<u8>>,
    pub(crate) context: Arc<VoltContext>,
    facts: Arc<ConnectionMetrics>,
    /// Of all its statements, for when the peer has gone.
    pub(crate) cancellation: Cancellation,
    /// Set if a follower forwards the calls. Their handles are then request IDs.
    pub(crate) channel: Option<Arc<Channel>>,
}

/// Buffers a connection keeps, and how large at most: a thousand connections must not hold memory worth
/// speaking of.
const SPARES: usize = 4;
const SPARE_BYTES_MAX: usize = 256 << 10;

/// The memory of a connection's replies.
struct ReplyMemory {
    reservation: Reservation,
    /// Large replies that executors hold until their commit.
    pending_bytes: usize,
    /// Replies that wait for the socket.
    unsent_bytes: usize,
}

/// A pending reply is in its partition's buffer, which grows by doubling, and is then copied.
const PENDING_COPIES: usize = 3;

pub(crate) struct Outgoing {
    frames: Vec<u8>,
    calls: u32,
    /// Nothing comes after this.
    last: bool,
}

impl ConnectionSink {
    pub(crate) fn new(
        context: Arc<VoltContext>,
        facts: Arc<ConnectionMetrics>,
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
            eased: Notify::new(),
            closed: AtomicBool::new(false),
            spare: ArrayQueue::new(SPARES),
            context,
            facts,
            cancellation: Cancellation::default(),
            channel,
        };
        (Arc::new(sink), outgoing)
    }

    /// Calls that were taken in and are not answered.
    pub(crate) fn expect(&self, calls: u32) {
        self.waiting_calls.fetch_add(calls, Ordering::AcqRel);
        self.facts.calls_read.fetch_add(u64::from(calls), Ordering::Relaxed);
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
        // A pending reply never arrives if its leader loses the term.
        *pending_bytes =
            if self.waiting_calls() == 0 { 0 } else { pending_bytes.saturating_sub(queued_bytes) };
        *unsent_bytes = *unsent_bytes + queued_bytes - written_bytes;
        reservation.force_resize(PENDING_COPIES * *pending_bytes + *unsent_bytes);
    }

    /// Waits until the peer may send more, or will never.
    pub(crate) async fn room(&self) {
        while self.is_full() && !self.closed.load(Ordering::Acquire) {
            let eased = self.eased.notified();
            if self.is_full() {
                eased.await;
            }
        }
    }

    /// Waits until every call is answered.
    pub(crate) async fn drained(&self) {
        while self.waiting_calls() > 0 && !self.closed.load(Ordering::Acquire) {
            let eased = self.eased.notified();
            if self.waiting_calls() > 0 {
                eased.await;
            }
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// A reply the front end made itself.
    pub(crate) fn answer(&self, frames: Vec<u8>, calls: u32) {
        self.account(frames.len(), 0);
        self.facts.replies_made.fetch_add(u64::from(calls), Ordering::Relaxed);
        // The writer is gone when the connection is: then nobody waits for the reply.
        let _ = self.replies.send(Outgoing { frames, calls, last: false });
    }

    /// Tells each call, by its handle, why it was not done.
    pub(crate) fn fail(&self, failures: impl IntoIterator<Item = (i64, SystemError)>) {
        let (mut frames, mut calls) = (Vec::new(), 0);
        for (handle, error) in failures {
            volt::write_failure(&mut frames, handle, &error);
            calls += 1;
        }
        self.answer(frames, calls);
    }

    /// Replies that leave now.
    pub(crate) fn send(&self, frames: Vec<u8>, arrivals: &[Arrival]) {
        self.send_at(frames, arrivals, clock::stopwatch_us());
    }

    /// Replies that leave at `now_us`.
    pub(crate) fn send_at(&self, frames: Vec<u8>, arrivals: &[Arrival], now_us: u64) {
        self.context.latency.record(arrivals, now_us);
        self.answer(frames, arrivals.iter().map(|arrival| arrival.calls).sum());
    }

    /// An empty buffer for replies, best one that was written before.
    pub(crate) fn buffer(&self) -> Vec<u8> {
        self.spare.pop().unwrap_or_default()
    }

    /// Keeps a buffer that was written, if it is of a usual size and there is room.
    fn keep(&self, mut frames: Vec<u8>) {
        if (1..=SPARE_BYTES_MAX).contains(&frames.capacity()) {
            frames.clear();
            let _ = self.spare.push(frames);
        }
    }

    /// No more calls are taken in: the writer ends after what it was given so far.
    pub(crate) fn finish(&self) {
        let _ = self.replies.send(Outgoing { frames: Vec::new(), calls: 0, last: true });
    }
}

/// Small messages are put together up to this size before they are written.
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
            sink.keep(next.frames);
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
        sink.facts.bytes_written.fetch_add(message.frames.len() as u64, Ordering::Relaxed);
        sink.facts.replies_written.fetch_add(u64::from(message.calls), Ordering::Relaxed);
        if let Err(error) = written {
            tracing::debug!(%error, "replies could not be written");
            sink.closed.store(true, Ordering::Release);
            sink.cancellation.cancel();
        }
        sink.keep(message.frames);
        sink.eased.notify_waiters();
        if sink.is_closed() || message.last {
            break;
        }
    }
    let _ = socket.shutdown().await;
}

/// Gives up on a peer that takes no byte for too long.
async fn write_all(socket: &mut WriteHalf, mut bytes: &[u8]) -> io::Result<()> {
    // Most writes go through at once, and then no timer is set.
    let stall_max = Duration::from_millis(limits::REPLY_STALL_MAX_MS);
    while !bytes.is_empty() {
        match tokio::time::timeout(stall_max, socket.write(bytes)).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            taken => bytes = &bytes[taken..],
        }
    }
    tokio::time::timeout(stall_max, socket.flush()).await?
}
