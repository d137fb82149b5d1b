//! Slow, idle and half-closed connections, and connection floods.

use super::{raw, resident_bytes, under_attack};
use crate::support::{Server, files, http, wait};
use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpStream},
    time::Duration,
};
use tollgate_schema::value::Value;

/// Returns the number of connections that the server reports.
fn connections(server: &Server) -> usize {
    let mut connection = server.connect();
    let arguments = [Value::Varchar("LIVECLIENTS".to_string()), Value::TinyInt(0)];
    let response = connection.call("@Statistics", &arguments).unwrap();
    assert!(response.is_success(), "{}", response.status_text);
    response.into_first_table().rows.len()
}

/// Waits until the server has released the attacker's connections.
fn wait_for_connection_cleanup(server: &Server) {
    let remain = wait::until_true(|| connections(server) <= 3);
    assert!(remain.is_some(), "{} connections are left", connections(server));
}

#[test]
fn thousand_idle_connections_stay_usable() {
    files::allow_open(4096);
    under_attack(|server| {
        let mut idle: Vec<TcpStream> = (0..1000).map(|_| raw::log_in(server)).collect();
        assert!(connections(server) >= 1000);

        // The idle connections still work.
        for socket in idle.iter_mut().step_by(97) {
            socket.write_all(&raw::framed(&raw::call("@Ping", 5, &[0, 0]))).unwrap();
            assert!(raw::read_frame(socket).unwrap().is_some());
        }

        drop(idle);
        wait_for_connection_cleanup(server);
    });
}

/// Sends 100 Volt logins and 100 HTTP request headers one byte at a time, without ever completing them.
#[test]
fn incomplete_logins_time_out() {
    under_attack(|server| {
        let mut callers: Vec<TcpStream> = (0..100).map(|_| raw::connect(server)).collect();
        let mut readers: Vec<TcpStream> = (0..100).map(|_| http_socket(server)).collect();
        let login = raw::framed(&raw::login());
        for (byte, letter) in login[..20].iter().zip(b"GET / HTTP/1.1\r\nHost") {
            for socket in &mut callers {
                socket.write_all(&[*byte]).unwrap();
            }

            for socket in &mut readers {
                socket.write_all(&[*letter]).unwrap();
            }
            wait::pause(Duration::from_millis(20));
        }

        // Complete logins are not delayed.
        raw::log_in(server);
        for socket in &mut callers {
            assert!(raw::is_closed_by_server(socket), "a login times out after ten seconds");
        }

        for socket in &mut readers {
            assert_eq!(socket.read(&mut [0]).unwrap(), 0, "HTTP request headers time out");
        }
    });
}

#[test]
fn slowly_sent_calls_succeed() {
    under_attack(|server| {
        let mut callers: Vec<TcpStream> = (0..100).map(|_| raw::log_in(server)).collect();
        let call =
            raw::framed(&raw::call("@AdHoc", 1, &raw::string_parameter("SELECT COUNT(*) FROM stations")));
        for byte in &call[..call.len() - 1] {
            for socket in &mut callers {
                socket.write_all(&[*byte]).unwrap();
            }
        }

        // Each call gets a response as soon as its last byte arrives.
        for socket in &mut callers {
            socket.write_all(&call[call.len() - 1..]).unwrap();
            assert!(raw::read_frame(socket).unwrap().is_some());
        }
    });
}

#[test]
fn half_closed_connections() {
    under_attack(|server| {
        let ping = raw::framed(&raw::call("@Ping", 3, &[0, 0]));
        for round in 0..200 {
            let mut socket = raw::log_in(server);
            // Close half of the connections in the middle of a call, and the rest after a complete call.
            socket.write_all(if round % 2 == 0 { &ping[..7] } else { &ping }).unwrap();
            socket.shutdown(Shutdown::Write).unwrap();
            assert!(raw::is_closed_by_server(&mut socket), "the server closes a half-closed connection");
        }
        wait_for_connection_cleanup(server);
    });
}

#[test]
fn query_is_canceled_on_disconnect() {
    let server = Server::start();
    let endless = "SELECT COUNT(*) FROM generate_series(1, 99999) a, generate_series(1, 99999) b";
    let mut socket = raw::log_in(&server);
    let mut response = Vec::new();
    socket.write_all(&raw::framed(&raw::call("@AdHoc", 1, &raw::string_parameter(endless)))).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    socket.read_to_end(&mut response).unwrap();

    let response = String::from_utf8_lossy(&response);
    assert!(response.contains("the client requested it or disconnected"), "{response}");
}

/// Clients send calls without reading the responses. The server stops reading, so its memory stays bounded.
#[test]
fn clients_that_never_read_get_backpressure() {
    under_attack(|server| {
        let before = resident_bytes(server);
        let call =
            raw::framed(&raw::call("@SystemCatalog", 1, &raw::string_parameter("COLUMNS"))).repeat(100);
        let callers: Vec<TcpStream> = (0..8)
            .map(|_| {
                let mut socket = raw::log_in(server);
                socket.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
                let stuck = (0..10_000).find_map(|_| socket.write_all(&call).err());
                let stuck = stuck.expect("the server stops reading a caller that does not read");
                let kind = stuck.kind();
                assert!(matches!(kind, io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut), "{stuck}");
                socket
            })
            .collect();

        let grown = resident_bytes(server).saturating_sub(before);
        assert!(grown < 1 << 30, "{} MiB for callers that do not read", grown >> 20);

        drop(callers);
        wait_for_connection_cleanup(server);
    });
}

#[test]
fn connection_churn_leaks_no_connections() {
    under_attack(|server| {
        for round in 0..1000 {
            let mut socket = raw::connect(server);
            if round % 2 == 0 {
                let _ = socket.write_all(&raw::framed(&raw::login())[..round % 50]);
            }
        }
        wait_for_connection_cleanup(server);
    });
}

/// At the connection limit, the server evicts a connection that has never made a call and keeps the active
/// ones. Operators can still connect from the local machine.
#[test]
fn connection_limit_evicts_idle_connections() {
    const OPERATORS: usize = 16;

    let sections = "[limits]\nconnections = 20\n";
    let server = Server::with(&crate::support::Settings { sections, ..Default::default() });
    let ping = raw::framed(&raw::call("@Ping", 5, &[0, 0]));
    let ping_all = |sockets: &mut [TcpStream]| {
        for socket in sockets {
            socket.write_all(&ping).unwrap();
            assert!(raw::read_frame(socket).unwrap().is_some(), "an active connection stays open");
        }
    };

    let mut callers: Vec<TcpStream> = (0..20).map(|_| raw::log_in(&server)).collect();
    ping_all(&mut callers[1..]);
    callers.push(raw::log_in(&server));
    assert!(raw::is_closed_by_server(&mut callers[0]), "the unused connection is evicted");

    ping_all(&mut callers[1..]);
    let mut operators: Vec<TcpStream> = (0..OPERATORS).map(|_| raw::log_in(&server)).collect();
    ping_all(&mut operators);
    operators.push(raw::log_in(&server));
    assert!(raw::is_closed_by_server(&mut operators[0]), "the longest-idle operator connection is evicted");

    ping_all(&mut callers[1..]);
    ping_all(&mut operators[1..]);
}

fn http_socket(server: &Server) -> TcpStream {
    let socket = TcpStream::connect(server.http).expect("the server listens");
    socket.set_read_timeout(Some(wait::TIMEOUT)).expect("the timeout is nonzero");
    socket
}

#[test]
fn malformed_http_requests_are_rejected() {
    under_attack(|server| {
        let slow: Vec<TcpStream> = (0..50)
            .map(|_| {
                let mut socket = http_socket(server);
                socket
                    .write_all(b"POST /api/v1/procedures/ValidateEntry HTTP/1.1\r\nHost: x\r\nContent-Le")
                    .unwrap();
                socket
            })
            .collect();

        for bytes in [&b"\0\x01\x02\x03\xff\xfe\r\n\r\n"[..], b"GET / HTTP/9.9\r\n\r\n", &[b'a'; 100_000]] {
            let mut socket = http_socket(server);
            // The server may disconnect before it has read everything.
            let _ = socket.write_all(bytes);
            let _ = socket.shutdown(Shutdown::Write);
            let mut response = Vec::new();
            let _ = socket.read_to_end(&mut response);
            assert!(!response.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response));
        }

        let json = "application/json";
        let deep = format!("{{\"parameters\": {}{}}}", "[".repeat(100_000), "]".repeat(100_000));
        let path = "/api/v1/procedures/ValidateEntry";
        for body in ["", "{", "[]", "{\"parameters\": 7}", "{\"parameters\": [1, 2]}", &deep] {
            let status = http::post(server.http, path, json, body).unwrap().status;
            assert!((400..500).contains(&status), "{status} for {}", &body[..body.len().min(100)]);
        }

        let huge = format!("{{\"parameters\": [\"{}\"]}}", "x".repeat(3 << 20));
        // The server may disconnect before it has read the whole oversized body.
        if let Ok(reply) = http::post(server.http, path, json, &huge) {
            assert_eq!(reply.status, 413, "{}", reply.body);
        }

        drop(slow);
    });
}
