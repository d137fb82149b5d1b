//! One client's way to its user: which message comes when, for each mechanism. Whatever goes wrong ends it.
//! Never knows how often a client may try.

use super::{MESSAGE_BYTES_MAX, error::SaslError, plain, scram};
use crate::security::verifier::{Hash, ScramKeys};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::fmt;
use tollgate_config::Mechanism;

/// Random bytes that an exchange needs.
pub const NONCE_BYTES: usize = 24;

/// Who there is, and who comes in.
pub trait Users {
    /// A name that nobody has gets keys, too, which no password has.
    fn scram_keys(&self, hash: Hash, name: &str) -> ScramKeys;
    fn admits_password(&self, name: &str, password: &str) -> bool;
    /// Is asked about a wrong proof, too, so that it can be counted.
    fn admits_proof(&self, name: &str, is_right: bool) -> bool;
}

/// What a message led to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The client has to answer this.
    Continue(Vec<u8>),
    /// The client is this user; the bytes prove the server to it.
    Done { user: String, bytes: Vec<u8> },
    /// The client is nobody. The reason is for the log; a client is told no more than the bytes and that it
    /// failed.
    Refused { reason: SaslError, bytes: Vec<u8> },
}

/// An authentication under way.
pub struct Exchange {
    mechanism: Mechanism,
    /// The protocol has named the user, and the name in SCRAM's message means nothing.
    user: Option<String>,
    state: State,
}

enum State {
    Start { server_nonce: String },
    Challenged(Box<scram::Challenged>),
    Over,
}

impl fmt::Debug for Exchange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            State::Start { .. } => "start",
            State::Challenged(_) => "challenged",
            State::Over => "over",
        };
        let mechanism = self.mechanism.name();
        out.debug_struct("Exchange").field("mechanism", &mechanism).field("state", &state).finish()
    }
}

impl Exchange {
    /// The nonce must be fresh bytes of a cryptographic source: it is what keeps old proofs from working.
    pub fn new(mechanism: Mechanism, server_nonce: [u8; NONCE_BYTES]) -> Exchange {
        // Base64 has none of the characters a nonce must not have.
        Exchange {
            mechanism,
            user: None,
            state: State::Start { server_nonce: STANDARD.encode(server_nonce) },
        }
    }

    /// SCRAM-SHA-256 for a user who is named beforehand, as PostgreSQL's clients do it.
    pub fn for_user(user: &str, server_nonce: [u8; NONCE_BYTES]) -> Exchange {
        Exchange { user: Some(user.to_owned()), ..Exchange::new(Mechanism::ScramSha256, server_nonce) }
    }

    #[cfg(test)]
    pub(super) fn with_nonce_text(mechanism: Mechanism, server_nonce: &str) -> Exchange {
        Exchange { mechanism, user: None, state: State::Start { server_nonce: server_nonce.to_owned() } }
    }

    /// Takes the client's next message.
    pub fn step(&mut self, users: &impl Users, client_bytes: &[u8]) -> Step {
        // An exchange that fails here is over: no message can be tried twice.
        let state = std::mem::replace(&mut self.state, State::Over);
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
            State::Over => return Err(SaslError::Over),
        };
        let hash = match self.mechanism {
            Mechanism::Plain => {
                let user = plain::authenticate(users, text)?;
                return Ok(Step::Done { user, bytes: Vec::new() });
            }
            Mechanism::ScramSha256 => Hash::Sha256,
            Mechanism::ScramSha512 => Hash::Sha512,
        };
        let (challenged, answer) = scram::challenge(users, hash, &server_nonce, text, self.user.as_deref())?;
        self.state = State::Challenged(Box::new(challenged));
        Ok(Step::Continue(answer))
    }
}
