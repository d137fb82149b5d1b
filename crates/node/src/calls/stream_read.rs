//! Reads committed stream rows without a transaction. The reader receives a slice that shares the partition's
//! memory, and can process it on any thread for as long as it needs. Rows on disk are read without a lock.

use super::router::AdmissionError;
use crate::runtime::{
    executors::Executors,
    mailbox::{Input, RunOn},
};
use tokio::sync::oneshot;
use tollgate_engine::{call::PartitionId, engine::Visit};
use tollgate_schema::catalog::TableId;
use tollgate_storage::{PendingSlice, StreamSlice};

/// A requested range of stream rows.
#[derive(Clone, Copy, Debug)]
pub struct SliceRange {
    pub stream: TableId,
    pub partition: PartitionId,
    /// The first offset. If that row has been deleted, reading starts at the oldest retained row.
    pub from: u64,
    /// The approximate size limit. At least one row is returned.
    pub bytes: usize,
}

/// An in-flight stream read.
pub struct Pending {
    partition: PartitionId,
    /// Receives `None` if this node does not lead the partition or the stream was dropped.
    slice: oneshot::Receiver<Option<PendingSlice>>,
}

/// Requests a range of rows. `run_on` selects the thread that fetches them from the partition.
pub fn start(executors: &Executors, range: SliceRange, run_on: RunOn) -> Result<Pending, AdmissionError> {
    let (reply, slice) = oneshot::channel();
    let SliceRange { stream, partition, from, bytes } = range;
    if partition >= executors.partitions() {
        return Err(AdmissionError::NoLeader(partition));
    }

    let read = Visit::once(partition, move |locked| {
        let store = locked.store();
        let slice = match locked.high_watermarks() {
            Some(ends) if locked.is_serving() && store.catalog().table(stream).is_stream() => {
                // The leader's store may hold uncommitted rows beyond the high watermark.
                Some(store.stream_slice(stream, from, ends.end(stream, partition), bytes))
            }
            _ => None,
        };
        // The reader may have been canceled.
        let _ = reply.send(slice);
    });

    // This reads only committed rows, so it need not wait for queued calls.
    let visit = Visit { is_ordered: false, needs_executor: false, weight: 0, ..read };
    executors.put(Input::Visit(visit), run_on)?;
    Ok(Pending { partition, slice })
}

impl Pending {
    pub async fn slice(self) -> Result<StreamSlice, AdmissionError> {
        let slice = self.slice.await.map_err(|_| AdmissionError::Stopping)?;
        let slice = slice.ok_or(AdmissionError::NoLeader(self.partition))?;

        let loaded = if slice.is_on_disk() {
            tokio::task::spawn_blocking(|| slice.load()).await.map_err(|_| AdmissionError::Stopping)?
        } else {
            slice.load()
        };
        loaded.map_err(AdmissionError::Unreadable)
    }
}

/// Requests a range of rows and waits for the result.
pub async fn read(executors: &Executors, range: SliceRange) -> Result<StreamSlice, AdmissionError> {
    start(executors, range, RunOn::NetThread)?.slice().await
}
