//! Metadata: returns the brokers, topics and partition leaders.

use super::{codes::ErrorCode, field::Uuid, message::message};

message! {
    struct MetadataRequest {
        /// The topics to describe. `None` selects all topics, as does an empty list in version 0.
        topics: Option<Vec<MetadataRequestTopic>> [.., nullable 1..];
        allow_auto_topic_creation: bool [4..] = true;
        /// Whether to return the client's permissions on the cluster. Only some tools request them.
        include_cluster_authorized_operations: bool [8..=10];
        include_topic_authorized_operations: bool [8..];
    }

    struct MetadataRequestTopic {
        topic_id: Uuid [10..];
        /// The topic name, or `None` if `topic_id` identifies the topic.
        name: Option<String> [.., nullable 10..];
    }

    struct MetadataResponse {
        throttle_time_ms: i32 [3..];
        brokers: Vec<MetadataResponseBroker>;
        cluster_id: Option<String> [2..];
        /// The ID of any live broker. Admin clients wait until this is set.
        controller_id: i32 [1..] = -1;
        topics: Vec<MetadataResponseTopic>;
        /// A bitmap of permitted operations, or `i32::MIN` if not requested.
        cluster_authorized_operations: i32 [8..=10] = i32::MIN;
        error: ErrorCode [13..];
    }

    struct MetadataResponseBroker {
        node_id: i32;
        host: String;
        port: i32;
        rack: Option<String> [1..];
    }

    struct MetadataResponsePartition {
        error: ErrorCode;
        partition_index: i32;
        /// The leader's broker ID, or -1 if there is no leader.
        leader_id: i32;
        /// The leader epoch. It must never decrease, because clients ignore metadata with an older epoch.
        leader_epoch: i32 [7..] = -1;
        replica_nodes: Vec<i32>;
        isr_nodes: Vec<i32>;
        offline_replicas: Vec<i32> [5..];
    }

    struct MetadataResponseTopic {
        error: ErrorCode;
        name: Option<String> [.., nullable 12..];
        topic_id: Uuid [10..];
        is_internal: bool [1..];
        partitions: Vec<MetadataResponsePartition>;
        /// A bitmap of permitted operations, or `i32::MIN` if not requested.
        topic_authorized_operations: i32 [8..] = i32::MIN;
    }
}
