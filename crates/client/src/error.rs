//! What can go wrong between a tool and its server, in words that say what to do.

use crate::ServerAddress;
use std::io;
use tollgate_protocol::volt::login::LoginFailure;
use tollgate_schema::codec::{CodecError, frame::FrameError, response::ResponseError};

/// Why a tool has no answer from its server. An answer is no error here, whatever its status.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(
        "nothing listens on {server}; start a server there with `tollgate serve`, or name another with {option}"
    )]
    NothingListens { server: ServerAddress, option: &'static str },
    #[error("the host of {server} is not known: {error}")]
    UnknownHost { server: ServerAddress, error: io::Error },
    #[error("{server} could not be reached: {error}")]
    Unreachable { server: ServerAddress, error: io::Error },
    #[error("{0}")]
    Credentials(String),
    #[error("invalid request: {0}")]
    InvalidRequest(String),
    #[error(
        "TLS with {server} failed: {error}; it needs [tls], and a certificate for that name that an authority of TOLLGATE_CA_FILE has signed, not the authority's own (docs/operations/security.md)"
    )]
    Tls { server: ServerAddress, error: io::Error },
    #[error("{server} refused the login: {failure}{}", advice(*.failure))]
    Login { server: ServerAddress, failure: LoginFailure },
    #[error("{server} does not speak {protocol} ({reason}); is it the right port?")]
    NotAServer { server: ServerAddress, protocol: &'static str, reason: String },
    #[error("{server} answers: {reason}")]
    Refused { server: ServerAddress, reason: String },
    #[error("the connection to {server} was lost: {error}")]
    Lost { server: ServerAddress, error: io::Error },
    #[error("{server} sent what cannot be read: {reason}")]
    Malformed { server: ServerAddress, reason: Malformed },
    #[error("the call of {procedure} is {bytes} bytes long, and a call has at most 50 MiB")]
    TooLong { procedure: String, bytes: usize },
}

fn advice(failure: LoginFailure) -> &'static str {
    match failure {
        LoginFailure::Authentication => {
            "; set TOLLGATE_USER and TOLLGATE_PASSWORD. Too many wrong passwords lock a user out for a while"
        }
        LoginFailure::TlsRequired => "; name the authority of its certificate in TOLLGATE_CA_FILE",
        _ => "",
    }
}

/// What about a server's bytes cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Response(#[from] ResponseError),
    #[error("result table: {0}")]
    Table(#[from] CodecError),
    #[error("a reply to a call that was not made (handle {0})")]
    UnknownHandle(i64),
}
