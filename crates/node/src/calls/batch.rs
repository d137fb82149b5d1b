//! Submits many calls of one procedure together, and lets the front end await all their replies.

use super::{
    CallError,
    admission::WhenBusy,
    forwarded,
    router::{AdmissionError, CallRouter},
    single::Reply,
};
use crate::runtime::mailbox::RunOn;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::oneshot;
use tollgate_engine::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink, Target},
    failure::FailedCall,
};
use tollgate_procedures::interrupt::ReservationError;
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::codec::{
    frame::{self, Frame},
    response::Response,
};
use tollgate_sys::{clock, memory_pool::Reservation};

/// The number of copies that a front end makes of a reply while it builds its response.
const REPLY_COPIES: usize = 4;

/// The number that the front end gave to a call, and the call's outcome.
pub type NumberedOutcome = (u32, Result<Reply, CallError>);

/// The sender of a batch.
pub struct BatchClient {
    /// A description for reports about long calls.
    pub name: String,
    pub when_busy: WhenBusy,
    /// See [`ReplySink::is_abandoned`].
    pub has_gone: Box<dyn Fn() -> bool + Send + Sync>,
}

/// Calls of one procedure. Each is its own transaction, and those that share a key run in order.
pub struct CallBatch {
    procedure: ProcedureId,
    bytes: Vec<u8>,
    calls: Vec<Call>,
}

impl CallBatch {
    /// Creates an empty batch for a procedure that the router has admitted.
    pub fn new(procedure: ProcedureId) -> CallBatch {
        CallBatch { procedure, bytes: Vec::new(), calls: Vec::new() }
    }

    /// Adds a call whose parameters are [prepared](CallRouter::prepare).
    ///
    /// `number` must be unique. It also identifies the call when a follower resubmits the request, so it must
    /// depend only on the request, and not on which other calls were valid.
    pub fn push(&mut self, number: u32, target: Target, parameters: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(parameters);

        self.calls.push(Call {
            handle: number.into(),
            procedure: self.procedure,
            target,
            payload_kind: PayloadKind::Parameters,
            parameters: start..self.bytes.len() as u32,
            idempotency_key: None,
        });
    }

    /// Submits the calls, as fast as the queue has room for them. Large replies are charged to `memory`.
    ///
    /// # Errors
    ///
    /// Fails if the node is stopping or busy. No call has run in that case.
    pub async fn submit(
        self,
        router: &CallRouter,
        client: BatchClient,
        memory: Reservation,
    ) -> Result<PendingBatch, AdmissionError> {
        if router.is_stopping() {
            return Err(AdmissionError::Stopping);
        }

        let (sender, receiver) = oneshot::channel();
        let replies = Replies { outcomes: Vec::with_capacity(self.calls.len()), memory };
        if self.calls.is_empty() {
            let _ = sender.send(replies);
            return Ok(PendingBatch(receiver));
        }

        if let Some(request) = forwarded::current() {
            request.use_handles_as_steps();
        }

        let when_busy = client.when_busy;
        let sink = Sink { calls: self.calls.len(), client, waiting: Mutex::new(Some((replies, sender))) };

        let batch = Batch {
            sink: Arc::new(sink),
            received_us: clock::stopwatch_us(),
            bytes: self.bytes.into(),
            calls: self.calls,
            shortage: router.shortage(),
        };

        router.submit(batch, RunOn::Executor, when_busy).await?;
        Ok(PendingBatch(receiver))
    }
}

/// An in-flight batch.
pub struct PendingBatch(oneshot::Receiver<Replies>);

impl PendingBatch {
    /// Waits for all calls. Returns `None` if the node stops first, in which case any of the calls may have
    /// committed.
    pub async fn replies(self) -> Option<Replies> {
        self.0.await.ok()
    }
}

/// The replies to a batch.
pub struct Replies {
    /// The outcome of each call, in no particular order.
    pub outcomes: Vec<NumberedOutcome>,
    /// The memory that is reserved for the replies. Hold it until the response is built.
    pub memory: Reservation,
}

/// A sink that collects the replies, and sends them to [`PendingBatch`] once they are complete.
struct Sink {
    calls: usize,
    client: BatchClient,
    waiting: Mutex<Option<(Replies, oneshot::Sender<Replies>)>>,
}

impl ReplySink for Sink {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _: &[Arrival]) {
        let mut waiting = self.waiting.lock();
        let Some((Replies { outcomes, .. }, _)) = &mut *waiting else { return };

        let mut unread = &frames[..];
        while let Ok(Frame::Whole { body, rest }) = frame::split(unread) {
            let handle = Response::read(body).expect("the engine writes valid responses").handle;
            let frame = unread[..unread.len() - rest.len()].to_vec();
            outcomes.push((handle as u32, Ok(Reply { frame, is_repeated: false })));
            unread = rest;
        }

        for (handle, failure) in failed {
            outcomes.push((handle as u32, Err(CallError::Failed(failure))));
        }

        if outcomes.len() == self.calls
            && let Some((replies, sender)) = waiting.take()
        {
            // The caller may have been canceled.
            let _ = sender.send(replies);
        }
    }

    fn reserve_reply(&self, bytes: usize) -> Result<(), ReservationError> {
        let mut waiting = self.waiting.lock();
        let Some((replies, _)) = &mut *waiting else { return Ok(()) };
        Ok(replies.memory.try_grow(REPLY_COPIES * bytes)?)
    }

    fn is_abandoned(&self) -> bool {
        (self.client.has_gone)()
    }

    fn caller(&self) -> String {
        self.client.name.clone()
    }
}
