//! CreatePartitions: adds partitions to topics.

use super::{codes::ErrorCode, message::message};

message! {
    struct CreatePartitionsRequest {
        topics: Vec<CreatePartitionsTopic>;
        timeout_ms: i32;
        validate_only: bool;
    }

    struct CreatePartitionsAssignment {
        broker_ids: Vec<i32>;
    }

    struct CreatePartitionsTopic {
        name: String;
        /// The new total number of partitions.
        count: i32;
        /// Manual replica assignments for the new partitions.
        assignments: Option<Vec<CreatePartitionsAssignment>>;
    }

    struct CreatePartitionsResponse {
        throttle_time_ms: i32;
        results: Vec<CreatePartitionsTopicResult>;
    }

    struct CreatePartitionsTopicResult {
        name: String;
        error: ErrorCode;
        error_message: Option<String>;
    }
}
