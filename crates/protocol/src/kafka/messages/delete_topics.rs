//! DeleteTopics: deletes topics.

use super::{codes::ErrorCode, field::Uuid, message::message};

message! {
    struct DeleteTopicsRequest {
        topics: Vec<DeleteTopicState> [6..];
        topic_names: Vec<String> [..=5];
        timeout_ms: i32;
    }

    struct DeleteTopicState {
        /// The topic name, or `None` if `topic_id` identifies the topic.
        name: Option<String>;
        topic_id: Uuid;
    }

    struct DeleteTopicsResponse {
        throttle_time_ms: i32;
        responses: Vec<DeletableTopicResult>;
    }

    struct DeletableTopicResult {
        name: Option<String> [.., nullable 6..];
        topic_id: Uuid [6..];
        error: ErrorCode;
        error_message: Option<String> [5..];
    }
}

/// The first version that can identify a topic by ID.
const BY_ID_FROM: i16 = 6;

impl DeleteTopicsRequest {
    /// Returns the topics to delete, for any request version.
    pub fn into_topics(self, version: i16) -> Vec<DeleteTopicState> {
        if version >= BY_ID_FROM {
            return self.topics;
        }
        let by_name = |name| DeleteTopicState { name: Some(name), ..DeleteTopicState::default() };
        self.topic_names.into_iter().map(by_name).collect()
    }
}
