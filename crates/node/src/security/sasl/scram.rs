//! The two server steps of SCRAM (RFC 5802, section 5): issuing the challenge and verifying the client's
//! proof.

use super::{Users, error::SaslError, message};
use crate::security::verifier::{Hash, ScramKeys};
use base64::{Engine, engine::general_purpose::STANDARD};

/// The state between the client's first and final messages.
pub(super) struct Challenged {
    hash: Hash,
    user: String,
    keys: ScramKeys,
    gs2_header: Vec<u8>,
    /// The client nonce followed by the server nonce.
    nonce: String,
    client_nonce_bytes: usize,
    /// The RFC's `AuthMessage` so far, with a trailing comma.
    auth_message: String,
}

/// Processes the client's first message. Returns the state for `check` and the challenge to send.
pub(super) fn challenge(
    users: &impl Users,
    hash: Hash,
    server_nonce: &str,
    text: &str,
    user: Option<&str>,
) -> Result<(Challenged, Vec<u8>), SaslError> {
    let first = message::client_first(text, user)?;
    let keys = users.scram_keys(hash, &first.user);
    let nonce = format!("{}{server_nonce}", first.nonce);
    let salt = STANDARD.encode(&keys.salt);
    let server_first = format!("r={nonce},s={salt},i={}", keys.iterations);

    let auth_message = format!("{},{server_first},", first.bare);
    let gs2_header = first.gs2_header.as_bytes().to_vec();
    let client_nonce_bytes = first.nonce.len();
    let challenged =
        Challenged { hash, user: first.user, keys, gs2_header, nonce, client_nonce_bytes, auth_message };
    Ok((challenged, server_first.into_bytes()))
}

/// Verifies the client's proof. Returns the user name and the server's final message.
pub(super) fn check(
    users: &impl Users,
    challenged: Challenged,
    text: &str,
) -> Result<(String, Vec<u8>), SaslError> {
    let Challenged { hash, user, keys, gs2_header, nonce, client_nonce_bytes, mut auth_message } = challenged;
    let last = message::client_final(text)?;
    // The header is not signed in the first message, so this is what detects tampering with it.
    if last.channel_binding != gs2_header {
        return Err(SaslError::ChannelBindingChanged);
    }

    // librdkafka before 2.6.1 prepends the client nonce a second time. Accepting that is safe, because the
    // proof still covers the server nonce.
    let client_nonce = &nonce[..client_nonce_bytes];
    if last.nonce != nonce && last.nonce.strip_prefix(client_nonce) != Some(&nonce) {
        return Err(SaslError::Nonce);
    }
    if last.proof.len() != hash.bytes() {
        return Err(SaslError::ProofLength { length: last.proof.len(), needed: hash.bytes() });
    }

    auth_message.push_str(last.without_proof);

    // The password may have changed, or the user may have been replaced, since the challenge.
    let is_current = users.is_current(hash, &user, &keys);
    let signature = keys.verify_proof(hash, auth_message.as_bytes(), &last.proof);
    let signature = if is_current { signature } else { None };
    match (users.admits_proof(&user, signature.is_some()), signature) {
        (true, Some(signature)) => Ok((user, format!("v={}", STANDARD.encode(signature)).into_bytes())),
        _ => Err(SaslError::Credentials { user }),
    }
}
