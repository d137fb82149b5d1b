//! The state machine of one SASL exchange. Any error ends the exchange. The caller is responsible for
//! limiting attempts.

use super::{MESSAGE_BYTES_MAX, error::SaslError, plain, scram};
use crate::security::verifier::{Hash, ScramKeys};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::fmt;
use tollgate_config::Mechanism;

/// Number of random bytes in the server nonce.
pub const NONCE_BYTES: usize = 24;

/// The user database that an exchange authenticates against.
pub trait Users {
    /// Returns the SCRAM keys for `name`. An unknown user gets decoy keys that match no password.
    fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys;
    /// Returns whether keys that `scram_keys` returned earlier still belong to the user's password.
    fn is_current(&self, hash: Hash, name: &str, keys: &ScramKeys) -> bool {
        self.scram_keys(hash, name) == *keys
    }
    fn admits_password(&self, name: &str, password: &str) -> bool;
    /// Decides a SCRAM login. It is also called for an invalid proof, so that failures can be counted.
    fn admits_proof(&self, name: &str, is_valid: bool) -> bool;
}

/// The result of processing a client message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// A challenge to send to the client.
    Continue(Vec<u8>),
    /// The client authenticated as `user`. `bytes` authenticate the server to the client.
    Done { user: String, bytes: Vec<u8> },
    /// Authentication failed. Send only `bytes` to the client; `reason` is for the log.
    Refused { reason: SaslError, bytes: Vec<u8> },
}

/// A SASL exchange in progress.
pub struct Exchange {
    mechanism: Mechanism,
    /// The user named by the enclosing protocol, which overrides the name in the SCRAM message.
    user: Option<String>,
    state: State,
}

enum State {
    Start { server_nonce: String },
    Challenged(Box<scram::Challenged>),
    Finished,
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            State::Start { .. } => "start",
            State::Challenged(_) => "challenged",
            State::Finished => "over",
        };

        let mechanism = self.mechanism.name();
        f.debug_struct("Exchange").field("mechanism", &mechanism).field("state", &state).finish()
    }
}

impl Exchange {
    /// Starts an exchange. To prevent replay attacks, `server_nonce` must be fresh and cryptographically
    /// random.
    pub fn new(mechanism: Mechanism, server_nonce: [u8; NONCE_BYTES]) -> Exchange {
        // All base64 characters are valid in a nonce.
        Exchange {
            mechanism,
            user: None,
            state: State::Start { server_nonce: STANDARD.encode(server_nonce) },
        }
    }

    /// Starts a SCRAM-SHA-256 exchange for a user who is already named, as in the PostgreSQL protocol.
    pub fn for_user(user: &str, server_nonce: [u8; NONCE_BYTES]) -> Exchange {
        Exchange { user: Some(user.to_owned()), ..Exchange::new(Mechanism::ScramSha256, server_nonce) }
    }

    #[cfg(test)]
    pub(super) fn with_nonce_text(mechanism: Mechanism, server_nonce: &str) -> Exchange {
        Exchange { mechanism, user: None, state: State::Start { server_nonce: server_nonce.to_owned() } }
    }

    /// Processes the client's next message.
    pub fn step(&mut self, users: &impl Users, client_bytes: &[u8]) -> Step {
        // On failure the state stays `Finished`, so the client cannot retry a message.
        let state = std::mem::replace(&mut self.state, State::Finished);
        match self.advance(state, users, client_bytes) {
            Ok(step) => step,
            Err(reason) => {
                let bytes = match self.mechanism {
                    Mechanism::Plain => Vec::new(),
                    _ => format!("e={}", reason.scram_value()).into_bytes(),
                };
                Step::Refused { reason, bytes }
            }
        }
    }

    fn advance(&mut self, state: State, users: &impl Users, client_bytes: &[u8]) -> Result<Step, SaslError> {
        if client_bytes.len() > MESSAGE_BYTES_MAX {
            return Err(SaslError::TooLong { length: client_bytes.len(), bytes_max: MESSAGE_BYTES_MAX });
        }

        let text = std::str::from_utf8(client_bytes).map_err(|_| SaslError::NotUtf8)?;
        let server_nonce = match state {
            State::Start { server_nonce } => server_nonce,
            State::Challenged(challenged) => {
                let (user, bytes) = scram::check(users, *challenged, text)?;
                return Ok(Step::Done { user, bytes });
            }
            State::Finished => return Err(SaslError::Finished),
        };

        let hash = match self.mechanism {
            Mechanism::Plain => {
                let user = plain::authenticate(users, text)?;
                return Ok(Step::Done { user, bytes: Vec::new() });
            }
            Mechanism::ScramSha256 => Hash::Sha256,
            Mechanism::ScramSha512 => Hash::Sha512,
        };

        let (challenged, challenge) =
            scram::challenge(users, hash, &server_nonce, text, self.user.as_deref())?;
        self.state = State::Challenged(Box::new(challenged));
        Ok(Step::Continue(challenge))
    }
}
