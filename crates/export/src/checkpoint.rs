//! Checkpoints of an exactly-once export. They are stored in a topic of the target cluster, keyed by
//! transactional ID. The latest record for each ID applies.

use crate::{
    error::ExportError,
    target::{PROGRESS_TOPIC, TRANSACTION_TIMEOUT},
};
use rdkafka::{
    Message,
    consumer::Consumer as _,
    error::{KafkaError, RDKafkaErrorCode},
};
use serde::{Deserialize, Serialize};
use std::{ops::Range, time::Duration};
use tollgate_kafka_client::{Client as _, Connector, Consumer, REQUEST_TIMEOUT, records::PartitionReader};
use tollgate_sys::{clock, stop::StopSignal};

/// Consumer poll timeout.
const POLL: Duration = Duration::from_millis(100);
/// Time without progress after which a read fails. It allows for the broker's check for expired transactions,
/// which runs every 10 seconds by default.
const READ_TIMEOUT: Duration = TRANSACTION_TIMEOUT.saturating_add(Duration::from_secs(15));

/// Number of offsets at the end of the topic that the first search covers.
const FIRST_SEARCH_OFFSETS: i64 = 10_000;
/// Factor by which each further search widens.
const SEARCH_GROWTH: i64 = 16;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    next_offset: u64,
}

/// Encodes a checkpoint stating that all rows before `next_offset` have been delivered.
pub(crate) fn encode(next_offset: u64) -> String {
    serde_json::to_string(&Checkpoint { next_offset }).expect("a checkpoint always serializes")
}

fn consumer(connector: &Connector, isolation: &str) -> Result<Consumer, ExportError> {
    Ok(connector.consumer(&[
        ("isolation.level", isolation),
        ("enable.auto.commit", "false"),
        ("enable.partition.eof", "true"),
        ("auto.offset.reset", "earliest"),
    ])?)
}

/// Returns the offsets that the consumer's isolation level can read.
fn readable_offsets(consumer: &Consumer) -> Result<Range<i64>, ExportError> {
    consumer.handle_events();
    let (low, high) = consumer
        .fetch_watermarks(PROGRESS_TOPIC, 0, REQUEST_TIMEOUT)
        .map_err(ExportError::kafka("fetching the end offset of the checkpoint topic"))?;
    Ok(low..high)
}

/// Reads the latest checkpoint for `key`. Returns `Some(None)` if there is none, and `None` if the export is
/// stopped first.
///
/// Compaction keeps the marker of every transaction for at least a day by default, so the topic can have
/// millions of records. The search therefore starts near the end, and widens until it finds the key.
pub(crate) fn read(
    connector: &Connector,
    key: &str,
    stop: &StopSignal,
) -> Result<Option<Option<u64>>, ExportError> {
    let written = readable_offsets(&consumer(connector, "read_uncommitted")?)?;
    let mut reader = consumer(connector, "read_committed")?;
    if !wait_for_transactions(&reader, written.end, stop)? {
        return Ok(None);
    }

    let mut length = FIRST_SEARCH_OFFSETS;
    loop {
        let start = written.start.max(written.end - length);
        let found = search(reader, key, start..written.end, stop)?;

        // Only a search that finished without a checkpoint is widened.
        if found != Some(None) || start == written.start {
            return Ok(found);
        }

        length = length.saturating_mul(SEARCH_GROWTH);

        // A new consumer cannot have messages or an end-of-topic event left over from the last search.
        reader = consumer(connector, "read_committed")?;
    }
}

/// Waits until the transactions that started before `end` have committed or aborted, because an open
/// transaction of any exporter hides all later records. Returns `false` if the export is stopped first.
fn wait_for_transactions(reader: &Consumer, end: i64, stop: &StopSignal) -> Result<bool, ExportError> {
    let deadline = clock::now() + READ_TIMEOUT;
    loop {
        let last_stable = readable_offsets(reader)?.end;
        if last_stable >= end {
            return Ok(true);
        }

        if clock::now() >= deadline {
            return Err(ExportError::HangingTransaction { offset: last_stable });
        }
        if stop.wait_until(clock::now() + POLL) {
            return Ok(false);
        }
    }
}

/// Returns the latest checkpoint for `key` within `offsets`, in the same form as [`read`].
fn search(
    consumer: Consumer,
    key: &str,
    offsets: Range<i64>,
    stop: &StopSignal,
) -> Result<Option<Option<u64>>, ExportError> {
    let failed = ExportError::kafka("reading the checkpoint topic");
    let reader = PartitionReader::start(consumer, PROGRESS_TOPIC, 0, offsets.start).map_err(&failed)?;

    let mut found = None;
    let mut position = reader.position();
    let mut deadline = clock::now() + READ_TIMEOUT;
    while !stop.is_stopped() {
        match reader.poll(POLL) {
            // Transaction markers advance the position without producing a message.
            None => {
                let previous = std::mem::replace(&mut position, reader.position());
                if position != previous {
                    deadline = clock::now() + READ_TIMEOUT;
                } else if clock::now() >= deadline {
                    return Err(failed(KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut)));
                }
            }
            Some(Err(KafkaError::PartitionEOF(_))) => return Ok(Some(found)),
            Some(Err(error)) => return Err(failed(error)),
            // The end of the topic is reported only when a fetch returns nothing, which may never happen
            // while other exporters write checkpoints.
            Some(Ok(message)) if message.offset() >= offsets.end => return Ok(Some(found)),
            Some(Ok(message)) if message.key() == Some(key.as_bytes()) => {
                let checkpoint = serde_json::from_slice::<Checkpoint>(message.payload().unwrap_or_default());
                found =
                    Some(checkpoint.map_err(|error| ExportError::Checkpoint(error.to_string()))?.next_offset);
            }
            Some(Ok(_)) => {}
        }
    }

    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rdkafka::{
        mocking::MockCluster,
        producer::{BaseRecord, Producer as _},
        types::{RDKafkaApiKey, RDKafkaRespErr},
    };

    #[test]
    #[ignore = "waits for the stall timeout"]
    fn read_fails_if_fetching_makes_no_progress() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic(PROGRESS_TOPIC, 1, 1).unwrap();
        let connector =
            Connector::new("test", &cluster.bootstrap_servers(), &Default::default(), "").unwrap();

        let producer = connector.producer(&[]).unwrap();
        let checkpoint = encode(7);
        producer.send(BaseRecord::with_opaque_to(PROGRESS_TOPIC, 0).key("key").payload(&checkpoint)).unwrap();
        producer.flush(READ_TIMEOUT).unwrap();

        // librdkafka retries this error without reporting it.
        let errors = vec![RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION; 10_000];
        cluster.request_errors(RDKafkaApiKey::Fetch, &errors);
        let error = read(&connector, "key", &StopSignal::default()).unwrap_err().to_string();
        assert!(error.starts_with("reading the checkpoint topic") && error.contains("Timed out"), "{error}");

        cluster.clear_request_errors(RDKafkaApiKey::Fetch);
        assert_eq!(read(&connector, "key", &StopSignal::default()).unwrap(), Some(Some(7)));
    }

    #[test]
    fn checkpoint_round_trips_as_json() {
        assert_eq!(encode(7), r#"{"next_offset":7}"#);
        let read: Checkpoint = serde_json::from_str(&encode(u64::MAX)).unwrap();
        assert_eq!(read, Checkpoint { next_offset: u64::MAX });
    }
}
