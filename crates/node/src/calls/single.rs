//! Submits a single client call and lets the front end await its reply.

use super::{
    CallError,
    admission::WhenBusy,
    alongside,
    latency::Latency,
    request::{QueuedWork, RequestContext},
    router::{AdmissionError, CallRouter},
};
use crate::runtime::mailbox::RunOn;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering},
};
use tokio::sync::oneshot;
pub use tollgate_engine::call::KeyScope;
use tollgate_engine::{
    call::{Arrival, Batch, Call, PayloadKind, ReplySink},
    failure::{FailedCall, Failure, FailureKind},
};
use tollgate_registry::registry::ProcedureId;
use tollgate_scalar::SqlError;
use tollgate_sys::clock;

/// A procedure call to submit.
pub struct SingleCall<'a> {
    /// A procedure that the router has admitted.
    pub procedure: ProcedureId,
    /// The parameter set.
    pub parameters: Vec<u8>,
    /// The partition specified by the caller.
    pub destination: Option<i32>,
    /// An idempotency key and its scope.
    pub identity: Option<(&'a [u8], KeyScope)>,
}

/// An in-flight call.
pub struct Pending {
    reply: oneshot::Receiver<Result<Reply, Failure>>,
    /// A strong reference would keep the reply channel open after a shutdown.
    sink: Weak<Sink>,
}

/// The reply to a successful call.
pub struct Reply {
    /// A response frame.
    pub frame: Vec<u8>,
    /// Whether the call was a duplicate, in which case `frame` is the stored reply to the original.
    pub is_repeated: bool,
}

impl SingleCall<'_> {
    /// Submits the call, waiting for room in the queue if necessary. Its duration is recorded in `latency`.
    pub async fn submit(
        self,
        router: &CallRouter,
        latency: &Arc<Latency>,
    ) -> Result<Pending, AdmissionError> {
        self.prepare(router)?.submit_prepared(router, latency, WhenBusy::Wait).await
    }

    /// Applies [`CallRouter::prepare`] to the parameters.
    pub fn prepare(self, router: &CallRouter) -> Result<Self, AdmissionError> {
        Ok(SingleCall { parameters: router.prepare_for(self.procedure, self.parameters)?, ..self })
    }

    /// Submits a call whose parameters have already been prepared. Its duration is recorded in `latency`.
    pub async fn submit_prepared(
        self,
        router: &CallRouter,
        latency: &Arc<Latency>,
        when_busy: WhenBusy,
    ) -> Result<Pending, AdmissionError> {
        self.enqueue(router, latency, when_busy, None).await
    }

    /// Runs the call on behalf of `request`, whose timeout and cancellation interrupt it.
    ///
    /// # Errors
    ///
    /// The outer error means that the call was canceled and had no effect.
    pub async fn run_for(
        self,
        request: &RequestContext,
        router: &CallRouter,
        latency: &Arc<Latency>,
    ) -> Result<Result<Reply, CallError>, SqlError> {
        let queued = QueuedWork::new(request);
        let call = async {
            let call = self.prepare(router)?;
            let pending = call.enqueue(router, latency, WhenBusy::Wait, Some(queued.clone())).await?;
            pending.reply().await
        };

        let reply = queued.outcome(call).await?;
        if let Err(CallError::Failed(Failure { kind: FailureKind::Interrupted, .. })) = reply {
            queued.check()?;
        }
        Ok(reply)
    }

    async fn enqueue(
        self,
        router: &CallRouter,
        latency: &Arc<Latency>,
        when_busy: WhenBusy,
        queued: Option<Arc<QueuedWork>>,
    ) -> Result<Pending, AdmissionError> {
        if router.is_stopping() {
            return Err(AdmissionError::Stopping);
        }

        let mut bytes = self.parameters;
        let target = router.target(self.procedure, &bytes, self.destination)?;
        let parameters = 0..bytes.len() as u32;
        let identity = self.identity.map(|(key, scope)| {
            bytes.extend_from_slice(key);
            (parameters.end..bytes.len() as u32, scope)
        });

        let call = Call {
            handle: 0,
            procedure: self.procedure,
            target,
            payload_kind: PayloadKind::Parameters,
            parameters,
            idempotency_key: identity,
        };

        let (sender, reply) = oneshot::channel();
        let sink = Arc::new(Sink {
            sender: Mutex::new(Some(sender)),
            is_repeated: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            latency: latency.clone(),
            queued,
        });
        let pending = Pending { reply, sink: Arc::downgrade(&sink) };

        let batch = Batch {
            sink,
            received_us: clock::stopwatch_us(),
            bytes: Bytes::from(bytes),
            calls: vec![call],
            shortage: router.shortage(),
        };

        router.submit(batch, RunOn::NetThread, when_busy).await?;
        Ok(pending)
    }
}

impl Pending {
    pub async fn reply(self) -> Result<Reply, CallError> {
        // A sink is dropped without a reply only during shutdown.
        self.reply.await.map_err(|_| AdmissionError::Stopping)?.map_err(CallError::Failed)
    }

    /// Like [`Pending::reply`], but the call no longer starts once `disconnected` has completed.
    pub async fn reply_while_connected(
        self,
        disconnected: impl Future<Output = ()>,
    ) -> Result<Reply, CallError> {
        let sink = self.sink.clone();
        let abandon = async {
            disconnected.await;
            if let Some(sink) = sink.upgrade() {
                sink.is_abandoned.store(true, Ordering::Relaxed);
            }
        };

        alongside(self.reply(), abandon).await
    }
}

/// A sink that sends the reply to `Pending`.
struct Sink {
    sender: Mutex<Option<oneshot::Sender<Result<Reply, Failure>>>>,
    is_repeated: AtomicBool,
    is_abandoned: AtomicBool,
    latency: Arc<Latency>,
    queued: Option<Arc<QueuedWork>>,
}

impl ReplySink for Sink {
    fn send(&self, frame: Vec<u8>, mut failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        assert!(
            matches!(arrivals, [Arrival { calls: 1, .. }]),
            "expected exactly one call, got {arrivals:?}"
        );

        self.latency.record(arrivals, clock::stopwatch_us());
        if let Some(sender) = self.sender.lock().take() {
            let reply = match failed.pop() {
                Some((_, failure)) => Err(failure),
                None => Ok(Reply { frame, is_repeated: self.is_repeated.load(Ordering::Acquire) }),
            };

            // The caller may have been canceled.
            let _ = sender.send(reply);
        }
    }

    fn cancellation(&self) -> Option<String> {
        self.queued.as_ref()?.start().err().map(|error| error.message)
    }

    fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    fn on_duplicate(&self, _handle: i64) {
        self.is_repeated.store(true, Ordering::Release);
    }
}
