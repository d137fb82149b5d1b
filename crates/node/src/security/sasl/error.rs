//! SASL errors. The messages never contain a password, proof or key. User names are escaped to prevent log
//! injection.

use thiserror::Error;

/// The reason a SASL exchange failed. It is meant for the log and must not be sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SaslError {
    #[error("message: {length} bytes exceeds the limit of {bytes_max}")]
    TooLong { length: usize, bytes_max: usize },
    #[error("message: not valid UTF-8")]
    NotUtf8,
    #[error("{field}: missing")]
    Missing { field: &'static str },
    #[error("{field}: empty")]
    Empty { field: &'static str },
    #[error("{field}: {length} bytes exceeds the limit of {bytes_max}")]
    FieldTooLong { field: &'static str, length: usize, bytes_max: usize },
    #[error("{field}: invalid character")]
    Character { field: &'static str },
    #[error("{field}: \"=\" must be followed by 2C or 3D")]
    Escape { field: &'static str },
    #[error("{field}: not valid base64")]
    Base64 { field: &'static str },
    #[error("proof: expected {needed} bytes, got {length}")]
    ProofLength { length: usize, needed: usize },
    #[error("gs2-header: channel binding is not supported")]
    ChannelBinding,
    #[error("channel-binding: does not match the header of the first message")]
    ChannelBindingChanged,
    #[error("nonce: does not match this exchange")]
    Nonce,
    #[error("extension: mandatory extensions (m=) are not supported")]
    MandatoryExtension,
    #[error("extension: delegation tokens (tokenauth) are not supported")]
    DelegationToken,
    #[error("extension: expected attribute=value")]
    Extension,
    #[error("message: {extra} extra fields")]
    ExtraFields { extra: usize },
    #[error("authzid: user {user:?} may not act as another user")]
    OtherIdentity { user: String },
    /// An unknown user or a wrong password. Using one error for both prevents user enumeration.
    #[error("user {user:?}: unknown user or wrong password")]
    Credentials { user: String },
    #[error("message: the exchange has already finished")]
    Finished,
}

impl SaslError {
    /// Returns the `server-error-value` for this error (RFC 5802, section 7).
    pub(super) fn scram_value(&self) -> &'static str {
        match self {
            SaslError::Credentials { .. } | SaslError::ProofLength { .. } => "invalid-proof",
            SaslError::ChannelBinding => "channel-binding-not-supported",
            SaslError::ChannelBindingChanged => "channel-bindings-dont-match",
            SaslError::MandatoryExtension | SaslError::DelegationToken => "extensions-not-supported",
            SaslError::Escape { .. } => "invalid-username-encoding",
            SaslError::Nonce | SaslError::OtherIdentity { .. } | SaslError::Finished => "other-error",
            _ => "invalid-encoding",
        }
    }
}
