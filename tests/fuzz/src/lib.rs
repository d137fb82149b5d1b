//! Fuzz targets for every decoder of untrusted input: data from clients, peers, operators and the disk.
//!
//! Each target is a function that accepts arbitrary bytes. The targets run in this crate's tests and under
//! libFuzzer (`tests/libfuzzer`).

mod checksums;
mod cluster;
mod kafka;
mod messages;
mod postgres;
mod rules;
mod services;
mod sign_on;
mod store;
mod text;
mod volt;

/// A fuzz target with its seeds, dictionary and memory limit.
pub struct Decoder {
    pub name: &'static str,
    /// Function under test. It must return [`ACCEPTED`] or an error message for any input, and never panic.
    pub target: fn(&[u8]) -> String,
    /// Generator of valid inputs.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Tokens of the input format for the mutator to insert.
    pub dictionary: &'static [&'static [u8]],
    /// Peak memory allowed regardless of input size.
    pub memory_base_bytes: usize,
    /// Additional bytes of peak memory allowed per byte of input.
    pub memory_per_input_byte: usize,
}

impl Decoder {
    /// Returns the peak memory, in bytes, allowed for an input of the given size.
    pub fn memory_limit(&self, input_bytes: usize) -> usize {
        self.memory_base_bytes + self.memory_per_input_byte * input_bytes
    }
}

/// The result that a target returns for valid input.
pub const ACCEPTED: &str = "accepted";

/// All fuzz targets.
pub const DECODERS: [Decoder; 42] = [
    volt::FRAMES,
    volt::LOGIN,
    volt::CALL,
    volt::RESPONSE,
    volt::SYSTEM_CALL,
    volt::PROCEDURE_CALL,
    kafka::RECORDS,
    kafka::REQUEST,
    kafka::GROUP_STATE,
    kafka::SASL,
    kafka::CSV_RECORD,
    kafka::JSON_RECORD,
    kafka::AVRO_RECORD,
    kafka::AVRO_SCHEMA,
    kafka::PROTOBUF_RECORD,
    kafka::PROTOBUF_SCHEMA,
    kafka::JSON_SCHEMA,
    postgres::MESSAGE,
    postgres::VALUE,
    text::VALUE,
    text::DDL,
    text::SQL,
    store::EFFECTS,
    store::SECTIONS,
    cluster::BLOCK,
    cluster::ROUND,
    cluster::PEER_FRAME,
    cluster::PEER_GREETING,
    cluster::LOG_SEGMENTS,
    cluster::SNAPSHOT_FILE,
    cluster::RAFT_MESSAGE,
    text::HTTP_BODY,
    sign_on::OIDC_TOKEN,
    services::TRACEPARENT,
    text::CSV,
    text::TFL,
    text::CONFIG,
    text::BACKUP,
    rules::EXPRESSION,
    rules::PACK,
    messages::ISO_8583,
    messages::ISO_20022,
];

/// Returns the decoder with the given name.
///
/// # Panics
///
/// Panics if the name is unknown.
pub fn find(name: &str) -> &'static Decoder {
    static DECODERS: [Decoder; self::DECODERS.len()] = self::DECODERS;
    DECODERS.iter().find(|decoder| decoder.name == name).expect("unknown decoder name")
}

/// Converts bytes to a string lossily. In the server, invalid UTF-8 is rejected before it reaches a parser.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Converts a result to `ACCEPTED` or its error message.
fn outcome_of<T, E: std::fmt::Display>(result: Result<T, E>) -> String {
    match result {
        Ok(_) => ACCEPTED.to_string(),
        Err(error) => error.to_string(),
    }
}
