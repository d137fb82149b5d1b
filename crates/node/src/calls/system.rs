//! Calls system procedures on behalf of server components. Any number of calls can be submitted together.
//! They form one batch, and the results are returned once all have completed. Calls and results are
//! always typed values; see [`system_call`].
//!
//! [`system_call`]: mod@tollgate_procedures::system_call

use super::{
    CallError,
    admission::WhenBusy,
    request::{self, Admission, RequestContext},
    router::{AdmissionError, CallRouter},
};
use crate::runtime::mailbox::RunOn;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{marker::PhantomData, mem::take, sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tollgate_config::limits;
use tollgate_engine::{
    call::{Arrival, Batch, Call, PartitionId, PayloadKind, ReplySink, Target},
    failure::{FailedCall, Failure, FailureKind},
    ingest_batch::IngestWriter,
};
use tollgate_procedures::{
    Kind,
    builtin::logs::Appended,
    system_call::{self, FailedResponse, Message, SystemCall},
};
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::codec::frame::{self, Frame};
use tollgate_sys::clock;

/// A batch of calls to submit together.
pub struct SystemCalls<'a> {
    router: &'a CallRouter,
    bytes: Vec<u8>,
    calls: Vec<Call>,
    records: u32,
    essential: bool,
}

/// The index of a call in its batch, typed by its result.
pub struct CallHandle<A>(usize, PhantomData<fn() -> A>);

impl<'a> SystemCalls<'a> {
    pub fn new(router: &'a CallRouter) -> SystemCalls<'a> {
        SystemCalls { router, bytes: Vec::new(), calls: Vec::new(), records: 0, essential: false }
    }

    /// Creates a batch that runs even while writes are rejected. Use it for small writes that free space or
    /// keep the node operational.
    pub fn essential(router: &'a CallRouter) -> SystemCalls<'a> {
        SystemCalls { essential: true, ..SystemCalls::new(router) }
    }

    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns the total number of records in the ingest batches.
    pub fn record_count(&self) -> u32 {
        self.records
    }

    /// Chooses the thread that runs the batch. Large batches and multi-partition calls would block the
    /// network thread, which enforces client deadlines, for too long.
    pub fn thread_for_records(&self) -> RunOn {
        let need_all = self.calls.iter().any(|call| call.target == Target::All);
        if need_all || self.records > limits::KAFKA_RECORDS_PER_YIELD {
            RunOn::Executor
        } else {
            RunOn::NetThread
        }
    }

    /// Adds a call. `partition` is its target, and can be `None` if the call has a partition key or is
    /// multi-partition.
    pub fn add<C: SystemCall>(
        &mut self,
        partition: Option<PartitionId>,
        call: &C,
    ) -> Result<CallHandle<C::Answer>, AdmissionError> {
        let router = self.router;
        let procedure = router.system_procedure(C::NAME);
        if !self.essential {
            router.admit_id(procedure)?;
        }

        let target = match (call.key(), partition) {
            (Some(key), _) => Target::Partition(router.ring().partition_of_bytes(key.as_bytes())),
            (None, Some(partition)) => Target::Partition(partition),
            (None, None) => {
                let kind = router.registry().get(procedure).procedure.kind;
                assert_eq!(kind, Kind::Multi, "{} requires a target partition", C::NAME);
                Target::All
            }
        };

        let start = self.bytes.len();
        call.write(&mut self.bytes);
        Ok(self.put(procedure, target, PayloadKind::Parameters, start))
    }

    /// Reserves capacity for `bytes` more bytes of encoded calls.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// Adds an ingest batch of records for a procedure.
    pub fn add_ingest_batch(
        &mut self,
        procedure: ProcedureId,
        target: Target,
        batch: &IngestWriter,
    ) -> Result<CallHandle<Appended>, AdmissionError> {
        let procedure = self.router.admit_id(procedure)?;
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&batch.bytes);
        self.records = self.records.saturating_add(batch.records);
        Ok(self.put(procedure, target, PayloadKind::Ingest, start))
    }

    fn put<A>(
        &mut self,
        procedure: ProcedureId,
        target: Target,
        payload_kind: PayloadKind,
        start: usize,
    ) -> CallHandle<A> {
        let index = self.calls.len();
        let parameters = start as u32..self.bytes.len() as u32;
        let call =
            Call { handle: index as i64, procedure, target, payload_kind, parameters, idempotency_key: None };
        self.calls.push(call);
        CallHandle(index, PhantomData)
    }

    /// Submits the calls in order, waiting if a queue is full. `run_on` selects the thread that runs them.
    ///
    /// In the [scope](request::scope) of a request, the calls count toward its user's share of the
    /// partitions. They may then have to be submitted again, so this also waits for their results.
    pub async fn submit(mut self, run_on: RunOn) -> Result<Pending, AdmissionError> {
        let bytes = Bytes::from(take(&mut self.bytes));
        let calls = take(&mut self.calls);
        let results = CallResults(calls.iter().map(|_| None).collect());

        let Some(request) = request::current().filter(|_| !self.essential) else {
            return self.enqueue(bytes, calls, results, None, run_on).await;
        };
        let results = Box::pin(self.run_within_share(&request, bytes, calls, results, run_on)).await?;
        Ok(Pending::ready(results))
    }

    async fn run_within_share(
        &self,
        request: &RequestContext,
        bytes: Bytes,
        mut calls: Vec<Call>,
        mut results: CallResults,
        run_on: RunOn,
    ) -> Result<CallResults, AdmissionError> {
        let registry = self.router.registry();
        let is_read_only = calls.iter().all(|call| registry.get(call.procedure).procedure.read_only);

        let mut turn = None;
        loop {
            let admission = Arc::new(Admission::new(request, results.0.len(), is_read_only));
            let pending =
                self.enqueue(bytes.clone(), calls.clone(), results, Some(admission.clone()), run_on);
            results = pending.await?.results().await?;
            drop(turn);

            // A call of a deferred batch has succeeded if an earlier attempt of a forwarded request ran it.
            calls.retain(|call| {
                let index = call.handle as usize;
                results.0[index].take_if(|result| result.is_err() && admission.was_deferred(index)).is_some()
            });
            if calls.is_empty() {
                return Ok(results);
            }

            turn = request.wait_for_share().await;
        }
    }

    /// Queues `calls`, whose replies will complete `results`.
    async fn enqueue(
        &self,
        bytes: Bytes,
        calls: Vec<Call>,
        results: CallResults,
        admission: Option<Arc<Admission>>,
        run_on: RunOn,
    ) -> Result<Pending, AdmissionError> {
        let router = self.router;
        if router.is_stopping() {
            return Err(AdmissionError::Stopping);
        }

        // Without calls, no reply would ever complete the collector.
        if calls.is_empty() {
            return Ok(Pending::ready(results));
        }

        let (sender, receiver) = oneshot::channel();
        let replies = CollectedReplies { results: results.0, remaining: calls.len(), sender: Some(sender) };
        let sink = Arc::new(ReplyCollector { replies: Mutex::new(replies), admission });

        let received_us = clock::stopwatch_us();
        let before = clock::now();
        let shortage = if self.essential { None } else { router.shortage() };
        // Records are the clients' traffic. Other system calls are what an operator needs under overload.
        let when_busy = if self.records > 0 { WhenBusy::Wait } else { WhenBusy::Proceed };
        router.submit(Batch { sink, received_us, bytes, calls, shortage }, run_on, when_busy).await?;
        Ok(Pending { results: receiver, waited: before.elapsed() })
    }

    /// Appends `call`, runs the batch, and returns the result of that call.
    pub async fn run_with<C: SystemCall>(
        mut self,
        partition: Option<PartitionId>,
        call: C,
    ) -> Result<C::Answer, CallError> {
        let handle = self.add(partition, &call)?;
        self.run().await?.take(handle)
    }

    /// Submits the calls and waits for their results.
    pub async fn run(self) -> Result<CallResults, AdmissionError> {
        self.submit(RunOn::NetThread).await?.results().await
    }
}

/// Runs one call and waits for its result. See [`SystemCalls::add`] for `partition`.
pub async fn call<C: SystemCall>(
    router: &CallRouter,
    partition: Option<PartitionId>,
    call: C,
) -> Result<C::Answer, CallError> {
    SystemCalls::new(router).run_with(partition, call).await
}

/// Like [`call`], but hands the work to the executor's own thread instead of the network thread.
pub async fn call_on_executor<C: SystemCall>(
    router: &CallRouter,
    partition: Option<PartitionId>,
    call: C,
) -> Result<C::Answer, CallError> {
    let mut calls = SystemCalls::new(router);
    let handle = calls.add(partition, &call)?;
    calls.submit(RunOn::Executor).await?.results().await?.take(handle)
}

/// Runs one call in each partition and returns the results in partition order. The calls are submitted
/// together, so read-only calls share one leadership check.
pub async fn call_each<C: SystemCall>(
    router: &CallRouter,
    call: impl Fn(PartitionId) -> C,
) -> Result<Vec<Result<C::Answer, CallError>>, CallError> {
    let mut calls = SystemCalls::new(router);
    let mut handles = Vec::new();
    for id in 0..router.ring().partitions() {
        handles.push(calls.add(Some(id), &call(id))?);
    }

    let mut results = calls.run().await?;
    Ok(handles.into_iter().map(|handle| results.take(handle)).collect())
}

/// An in-flight batch.
pub struct Pending {
    results: oneshot::Receiver<CallResults>,
    /// Time spent waiting for queue capacity.
    pub waited: Duration,
}

impl Pending {
    fn ready(results: CallResults) -> Pending {
        let (sender, receiver) = oneshot::channel();
        let _ = sender.send(results);
        Pending { results: receiver, waited: Duration::ZERO }
    }

    pub async fn results(self) -> Result<CallResults, AdmissionError> {
        // A sink is dropped without a reply only during shutdown.
        self.results.await.map_err(|_| AdmissionError::Stopping)
    }

    /// Returns the results if they are ready, without blocking.
    pub fn poll(&mut self) -> Option<Result<CallResults, AdmissionError>> {
        match self.results.try_recv() {
            Ok(results) => Some(Ok(results)),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(AdmissionError::Stopping)),
        }
    }
}

/// The results of a batch, retrieved by [`CallHandle`].
#[derive(Default)]
pub struct CallResults(Vec<Option<CallResult>>);

/// A response frame, or the reason the call failed.
type CallResult = Result<Vec<u8>, Failure>;

impl CallResults {
    /// Removes and decodes the result of one call.
    ///
    /// # Panics
    ///
    /// Panics if the result has already been taken.
    pub fn take<A: Message>(&mut self, handle: CallHandle<A>) -> Result<A, CallError> {
        let result = self.0[handle.0].take().expect("each result is taken only once");
        let to_failure = |FailedResponse(text)| Failure::new(FailureKind::Internal, text);
        result
            .and_then(|frame| system_call::decode_response(frame).map_err(to_failure))
            .map_err(CallError::Failed)
    }
}

/// A collector for the replies to a batch. The handle of each call is its index. Latency is not recorded,
/// because the calls are parts of larger requests.
struct ReplyCollector {
    replies: Mutex<CollectedReplies>,
    /// `None` if the calls count toward no user's share.
    admission: Option<Arc<Admission>>,
}

struct CollectedReplies {
    results: Vec<Option<CallResult>>,
    remaining: usize,
    sender: Option<oneshot::Sender<CallResults>>,
}

impl CollectedReplies {
    fn put(&mut self, handle: i64, result: CallResult) {
        let index = usize::try_from(handle).expect("the handle is an index");
        let previous = self.results[index].replace(result);
        assert!(previous.is_none(), "duplicate reply to call {index}");
        self.remaining -= 1;
    }
}

impl ReplySink for ReplyCollector {
    fn admit_system_call(&self, handle: i64) -> bool {
        self.admission.as_ref().is_none_or(|admission| admission.admit(handle as usize))
    }

    fn charge_system_call(&self, held_ns: u64) {
        if let Some(admission) = &self.admission {
            admission.charge(Duration::from_nanos(held_ns));
        }
    }

    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        let mut collected = self.replies.lock();
        for (handle, failure) in failed {
            collected.put(handle, Err(failure));
        }

        let mut rest = &frames[..];
        let mut sole_handle = None;
        while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
            let handle = body.get(1..9).expect("server-generated frames are complete");
            let handle = i64::from_be_bytes(handle.try_into().expect("eight bytes"));
            // A single frame takes over the buffer instead of being copied.
            if after.is_empty() && rest.len() == frames.len() {
                sole_handle = Some(handle);
            } else {
                collected.put(handle, Ok(rest[..rest.len() - after.len()].to_vec()));
            }

            rest = after;
        }

        if let Some(handle) = sole_handle {
            collected.put(handle, Ok(frames));
        }

        if collected.remaining == 0
            && let Some(sender) = collected.sender.take()
        {
            // The caller may have been canceled.
            let _ = sender.send(CallResults(take(&mut collected.results)));
        }
    }
}
