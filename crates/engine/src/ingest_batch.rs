//! The in-memory encoding of an *ingest batch*, which a front end passes to the engine. It is never stored.
//!
//! An ingest batch contains the records of one Kafka batch that belong to one partition, or all of the
//! records if the batch is not split. Each record is a call. The calls commit in one transaction,
//! together with the producer's sequence state.
//!
//! A batch of an import contains records of several topic partitions, and targets all data partitions even if
//! their procedure is single-partition. Its first record stores the import's offsets.
//!
//! | Bytes | Field |
//! |---|---|
//! | 4 | routing hash |
//! | 8, 4 | topic ID, topic partition |
//! | 8, 2, 4 | producer ID (-1 if not idempotent), epoch, sequence number of the first record |
//! | 4 | number of records in the whole Kafka batch |
//! | 2 | home partition, which assigns the offsets |
//! | 8 | dead-letter topic ID, or -1 |
//! | 1 | 1 if card numbers are redacted in dead letters |
//! | 1 | 1 for a batch of an import |
//! | 2, n | length of the topic name, topic name |
//! | rest | records |
//!
//! Each record has this layout:
//!
//! | Bytes | Field |
//! |---|---|
//! | 2 | partition |
//! | 4, 8 | topic partition, offset |
//! | 8 | timestamp in milliseconds |
//! | 1 | 0 for a call, 1 for a record that could not be decoded, 2 for a call to another procedure |
//! | 0 or 2 | the ID of that procedure |
//! | 4, n | parameter set or error message |
//! | 4, n | key |
//! | 4, n | value |
//! | 4, n | headers |
//!
//! Integers are little-endian. A length of -1 means null.

use crate::call::PartitionId;
use tollgate_procedures::builtin::producers::ProducerBatch;
use tollgate_registry::registry::ProcedureId;

/// Maximum number of records in a batch of an idempotent producer that is split. A partition stores their
/// offsets in 16 bits.
pub const SPLIT_RECORDS_MAX: i32 = 1 << 16;

/// The header that precedes the records of an ingest batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IngestHeader<'a> {
    /// A hash of the partitions of all records in the Kafka batch. It shows whether a retry is split like the
    /// earlier attempt.
    pub routing: u32,
    pub topic: i64,
    pub part: i32,
    pub producer: i64,
    pub epoch: i16,
    pub sequence: i32,
    pub count: i32,
    /// The partition that assigns the batch's offsets.
    pub home: PartitionId,
    pub dead_letters: Option<i64>,
    /// Whether to redact card numbers in the keys, values and headers of dead letters.
    pub redacts_records: bool,
    pub is_import: bool,
    pub topic_name: &'a str,
}

impl IngestHeader<'_> {
    /// Returns the batch's sequence information, or `None` if the producer is not idempotent.
    pub fn producer_batch(&self) -> Option<ProducerBatch> {
        let IngestHeader { topic, part, producer, epoch, sequence, count, routing, .. } = *self;
        (producer >= 0).then_some(ProducerBatch { topic, part, producer, epoch, sequence, count, routing })
    }

    /// Adds a record to the routing hash. The hash is stored, so its function (FNV-1a) must not change.
    pub fn route(&mut self, record: &IngestRecord<'_>) {
        for word in [record.offset as u32, u32::from(record.partition)] {
            self.routing = (self.routing ^ word).wrapping_mul(0x0100_0193);
        }
    }
}

/// A record of an ingest batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IngestRecord<'a> {
    /// The partition that owns the record. It deduplicates the record and stores its dead letter, if any.
    pub partition: PartitionId,
    /// The topic partition.
    pub part: i32,
    /// The offset within the Kafka batch, or within the topic partition if the record is imported.
    pub offset: i64,
    pub timestamp_ms: i64,
    pub call: IngestCall<'a>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// Concatenated key-value pairs. Each key and value has a 4-byte length prefix, which is -1 for a null
    /// value.
    pub headers: &'a [u8],
}

/// The result of decoding a record as a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IngestCall<'a> {
    /// The parameter set for the batch's procedure.
    Parameters(&'a [u8]),
    /// Another procedure and its parameters.
    Other(ProcedureId, &'a [u8]),
    /// The reason the record could not be decoded.
    Unreadable(&'a str),
}

impl<'a> IngestCall<'a> {
    /// Returns the parameters if the call is to the batch's procedure.
    pub(crate) fn parameters(self) -> Option<&'a [u8]> {
        match self {
            IngestCall::Parameters(parameters) => Some(parameters),
            IngestCall::Other(..) | IngestCall::Unreadable(_) => None,
        }
    }
}

/// An encoder of ingest batches.
pub struct IngestWriter {
    pub bytes: Vec<u8>,
    pub records: u32,
}

impl IngestWriter {
    pub fn new(header: &IngestHeader<'_>) -> IngestWriter {
        let mut bytes = Vec::with_capacity(4096);
        bytes.extend_from_slice(&header.routing.to_le_bytes());
        bytes.extend_from_slice(&header.topic.to_le_bytes());
        bytes.extend_from_slice(&header.part.to_le_bytes());
        bytes.extend_from_slice(&header.producer.to_le_bytes());
        bytes.extend_from_slice(&header.epoch.to_le_bytes());
        bytes.extend_from_slice(&header.sequence.to_le_bytes());
        bytes.extend_from_slice(&header.count.to_le_bytes());
        bytes.extend_from_slice(&header.home.to_le_bytes());
        bytes.extend_from_slice(&header.dead_letters.unwrap_or(-1).to_le_bytes());
        bytes.push(header.redacts_records.into());
        bytes.push(header.is_import.into());
        bytes.extend_from_slice(&(header.topic_name.len() as u16).to_le_bytes());
        bytes.extend_from_slice(header.topic_name.as_bytes());

        IngestWriter { bytes, records: 0 }
    }

    /// Replaces the routing hash, which is known only after the last record.
    pub fn set_routing(&mut self, routing: u32) {
        self.bytes[..size_of::<u32>()].copy_from_slice(&routing.to_le_bytes());
    }

    /// Appends the records of another share of the same Kafka batch.
    pub fn append(&mut self, share: &IngestWriter) {
        let (_, records) = IngestReader::new(&share.bytes);
        self.bytes.extend_from_slice(records.rest);
        self.records += share.records;
    }

    pub fn push(&mut self, record: &IngestRecord<'_>) {
        self.records += 1;
        let out = &mut self.bytes;
        out.extend_from_slice(&record.partition.to_le_bytes());
        out.extend_from_slice(&record.part.to_le_bytes());
        out.extend_from_slice(&record.offset.to_le_bytes());
        out.extend_from_slice(&record.timestamp_ms.to_le_bytes());

        match record.call {
            IngestCall::Parameters(set) => {
                out.push(0);
                put(out, Some(set));
            }
            IngestCall::Unreadable(reason) => {
                out.push(1);
                put(out, Some(reason.as_bytes()));
            }
            IngestCall::Other(procedure, parameters) => {
                out.push(2);
                out.extend_from_slice(&procedure.to_le_bytes());
                put(out, Some(parameters));
            }
        }

        put(out, record.key);
        put(out, record.value);
        put(out, Some(record.headers));
    }
}

/// Appends `bytes` with a 4-byte length prefix, which is -1 for `None`.
pub fn put(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    out.extend_from_slice(&bytes.map_or(-1, |bytes| bytes.len() as i32).to_le_bytes());
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// A decoder of batches that an [`IngestWriter`] in this process produced. It panics on malformed input.
#[derive(Clone)]
pub(crate) struct IngestReader<'a> {
    rest: &'a [u8],
}

impl<'a> IngestReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> (IngestHeader<'a>, IngestReader<'a>) {
        let mut reader = IngestReader { rest: bytes };
        let mut header = IngestHeader {
            routing: u32::from_le_bytes(reader.read_array()),
            topic: i64::from_le_bytes(reader.read_array()),
            part: i32::from_le_bytes(reader.read_array()),
            producer: i64::from_le_bytes(reader.read_array()),
            epoch: i16::from_le_bytes(reader.read_array()),
            sequence: i32::from_le_bytes(reader.read_array()),
            count: i32::from_le_bytes(reader.read_array()),
            home: PartitionId::from_le_bytes(reader.read_array()),
            dead_letters: Some(i64::from_le_bytes(reader.read_array())).filter(|&topic| topic >= 0),
            redacts_records: reader.read_array::<1>() == [1],
            is_import: reader.read_array::<1>() == [1],
            topic_name: "",
        };

        let length = u16::from_le_bytes(reader.read_array());
        header.topic_name = text(reader.bytes(usize::from(length)));
        (header, reader)
    }

    /// Returns whether no record is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    fn read_array<const N: usize>(&mut self) -> [u8; N] {
        let (bytes, rest) = self.rest.split_first_chunk().expect("ingest batches are well-formed");
        self.rest = rest;
        *bytes
    }

    fn bytes(&mut self, length: usize) -> &'a [u8] {
        let (bytes, rest) = self.rest.split_at(length);
        self.rest = rest;
        bytes
    }

    /// Reads length-prefixed bytes, or `None` for a length of -1.
    pub(crate) fn read_nullable(&mut self) -> Option<&'a [u8]> {
        let length = i32::from_le_bytes(self.read_array());
        Some(self.bytes(usize::try_from(length).ok()?))
    }
}

/// Decodes a record's headers in order.
pub fn headers(headers: &[u8]) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
    let mut reader = IngestReader { rest: headers };
    std::iter::from_fn(move || {
        if reader.rest.is_empty() {
            return None;
        }
        Some((text(reader.read_nullable()?), reader.read_nullable()))
    })
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("strings in ingest batches are valid UTF-8")
}

impl<'a> Iterator for IngestReader<'a> {
    type Item = IngestRecord<'a>;

    fn next(&mut self) -> Option<IngestRecord<'a>> {
        if self.rest.is_empty() {
            return None;
        }

        let partition = PartitionId::from_le_bytes(self.read_array());
        let part = i32::from_le_bytes(self.read_array());
        let offset = i64::from_le_bytes(self.read_array());
        let timestamp_ms = i64::from_le_bytes(self.read_array());
        let [kind] = self.read_array();
        let procedure = (kind == 2).then(|| ProcedureId::from_le_bytes(self.read_array()));
        let payload = self.read_nullable().expect("the payload is never null");
        let call = match procedure {
            Some(procedure) => IngestCall::Other(procedure, payload),
            None if kind == 0 => IngestCall::Parameters(payload),
            None => IngestCall::Unreadable(text(payload)),
        };

        let key = self.read_nullable();
        let value = self.read_nullable();
        let headers = self.read_nullable().expect("the header list is never null");

        Some(IngestRecord { partition, part, offset, timestamp_ms, call, key, value, headers })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ingest_batch_round_trips() {
        let header = IngestHeader {
            routing: 11,
            topic: 7,
            part: 3,
            producer: -1,
            epoch: -1,
            sequence: -1,
            count: 9,
            home: 258,
            dead_letters: None,
            redacts_records: true,
            is_import: true,
            topic_name: "RECHARGE",
        };

        let mut headers = Vec::new();
        put(&mut headers, Some(b"h"));
        put(&mut headers, None);
        put(&mut headers, Some(b"h"));
        put(&mut headers, Some(b"1"));

        let records = [
            IngestRecord {
                partition: 0,
                part: 3,
                offset: 1,
                timestamp_ms: 5,
                call: IngestCall::Parameters(b"set"),
                key: None,
                value: Some(b"1,2"),
                headers: &headers,
            },
            IngestRecord {
                partition: 259,
                part: 4,
                offset: 1 << 40,
                timestamp_ms: -1,
                call: IngestCall::Unreadable("no number"),
                key: Some(b""),
                value: None,
                headers: &[],
            },
        ];

        let other = IngestRecord { call: IngestCall::Other(700, b"set"), ..records[0] };
        let records = [records[0], other, records[1]];

        let mut writer = IngestWriter::new(&header);
        for record in &records {
            writer.push(record);
        }
        assert_eq!(writer.records, 3);

        let (read, reader) = IngestReader::new(&writer.bytes);
        assert_eq!(read, header);
        assert_eq!(reader.collect::<Vec<_>>(), records);

        let read: Vec<_> = super::headers(&headers).collect();
        assert_eq!(read, [("h", None), ("h", Some(&b"1"[..]))]);
    }
}
