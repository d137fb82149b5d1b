//! DescribeLogDirs: returns the storage size of partitions.

use super::{codes::ErrorCode, message::message};

message! {
    struct DescribeLogDirsRequest {
        /// The topics to describe, or `None` for all topics.
        topics: Option<Vec<DescribableLogDirTopic>>;
    }

    struct DescribableLogDirTopic {
        topic: String;
        partitions: Vec<i32>;
    }

    struct DescribeLogDirsResponse {
        throttle_time_ms: i32;
        error: ErrorCode [3..];
        results: Vec<DescribeLogDirsResult>;
    }

    struct DescribeLogDirsPartition {
        partition_index: i32;
        partition_size: i64;
        /// The number of offsets by which this replica lags.
        offset_lag: i64;
        is_future_key: bool;
    }

    struct DescribeLogDirsResult {
        error: ErrorCode;
        log_dir: String;
        topics: Vec<DescribeLogDirsTopic>;
        /// The size of the volume, or -1 if unknown.
        total_bytes: i64 [4..] = -1;
        usable_bytes: i64 [4..] = -1;
    }

    struct DescribeLogDirsTopic {
        name: String;
        partitions: Vec<DescribeLogDirsPartition>;
    }
}
