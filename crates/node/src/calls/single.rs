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
    call::{Arrival, Batch, Call, IdempotencyKey, PayloadKind, ReplySink, Target},
    failure::{FailedCall, Failure, FailureKind},
};
use tollgate_procedures::parameter::ParameterError;
use tollgate_registry::registry::ProcedureId;
use tollgate_scalar::SqlError;
use tollgate_sys::clock;

/// A procedure call to submit.
pub struct SingleCall<'a> {
    /// A procedure that the router has admitted.
    pub procedure: ProcedureId,
    /// The parameter set that the caller sent.
    pub parameters: Vec<u8>,
    /// The partition specified by the caller.
    pub destination: Option<i32>,
    /// An idempotency key and its scope.
    pub identity: Option<(&'a [u8], KeyScope)>,
}

/// The outcome of [`CallRouter::prepare`]: the parameters that replace those of the caller, if any.
pub type Prepared = Result<Option<Vec<u8>>, ParameterError>;

/// An in-flight call.
pub struct Pending {
    reply: oneshot::Receiver<Result<Reply, Failure>>,
    /// A strong reference would keep the reply channel open after a shutdown.
    sink: Weak<Sink>,
    /// The reason that the call is invalid, if it was submitted only to look up its idempotency key.
    refusal: Option<ParameterError>,
}

/// The reply to a successful call.
pub struct Reply {
    /// A response frame.
    pub frame: Vec<u8>,
    /// Whether the call was a duplicate, in which case `frame` is the stored reply to the original.
    pub is_repeated: bool,
}

impl SingleCall<'_> {
    /// Applies [`CallRouter::prepare`] and submits the call. Its duration is recorded in `latency`.
    pub async fn submit(
        self,
        router: &CallRouter,
        latency: &Arc<Latency>,
        when_busy: WhenBusy,
    ) -> Result<Pending, AdmissionError> {
        let prepared = router.prepare_for(self.procedure, &self.parameters);
        self.enqueue(prepared, router, latency, when_busy, None).await
    }

    /// Like [`SingleCall::submit`], for a caller that has prepared the parameters itself.
    pub async fn submit_prepared(
        self,
        prepared: Prepared,
        router: &CallRouter,
        latency: &Arc<Latency>,
        when_busy: WhenBusy,
    ) -> Result<Pending, AdmissionError> {
        self.enqueue(prepared, router, latency, when_busy, None).await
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
            let prepared = router.prepare_for(self.procedure, &self.parameters);
            let pending =
                self.enqueue(prepared, router, latency, WhenBusy::Wait, Some(queued.clone())).await?;
            pending.reply().await
        };

        let reply = queued.outcome(call).await?;
        if let Err(CallError::Failed(Failure { kind: FailureKind::Interrupted, .. })) = reply {
            queued.check()?;
        }
        Ok(reply)
    }

    /// Returns the parameters that replace those sent, if any, and the target.
    fn route(
        &self,
        prepared: Prepared,
        router: &CallRouter,
    ) -> Result<(Option<Vec<u8>>, Target), AdmissionError> {
        let prepared = prepared?;
        let parameters = prepared.as_ref().unwrap_or(&self.parameters);
        let target = router.target(self.procedure, parameters, self.destination)?;
        Ok((prepared, target))
    }

    async fn enqueue(
        self,
        prepared: Prepared,
        router: &CallRouter,
        latency: &Arc<Latency>,
        when_busy: WhenBusy,
        queued: Option<Arc<QueuedWork>>,
    ) -> Result<Pending, AdmissionError> {
        if router.is_stopping() {
            return Err(AdmissionError::Stopping);
        }

        let mut refusal = None;
        let (prepared, target) = match self.route(prepared, router) {
            // The original may have run before a deployment made its parameters invalid. A call with no
            // parameter set at all gets the stored reply, and otherwise fails.
            Err(AdmissionError::Parameter(error)) if self.identity.is_some() => {
                refusal = Some(error);
                let target = router.target(self.procedure, &[], self.destination);
                (Some(Vec::new()), target.unwrap_or(Target::Partition(0)))
            }
            routed => routed?,
        };

        let (mut bytes, sent) = match prepared {
            Some(prepared) => (prepared, Some(self.parameters)),
            None => (self.parameters, None),
        };
        let parameters = 0..bytes.len() as u32;
        let idempotency_key =
            self.identity.map(|(key, scope)| IdempotencyKey::append(&mut bytes, key, scope, sent.as_deref()));

        let call = Call {
            handle: 0,
            procedure: self.procedure,
            target,
            payload_kind: PayloadKind::Parameters,
            parameters,
            idempotency_key,
        };

        let (sender, reply) = oneshot::channel();
        let sink = Arc::new(Sink {
            sender: Mutex::new(Some(sender)),
            is_repeated: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            latency: latency.clone(),
            queued,
        });
        let pending = Pending { reply, sink: Arc::downgrade(&sink), refusal };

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
        let reply = self.reply.await.map_err(|_| AdmissionError::Stopping)?;
        reply.map_err(|failure| match self.refusal {
            Some(refusal) if failure.kind == FailureKind::Parameter => AdmissionError::from(refusal).into(),
            _ => CallError::Failed(failure),
        })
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
