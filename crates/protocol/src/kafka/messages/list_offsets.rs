//! ListOffsets: finds the earliest offset, the latest offset or the offset at a timestamp.

use super::{codes::ErrorCode, message::message};

message! {
    struct ListOffsetsRequest {
        /// The broker ID of a follower, or -1 for a consumer.
        replica_id: i32;
        /// The meaning of "latest": 0 for the high watermark, or 1 for the last stable offset.
        isolation_level: i8 [2..];
        topics: Vec<ListOffsetsTopic>;
    }

    struct ListOffsetsPartition {
        partition_index: i32;
        current_leader_epoch: i32 [4..] = -1;
        /// Milliseconds since the Unix epoch, or a special value: -1 (latest), -2 (earliest), -3 (maximum
        /// timestamp), -4 (earliest local) or -5 (latest tiered).
        timestamp: i64;
    }

    struct ListOffsetsTopic {
        name: String;
        partitions: Vec<ListOffsetsPartition>;
    }

    struct ListOffsetsResponse {
        throttle_time_ms: i32 [2..];
        topics: Vec<ListOffsetsTopicResponse>;
    }

    struct ListOffsetsPartitionResponse {
        partition_index: i32;
        error: ErrorCode;
        /// The timestamp of the matching record, or -1 if there is none.
        timestamp: i64 = -1;
        /// The matching offset, or -1 if there is no record at or after the requested time.
        offset: i64 = -1;
        leader_epoch: i32 [4..] = -1;
    }

    struct ListOffsetsTopicResponse {
        name: String;
        partitions: Vec<ListOffsetsPartitionResponse>;
    }
}
