//! Time-based retention, size-based retention and compaction of plain Kafka topics, tested with rdkafka.

use crate::support::{Server, Settings, wait};
use rdkafka::{
    ClientConfig, Message as _, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    client::DefaultClientContext,
    consumer::{BaseConsumer, Consumer as _},
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use std::collections::BTreeMap;

fn client(server: &Server) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string()).set("group.id", "none");
    config.set("enable.auto.commit", "false");
    config
}

/// Creates a single-partition topic with the given settings.
pub(super) fn create_topic(server: &Server, name: &str, settings: &[(&str, &str)]) {
    let admin: AdminClient<DefaultClientContext> =
        client(server).create().expect("valid client configuration");
    let mut topic = NewTopic::new(name, 1, TopicReplication::Fixed(1));
    for (setting, value) in settings {
        topic = topic.set(setting, value);
    }

    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("the runtime starts");
    let created = runtime.block_on(admin.create_topics([&topic], &AdminOptions::new()));
    assert_eq!(created.expect("the server responds"), [Ok(name.to_string())]);
}

/// Sends each record in its own batch and waits for delivery.
fn send(server: &Server, topic: &str, records: &[(String, Option<Vec<u8>>)]) {
    let mut config = client(server);
    let producer: BaseProducer =
        config.set("batch.num.messages", "1").create().expect("valid client configuration");
    for (key, value) in records {
        let mut record = BaseRecord::to(topic).key(key).partition(0);
        record.payload = value.as_ref();
        producer.send(record).map_err(|(error, _)| error).expect("the record is queued");
    }

    producer.flush(wait::TIMEOUT).expect("the records are delivered");
}

fn watermarks(server: &Server, topic: &str) -> (i64, i64) {
    let consumer: BaseConsumer = client(server).create().expect("valid client configuration");
    consumer.fetch_watermarks(topic, 0, wait::TIMEOUT).expect("the server responds")
}

#[test]
fn retention_by_age() {
    let server = Server::start();
    create_topic(&server, "aged", &[("retention.ms", "1")]);
    send(&server, "aged", &[("key".to_string(), Some(b"value".to_vec()))]);
    assert!(wait::until_true(|| watermarks(&server, "aged") == (1, 1)).is_some());
}

#[test]
fn retention_by_size_survives_restart() {
    let mut server = Server::start();
    create_topic(&server, "sized", &[("retention.bytes", "100000")]);
    let records: Vec<_> = (0..100).map(|number| (number.to_string(), Some(vec![number; 10_000]))).collect();
    send(&server, "sized", &records);

    let (first, end) = wait::until_matches(|| watermarks(&server, "sized"), |watermarks| watermarks.0 > 80)
        .expect("the oldest records are deleted");
    assert!(end == 100 && first < 100, "{first} to {end}");

    server.kill();
    server.restart();
    assert_eq!(watermarks(&server, "sized"), (first, end), "the watermarks changed after a restart");
}

/// Consumes a topic from the beginning and returns the key and value at each offset.
fn read(server: &Server, topic: &str) -> BTreeMap<i64, (String, Option<Vec<u8>>)> {
    let consumer: BaseConsumer = client(server).create().expect("valid client configuration");
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, Offset::Beginning).expect("valid offset");
    consumer.assign(&list).expect("the partition is assigned");

    let (_, end) = watermarks(server, topic);
    let mut all = BTreeMap::new();
    while all.last_key_value().is_none_or(|(&offset, _)| offset + 1 < end) {
        let message =
            consumer.poll(wait::TIMEOUT).expect("a record arrives before the timeout").expect("valid record");
        let key =
            String::from_utf8(message.key().expect("the record has a key").to_vec()).expect("valid UTF-8");
        all.insert(message.offset(), (key, message.payload().map(<[u8]>::to_vec)));
    }

    all
}

/// Compaction must leave exactly the latest record of each key, at its original offset.
#[test]
fn compaction_retains_latest_record_per_key() {
    let settings = Settings { partitions: 2, ..Settings::default() };
    let mut server = Server::with(&settings);
    create_topic(&server, "kept", &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);

    let mut records: Vec<_> = (0..200_u8)
        .map(|number| (format!("key {}", number % 7), (number % 30 != 29).then(|| vec![number; 10])))
        .collect();
    records.push(("key 3".to_string(), None));
    records.push(("last".to_string(), Some(b"one".to_vec())));
    send(&server, "kept", &records);

    let mut expected = BTreeMap::new();
    for (offset, (key, value)) in (0..).zip(&records) {
        expected.retain(|_, (known, _)| known != key);
        if value.is_some() {
            expected.insert(offset, (key.clone(), value.clone()));
        }
    }

    assert!(wait::until_true(|| read(&server, "kept") == expected).is_some(), "{expected:?}");
    server.kill();
    server.restart();
    assert_eq!(read(&server, "kept"), expected, "the records changed after a restart");

    send(&server, "kept", &[("last".to_string(), Some(b"two".to_vec()))]);
    let end = expected.pop_last().expect("at least one record remains").0 + 1;
    expected.insert(end, ("last".to_string(), Some(b"two".to_vec())));
    assert!(wait::until_true(|| read(&server, "kept") == expected).is_some(), "{expected:?}");
}
