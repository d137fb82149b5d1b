//! A client codec for PostgreSQL's extended query protocol, version 3.
//!
//! Each tap sends Bind, Execute and Sync for one prepared statement, so that it runs in a separate
//! transaction even when calls are pipelined.

use super::{
    CallResult, Codec, Parsed, Reply, WireError,
    bytes::{Reader, frame_length},
};
use crate::transit::{
    reference::Outcome,
    stream::{ENTRY, Tap},
};

const PROTOCOL_VERSION: u32 = 196_608;
const MAX_MESSAGE_BYTES: i32 = 64 << 20;

/// Name of the prepared statement, one byte to keep each call short.
const STATEMENT: &str = "v";

/// Encodes a StartupMessage.
pub(crate) fn startup(user: &str, database: &str) -> Vec<u8> {
    let mut body = PROTOCOL_VERSION.to_be_bytes().to_vec();
    for text in ["user", user, "database", database, ""] {
        push_text(text, &mut body);
    }
    [&(body.len() as u32 + 4).to_be_bytes()[..], &body].concat()
}

/// Encodes a simple Query message, which may contain several statements.
pub(crate) fn query(sql: &str) -> Vec<u8> {
    let mut body = Vec::new();
    push_text(sql, &mut body);
    message(b'Q', &body)
}

/// Encodes the Parse and Sync messages that prepare `sql`. The server infers the parameter types.
pub(crate) fn prepare(sql: &str) -> Vec<u8> {
    let mut body = Vec::new();
    push_text(STATEMENT, &mut body);
    push_text(sql, &mut body);
    body.extend_from_slice(&0u16.to_be_bytes());
    [message(b'P', &body), message(b'S', &[])].concat()
}

/// Encodes the messages that run the prepared statement with binary parameters and results.
pub(crate) fn execute(parameters: &[&[u8]]) -> Vec<u8> {
    // A single format code applies to all values.
    const ALL_BINARY: [u8; 4] = [0, 1, 0, 1];

    let mut bind = Vec::new();
    push_text("", &mut bind);
    push_text(STATEMENT, &mut bind);
    bind.extend_from_slice(&ALL_BINARY);
    bind.extend_from_slice(&(parameters.len() as u16).to_be_bytes());

    for parameter in parameters {
        bind.extend_from_slice(&(parameter.len() as u32).to_be_bytes());
        bind.extend_from_slice(parameter);
    }

    bind.extend_from_slice(&ALL_BINARY);
    [message(b'B', &bind), message(b'E', &[0; 5]), message(b'S', &[])].concat()
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

fn push_text(text: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(text.as_bytes());
    out.push(0);
}

/// Returns the type, body and total length of the first message.
#[inline]
fn first_message(bytes: &[u8]) -> Parsed<(u8, &[u8], usize)> {
    let Some((kind, rest)) = bytes.split_first() else { return Ok(None) };
    let Some(len) = frame_length(rest, 4..=MAX_MESSAGE_BYTES)? else { return Ok(None) };
    Ok(rest.get(4..len).map(|body| (*kind, body, len + 1)))
}

/// Parses messages through the next ReadyForQuery. Returns their total length and the first error, if any.
pub(crate) fn until_ready(bytes: &[u8]) -> Parsed<CallResult> {
    let mut offset = 0;
    let mut result = Ok(());
    while let Some((kind, body, used)) = first_message(&bytes[offset..])? {
        offset += used;
        match kind {
            b'Z' => return Ok(Some((offset, result))),
            b'E' if result.is_ok() => result = Err(String::from_utf8_lossy(error_text(body)).into_owned()),
            _ => {}
        }
    }

    Ok(None)
}

/// Returns the message field (`M`) of an ErrorResponse.
fn error_text(body: &[u8]) -> &[u8] {
    body.split(|&byte| byte == 0).find_map(|field| field.strip_prefix(b"M")).unwrap_or(b"(no error message)")
}

// Offsets of the variable fields in the template built by `PostgresCodec::new`.
const CARD_AT: usize = 18;
const TIME_AT: usize = 26;
const STATION_AT: usize = 38;

/// A codec that executes the prepared tap statement with binary parameters and results.
pub(crate) struct PostgresCodec {
    tap: Vec<u8>,
}

impl PostgresCodec {
    pub(crate) fn new() -> Self {
        Self { tap: execute(&[&[0; 4], &[0; 8], &[0; 4], &[0, ENTRY as u8], &[0; 4]]) }
    }
}

impl Codec for PostgresCodec {
    fn encode(&mut self, _handle: u64, tap: &Tap, out: &mut Vec<u8>) {
        self.tap[CARD_AT..CARD_AT + 4].copy_from_slice(&tap.card_id.to_be_bytes());
        self.tap[TIME_AT..TIME_AT + 8].copy_from_slice(&tap.time_ms.to_be_bytes());
        self.tap[STATION_AT..STATION_AT + 4].copy_from_slice(&tap.station_id.to_be_bytes());
        out.extend_from_slice(&self.tap);
    }

    fn decode_reply<'a>(&mut self, bytes: &'a [u8]) -> Parsed<(usize, Reply<'a>)> {
        let mut offset = 0;
        let mut result = None;
        while let Some((kind, body, used)) = first_message(&bytes[offset..])? {
            offset += used;
            match kind {
                b'D' => result = Some(decode_row(body)?),
                b'E' => result = Some((Outcome::Failed, error_text(body))),
                b'Z' => {
                    let (outcome, message) = result.ok_or_else(|| {
                        WireError::new("result", "ReadyForQuery arrived without a row or an error")
                    })?;
                    return Ok(Some((offset, Reply { handle: None, outcome, message })));
                }
                _ => {}
            }
        }

        Ok(None)
    }
}

/// Decodes a DataRow with the columns `card_accepted smallint, message text`.
fn decode_row(body: &[u8]) -> Result<(Outcome, &[u8]), WireError> {
    let mut reader = Reader::new(body);
    if reader.i16("column count")? != 2 {
        return Err(WireError::new("column count", "expected two columns"));
    }

    let accepted = reader.length_prefixed("card_accepted")? == [0, 1];
    let message = reader.length_prefixed("message")?;
    Ok((Outcome::from_reply(accepted, message), message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_offsets_are_correct() {
        let tap = Tap { card_id: 0x0102_0304, time_ms: 0x0506_0708_090a_0b0c, station_id: 0x0d0e_0f10 };
        let mut out = Vec::new();
        PostgresCodec::new().encode(0, &tap, &mut out);

        // Each value follows its length prefix.
        assert_eq!(out[CARD_AT - 4..CARD_AT + 4], [0, 0, 0, 4, 1, 2, 3, 4]);
        assert_eq!(out[TIME_AT - 4..TIME_AT + 8], [0, 0, 0, 8, 5, 6, 7, 8, 9, 10, 11, 12]);
        assert_eq!(out[STATION_AT - 4..STATION_AT + 4], [0, 0, 0, 4, 13, 14, 15, 16]);

        // The output is exactly Bind, Execute and Sync.
        let mut kinds = Vec::new();
        let mut offset = 0;
        while let Some((kind, _, used)) = first_message(&out[offset..]).unwrap() {
            kinds.push(kind);
            offset += used;
        }

        assert_eq!((kinds.as_slice(), offset), (&b"BES"[..], out.len()));
    }

    #[test]
    fn reply_completes_at_ready_for_query() {
        let row = [&[0, 2, 0, 0, 0, 2, 0, 1, 0, 0, 0, 2][..], b"ok"].concat();
        let parts =
            [message(b'2', &[]), message(b'D', &row), message(b'C', b"SELECT 1\0"), message(b'Z', b"I")];
        let whole = parts.concat();
        let mut codec = PostgresCodec::new();

        for cut in 0..whole.len() {
            assert_eq!(codec.decode_reply(&whole[..cut]), Ok(None), "cut at {cut}");
        }

        let (used, reply) = codec.decode_reply(&whole).unwrap().unwrap();
        assert_eq!((used, reply.outcome, reply.message), (whole.len(), Outcome::Accepted, &b"ok"[..]));
    }

    #[test]
    fn errors_are_read_from_their_message_field() {
        let error = message(b'E', b"SERROR\0C42P01\0Mno such table\0\0");
        let bytes = [error, message(b'Z', b"I")].concat();
        let (_, reply) = PostgresCodec::new().decode_reply(&bytes).unwrap().unwrap();
        assert_eq!((reply.outcome, reply.message), (Outcome::Failed, &b"no such table"[..]));
        assert_eq!(until_ready(&bytes).unwrap().unwrap().1, Err("no such table".to_owned()));
    }
}
