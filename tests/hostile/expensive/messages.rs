//! Measures the CPU time that one protocol message takes on the network threads.

use super::{Costs, literals};
use crate::{
    hostile::raw,
    support::{Server, Settings, http, kafka_client::KafkaClient, postgres_client::PostgresClient},
};
use std::{fs, io::Write as _, time::Duration};
use tollgate_client::Credentials;
use tollgate_protocol::kafka::messages::{self as kafka, ApiKey, Request};

/// The size of the inputs. It is below the size from which front ends move a message to a worker.
const BYTES: usize = 100_000;

/// Returns the total CPU time of the server's network threads.
fn network_time(server: &Server) -> Duration {
    let threads = fs::read_dir(format!("/proc/{}/task", server.process_id())).unwrap().flatten();
    let times = threads.filter_map(|thread| {
        let read = |name| fs::read_to_string(thread.path().join(name)).ok();
        // A new thread has its creator's name until it sets its own.
        read("comm").filter(|name| name.starts_with("net"))?;
        read("schedstat")?.split(' ').next()?.parse().ok().map(Duration::from_nanos)
    });
    times.sum()
}

/// Repeats `item` until the result has about [`BYTES`] bytes.
fn list(item: &str) -> String {
    vec![item; BYTES / (item.len() + 1)].join(",")
}

pub(super) fn measure(costs: &mut Costs) {
    let server = Server::with(&Settings { partitions: 2, ..Settings::default() });
    assert!(!network_time(&server).is_zero());

    let mut measure = |protocol, name: &str, send: &dyn Fn()| {
        let before = network_time(&server);
        send();
        costs.record(protocol, name, network_time(&server).saturating_sub(before));
    };

    for kind in ('A'..='Z').chain('a'..='z').filter(|kind| is_postgres_message(&server, *kind)) {
        measure("PostgreSQL", &kind.to_string(), &|| send_postgres(&server, kind));
    }

    for &api in ApiKey::ALL {
        for count in [500, 20_000] {
            // Some requests are invalid in this state, and the server then closes the connection.
            let send = || {
                drop(KafkaClient::connect(&server).try_request(api.served().max, &kafka_request(api, count)))
            };
            measure("Kafka", api.name(), &send);
        }
    }

    let system = include_str!("../../../crates/api-volt/src/system/mod.rs");
    let names = literals(system, "const NAMES", "\n];").filter(|name| name.starts_with('@'));
    for name in names.chain(["ValidateEntry", "CARDS.select"]) {
        measure("VoltDB", name, &|| send_volt(&server, name));
    }

    let document = http::get(server.http, "/openapi.json").unwrap().json();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys().map(|method| method.to_uppercase()) {
            let has_body = operations[method.to_lowercase()].get("requestBody").is_some();
            measure("HTTP", &format!("{method} {path}"), &|| send_http(&server, &method, path, has_body));
        }
    }
}

fn is_postgres_message(server: &Server, kind: char) -> bool {
    let mut client = PostgresClient::connect(server.postgres);
    client.send(&kind.to_string(), "");
    !client.sync().contains("message type")
}

fn send_postgres(server: &Server, kind: char) {
    let numbers = list("9e999");
    let parse = |oid: u32| [&b"\0SELECT $1\0\0\x01"[..], &oid.to_be_bytes()].concat();
    let bind = |value: &str| {
        let length = (value.len() as u32).to_be_bytes();
        [&b"\0\0\0\0\0\x01"[..], &length, value.as_bytes(), b"\0\0"].concat()
    };

    let mut client = PostgresClient::connect(server.postgres);
    match kind {
        'Q' => {
            drop(client.query(&format!("SELECT cardinality(ARRAY[{numbers}]){}", "; SELECT 1".repeat(99))))
        }
        'P' => client.send("P", format!("\0SELECT ARRAY[{numbers}]\0\0\0")),
        'B' => {
            for (oid, value) in [(3802, format!("[{numbers}]")), (1231, format!("{{{numbers}}}"))] {
                client.send("P", parse(oid));
                client.send("B", bind(&value));
                client.sync();
            }
        }
        'D' => {
            client.send("P", format!("\0SELECT {}\0\0\0", vec!["1"; 1_000].join(",")));
            client.send("D", "S\0");
        }
        'E' => client.pipeline(&["SELECT 9e999 + n FROM generate_series(1, 200) n"]),
        'd' => {
            client.query("CREATE TABLE documents (body jsonb)");
            client.copy("documents FROM STDIN", &format!("[{}]\n", vec!["9e999"; 900].join(",")).repeat(4));
        }
        'C' | 'c' | 'f' | 'H' | 'S' | 'X' => client.send(&kind.to_string(), "a".repeat(BYTES)),
        _ => panic!("add an expensive input for the PostgreSQL message {kind}"),
    }

    client.sync();
}

/// A field that can be made large.
trait Large {
    fn large(count: usize) -> Self;
}

impl Large for String {
    fn large(count: usize) -> String {
        "a".repeat(count)
    }
}

impl<T: Clone + Default> Large for Vec<T> {
    fn large(count: usize) -> Vec<T> {
        vec![T::default(); count]
    }
}

impl<T: Large> Large for Option<T> {
    fn large(count: usize) -> Option<T> {
        Some(T::large(count))
    }
}

/// Returns a request in which the fields of variable size have `count` elements.
fn kafka_request(api: ApiKey, count: usize) -> Request {
    macro_rules! requests {
        ($($api:ident: $module:ident::$request:ident { $($field:ident),* })*) => {
            match api {
                $(ApiKey::$api => {
                    #[allow(unused_mut, reason = "some requests have no such field")]
                    let mut request = kafka::$module::$request::default();
                    $(request.$field = Large::large(count);)*
                    Request::$api(request)
                })*
                // Without acknowledgments, there would be no response to wait for.
                ApiKey::Produce => Request::Produce(kafka::produce::ProduceRequest {
                    acks: 1,
                    topic_data: Large::large(count),
                    ..Default::default()
                }),
            }
        };
    }

    requests! {
        Fetch: fetch::FetchRequest { topics, forgotten_topics_data }
        ListOffsets: list_offsets::ListOffsetsRequest { topics }
        Metadata: metadata::MetadataRequest { topics }
        OffsetCommit: offset_commit::OffsetCommitRequest { group_id, topics }
        OffsetFetch: offset_fetch::OffsetFetchRequest { groups }
        FindCoordinator: find_coordinator::FindCoordinatorRequest { coordinator_keys }
        JoinGroup: join_group::JoinGroupRequest { group_id, protocols }
        Heartbeat: heartbeat::HeartbeatRequest { group_id, member_id }
        LeaveGroup: leave_group::LeaveGroupRequest { group_id, members }
        SyncGroup: sync_group::SyncGroupRequest { group_id, assignments }
        DescribeGroups: describe_groups::DescribeGroupsRequest { groups }
        ListGroups: list_groups::ListGroupsRequest { states_filter, types_filter }
        SaslHandshake: sasl_handshake::SaslHandshakeRequest { mechanism }
        ApiVersions: api_versions::ApiVersionsRequest { client_software_name, client_software_version }
        CreateTopics: create_topics::CreateTopicsRequest { topics }
        DeleteTopics: delete_topics::DeleteTopicsRequest { topics }
        DeleteRecords: delete_records::DeleteRecordsRequest { topics }
        InitProducerId: init_producer_id::InitProducerIdRequest { transactional_id }
        OffsetForLeaderEpoch: offset_for_leader_epoch::OffsetForLeaderEpochRequest { topics }
        DescribeAcls: describe_acls::DescribeAclsRequest { resource_name_filter, principal_filter }
        DescribeConfigs: describe_configs::DescribeConfigsRequest { resources }
        AlterConfigs: alter_configs::AlterConfigsRequest { resources }
        DescribeLogDirs: describe_log_dirs::DescribeLogDirsRequest { topics }
        SaslAuthenticate: sasl_authenticate::SaslAuthenticateRequest {}
        CreatePartitions: create_partitions::CreatePartitionsRequest { topics }
        DeleteGroups: delete_groups::DeleteGroupsRequest { groups_names }
        IncrementalAlterConfigs: incremental_alter_configs::IncrementalAlterConfigsRequest { resources }
        OffsetDelete: offset_delete::OffsetDeleteRequest { group_id, topics }
        DescribeCluster: describe_cluster::DescribeClusterRequest {}
        ConsumerGroupHeartbeat: consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id, subscribed_topic_names, subscribed_topic_regex, topic_partitions
        }
    }
}

fn send_volt(server: &Server, name: &str) {
    let mut socket = raw::log_in(server);
    let argument = format!("SELECT ARRAY[{}]", list("9e999"));
    socket.write_all(&raw::framed(&raw::call(name, 1, &raw::string_parameter(&argument)))).unwrap();
    raw::read_frame(&mut socket).unwrap();
}

/// Sends long names, and bodies with expanding numbers and with many unknown fields.
fn send_http(server: &Server, method: &str, path: &str, has_body: bool) {
    let long = "a".repeat(10_000);
    let segments = path.split('/').map(|segment| if segment.starts_with('{') { &*long } else { segment });
    let path = Vec::from_iter(segments).join("/");

    // The server may close the connection before it has read the whole request.
    let send = |path: &str, body: &str| drop(server.request(&Credentials::default(), method, path, body));
    send(&format!("{path}?{long}={long}"), "");
    if has_body {
        let fields = Vec::from_iter((0..BYTES / 12).map(|number| format!("\"f{number}\":1"))).join(",");
        send(&path, &format!("[{}]", list("9e300")));
        send(&path, &format!("{{{fields}}}"));
    }
}
