//! Tests exactly-once and at-least-once export to an Apache Kafka broker, while the server and the broker are
//! killed at random times.

mod cells;
mod load;
pub(super) mod reader;

use crate::compat::tools::KafkaBroker;
use crate::support::{
    Server, Settings,
    cluster::{Cluster, failovers},
    http,
    import::Source,
    line, stream, wait,
};
use load::Load;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use rdkafka::producer::Producer as _;
use reader::{ExportedRow, read_committed, read_topic};
use serde_json::Value as Json;
use std::{
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};
use tollgate_schema::value::Value;

const PARTITIONS: u16 = 3;
const PROGRESS_TOPIC: &str = "__tollgate_export_progress";
const CARDS: i32 = 60;
/// The number of crash iterations, which cycle through three failure patterns.
const ROUNDS: u64 = 6;
const STREAM: &str = "CARD_ALERT_EXPORT";
const TOPIC: &str = "alerts";

fn settings(broker: &KafkaBroker, mode: &str) -> Settings {
    let export = format!(
        "[[export]]\nname = \"test\"\nbrokers = \"{}\"\nstreams = [\"card_alert_export\"]\n\
         topics = {{ card_alert_export = \"{TOPIC}\" }}\nmode = \"{mode}\"\n",
        broker.address
    );
    Settings { partitions: PARTITIONS, dynamic_sections: export, ..Settings::default() }
}

fn load_cards(server: &Server) {
    line::load(server);
    let mut connection = server.connect();
    for card in 1..=CARDS {
        line::new_card(&mut connection, card, 1_000);
    }
}

fn start(broker: &KafkaBroker, mode: &str) -> Server {
    let server = Server::with(&settings(broker, mode));
    load_cards(&server);
    server
}

/// Returns the export status of each partition.
fn lanes(server: &Server) -> Vec<Json> {
    // A new leader responds with 503 until it has finished taking over.
    let request = || http::get(server.http, "/api/v1/exports").expect("HTTP request failed");
    let reply =
        wait::until_matches(request, |reply| reply.status != 503).expect("timed out waiting for a leader");
    assert_eq!(reply.status, 200, "{}", reply.body);

    let Json::Array(lanes) = reply.json()["exports"].take() else { panic!("no exports: {}", reply.body) };
    assert_eq!(lanes.len(), usize::from(PARTITIONS));
    lanes
}

fn number(lane: &Json, name: &str) -> u64 {
    lane[name].as_u64().unwrap_or_else(|| panic!("no {name} in {lane}"))
}

fn is_caught_up(server: &Server, rows: u64) -> bool {
    let lanes = lanes(server);
    let acknowledged: u64 = lanes.iter().map(|lane| number(lane, "acknowledged")).sum();
    acknowledged == rows && lanes.iter().all(|lane| number(lane, "lag_rows") == 0)
}

/// Waits until the broker has acknowledged `rows` rows and the export has no lag.
fn wait_until_caught_up(server: &Server, rows: u64) {
    let caught_up = wait::until_true(|| is_caught_up(server, rows));
    assert!(caught_up.is_some(), "expected {rows} exported rows: {:#?}\n{}", lanes(server), server.log());
}

/// Waits until more rows have been exported.
fn wait_for_progress(server: &Server) {
    let rows = || lanes(server).iter().map(|lane| number(lane, "rows")).sum::<u64>();
    let before = rows();
    let progressed = wait::until_true(|| rows() > before);
    assert!(progressed.is_some(), "the export is stalled: {:#?}\n{}", lanes(server), server.log());
}

/// Repeatedly kills the server and the broker under load, then waits for the export to catch up.
fn run_with_crashes(mode: &str, rounds: u64) -> (KafkaBroker, Server) {
    let mut broker = KafkaBroker::start_crash_safe();
    let mut server = start(&broker, mode);
    let mut random = SmallRng::seed_from_u64(rounds);
    for round in 0..rounds {
        let load = Load::start(&server, CARDS);
        wait_for_progress(&server);
        let delay = Duration::from_millis(random.random_range(0..200));
        wait::pause(delay);

        match round % 3 {
            0 => server.kill(),
            1 => {
                broker.kill();
                load.wait_for(load.completed() + random.random_range(20..400));
                broker.restart();
                wait_for_progress(&server);
                wait::pause(delay);
                server.kill();
            }
            _ => {
                broker.kill();
                wait::pause(delay);
                server.kill();
                broker.restart();
            }
        }

        load.finish();
        server.restart();
    }

    let rows = stream::rows(&server, STREAM).len() as u64;
    assert!(rows > rounds * 20, "too little load: {rows} rows");

    wait_until_caught_up(&server, rows);
    (broker, server)
}

#[test]
fn rows_are_exported_once_while_the_stream_gains_columns() {
    for mode in ["exactly_once", "at_least_once"] {
        let broker = KafkaBroker::start();
        let server = start(&broker, mode);
        let load = Load::start(&server, CARDS);
        let sql = |text: &str| server.post_ok("/api/v1/sql", &serde_json::json!({ "sql": text }));

        for column in ["score BIGINT", "country VARCHAR(9)"] {
            wait_for_progress(&server);
            sql(&format!("ALTER STREAM {STREAM} ADD COLUMN {column}"));
        }
        wait_for_progress(&server);
        load.finish();
        sql(&format!(
            "INSERT INTO {STREAM} (card_id, export_time, alert_message, country) \
             VALUES (1, now(), '', 'Austria')"
        ));

        let rows = stream::rows(&server, STREAM).len();
        let exported = read_committed(&broker, TOPIC, rows);
        let positions =
            std::collections::BTreeSet::from_iter(exported.iter().map(|row| (row.partition, row.offset)));
        assert_eq!([exported.len(), positions.len()], [rows; 2]);
        assert_eq!(exported.iter().filter(|row| row.value.contains("Austria")).count(), 1);
    }
}

fn check_committed(server: &Server, broker: &KafkaBroker) {
    check(server, &read_committed(broker, TOPIC, stream::rows(server, STREAM).len()));
}

/// Asserts that the exported rows match the stream, in order within each partition.
fn check(server: &Server, exported: &[ExportedRow]) {
    let rows = stream::rows(server, STREAM);
    let mut in_order: Vec<&ExportedRow> = exported.iter().collect();

    // The sort is stable, so it preserves the arrival order within a partition.
    in_order.sort_by_key(|message| message.partition);
    assert_eq!(in_order.len(), rows.len());

    let mut expected = (0, 0);
    for (message, row) in in_order.iter().zip(&rows) {
        if message.partition != expected.0 {
            assert!(message.partition > expected.0);
            expected = (message.partition, 0);
        }

        assert_eq!((message.partition, message.offset), expected, "missing or duplicate row");
        expected.1 += 1;
        let card = row["CARD_ID"].to_string();
        assert!(
            message.value.starts_with(&format!("{card},")),
            "row {} does not belong to card {card}",
            message.value
        );
    }
}

#[test]
fn exactly_once_survives_crashes() {
    let (broker, mut server) = run_with_crashes("exactly_once", ROUNDS);
    check_committed(&server, &broker);
    let progress = broker.consumer(&[]);
    let metadata = rdkafka::consumer::Consumer::fetch_metadata(
        &progress,
        Some("__tollgate_export_progress"),
        wait::TIMEOUT,
    );
    assert_eq!(metadata.unwrap().topics()[0].partitions().len(), 1);
    assert!(server.stop().success(), "{}", server.log());
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn at_least_once_has_no_gaps_after_crashes() {
    let (broker, mut server) = run_with_crashes("at_least_once", ROUNDS);
    let exported = read_topic(&broker, TOPIC, "read_uncommitted");
    let mut next = vec![0; usize::from(PARTITIONS)];
    let all = exported.len();
    let mut first_deliveries = Vec::new();
    for message in exported {
        let next = &mut next[usize::from(message.partition)];
        if message.offset >= *next {
            *next = message.offset + 1;
            first_deliveries.push(message);
        }
    }

    let duplicates = all - first_deliveries.len();
    println!("{} rows, {duplicates} duplicates", first_deliveries.len());
    check(&server, &first_deliveries);
    assert!(server.stop().success(), "{}", server.log());
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn missing_progress_on_target_requires_reset() {
    let broker = KafkaBroker::start();
    let mut server = start(&broker, "at_least_once");
    let load = Load::start(&server, CARDS);
    load.wait_for(50);
    load.finish();

    // Stop cleanly, because a crash in at-least-once mode could cause duplicates.
    let rows = stream::rows(&server, STREAM).len() as u64;
    wait_until_caught_up(&server, rows);
    assert!(server.stop().success());

    // The server now has export positions, but the broker has no transactional progress records.
    server.change_config("at_least_once", "exactly_once");
    server.restart();
    let stopped = wait::until(|| {
        let lanes = lanes(&server);
        lanes.iter().all(|lane| lane["state"] == "stopped").then(|| lanes[0]["last_error"].to_string())
    });
    let error = stopped.expect("the export did not stop");
    assert!(error.contains("reset = true"), "{error}");
    assert!(server.stop().success());

    server.change_config("mode =", "reset = true\nmode =");
    server.restart();
    let load = Load::start(&server, CARDS);
    load.wait_for(50);
    server.kill();
    load.finish();
    server.restart();
    wait_until_caught_up(&server, stream::rows(&server, STREAM).len() as u64);
    check_committed(&server, &broker);
}

/// Checks that two rows become dead letters when they exceed the topic's size limit, but not librdkafka's.
fn check_oversized_rows(mode: &str) {
    let broker = KafkaBroker::start();
    broker.create_topic("fraud", i32::from(PARTITIONS), &[("max.message.bytes", "1500")]);
    let export = format!(
        "[[export]]\nname = \"test\"\nbrokers = \"{}\"\nstreams = [\"fraud\"]\nmode = \"{mode}\"\n\
         format = \"json\"\ntopics = {{ FRAUD = \"fraud\" }}\nproperties = {{ \"batch.size\" = \"1000\" }}\n\
         skip_rejected_rows = true\n",
        broker.address
    );

    let server =
        Server::with(&Settings { partitions: PARTITIONS, dynamic_sections: export, ..Settings::default() });
    let mut connection = server.connect();
    let mut rows = 0;

    for card in 0..300 {
        let length = if card == 77 || card == 200 { 1_600 } else { 10 };
        let id = Value::Varchar("x".repeat(length));
        let time = Value::Timestamp(1_700_000_000_000_000);
        let rest = [Value::Integer(1), Value::TinyInt(1), Value::Integer(250)];
        let row = [vec![id, Value::Integer(card), time], rest.to_vec()].concat();

        line::succeed(&mut connection, "FRAUD.insert", &row);
        rows += 1;
    }

    wait_until_caught_up(&server, rows);
    let dead: u64 = lanes(&server).iter().map(|lane| number(lane, "dead_letters")).sum();
    assert_eq!(dead, 2, "{:#?}", lanes(&server));

    let exported = read_committed(&broker, "fraud", (rows - dead) as usize);
    let cards: std::collections::BTreeSet<i64> = exported
        .iter()
        .map(|message| {
            let value: Json = serde_json::from_str(&message.value).expect("JSON");
            value["CARD_ID"].as_i64().unwrap_or_else(|| panic!("no card in {value}"))
        })
        .collect();
    if mode == "exactly_once" {
        assert_eq!(exported.len(), cards.len(), "duplicate rows");
    }

    let missing: Vec<i64> = (0..300).filter(|card| !cards.contains(card)).collect();
    assert_eq!(missing, [77, 200]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn rejected_rows_do_not_block_at_least_once_export() {
    check_oversized_rows("at_least_once");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn rejected_rows_do_not_block_exactly_once_export() {
    check_oversized_rows("exactly_once");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn exactly_once_starts_while_other_exporters_write_checkpoints() {
    let broker = KafkaBroker::start();
    broker.create_topic(PROGRESS_TOPIC, 1, &[("cleanup.policy", "compact")]);
    let other_exporter = Source::connect(broker.address, &[]);

    let (stop, stopped) = mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(10)) == Err(RecvTimeoutError::Timeout) {
            other_exporter.produce(PROGRESS_TOPIC, 0, [r#"{"next_offset":7}"#]);
        }
    });

    let server = start(&broker, "exactly_once");
    line::succeed(&mut server.connect(), "RechargeCard", &[1, 100, 1].map(Value::Integer));
    wait_until_caught_up(&server, 1);

    drop(stop);
    writer.join().unwrap();
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn exactly_once_resumes_from_recent_and_old_checkpoints() {
    let broker = KafkaBroker::start();
    let other_exporter = Source::connect(broker.address, &[]);
    let mut server = start(&broker, "exactly_once");

    let mut rows = 0;
    let mut export_one_row_per_card = |server: &Server| {
        let mut connection = server.connect();
        for card in 1..=CARDS {
            line::succeed(&mut connection, "RechargeCard", &[card, 100, 1].map(Value::Integer));
            rows += 1;
        }
        wait_until_caught_up(server, rows);
    };

    // The search for the checkpoints covers the whole topic, then only its end, and then a wider part.
    export_one_row_per_card(&server);
    for later_records in [90_000, 0, 90_000] {
        server.kill();
        other_exporter.produce(PROGRESS_TOPIC, 0, vec![r#"{"next_offset":7}"#; later_records]);
        server.restart();
        export_one_row_per_card(&server);
    }

    check_committed(&server, &broker);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn hanging_transaction_is_reported_until_it_is_aborted() {
    let broker = KafkaBroker::start();
    broker.create_topic(PROGRESS_TOPIC, 1, &[("cleanup.policy", "compact")]);
    let properties = [("transactional.id", "hanging"), ("transaction.timeout.ms", "900000")];
    let other_exporter = Source::connect(broker.address, &properties);
    other_exporter.0.init_transactions(wait::TIMEOUT).unwrap();
    other_exporter.0.begin_transaction().unwrap();
    other_exporter.produce(PROGRESS_TOPIC, 0, [r#"{"next_offset":7}"#]);

    let server = start(&broker, "exactly_once");
    line::succeed(&mut server.connect(), "RechargeCard", &[1, 100, 1].map(Value::Integer));

    let reported = wait::until_true(|| {
        let lanes = lanes(&server);
        assert!(lanes.iter().all(|lane| lane["state"] != "running"), "{lanes:#?}");
        lanes.iter().all(|lane| lane["last_error"].to_string().contains("the transaction at offset 0"))
    });
    assert!(reported.is_some(), "{:#?}", lanes(&server));

    other_exporter.0.abort_transaction(wait::TIMEOUT).unwrap();
    wait_until_caught_up(&server, 1);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn fenced_exporter_stops() {
    let broker = KafkaBroker::start();
    let server = start(&broker, "exactly_once");
    let mut connection = server.connect();
    let mut recharge = |card| {
        let parameters = [Value::Integer(card), Value::Integer(100), Value::Integer(1)];
        line::succeed(&mut connection, "RechargeCard", &parameters);
    };

    for card in 1..=CARDS {
        recharge(card);
    }
    wait_until_caught_up(&server, CARDS as u64);
    let cluster = read_committed(&broker, TOPIC, 1)[0].cluster.clone();

    // Fence the exporter of partition 1 by reusing its transactional ID.
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", broker.address.to_string());
    config.set("transactional.id", format!("tollgate-{cluster}-test-{STREAM}-1"));

    let other_producer: rdkafka::producer::BaseProducer = config.create().expect("cannot create a producer");
    other_producer.init_transactions(wait::TIMEOUT).expect("cannot initialize transactions");
    for card in 1..=CARDS {
        recharge(card);
    }

    let stopped = wait::until(|| (lanes(&server)[1]["state"] == "stopped").then(|| lanes(&server)));
    let lanes = stopped.expect("the export did not stop");
    let error = lanes[1]["last_error"].to_string();
    assert!(error.contains("another exporter has taken over"), "{error}");
    assert!(lanes[0]["state"] == "running" && lanes[2]["state"] == "running", "{lanes:#?}");
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn exactly_once_survives_failovers() {
    let broker = KafkaBroker::start();
    let mut cluster = Cluster::start(&settings(&broker, "exactly_once"));
    load_cards(&cluster.nodes[0]);
    for round in 0..failovers() {
        let leader = cluster.leader();
        let load = Load::start(&cluster.nodes[(leader + 1) % 3], CARDS);
        wait_for_progress(&cluster.nodes[leader]);
        if round % 2 == 1 {
            cluster.fail_over();
        } else {
            // The old leader resumes in mid-transaction, after its successor has started exporting.
            cluster.nodes[leader].pause();
            cluster.wait_for_successor(leader);
            wait_for_progress(&cluster.nodes[(leader + 1) % 3]);
            cluster.nodes[leader].resume();
        }

        load.finish();
    }

    let leader = cluster.leader();
    let server = &cluster.nodes[leader];

    // The old leader may still forward calls that were buffered during its pause, so recount the rows on
    // every attempt.
    let has_sent_all = || is_caught_up(server, stream::rows(server, STREAM).len() as u64);
    wait::until_true(has_sent_all).unwrap_or_else(|| panic!("{:#?}", lanes(server)));
    check_committed(server, &broker);
}
