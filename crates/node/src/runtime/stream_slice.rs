//! What an executor is asked for when somebody reads a stream: committed rows as they lie in their partition.
//! To take them costs the partition a pointer for each 64 rows. Never knows: what becomes of the rows.

use tokio::sync::oneshot;
use tollgate_engine::{call::PartitionId, high_watermarks::HighWatermarks, partition::Partition};
use tollgate_schema::catalog::TableId;
use tollgate_storage::StreamSlice;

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

/// What an executor is asked.
pub struct SliceRequest {
    pub wanted: SliceRange,
    /// `None`: the partition is not led here, or the stream was dropped.
    pub reply: oneshot::Sender<Option<StreamSlice>>,
}

impl SliceRequest {
    /// Rows that are not committed are seen by nobody, so the slice ends before them.
    pub(super) fn answer(self, partition: Option<&Partition>, ends: &HighWatermarks) {
        let SliceRange { stream, partition: number, from, bytes } = self.wanted;
        let store = partition.filter(|partition| partition.serves()).map(Partition::store);
        let slice = store
            .filter(|store| store.catalog().table(stream).is_stream())
            .map(|store| store.stream_slice(stream, from, ends.end(stream, number), bytes));
        // Whoever asked may have gone.
        let _ = self.reply.send(slice);
    }
}
