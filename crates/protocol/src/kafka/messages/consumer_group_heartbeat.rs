//! ConsumerGroupHeartbeat: the heartbeat of the KIP-848 group protocol, which is not supported. The API is
//! advertised only so that it can return an error, because clients may hang if it is missing.

use super::{codes::ErrorCode, field::Uuid, message::message};

message! {
    struct ConsumerGroupHeartbeatRequest {
        group_id: String;
        member_id: String;
        member_epoch: i32;
        instance_id: Option<String>;
        rack_id: Option<String>;
        rebalance_timeout_ms: i32 = -1;
        subscribed_topic_names: Option<Vec<String>>;
        subscribed_topic_regex: Option<String> [1..];
        server_assignor: Option<String>;
        topic_partitions: Option<Vec<HeldTopicPartitions>>;
    }

    struct HeldTopicPartitions {
        topic_id: Uuid;
        partitions: Vec<i32>;
    }

    struct ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32;
        error: ErrorCode;
        error_message: Option<String>;
        member_id: Option<String>;
        member_epoch: i32;
        heartbeat_interval_ms: i32;
        /// The presence marker of the assignment, which is always -1 (null).
        assignment: i8 = -1;
    }
}

impl ConsumerGroupHeartbeatResponse {
    /// Returns the error that Apache Kafka sends when the protocol is disabled.
    pub fn unsupported() -> ConsumerGroupHeartbeatResponse {
        let text = "the consumer group protocol of KIP-848 is not supported; use group.protocol=classic";
        ConsumerGroupHeartbeatResponse {
            error: ErrorCode::UnsupportedVersion,
            error_message: Some(text.to_owned()),
            ..ConsumerGroupHeartbeatResponse::default()
        }
    }
}
