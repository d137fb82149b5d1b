//! Dead letters: rows that the target permanently rejects. With `skip_rejected_rows`, they are appended to
//! the stream's export error topic, in the same partition, together with the reason.

use crate::calls::{CallError, Caller};
use tollgate_engine::call::PartitionId;
use tollgate_formats::topic_identity::{declared_id, export_errors_of, number_of};
use tollgate_procedures::builtin::logs::LogAppend;
use tollgate_protocol::kafka::records::{BatchWriter, Compression, NewRecord};

/// A row that could not be exported, and the reason.
pub(crate) struct DeadLetter<'a> {
    pub(crate) stream: &'a str,
    pub(crate) partition: PartitionId,
    pub(crate) offset: u64,
    pub(crate) export: &'a str,
    pub(crate) reason: &'a str,
    pub(crate) time_us: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: &'a [u8],
}

/// Maximum combined key and value size that fits in a record batch. A larger row is recorded with headers
/// only and can still be read from the stream.
const PAYLOAD_BYTES_MAX: usize = 900 << 10;
const REASON_BYTES_MAX: usize = 2 << 10;

/// Appends a dead letter and waits until it is durable.
pub(crate) fn append(caller: &Caller, letter: &DeadLetter<'_>) -> Result<(), CallError> {
    let batch = batch_of(letter);
    let topic = number_of(&declared_id(&export_errors_of(letter.stream)));
    let partition = letter.partition;
    let call = LogAppend {
        topic,
        part: i32::from(partition),
        count: 1,
        max_time_us: letter.time_us,
        producer: -1,
        epoch: -1,
        sequence: -1,
        batch: batch.into(),
    };

    caller.call(partition, &call).map(drop)
}

fn batch_of(letter: &DeadLetter<'_>) -> Vec<u8> {
    let partition = letter.partition.to_string();
    let offset = letter.offset.to_string();
    let reason = &letter.reason[..letter.reason.floor_char_boundary(REASON_BYTES_MAX)];
    let fits = letter.value.len() + letter.key.map_or(0, <[u8]>::len) <= PAYLOAD_BYTES_MAX;
    let headers: [(&str, Option<&[u8]>); 5] = [
        ("tollgate.error", Some(reason.as_bytes())),
        ("tollgate.export", Some(letter.export.as_bytes())),
        ("tollgate.stream", Some(letter.stream.as_bytes())),
        ("tollgate.partition", Some(partition.as_bytes())),
        ("tollgate.offset", Some(offset.as_bytes())),
    ];

    let mut writer = BatchWriter::new();
    writer.push(&NewRecord {
        timestamp_ms: letter.time_us.div_euclid(1000),
        key: if fits { letter.key } else { None },
        value: fits.then_some(letter.value),
        headers: &headers,
    });

    writer.finish(Compression::None, None).expect("an uncompressed batch always encodes").to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_procedures::builtin::logs::BATCH_BYTES_MAX;

    #[test]
    fn dead_letter_fits_in_a_batch_for_any_row_size() {
        for bytes in [0, 10, PAYLOAD_BYTES_MAX, PAYLOAD_BYTES_MAX + 1, 5 << 20] {
            let reason = "é".repeat(3_000);
            let letter = DeadLetter {
                stream: "S",
                partition: 3,
                offset: 9,
                export: "e",
                reason: &reason,
                time_us: 5_000,
                key: None,
                value: &vec![b'x'; bytes],
            };

            let batch = batch_of(&letter);
            assert!(batch.len() < BATCH_BYTES_MAX, "{bytes}");
            assert_eq!(batch.len() > bytes, bytes <= PAYLOAD_BYTES_MAX);
        }
    }

    #[test]
    fn error_topics_have_distinct_positive_numbers() {
        let [first, second] = ["S", "T"].map(|stream| number_of(&declared_id(&export_errors_of(stream))));
        assert!(first > 0);
        assert_ne!(first, second);
    }
}
