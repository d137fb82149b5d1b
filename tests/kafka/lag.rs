//! Consumer group lag in `/metrics`, which uses the same metric names as common Kafka exporters.

use crate::support::{
    Server, http,
    kafka_client::{KafkaClient, batch},
    wait,
};
use std::collections::BTreeMap;
use tollgate_protocol::kafka::{
    messages::{
        ErrorCode, Request, Response,
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        sync_group::SyncGroupRequest,
    },
    records::Compression,
};

/// Returns the metric samples whose names start with `prefix`.
fn samples(server: &Server, prefix: &str) -> BTreeMap<String, i64> {
    let text = http::get(server.http, "/metrics").expect("the server responds").body;
    text.lines()
        .filter(|line| line.starts_with(prefix))
        .map(|line| {
            let (series, value) = line.rsplit_once(' ').expect("the sample has a value");
            (series.to_string(), value.parse().expect("an integer"))
        })
        .collect()
}

fn create_topic(client: &mut KafkaClient, name: &str, num_partitions: i32) {
    let topic = CreatableTopic {
        name: name.to_string(),
        num_partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };

    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let Response::CreateTopics(created) = client.request(5, &Request::CreateTopics(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!(created.topics[0].error, ErrorCode::None);
}

const LAG: &str = "kafka_consumergroup_lag{";
const CURRENT: &str = "kafka_consumergroup_current_offset{";
const MEMBERS: &str = "kafka_consumergroup_members{";
const END: &str = "kafka_topic_partition_current_offset{";

#[test]
fn reports_lag_offsets_and_members() {
    let mut server = Server::start();
    let mut client = KafkaClient::connect(&server);
    assert_eq!(samples(&server, "kafka_consumergroup"), BTreeMap::new());

    create_topic(&mut client, "plain", 2);
    let values: Vec<String> = (0..5).map(|number| number.to_string()).collect();
    client.produce("plain", 1, batch(&values, Compression::None, None).into());
    client.commit("readers", "plain", &[(0, 0), (1, 2)]);
    client.commit("a \"b\"\\\nc", "plain", &[(1, 5)]);
    client.commit("wild", "plain", &[(0, i64::MIN + 1), (1, i64::MAX)]);
    client.commit("wild", "FRAUD", &[(3, 0)]);

    let join = JoinGroupRequest {
        group_id: "members".to_string(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        protocol_type: "consumer".to_string(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_string(), ..Default::default() }],
        ..JoinGroupRequest::default()
    };
    let Response::JoinGroup(joined) = client.request(3, &Request::JoinGroup(join)) else {
        panic!("unexpected response type")
    };

    // Membership is persisted only after SyncGroup.
    let sync = SyncGroupRequest {
        group_id: "members".to_string(),
        generation_id: joined.generation_id,
        member_id: joined.member_id,
        ..SyncGroupRequest::default()
    };
    let Response::SyncGroup(synced) = client.request(3, &Request::SyncGroup(sync)) else {
        panic!("unexpected response type")
    };
    assert_eq!((joined.error, synced.error), (ErrorCode::None, ErrorCode::None));

    // The metrics must be correct immediately after a restart, before any client connects.
    for restarts in 0..2 {
        let plain = |group: &str, part: i32, value: i64| {
            (format!("consumergroup=\"{group}\",topic=\"plain\",partition=\"{part}\"}}"), value)
        };
        let fraud = "consumergroup=\"wild\",topic=\"FRAUD\",partition=\"3\"}".to_string();
        let escaped = "a \\\"b\\\"\\\\\\nc";
        let assert_samples = |name: &str, expected: &[(String, i64)]| {
            let expected = expected.iter().map(|(labels, value)| (format!("{name}{labels}"), *value));
            assert_eq!(samples(&server, name), expected.collect(), "after {restarts} restarts");
        };

        let lags = [plain("readers", 0, 0), plain("readers", 1, 3), plain(escaped, 1, 0)];
        assert_samples(
            LAG,
            &[&lags[..], &[plain("wild", 0, 0), plain("wild", 1, 0), (fraud.clone(), 0)]].concat(),
        );

        let read = [plain("readers", 0, 0), plain("readers", 1, 2), plain(escaped, 1, 5)];
        let wild = [plain("wild", 0, i64::MIN + 1), plain("wild", 1, i64::MAX), (fraud, 0)];
        assert_samples(CURRENT, &[&read[..], &wild].concat());

        let members = [("members", 1), ("readers", 0), ("wild", 0), (escaped, 0)];
        let members = members.map(|(group, count)| (format!("consumergroup=\"{group}\"}}"), count));
        assert_samples(MEMBERS, &members);

        let ends = samples(&server, END);
        assert_eq!(ends.get(&format!("{END}topic=\"plain\",partition=\"0\"}}")), Some(&0));
        assert_eq!(ends.get(&format!("{END}topic=\"plain\",partition=\"1\"}}")), Some(&5));
        assert_eq!(ends.get(&format!("{END}topic=\"FRAUD\",partition=\"3\"}}")), Some(&0));

        server.kill();
        server.restart();
    }

    let mut client = KafkaClient::connect(&server);
    let request = DeleteTopicsRequest { topic_names: vec!["plain".to_string()], ..Default::default() };
    client.request(3, &Request::DeleteTopics(request));
    assert_eq!(samples(&server, LAG).len(), 1, "a deleted topic must not report lag");
}

#[test]
fn series_are_limited_and_omissions_counted() {
    const SERIES_MAX: usize = 10_000;
    const PARTITIONS: i32 = 1000;
    const GROUPS: usize = 11;

    let server = Server::start();
    let mut client = KafkaClient::connect(&server);
    create_topic(&mut client, "wide", PARTITIONS);

    let offsets: Vec<(i32, i64)> = (0..PARTITIONS).map(|part| (part, 0)).collect();
    for group in 0..GROUPS {
        client.commit(&format!("group {group}"), "wide", &offsets);
    }

    // Retry, because a busy partition may miss a scrape.
    let lags = wait::until_matches(|| samples(&server, LAG), |lags| !lags.is_empty());
    assert_eq!(lags.map(|lags| lags.len()), Some(SERIES_MAX));

    let all = GROUPS * PARTITIONS as usize + GROUPS + samples(&server, END).len();
    let omitted = samples(&server, "tollgate_kafka_facts_left_out")["tollgate_kafka_facts_left_out"];
    assert!(omitted >= (all - SERIES_MAX) as i64 + i64::from(PARTITIONS), "{omitted}");
}
