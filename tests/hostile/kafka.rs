//! Attacks on the Kafka port: malformed requests, invalid record batches and failed authentication.

use super::under_attack;
use crate::support::{
    Server, Settings,
    kafka_client::{self, KafkaClient, PRODUCE_VERSION, batch, produce_request, recharge},
    line, wait,
};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::{io::Write as _, net::Shutdown, time::Duration};
use tollgate_protocol::kafka::{
    messages::{
        ApiKey, ErrorCode, Reader, Request, Response,
        api_versions::ApiVersionsRequest,
        create_topics::{CreatableTopic, CreateTopicsRequest},
        field::Secret,
        metadata::MetadataRequest,
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::SaslHandshakeRequest,
    },
    records::{Compression, Producer},
};
use tollgate_schema::value::Value;

const FRAME_BYTES_MAX: i32 = 32 << 20;

fn versions() -> Request {
    Request::ApiVersions(ApiVersionsRequest::default())
}

/// Asserts that the Kafka port still serves a well-behaved client.
pub(super) fn assert_serving(server: &Server) {
    let mut client = KafkaClient::connect(server);
    let Response::ApiVersions(response) = client.request(3, &versions()) else {
        panic!("unexpected response type")
    };
    assert_eq!(response.error, ErrorCode::None);
    recharge(&mut client, 1, 1);
}

fn assert_closes(server: &Server, bytes: &[u8], case: &str) {
    let mut client = KafkaClient::connect(server);
    // The server may disconnect before it has read everything.
    let _ = client.socket.write_all(bytes);
    assert!(client.is_closed_by_server(), "{case}");
}

#[test]
fn invalid_request_lengths_close_connection() {
    under_attack(|server| {
        for length in [0, -1, i32::MIN, i32::MAX, FRAME_BYTES_MAX + 1] {
            assert_closes(server, &length.to_be_bytes(), &format!("length {length}"));
        }

        // Declare large requests without sending them.
        let before = super::resident_bytes(server);
        let callers: Vec<KafkaClient> = (0..100)
            .map(|_| {
                let mut client = KafkaClient::connect(server);
                client.socket.write_all(&FRAME_BYTES_MAX.to_be_bytes()).unwrap();
                client.socket.write_all(&[0; 64]).unwrap();
                client
            })
            .collect();
        assert_serving(server);

        let grown = super::resident_bytes(server).saturating_sub(before);
        assert!(grown < 300 << 20, "{} MiB allocated for data that was never sent", grown >> 20);

        drop(callers);
        assert_serving(server);
    });
}

#[test]
fn partial_requests_do_not_block_other_clients() {
    under_attack(|server| {
        let whole = kafka_client::frame(3, &versions());
        let mut silent = Vec::new();
        for length in 1..whole.len() {
            let mut client = KafkaClient::connect(server);
            client.socket.write_all(&whole[..length]).unwrap();
            if length % 2 == 0 {
                client.socket.shutdown(Shutdown::Write).unwrap();
                assert!(client.is_closed_by_server(), "{length} bytes");
            } else {
                silent.push((client, length));
            }
        }

        assert_serving(server);
        // A slow client gets its response as soon as the rest of the request arrives.
        for (mut client, length) in silent {
            client.socket.write_all(&whole[length..]).unwrap();
            client.receive(ApiKey::ApiVersions, 3).unwrap();
        }
    });
}

#[test]
fn malformed_requests_close_connection() {
    under_attack(|server| {
        let metadata = kafka_client::frame(9, &Request::Metadata(MetadataRequest::default()));
        let mut unknown_api = metadata.clone();
        unknown_api[4..6].copy_from_slice(&999i16.to_be_bytes());

        let mut negative_api = metadata.clone();
        negative_api[4..6].copy_from_slice(&(-1i16).to_be_bytes());

        let mut unknown_version = metadata.clone();
        unknown_version[6..8].copy_from_slice(&99i16.to_be_bytes());

        let mut long_client = metadata.clone();
        long_client[12..14].copy_from_slice(&i16::MAX.to_be_bytes());

        let garbled = [&metadata[..18], &[0xff; 8]].concat();
        let mut garbled_whole = garbled.clone();
        let length = garbled.len() as i32 - 4;
        garbled_whole[..4].copy_from_slice(&length.to_be_bytes());

        assert_closes(server, &unknown_api, "an unknown API");
        assert_closes(server, &negative_api, "a negative API");
        assert_closes(server, &unknown_version, "an unknown version");
        assert_closes(server, &long_client, "a client id longer than its frame");
        assert_closes(server, &garbled_whole, "a malformed body");
        assert_closes(server, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "another protocol");

        // An ApiVersions request with an unknown version gets a version 0 response.
        let mut client = KafkaClient::connect(server);
        let mut newer = kafka_client::frame(3, &versions());
        newer[6..8].copy_from_slice(&77i16.to_be_bytes());
        client.socket.write_all(&newer).unwrap();

        let frame = client.frame().unwrap();
        assert_eq!(frame[..6], [0, 0, 0, 7, 0, 35], "the correlation id, then the error");

        let mut reader = Reader::new(frame.slice(4..), 0, false);
        let reply = Response::read(ApiKey::ApiVersions, &mut reader).unwrap();
        let Response::ApiVersions(reply) = reply else { panic!("unexpected response type") };
        assert_eq!(reply.api_keys.len(), ApiKey::ALL.len());

        client.request(3, &versions());
        assert_serving(server);
    });
}

#[test]
fn kafka_random_bytes() {
    let mut random = SmallRng::seed_from_u64(6);
    let good = [
        kafka_client::frame(3, &versions()),
        kafka_client::frame(9, &Request::Metadata(MetadataRequest::default())),
        kafka_client::frame(PRODUCE_VERSION, &produce_request(&[("RECHARGE", 0, vec![0; 80].into())])),
    ];

    under_attack(|server| {
        for round in 0..300 {
            let mut client = KafkaClient::connect(server);
            let mut bytes = vec![0; random.random_range(1..2000)];
            random.fill_bytes(&mut bytes);
            if round % 3 > 0 {
                bytes = good[round % good.len()].clone();
                for _ in 0..random.random_range(1..4) {
                    let index = random.random_range(4..bytes.len());
                    bytes[index] = random.random();
                }
            }

            let _ = client.socket.write_all(&bytes);
            let _ = client.socket.shutdown(Shutdown::Write);
            assert!(client.is_closed_by_server(), "the server closes the connection after EOF");
        }

        assert_serving(server);
    });
}

/// Modifies a batch and recomputes its checksum, so that validation continues past the checksum.
fn modify_batch(batch: &[u8], change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut batch = batch.to_vec();
    change(&mut batch);
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

/// Returns invalid batches, each with a description and the expected error.
fn invalid_batches(values: &[String]) -> Vec<(&'static str, Vec<u8>, ErrorCode)> {
    let good = batch(values, Compression::None, None);
    let numbered = |base_sequence| {
        let producer = Producer { id: 5, epoch: 0, base_sequence };
        batch(values, Compression::None, Some(producer))
    };

    let mut wrong_crc = good.clone();
    *wrong_crc.last_mut().unwrap() ^= 1;

    let count = |count: i32| {
        modify_batch(&good, |batch| {
            batch[23..27].copy_from_slice(&(count - 1).to_be_bytes());
            batch[57..61].copy_from_slice(&count.to_be_bytes());
        })
    };

    let attribute = |bits: u8| modify_batch(&good, |batch| batch[22] |= bits);
    let bomb = |compression| batch(&["0".repeat(100 << 20)], compression, None);
    let invalid = ErrorCode::InvalidRecord;

    vec![
        ("a wrong checksum", wrong_crc, ErrorCode::CorruptMessage),
        ("a gzip bomb", bomb(Compression::Gzip), ErrorCode::MessageTooLarge),
        ("a zstd bomb", bomb(Compression::Zstd), ErrorCode::MessageTooLarge),
        ("an lz4 bomb", bomb(Compression::Lz4), ErrorCode::MessageTooLarge),
        (
            "an oversized batch",
            batch(&["0".repeat(2 << 20)], Compression::None, None),
            ErrorCode::MessageTooLarge,
        ),
        ("a huge record count", count(i32::MAX), invalid),
        ("a record count one too high", count(values.len() as i32 + 1), invalid),
        ("a record count one too low", count(values.len() as i32 - 1), invalid),
        ("a record count of zero", count(0), invalid),
        ("a negative record count", count(-1), invalid),
        ("a transactional batch", attribute(1 << 4), invalid),
        ("a control record", attribute(1 << 5), invalid),
        ("an unknown compression", attribute(7), ErrorCode::UnsupportedCompressionType),
        ("invalid gzip data", attribute(1), invalid),
        ("a producer without a sequence number", numbered(-1), invalid),
        ("a negative epoch", modify_batch(&numbered(0), |batch| batch[51..53].fill(0xff)), invalid),
        (
            "an old message format",
            modify_batch(&good, |batch| batch[16] = 1),
            ErrorCode::UnsupportedForMessageFormat,
        ),
        ("a truncated batch", good[..good.len() - 3].to_vec(), invalid),
        ("two batches", good.repeat(2), invalid),
        ("empty input", Vec::new(), invalid),
    ]
}

pub(super) fn balance(server: &Server, card: i32) -> Option<Value> {
    let sql = format!("SELECT balance FROM cards WHERE card_id = {card}");
    server.volt_sql(&sql)
}

#[test]
fn invalid_batches_are_rejected() {
    under_attack(|server| {
        line::new_card(&mut server.connect(), 2, 1000);
        let values = ["2,100,1".to_string(), "2,10,1".to_string(), "2,1,1".to_string()];
        let mut client = KafkaClient::connect(server);
        let before = super::resident_bytes(server);

        for (case, batch, error) in invalid_batches(&values) {
            let response = client.produce("RECHARGE", 0, batch.into());
            assert_eq!((response.error, response.base_offset), (error, -1), "{case}: {response:?}");
            assert_eq!(balance(server, 2), Some(Value::Integer(1000)), "{case}: no record is applied");
            // The connection is still usable.
            recharge(&mut client, 1, 1);
        }

        for (topic, part) in [("RECHARGE", -1), ("RECHARGE", 1_000_000), ("nothing", 0), ("", 0)] {
            let batch = batch(&values, Compression::None, None);
            let response = client.produce(topic, part, batch.into());
            assert_eq!(response.error, ErrorCode::UnknownTopicOrPartition, "{topic:?} {part}");
        }

        let grown = super::resident_bytes(server).saturating_sub(before);
        assert!(grown < 300 << 20, "{} MiB allocated for rejected batches", grown >> 20);
        assert_eq!(balance(server, 2), Some(Value::Integer(1000)));

        let good = batch(&values, Compression::Gzip, None);
        assert_eq!(client.produce("RECHARGE", 1, good.into()).error, ErrorCode::None);
        assert_eq!(balance(server, 2), Some(Value::Integer(1111)));
    });
}

/// The server does not process the records of a plain topic, but invalid batches would break its consumers.
#[test]
fn invalid_batches_are_rejected_by_plain_topic() {
    under_attack(|server| {
        let mut client = KafkaClient::connect(server);
        let topic = CreatableTopic {
            name: "plain".to_string(),
            num_partitions: 1,
            replication_factor: -1,
            ..CreatableTopic::default()
        };

        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        client.request(5, &Request::CreateTopics(request));
        let values = ["a".to_string(), "b".to_string(), "c".to_string()];
        let good = batch(&values, Compression::Zstd, None);

        for (number, (case, invalid, error)) in invalid_batches(&values).into_iter().enumerate() {
            let response = client.produce("plain", 0, invalid.into());
            assert_eq!((response.error, response.base_offset), (error, -1), "{case}: {response:?}");
            let response = client.produce("plain", 0, good.clone().into());
            let end = (number * values.len()) as i64;
            assert_eq!((response.error, response.base_offset), (ErrorCode::None, end), "after {case}");
        }
    });
}

/// Starts a server with authentication but effectively no lockout, which the security tests cover.
fn start_with_authentication() -> Server {
    let sections = "[[users]]\nname = 'clerk'\npassword = 'pencil and paper'\nroles = ['admin']\n\
        [kafka]\nsasl = ['PLAIN']\nplain_without_tls = true\n[security]\nlogin_attempts = 100000\n";
    let credentials = tollgate_client::Credentials {
        user: "clerk".into(),
        password: "pencil and paper".into(),
        ..Default::default()
    };

    Server::with(&Settings { sections, credentials, ..Settings::default() })
}

#[test]
fn requests_before_authentication_close_connection() {
    let server = start_with_authentication();
    line::load(&server);
    line::new_card(&mut server.connect(), 1, 0);

    let frames = [
        kafka_client::frame(9, &Request::Metadata(MetadataRequest::default())),
        kafka_client::frame(PRODUCE_VERSION, &produce_request(&[("RECHARGE", 0, vec![0; 80].into())])),
    ];

    for frame in frames {
        assert_closes(&server, &frame, "a request before the login");
    }

    assert_closes(&server, &((64 << 10) + 1i32).to_be_bytes(), "a long frame before the login");

    let handshake = Request::SaslHandshake(SaslHandshakeRequest { mechanism: "PLAIN".to_string() });
    let log_in = |client: &mut KafkaClient, token: &'static [u8]| {
        let request = SaslAuthenticateRequest { auth_bytes: Secret(token.into()) };
        let Response::SaslAuthenticate(response) = client.request(2, &Request::SaslAuthenticate(request))
        else {
            panic!("unexpected response type")
        };
        response.error
    };

    for token in [&b"\0clerk\0wrong"[..], b"", b"\0\0", b"\0clerk\0pencil and paper\0", &[0xff; 5000]] {
        let mut client = KafkaClient::connect(&server);
        client.request(1, &handshake);
        assert_eq!(log_in(&mut client, token), ErrorCode::SaslAuthenticationFailed);
        assert!(client.is_closed_by_server(), "a connection gets only one attempt");
    }

    let mut client = KafkaClient::connect(&server);
    client.request(3, &versions());
    client.request(1, &handshake);
    assert_eq!(log_in(&mut client, b"\0clerk\0pencil and paper"), ErrorCode::None);

    recharge(&mut client, 1, 7);
    assert_eq!(balance(&server, 1), Some(Value::Integer(7)));
}

/// The time by which a failed login delays the disconnect and the next login from the same address.
const REJECTION_DELAY: Duration = Duration::from_millis(200);

/// Returns a client that has completed the SASL handshake.
fn before_login(server: &Server) -> KafkaClient {
    let mut client = KafkaClient::connect(server);
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".to_string() };
    client.request(1, &Request::SaslHandshake(handshake));
    client
}

fn login(token: &'static [u8]) -> Vec<u8> {
    let request = SaslAuthenticateRequest { auth_bytes: Secret(token.into()) };
    kafka_client::frame(2, &Request::SaslAuthenticate(request))
}

const WRONG: &[u8] = b"\0clerk\0wrong";
const RIGHT: &[u8] = b"\0clerk\0pencil and paper";

#[test]
fn login_failure_is_reported_before_delayed_disconnect() {
    let server = start_with_authentication();
    let fast_rejection = wait::until_true(|| {
        let mut client = before_login(&server);
        let sent = wait::now();

        // A pipelined second attempt is ignored, even with the correct password.
        client.socket.write_all(&[login(WRONG), login(RIGHT)].concat()).unwrap();
        let Response::SaslAuthenticate(reply) = client.receive(ApiKey::SaslAuthenticate, 2).unwrap() else {
            panic!("unexpected response type")
        };

        let reply_delay = sent.elapsed();
        assert_eq!(reply.error, ErrorCode::SaslAuthenticationFailed);
        assert!(reply.error_message.is_some_and(|text| text.contains("password")));
        assert!(client.frame().is_err(), "no further response is sent");
        assert!(sent.elapsed() >= REJECTION_DELAY, "disconnected after {:?}", sent.elapsed());

        // Retry if a busy machine delayed the response.
        reply_delay < REJECTION_DELAY
    });
    assert!(fast_rejection.is_some(), "the rejection was always delayed");
}

#[test]
fn password_guessing_is_throttled_across_connections() {
    const GUESSES: usize = 40;

    let _permit = super::Permit::acquire();
    let server = start_with_authentication();

    // Guess sequentially, on connections that were opened in advance.
    let mut clients: Vec<KafkaClient> = (0..5).map(|_| before_login(&server)).collect();
    let start = wait::now();
    for client in &mut clients {
        client.socket.write_all(&login(WRONG)).unwrap();
        client.receive(ApiKey::SaslAuthenticate, 2).unwrap();
    }

    assert!(start.elapsed() >= REJECTION_DELAY * 4, "five guesses took {:?}", start.elapsed());

    // A valid login from the same address does not queue behind all guesses. A busy machine can delay any
    // attempt, so one fast attempt is enough.
    let fast_login = wait::until_true(|| {
        let mut guessing: Vec<KafkaClient> = (0..GUESSES).map(|_| before_login(&server)).collect();
        for client in guessing.iter_mut() {
            client.socket.write_all(&login(WRONG)).unwrap();
        }

        let mut client = before_login(&server);
        client.socket.write_all(&login(RIGHT)).unwrap();
        let start = wait::now();
        let Response::SaslAuthenticate(reply) = client.receive(ApiKey::SaslAuthenticate, 2).unwrap() else {
            panic!("unexpected response type")
        };
        assert_eq!(reply.error, ErrorCode::None);
        start.elapsed() < REJECTION_DELAY * (GUESSES as u32 / 2)
    });
    assert!(fast_login.is_some(), "valid logins wait for all guesses");
}
