//! Derives topic IDs, log numbers and the names of dead-letter topics.

use ring::digest::{SHA256, digest};

/// The topic ID reported to clients. It is stable for the lifetime of the topic.
pub type TopicId = [u8; 16];

/// Returns the ID of a declared topic, as opposed to one created at runtime. The ID is a hash of the name, so
/// it is the same in every cluster.
pub fn declared_id(name: &str) -> TopicId {
    let digest = digest(&SHA256, &[b"tollgate topic ", name.as_bytes()].concat());
    *digest.as_ref().first_chunk().expect("a digest has 32 bytes")
}

/// Returns the non-negative number that identifies a topic's logs in storage.
pub fn number_of(id: &TopicId) -> i64 {
    let first = id.first_chunk().expect("a topic ID has 16 bytes");
    i64::from_be_bytes(*first) & i64::MAX
}

/// Returns the name of the dead-letter topic for records of `topic` that could not be processed.
pub fn dead_letters_of(topic: &str) -> String {
    format!("{topic}.errors")
}

/// Returns whether `topic` names a dead-letter topic, for either ingestion or export.
pub fn is_error_topic(topic: &str) -> bool {
    topic.ends_with(".errors") || topic.ends_with(".export-errors")
}

/// Returns the name of the dead-letter topic for rows of `stream` that could not be exported.
pub fn export_errors_of(stream: &str) -> String {
    format!("{stream}.export-errors")
}
