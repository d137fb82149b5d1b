//! Consumer group positions, which the Kafka front end reports and the metrics endpoint publishes.

use std::pin::Pin;
use tollgate_node::calls::CallError;

/// A provider of consumer group positions.
pub trait ConsumerLagSource: Send + Sync {
    /// Reads the current positions. The result is empty on a follower.
    fn consumer_lag(&self) -> Pin<Box<dyn Future<Output = Result<ConsumerLag, CallError>> + Send + '_>>;
}

/// Consumer groups and partition offsets, sorted by name.
#[derive(Debug, Default, PartialEq)]
pub struct ConsumerLag {
    pub groups: Vec<GroupStats>,
    pub committed: Vec<Committed>,
    pub ends: Vec<End>,
    /// The number of entries omitted because of [`tollgate_config::limits::KAFKA_LAGS_MAX`].
    pub left_out: u64,
}

/// The size of a consumer group.
#[derive(Debug, PartialEq)]
pub struct GroupStats {
    pub group: String,
    pub members: usize,
}

/// A group's committed offset in one partition.
#[derive(Debug, PartialEq)]
pub struct Committed {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// The number of unread records, if the end offset is known.
    pub lag: Option<i64>,
}

/// The end offset of a partition.
#[derive(Debug, PartialEq)]
pub struct End {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}
