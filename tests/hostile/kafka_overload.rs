//! Overload on the Kafka port: too many connections, large requests, and clients that do not read.

use super::{kafka, request_memory::wait_for_reserved, resident_bytes, under_attack, under_attack_with};
use crate::support::{
    Server, files, http,
    kafka_client::{self, KafkaClient, PRODUCE_VERSION, batch, produce_request},
    line, wait,
};
use bytes::Bytes;
use std::{
    io::{self, Write as _},
    thread,
    time::Duration,
};
use tollgate_protocol::kafka::{
    messages::{
        ApiKey, ErrorCode, Request, Response,
        api_versions::ApiVersionsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        metadata::MetadataRequest,
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
    records::Compression,
};
use tollgate_schema::value::Value;

/// Returns the per-port connection limit that the server reports.
fn connections_max(server: &Server) -> usize {
    let text = http::get(server.http, "/metrics").unwrap().body;
    let limit = text.lines().find_map(|line| line.strip_prefix("tollgate_connections_max "));
    limit.and_then(|limit| limit.parse().ok()).expect("a number")
}

#[test]
fn connection_flood_evicts_oldest_idle_connections() {
    let count = files::allow_open_up_to(10_500).saturating_sub(500) as usize;
    under_attack(|server| {
        let before = resident_bytes(server);
        let mut clients: Vec<KafkaClient> = (0..count).map(|_| KafkaClient::connect(server)).collect();
        let versions = Request::ApiVersions(ApiVersionsRequest::default());

        // All connections are idle, so the oldest ones have been evicted.
        let evicted = count.saturating_sub(connections_max(server));
        for client in clients.iter_mut().skip(evicted).step_by(97) {
            client.request(3, &versions);
        }

        for client in clients.iter_mut().take(evicted).step_by(97) {
            let _ = client.socket.write_all(&kafka_client::frame(3, &versions));
            assert!(client.is_closed_by_server(), "not evicted with {count} connections");
        }

        let grown = resident_bytes(server).saturating_sub(before);
        assert!(grown < 600 << 20, "{} MiB for {count} connections", grown >> 20);

        drop(clients);
        let again = wait::until(|| KafkaClient::connect(server).try_request(3, &versions).ok());
        assert!(again.is_some(), "new connections are accepted again");
        kafka::assert_serving(server);
    });
}

/// Returns a fetch request that waits for 30 seconds.
fn long_poll_fetch() -> Vec<u8> {
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic = FetchTopic {
        topic: "CARD_ALERT_EXPORT".to_string(),
        partitions: vec![partition],
        ..FetchTopic::default()
    };

    let topics = vec![topic];
    let fetch = FetchRequest { max_wait_ms: 30_000, min_bytes: 1, topics, ..FetchRequest::default() };
    kafka_client::frame(11, &Request::Fetch(fetch))
}

fn sync_of_30_mib() -> Vec<u8> {
    let assignment =
        SyncGroupRequestAssignment { member_id: "m".to_string(), assignment: vec![b'x'; 30 << 20].into() };
    let sync = SyncGroupRequest {
        group_id: "g".to_string(),
        assignments: vec![assignment],
        ..SyncGroupRequest::default()
    };

    kafka_client::frame(3, &Request::SyncGroup(sync))
}

/// The server reads only a bounded amount of pipelined data while an earlier request is pending.
#[test]
fn requests_behind_long_poll_get_backpressure() {
    under_attack(|server| {
        let before = resident_bytes(server);
        let fetch = long_poll_fetch();
        let sync = sync_of_30_mib();
        let mut client = KafkaClient::connect(server);
        client.socket.write_all(&fetch).unwrap();
        client.socket.set_write_timeout(Some(Duration::from_millis(1500))).unwrap();

        let stuck = (0..60).find_map(|_| client.socket.write_all(&sync).err());
        let grown = resident_bytes(server).saturating_sub(before);
        assert!(grown < 600 << 20, "{} MiB allocated for queued requests", grown >> 20);
        assert!(stuck.is_some(), "the server stops reading");

        drop(client);
        kafka::assert_serving(server);
    });
}

/// Leaves at most 350 MiB for requests.
const MEMORY_LIMIT: &str = "[limits]\nmemory_bytes = '700MiB'\n";

/// Large requests share one memory limit across connections and do not block small requests.
#[test]
fn large_requests_share_memory_limit() {
    under_attack_with(MEMORY_LIMIT, |server| {
        let before = resident_bytes(server);
        let fetch = long_poll_fetch();
        let sync = sync_of_30_mib();
        let clients: Vec<(KafkaClient, bool)> = (0..30)
            .map(|_| {
                let mut client = KafkaClient::connect(server);
                client.socket.write_all(&fetch).unwrap();
                client.socket.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
                let is_accepted = client.socket.write_all(&sync).is_ok();
                (client, is_accepted)
            })
            .collect();

        let grown = resident_bytes(server).saturating_sub(before);
        // Allow twice the request memory, because memory is also allocated in advance.
        assert!(grown < 700 << 20, "{} MiB allocated for queued requests", grown >> 20);

        let accepted = clients.iter().filter(|(_, is_accepted)| *is_accepted).count();
        assert!(accepted < 20, "{accepted} large requests were read");

        kafka::assert_serving(server);
        drop(clients);
        kafka::assert_serving(server);
    });
}

/// Clients that reserve memory and then stall do not block small requests, and are disconnected.
#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn stalled_large_requests_time_out() {
    under_attack_with(MEMORY_LIMIT, |server| {
        let claim = (32_i32 << 20).to_be_bytes();
        let mut stalling: Vec<KafkaClient> = (0..12)
            .map(|_| {
                let mut client = KafkaClient::connect(server);
                client.socket.write_all(&[&claim[..], &[0; 80 << 10]].concat()).unwrap();
                client
            })
            .collect();

        wait_for_reserved(server, |bytes| bytes >= 128 << 20);
        kafka::assert_serving(server);
        let records: Vec<String> = (0..5).map(|_| "x".repeat(40 << 10)).collect();
        let large = batch(&records, Compression::None, None);
        let response = KafkaClient::connect(server).produce("RECHARGE", 0, large.into());
        assert_eq!(response.error, ErrorCode::None, "invalid records become dead letters");

        wait_for_reserved(server, |bytes| bytes >= 128 << 20);
        for client in &mut stalling {
            client.socket.set_read_timeout(Some(3 * wait::TIMEOUT)).unwrap();
            assert!(client.is_closed_by_server());
        }

        wait_for_reserved(server, |bytes| bytes < 1 << 20);
        kafka::assert_serving(server);
    });
}

/// Clients send requests without reading the responses. The server stops reading, so its memory stays
/// bounded.
#[test]
fn clients_that_never_read_get_backpressure() {
    under_attack(|server| {
        let before = resident_bytes(server);
        let request = Request::Metadata(MetadataRequest { topics: None, ..MetadataRequest::default() });
        let requests = kafka_client::frame(9, &request).repeat(100);
        let mut clients: Vec<KafkaClient> = (0..8)
            .map(|_| {
                let mut client = KafkaClient::connect(server);
                client.socket.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
                let stuck = (0..20_000).find_map(|_| client.socket.write_all(&requests).err());
                let stuck = stuck.expect("the server stops reading a client that does not read");
                let kind = stuck.kind();
                assert!(matches!(kind, io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut), "{stuck}");
                client
            })
            .collect();

        let grown = resident_bytes(server).saturating_sub(before);
        assert!(grown < 300 << 20, "{} MiB for clients that do not read", grown >> 20);

        // A client that finally reads still gets its first response.
        clients[0].receive(ApiKey::Metadata, 9).unwrap();
        drop(clients);
        kafka::assert_serving(server);
    });
}

/// Reads a successful produce response and returns its throttle time.
fn read_throttle_ms(client: &mut KafkaClient) -> i32 {
    let response = client.receive(ApiKey::Produce, PRODUCE_VERSION).unwrap();
    let Response::Produce(response) = response else { panic!("unexpected response type") };
    assert_eq!(response.responses[0].partition_responses[0].error, ErrorCode::None, "{response:?}");
    response.throttle_time_ms
}

/// Producers that outpace the server are throttled, but all their records are applied. A producer that
/// connects afterward is not throttled.
#[test]
fn fast_producers_are_throttled() {
    const CONNECTIONS: usize = 12;
    const REQUESTS: usize = 60;
    const RECHARGES: usize = 120;

    under_attack(|server| {
        let values: Vec<String> = (0..RECHARGES).map(|_| "2,1,1".to_string()).collect();
        let batch = Bytes::from(batch(&values, Compression::None, None));
        let request = kafka_client::frame(PRODUCE_VERSION, &produce_request(&[("RECHARGE", 0, batch)]));
        line::new_card(&mut server.connect(), 2, 0);

        let flood = |_| {
            let mut client = KafkaClient::connect(server);
            client.socket.write_all(&request.repeat(REQUESTS)).unwrap();
            (0..REQUESTS).map(|_| read_throttle_ms(&mut client)).max().unwrap()
        };

        let throttle_times: Vec<i32> = thread::scope(|scope| {
            let threads: Vec<_> = (0..CONNECTIONS).map(|number| scope.spawn(move || flood(number))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        assert!(throttle_times.iter().any(|&ms| ms > 0), "{throttle_times:?}");

        let all = i32::try_from(CONNECTIONS * REQUESTS * RECHARGES).unwrap();
        assert_eq!(kafka::balance(server, 2), Some(Value::Integer(all)));

        let mut client = KafkaClient::connect(server);
        client.socket.write_all(&request).unwrap();
        assert_eq!(read_throttle_ms(&mut client), 0);
    });
}
