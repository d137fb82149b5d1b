//! Exactly-once execution of forwarded requests on the leader.
//!
//! The request's handler runs in a [`scope`], where every transaction that it submits gets a receipt. When a
//! follower resubmits the request, the handler runs again, and a transaction that has already committed
//! returns its recorded reply instead of running. A task that submits on behalf of a request must inherit the
//! scope.

use super::router::CallRouter;
use crate::peers::ticket::response_lost;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};
use tollgate_engine::{
    call::{Arrival, Batch, ReplySink},
    failure::FailedCall,
    forwarding::{self, Channel, CommittedSteps, FailureWriter, Forwarded},
};
use tollgate_procedures::{
    interrupt::ReservationError,
    system_call::{self, SystemCall},
    tasks::RunShortTaskEverywhere,
};
use tollgate_registry::registry::ProcedureId;

tokio::task_local! {
    static REQUEST: Option<Arc<Request>>;
}

/// One attempt of a forwarded request.
pub struct Request {
    channel: Arc<Channel>,
    id: u64,
    /// Set only for a batch call of the VoltDB protocol.
    write_failure: Option<FailureWriter>,
    /// Whether the handles of the calls are their step IDs, as the row numbers of a batch are.
    has_handles_as_steps: AtomicBool,
    calls: AtomicU64,
    has_committed: bool,
    unclaimed: Mutex<CommittedSteps>,
}

impl Request {
    pub fn new(channel: &Arc<Channel>, id: u64, write_failure: Option<FailureWriter>) -> Arc<Request> {
        let committed = channel.take_committed(id);
        Arc::new(Request {
            channel: channel.clone(),
            id,
            write_failure,
            has_handles_as_steps: AtomicBool::new(false),
            calls: AtomicU64::new(0),
            has_committed: !committed.is_empty(),
            unclaimed: Mutex::new(committed),
        })
    }

    /// Identifies the request's client calls by their handles instead of by counting them.
    pub(super) fn use_handles_as_steps(&self) {
        self.has_handles_as_steps.store(true, Ordering::Relaxed);
    }

    /// Returns whether an earlier attempt committed a transaction that the current attempt has not submitted
    /// again yet.
    pub fn has_unclaimed_steps(&self) -> bool {
        !self.unclaimed.lock().is_empty()
    }

    /// Replies to calls that must not run again and removes them from `batch`. The remaining calls will write
    /// receipts.
    pub(super) fn intercept(&self, router: &CallRouter, batch: &mut Batch) {
        let registry = router.registry();
        let mut steps = FxHashMap::default();
        let arrivals = [Arrival::one(batch.received_us)];

        for call in std::mem::take(&mut batch.calls) {
            let procedure = &registry.get(call.procedure).procedure;
            // A handler derives its system calls from the current data, which an earlier attempt may have
            // changed. A system call is therefore a duplicate only if its parameters match. Once an earlier
            // attempt has committed, any other system call that writes is rejected below.
            let step = if procedure.internal {
                system_step(&procedure.name) | u64::from(crc32c::crc32c(batch.parameters(&call)))
            } else if self.has_handles_as_steps.load(Ordering::Relaxed) {
                call.handle as u64
            } else {
                self.calls.fetch_add(1, Ordering::Relaxed)
            };

            // Schema changes cannot be matched by their parameter, which is only a process-local task number.
            let is_comparable = procedure.name != RunShortTaskEverywhere::NAME;
            if is_comparable && let Some(mut reply) = self.unclaimed.lock().remove(&step) {
                forwarding::set_handle(&mut reply, call.handle);
                batch.sink.send(reply, Vec::new(), &arrivals);
            } else if self.has_committed && procedure.internal && !procedure.read_only {
                batch.sink.send(Vec::new(), vec![(call.handle, response_lost())], &arrivals);
            } else {
                steps.insert(call.handle, step);
                batch.calls.push(call);
            }
        }

        let id = self.id;
        let forwarded = Forwarded {
            channel: self.channel.clone(),
            identify: Box::new(move |handle| (id, steps[&handle])),
            write_failure: self.write_failure,
        };
        batch.sink = Arc::new(Sink { inner: batch.sink.clone(), forwarded });
    }
}

/// Returns the upper 32 bits of the step IDs for the system procedure `name`.
fn system_step(name: &str) -> u64 {
    // Bit 62 separates these IDs from call counters, and the clear top bit from `ONLY_STEP`.
    u64::from(crc32c::crc32c(name.as_bytes()) >> 2 | 1 << 30) << 32
}

/// Runs `work` on behalf of `request`. `None` stands for a request that was not forwarded.
pub fn scope<F: Future>(request: Option<Arc<Request>>, work: F) -> impl Future<Output = F::Output> {
    REQUEST.scope(request, work)
}

/// Returns the request of the enclosing [`scope`].
pub fn current() -> Option<Arc<Request>> {
    REQUEST.try_with(Clone::clone).ok().flatten()
}

/// Returns whether an earlier attempt of the current request committed anything.
pub fn has_committed() -> bool {
    current().is_some_and(|request| request.has_committed)
}

/// Takes the result of a call to `C` that an earlier attempt committed, regardless of its parameters.
pub fn claim<C: SystemCall>() -> Option<C::Answer> {
    let request = current()?;
    let is_match = |step: &u64, _: &mut Vec<u8>| step >> 32 == system_step(C::NAME) >> 32;
    let (_, reply) = request.unclaimed.lock().extract_if(is_match).next()?;
    system_call::decode_response(reply).ok()
}

struct Sink {
    inner: Arc<dyn ReplySink>,
    forwarded: Forwarded,
}

#[deny(clippy::missing_trait_methods, reason = "a wrapper must delegate every method")]
impl ReplySink for Sink {
    fn forwarded(&self) -> Option<&Forwarded> {
        Some(&self.forwarded)
    }

    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, arrivals: &[Arrival]) {
        self.inner.send(frames, failed, arrivals);
    }

    fn reserve_reply(&self, bytes: usize) -> Result<(), ReservationError> {
        self.inner.reserve_reply(bytes)
    }

    fn cancellation(&self) -> Option<String> {
        self.inner.cancellation()
    }

    fn is_abandoned(&self) -> bool {
        self.inner.is_abandoned()
    }

    fn admit_system_call(&self, handle: i64) -> bool {
        self.inner.admit_system_call(handle)
    }

    fn charge_system_call(&self, held_ns: u64) {
        self.inner.charge_system_call(held_ns);
    }

    fn buffer(&self) -> Vec<u8> {
        self.inner.buffer()
    }

    fn on_rollback(&self, procedure: ProcedureId, aborted: bool) {
        self.inner.on_rollback(procedure, aborted);
    }

    fn caller(&self) -> String {
        self.inner.caller()
    }

    fn on_duplicate(&self, handle: i64) {
        self.inner.on_duplicate(handle);
    }
}
