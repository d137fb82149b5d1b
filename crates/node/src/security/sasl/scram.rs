//! SCRAM's two answers (RFC 5802, section 5): the challenge to a client's first message, and the check of its
//! proof. Never knows which messages came before; `exchange` does.

use super::{Users, error::SaslError, message};
use crate::security::verifier::{Hash, ScramKeys};
use base64::{Engine, engine::general_purpose::STANDARD};

/// What is kept of a client between its two messages.
pub(super) struct Challenged {
    hash: Hash,
    user: String,
    keys: ScramKeys,
    gs2_header: Vec<u8>,
    /// The client's and the server's.
    nonce: String,
    client_nonce_bytes: usize,
    /// What both have said so far, as signatures are made over it; with its last comma.
    said: String,
}

/// The challenge for the client, and what checks its answer.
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
    let answer = format!("r={nonce},s={salt},i={}", keys.iterations);
    let said = format!("{},{answer},", first.bare);
    let gs2_header = first.gs2_header.as_bytes().to_vec();
    let client_nonce_bytes = first.nonce.len();
    let challenged = Challenged { hash, user: first.user, keys, gs2_header, nonce, client_nonce_bytes, said };
    Ok((challenged, answer.into_bytes()))
}

/// The user and the server's own proof, if the client has the password.
pub(super) fn check(
    users: &impl Users,
    challenged: Challenged,
    text: &str,
) -> Result<(String, Vec<u8>), SaslError> {
    let Challenged { hash, user, keys, gs2_header, nonce, client_nonce_bytes, mut said } = challenged;
    let last = message::client_final(text)?;
    if last.channel_binding != gs2_header {
        return Err(SaslError::ChannelBindingChanged);
    }
    // librdkafka before 2.6.1 puts its own nonce in front once more. That is in what the proof is made over,
    // as is the server's nonce, so it proves no less.
    let client_nonce = &nonce[..client_nonce_bytes];
    if last.nonce != nonce && last.nonce.strip_prefix(client_nonce) != Some(&nonce) {
        return Err(SaslError::Nonce);
    }
    if last.proof.len() != hash.bytes() {
        return Err(SaslError::ProofLength { length: last.proof.len(), needed: hash.bytes() });
    }
    said.push_str(last.without_proof);
    // The password may have changed, or the user may have been replaced, since the challenge.
    let is_current = users.scram_keys(hash, &user) == keys;
    if !users.admits_proof(&user, is_current && keys.proves(hash, said.as_bytes(), &last.proof)) {
        return Err(SaslError::Credentials { user });
    }
    let signature = hash.hmac(&keys.server_key, &[said.as_bytes()]);
    Ok((user, format!("v={}", STANDARD.encode(signature)).into_bytes()))
}
