//! Builds record batches. The base offset and leader epoch are filled in later, when they are known.

use super::{
    batch::{CHECKED_FROM, CRC_OFFSET, HEADER_BYTES, LENGTH_FROM, MAGIC},
    compress::{self, Compression},
};
use bytes::BufMut;
use std::io;

/// A record to be written.
#[derive(Clone, Copy, Debug, Default)]
pub struct NewRecord<'a> {
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

/// The identity and sequence number of an idempotent producer, used to deduplicate batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
    pub base_sequence: i32,
}

/// A builder for one record batch.
#[derive(Debug, Default)]
pub struct BatchWriter {
    /// Space for the batch header, followed by the records. Empty until the first record is added.
    bytes: Vec<u8>,
    count: i32,
    base_timestamp_ms: i64,
    max_timestamp_ms: i64,
    /// The size of the last value written by [`BatchWriter::push_with`].
    last_value_bytes: usize,
}

impl BatchWriter {
    pub fn new() -> BatchWriter {
        BatchWriter::default()
    }

    pub fn count(&self) -> i32 {
        self.count
    }

    /// Returns the uncompressed size of the records added so far.
    pub fn bytes(&self) -> usize {
        self.bytes.len().saturating_sub(HEADER_BYTES)
    }

    /// Reserves capacity for `bytes` more bytes of records.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    pub fn push(&mut self, record: &NewRecord<'_>) {
        let timestamp_delta = self.begin(record.timestamp_ms);
        let offset_delta = i64::from(self.count);
        let header_count = record.headers.len() as i64;
        let headers = record.headers.iter();
        let length = prefix_bytes(timestamp_delta, offset_delta, record.key)
            + nullable_bytes(record.value)
            + varlong_bytes(header_count)
            + headers
                .map(|(key, value)| nullable_bytes(Some(key.as_bytes())) + nullable_bytes(*value))
                .sum::<usize>();

        let out = &mut self.bytes;
        out.reserve(VARLONG_BYTES_MAX + length);
        put_varlong(out, length as i64);

        let start = out.len();
        put_prefix(out, timestamp_delta, offset_delta, record.key);
        put_nullable(out, record.value);
        put_varlong(out, header_count);
        for (key, value) in record.headers {
            put_nullable(out, Some(key.as_bytes()));
            put_nullable(out, *value);
        }

        assert_eq!(out.len() - start, length, "record length differs from the computed length");
        self.count += 1;
    }

    /// Adds a record without headers. `write` appends the value directly to the batch buffer, avoiding a
    /// copy.
    #[inline]
    pub fn push_with(&mut self, timestamp_ms: i64, key: Option<&[u8]>, write: impl FnOnce(&mut Vec<u8>)) {
        let timestamp_delta = self.begin(timestamp_ms);
        let offset_delta = i64::from(self.count);

        // The two length varints before the value depend on its size. Assume that they are as wide as for the
        // previous value, and move the value afterward if they are not.
        let prefix = prefix_bytes(timestamp_delta, offset_delta, key);
        let head = |value_bytes| prefix + lengths_bytes(prefix, value_bytes);
        let start = self.bytes.len();
        let guessed = start + head(self.last_value_bytes);
        self.bytes.resize(guessed, 0);
        write(&mut self.bytes);

        let end = self.bytes.len();
        let value_bytes = end.checked_sub(guessed).expect("`write` must only append");
        let value_start = start + head(value_bytes);
        if value_start != guessed {
            self.bytes.resize(end.max(value_start + value_bytes), 0);
            self.bytes.copy_within(guessed..end, value_start);
            self.bytes.truncate(value_start + value_bytes);
        }

        let mut out = &mut self.bytes[start..value_start];
        put_varlong(&mut out, record_length(prefix, value_bytes) as i64);
        put_prefix(&mut out, timestamp_delta, offset_delta, key);
        put_varlong(&mut out, value_bytes as i64);
        assert!(out.is_empty(), "record prefix differs from the computed length");

        self.bytes.push(NO_HEADERS);
        self.last_value_bytes = value_bytes;
        self.count += 1;
    }

    /// Updates the batch timestamps for a new record and returns its timestamp delta.
    fn begin(&mut self, timestamp_ms: i64) -> i64 {
        if self.count == 0 {
            self.base_timestamp_ms = timestamp_ms;
            self.max_timestamp_ms = timestamp_ms;
            self.bytes.resize(HEADER_BYTES, 0);
        }

        self.max_timestamp_ms = self.max_timestamp_ms.max(timestamp_ms);
        // Wrap on overflow, which Kafka clients undo when they add the base timestamp.
        timestamp_ms.wrapping_sub(self.base_timestamp_ms)
    }

    /// Returns the encoded batch with a base offset and leader epoch of 0. Set them with `set_log_position`.
    ///
    /// # Errors
    ///
    /// Fails if compression fails.
    ///
    /// # Panics
    ///
    /// Panics if the batch is empty or its length exceeds `i32::MAX`.
    pub fn finish(self, compression: Compression, producer: Option<Producer>) -> io::Result<Vec<u8>> {
        assert!(self.count > 0, "a batch must have at least one record");

        let mut out = match compression {
            Compression::None => self.bytes,
            _ => {
                let body = compress::compress(compression, &self.bytes[HEADER_BYTES..])?;
                [&self.bytes[..HEADER_BYTES], &body].concat()
            }
        };

        let producer = producer.unwrap_or(Producer { id: -1, epoch: -1, base_sequence: -1 });
        let length = i32::try_from(out.len() - LENGTH_FROM).expect("the batch length fits in an i32");

        let mut head = &mut out[..HEADER_BYTES];
        head.put_i64(0);
        head.put_i32(length);
        head.put_i32(0);
        head.put_i8(MAGIC);
        head.put_u32(0);
        head.put_i16(compression as i16);
        head.put_i32(self.count - 1);
        head.put_i64(self.base_timestamp_ms);
        head.put_i64(self.max_timestamp_ms);
        head.put_i64(producer.id);
        head.put_i16(producer.epoch);
        head.put_i32(producer.base_sequence);
        head.put_i32(self.count);
        assert!(head.is_empty(), "the batch header must be fully written");

        let crc = crc32c::crc32c(&out[CHECKED_FROM..]);
        out[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_be_bytes());
        Ok(out)
    }
}

/// Sets the base offset and leader epoch of an encoded batch. The checksum does not cover these fields, so it
/// remains valid.
///
/// # Panics
///
/// Panics if `batch` is shorter than a batch header.
pub fn set_log_position(batch: &mut [u8], base_offset: i64, leader_epoch: i32) {
    assert!(batch.len() >= HEADER_BYTES, "the batch is shorter than its header");
    batch[..8].copy_from_slice(&base_offset.to_be_bytes());
    batch[LENGTH_FROM..LENGTH_FROM + 4].copy_from_slice(&leader_epoch.to_be_bytes());
}

const VARLONG_BYTES_MAX: usize = 10;
const ATTRIBUTES_BYTES: usize = 1;
/// The encoding of a header count of 0.
const NO_HEADERS: u8 = 0;

/// Returns the encoded size of a record's attributes, timestamp delta, offset delta and key.
fn prefix_bytes(timestamp_delta: i64, offset_delta: i64, key: Option<&[u8]>) -> usize {
    ATTRIBUTES_BYTES + varlong_bytes(timestamp_delta) + varlong_bytes(offset_delta) + nullable_bytes(key)
}

/// Writes a record's attributes (always 0), timestamp delta, offset delta and key.
fn put_prefix(out: &mut impl BufMut, timestamp_delta: i64, offset_delta: i64, key: Option<&[u8]>) {
    out.put_u8(0);
    put_varlong(out, timestamp_delta);
    put_varlong(out, offset_delta);
    put_nullable(out, key);
}

/// Returns the length field of a record without headers. `prefix` is the result of `prefix_bytes`.
fn record_length(prefix: usize, value_bytes: usize) -> usize {
    prefix + varlong_bytes(value_bytes as i64) + value_bytes + size_of_val(&NO_HEADERS)
}

/// Returns the combined size of the record length and value length varints.
fn lengths_bytes(prefix: usize, value_bytes: usize) -> usize {
    varlong_bytes(record_length(prefix, value_bytes) as i64) + varlong_bytes(value_bytes as i64)
}

fn varlong_bytes(value: i64) -> usize {
    let bits = (value << 1 ^ value >> 63) as u64;
    (64 - (bits | 1).leading_zeros()).div_ceil(7) as usize
}

fn nullable_bytes(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(varlong_bytes(-1), |bytes| varlong_bytes(bytes.len() as i64) + bytes.len())
}

pub(super) fn put_varlong(out: &mut impl BufMut, value: i64) {
    let mut bits = (value << 1 ^ value >> 63) as u64;
    while bits >= 0x80 {
        out.put_u8(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.put_u8(bits as u8);
}

pub(super) fn put_nullable(out: &mut impl BufMut, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varlong(out, -1),
        Some(bytes) => {
            put_varlong(out, bytes.len() as i64);
            out.put_slice(bytes);
        }
    }
}
