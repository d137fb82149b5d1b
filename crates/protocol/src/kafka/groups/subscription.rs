//! Reads topic subscriptions from member metadata. Only the "consumer" protocol type has a known format,
//! which starts with a version and a list of topic names.

use super::{error::GroupError, group::Group};
use bytes::Buf;

/// The protocol type of consumers.
const CONSUMER: &str = "consumer";

impl Group {
    /// Checks whether the group's offsets for `topic` may be deleted. A member whose metadata cannot be
    /// parsed is assumed to be subscribed.
    pub(super) fn check_offset_delete(&self, topic: &str) -> Result<(), GroupError> {
        if self.members.is_empty() {
            return Ok(());
        }
        if self.protocol_type != CONSUMER {
            return Err(GroupError::NonEmptyGroup);
        }

        let Some(protocol) = &self.protocol_name else { return Err(GroupError::SubscribedToTopic) };
        let subscribes = |metadata: &[u8]| topics(metadata).is_none_or(|topics| topics.contains(&topic));
        let is_subscribed = self.members.values().any(|member| subscribes(&member.metadata(protocol)));
        if is_subscribed { Err(GroupError::SubscribedToTopic) } else { Ok(()) }
    }
}

/// Parses the topic list and ignores the assignor data after it. Returns `None` if the metadata is malformed.
fn topics(mut metadata: &[u8]) -> Option<Vec<&str>> {
    let _version = metadata.try_get_i16().ok()?;
    let count = metadata.try_get_i32().ok()?;
    let mut topics = Vec::new();
    for _ in 0..count {
        let length = usize::try_from(metadata.try_get_i16().ok()?).ok()?;
        let (name, rest) = metadata.split_at_checked(length)?;
        topics.push(std::str::from_utf8(name).ok()?);
        metadata = rest;
    }

    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1 metadata from the Java client: topics "a" and "bc", with no user data or partitions.
    const METADATA: &[u8] = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";

    #[test]
    fn parses_topics_and_rejects_malformed_metadata() {
        assert_eq!(topics(METADATA), Some(vec!["a", "bc"]));
        assert_eq!(topics(b"\0\0\0\0\0\0"), Some(Vec::new()));

        for length in 0..13 {
            assert_eq!(topics(&METADATA[..length]), None, "{length} bytes");
        }

        assert_eq!(topics(b"\0\0\x7f\xff\xff\xff\0\x01a"), None);
        assert_eq!(topics(b"\0\0\0\0\0\x01\0\x01\xff"), None);
    }
}
