//! Crash recovery under an idempotent Kafka producer.
//!
//! The producer pipelines recharges and plain records, and retries unacknowledged requests while the server
//! is repeatedly killed. Every recharge must be applied exactly once, the plain topic must contain every
//! record once and in order, and consumer group state must survive.

use crate::support::{
    Server, Settings, ad_hoc,
    kafka_client::{self, KafkaClient, PRODUCE_VERSION, batch, produce_request},
    line, wait,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use std::{
    collections::VecDeque,
    io::{self, Write as _},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tollgate_protocol::kafka::{
    messages::{
        ApiKey, ErrorCode, Request, Response,
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        heartbeat::HeartbeatRequest,
        init_producer_id::InitProducerIdRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
    records::{Batches, Compression, Producer},
};
use tollgate_schema::value::Value;

const ROUNDS: u32 = 20;
const CARDS: i32 = 24;
/// Number of requests in flight, which is the maximum for an idempotent producer.
const WINDOW: usize = 5;
const PLAIN_TOPIC: &str = "plain";

/// An unacknowledged request. Retries resend the same bytes.
struct PendingRequest {
    frame: Vec<u8>,
    records: i32,
    log_base_offset: i64,
}

/// A summary of everything the producer sent. All of it has been acknowledged when the producer exits.
#[derive(Default)]
struct Totals {
    cents: Vec<i64>,
    log_records: Vec<String>,
    retries: usize,
}

struct Load {
    address: SocketAddr,
    producer_id: i64,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    random: SmallRng,
    sequence: i32,
    totals: Totals,
}

impl Load {
    /// Produces until `stop` is set, then waits for the remaining acknowledgments.
    fn run(mut self) -> Totals {
        let mut window: VecDeque<PendingRequest> = VecDeque::new();
        let mut last_error = None;
        while !(self.stop.load(Ordering::Relaxed) && window.is_empty()) {
            if let Err(error) = self.on_one_connection(&mut window) {
                // The server is down or returned a retriable error.
                last_error = Some(error);
                wait::pause(Duration::from_millis(5));
            }
        }

        assert!(last_error.is_some(), "the producer never lost its connection");
        self.totals
    }

    fn on_one_connection(&mut self, window: &mut VecDeque<PendingRequest>) -> io::Result<()> {
        let mut client = KafkaClient::open(self.address)?;
        for sent in window.iter() {
            client.socket.write_all(&sent.frame)?;
            self.totals.retries += 1;
        }

        loop {
            while window.len() < WINDOW && !self.stop.load(Ordering::Relaxed) {
                let next = self.next();
                // Track the request before writing it, because a failed write may still reach the server.
                window.push_back(next);
                let next = window.back().expect("just pushed");
                client.socket.write_all(&next.frame)?;
            }

            let Some(first) = window.front() else { return Ok(()) };
            check(client.receive(ApiKey::Produce, PRODUCE_VERSION)?, first)?;
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
            window.pop_front();
        }
    }

    /// Builds a request with random recharges and the same number of plain records.
    fn next(&mut self) -> PendingRequest {
        let records = self.random.random_range(1..8);
        let producer = Producer { id: self.producer_id, epoch: 0, base_sequence: self.sequence };
        let mut recharges = Vec::new();
        let mut plain = Vec::new();

        for _ in 0..records {
            let card = self.random.random_range(1..=CARDS);
            let cents = self.random.random_range(1..100);
            recharges.push(format!("{card},{cents},1"));
            self.totals.cents[card as usize] += i64::from(cents);
            plain.push(format!("record {}", self.totals.log_records.len()));
            self.totals.log_records.push(plain.last().expect("just pushed").clone());
        }

        let batches = [
            ("RECHARGE", 1, batch(&recharges, Compression::Lz4, Some(producer)).into()),
            (PLAIN_TOPIC, 0, batch(&plain, Compression::Gzip, Some(producer)).into()),
        ];
        let frame = kafka_client::frame(PRODUCE_VERSION, &produce_request(&batches));
        let log_base_offset = i64::from(self.sequence);

        self.sequence += records;
        PendingRequest { frame, records, log_base_offset }
    }
}

/// Validates a response. Returns an error if the request must be retried.
fn check(response: Response, sent: &PendingRequest) -> io::Result<()> {
    let Response::Produce(response) = response else { panic!("unexpected response type") };
    let parts: Vec<_> = response.responses.iter().flat_map(|topic| &topic.partition_responses).collect();
    assert_eq!(parts.len(), 2);

    for part in &parts {
        match part.error {
            ErrorCode::None => {}
            ErrorCode::RequestTimedOut | ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownServerError => {
                return Err(io::Error::other(format!("{part:?}")));
            }
            other => panic!("{other:?} for {} records: {part:?}", sent.records),
        }
    }

    // With a single producer, the offset equals the sequence number regardless of retries.
    assert_eq!(parts[0].base_offset, sent.log_base_offset, "wrong offset in the recharge topic");
    assert_eq!(parts[1].base_offset, sent.log_base_offset, "wrong offset in the plain topic");
    Ok(())
}

#[test]
fn idempotent_producer_survives_repeated_kills() {
    let mut random = SmallRng::seed_from_u64(10);
    let mut server = Server::with(&Settings { sections: super::SMALL_FILES, ..Settings::default() });
    line::load(&server);
    for card in 1..=CARDS {
        line::new_card(&mut server.connect(), card, 0);
    }

    let mut client = KafkaClient::connect(&server);
    create_plain_topic(&mut client);
    let member = join(&mut client);
    let init = InitProducerIdRequest { transaction_timeout_ms: 1000, ..InitProducerIdRequest::default() };
    let Response::InitProducerId(init) = client.request(4, &Request::InitProducerId(init)) else {
        panic!("unexpected response type")
    };

    let stop = Arc::new(AtomicBool::new(false));
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let load = Load {
        address: server.kafka,
        producer_id: init.producer_id,
        stop: stop.clone(),
        acknowledged: acknowledged.clone(),
        random: SmallRng::seed_from_u64(11),
        sequence: 0,
        totals: Totals { cents: vec![0; CARDS as usize + 1], ..Totals::default() },
    };

    let load = std::thread::spawn(|| load.run());
    for round in 0..ROUNDS {
        commit(&mut KafkaClient::connect(&server), &member, i64::from(round) * 7);
        let threshold = acknowledged.load(Ordering::Relaxed) + random.random_range(3..60);
        let reached =
            wait::until_true(|| acknowledged.load(Ordering::Relaxed) >= threshold || load.is_finished());
        assert!(
            reached.is_some() && !load.is_finished(),
            "round {round}: the producer stopped making progress"
        );

        server.kill();
        if round % 4 == 3 {
            // Kill the server again during recovery.
            server.spawn();
            wait::pause(Duration::from_millis(random.random_range(0..60)));
            server.kill();
        }

        server.restart();
        check_group(&mut KafkaClient::connect(&server), &member, i64::from(round) * 7);
    }

    stop.store(true, Ordering::Relaxed);
    let totals = load.join().expect("the producer thread panicked");
    assert!(totals.retries > 0, "no kill interrupted a request");

    let mut connection = server.connect();
    for card in 1..=CARDS {
        let sql = format!("SELECT balance FROM cards WHERE card_id = {card}");
        let balance = ad_hoc::value(&mut connection, &sql);
        let expected = totals.cents[card as usize];
        assert_eq!(balance, Some(Value::Integer(expected as i32)), "card {card}");
    }

    assert_eq!(log_records(&mut KafkaClient::connect(&server)), totals.log_records);
    assert!(server.stop().success(), "{}", server.log());
}

fn create_plain_topic(client: &mut KafkaClient) {
    // The records have old timestamps, so disable time-based retention.
    let retention = CreatableTopicConfig { name: "retention.ms".to_string(), value: Some("-1".to_string()) };
    let topic = CreatableTopic {
        name: PLAIN_TOPIC.to_string(),
        num_partitions: 1,
        replication_factor: -1,
        configs: vec![retention],
        ..CreatableTopic::default()
    };

    let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
    let Response::CreateTopics(created) = client.request(5, &Request::CreateTopics(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!(created.topics[0].error, ErrorCode::None, "{created:?}");
}

/// Reads all records of the plain topic and asserts that their offsets are consecutive.
fn log_records(client: &mut KafkaClient) -> Vec<String> {
    let mut records = Vec::new();
    loop {
        let partition = FetchPartition {
            partition: 0,
            fetch_offset: records.len() as i64,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };

        let topic = FetchTopic {
            topic: PLAIN_TOPIC.to_string(),
            partitions: vec![partition],
            ..FetchTopic::default()
        };

        let request = FetchRequest { topics: vec![topic], max_wait_ms: 0, ..FetchRequest::default() };
        let Response::Fetch(response) = client.request(11, &Request::Fetch(request)) else {
            panic!("unexpected response type")
        };

        let response = &response.responses[0].partitions[0];
        assert_eq!(response.error, ErrorCode::None, "{response:?}");

        let bytes = response.records.0.concat();
        if bytes.is_empty() {
            assert_eq!(response.high_watermark, records.len() as i64);
            return records;
        }

        for batch in Batches::new(bytes.into()) {
            let batch = batch.expect("valid batch");
            assert_eq!(batch.head.base_offset, records.len() as i64, "gap in the offsets");

            for record in batch.records(1 << 20).expect("the batch decompresses") {
                let value = record.expect("valid record").value.expect("the record has a value");
                records.push(String::from_utf8(value.to_vec()).expect("valid UTF-8"));
            }
        }
    }
}

struct Member {
    id: String,
    generation: i32,
}

const GROUP: &str = "readers";

/// Joins the consumer group as its only member.
fn join(client: &mut KafkaClient) -> Member {
    let mut request = JoinGroupRequest {
        group_id: GROUP.to_string(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".to_string(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_string(), metadata: "m".into() }],
        ..JoinGroupRequest::default()
    };

    let joined = loop {
        let Response::JoinGroup(joined) = client.request(5, &Request::JoinGroup(request.clone())) else {
            panic!("unexpected response type")
        };

        match joined.error {
            ErrorCode::None => break joined,
            ErrorCode::MemberIdRequired => request.member_id = joined.member_id,
            other => panic!("{other:?}"),
        }
    };

    let assignment =
        SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment: "all".into() };
    let request = SyncGroupRequest {
        group_id: GROUP.to_string(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![assignment],
        ..SyncGroupRequest::default()
    };
    let Response::SyncGroup(synced) = client.request(3, &Request::SyncGroup(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!((synced.error, &synced.assignment[..]), (ErrorCode::None, &b"all"[..]));
    Member { id: joined.member_id, generation: joined.generation_id }
}

fn commit(client: &mut KafkaClient, member: &Member, offset: i64) {
    let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic = OffsetCommitRequestTopic { name: PLAIN_TOPIC.to_string(), partitions: vec![partition] };
    let request = OffsetCommitRequest {
        group_id: GROUP.to_string(),
        generation_id_or_member_epoch: member.generation,
        member_id: member.id.clone(),
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    let Response::OffsetCommit(response) = client.request(7, &Request::OffsetCommit(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!(response.topics[0].partitions[0].error, ErrorCode::None, "{response:?}");
}

/// Asserts that the member's session, assignment and committed offset are intact.
fn check_group(client: &mut KafkaClient, member: &Member, offset: i64) {
    let request = HeartbeatRequest {
        group_id: GROUP.to_string(),
        generation_id: member.generation,
        member_id: member.id.clone(),
        ..HeartbeatRequest::default()
    };
    let Response::Heartbeat(response) = client.request(3, &Request::Heartbeat(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!(response.error, ErrorCode::None, "the session must survive a restart");

    let request = SyncGroupRequest {
        group_id: GROUP.to_string(),
        generation_id: member.generation,
        member_id: member.id.clone(),
        ..SyncGroupRequest::default()
    };
    let Response::SyncGroup(synced) = client.request(3, &Request::SyncGroup(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!((synced.error, &synced.assignment[..]), (ErrorCode::None, &b"all"[..]));

    let topics =
        Some(vec![OffsetFetchRequestTopic { name: PLAIN_TOPIC.to_string(), partition_indexes: vec![0] }]);
    let request = OffsetFetchRequest { group_id: GROUP.to_string(), topics, ..OffsetFetchRequest::default() };
    let Response::OffsetFetch(response) = client.request(5, &Request::OffsetFetch(request)) else {
        panic!("unexpected response type")
    };
    assert_eq!(response.topics[0].partitions[0].committed_offset, offset, "{response:?}");
}
