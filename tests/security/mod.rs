//! Authentication and authorization on every port, tested against server processes.
//! docs/operations/pci-dss.md cites these tests as evidence for its guarantees.

mod api_keys;
mod audit;
mod cluster;
mod copies;
mod logins;
mod masks;
mod permissions;
mod postgres;
mod revocation;
mod roles;
mod sign_on;
mod tls;
mod token_keys;

use crate::support::{
    Server, Settings, ad_hoc, kafka_client::KafkaClient, postgres_client::PostgresClient, security::*, wait,
};
use serde_json::{Value as Json, json};
use std::{
    io::{Read, Write},
    net::TcpStream,
    process::{Output, Stdio},
};
use tollgate_client::{Connection, Credentials};
use tollgate_protocol::kafka::messages::{
    ErrorCode, Request, Response,
    fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
    field::Secret,
    sasl_authenticate::SaslAuthenticateRequest,
    sasl_handshake::SaslHandshakeRequest,
};
use tollgate_schema::value::Value;

fn run_sql(server: &Server, text: &str) {
    ad_hoc::rows(&mut server.connect(), text);
}

fn volt(server: &Server, name: &str) -> Connection {
    Connection::open_as(&server.volt.into(), &user(name)).unwrap()
}

fn postgres(server: &Server, name: &str) -> PostgresClient {
    PostgresClient::log_in(server.postgres, name, PASSWORD).unwrap()
}

fn kafka_login(server: &Server, name: &str, password: &str) -> Result<KafkaClient, String> {
    let mut client = KafkaClient::connect(server);
    client.request(1, &Request::SaslHandshake(SaslHandshakeRequest { mechanism: "PLAIN".to_string() }));
    let request = SaslAuthenticateRequest { auth_bytes: Secret(format!("\0{name}\0{password}").into()) };
    match client.request(2, &Request::SaslAuthenticate(request)) {
        Response::SaslAuthenticate(response) if response.error == ErrorCode::None => Ok(client),
        other => Err(format!("{other:?}")),
    }
}

fn kafka(server: &Server, name: &str) -> KafkaClient {
    kafka_login(server, name, PASSWORD).unwrap()
}

fn fetch_request(topic: &str) -> Request {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic = FetchTopic { topic: topic.to_string(), partitions: vec![partition], ..FetchTopic::default() };
    Request::Fetch(FetchRequest { topics: vec![topic], max_bytes: 1 << 20, ..FetchRequest::default() })
}

fn fetch(client: &mut KafkaClient, topic: &str) -> PartitionData {
    let Response::Fetch(mut response) = client.request(11, &fetch_request(topic)) else {
        panic!("unexpected response type")
    };
    response.responses.remove(0).partitions.remove(0)
}

/// Runs a CLI command against a server, with `input` on standard input.
fn command(server: &Server, arguments: &[&str], input: &str) -> Output {
    let mut command = server.command(arguments);
    command.args(["--url", &server.http.to_string()]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    // A command that reads no input may have exited already.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

/// Starts a browser session and returns its `Cookie` header.
fn begin_session(server: &Server, name: &str) -> String {
    let body = json!({ "user": name, "password": PASSWORD }).to_string();
    Exchange::send(server, 1, "POST /api/v1/session", &[], &body).cookie("tollgate_session")
}
