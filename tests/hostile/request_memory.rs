//! Requests that would take far more memory or time than their size suggests, on every port.

use super::raw;
use crate::support::{
    Server, Settings,
    kafka_client::{KafkaClient, PRODUCE_VERSION, batch, produce_request},
    postgres_client::PostgresClient,
    wait,
};
use bytes::Bytes;
use serde_json::json;
use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpStream},
};
use tollgate_client::Credentials;
use tollgate_protocol::kafka::{
    messages::{
        ErrorCode, Request, Response,
        create_topics::{CreatableTopic, CreateTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
    },
    records::Compression,
};
use tollgate_sys::memory_pool::UNAUTHENTICATED_MEMORY_BYTES;

/// Leaves between 64 and 150 MiB for requests.
const SMALL_NODE: &str = "[limits]\nmemory_bytes = '300MiB'\n";
const OUT_OF_MEMORY: &str = "request memory";
const ENDLESS: &str = "SELECT COUNT(*) FROM generate_series(1, 99999) a, generate_series(1, 99999) b";

fn small_node() -> Server {
    Server::with(&Settings { sections: SMALL_NODE, ..Settings::default() })
}

fn admin() -> Credentials {
    Credentials { user: "clerk".into(), password: "pencil and paper".into(), ..Default::default() }
}

fn metric(server: &Server, name: &str) -> usize {
    let text = server.request(&admin(), "GET", "/metrics", "").unwrap().body;
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
}

pub(super) fn wait_for_reserved(server: &Server, is_expected: impl Fn(usize) -> bool) {
    let reserved = || metric(server, "tollgate_request_memory_bytes");
    assert!(wait::until_true(|| is_expected(reserved())).is_some(), "{} bytes", reserved());
}

/// Sends a request whose `Content-Length` exceeds the length of `body` by `missing` bytes, and does not read
/// the response.
fn send(server: &Server, path: &str, body: &str, missing: usize) -> TcpStream {
    let mut socket = TcpStream::connect(server.http).unwrap();
    let length = body.len() + missing;
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json");

    // The server may reject the request before all of it has been written.
    let _ = write!(socket, "{head}\r\nContent-Length: {length}\r\n\r\n{body}");
    socket
}

#[test]
fn unauthenticated_bodies_share_a_small_allowance() {
    let sections = "[[users]]\nname = 'clerk'\npassword = 'pencil and paper'\nroles = ['admin']\n";
    let server = Server::with(&Settings { sections, credentials: admin(), ..Settings::default() });
    let padding = " ".repeat(1 << 20);
    let _unfinished: Vec<_> = (0..40).map(|_| send(&server, "/api/v1/session", &padding, 1)).collect();
    wait::until_true(|| metric(&server, "tollgate_request_memory_rejections_total") >= 30).unwrap();
    assert!(metric(&server, "tollgate_request_memory_bytes") < 2 * UNAUTHENTICATED_MEMORY_BYTES);

    let login = r#"{"user": "clerk", "password": "pencil and paper"}"#;
    assert_eq!(server.post("/api/v1/session", login).status, 200);
    let large = format!(r#"{{"sql": "SELECT 1"}}{padding}"#);
    assert_eq!(server.request(&admin(), "POST", "/api/v1/sql", &large).unwrap().status, 200);
}

#[test]
fn json_is_charged_for_its_expanded_size() {
    let server = small_node();
    let dense = format!("[{}0]", "[0],".repeat(500_000));
    let request = server.post("/mcp", &dense);
    let response = server.http_sql("SELECT repeat(chr(1), 1000000) FROM generate_series(1, 30)");

    for reply in [request, response] {
        assert!(reply.status >= 422 && reply.body.contains(OUT_OF_MEMORY), "{:.200}", reply.body);
    }

    wait_for_reserved(&server, |bytes| bytes < 1 << 20);
}

#[test]
fn an_unread_http_response_stays_charged() {
    let server = Server::start();
    let query = json!({ "sql": "SELECT repeat('x', 1000000) FROM generate_series(1, 30)" });
    let mut socket = send(&server, "/api/v1/sql", &query.to_string(), 0);
    socket.read_exact(&mut [0; 100]).unwrap();
    wait_for_reserved(&server, |bytes| (30_000_000..31_000_000).contains(&bytes));
    drop(socket);
    wait_for_reserved(&server, |bytes| bytes < 1 << 20);
}

#[test]
fn cursors_of_all_connections_share_the_pool() {
    let server = small_node();
    let mut clients = Vec::new();
    let declare = "DECLARE c CURSOR WITH HOLD FOR SELECT repeat('x', 1000000) FROM generate_series(1, 20)";
    let rejection = (0..10).find_map(|_| {
        clients.push(PostgresClient::connect(server.postgres));
        let reply = clients.last_mut().unwrap().query(declare);
        reply.starts_with('E').then_some(reply)
    });
    assert!(clients.len() > 1 && rejection.unwrap().contains(OUT_OF_MEMORY));
    assert_eq!(server.http_sql("DELETE FROM cards").status, 200);

    drop(clients);
    wait_for_reserved(&server, |bytes| bytes < 1 << 20);
}

#[test]
fn pipelined_volt_calls_cannot_buffer_unlimited_replies() {
    let server = small_node();
    let ddl = "CREATE TABLE blobs (id VARCHAR(8) NOT NULL PRIMARY KEY, body TEXT); \
               PARTITION TABLE blobs ON COLUMN id";
    for text in [ddl, "INSERT INTO blobs VALUES ('a', repeat('x', 1000000))"] {
        assert_eq!(server.http_sql(text).status, 200);
    }

    let mut socket = raw::log_in(&server);
    socket
        .write_all(&raw::framed(&raw::call("BLOBS.select", 1, &raw::string_parameter("a"))).repeat(500))
        .unwrap();
    wait::until_true(|| metric(&server, "tollgate_request_memory_rejections_total") > 300).unwrap();

    for _ in 0..500 {
        let (_, status, text) = raw::response(&raw::read_frame(&mut socket).unwrap().unwrap());
        assert!(status == 1 || text.contains(OUT_OF_MEMORY), "{text}");
    }

    wait_for_reserved(&server, |bytes| bytes < 1 << 20);
}

#[test]
fn unfinished_frames_are_charged_on_every_port() {
    let server = Server::start();
    let start = [&(4_u32 << 20).to_be_bytes()[..], &[0; 100_000]].concat();
    let mut volt = raw::log_in(&server);
    volt.write_all(&start).unwrap();
    wait_for_reserved(&server, |bytes| bytes >= 4 << 20);

    let mut kafka = KafkaClient::connect(&server);
    kafka.socket.write_all(&start).unwrap();
    wait_for_reserved(&server, |bytes| bytes >= 8 << 20);

    let mut postgres = PostgresClient::connect(server.postgres);
    postgres.send_bytes(&[b"Q", &start[..]].concat());
    wait_for_reserved(&server, |bytes| bytes >= 12 << 20);
    drop((volt, kafka, postgres));
    wait_for_reserved(&server, |bytes| bytes < 1 << 20);
}

fn client_with_topic(server: &Server) -> KafkaClient {
    let mut client = KafkaClient::connect(server);
    let topics = vec![CreatableTopic { name: "plain".into(), num_partitions: 1, ..Default::default() }];
    client.request(5, &Request::CreateTopics(CreateTopicsRequest { topics, ..Default::default() }));
    client
}

#[test]
fn a_produce_request_decompresses_to_a_bounded_size() {
    let server = Server::start();
    let bomb = Bytes::from(batch(&vec!["x".repeat(1 << 20); 8], Compression::Zstd, None));
    let request = produce_request(&vec![("plain", 0, bomb); 20]);
    let Response::Produce(response) = client_with_topic(&server).request(PRODUCE_VERSION, &request) else {
        panic!()
    };

    let errors =
        response.responses.iter().flat_map(|topic| &topic.partition_responses).map(|part| part.error);
    assert_eq!(
        Vec::from_iter(errors),
        [&[ErrorCode::None; 4][..], &[ErrorCode::MessageTooLarge; 16]].concat()
    );
}

#[test]
fn repeated_kafka_elements_do_not_multiply_the_response() {
    let server = Server::start();
    let mut client = client_with_topic(&server);
    let records = batch(&["x".repeat(900_000)], Compression::None, None);
    assert_eq!(client.produce("plain", 0, records.into()).error, ErrorCode::None);

    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }; 100];
    let topics = vec![FetchTopic { topic: "plain".into(), partitions, ..Default::default() }];
    let fetch = Request::Fetch(FetchRequest { max_bytes: 1 << 20, topics, ..Default::default() });
    let Response::Fetch(response) = client.request(11, &fetch) else { panic!() };
    let bytes = response.responses[0].partitions.iter().flat_map(|part| &part.records.0).map(Bytes::len);
    assert!((900_000..2 << 20).contains(&bytes.sum::<usize>()));

    let topics = Some(vec![MetadataRequestTopic { name: Some("plain".into()), ..Default::default() }; 1000]);
    let metadata = Request::Metadata(MetadataRequest { topics, ..Default::default() });
    let Response::Metadata(response) = client.request(9, &metadata) else { panic!() };
    assert_eq!(response.topics.len(), 1);
}

#[test]
fn queries_stop_when_their_client_leaves() {
    let server = Server::start();
    let tool = json!({ "name": "query", "arguments": { "sql": ENDLESS } });
    let requests = [
        ("/api/v1/sql", json!({ "sql": ENDLESS }).to_string()),
        ("/mcp", json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": tool }).to_string()),
        ("/api/1.0/", format!("Procedure=@AdHoc&Parameters=[\"{ENDLESS}\"]")),
    ];

    let message = |body: &str| [&(body.len() as u32 + 4).to_be_bytes(), body.as_bytes()].concat();
    let mut postgres = TcpStream::connect(server.postgres).unwrap();
    let query = [message("\0\x03\0\0user\0u\0\0"), b"Q".to_vec(), message(&format!("{ENDLESS}\0"))];
    postgres.write_all(&query.concat()).unwrap();

    for mut socket in
        [postgres].into_iter().chain(requests.iter().map(|(path, body)| send(&server, path, body, 0)))
    {
        socket.shutdown(Shutdown::Write).unwrap();
        let mut response = Vec::new();
        socket.read_to_end(&mut response).unwrap();
        let response = String::from_utf8_lossy(&response);
        assert!(response.contains("the client requested it or disconnected"), "{response}");
    }
}
