//! Kafka export to librdkafka's mock cluster, with broker outages and failing requests. The mock supports
//! neither transactions nor topic creation; tests/compat/export uses a real cluster.

#![allow(clippy::disallowed_methods, reason = "tests wait with a deadline")]

use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    message::Headers,
    mocking::MockCluster,
    producer::DefaultProducerContext,
    types::{RDKafkaApiKey, RDKafkaRespErr},
};
use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tollgate::server::Node;
use tollgate_client::Connection;
use tollgate_config::Config;
use tollgate_formats::topic_identity::{declared_id, number_of};
use tollgate_procedures::{Abort, Procedure, Tx, builtin::logs::LogRead};
use tollgate_registry::Registry;
use tollgate_schema::value::Value;
use tollgate_services::status::exports::{ExportState, PartitionExportStatus};
use tollgate_storage::{dynamic, typed::Access};

const DDL: &str = "
    CREATE TABLE cards (id INTEGER NOT NULL, PRIMARY KEY (id));
    PARTITION TABLE cards ON COLUMN id;
    CREATE STREAM told PARTITION ON COLUMN id EXPORT TO TOPIC told WITH KEY (id)
        (id INTEGER NOT NULL, n BIGINT NOT NULL, note VARCHAR(1048576 BYTES));
";
const PARTITIONS: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(60);

fn publish(tx: &mut Tx<'_>, id: i32, number: i64, note_bytes: i32) -> Result<i64, Abort> {
    let stream = tx.tables()[1];
    let note = Value::Varchar("x".repeat(note_bytes.max(0) as usize));
    let now_us = tx.now_us();
    dynamic::insert(tx.store_mut(), stream, &[Value::Integer(id), Value::BigInt(number), note], now_us)?;
    Ok(number)
}

fn registry() -> Arc<Registry> {
    let procedures = [Procedure::single("Tell", ["id", "n", "note_bytes"], publish)];
    Arc::new(Registry::new().schema("test", DDL, procedures).unwrap())
}

struct Server {
    node: Node,
    connection: Connection,
    published: i64,
}

impl Server {
    fn start(directory: &Path, export: &str) -> Server {
        let text = format!(
            "partitions = {PARTITIONS}\nexecutors = 2\ndurability = \"async\"\ndata_dir = {:?}\ncreate_data_dir = true\n[listen]\nvolt = \"127.0.0.1:0\"\n\
             http = \"127.0.0.1:0\"\nkafka = \"127.0.0.1:0\"\n[limits]\ndisk_free_bytes = 0\nstream_rows = 100\n[log]\n\
             segment_bytes = 4194304\n[[export]]\nname = \"e\"\nstreams = [\"told\"]\n{export}",
            directory.join("data")
        );

        let mut config = Config::parse(&text).unwrap();
        // A real broker rejects a batch that follows a failed one. The mock ignores sequence numbers outside
        // transactions, so allow only one request in flight.
        config.export[0].properties.insert("max.in.flight".to_string(), "1".to_string());
        let node = Node::start(config, registry()).unwrap();
        let connection = Connection::open(&node.volt_address.into()).unwrap();
        Server { node, connection, published: 0 }
    }

    /// Adds rows to the stream, in all partitions.
    fn publish(&mut self, rows: i64, note_bytes: i32) {
        for _ in 0..rows {
            let id = Value::Integer((self.published % 97) as i32);
            let parameters = [id, Value::BigInt(self.published), Value::Integer(note_bytes)];
            let response = self.connection.call("Tell", &parameters).unwrap();
            assert!(response.is_success(), "{}", response.status_text);
            self.published += 1;
        }
    }

    fn status(&self) -> Vec<PartitionExportStatus> {
        self.node.status().exports
    }

    fn wait(&self, description: &str, condition: impl Fn(&PartitionExportStatus) -> bool) {
        let start = Instant::now();
        while !self.status().iter().all(&condition) {
            assert!(start.elapsed() < TIMEOUT, "{description}: {:#?}", self.status());
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until the target has acknowledged every row.
    fn wait_until_exported(&self) {
        let published = self.published as u64;
        let start = Instant::now();
        while self.status().iter().map(|partition_export| partition_export.acknowledged).sum::<u64>()
            < published
        {
            assert!(start.elapsed() < TIMEOUT, "rows were not exported: {:#?}", self.status());
            std::thread::sleep(Duration::from_millis(5));
        }

        self.wait("the lag is zero", |partition_export| partition_export.lag_rows == 0);
    }
}

/// A record read back from the target.
struct ExportedRecord {
    partition: i32,
    offset: u64,
    key: String,
    value: String,
}

/// Reads all records from all partitions of a topic.
fn read(
    cluster: &MockCluster<'_, DefaultProducerContext>,
    topic: &str,
    partitions: i32,
) -> Vec<ExportedRecord> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstrap_servers())
        .set("group.id", "reader")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .create()
        .unwrap();

    let mut assignment = TopicPartitionList::new();
    for partition in 0..partitions {
        assignment.add_partition_offset(topic, partition, Offset::Beginning).unwrap();
    }
    consumer.assign(&assignment).unwrap();

    let mut records = Vec::new();
    let mut ended = 0;
    while ended < partitions {
        match consumer.poll(Duration::from_secs(20)).expect("a record or EOF arrives") {
            Err(KafkaError::PartitionEOF(_)) => ended += 1,
            Err(error) => panic!("{error}"),
            Ok(message) => {
                let headers = message.headers().expect("headers");
                let header = |name: &str| {
                    let found = headers.iter().find(|header| header.key == name);
                    found.and_then(|header| header.value).unwrap_or_else(|| panic!("header {name}"))
                };
                assert_eq!(header("tollgate-stream"), b"TOLD");
                assert_eq!(header("tollgate-cluster").len(), 16);

                let source: i32 = std::str::from_utf8(header("tollgate-partition")).unwrap().parse().unwrap();
                assert_eq!(source % partitions, message.partition());

                records.push(ExportedRecord {
                    partition: source,
                    offset: u64::from_be_bytes(header("tollgate-offset").try_into().unwrap()),
                    key: String::from_utf8(message.key().unwrap().to_vec()).unwrap(),
                    value: String::from_utf8(message.payload().unwrap().to_vec()).unwrap(),
                });
            }
        }
    }

    records
}

/// Asserts that the deduplicated records span `rows` offsets, of which exactly `missing` are absent. Returns
/// the number of duplicates.
fn check(records: &[ExportedRecord], rows: u64, missing: u64) -> u64 {
    let mut next: BTreeMap<i32, u64> = BTreeMap::new();
    let mut duplicates = 0;
    let mut gaps = 0;
    for message in records {
        let next = next.entry(message.partition).or_default();
        if message.offset < *next {
            duplicates += 1;
            continue;
        }

        gaps += message.offset - *next;
        *next = message.offset + 1;
        assert!(message.value.starts_with(&format!("{},", message.key)), "{}", message.value);
    }

    assert_eq!(gaps, missing);
    assert_eq!(next.values().sum::<u64>(), rows, "every row arrived");
    duplicates
}

fn mock(partitions: i32) -> MockCluster<'static, DefaultProducerContext> {
    let cluster = MockCluster::new(2).unwrap();
    cluster.create_topic("told", partitions, 2).unwrap();
    cluster
}

fn export(cluster: &MockCluster<'_, DefaultProducerContext>) -> String {
    format!("brokers = \"{}\"\n", cluster.bootstrap_servers())
}

#[test]
fn export_preserves_order_and_resumes_after_restart() {
    let cluster = mock(2);
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &export(&cluster));
    server.publish(1_000, 3);
    server.wait_until_exported();
    server.node.stop();

    let mut server = Server { published: 1_000, ..Server::start(directory.path(), &export(&cluster)) };
    server.publish(500, 3);
    server.wait_until_exported();

    let status = server.status();
    assert!(
        status
            .iter()
            .all(|partition_export| partition_export.state == ExportState::Running
                && partition_export.errors == 0),
        "{status:#?}"
    );
    assert_eq!(
        status.iter().map(|partition_export| partition_export.rows).sum::<u64>(),
        500,
        "earlier rows are not exported again"
    );

    server.node.stop();
    let records = read(&cluster, "told", 2);
    assert_eq!(check(&records, 1_500, 0), 0, "there are no duplicates without failures");
    assert_eq!(records[0].value.split(',').nth(2), Some("xxx"));
}

#[test]
fn rows_are_retained_while_target_is_down() {
    let cluster = mock(3);
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &export(&cluster));
    server.publish(300, 1);
    server.wait_until_exported();
    cluster.broker_down(1).unwrap();
    cluster.broker_down(2).unwrap();

    // Publish more rows than limits.stream_rows retains.
    server.publish(1_500, 1);
    server.wait("the outage is detected", |partition_export| {
        partition_export.state == ExportState::Waiting && partition_export.last_error.is_some()
    });
    assert!(server.status().iter().map(|partition_export| partition_export.lag_rows).sum::<u64>() > 1_000);

    // The backlog also survives a restart.
    server.node.stop();
    let mut server = Server { published: 1_800, ..Server::start(directory.path(), &export(&cluster)) };
    server.publish(100, 1);
    cluster.broker_up(1).unwrap();
    cluster.broker_up(2).unwrap();
    server.wait_until_exported();
    assert!(server.status().iter().all(|partition_export| partition_export.lost_rows == 0));

    server.wait("exported rows are trimmed", |partition_export| {
        let bounds =
            server.node.status().storage.partitions[usize::from(partition_export.partition)].streams.clone();
        bounds.iter().all(|stream| stream.next_offset - stream.first_offset <= 100)
    });
    server.node.stop();
    check(&read(&cluster, "told", 3), 1_900, 0);
}

#[test]
fn rows_beyond_backlog_limit_are_counted_as_lost() {
    let cluster = mock(3);
    let directory = tempfile::tempdir().unwrap();
    let mut server =
        Server::start(directory.path(), &format!("{}backlog_rows_max = 200\n", export(&cluster)));
    server.publish(90, 1);
    server.wait_until_exported();
    server.node.stop();
    cluster.broker_down(1).unwrap();
    cluster.broker_down(2).unwrap();

    let mut server = Server {
        published: 90,
        ..Server::start(directory.path(), &format!("{}backlog_rows_max = 200\n", export(&cluster)))
    };
    server.publish(1_800, 1);
    server.wait("rows are trimmed", |partition_export| {
        let bounds =
            server.node.status().storage.partitions[usize::from(partition_export.partition)].streams.clone();
        bounds.iter().all(|stream| stream.next_offset - stream.first_offset == 200)
    });

    cluster.broker_up(1).unwrap();
    cluster.broker_up(2).unwrap();
    server.wait_until_exported();

    let lost = server.status().iter().map(|partition_export| partition_export.lost_rows).sum::<u64>();
    assert!(lost > 900, "{lost}");

    server.node.stop();
    check(&read(&cluster, "told", 3), 1_890, lost);
}

#[test]
fn failed_requests_leave_no_gap() {
    let cluster = mock(3);
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &export(&cluster));
    server.publish(50, 1);
    use RDKafkaRespErr as Error;

    for error in [
        Error::RD_KAFKA_RESP_ERR__TRANSPORT,
        Error::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION,
        Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
        Error::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT,
        Error::RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER,
        Error::RD_KAFKA_RESP_ERR_UNKNOWN,
        Error::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED,
    ] {
        cluster.request_errors(RDKafkaApiKey::Produce, &[error; 3]);
        server.publish(200, 1);
        server.wait_until_exported();
    }

    let errors = server.status().iter().map(|partition_export| partition_export.errors).sum::<u64>();
    server.node.stop();
    let duplicates = check(&read(&cluster, "told", 3), 1_650, 0);
    println!("{errors} errors, {duplicates} duplicates");
}

#[test]
fn rejected_rows_wait_until_the_target_accepts_them() {
    let cluster = mock(3);
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &export(&cluster));

    let rejected = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE; 3];
    cluster.request_errors(RDKafkaApiKey::Produce, &rejected);
    server.publish(1, 1);
    server.wait_until_exported();

    server.publish(1, 1_040_000);
    server.publish(60, 1);
    let is_blocked = |export: &PartitionExportStatus| {
        let error = export.last_error.as_deref().unwrap_or_default();
        export.state == ExportState::Waiting
            && error.contains("(10400")
            && error.contains("message.max.bytes")
    };
    server.wait("the remedy is reported", |_| server.status().iter().any(is_blocked));
    server.node.stop();

    let config = export(&cluster) + "properties = { 'message.max.bytes' = '2000000' }";
    let server = Server { published: 62, ..Server::start(directory.path(), &config) };
    server.wait_until_exported();
    server.node.stop();
    check(&read(&cluster, "told", 3), 62, 0);
}

#[test]
fn rejected_rows_become_dead_letters() {
    let cluster = mock(3);
    let directory = tempfile::tempdir().unwrap();
    let mut server = Server::start(directory.path(), &(export(&cluster) + "skip_rejected_rows = true"));
    server.publish(60, 1);

    // librdkafka rejects this oversized row before sending it.
    server.publish(1, 1_040_000);
    server.publish(60, 1);
    server.wait_until_exported();

    let dead = server.status().iter().map(|partition_export| partition_export.dead_letters).sum::<u64>();
    assert_eq!(dead, 1);

    // The cluster rejects the next row twice: in its batch, and when it is retried alone.
    cluster.broker_down(1).unwrap();
    cluster.broker_down(2).unwrap();
    server.publish(1, 1);

    let rejected = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE; 2];
    cluster.request_errors(RDKafkaApiKey::Produce, &rejected);
    cluster.broker_up(1).unwrap();
    cluster.broker_up(2).unwrap();
    server.wait_until_exported();
    server.publish(60, 1);
    server.wait_until_exported();

    let dead = server.status().iter().map(|partition_export| partition_export.dead_letters).sum::<u64>();
    assert_eq!(dead, 2);

    let letters: usize = (0..PARTITIONS)
        .map(|partition| {
            let topic = number_of(&declared_id("TOLD.export-errors"));
            let call = LogRead { topic, part: i32::from(partition), offset: 0, bytes: 1 << 20 };
            super::call_system(&server.node, Some(partition), call).batches.len()
        })
        .sum();
    assert_eq!(letters, 2);

    server.node.stop();
    check(&read(&cluster, "told", 3), 182, 2);
}

#[test]
fn unknown_stream_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!(
        "data_dir = {:?}\ncreate_data_dir = true\n[[export]]\nname = \"e\"\nbrokers = \"b\"\nstreams = [\"moon\"]\n",
        directory.path()
    );
    let error = Node::start(Config::parse(&text).unwrap(), registry()).err().expect("startup fails");
    assert_eq!(error.to_string(), "export e: streams: unknown stream moon");
}
