//! Errors from group requests and from restoring persisted group state.

/// The reason a group request was rejected. Each variant maps to one Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum GroupError {
    #[error("the group coordinator is not available; retry the request")]
    CoordinatorNotAvailable,
    #[error("this node is not the coordinator of the group")]
    NotCoordinator,
    #[error("the generation ID does not match the group's current generation")]
    IllegalGeneration,
    #[error("the member's protocol type or protocols are incompatible with the group")]
    InconsistentGroupProtocol,
    #[error("the group ID is empty or too long")]
    InvalidGroupId,
    #[error("the member ID is not a member of the group")]
    UnknownMemberId,
    #[error("the session timeout is outside the allowed range")]
    InvalidSessionTimeout,
    #[error("the group is rebalancing; rejoin the group")]
    RebalanceInProgress,
    #[error("a request field exceeds its size limit")]
    InvalidRequest,
    #[error("the group is not empty")]
    NonEmptyGroup,
    #[error("the group does not exist")]
    GroupIdNotFound,
    #[error("a member ID is required; rejoin with the assigned ID")]
    MemberIdRequired,
    #[error("the limit on groups or group members has been reached")]
    GroupMaxSizeReached,
    #[error("the member was fenced by a newer member with the same instance ID")]
    FencedInstanceId,
    #[error("the group is still subscribed to the topic")]
    SubscribedToTopic,
}

impl GroupError {
    /// Returns the Kafka error code.
    pub fn code(self) -> i16 {
        match self {
            GroupError::CoordinatorNotAvailable => 15,
            GroupError::NotCoordinator => 16,
            GroupError::IllegalGeneration => 22,
            GroupError::InconsistentGroupProtocol => 23,
            GroupError::InvalidGroupId => 24,
            GroupError::UnknownMemberId => 25,
            GroupError::InvalidSessionTimeout => 26,
            GroupError::RebalanceInProgress => 27,
            GroupError::InvalidRequest => 42,
            GroupError::NonEmptyGroup => 68,
            GroupError::GroupIdNotFound => 69,
            GroupError::MemberIdRequired => 79,
            GroupError::GroupMaxSizeReached => 81,
            GroupError::FencedInstanceId => 82,
            GroupError::SubscribedToTopic => 86,
        }
    }
}

/// An error from restoring a group's persisted state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("group {0:?} already exists")]
    AlreadyExists(String),
    #[error("the group ID is empty or too long")]
    GroupId,
    #[error("the limit on groups has been reached")]
    TooManyGroups,
    #[error("unsupported group state version {0}, expected 1")]
    Version(u8),
    #[error("{field}: expected {needed} bytes, found {left}")]
    Truncated { field: &'static str, needed: usize, left: usize },
    #[error("{field}: {value} exceeds the limit of {most}")]
    TooLarge { field: &'static str, value: usize, most: usize },
    #[error("{field}: invalid value {value}")]
    Value { field: &'static str, value: i64 },
    #[error("{field}: not valid UTF-8")]
    NotUtf8 { field: &'static str },
    #[error("{field}: duplicate value")]
    Duplicate { field: &'static str },
    #[error("{field}: inconsistent with the member list")]
    Inconsistent { field: &'static str },
    #[error("{left} unexpected bytes after the group state")]
    Trailing { left: usize },
}
