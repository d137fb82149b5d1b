//! Revocation applies to open connections and to requests in flight.

use super::*;
use crate::support::kafka_client;
use base64::{Engine, engine::general_purpose::STANDARD};
use tollgate_protocol::kafka::messages::ApiKey;

/// A query that returns about 40 MB, which is more than socket buffers hold.
const LARGE: &str = "SELECT REPEAT('x', 20000) FROM generate_series(1, 2000)";

fn start(grants: &[&str]) -> Server {
    let server = Server::with(&secured());
    add_user_with(&server, "sam", grants);
    server
}

fn grant(server: &Server, grants: &[&str]) {
    administer(server, "POST", "/api/v1/roles/sam", &json!({ "grants": grants }));
}

/// Sends the headers of a request and waits until the server asks for its body.
fn begin_post(server: &Server, path: &str, body: &str) -> TcpStream {
    let mut socket = TcpStream::connect(server.http).unwrap();
    let login = STANDARD.encode(format!("sam:{PASSWORD}"));
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {login}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\nExpect: 100-continue\r\n\r\n"
    );

    socket.write_all(head.as_bytes()).unwrap();
    expect(&mut socket, "HTTP/1.1 100 Continue\r\n\r\n");
    socket
}

#[track_caller]
fn expect(socket: &mut TcpStream, text: &str) {
    let mut bytes = vec![0; text.len()];
    socket.read_exact(&mut bytes).unwrap();
    assert_eq!(String::from_utf8_lossy(&bytes), text);
}

#[test]
fn connections_do_not_inherit_recreated_user() {
    let server = start(&["SQLREAD"]);
    let mut volt = volt(&server, "sam");
    let mut postgres = postgres(&server, "sam");
    let mut kafka = kafka(&server, "sam");
    administer(&server, "DELETE", "/api/v1/users/sam", &json!({}));
    add_user(&server, "sam", &["admin"]);
    assert!(ad_hoc::response(&mut volt, "SELECT 1").status_text.contains("removed"));
    assert!(postgres.query("SELECT 1").starts_with("E 28000"));
    assert!(kafka.try_request(11, &fetch_request("FRAUD")).is_err());
}

#[test]
fn revocation_ends_long_poll_and_queued_requests() {
    let server = start(&["STREAMREAD"]);
    let mut client = kafka(&server, "sam");
    let Request::Fetch(fetch) = fetch_request("FRAUD") else { unreachable!() };
    let poll = Request::Fetch(FetchRequest { min_bytes: 1, max_wait_ms: i32::MAX, ..fetch });
    let requests = [fetch_request("FRAUD"), poll, fetch_request("FRAUD")];
    client.socket.write_all(&requests.map(|request| kafka_client::frame(11, &request)).concat()).unwrap();

    let mut next = || match client.receive(ApiKey::Fetch, 11).unwrap() {
        Response::Fetch(response) => response.responses[0].partitions[0].error,
        other => panic!("{other:?}"),
    };
    assert_eq!(next(), ErrorCode::None);

    grant(&server, &[]);
    assert_eq!([next(), next()], [ErrorCode::TopicAuthorizationFailed; 2]);
}

#[test]
fn revocation_ends_cursors_and_queries_but_grant_does_not() {
    let server = start(&["SQLREAD", "PERSONAL"]);
    let mut reader = postgres(&server, "sam");
    let mut runner = postgres(&server, "sam");
    let mut admin = postgres(&server, "admin");

    reader.query("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM generate_series(1, 9)");
    grant(&server, &["SQLREAD", "PERSONAL", "MONITOR"]);
    assert!(reader.query("FETCH 1 FROM c").contains("D 1"));

    runner.send("Q", "SELECT COUNT(*) FROM generate_series(1, 9000000000000000000)\0");
    let active = "SELECT COUNT(*) FROM pg_stat_activity WHERE state = 'active'";
    wait::until_true(|| admin.query(active).contains("D 2")).expect("the query runs");
    grant(&server, &["SQLREAD", "MONITOR"]);
    assert!(runner.replies()[0].starts_with("E 42501"));
    assert!(reader.query("FETCH 1 FROM c").starts_with("E 42501"));
    assert!(reader.query("SELECT 7").contains("D 7"));
}

#[test]
fn request_completed_after_revocation_is_denied() {
    let server = start(&["REVIEW"]);
    let body = r#"{"put": [{"entry": "7"}]}"#;
    let mut socket = begin_post(&server, "/api/v1/lists/blocked", body);
    grant(&server, &[]);
    socket.write_all(body.as_bytes()).unwrap();
    expect(&mut socket, "HTTP/1.1 403");
}

#[test]
fn revocation_aborts_a_download() {
    let server = start(&["SQLREAD"]);
    let body = json!({ "sql": LARGE }).to_string();
    let mut socket = begin_post(&server, "/api/v1/sql", &body);
    socket.write_all(body.as_bytes()).unwrap();
    expect(&mut socket, "HTTP/1.1 200");
    grant(&server, &[]);
    assert!(socket.read_to_end(&mut Vec::new()).unwrap() < 40_000_000);
    assert_recorded(&server, "refusal|sam|http 127.0.0.1|continue a request after a revocation");
}
