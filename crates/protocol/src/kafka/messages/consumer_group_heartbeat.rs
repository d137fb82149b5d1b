//! ConsumerGroupHeartbeat: a member of a group by the protocol of KIP-848. That is not served: the message is
//! there to be refused, for a client whose request is not listed may wait for ever.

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
        /// Whether an assignment follows: -1, for none ever does.
        assignment: i8 = -1;
    }
}

impl ConsumerGroupHeartbeatResponse {
    /// As Apache Kafka answers while the protocol is disabled.
    pub fn refusal() -> ConsumerGroupHeartbeatResponse {
        let text = "the consumer group protocol of KIP-848 is not supported; use group.protocol=classic";
        ConsumerGroupHeartbeatResponse {
            error: ErrorCode::UnsupportedVersion,
            error_message: Some(text.to_owned()),
            ..ConsumerGroupHeartbeatResponse::default()
        }
    }
}
