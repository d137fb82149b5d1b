//! SaslAuthenticate: performs one step of a SASL exchange.

use super::{codes::ErrorCode, field::Secret, message::message};
use bytes::Bytes;

message! {
    struct SaslAuthenticateRequest {
        auth_bytes: Secret;
    }

    struct SaslAuthenticateResponse {
        error: ErrorCode;
        error_message: Option<String>;
        auth_bytes: Bytes;
        /// The time until the client must reauthenticate, or 0 if it never has to.
        session_lifetime_ms: i64 [1..];
    }
}
