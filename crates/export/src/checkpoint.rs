//! Checkpoints of an exactly-once export. They are stored in a topic of the target cluster, keyed by
//! transactional ID. The latest record for each ID applies.

use crate::{
    error::ExportError,
    target::{DeliveryContext, PROGRESS_TOPIC, REQUEST_TIMEOUT},
};
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    config::FromClientConfigAndContext,
    consumer::{BaseConsumer, Consumer, ConsumerContext},
    error::KafkaError,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tollgate_sys::{clock, stop::StopSignal};

impl ConsumerContext for DeliveryContext {}

/// Consumer poll timeout.
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Checkpoint {
    next_offset: u64,
}

/// Encodes a checkpoint stating that all rows before `next_offset` have been delivered.
pub(crate) fn encode(next_offset: u64) -> String {
    serde_json::to_string(&Checkpoint { next_offset }).expect("a checkpoint always serializes")
}

fn consumer(config: &ClientConfig, isolation: &str) -> Result<BaseConsumer<DeliveryContext>, ExportError> {
    let mut config = config.clone();
    config.set("isolation.level", isolation);

    // librdkafka requires a group ID, although this consumer never commits offsets.
    config.set("group.id", "tollgate-export").set("enable.auto.commit", "false");
    config.set("enable.partition.eof", "true").set("auto.offset.reset", "earliest");
    BaseConsumer::from_config_and_context(&config, DeliveryContext::default())
        .map_err(ExportError::kafka("creating a consumer"))
}

fn end_offset(consumer: &BaseConsumer<DeliveryContext>) -> Result<i64, ExportError> {
    let operation = "fetching the end offset of the checkpoint topic";
    let (_, high) = consumer
        .fetch_watermarks(PROGRESS_TOPIC, 0, REQUEST_TIMEOUT)
        .map_err(ExportError::kafka(operation))?;
    Ok(high)
}

/// Reads the latest checkpoint for `key`. Returns `Some(None)` if there is none, and `None` if the export is
/// stopped first.
///
/// Other exporters share the topic, and their open transactions hide later records from a `read_committed`
/// consumer. This function therefore first waits for those transactions to commit or abort.
pub(crate) fn read(
    config: &ClientConfig,
    key: &str,
    stop: &StopSignal,
) -> Result<Option<Option<u64>>, ExportError> {
    let written = end_offset(&consumer(config, "read_uncommitted")?)?;
    let consumer = consumer(config, "read_committed")?;
    while end_offset(&consumer)? < written {
        if stop.wait_until(clock::now() + POLL) {
            return Ok(None);
        }
    }

    let mut assignment = TopicPartitionList::new();
    let added = assignment.add_partition_offset(PROGRESS_TOPIC, 0, Offset::Beginning);
    added
        .and_then(|()| consumer.assign(&assignment))
        .map_err(ExportError::kafka("reading the checkpoint topic"))?;

    let mut found = None;
    while !stop.is_stopped() {
        match consumer.poll(POLL) {
            None => {}
            Some(Err(KafkaError::PartitionEOF(_))) => return Ok(Some(found)),
            Some(Err(error)) => {
                return Err(ExportError::Kafka { operation: "reading the checkpoint topic", error });
            }
            // The end of the topic is reported only when a fetch returns nothing, which may never happen
            // while other exporters write checkpoints.
            Some(Ok(message)) if message.offset() >= written => return Ok(Some(found)),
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

    #[test]
    fn checkpoint_round_trips_as_json() {
        assert_eq!(encode(7), r#"{"next_offset":7}"#);
        let read: Checkpoint = serde_json::from_str(&encode(u64::MAX)).unwrap();
        assert_eq!(read, Checkpoint { next_offset: u64::MAX });
    }
}
