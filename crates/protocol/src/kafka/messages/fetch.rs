//! Fetch: reads record batches, waiting until enough data is available. Topics are identified by name up to
//! version 12, and by ID from version 13.

use super::{
    codes::ErrorCode,
    field::{Pieces, Uuid},
    message::message,
};

message! {
    struct FetchRequest {
        /// The broker ID of a follower, or -1 for a consumer.
        replica_id: i32 [..=14] = -1;
        /// The maximum time to wait for `min_bytes`.
        max_wait_ms: i32;
        min_bytes: i32;
        max_bytes: i32 = i32::MAX;
        /// 0: read uncommitted; 1: read committed.
        isolation_level: i8;
        /// The fetch session ID, or 0 if there is none yet.
        session_id: i32 [7..];
        /// -1: a full fetch without a session; 0: a full fetch that begins one.
        session_epoch: i32 [7..] = -1;
        topics: Vec<FetchTopic>;
        /// The partitions to remove from the fetch session.
        forgotten_topics_data: Vec<ForgottenTopic> [7..];
        rack_id: String [11..];
    }

    struct FetchPartition {
        partition: i32;
        /// The client's leader epoch, which must match the broker's, or -1 to skip the check.
        current_leader_epoch: i32 [9..] = -1;
        fetch_offset: i64;
        last_fetched_epoch: i32 [12..] = -1;
        /// The follower's log start offset. Consumers send -1.
        log_start_offset: i64 [5..] = -1;
        partition_max_bytes: i32;
    }

    struct FetchTopic {
        topic: String [..=12];
        topic_id: Uuid [13..];
        partitions: Vec<FetchPartition>;
    }

    struct ForgottenTopic {
        topic: String [..=12];
        topic_id: Uuid [13..];
        partitions: Vec<i32>;
    }

    struct FetchResponse {
        throttle_time_ms: i32;
        error: ErrorCode [7..];
        /// The fetch session ID, or 0 if the client must keep sending full fetch requests.
        session_id: i32 [7..];
        responses: Vec<FetchableTopicResponse>;
    }

    struct AbortedTransaction {
        producer_id: i64;
        first_offset: i64;
    }

    struct FetchableTopicResponse {
        topic: String [..=12];
        topic_id: Uuid [13..];
        partitions: Vec<PartitionData>;
    }

    struct PartitionData {
        partition_index: i32;
        error: ErrorCode;
        /// The offset after the last committed record.
        high_watermark: i64;
        /// The first offset of the oldest open transaction, or the high watermark if there is none.
        last_stable_offset: i64 = -1;
        log_start_offset: i64 [5..] = -1;
        /// The aborted transactions, or `None` for a read-uncommitted fetch.
        aborted_transactions: Option<Vec<AbortedTransaction>>;
        /// The replica to fetch from next, or -1 for no preference.
        preferred_read_replica: i32 [11..] = -1;
        records: Pieces;
    }
}
