//! Consumer group positions, which the Kafka front end reports and the metrics endpoint publishes.

use crate::calls::CallError;
use std::pin::Pin;

/// A provider of consumer group positions.
pub(crate) trait ConsumerLagSource: Send + Sync {
    /// Reads the current positions. The result is empty on a follower.
    fn consumer_lag(&self) -> Pin<Box<dyn Future<Output = Result<ConsumerLag, CallError>> + Send + '_>>;
}

/// Consumer groups and partition offsets, sorted by name.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ConsumerLag {
    pub(crate) groups: Vec<GroupStats>,
    pub(crate) committed: Vec<Committed>,
    pub(crate) ends: Vec<End>,
    /// The number of entries omitted because of [`crate::limits::KAFKA_LAGS_MAX`].
    pub(crate) left_out: u64,
}

#[derive(Debug, PartialEq)]
pub(crate) struct GroupStats {
    pub(crate) group: String,
    pub(crate) members: usize,
}

/// A group's committed offset in one partition.
#[derive(Debug, PartialEq)]
pub(crate) struct Committed {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    /// The number of unread records, if the end offset is known.
    pub(crate) lag: Option<i64>,
}

/// The end offset of a partition.
#[derive(Debug, PartialEq)]
pub(crate) struct End {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}
