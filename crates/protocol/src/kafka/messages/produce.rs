//! Produce: appends record batches to partitions.

use super::{codes::ErrorCode, message::message};
use bytes::Bytes;

message! {
    struct ProduceRequest {
        transactional_id: Option<String> [3..];
        /// 0: send no response; 1: wait for the leader; -1: wait for all in-sync replicas.
        acks: i16;
        timeout_ms: i32;
        topic_data: Vec<TopicProduceData>;
    }

    struct PartitionProduceData {
        index: i32;
        /// The encoded batches, as a slice of the request frame.
        records: Option<Bytes>;
    }

    struct TopicProduceData {
        name: String;
        partition_data: Vec<PartitionProduceData>;
    }

    struct ProduceResponse {
        responses: Vec<TopicProduceResponse>;
        throttle_time_ms: i32 [1..];
    }

    struct BatchIndexAndErrorMessage {
        /// Index of the record in its batch.
        batch_index: i32;
        batch_index_error_message: Option<String>;
    }

    struct PartitionProduceResponse {
        index: i32;
        error: ErrorCode;
        /// The offset of the first record, or -1 on error.
        base_offset: i64;
        /// The broker's append time, or -1 if the records keep the producer's timestamps.
        log_append_time_ms: i64 [2..] = -1;
        log_start_offset: i64 [5..] = -1;
        /// The records that caused the batch to be rejected.
        record_errors: Vec<BatchIndexAndErrorMessage> [8..];
        error_message: Option<String> [8..];
    }

    struct TopicProduceResponse {
        name: String;
        partition_responses: Vec<PartitionProduceResponse>;
    }
}
