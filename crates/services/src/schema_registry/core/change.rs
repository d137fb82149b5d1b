//! Schema registry changes and their stored form, which is one JSON object per change.

use super::{Definition, level::Level, subject::Identity};

/// A change to the registry's state.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub(crate) enum Change {
    /// Adds a version to a subject. The schema and its ID may be shared with other subjects.
    Register {
        subject: String,
        version: u32,
        id: u32,
        #[serde(flatten)]
        definition: Definition,
        /// The identity of a Protobuf schema, which a build without Protobuf could not compute.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        identity: Option<Identity>,
    },
    /// Soft-deletes or permanently deletes a version.
    DeleteVersion { subject: String, version: u32, permanent: bool },
    /// Soft-deletes or permanently deletes all versions of a subject.
    DeleteSubject { subject: String, permanent: bool },
    /// Sets a subject's compatibility level, or the global one if `subject` is `None`. A `level` of `None`
    /// restores the default.
    SetLevel { subject: Option<String>, level: Option<Level> },
}

/// An error in decoding or applying a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("malformed change: {0}")]
    Malformed(String),
    #[error("subject {subject}: schema {id}: {reason}")]
    Schema { subject: String, id: u32, reason: String },
    #[error("subject {subject}: version {version}: {reason}")]
    Version { subject: String, version: u32, reason: &'static str },
}

impl Change {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a change always serializes")
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Change, ChangeError> {
        serde_json::from_slice(bytes).map_err(|error| ChangeError::Malformed(error.to_string()))
    }
}
