//! SaslHandshake: selects the SASL mechanism.

use super::{codes::ErrorCode, message::message};

message! {
    struct SaslHandshakeRequest {
        mechanism: String;
    }

    struct SaslHandshakeResponse {
        error: ErrorCode;
        /// All enabled mechanisms. Some clients check this list even on success.
        mechanisms: Vec<String>;
    }
}
