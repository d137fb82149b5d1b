//! Request-level regression tests for cases in which the Kafka port once behaved differently from Apache
//! Kafka.

use crate::support::{
    Server, http,
    kafka_client::{self, KafkaClient, batch},
    wait,
};
use bytes::Bytes;
use std::io::Write as _;
use tollgate_protocol::kafka::{
    messages::{
        ErrorCode, Request, Response,
        api_versions::ApiVersionsRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
        describe_log_dirs::DescribeLogDirsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
        offset_fetch::OffsetFetchRequest,
        sync_group::SyncGroupRequest,
    },
    records::{Batch, BatchWriter, Batches, Compression, NewRecord},
};
use tollgate_schema::value::Value;
use tollgate_sys::clock;

/// The last Fetch version that identifies topics by name.
const FETCH_VERSION: i16 = 12;

macro_rules! send {
    ($client:expr, $version:literal, $api:ident, $request:expr) => {
        match $client.request($version, &Request::$api($request)) {
            Response::$api(response) => response,
            other => panic!("unexpected response: {other:?}"),
        }
    };
}

fn create_topic(client: &mut KafkaClient, name: &str, configs: &[(&str, &str)]) {
    let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
        name: name.to_string(),
        value: Some(value.to_string()),
    };
    let topic = CreatableTopic {
        name: name.to_string(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.iter().map(config).collect(),
        ..CreatableTopic::default()
    };

    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    assert_eq!(send!(client, 5, CreateTopics, request).topics[0].error, ErrorCode::None);
}

#[test]
fn metadata_finds_topics_by_id_when_their_names_are_empty() {
    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    let mut describe = |topics| {
        let response = send!(client, 12, Metadata, MetadataRequest { topics, ..MetadataRequest::default() });
        response.topics.into_iter().map(|topic| (topic.name, topic.topic_id)).collect::<Vec<_>>()
    };
    let all = describe(None);
    let by_id = all.iter().map(|topic| MetadataRequestTopic { topic_id: topic.1, name: Some(String::new()) });
    assert!(all.len() > 1);
    assert_eq!(describe(Some(by_id.collect())), all);
}

/// Builds a request that fetches every partition from offset 0 and waits up to `max_wait_ms` for a record.
fn fetch(topic: &str, partitions: i32, max_wait_ms: i32) -> Request {
    let partition =
        |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let partitions = (0..partitions).map(partition).collect();
    let topics = vec![FetchTopic { topic: topic.to_string(), partitions, ..FetchTopic::default() }];
    Request::Fetch(FetchRequest { max_wait_ms, min_bytes: 1, topics, ..FetchRequest::default() })
}

fn fetched(response: Response) -> Vec<PartitionData> {
    let Response::Fetch(mut response) = response else { panic!("unexpected response: {response:?}") };
    response.responses.swap_remove(0).partitions
}

fn batches(partition: &PartitionData) -> Vec<Batch> {
    Batches::new(Bytes::from(partition.records.0.concat())).map(|batch| batch.expect("valid batch")).collect()
}

/// Returns a batch with one record that cannot be decoded.
fn invalid_recharge(timestamp_ms: i64) -> Bytes {
    let mut writer = BatchWriter::new();
    writer.push(&NewRecord { timestamp_ms, value: Some(b"no number,1,1"), ..NewRecord::default() });
    writer.finish(Compression::None, None).unwrap().to_vec().into()
}

/// Writing a dead letter must wake a waiting fetch immediately, rather than leave it to time out.
#[test]
fn dead_letter_wakes_waiting_fetch() {
    let server = Server::start();
    let mut reader = KafkaClient::connect(&server);
    let mut producer = KafkaClient::connect(&server);
    let partitions = i32::from(server.partitions);
    assert_eq!(fetched(reader.request(FETCH_VERSION, &fetch("RECHARGE.errors", partitions, 0))).len(), 4);

    let long_poll = kafka_client::frame(FETCH_VERSION, &fetch("RECHARGE.errors", partitions, i32::MAX));
    let start = wait::now();
    reader.socket.write_all(&long_poll).expect("the write succeeds");

    // This timestamp is older than any retention.
    let response = producer.produce("RECHARGE", 2, invalid_recharge(1));
    assert_eq!(response.error, ErrorCode::None);

    let response = reader.receive(fetch("", 0, 0).api(), FETCH_VERSION).expect("the server responds");
    let dead_letters = Vec::from_iter(fetched(response).iter().flat_map(batches));
    assert_eq!(dead_letters.len(), 1);
    assert!(dead_letters[0].head.max_timestamp_ms > 1, "retention would delete the dead letter at once");
    assert!(start.elapsed().as_secs() < 30, "the fetch timed out instead of being woken");

    let metrics = http::get(server.http, "/metrics").expect("the server responds").body;
    let ends = metrics.lines().filter(|line| line.contains("_current_offset{topic=\"RECHARGE.errors\""));
    assert_eq!(
        ends.filter(|line| line.ends_with(" 1")).count(),
        1,
        "expected a dead letter in exactly one partition"
    );
}

#[test]
fn drop_topic_deletes_records_and_dead_letters() {
    let mut server = Server::start();
    let topics = "CREATE OPAQUE PARTITIONED TOPIC plain; CREATE TOPIC calls EXECUTE PROCEDURE RechargeCard";
    let produce = |server: &Server, topic| {
        // Retention would delete an old record, with or without the drop.
        let batch = invalid_recharge(clock::wall_us() / 1000);
        KafkaClient::connect(server).produce(topic, 0, batch).base_offset
    };
    let first = |server: &Server, topic| {
        let response = KafkaClient::connect(server).request(FETCH_VERSION, &fetch(topic, 1, 0));
        fetched(response).iter().map(|partition| (partition.error, batches(partition).len())).next().unwrap()
    };
    let bytes = |server: &Server| {
        let request = DescribeLogDirsRequest { topics: None };
        let directory = send!(KafkaClient::connect(server), 2, DescribeLogDirs, request).results.remove(0);
        directory.topics.iter().flat_map(|topic| &topic.partitions).map(|log| log.partition_size).sum::<i64>()
    };

    server.volt_sql(topics);
    assert_eq!([produce(&server, "plain"), produce(&server, "calls")], [0, 0]);
    assert_eq!([first(&server, "plain"), first(&server, "calls.errors")], [(ErrorCode::None, 1); 2]);
    assert!(bytes(&server) > 0);

    server.volt_sql("DROP TOPIC plain; DROP TOPIC calls");
    server.kill();
    server.restart();
    server.volt_sql(topics);

    let gone = (ErrorCode::OffsetOutOfRange, 0);
    assert_eq!([first(&server, "plain"), first(&server, "calls.errors")], [gone; 2]);

    wait::until_true(|| bytes(&server) == 0).expect("the records' memory is freed");
    assert_eq!(produce(&server, "plain"), 1, "offsets must continue in a recreated topic");

    server.volt_sql(&format!("DROP TOPIC Plain; DROP TOPIC calls; {topics}"));
    let mut request = fetch("plain", 1, 0);
    if let Request::Fetch(request) = &mut request {
        request.topics[0].partitions[0].fetch_offset = 1;
    }

    let response = fetched(KafkaClient::connect(&server).request(FETCH_VERSION, &request));
    assert_eq!(
        response[0].error,
        ErrorCode::OffsetOutOfRange,
        "a topic dropped and recreated in one call must be empty"
    );
}

fn commit(client: &mut KafkaClient, group: &str, topic: &str, committed_offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: topic.to_string(), partitions }];
    let request = OffsetCommitRequest { group_id: group.to_string(), topics, ..Default::default() };
    assert_eq!(send!(client, 5, OffsetCommit, request).topics[0].partitions[0].error, ErrorCode::None);
}

/// Returns a group's committed offset for each topic.
fn committed_offsets(client: &mut KafkaClient, group: &str) -> Vec<(String, i64)> {
    let request = OffsetFetchRequest { group_id: group.to_string(), topics: None, ..Default::default() };
    let topics = send!(client, 5, OffsetFetch, request).topics;
    topics.into_iter().map(|topic| (topic.name, topic.partitions[0].committed_offset)).collect()
}

#[test]
fn delete_topic_deletes_committed_offsets() {
    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    create_topic(&mut client, "again", &[]);
    commit(&mut client, "g", "again", 10);
    commit(&mut client, "g", "FRAUD", 3);

    let request = DeleteTopicsRequest { topic_names: vec!["again".to_string()], ..Default::default() };
    assert_eq!(send!(client, 3, DeleteTopics, request).responses[0].error, ErrorCode::None);

    create_topic(&mut client, "again", &[]);
    assert_eq!(committed_offsets(&mut client, "g"), [("FRAUD".to_string(), 3)]);
}

#[test]
fn offset_delete_rejects_subscribed_topics() {
    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    commit(&mut client, "g", "FRAUD", 3);
    commit(&mut client, "g", "TRIPS", 4);

    let metadata = Bytes::from_static(b"\0\0\0\0\0\x01\0\x05FRAUD\xff\xff\xff\xff");
    let join = JoinGroupRequest {
        group_id: "g".to_string(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".to_string(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_string(), metadata }],
        ..JoinGroupRequest::default()
    };

    let joined = send!(client, 3, JoinGroup, join);
    let sync = SyncGroupRequest {
        group_id: "g".to_string(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..SyncGroupRequest::default()
    };
    assert_eq!(send!(client, 3, SyncGroup, sync).error, ErrorCode::None);

    let topic = |name: &str| OffsetDeleteRequestTopic {
        name: name.to_string(),
        partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
    };
    let topics = ["FRAUD", "TRIPS", "nowhere"].map(topic).to_vec();
    let request = OffsetDeleteRequest { group_id: "g".to_string(), topics };
    let deleted = send!(client, 0, OffsetDelete, request.clone());
    let errors: Vec<_> = deleted.topics.iter().map(|topic| topic.partitions[0].error).collect();
    let expected =
        vec![ErrorCode::GroupSubscribedToTopic, ErrorCode::None, ErrorCode::UnknownTopicOrPartition];
    assert_eq!((deleted.error, errors), (ErrorCode::None, expected));
    assert_eq!(committed_offsets(&mut client, "g"), [("FRAUD".to_string(), 3)]);

    let unknown_group = OffsetDeleteRequest { group_id: "nobody".to_string(), ..request };
    assert_eq!(send!(client, 0, OffsetDelete, unknown_group).error, ErrorCode::GroupIdNotFound);
}

/// Returns the offset and timestamp of the first record at or after `timestamp`.
fn offset_for_timestamp(client: &mut KafkaClient, topic: &str, timestamp: i64) -> (i64, i64) {
    let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.to_string(), partitions }];
    let response = send!(client, 2, ListOffsets, ListOffsetsRequest { topics, ..Default::default() });
    (response.topics[0].partitions[0].offset, response.topics[0].partitions[0].timestamp)
}

#[test]
fn log_append_time_overrides_producer_timestamps() {
    const TYPE: &str = "message.timestamp.type";
    /// The producer timestamp of every test record.
    const SENT_MS: i64 = 1_000;

    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    create_topic(&mut client, "timed", &[(TYPE, "LogAppendTime")]);
    let records = || Bytes::from(batch(&["a".into(), "b".into()], Compression::None, None));
    let response = client.produce("timed", 0, records());
    let appended_ms = response.log_append_time_ms;
    assert!(appended_ms > 1_700_000_000_000, "{response:?}");

    let all = fetched(client.request(FETCH_VERSION, &fetch("timed", 1, 0)));
    let read = &batches(&all[0])[0];
    assert!(read.head.is_log_append_time());
    assert_eq!(read.head.max_timestamp_ms, appended_ms);
    assert_eq!(offset_for_timestamp(&mut client, "timed", SENT_MS + 1), (0, appended_ms));
    assert_eq!(offset_for_timestamp(&mut client, "timed", appended_ms + 1), (-1, -1));

    let config = AlterableConfig {
        name: TYPE.to_string(),
        config_operation: 0,
        value: Some("CreateTime".to_string()),
    };
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: "timed".to_string(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    assert_eq!(send!(client, 0, IncrementalAlterConfigs, request).responses[0].error, ErrorCode::None);
    assert_eq!(client.produce("timed", 0, records()).log_append_time_ms, -1);

    let all = fetched(client.request(FETCH_VERSION, &fetch("timed", 1, 0)));
    let times: Vec<i64> = batches(&all[0]).iter().map(|batch| batch.head.time_ms(0)).collect();
    assert_eq!(times, [appended_ms, SENT_MS]);
}

#[test]
fn future_timestamps_are_rejected_unless_the_topic_allows_or_replaces_them() {
    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    for (topic, setting, expected) in [
        ("plain", ("retention.ms", "2000"), ErrorCode::InvalidTimestamp),
        ("replaced", ("message.timestamp.type", "LogAppendTime"), ErrorCode::None),
        ("allowed", ("message.timestamp.after.max.ms", "9223372036854775807"), ErrorCode::None),
    ] {
        create_topic(&mut client, topic, &[setting]);
        let mut writer = BatchWriter::new();
        writer.push(&NewRecord { timestamp_ms: 1_700_000_000_000_000, ..NewRecord::default() });
        let records = writer.finish(Compression::None, None).unwrap().to_vec();
        assert_eq!(client.produce(topic, 0, records.into()).error, expected, "{topic}");
    }
}

/// A KIP-848 consumer hangs if ConsumerGroupHeartbeat is not advertised, so the server advertises the API and
/// rejects the request.
#[test]
fn kip_848_group_protocol_is_rejected_immediately() {
    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    let versions = send!(client, 3, ApiVersions, ApiVersionsRequest::default());
    assert!(versions.api_keys.iter().any(|api| api.api_key == 68));

    let request = ConsumerGroupHeartbeatRequest { group_id: "next".to_string(), ..Default::default() };
    let response = send!(client, 1, ConsumerGroupHeartbeat, request);
    assert_eq!(response.error, ErrorCode::UnsupportedVersion);
    assert!(response.error_message.is_some_and(|text| text.contains("group.protocol=classic")));
}

#[test]
fn rejected_connections_are_logged_and_counted() {
    const TLS_CLIENT_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01";

    let server = Server::start();
    let ports = [
        ("kafka", server.kafka, "unreadable", "the client is using TLS"),
        ("volt", server.volt, "login", "malformed login"),
    ];

    for (name, address, reason, detail) in ports {
        let mut client = KafkaClient::open(address).expect("the server accepts connections");
        let peer = client.socket.local_addr().expect("valid address").to_string();
        client.socket.write_all(TLS_CLIENT_HELLO).expect("the write succeeds");
        assert!(client.is_closed_by_server());

        let line = wait::until(|| server.log().lines().find(|line| line.contains(&peer)).map(str::to_string));
        let line = line.expect("the client's address is logged");
        assert!(line.contains("WARN") && line.contains(detail), "{line}");

        let metrics = http::get(server.http, "/metrics").expect("the server responds").body;
        let labels = format!("protocol=\"{name}\",reason=\"{reason}\"");
        let count = format!("tollgate_connections_refused_total{{{labels}}} 1\n");
        assert!(metrics.contains(&count), "{metrics}");
    }
}

#[test]
fn topics_follow_recreated_streams_and_added_columns() {
    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    for word in ["old", "new"] {
        server.volt_sql(
            "CREATE STREAM words PARTITION ON COLUMN n EXPORT TO TOPIC said (n INTEGER NOT NULL, w VARCHAR)",
        );
        server.volt_sql(&format!("INSERT INTO words VALUES (5, '{word}')"));

        let parts = fetched(client.request(FETCH_VERSION, &fetch("said", 4, 10_000)));
        let bytes: Vec<u8> = parts.iter().flat_map(|part| part.records.0.concat()).collect();
        assert!(String::from_utf8_lossy(&bytes).contains(&format!("5,{word}")), "{bytes:?}");
        server.volt_sql("DROP STREAM words CASCADE");
    }

    server.volt_sql(
        "CREATE TABLE t (id INTEGER NOT NULL, PRIMARY KEY (id)); PARTITION TABLE t ON COLUMN id;
        CREATE TOPIC rows_in EXECUTE PROCEDURE t.insert",
    );
    server.volt_sql("ALTER TABLE t ADD COLUMN n INTEGER DEFAULT 4");
    let records = batch(&["1".to_string(), "2,30".to_string()], Compression::None, None);
    assert_eq!(client.produce("rows_in", 0, records.into()).error, ErrorCode::None);

    let call = http::post_json(server.http, "/api/v1/procedures/T.insert", r#"{"parameters": [3]}"#);
    assert_eq!(call.unwrap().status, 200);
    assert_eq!(server.volt_sql("SELECT SUM(n) FROM t"), Some(Value::BigInt(38)));
}

#[test]
fn concurrent_requests_add_the_same_partition_only_once() {
    let server = Server::start();
    let mut clients = [(); 4].map(|()| KafkaClient::connect(&server));
    create_topic(&mut clients[0], "growing", &[]);

    let threads = clients.map(|mut client| {
        std::thread::spawn(move || {
            let is_added = |count: &i32| {
                let topic = CreatePartitionsTopic {
                    name: "growing".to_string(),
                    count: *count,
                    ..Default::default()
                };
                let request = CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
                send!(client, 1, CreatePartitions, request).results[0].error == ErrorCode::None
            };
            (2..12).filter(is_added).count()
        })
    });

    let added: usize = threads.into_iter().map(|thread| thread.join().unwrap()).sum();
    assert_eq!(added, 10);
}
