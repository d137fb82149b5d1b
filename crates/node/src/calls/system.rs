//! Calls system procedures on behalf of server components. Any number of calls can be submitted together.
//! They are batched per executor, and the results are returned once all have completed. Calls and results are
//! always typed values; see [`system_call`].
//!
//! [`system_call`]: tollgate_procedures::system_call

use super::{
    CallError,
    router::{AdmissionError, CallRouter},
};
use crate::runtime::mailbox::RunOn;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{marker::PhantomData, sync::Arc, time::Duration};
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
    system_call::{self, Message, SystemCall},
};
use tollgate_registry::registry::ProcedureId;
use tollgate_schema::codec::frame::{self, Frame};
use tollgate_sys::clock;

/// A batch of calls to submit together.
pub struct SystemCalls<'a> {
    router: &'a CallRouter,
    bytes: Vec<u8>,
    by_executor: Vec<Vec<Call>>,
    count: usize,
    records: u32,
    in_need: bool,
}

/// The index of a call in its batch, typed by its result.
pub struct CallHandle<A>(usize, PhantomData<fn() -> A>);

impl<'a> SystemCalls<'a> {
    pub fn new(router: &'a CallRouter) -> SystemCalls<'a> {
        let by_executor = (0..router.executors()).map(|_| Vec::new()).collect();
        SystemCalls { router, bytes: Vec::new(), by_executor, count: 0, records: 0, in_need: false }
    }

    /// These are made even while writes are refused: what they write is little and lets go of much.
    pub fn in_need(router: &'a CallRouter) -> SystemCalls<'a> {
        SystemCalls { in_need: true, ..SystemCalls::new(router) }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// How many records its ingest batches have.
    pub fn record_count(&self) -> u32 {
        self.records
    }

    /// Who is to run them. Many records, or any over all partitions, take too long for the thread that keeps
    /// callers' deadlines.
    pub fn thread_for_records(&self) -> RunOn {
        let need_all = self.by_executor.iter().flatten().any(|call| call.target == Target::All);
        if need_all || self.records > limits::KAFKA_RECORDS_A_TURN { RunOn::Owner } else { RunOn::NetThread }
    }

    /// Adds a call. `partition`: where it runs, unless its key says that, or it runs everywhere.
    pub fn add<C: SystemCall>(
        &mut self,
        partition: Option<PartitionId>,
        call: &C,
    ) -> Result<CallHandle<C::Answer>, AdmissionError> {
        let router = self.router;
        let procedure = router.own(C::NAME);
        if !self.in_need {
            router.admit_id(procedure)?;
        }
        let target = match (call.key(), partition) {
            (Some(key), _) => Target::Partition(router.ring().partition_of_bytes(key.as_bytes())),
            (None, Some(partition)) => Target::Partition(partition),
            (None, None) => {
                let kind = router.registry().get(procedure).procedure.kind;
                assert_eq!(kind, Kind::Multi, "{} runs in a partition that is named", C::NAME);
                Target::All
            }
        };
        let start = self.bytes.len();
        call.write(&mut self.bytes);
        Ok(self.put(procedure, target, PayloadKind::Parameters, start))
    }

    /// Makes room for so many bytes of calls at once.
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
        form: PayloadKind,
        start: usize,
    ) -> CallHandle<A> {
        let place = self.count;
        self.count += 1;
        let parameters = start as u32..self.bytes.len() as u32;
        let call = Call { handle: place as i64, procedure, target, form, parameters, identity: None };
        self.by_executor[self.router.executor_of(&call)].push(call);
        CallHandle(place, PhantomData)
    }

    /// Hands them over, in order; waits only for room. `by`: who is to run them.
    pub async fn submit(self, by: RunOn) -> Result<Pending, AdmissionError> {
        let router = self.router;
        if router.is_stopping() {
            return Err(AdmissionError::Stopping);
        }
        let (sender, answers) = oneshot::channel();
        if self.count == 0 {
            let _ = sender.send(CallResults(Vec::new()));
            return Ok(Pending { answers, waited: Duration::ZERO });
        }
        let answers_to_come = (0..self.count).map(|_| None).collect();
        let gathered = CollectedReplies { answers: answers_to_come, left: self.count, sender: Some(sender) };
        let sink = Arc::new(ReplyCollector(Mutex::new(gathered)));
        let received_us = clock::stopwatch_us();
        let before = clock::now();
        let bytes = Bytes::from(self.bytes);
        // Read once, so that all partitions accept their share of a Kafka batch or none does.
        let shortage = router.shortage().filter(|_| !self.in_need);
        for (executor, calls) in self.by_executor.into_iter().enumerate() {
            if !calls.is_empty() {
                let batch = Batch {
                    sink: sink.clone(),
                    received_us,
                    bytes: bytes.clone(),
                    calls,
                    shortage: shortage.clone(),
                };
                router.submit(executor, batch, by).await?;
            }
        }
        Ok(Pending { answers, waited: before.elapsed() })
    }

    /// Adds a last call, runs all, and returns that one's answer.
    pub(crate) async fn run_with<C: SystemCall>(
        mut self,
        partition: Option<PartitionId>,
        call: C,
    ) -> Result<C::Answer, CallError> {
        let place = self.add(partition, &call)?;
        self.run().await?.take(place)
    }

    /// Hands them over and waits for the answers.
    pub async fn run(self) -> Result<CallResults, AdmissionError> {
        self.submit(RunOn::NetThread).await?.answers().await
    }
}

/// Makes one call and waits for its answer. `partition`: see [`SystemCalls::add`].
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
    let place = calls.add(partition, &call)?;
    calls.submit(RunOn::Owner).await?.answers().await?.take(place)
}

/// Makes one call in each partition, and gives the answers in their order. They travel together, so those
/// that change nothing share their proofs of leadership.
pub async fn call_each<C: SystemCall>(
    router: &CallRouter,
    call: impl Fn(PartitionId) -> C,
) -> Result<Vec<Result<C::Answer, CallError>>, CallError> {
    let mut calls = SystemCalls::new(router);
    let places: Result<Vec<_>, _> =
        (0..router.ring().partitions()).map(|id| calls.add(Some(id), &call(id))).collect();
    let (places, mut answers) = (places?, calls.run().await?);
    Ok(places.into_iter().map(|place| answers.take(place)).collect())
}

/// Calls on their way.
pub struct Pending {
    answers: oneshot::Receiver<CallResults>,
    /// How long there was no room for them.
    pub waited: Duration,
}

impl Pending {
    pub async fn answers(self) -> Result<CallResults, AdmissionError> {
        // Nobody drops a sink unanswered but a server that ends.
        self.answers.await.map_err(|_| AdmissionError::Stopping)
    }

    /// The answers, if they are there.
    pub fn poll(&mut self) -> Option<Result<CallResults, AdmissionError>> {
        match self.answers.try_recv() {
            Ok(answers) => Some(Ok(answers)),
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
    /// # Panics
    /// If it was taken before.
    pub fn take<A: Message>(&mut self, place: CallHandle<A>) -> Result<A, CallError> {
        let answer = self.0[place.0].take().expect("a place is given once");
        let too_long = |text| Failure::new(FailureKind::Internal, text);
        answer.and_then(|frame| system_call::answer_of(frame).map_err(too_long)).map_err(CallError::Failed)
    }
}

/// A collector for the replies to a batch. The handle of each call is its index. Latency is not recorded,
/// because the calls are parts of larger requests.
struct ReplyCollector(Mutex<CollectedReplies>);

struct CollectedReplies {
    answers: Vec<Option<CallResult>>,
    left: usize,
    sender: Option<oneshot::Sender<CallResults>>,
}

impl CollectedReplies {
    fn put(&mut self, handle: i64, answer: CallResult) {
        let place = usize::try_from(handle).expect("a place");
        assert!(self.answers[place].replace(answer).is_none(), "call {place} was answered before");
        self.left -= 1;
    }
}

impl ReplySink for ReplyCollector {
    fn send(&self, frames: Vec<u8>, failed: Vec<FailedCall>, _arrivals: &[Arrival]) {
        let mut gathered = self.0.lock();
        failed.into_iter().for_each(|(handle, failure)| gathered.put(handle, Err(failure)));
        let mut rest = &frames[..];
        let mut whole = None;
        while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
            let handle = body.get(1..9).expect("our own frames are whole");
            let handle = i64::from_be_bytes(handle.try_into().expect("eight bytes"));
            if after.is_empty() && rest.len() == frames.len() {
                whole = Some(handle);
            } else {
                gathered.put(handle, Ok(rest[..rest.len() - after.len()].to_vec()));
            }
            rest = after;
        }
        if let Some(handle) = whole {
            gathered.put(handle, Ok(frames));
        }
        if gathered.left == 0
            && let Some(sender) = gathered.sender.take()
        {
            // Whoever waited may have gone.
            let _ = sender.send(CallResults(std::mem::take(&mut gathered.answers)));
        }
    }
}
