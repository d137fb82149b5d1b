//! Where each stream and each log of a topic ends, as far as it is committed: told by the partitions, waited
//! for by readers that have read all there is. Never knows: rows, who reads, who wrote.
//!
//! Runs on: whatever thread holds an executor tells, net threads look and wait.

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

/// The high watermarks of all streams and logs, with a way to wait for more.
pub struct HighWatermarks {
    streams: RwLock<FxHashMap<TableId, Arc<StreamEnds>>>,
    partitions: usize,
    pub logs: Arc<Logs>,
}

/// The parts of one stream.
pub struct StreamEnds {
    /// By partition.
    ends: Vec<AtomicU64>,
    changed: Notify,
}

/// The logs of all topics, by the number that stands for a topic.
#[derive(Default)]
pub struct Logs(RwLock<FxHashMap<i64, Arc<LogEnds>>>);

/// The logs of one topic.
#[derive(Default)]
pub struct LogEnds {
    /// By the topic's partition. One that nobody wrote to is not here.
    ends: RwLock<FxHashMap<i32, i64>>,
    changed: Notify,
}

impl HighWatermarks {
    pub fn new(partitions: u16) -> HighWatermarks {
        let (streams, logs) = (RwLock::default(), Arc::default());
        HighWatermarks { streams, partitions: usize::from(partitions), logs }
    }

    /// Those of a stream, whether it is written before or after this is asked.
    pub fn of(&self, stream: TableId) -> Arc<StreamEnds> {
        if let Some(known) = self.streams.read().get(&stream) {
            return known.clone();
        }
        let new = || {
            let ends = (0..self.partitions).map(|_| AtomicU64::new(0)).collect();
            Arc::new(StreamEnds { ends, changed: Notify::new() })
        };
        self.streams.write().entry(stream).or_insert_with(new).clone()
    }

    /// The offset that the stream's next row will get, once all that is committed is counted.
    pub fn end(&self, stream: TableId, partition: PartitionId) -> u64 {
        self.of(stream).end(partition)
    }
}

impl StreamEnds {
    /// The offset that the next row of that partition will get.
    pub fn end(&self, partition: PartitionId) -> u64 {
        self.ends[usize::from(partition)].load(Ordering::Acquire)
    }

    /// Ends when the stream has grown in any partition after this was made and polled or enabled.
    pub fn grown(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn tell(&self, partition: PartitionId, end: u64) {
        if self.ends[usize::from(partition)].swap(end, Ordering::AcqRel) != end {
            self.changed.notify_waiters();
        }
    }
}

impl Logs {
    /// Those of a topic, whether it is written before or after this is asked.
    pub fn of(&self, topic: i64) -> Arc<LogEnds> {
        if let Some(known) = self.0.read().get(&topic) {
            return known.clone();
        }
        self.0.write().entry(topic).or_default().clone()
    }

    /// The topic is gone for good.
    pub fn forget(&self, topic: i64) {
        self.0.write().remove(&topic);
    }
}

impl LogEnds {
    /// The offset that the next record of that partition of the topic will get.
    pub fn end(&self, part: i32) -> i64 {
        self.ends.read().get(&part).copied().unwrap_or(0)
    }

    /// Ends when a log of the topic has grown after this was made and polled or enabled.
    pub fn grown(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Whoever waits is to look again.
    pub fn wake(&self) {
        self.changed.notify_waiters();
    }

    fn tell(&self, part: i32, end: i64) {
        if self.ends.write().insert(part, end) != Some(end) {
            self.wake();
        }
    }
}

/// What one partition knows of its streams' ends.
pub(crate) struct PartitionHighWatermarks {
    shared: Arc<HighWatermarks>,
    partition: PartitionId,
    streams: Vec<Stream>,
}

struct Stream {
    id: TableId,
    ends: Arc<StreamEnds>,
    /// As it was when a block was last cut.
    seen: u64,
}

/// What a block made longer.
#[derive(Default)]
pub(crate) struct WatermarkAdvance {
    /// Streams, and their end behind the block.
    streams: Vec<(Arc<StreamEnds>, u64)>,
    logs: Vec<LogEnd>,
}

impl PartitionHighWatermarks {
    pub(crate) fn new(
        shared: Arc<HighWatermarks>,
        partition: PartitionId,
        catalog: &Catalog,
    ) -> PartitionHighWatermarks {
        assert!(usize::from(partition) < shared.partitions, "partition {partition} is told of");
        let mut ends = PartitionHighWatermarks { shared, partition, streams: Vec::new() };
        ends.follow(catalog);
        ends
    }

    /// The streams are those of that catalogue. Tables keep their numbers.
    pub(crate) fn follow(&mut self, catalog: &Catalog) {
        let mut known = std::mem::take(&mut self.streams);
        let ids = catalog.tables.iter().zip(0..).filter(|(def, _)| def.is_stream()).map(|(_, id)| id);
        self.streams = ids
            .map(|id| match known.iter().position(|stream| stream.id == id) {
                Some(place) => known.swap_remove(place),
                None => Stream { id, ends: self.shared.of(id), seen: 0 },
            })
            .collect();
    }

    /// What has grown since the last time. `logs`: those that were written.
    pub(crate) fn grown(&mut self, end_of: impl Fn(TableId) -> u64, logs: Vec<LogEnd>) -> WatermarkAdvance {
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

    /// The blocks that were cut and not told are rolled back: if they are committed after all, they are news.
    pub(crate) fn roll_back(&mut self) {
        self.streams.iter_mut().for_each(|stream| stream.seen = stream.ends.end(self.partition));
    }

    /// That much is committed.
    pub(crate) fn tell(&self, grown: &WatermarkAdvance) {
        grown.streams.iter().for_each(|(stream, end)| stream.tell(self.partition, *end));
        for &LogEnd { topic, part, next_offset } in &grown.logs {
            self.shared.logs.of(topic).tell(part, next_offset);
        }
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
    async fn a_waiter_is_told_when_its_stream_has_grown() {
        let (shared, mut own) = ends("CREATE STREAM a (x INTEGER); CREATE STREAM b (x INTEGER);", 1);
        let stream = shared.of(0);
        let mut waiting = Box::pin(stream.grown());
        waiting.as_mut().enable();
        let grown = own.grown(|stream| if stream == 0 { 3 } else { 0 }, Vec::new());
        assert_eq!(shared.end(0, 1), 0, "nothing is committed yet");
        own.tell(&grown);
        waiting.await;
        assert_eq!([shared.end(0, 0), shared.end(0, 1), shared.end(1, 1)], [0, 3, 0]);
        let again = own.grown(|stream| if stream == 0 { 3 } else { 0 }, Vec::new());
        assert!(again.streams.is_empty(), "it is known");
        assert_eq!(own.grown(|_| 2, Vec::new()).streams.len(), 2, "an end that went back is told, too");
    }

    #[tokio::test]
    async fn a_waiter_is_told_when_a_log_has_grown_that_was_not_there() {
        let (shared, mut own) = ends("CREATE TABLE a (x INTEGER);", 0);
        let log = shared.logs.of(7);
        let mut waiting = Box::pin(log.grown());
        waiting.as_mut().enable();
        let written = LogEnd { topic: 7, part: 3, next_offset: 5 };
        let grown = own.grown(|_| 0, vec![written, LogEnd { topic: 8, ..written }]);
        assert_eq!(log.end(3), 0, "nothing is committed yet");
        own.tell(&grown);
        waiting.await;
        assert_eq!([log.end(3), log.end(0), shared.logs.of(8).end(3)], [5, 0, 5]);
    }
}
