//! HTTP connection handling: pipelining, size limits, incomplete requests and the connection limit.

use super::{Client, Server};
use std::{io::Read, net::Shutdown};
use tollgate_config::limits;

const JSON: &str = "Content-Type: application/json\r\n";

#[test]
fn keep_alive_and_pipelining() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let mut client = server.connect();
    let request = b"GET /api/v1/health HTTP/1.1\r\nHost: localhost\r\n\r\n";
    client.write(
        &[&request[..], &request[..], b"POST /api/v1/nothing HTTP/1.1\r\nHost: localhost\r\n\r\n"].concat(),
    );
    assert_eq!([client.read().status, client.read().status, client.read().status], [200, 200, 404]);
    assert_eq!(client.send("GET", "/api/v1/health", &[], b"").status, 200);
}

#[test]
fn body_limit_applies_with_and_without_content_length() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let announced = format!(
        "POST /api/v1/procedures/Pay HTTP/1.1\r\nHost: localhost\r\n{JSON}Content-Length: {}\r\n\r\n",
        limits::HTTP_BODY_BYTES_MAX + 1
    );
    let mut client = server.connect();
    client.write(announced.as_bytes());
    assert_eq!(client.read().error().0, 413);

    let mut client = server.connect();
    let chunked = "Transfer-Encoding: chunked\r\n\r\n";
    client.write(
        format!("POST /api/v1/procedures/Pay HTTP/1.1\r\nHost: localhost\r\n{JSON}{chunked}").as_bytes(),
    );
    let chunk = [b"100000\r\n", &vec![b' '; 1 << 20][..], b"\r\n"].concat();
    client.write(&chunk);
    client.write(&chunk);
    client.write(b"1\r\n");
    client.write(b" ");
    assert_eq!(client.read().error().0, 413);

    // A client that sends the whole body before reading also gets the response.
    let mut client = server.connect();
    let too_many = (limits::HTTP_BODY_BYTES_MAX + 1).to_string();
    client.write(announced.replace(&too_many, &(12 << 20).to_string()).as_bytes());
    let part = vec![b' '; 1 << 20];
    for _ in 0..12 {
        client.write(&part);
    }
    assert_eq!(client.read().error().0, 413);
}

#[test]
fn invalid_http_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let mut client = server.connect();
    client.write(b"\0\0\0\x20SSH-2.0 what is this\r\n\r\n");
    assert_eq!(client.read().status, 400);

    let long = format!("GET / HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(2 * limits::HTTP_HEAD_BYTES_MAX));
    let mut client = server.connect();
    client.write(long.as_bytes());
    assert_eq!(client.read().status, 431);
    assert_eq!(server.get("/api/v1/health").status, 200);
}

#[test]
fn half_closed_client_receives_response() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    let mut client = server.connect();
    client.write(b"GET /api/v1/health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    client.stream.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.read().status, 200);
    assert_eq!(
        client.stream.read(&mut [0]).unwrap(),
        0,
        "the server closes the connection after the response"
    );

    server.call("ACCOUNTS.insert", r#"[1, "Ada", 10]"#);
    // This call waits for the WAL, so the server sees the EOF long before the response is ready.
    let mut client = server.connect();
    let body = r#"{"parameters":[1,3]}"#;
    let head = format!(
        "POST /api/v1/procedures/Pay HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );

    client.write(&[head.as_bytes(), body.as_bytes()].concat());
    client.stream.get_ref().shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.read().status, 200);
}

/// Opens a connection with a pending call whose body has not been sent.
fn start_pending_call(server: &Server) -> Client {
    let head = format!(
        "POST /api/v1/procedures/Pay HTTP/1.1\r\nHost: localhost\r\n{JSON}Content-Length: 20\r\n\
         Expect: 100-continue\r\n\r\n"
    );

    // The harness's own connection may still be counted.
    loop {
        let mut client = server.connect();
        client.write(head.as_bytes());
        if client.read().status == 100 {
            return client;
        }
    }
}

#[test]
fn health_and_metrics_are_served_at_connection_limit() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with(directory.path(), |config| config.limits.connections = 1);
    let mut caller = start_pending_call(&server);
    let rejected = server.get("/openapi.json");
    assert_eq!((rejected.error().0, rejected.header("connection")), (503, Some("close")));

    let metrics = server.get("/metrics");
    assert_eq!((metrics.status, metrics.header("connection")), (200, Some("close")));
    assert_eq!(server.get("/api/v1/health").status, 200);

    caller.write(br#"{"parameters":[9,1]}"#);
    assert_eq!(caller.read().error().0, 409, "the active connection was not evicted");
}

#[test]
fn incomplete_requests_do_not_block_new_clients() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::with(directory.path(), |config| config.limits.connections = 4);
    let mut silent: Vec<Client> = (0..40)
        .map(|_| {
            let mut client = server.connect();
            client.write(b"GET /api/v1/health HTTP/1.1\r\nHost: localhost\r\nX: ");
            client
        })
        .collect();
    assert_eq!(server.get("/openapi.json").status, 200, "regular endpoints stay available");

    let result = silent[0].stream.read(&mut [0]);
    assert!(result.is_err() || result.is_ok_and(|read| read == 0), "the oldest connection is evicted");

    let evictions = "tollgate_connections_refused_total{protocol=\"http\",reason=\"gave_way\"}";
    assert!(super::prometheus::read(&server.get("/metrics").body)[evictions] >= 36.0);
}
