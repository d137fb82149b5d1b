//! OffsetForLeaderEpoch: returns the end offset of a leader epoch.

use super::{codes::ErrorCode, message::message};

message! {
    struct OffsetForLeaderEpochRequest {
        /// The broker ID of a follower, or any negative value for a consumer.
        replica_id: i32 [3..] = -2;
        topics: Vec<OffsetForLeaderTopic>;
    }

    struct OffsetForLeaderPartition {
        partition: i32;
        current_leader_epoch: i32 = -1;
        leader_epoch: i32;
    }

    struct OffsetForLeaderTopic {
        topic: String;
        partitions: Vec<OffsetForLeaderPartition>;
    }

    struct OffsetForLeaderEpochResponse {
        throttle_time_ms: i32;
        topics: Vec<OffsetForLeaderTopicResult>;
    }

    struct EpochEndOffset {
        error: ErrorCode;
        partition: i32;
        leader_epoch: i32 = -1;
        /// The offset after the epoch's last record, or -1 if the epoch is unknown.
        end_offset: i64 = -1;
    }

    struct OffsetForLeaderTopicResult {
        topic: String;
        partitions: Vec<EpochEndOffset>;
    }
}
