//! Minimal wire protocol codecs for load generation. They append requests to a buffer, decode just enough of
//! each reply to find its outcome, and perform no I/O.

pub(crate) mod bytes;
pub(crate) mod http;
pub(crate) mod postgres;
pub(crate) mod resp;
pub(crate) mod volt;

use crate::transit::{reference::Outcome, stream::Tap};

/// One reply to a call, borrowed from the read buffer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reply<'a> {
    /// The call's handle, or `None` if the protocol has no handles and replies arrive in call order.
    pub(crate) handle: Option<u64>,
    pub(crate) outcome: Outcome,
    /// The `message` column, or the error message if the outcome is `Failed`.
    pub(crate) message: &'a [u8],
}

/// The result of parsing the start of a buffer. `Ok(None)` means that more bytes are needed.
pub(crate) type Parsed<T> = Result<Option<T>, WireError>;

/// The length of a reply in bytes, and the server's error message if the call failed.
pub(crate) type CallResult = (usize, Result<(), String>);

/// A request encoder and reply decoder for one protocol.
pub(crate) trait Codec<Call = Tap> {
    /// Appends the encoded call to `out`. `handle` must be unique within the connection, and is echoed in the
    /// reply if the protocol supports it.
    fn encode(&mut self, handle: u64, call: &Call, out: &mut Vec<u8>);

    /// Decodes the first reply in `bytes`, and returns its length along with the reply.
    fn decode_reply<'a>(&mut self, bytes: &'a [u8]) -> Parsed<(usize, Reply<'a>)>;
}

/// A codec for requests that are already encoded, whose replies have the same form as those of taps.
pub(crate) struct PreEncoded<C>(pub(crate) C);

impl<C: Codec> Codec<Vec<u8>> for PreEncoded<C> {
    fn encode(&mut self, _handle: u64, request: &Vec<u8>, out: &mut Vec<u8>) {
        out.extend_from_slice(request);
    }

    fn decode_reply<'a>(&mut self, bytes: &'a [u8]) -> Parsed<(usize, Reply<'a>)> {
        self.0.decode_reply(bytes)
    }
}

/// A protocol violation in a contender's reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WireError {
    pub(crate) field: &'static str,
    pub(crate) detail: String,
}

impl WireError {
    pub(crate) fn new(field: &'static str, detail: impl Into<String>) -> Self {
        Self { field, detail: detail.into() }
    }
}

impl std::fmt::Display for WireError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "malformed reply, {}: {}", self.field, self.detail)
    }
}

impl std::error::Error for WireError {}
