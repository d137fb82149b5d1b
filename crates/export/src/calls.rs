//! Blocking system procedure calls and stream reads for export threads. Each targets one partition.

use crate::source::SourceNode;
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

/// The reason a call or stream read failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Refused(#[from] AdmissionError),
    #[error("{procedure} in partition {partition}: {failure}")]
    Failed { procedure: &'static str, partition: PartitionId, failure: Failure },
    #[error("{procedure} in partition {partition} timed out after {}s", CALL_TIMEOUT.as_secs())]
    TimedOut { procedure: &'static str, partition: PartitionId },
    #[error("reading stream {stream} in partition {partition} timed out after {}s", CALL_TIMEOUT.as_secs())]
    ReadTimedOut { stream: TableId, partition: PartitionId },
}

/// Call timeout. Exceeding it suggests a stalled disk; the export reports the error and retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

const SCHEMA_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One export thread's blocking interface to the node.
pub(crate) struct Caller {
    pub(crate) node: SourceNode,
    export: String,
    /// The runtime for awaiting executors and the schema registry.
    runtime: Runtime,
}

impl Caller {
    pub(crate) fn new(node: SourceNode, export: &str) -> std::io::Result<Caller> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Caller { node, export: export.to_string(), runtime })
    }

    /// Records in the audit log that the export has read rows of `table`, if it has personal columns.
    pub(crate) fn audit_read(&self, table: TableId) {
        self.node.security.audit_delivery(table, format_args!("export {}", self.export));
    }

    /// Runs a future to completion on this thread.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    /// Submits a call without waiting for its result. Blocks only for admission.
    pub(crate) fn start<C: SystemCall>(
        &self,
        partition: PartitionId,
        call: &C,
    ) -> Result<Pending<C::Answer>, CallError> {
        self.submit(Some(partition), call)
    }

    fn submit<C: SystemCall>(
        &self,
        partition: Option<PartitionId>,
        call: &C,
    ) -> Result<Pending<C::Answer>, CallError> {
        let mut calls = SystemCalls::essential(&self.node.router);
        let handle = calls.add(partition, call)?;
        let pending = self.block_on(calls.submit(RunOn::Executor))?;
        Ok(Pending { procedure: C::NAME, partition: partition.unwrap_or(0), pending, handle })
    }

    /// Starts reading a range of stream rows.
    pub(crate) fn rows(&self, range: SliceRange) -> Result<PendingRows, CallError> {
        Ok(PendingRows { range, pending: stream_read::start(&self.node.executors, range, RunOn::Executor)? })
    }

    /// Submits a call and waits for its result.
    pub(crate) fn call<C: SystemCall>(
        &self,
        partition: PartitionId,
        call: &C,
    ) -> Result<C::Answer, CallError> {
        self.start(partition, call)?.wait(self)
    }

    /// Submits a multi-partition call and waits for its result.
    pub(crate) fn call_all<C: SystemCall>(&self, call: &C) -> Result<C::Answer, CallError> {
        self.submit(None, call)?.wait(self)
    }
}

/// An in-flight call.
pub(crate) struct Pending<A> {
    procedure: &'static str,
    partition: PartitionId,
    pending: system::Pending,
    handle: CallHandle<A>,
}

impl<A: Message> Pending<A> {
    pub(crate) fn wait(self, caller: &Caller) -> Result<A, CallError> {
        let Pending { procedure, partition, pending, handle } = self;
        match caller.block_on(async { tokio::time::timeout(CALL_TIMEOUT, pending.results()).await }) {
            Ok(results) => with_call_context(procedure, partition, results?.take(handle)),
            Err(_) => Err(CallError::TimedOut { procedure, partition }),
        }
    }

    /// Returns the result if it is ready, or `Err(self)` if the call is still in flight.
    pub(crate) fn poll(mut self) -> Result<Result<A, CallError>, Pending<A>> {
        match self.pending.poll() {
            Some(Ok(mut results)) => {
                Ok(with_call_context(self.procedure, self.partition, results.take(self.handle)))
            }
            Some(Err(rejection)) => Ok(Err(rejection.into())),
            None => Err(self),
        }
    }
}

/// An in-flight stream read.
pub(crate) struct PendingRows {
    range: SliceRange,
    pending: stream_read::Pending,
}

impl PendingRows {
    /// Returns the rows once the node's registry describes all of their columns.
    pub(crate) fn wait(self, caller: &Caller) -> Result<StreamSlice, CallError> {
        let PendingRows { range, pending } = self;
        let SliceRange { stream, partition, .. } = range;
        let read = async {
            let mut slice = pending.slice().await?;
            // Partitions switch to a new schema shortly before the registry does.
            while !slice.has_layout(&caller.node.router.registry().catalog().table(stream).layout) {
                tokio::time::sleep(SCHEMA_POLL_INTERVAL).await;
                slice = stream_read::read(&caller.node.executors, range).await?;
            }
            Ok::<_, AdmissionError>(slice)
        };

        let slice = caller.block_on(async { tokio::time::timeout(CALL_TIMEOUT, read).await });
        let slice = slice.map_err(|_| CallError::ReadTimedOut { stream, partition })??;

        if slice.rows().next().is_some() {
            caller.audit_read(stream);
        }
        Ok(slice)
    }
}

fn with_call_context<A>(
    procedure: &'static str,
    partition: PartitionId,
    result: Result<A, calls::CallError>,
) -> Result<A, CallError> {
    result.map_err(|error| match error {
        calls::CallError::Refused(rejection) => rejection.into(),
        calls::CallError::Failed(failure) => CallError::Failed { procedure, partition, failure },
    })
}
