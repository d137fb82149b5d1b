//! API keys: revocable credentials for services.
//!
//! A key has the form `tgk_NAME_SECRET` and is the password of the identity `api-key/NAME`. User names cannot
//! contain a slash, so a key is never mistaken for a user.

use super::{
    accounts::{AccountsError, UserId},
    verifier::Verifier,
};
use serde::{Deserialize, Serialize};

/// The prefix of every key, which distinguishes it from a JWT and lets secret scanners find it.
pub const KEY_PREFIX: &str = "tgk_";
/// The prefix that turns a key's name into its user name.
pub const USER_PREFIX: &str = "api-key/";
/// Shorter than any key, so that a key given in place of its name is never stored or echoed.
const NAME_BYTES_MAX: usize = 64;

/// A stored API key. It does not contain the secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ApiKey {
    /// Distinguishes keys that have had the same name. Assigned when the key is stored.
    pub(super) id: UserId,
    pub roles: Vec<String>,
    pub created_by: String,
    pub created_us: i64,
    pub expires_us: Option<i64>,
    pub(super) verifier: Verifier,
}

impl ApiKey {
    pub fn is_expired(&self, now_us: i64) -> bool {
        self.expires_us.is_some_and(|expires_us| now_us >= expires_us)
    }
}

/// Returns the key as clients send it.
pub(super) fn encode(name: &str, secret: [u8; 32]) -> String {
    format!("{KEY_PREFIX}{name}_{}", secret.map(|byte| format!("{byte:02x}")).concat())
}

/// Returns the user name for a key, or `None` if the text does not have the form of a key.
pub(super) fn user_name(key: &str) -> Option<String> {
    Some(format!("{USER_PREFIX}{}", key.strip_prefix(KEY_PREFIX)?.rsplit_once('_')?.0))
}

/// Checks that a name can be part of a bearer token (RFC 6750, section 2.1).
pub(super) fn check_name(name: &str) -> Result<(), AccountsError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && name.len() <= NAME_BYTES_MAX && name.starts_with(char::is_alphanumeric) {
        return Ok(());
    }

    let reason = format!(
        "the name of an API key must start with a letter or digit, contain only ASCII letters, digits and \
         - _ ., and be at most {NAME_BYTES_MAX} bytes long"
    );
    Err(AccountsError::Invalid("name", reason))
}
