//! DeleteRecords: deletes the records of a partition that precede an offset.

use super::{codes::ErrorCode, message::message};

message! {
    struct DeleteRecordsRequest {
        topics: Vec<DeleteRecordsTopic>;
        timeout_ms: i32;
    }

    struct DeleteRecordsPartition {
        partition_index: i32;
        /// The first offset to retain, or -1 for the high watermark.
        offset: i64;
    }

    struct DeleteRecordsTopic {
        name: String;
        partitions: Vec<DeleteRecordsPartition>;
    }

    struct DeleteRecordsResponse {
        throttle_time_ms: i32;
        topics: Vec<DeleteRecordsTopicResult>;
    }

    struct DeleteRecordsPartitionResult {
        partition_index: i32;
        /// The new log start offset, or -1 on error.
        low_watermark: i64;
        error: ErrorCode;
    }

    struct DeleteRecordsTopicResult {
        name: String;
        partitions: Vec<DeleteRecordsPartitionResult>;
    }
}
