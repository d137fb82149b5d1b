//! High watermarks (committed end offsets) of streams and topics.
//!
//! Executors publish them when a block commits. Readers on network threads query them and wait for them to
//! advance.

use crate::call::PartitionId;
use parking_lot::RwLock;
use rustc_hash::FxHashMap;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::sync::{Notify, futures::Notified};
use tollgate_procedures::builtin::logs::LogEnd;
use tollgate_schema::catalog::{Catalog, TableId};

/// The high watermarks of all streams and topics.
pub struct HighWatermarks {
    streams: RwLock<FxHashMap<TableId, Arc<StreamWatermarks>>>,
    partitions: usize,
    pub logs: Arc<TopicWatermarkMap>,
}

/// The high watermarks of one stream.
pub struct StreamWatermarks {
    /// Indexed by partition ID.
    ends: Vec<AtomicU64>,
    changed: Notify,
}

/// The high watermarks of all topics, keyed by topic ID.
#[derive(Default)]
pub struct TopicWatermarkMap(RwLock<FxHashMap<i64, Arc<TopicWatermarks>>>);

/// The high watermarks of one topic.
#[derive(Default)]
pub struct TopicWatermarks {
    /// Keyed by topic partition. Partitions that were never written are absent.
    ends: RwLock<FxHashMap<i32, i64>>,
    changed: Notify,
}

impl HighWatermarks {
    pub fn new(partitions: u16) -> HighWatermarks {
        HighWatermarks {
            streams: RwLock::default(),
            partitions: usize::from(partitions),
            logs: Arc::default(),
        }
    }

    /// Returns a stream's watermarks, creating them if necessary.
    pub fn get_or_create(&self, stream: TableId) -> Arc<StreamWatermarks> {
        if let Some(existing) = self.streams.read().get(&stream) {
            return existing.clone();
        }

        // Another thread may have created them since the read lock was released.
        let new = || {
            let ends = (0..self.partitions).map(|_| AtomicU64::new(0)).collect();
            Arc::new(StreamWatermarks { ends, changed: Notify::new() })
        };
        self.streams.write().entry(stream).or_insert_with(new).clone()
    }

    /// Publishes the watermarks of a committed block and wakes readers.
    pub(crate) fn publish(&self, partition: PartitionId, advance: &WatermarkAdvance) {
        for (stream, end) in &advance.streams {
            stream.publish(partition, *end);
        }

        for &LogEnd { topic, part, next_offset } in &advance.logs {
            self.logs.get_or_create(topic).publish(part, next_offset);
        }
    }

    /// Returns the offset after the stream's last committed row in `partition`.
    pub fn end(&self, stream: TableId, partition: PartitionId) -> u64 {
        self.get_or_create(stream).end(partition)
    }
}

impl StreamWatermarks {
    /// Returns the offset after the last committed row in `partition`.
    pub fn end(&self, partition: PartitionId) -> u64 {
        self.ends[usize::from(partition)].load(Ordering::Acquire)
    }

    /// Returns a future that completes when the watermark of any partition changes. Create and enable it
    /// before reading the watermarks, so that no update is missed.
    pub fn advanced(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn publish(&self, partition: PartitionId, end: u64) {
        if self.ends[usize::from(partition)].swap(end, Ordering::AcqRel) != end {
            self.changed.notify_waiters();
        }
    }
}

impl TopicWatermarkMap {
    /// Returns a topic's watermarks, creating them if necessary.
    pub fn get_or_create(&self, topic: i64) -> Arc<TopicWatermarks> {
        if let Some(existing) = self.0.read().get(&topic) {
            return existing.clone();
        }
        self.0.write().entry(topic).or_default().clone()
    }

    /// Removes the watermarks of a deleted topic.
    pub fn remove(&self, topic: i64) {
        self.0.write().remove(&topic);
    }
}

impl TopicWatermarks {
    /// Returns the offset after the last committed record in topic partition `part`.
    pub fn end(&self, part: i32) -> i64 {
        self.ends.read().get(&part).copied().unwrap_or(0)
    }

    /// Returns a future that completes when the watermark of any topic partition changes. Create and enable
    /// it before reading the watermarks, so that no update is missed.
    pub fn advanced(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Wakes all waiting readers.
    pub fn wake(&self) {
        self.changed.notify_waiters();
    }

    fn publish(&self, part: i32, end: i64) {
        if self.ends.write().insert(part, end) != Some(end) {
            self.wake();
        }
    }
}

/// The publisher of one partition's high watermarks.
pub(crate) struct PartitionHighWatermarks {
    pub shared: Arc<HighWatermarks>,
    partition: PartitionId,
    streams: Vec<Stream>,
}

struct Stream {
    id: TableId,
    ends: Arc<StreamWatermarks>,
    /// The end offset when the last block was cut.
    seen: u64,
}

/// The watermark updates to publish when a block commits.
#[derive(Default)]
pub(crate) struct WatermarkAdvance {
    /// Each changed stream with its end offset after the block.
    streams: Vec<(Arc<StreamWatermarks>, u64)>,
    logs: Vec<LogEnd>,
}

impl WatermarkAdvance {
    pub(crate) fn is_empty(&self) -> bool {
        self.streams.is_empty() && self.logs.is_empty()
    }

    /// Adds later updates.
    pub(crate) fn extend(&mut self, later: WatermarkAdvance) {
        if self.is_empty() {
            *self = later;
        } else {
            self.streams.extend(later.streams);
            self.logs.extend(later.logs);
        }
    }
}

impl PartitionHighWatermarks {
    pub(crate) fn new(
        shared: Arc<HighWatermarks>,
        partition: PartitionId,
        catalog: &Catalog,
    ) -> PartitionHighWatermarks {
        assert!(usize::from(partition) < shared.partitions, "partition {partition} is out of range");
        let mut ends = PartitionHighWatermarks { shared, partition, streams: Vec::new() };
        ends.sync_catalog(catalog);
        ends
    }

    /// Updates the list of streams from `catalog`. Table IDs are stable across catalog changes.
    pub(crate) fn sync_catalog(&mut self, catalog: &Catalog) {
        let mut existing = std::mem::take(&mut self.streams);
        let ids = catalog.tables.iter().zip(0..).filter(|(def, _)| def.is_stream()).map(|(_, id)| id);
        self.streams = ids
            .map(|id| match existing.iter().position(|stream| stream.id == id) {
                Some(position) => existing.swap_remove(position),
                None => Stream { id, ends: self.shared.get_or_create(id), seen: 0 },
            })
            .collect();
    }

    /// Returns the end offsets that changed since the last call. `logs` lists the topic partitions that were
    /// written.
    pub(crate) fn take_advance(
        &mut self,
        end_of: impl Fn(TableId) -> u64,
        logs: Vec<LogEnd>,
    ) -> WatermarkAdvance {
        let mut streams = Vec::new();
        for stream in &mut self.streams {
            let end = end_of(stream.id);
            if end != stream.seen {
                stream.seen = end;
                streams.push((stream.ends.clone(), end));
            }
        }

        WatermarkAdvance { streams, logs }
    }

    /// Resets the end offsets to the published ones after a rollback. If the blocks commit after all,
    /// applying them then counts as an advance.
    pub(crate) fn roll_back(&mut self) {
        for stream in &mut self.streams {
            stream.seen = stream.ends.end(self.partition);
        }
    }

    /// Publishes the watermarks of a committed block and wakes readers.
    pub(crate) fn publish(&self, advance: &WatermarkAdvance) {
        self.shared.publish(self.partition, advance);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::ddl;

    fn ends(ddl: &str, partition: PartitionId) -> (Arc<HighWatermarks>, PartitionHighWatermarks) {
        let shared = Arc::new(HighWatermarks::new(2));
        let catalog = ddl::parse(ddl).expect("a schema");
        (shared.clone(), PartitionHighWatermarks::new(shared, partition, &catalog))
    }

    #[tokio::test]
    async fn stream_advance_wakes_reader() {
        let (shared, mut local) = ends("CREATE STREAM a (x INTEGER); CREATE STREAM b (x INTEGER);", 1);
        let stream = shared.get_or_create(0);
        let mut waiting = Box::pin(stream.advanced());
        waiting.as_mut().enable();

        let advance = local.take_advance(|stream| if stream == 0 { 3 } else { 0 }, Vec::new());
        assert_eq!(shared.end(0, 1), 0, "nothing is committed yet");

        local.publish(&advance);
        waiting.await;
        assert_eq!([shared.end(0, 0), shared.end(0, 1), shared.end(1, 1)], [0, 3, 0]);

        let again = local.take_advance(|stream| if stream == 0 { 3 } else { 0 }, Vec::new());
        assert!(again.streams.is_empty(), "nothing changed");
        assert_eq!(local.take_advance(|_| 2, Vec::new()).streams.len(), 2, "a decrease is also reported");
    }

    #[tokio::test]
    async fn first_write_to_topic_wakes_reader() {
        let (shared, mut local) = ends("CREATE TABLE a (x INTEGER);", 0);
        let log = shared.logs.get_or_create(7);
        let mut waiting = Box::pin(log.advanced());
        waiting.as_mut().enable();

        let written = LogEnd { topic: 7, part: 3, next_offset: 5 };
        let advance = local.take_advance(|_| 0, vec![written, LogEnd { topic: 8, ..written }]);
        assert_eq!(log.end(3), 0, "nothing is committed yet");

        local.publish(&advance);
        waiting.await;
        assert_eq!([log.end(3), log.end(0), shared.logs.get_or_create(8).end(3)], [5, 0, 5]);
    }
}
