//! Splits a buffer into record batches, verifying their checksums and decoding their headers.

use super::{
    compress::{self, Compression},
    error::RecordsError,
    record::Records,
};
use bytes::{Bytes, BytesMut};

/// The size of the batch header.
pub(super) const HEADER_BYTES: usize = 61;
/// The offset of the leader epoch field. The batch length counts the bytes from this offset onward.
pub(super) const LENGTH_FROM: usize = 12;
/// The start of the checksummed range, which extends from the attributes to the end of the batch.
pub(super) const CHECKED_FROM: usize = 21;
pub(super) const CRC_OFFSET: usize = 17;
pub(super) const MAGIC_OFFSET: usize = 16;
pub(super) const MAGIC: i8 = 2;
const ATTRIBUTES_OFFSET: usize = CHECKED_FROM;
const MAX_TIMESTAMP_OFFSET: usize = 35;

/// The attribute bit for timestamps assigned by the broker.
const LOG_APPEND_TIME: i16 = 1 << 3;

/// The header of a record batch. Timestamps are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    pub base_offset: i64,
    pub leader_epoch: i32,
    pub attributes: i16,
    /// The offset delta of the last record. A compacted batch may have fewer records than this implies.
    pub last_offset_delta: i32,
    pub base_timestamp_ms: i64,
    pub max_timestamp_ms: i64,
    /// -1 if the producer is not idempotent.
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub record_count: i32,
}

impl BatchHeader {
    pub fn compression(&self) -> Result<Compression, RecordsError> {
        Compression::from_code((self.attributes & 7) as u8)
    }

    /// Returns whether the timestamps were assigned by the broker rather than the producer.
    pub fn is_log_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }

    /// Returns the timestamp of a record with the given delta.
    pub fn time_ms(&self, timestamp_delta_ms: i64) -> i64 {
        if self.is_log_append_time() {
            self.max_timestamp_ms
        } else {
            self.base_timestamp_ms.saturating_add(timestamp_delta_ms)
        }
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & 1 << 4 != 0
    }

    /// Returns whether the batch holds transaction markers, which producers must not send.
    pub fn is_control(&self) -> bool {
        self.attributes & 1 << 5 != 0
    }
}

/// A record batch with a verified checksum.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    pub head: BatchHeader,
    /// The encoded batch, including its header.
    pub bytes: Bytes,
}

impl Batch {
    /// Decompresses the batch and returns an iterator that validates each record as it is read.
    ///
    /// # Errors
    ///
    /// Fails if the data is corrupt or decompresses to more than `bytes_max` bytes.
    pub fn records(&self, bytes_max: usize) -> Result<Records, RecordsError> {
        let compressed = self.bytes.slice(HEADER_BYTES..);
        let decompressed = compress::decompress(self.head.compression()?, compressed, bytes_max)?;
        Records::new(decompressed, self.head.record_count, self.head.last_offset_delta)
    }

    /// Returns a copy of the batch with its log append time set to `time_ms`.
    pub fn appended_at(&self, time_ms: i64) -> Batch {
        let mut bytes = BytesMut::from(&self.bytes[..]);
        let attributes = self.head.attributes | LOG_APPEND_TIME;
        bytes[ATTRIBUTES_OFFSET..ATTRIBUTES_OFFSET + 2].copy_from_slice(&attributes.to_be_bytes());
        bytes[MAX_TIMESTAMP_OFFSET..MAX_TIMESTAMP_OFFSET + 8].copy_from_slice(&time_ms.to_be_bytes());

        let crc = crc32c::crc32c(&bytes[CHECKED_FROM..]);
        bytes[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_be_bytes());
        Batch { head: read_header(&bytes), bytes: bytes.freeze() }
    }

    /// Checks that the batch is non-empty and has no offset gaps, as required of producers.
    pub fn check_dense(&self) -> Result<(), RecordsError> {
        let BatchHeader { record_count, last_offset_delta, .. } = self.head;
        if record_count < 1 || record_count - 1 != last_offset_delta {
            return Err(RecordsError::Value {
                field: "last offset delta",
                value: i64::from(last_offset_delta),
            });
        }

        Ok(())
    }
}

/// An iterator over concatenated batches. It ends after the first error.
pub struct Batches {
    rest: Bytes,
}

impl Batches {
    pub fn new(bytes: Bytes) -> Batches {
        Batches { rest: bytes }
    }

    fn read(&mut self) -> Result<Batch, RecordsError> {
        let left = self.rest.len();
        if left < HEADER_BYTES {
            return Err(RecordsError::Truncated { field: "batch", needed: HEADER_BYTES, left });
        }

        let length = i32::from_be_bytes(fixed(&self.rest, 8));
        let total = usize::try_from(length).ok().and_then(|length| length.checked_add(LENGTH_FROM));
        let Some(total) = total.filter(|&total| total >= HEADER_BYTES) else {
            return Err(RecordsError::Value { field: "batch length", value: i64::from(length) });
        };

        // Check the format version first, because it determines the position of the checksum.
        let magic = self.rest[MAGIC_OFFSET] as i8;
        if magic != MAGIC {
            return Err(RecordsError::Magic(magic));
        }
        if total > left {
            return Err(RecordsError::Truncated { field: "batch", needed: total, left });
        }

        let bytes = self.rest.split_to(total);
        let stored = u32::from_be_bytes(fixed(&bytes, CRC_OFFSET));
        let computed = crc32c::crc32c(&bytes[CHECKED_FROM..]);
        if stored != computed {
            return Err(RecordsError::Checksum { stored, computed });
        }

        Ok(Batch { head: read_header(&bytes), bytes })
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, RecordsError>;

    fn next(&mut self) -> Option<Result<Batch, RecordsError>> {
        if self.rest.is_empty() {
            return None;
        }

        let batch = self.read();
        if batch.is_err() {
            self.rest.clear();
        }

        Some(batch)
    }
}

fn read_header(bytes: &[u8]) -> BatchHeader {
    BatchHeader {
        base_offset: i64::from_be_bytes(fixed(bytes, 0)),
        leader_epoch: i32::from_be_bytes(fixed(bytes, 12)),
        attributes: i16::from_be_bytes(fixed(bytes, ATTRIBUTES_OFFSET)),
        last_offset_delta: i32::from_be_bytes(fixed(bytes, 23)),
        base_timestamp_ms: i64::from_be_bytes(fixed(bytes, 27)),
        max_timestamp_ms: i64::from_be_bytes(fixed(bytes, MAX_TIMESTAMP_OFFSET)),
        producer_id: i64::from_be_bytes(fixed(bytes, 43)),
        producer_epoch: i16::from_be_bytes(fixed(bytes, 51)),
        base_sequence: i32::from_be_bytes(fixed(bytes, 53)),
        record_count: i32::from_be_bytes(fixed(bytes, 57)),
    }
}

/// Returns the `N` bytes at `offset`. Panics if they are out of bounds.
fn fixed<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    *bytes[offset..].first_chunk().expect("the header length was checked")
}
