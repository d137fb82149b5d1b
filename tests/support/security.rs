//! Servers that require authentication, and helpers for managing users and reading the audit log.

use super::{Server, Settings, certificates::Authority, http::Reply, wait};
use serde_json::{Value as Json, json};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    process::Output,
};
use tollgate_client::Credentials;

/// The password of every test user.
pub(crate) const PASSWORD: &str = "correct horse battery";

pub(crate) const ADMIN: &str = "[[users]]\nname = 'admin'\npassword = 'correct horse battery'\nroles = ['admin']\n\
                     [kafka]\nplain_without_tls = true\n";

pub(crate) const GROUPS: &str = "[security]\ngroups = { risk = ['analyst'] }\n";

pub(crate) fn user(name: &str) -> Credentials {
    Credentials { user: name.to_string(), password: PASSWORD.to_string(), ..Credentials::default() }
}

/// Returns settings with an administrator. There is one partition, so it holds every stream row.
pub(crate) fn secured() -> Settings {
    Settings { partitions: 1, sections: ADMIN, credentials: user("admin"), ..Settings::default() }
}

pub(crate) fn start_with_tls(authority: &Authority, tls_keys: &str) -> Server {
    let certificate = tls_keys.contains("required").then(|| authority.issue("anybody"));
    let credentials = Credentials { ca_file: Some(authority.file()), certificate, ..user("admin") };
    Server::with(&Settings {
        dynamic_sections: format!("{}{tls_keys}", authority.section()),
        credentials,
        ..secured()
    })
}

/// Sends a request as the administrator and asserts that it succeeds.
pub(crate) fn administer(server: &Server, method: &str, path: &str, body: &Json) -> Json {
    let reply = server.request(&server.credentials, method, path, &body.to_string()).unwrap();
    assert!(reply.status < 300, "{path}: {}", reply.body);
    reply.json()
}

/// Posts to a path under `/api/v1/` as the administrator, and asserts that the request succeeds.
pub(crate) fn post_as_admin(server: &Server, path: &str, body: Json) -> Json {
    administer(server, "POST", &format!("/api/v1/{path}"), &body)
}

pub(crate) fn add_user(server: &Server, name: &str, roles: &[&str]) {
    administer(
        server,
        "POST",
        &format!("/api/v1/users/{name}"),
        &json!({ "password": PASSWORD, "roles": roles }),
    );
}

/// Creates a user and a role of the same name with the given grants.
pub(crate) fn add_user_with(server: &Server, name: &str, grants: &[&str]) {
    administer(server, "POST", &format!("/api/v1/roles/{name}"), &json!({ "grants": grants }));
    add_user(server, name, &[name]);
}

/// Returns the audit log as `kind|user|origin|subject` lines.
pub(crate) fn audit_log(server: &Server) -> Vec<String> {
    let response = administer(server, "GET", "/api/v1/audit?limit=1000", &json!({}));
    let line = |row: &Json| {
        ["kind", "user_name", "origin", "subject"].map(|name| row[name].as_str().unwrap()).join("|")
    };
    response["rows"].as_array().unwrap().iter().map(line).collect()
}

/// Waits for an audit log line with the given prefix.
#[track_caller]
pub(crate) fn assert_recorded(server: &Server, prefix: &str) {
    let found = wait::until_true(|| audit_log(server).iter().any(|line| line.starts_with(prefix)));
    assert!(found.is_some(), "no {prefix} in {:#?}", audit_log(server));
}

/// Asserts a command's outcome and returns its output.
#[track_caller]
pub(crate) fn printed(output: &Output, succeeds: bool) -> String {
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), succeeds, "{text}");
    text
}

/// An HTTP response with its headers.
pub(crate) struct Exchange {
    pub(crate) head: String,
    pub(crate) reply: Reply,
}

impl Exchange {
    /// Sends a request from the address `127.0.0.<host>`. `line` holds the method and path.
    pub(crate) fn send(server: &Server, host: u8, line: &str, headers: &[&str], body: &str) -> Exchange {
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::new(127, 0, 0, host), 0)).into()).unwrap();
        socket.connect(&server.http.into()).unwrap();

        let mut stream = TcpStream::from(socket);
        let mut text = String::new();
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

    pub(crate) fn header(&self, prefix: &str) -> &str {
        let found = self.head.lines().find_map(|line| line.strip_prefix(prefix));
        found.unwrap_or_else(|| panic!("no {prefix} in {}\n{}", self.head, self.reply.body))
    }

    /// Returns the `Cookie` request header for a cookie that this response sets.
    pub(crate) fn cookie(&self, name: &str) -> String {
        let value = self.header(&format!("set-cookie: {name}=")).split(';').next().unwrap();
        format!("Cookie: {name}={value}")
    }
}

/// Returns the status of a request that requires the MONITOR permission.
pub(crate) fn status_with(server: &Server, host: u8, headers: &[&str]) -> u16 {
    Exchange::send(server, host, "GET /api/v1/exports", headers, "").reply.status
}
