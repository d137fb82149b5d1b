//! CreateTopics: creates topics.

use super::{codes::ErrorCode, field::Uuid, message::message};

message! {
    struct CreateTopicsRequest {
        topics: Vec<CreatableTopic>;
        timeout_ms: i32 = 60000;
        validate_only: bool;
    }

    struct CreatableReplicaAssignment {
        partition_index: i32;
        broker_ids: Vec<i32>;
    }

    struct CreatableTopic {
        name: String;
        /// The partition count, or -1 for the server default.
        num_partitions: i32;
        /// The replication factor, or -1 for the server default.
        replication_factor: i16;
        /// Manual replica assignments.
        assignments: Vec<CreatableReplicaAssignment>;
        configs: Vec<CreatableTopicConfig>;
    }

    struct CreatableTopicConfig {
        name: String;
        value: Option<String>;
    }

    struct CreateTopicsResponse {
        throttle_time_ms: i32;
        topics: Vec<CreatableTopicResult>;
    }

    struct CreatableTopicConfigs {
        name: String;
        value: Option<String>;
        read_only: bool;
        config_source: i8 = -1;
        is_sensitive: bool;
    }

    struct CreatableTopicResult {
        name: String;
        topic_id: Uuid [7..];
        error: ErrorCode;
        error_message: Option<String>;
        num_partitions: i32 [5..] = -1;
        replication_factor: i16 [5..] = -1;
        /// The topic's configuration. The protocol allows null, but popular clients cannot parse it.
        configs: Vec<CreatableTopicConfigs> [5..];
    }
}
