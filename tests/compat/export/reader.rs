//! Reads exported rows back from a Kafka topic.

use crate::compat::tools::KafkaBroker;
use crate::support::wait;
use rdkafka::{
    Message as _, Offset, TopicPartitionList, consumer::Consumer as _, error::KafkaError,
    message::Headers as _,
};

/// A row read from the target topic.
pub(crate) struct ExportedRow {
    /// The source partition in Tollgate.
    pub(super) partition: u16,
    pub(super) offset: u64,
    pub(crate) value: String,
    pub(super) cluster: String,
}

/// Reads a topic to its end, preserving the order within each partition.
pub(super) fn read_topic(broker: &KafkaBroker, topic: &str, isolation: &str) -> Vec<ExportedRow> {
    let consumer = broker.consumer(&[("isolation.level", isolation), ("auto.offset.reset", "earliest")]);
    let metadata = consumer.fetch_metadata(Some(topic), wait::TIMEOUT).expect("cannot fetch topic metadata");
    let partitions = metadata.topics()[0].partitions().len();
    let mut assignment = TopicPartitionList::new();

    for partition in 0..partitions {
        assignment.add_partition_offset(topic, partition as i32, Offset::Beginning).expect("valid offset");
    }
    consumer.assign(&assignment).expect("cannot assign partitions");

    let mut exported = Vec::new();
    let mut ended = 0;
    while ended < partitions {
        match consumer.poll(wait::TIMEOUT).expect("timed out waiting for a record") {
            Err(KafkaError::PartitionEOF(_)) => ended += 1,
            Err(error) => panic!("{error}"),
            Ok(message) => {
                let headers = message.headers().expect("headers");
                let header = |name: &str| {
                    let found = headers.iter().find(|header| header.key == name);
                    found.and_then(|header| header.value).unwrap_or_else(|| panic!("no header {name}"))
                };
                let partition = std::str::from_utf8(header("tollgate-partition")).expect("valid UTF-8");
                let partition: u16 = partition.parse().expect("numeric partition");
                assert_eq!(usize::from(partition) % partitions, message.partition() as usize);

                let offset = header("tollgate-offset").try_into().expect("the offset has 8 bytes");
                exported.push(ExportedRow {
                    partition,
                    offset: u64::from_be_bytes(offset),
                    value: String::from_utf8(message.payload().expect("non-null value").to_vec())
                        .expect("CSV"),
                    cluster: String::from_utf8(header("tollgate-cluster").to_vec()).expect("valid UTF-8"),
                });
            }
        }
    }

    exported
}

/// Returns a topic's committed rows, waiting until there are at least `messages`. The wait is needed because
/// a broker acknowledges a commit before it writes the markers that make the rows visible.
pub(crate) fn read_committed(broker: &KafkaBroker, topic: &str, messages: usize) -> Vec<ExportedRow> {
    let read = || read_topic(broker, topic, "read_committed");
    wait::until_matches(read, |all| all.len() >= messages).unwrap_or_else(read)
}
