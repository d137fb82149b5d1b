//! A librdkafka consumer that long-polls every partition of a topic on a background thread and records the
//! arrival time of each record.

use crate::clock::now_ns;
use anyhow::{Context as _, anyhow, ensure};
use rdkafka::{
    ClientConfig, Message as _, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer as _},
    error::KafkaError,
};
use std::{net::SocketAddr, thread::JoinHandle, time::Duration};

/// Maximum time to wait for the next record.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
const METADATA_LIMIT: Duration = Duration::from_secs(30);

/// A consumed record and its arrival time.
pub(super) struct Receipt {
    /// The number at the start of the record's value.
    pub(super) number: u64,
    pub(super) at_ns: u64,
}

pub(super) struct Reader {
    thread: JoinHandle<anyhow::Result<Vec<Receipt>>>,
}

impl Reader {
    /// Skips to the end of every partition, then starts a thread that reads the next `records` records.
    pub(super) fn start(address: SocketAddr, topic: &str, records: u64) -> anyhow::Result<Reader> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", address.to_string()).set("group.id", "bench-latency");
        config.set("enable.auto.commit", "false").set("enable.partition.eof", "true");
        config.set("fetch.wait.max.ms", "500").set("fetch.min.bytes", "1");
        config.set("socket.nagle.disable", "true");

        let consumer: BaseConsumer = config.create()?;
        let partitions = partitions(&consumer, topic)?;
        let mut assignment = TopicPartitionList::new();
        for &partition in &partitions {
            assignment.add_partition_offset(topic, partition, Offset::Beginning)?;
        }

        consumer.assign(&assignment)?;

        let mut ends = 0;
        while ends < partitions.len() {
            match consumer.poll(POLL_TIMEOUT) {
                Some(Err(KafkaError::PartitionEOF(_))) => ends += 1,
                Some(Err(error)) => {
                    return Err(error).with_context(|| format!("reading to the end of {topic}"));
                }
                Some(Ok(_)) => {}
                None => {
                    return Err(anyhow!(
                        "timed out after reaching the end of {ends} of {} partitions of {topic}",
                        partitions.len()
                    ));
                }
            }
        }

        let topic = topic.to_owned();
        Ok(Reader { thread: std::thread::spawn(move || read(&consumer, &topic, records)) })
    }

    /// Waits for all records and returns them in arrival order.
    pub(super) fn finish(self) -> anyhow::Result<Vec<Receipt>> {
        self.thread.join().map_err(|_| anyhow!("consumer thread panicked"))?
    }
}

/// Returns the number of records in a topic, computed from its partitions' watermarks.
pub(super) fn count_records(address: SocketAddr, topic: &str) -> anyhow::Result<u64> {
    let mut config = ClientConfig::new();
    let consumer: BaseConsumer = config.set("bootstrap.servers", address.to_string()).create()?;
    let mut records = 0;
    for partition in partitions(&consumer, topic)? {
        let (low, high) = consumer
            .fetch_watermarks(topic, partition, METADATA_LIMIT)
            .with_context(|| format!("fetching the watermarks of {topic}-{partition}"))?;
        records += (high - low) as u64;
    }

    Ok(records)
}

fn partitions(consumer: &BaseConsumer, topic: &str) -> anyhow::Result<Vec<i32>> {
    let metadata = consumer.fetch_metadata(Some(topic), METADATA_LIMIT);
    let metadata = metadata.with_context(|| format!("fetching metadata for topic {topic}"))?;
    let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
    let partitions: Vec<i32> = partitions.map(|partition| partition.id()).collect();
    ensure!(!partitions.is_empty(), "topic {topic} has no partitions");
    Ok(partitions)
}

fn read(consumer: &BaseConsumer, topic: &str, records: u64) -> anyhow::Result<Vec<Receipt>> {
    let mut receipts = Vec::with_capacity(records as usize);
    while (receipts.len() as u64) < records {
        let message = match consumer.poll(POLL_TIMEOUT) {
            Some(Ok(message)) => message,
            Some(Err(KafkaError::PartitionEOF(_))) => continue,
            Some(Err(error)) => return Err(error).with_context(|| format!("reading {topic}")),
            None => {
                return Err(anyhow!(
                    "timed out after receiving {} of {records} records from {topic}",
                    receipts.len()
                ));
            }
        };

        let at_ns = now_ns();
        let value = message.payload().unwrap_or_default();
        let number = leading_number(value);
        let number = number
            .with_context(|| format!("value {:?} does not start with a number", value.escape_ascii()))?;
        receipts.push(Receipt { number, at_ns });
    }

    Ok(receipts)
}

/// Parses the digits at the start of a value, after an optional opening quote.
fn leading_number(value: &[u8]) -> Option<u64> {
    let value = value.strip_prefix(b"\"").unwrap_or(value);
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&value[..digits]).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_leading_number() {
        assert_eq!(leading_number(b"\"77_1767589200123\",77,2026"), Some(77));
        assert_eq!(leading_number(b"5_.."), Some(5));
        assert_eq!((leading_number(b"_5"), leading_number(b"99999999999999999999999")), (None, None));
    }
}
