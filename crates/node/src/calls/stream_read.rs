//! Reads committed stream rows without a transaction. The reader receives a slice that shares the partition's
//! memory, and can process it on any thread for as long as it needs.

pub use crate::runtime::stream_slice::SliceRange;

use super::router::AdmissionError;
use crate::runtime::{executor::Input, executors::Executors, mailbox::RunOn, stream_slice::SliceRequest};
use tokio::sync::oneshot;
use tollgate_engine::call::PartitionId;
use tollgate_storage::StreamSlice;

/// An in-flight stream read.
pub struct Pending {
    partition: PartitionId,
    slice: oneshot::Receiver<Option<StreamSlice>>,
}

/// Requests a range of rows. `run_on` selects the thread that fetches them from the partition.
pub fn start(executors: &Executors, range: SliceRange, run_on: RunOn) -> Result<Pending, AdmissionError> {
    let (reply, slice) = oneshot::channel();
    let partition = range.partition;
    executors.put(executors.owner_of(partition), Input::Slice(SliceRequest { range, reply }), run_on)?;
    Ok(Pending { partition, slice })
}

impl Pending {
    pub async fn slice(self) -> Result<StreamSlice, AdmissionError> {
        let slice = self.slice.await.map_err(|_| AdmissionError::Stopping)?;
        slice.ok_or(AdmissionError::NoLeader(self.partition))
    }
}

/// Requests a range of rows and waits for the result.
pub async fn read(executors: &Executors, range: SliceRange) -> Result<StreamSlice, AdmissionError> {
    start(executors, range, RunOn::NetThread)?.slice().await
}
