//! Malformed Volt frames, and frames with incorrect lengths.

use super::{raw, resident_bytes, under_attack};
use crate::support::Server;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::{io::Write as _, net::TcpStream};

const GRACEFUL_FAILURE: i8 = -2;
const UNEXPECTED_FAILURE: i8 = -3;

#[test]
fn invalid_frame_lengths_close_connection() {
    under_attack(|server| {
        for length in [0, -1, i32::MIN, (50 << 20) + 1, i32::MAX] {
            for logged_in in [false, true] {
                let mut socket = if logged_in { raw::log_in(server) } else { raw::connect(server) };
                socket.write_all(&length.to_be_bytes()).unwrap();
                assert!(raw::is_closed_by_server(&mut socket), "length {length}, logged in: {logged_in}");
            }
        }
    });
}

#[test]
fn malformed_logins_are_rejected() {
    let good = raw::login();
    let mut digest_too_short = good.clone();
    digest_too_short.pop();

    let mut text_too_long = good.clone();
    text_too_long[2..6].copy_from_slice(&i32::MAX.to_be_bytes());

    let mut text_of_negative_length = good.clone();
    text_of_negative_length[2..6].copy_from_slice(&(-2_i32).to_be_bytes());

    let mut other_service = good.clone();
    other_service[6..14].copy_from_slice(b"exporter");

    let bodies = [
        digest_too_short,
        text_too_long,
        text_of_negative_length,
        other_service,
        vec![7],
        vec![1],
        b"GET / HT".to_vec(),
    ];

    under_attack(|server| {
        for body in &bodies {
            let mut socket = raw::connect(server);
            socket.write_all(&raw::framed(body)).unwrap();

            // The server either sends nothing or a two-byte rejection: a version and a nonzero code.
            if let Some(reply) = raw::read_frame(&mut socket).unwrap() {
                assert!(reply.len() == 2 && reply[1] != 0, "{body:?}: {reply:?}");
            }

            assert!(raw::is_closed_by_server(&mut socket), "{body:?}");
        }
    });
}

#[test]
fn malformed_calls_get_error_or_disconnect() {
    // The handle (77) is readable in each call, so the server must respond. Otherwise the client would wait
    // for minutes.
    let bodies = [
        raw::call("ValidateEntry", 77, &[]),
        raw::call("ValidateEntry", 77, &[0x7f, 0xff]),
        raw::call("ValidateEntry", 77, &[0, 1, 5, 0, 0]),
        raw::call("ValidateEntry", 77, &[0, 1, 99, 0, 0, 0, 0]),
        raw::call("ValidateEntry", 77, &[0, 1, 9, 0x7f, 0xff, 0xff, 0xff]),
        // An array without a length, which is how VoltDB's Python client encodes an empty array.
        raw::call("ValidateEntry", 77, &[0, 2, 0x9d, 5, 5, 0, 0, 0, 1]),
        raw::call("ValidateEntry", 77, &[0, 1, 9, 0, 0, 0, 1, 0xff]),
        raw::call("ValidateEntry", 77, &[0, 0, 0, 0, 0, 0]),
        raw::call("@AdHoc", 77, &[0, 1, 21, 0x7f, 0xff, 0xff, 0xff]),
        raw::call(&"x".repeat(1 << 20), 77, &[0, 0]),
    ];

    under_attack(|server| {
        for body in &bodies {
            let mut socket = raw::log_in(server);
            socket.write_all(&raw::framed(body)).unwrap();
            let reply = raw::read_frame(&mut socket).unwrap().expect("a response");
            let (handle, status, text) = raw::response(&reply);
            assert_eq!(handle, 77, "{text}");
            assert!([GRACEFUL_FAILURE, UNEXPECTED_FAILURE].contains(&status), "{status}: {text}");
            assert!(!text.is_empty());

            // The connection is still usable.
            socket.write_all(&raw::framed(&raw::call("@Ping", 78, &[0, 0]))).unwrap();
            let reply = raw::read_frame(&mut socket).unwrap().expect("a response");
            assert_eq!(raw::response(&reply).0, 78);
        }

        for body in [&[9_u8][..], &[0], &[0, 0x7f, 0xff, 0xff, 0xff], &[2, 0xff, 0xff, 0xff, 0xff]] {
            let mut socket = raw::log_in(server);
            socket.write_all(&raw::framed(body)).unwrap();
            let _ = socket.shutdown(std::net::Shutdown::Write);
            assert!(raw::is_closed_by_server(&mut socket), "{body:?}");
        }
    });
}

/// Each of 100 clients declares a 50 MiB frame but sends only 64 bytes.
#[test]
fn declared_frame_lengths_are_not_preallocated() {
    under_attack(|server| {
        let before = resident_bytes(server);
        let callers: Vec<TcpStream> = (0..100)
            .map(|index| {
                let mut socket = if index % 2 == 0 { raw::log_in(server) } else { raw::connect(server) };
                socket.write_all(&(50_i32 << 20).to_be_bytes()).unwrap();
                socket.write_all(&[0; 64]).unwrap();
                socket
            })
            .collect();

        ping(server);
        let grown = resident_bytes(server).saturating_sub(before);
        assert!(grown < 500 << 20, "{} MiB allocated for data that was never sent", grown >> 20);
        drop(callers);
    });
}

#[test]
fn random_bytes() {
    let mut random = SmallRng::seed_from_u64(4);
    under_attack(|server| {
        for round in 0..300 {
            let mut socket = if round % 3 == 0 { raw::connect(server) } else { raw::log_in(server) };
            let mut bytes = vec![0; random.random_range(1..2000)];
            random.fill_bytes(&mut bytes);

            // Give most inputs a valid length prefix, so that the server also parses the body.
            let bytes = if random.random_bool(0.7) { raw::framed(&bytes) } else { bytes };
            // The server may have disconnected already.
            let _ = socket.write_all(&bytes);
            let _ = socket.shutdown(std::net::Shutdown::Write);
            assert!(raw::is_closed_by_server(&mut socket), "the server closes the connection after EOF");
        }
    });
}

/// Valid calls with a few mutated bytes reach more of the parser than random bytes do.
#[test]
fn mutated_calls() {
    let mut random = SmallRng::seed_from_u64(5);
    let tap =
        [0, 5, 5, 0, 0, 0, 2, 6, 0, 0, 1, 0x8b, 0xcf, 0xe5, 0x68, 0, 5, 0, 0, 0, 4, 3, 1, 5, 0, 0, 0, 0];
    let good = [
        raw::call("ValidateEntry", 1, &tap),
        raw::call("@AdHoc", 1, &raw::string_parameter("SELECT COUNT(*) FROM stations WHERE station_id > 3")),
        raw::call("@SystemCatalog", 1, &raw::string_parameter("TABLES")),
        raw::call("@Statistics", 1, &raw::string_parameter("TOPO")),
        raw::call("CARDS.insert", 1, &[0, 1, 5, 0, 0, 0, 9]),
    ];

    under_attack(|server| {
        for round in 0..300 {
            let mut socket = raw::log_in(server);
            for _ in 0..10 {
                let mut body = good[round % good.len()].clone();
                for _ in 0..random.random_range(1..4) {
                    let index = random.random_range(0..body.len());
                    body[index] = random.random();
                }

                if random.random_bool(0.2) {
                    body.truncate(random.random_range(1..body.len()));
                }

                let _ = socket.write_all(&raw::framed(&body));
            }

            let _ = socket.shutdown(std::net::Shutdown::Write);
            assert!(raw::is_closed_by_server(&mut socket), "the server closes the connection after EOF");
        }
    });
}

fn ping(server: &Server) {
    let mut socket = raw::log_in(server);
    socket.write_all(&raw::framed(&raw::call("@Ping", 1, &[0, 0]))).unwrap();
    assert!(raw::read_frame(&mut socket).unwrap().is_some());
}
