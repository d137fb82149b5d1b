//! Client errors. The messages are shown to command-line users and suggest a remedy where possible.

use crate::ServerAddress;
use std::io;
use tollgate_protocol::volt::login::LoginFailure;
use tollgate_schema::codec::{CodecError, frame::FrameError, response::ResponseError};

/// A connection, authentication or protocol error. Procedure failures are reported in the response status
/// instead.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(
        "no server is listening on {server}; start one with `tollgate serve`, or specify another address \
         with --url"
    )]
    ConnectionRefused { server: ServerAddress },
    #[error("cannot resolve {server}: {error}")]
    UnknownHost { server: ServerAddress, error: io::Error },
    #[error("cannot connect to {server}: {error}")]
    Unreachable { server: ServerAddress, error: io::Error },
    #[error("{0}")]
    Credentials(String),
    #[error("invalid request: {0}")]
    InvalidRequest(String),
    #[error(
        "TLS handshake with {server} failed: {error}; check that the server has [tls] configured, and \
         that its certificate matches the host name, is signed by a CA in TOLLGATE_CA_FILE and is not \
         itself a CA certificate (see docs/operations/security.md)"
    )]
    Tls { server: ServerAddress, error: io::Error },
    #[error("{server} rejected the login: {failure}{}", login_hint(*.failure))]
    Login { server: ServerAddress, failure: LoginFailure },
    #[error("{server} does not speak {protocol} ({reason}); check the port number")]
    WrongProtocol { server: ServerAddress, protocol: &'static str, reason: String },
    #[error("{server} returned an error: {reason}")]
    Refused { server: ServerAddress, reason: String },
    #[error("the connection to {server} was lost: {error}")]
    Lost { server: ServerAddress, error: io::Error },
    #[error("malformed response from {server}: {reason}")]
    Malformed { server: ServerAddress, reason: Malformed },
    #[error("the call to {procedure} is too large ({bytes} bytes); the limit is 50 MiB")]
    TooLong { procedure: String, bytes: usize },
}

fn login_hint(failure: LoginFailure) -> &'static str {
    match failure {
        LoginFailure::Authentication => {
            "; set TOLLGATE_USER and TOLLGATE_PASSWORD (repeated failures lock the user out temporarily), \
             or a valid TOLLGATE_API_KEY"
        }
        LoginFailure::TlsRequired => {
            "; set TOLLGATE_CA_FILE to the CA certificate that signed the server's certificate"
        }
        _ => "",
    }
}

/// The reason a server message could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Response(#[from] ResponseError),
    #[error("result table: {0}")]
    Table(#[from] CodecError),
    #[error("response for unknown call handle {0}")]
    UnknownHandle(i64),
}
