//! OffsetFetch: returns a consumer group's committed offsets.

use super::{codes::ErrorCode, message::message};

message! {
    struct OffsetFetchRequest {
        group_id: String [..=7];
        /// The topics to fetch, or `None` for all topics with committed offsets.
        topics: Option<Vec<OffsetFetchRequestTopic>> [..=7, nullable 2..];
        groups: Vec<OffsetFetchRequestGroup> [8..];
        /// Whether to return an error for offsets that an open transaction may still change.
        require_stable: bool [7..];
    }

    struct OffsetFetchRequestGroup {
        group_id: String;
        member_id: Option<String> [9..];
        member_epoch: i32 [9..] = -1;
        topics: Option<Vec<OffsetFetchRequestTopic>>;
    }

    struct OffsetFetchRequestTopic {
        name: String;
        partition_indexes: Vec<i32>;
    }

    struct OffsetFetchResponse {
        throttle_time_ms: i32 [3..];
        topics: Vec<OffsetFetchResponseTopic> [..=7];
        error: ErrorCode [2..=7];
        groups: Vec<OffsetFetchResponseGroup> [8..];
    }

    struct OffsetFetchResponseGroup {
        group_id: String;
        topics: Vec<OffsetFetchResponseTopic>;
        error: ErrorCode;
    }

    struct OffsetFetchResponsePartition {
        partition_index: i32;
        /// The committed offset, or -1 if there is none. A missing offset is not an error.
        committed_offset: i64;
        committed_leader_epoch: i32 [5..] = -1;
        metadata: Option<String>;
        error: ErrorCode;
    }

    struct OffsetFetchResponseTopic {
        name: String;
        partitions: Vec<OffsetFetchResponsePartition>;
    }
}

/// The first version that allows multiple groups per request.
const BATCHED_FROM: i16 = 8;

impl OffsetFetchRequest {
    /// Returns the requested groups, for any request version.
    pub fn into_groups(self, version: i16) -> Vec<OffsetFetchRequestGroup> {
        if version >= BATCHED_FROM {
            return self.groups;
        }
        let OffsetFetchRequest { group_id, topics, .. } = self;
        vec![OffsetFetchRequestGroup { group_id, topics, ..OffsetFetchRequestGroup::default() }]
    }
}

impl OffsetFetchResponse {
    /// Builds a response for `version` from one result per requested group.
    pub fn new(version: i16, groups: Vec<OffsetFetchResponseGroup>) -> OffsetFetchResponse {
        if version >= BATCHED_FROM {
            return OffsetFetchResponse { groups, ..OffsetFetchResponse::default() };
        }
        let OffsetFetchResponseGroup { topics, error, .. } = groups.into_iter().next().unwrap_or_default();
        OffsetFetchResponse { topics, error, ..OffsetFetchResponse::default() }
    }
}
