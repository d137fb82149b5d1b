//! Calls of the server's own procedures from a thread that may wait, each in a partition that is named.
//! Never knows: what they are for.

use super::source::SourceNode;
use std::time::Duration;
use tokio::runtime::Runtime;
use tollgate_engine::{call::PartitionId, failure::Failure};
use tollgate_node::{
    calls::{
        self,
        router::AdmissionError,
        stream_read::{self, SliceRange},
        system::{self, CallHandle, SystemCalls},
    },
    runtime::mailbox::RunOn,
};
use tollgate_procedures::system_call::{Message, SystemCall};
use tollgate_schema::catalog::TableId;
use tollgate_storage::StreamSlice;

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Refused(#[from] AdmissionError),
    #[error("{procedure} in partition {partition}: {failure}")]
    Failed { procedure: &'static str, partition: PartitionId, failure: Failure },
    #[error("{procedure} in partition {partition} was not answered in {}s", ANSWER_MAX.as_secs())]
    Late { procedure: &'static str, partition: PartitionId },
    #[error("rows of stream {stream} in partition {partition} did not come in {}s", ANSWER_MAX.as_secs())]
    LateRows { stream: TableId, partition: PartitionId },
}

/// A partition that takes longer has a disk that hangs; the export says so and asks again.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Makes the calls of one thread.
pub(super) struct Caller {
    pub(super) node: SourceNode,
    /// To wait for executors, or for a schema registry.
    runtime: Runtime,
}

impl Caller {
    pub(super) fn new(node: SourceNode) -> std::io::Result<Caller> {
        Ok(Caller { node, runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()? })
    }

    /// Waits for something that is not of librdkafka.
    pub(super) fn wait_for<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    /// Hands a call over; waits only for room.
    pub(super) fn start<C: SystemCall>(
        &self,
        partition: PartitionId,
        call: &C,
    ) -> Result<Pending<C::Answer>, CallError> {
        let mut calls = SystemCalls::in_need(&self.node.router);
        let place = calls.add(Some(partition), call)?;
        let pending = self.wait_for(calls.submit(RunOn::Owner))?;
        Ok(Pending { procedure: C::NAME, partition, pending, place })
    }

    /// Asks for rows of a stream.
    pub(super) fn rows(&self, wanted: SliceRange) -> Result<PendingRows, CallError> {
        let SliceRange { stream, partition, .. } = wanted;
        Ok(PendingRows {
            stream,
            partition,
            pending: stream_read::start(&self.node.executors, wanted, RunOn::Owner)?,
        })
    }

    /// Makes a call and waits for its answer.
    pub(super) fn call<C: SystemCall>(
        &self,
        partition: PartitionId,
        call: &C,
    ) -> Result<C::Answer, CallError> {
        self.start(partition, call)?.wait(self)
    }
}

/// A call on its way.
pub(super) struct Pending<A> {
    procedure: &'static str,
    partition: PartitionId,
    pending: system::Pending,
    place: CallHandle<A>,
}

impl<A: Message> Pending<A> {
    pub(super) fn wait(self, caller: &Caller) -> Result<A, CallError> {
        let Pending { procedure, partition, pending, place } = self;
        match caller.wait_for(async { tokio::time::timeout(ANSWER_MAX, pending.answers()).await }) {
            Ok(answers) => answer(procedure, partition, answers?.take(place)),
            Err(_) => Err(CallError::Late { procedure, partition }),
        }
    }

    /// The answer, if it is there; else the call is still on its way.
    pub(super) fn poll(mut self) -> Result<Result<A, CallError>, Pending<A>> {
        match self.pending.poll() {
            Some(Ok(mut answers)) => Ok(answer(self.procedure, self.partition, answers.take(self.place))),
            Some(Err(refusal)) => Ok(Err(refusal.into())),
            None => Err(self),
        }
    }
}

/// Rows on their way.
pub(super) struct PendingRows {
    stream: TableId,
    partition: PartitionId,
    pending: stream_read::Pending,
}

impl PendingRows {
    pub(super) fn wait(self, caller: &Caller) -> Result<StreamSlice, CallError> {
        let PendingRows { stream, partition, pending } = self;
        match caller.wait_for(async { tokio::time::timeout(ANSWER_MAX, pending.slice()).await }) {
            Ok(slice) => Ok(slice?),
            Err(_) => Err(CallError::LateRows { stream, partition }),
        }
    }
}

fn answer<A>(
    procedure: &'static str,
    partition: PartitionId,
    answer: Result<A, calls::CallError>,
) -> Result<A, CallError> {
    answer.map_err(|error| match error {
        calls::CallError::Refused(refusal) => refusal.into(),
        calls::CallError::Failed(failure) => CallError::Failed { procedure, partition, failure },
    })
}
