//! Committed rows of streams, handed out as they lie in their partition: whoever reads them does so on a
//! thread of its own, as long as it likes. No transaction, no reply. Never knows: what becomes of the rows.

pub use crate::runtime::stream_slice::SliceRange;

use super::router::AdmissionError;
use crate::runtime::{executor::Input, executors::Executors, mailbox::RunOn, stream_slice::SliceRequest};
use tokio::sync::oneshot;
use tollgate_engine::call::PartitionId;
use tollgate_storage::StreamSlice;

/// Rows on their way.
pub struct Pending {
    partition: PartitionId,
    slice: oneshot::Receiver<Option<StreamSlice>>,
}

/// Asks for rows. `by`: who is to get them from the partition.
pub fn start(executors: &Executors, wanted: SliceRange, by: RunOn) -> Result<Pending, AdmissionError> {
    let (reply, slice) = oneshot::channel();
    let partition = wanted.partition;
    executors.put(executors.owner_of(partition), Input::Slice(SliceRequest { wanted, reply }), by)?;
    Ok(Pending { partition, slice })
}

impl Pending {
    pub async fn slice(self) -> Result<StreamSlice, AdmissionError> {
        let slice = self.slice.await.map_err(|_| AdmissionError::Stopping)?;
        slice.ok_or(AdmissionError::NoLeader(self.partition))
    }
}

/// Asks for rows and waits for them.
pub async fn read(executors: &Executors, wanted: SliceRange) -> Result<StreamSlice, AdmissionError> {
    start(executors, wanted, RunOn::NetThread)?.slice().await
}
