//! Which topics a group's members want. Only consumers say so in a form that is known here: their protocol
//! type is "consumer", and their metadata begins with a version and the names of the topics.

use super::{error::GroupError, group::Group};
use bytes::Buf;

/// The protocol type of consumers.
const CONSUMER: &str = "consumer";

impl Group {
    /// Whether what the group has read of a topic may be forgotten. What can't be told is taken for a
    /// subscription.
    pub(super) fn check_forget(&self, topic: &str) -> Result<(), GroupError> {
        if self.members.is_empty() {
            return Ok(());
        }
        if self.protocol_type != CONSUMER {
            return Err(GroupError::NonEmptyGroup);
        }
        let Some(protocol) = &self.protocol_name else { return Err(GroupError::SubscribedToTopic) };
        let wants = |metadata: &[u8]| topics(metadata).is_none_or(|topics| topics.contains(&topic));
        let is_wanted = self.members.values().any(|member| wants(&member.metadata(protocol)));
        if is_wanted { Err(GroupError::SubscribedToTopic) } else { Ok(()) }
    }
}

/// The topics of a consumer's metadata; `None`: it is none. What follows them is the assignor's.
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

    /// As Java's client writes it, version 1: "a" and "bc", no user data, no partitions.
    const METADATA: &[u8] = b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";

    #[test]
    fn topics_are_read_or_it_is_said_that_they_can_t_be() {
        assert_eq!(topics(METADATA), Some(vec!["a", "bc"]));
        assert_eq!(topics(b"\0\0\0\0\0\0"), Some(Vec::new()));
        for length in 0..13 {
            assert_eq!(topics(&METADATA[..length]), None, "{length} bytes");
        }
        assert_eq!(topics(b"\0\0\x7f\xff\xff\xff\0\x01a"), None);
        assert_eq!(topics(b"\0\0\0\0\0\x01\0\x01\xff"), None);
    }
}
