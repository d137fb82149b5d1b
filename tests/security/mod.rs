//! Who comes in and what he may do, on every port of real servers. docs/SECURITY.md names these tests beside
//! what they prove.

mod audit;
mod cluster;
mod logins;
mod masks;
mod permissions;
mod postgres;
mod revocation;
mod roles;
mod sign_on;
mod tls;

use crate::support::{
    Server, Settings, http::Reply, kafka_client::KafkaClient, postgres_client::PostgresClient, wait,
};
use serde_json::{Value as Json, json};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    process::{Output, Stdio},
};
use tollgate::{
    tools::client::{Answer, Connection, Credentials},
    wire::kafka::protocol::{
        ErrorCode, Request, Response,
        fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
        field::Secret,
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::SaslHandshakeRequest,
    },
};
use tollgate_schema::value::Value;

/// Everybody has it.
const PASSWORD: &str = "correct horse battery";

const ADMIN: &str = "[[users]]\nname = 'admin'\npassword = 'correct horse battery'\nroles = ['admin']\n\
                     [kafka]\nplain_without_tls = true\n";

fn user(name: &str) -> Credentials {
    Credentials { user: name.to_string(), password: PASSWORD.to_string(), ..Credentials::default() }
}

/// One partition, so that every row of a stream is in the first.
pub(crate) fn secured() -> Settings {
    Settings { partitions: 1, more: ADMIN, credentials: user("admin"), ..Settings::default() }
}

/// A request that has to succeed, as the server's own user.
fn administer(server: &Server, method: &str, path: &str, body: &Json) -> Json {
    let reply = server.request(&server.credentials, method, path, &body.to_string()).unwrap();
    assert!(reply.status < 300, "{path}: {}", reply.body);
    reply.json()
}

fn add_user(server: &Server, name: &str, roles: &[&str]) {
    administer(
        server,
        "POST",
        &format!("/api/v1/users/{name}"),
        &json!({ "password": PASSWORD, "roles": roles }),
    );
}

/// A user with a role of his own name.
fn add_user_with(server: &Server, name: &str, grants: &[&str]) {
    administer(server, "POST", &format!("/api/v1/roles/{name}"), &json!({ "grants": grants }));
    add_user(server, name, &[name]);
}

fn sql(connection: &mut Connection, text: &str) -> Answer {
    connection.call("@AdHoc", &[Value::Varchar(text.to_string())]).unwrap()
}

fn run_sql(server: &Server, text: &str) {
    let answer = sql(&mut server.connect(), text);
    assert!(answer.is_success(), "{text}: {}", answer.status_text);
}

fn volt(server: &Server, name: &str) -> Connection {
    Connection::open_as(&server.volt.into(), &user(name)).unwrap()
}

fn postgres(server: &Server, name: &str) -> PostgresClient {
    PostgresClient::log_in(server.postgres, name, PASSWORD).unwrap()
}

fn kafka_login(server: &Server, name: &str, password: &str) -> Result<KafkaClient, String> {
    let mut client = KafkaClient::connect(server);
    client.ask(1, &Request::SaslHandshake(SaslHandshakeRequest { mechanism: "PLAIN".to_string() }));
    let request = SaslAuthenticateRequest { auth_bytes: Secret(format!("\0{name}\0{password}").into()) };
    match client.ask(2, &Request::SaslAuthenticate(request)) {
        Response::SaslAuthenticate(answer) if answer.error == ErrorCode::None => Ok(client),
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
    let Response::Fetch(mut answer) = client.ask(11, &fetch_request(topic)) else { panic!("another answer") };
    answer.responses.remove(0).partitions.remove(0)
}

/// The audit trail, a line for each row: kind, user, origin and subject.
fn trail(server: &Server) -> Vec<String> {
    let answer = administer(server, "GET", "/api/v1/audit?limit=1000", &json!({}));
    let line = |row: &Json| {
        ["kind", "user_name", "origin", "subject"].map(|name| row[name].as_str().unwrap()).join("|")
    };
    answer["rows"].as_array().unwrap().iter().map(line).collect()
}

/// Waits for a row that begins so.
#[track_caller]
fn assert_recorded(server: &Server, beginning: &str) {
    let found = wait::until(|| trail(server).iter().any(|line| line.starts_with(beginning)).then_some(()));
    assert!(found.is_some(), "no {beginning} in {:#?}", trail(server));
}

/// Runs the command line against a server, with that input.
fn command(server: &Server, arguments: &[&str], input: &str) -> Output {
    let mut command = server.command(arguments);
    command.args(["--http", &server.http.to_string()]);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A command that needs no input may have ended.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

/// What a command printed that has to succeed, or to fail.
#[track_caller]
fn printed(output: &Output, succeeds: bool) -> String {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), succeeds, "{text}");
    text
}

/// An answer with its head.
struct Exchange {
    head: String,
    reply: Reply,
}

impl Exchange {
    /// `line`: method and path. `host`: the last number of the address of this machine that it comes from.
    fn make(server: &Server, host: u8, line: &str, headers: &[&str], body: &str) -> Exchange {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::new(127, 0, 0, host), 0)).into()).unwrap();
        socket.connect(&server.http.into()).unwrap();
        let (mut stream, mut text) = (TcpStream::from(socket), String::new());
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.0\r\n{headers}Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        Exchange {
            head: head.to_string(),
            reply: Reply { status: head[9..12].parse().unwrap(), body: body.to_string() },
        }
    }

    fn header(&self, beginning: &str) -> &str {
        let found = self.head.lines().find_map(|line| line.strip_prefix(beginning));
        found.unwrap_or_else(|| panic!("no {beginning} in {}\n{}", self.head, self.reply.body))
    }

    /// The header that sends back a cookie which it sets.
    fn cookie(&self, name: &str) -> String {
        let value = self.header(&format!("set-cookie: {name}=")).split(';').next().unwrap();
        format!("Cookie: {name}={value}")
    }
}

/// Logs a browser in, and returns its header `Cookie`.
fn begin_session(server: &Server, name: &str) -> String {
    let body = json!({ "user": name, "password": PASSWORD }).to_string();
    Exchange::make(server, 1, "POST /api/v1/session", &[], &body).cookie("tollgate_session")
}

/// The status of a request that takes MONITOR.
fn status_with(server: &Server, host: u8, headers: &[&str]) -> u16 {
    Exchange::make(server, host, "GET /api/v1/exports", headers, "").reply.status
}
