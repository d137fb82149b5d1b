//! The executor side of a stream read. A slice shares committed rows with the partition, at a cost of one
//! pointer copy per 64 rows.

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

/// A request to an executor for stream rows.
pub struct SliceRequest {
    pub range: SliceRange,
    /// Receives `None` if this node does not lead the partition or the stream was dropped.
    pub reply: oneshot::Sender<Option<StreamSlice>>,
}

impl SliceRequest {
    /// Replies with the requested rows, stopping before the first uncommitted one.
    pub(super) fn respond(self, partition: Option<&Partition>, high_watermarks: &HighWatermarks) {
        let SliceRange { stream, partition: number, from, bytes } = self.range;
        let store = partition.filter(|partition| partition.is_serving()).map(Partition::store);
        let slice = store
            .filter(|store| store.catalog().table(stream).is_stream())
            .map(|store| store.stream_slice(stream, from, high_watermarks.end(stream, number), bytes));
        // The reader may have been canceled.
        let _ = self.reply.send(slice);
    }
}
