//! Tests imports from an Apache Kafka broker.

use crate::{
    compat::tools::KafkaBroker,
    support::{
        Server, Settings, ad_hoc,
        cluster::{Cluster, run_cli},
        import::{self, Source, wait_for, wait_for_offsets, wait_for_state},
        programs, scale, wait,
    },
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use rdkafka::{
    Offset, TopicPartitionList,
    admin::{AdminOptions, NewPartitions},
    consumer::Consumer as _,
    producer::{BaseRecord, Producer as _},
};
use std::{fs, time::Duration};

/// Returns the first column of a query's rows.
fn numbers(server: &Server, query: &str) -> Vec<i64> {
    let rows = ad_hoc::rows(&mut server.connect(), query);
    rows.iter().map(|row| row[0].as_integer().expect("an integer")).collect()
}

/// The policy has no event ID, so nothing but the stored offsets can prevent a second decision.
#[test]
fn every_payment_is_decided_once_and_in_order_across_kills() {
    const SCHEMA: &str = "
        CREATE TABLE pays (card BIGINT NOT NULL, number BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(9));
        PARTITION TABLE pays ON COLUMN card;
        CREATE INDEX by_card ON pays (card, at);";
    const POLICY: &str = "
        policy = 'pay'
        event = { table = 'pays', time = 'at', time_mode = 'event' }
        entities = { buyer = 'card' }
        otherwise = { action = 'PASS' }
        rule = [{ name = 'gap', when = 'buyer.pays.size() != number', action = 'GAP' }]";
    const CARDS: i64 = 50;
    const PAYMENTS_PER_KILL: i64 = 1500;

    let mut broker = KafkaBroker::start();
    broker.create_topic("pays", 6, &[]);
    let dynamic_sections = import::section("pays", broker.address, "policy = 'shop.pay'");
    let mut cluster = Cluster::start(&Settings { dynamic_sections, ..Settings::default() });
    let files = serde_json::json!({ "files": { "schema.sql": SCHEMA, "pay.toml": POLICY } });
    cluster.nodes[0].post_ok("/api/v1/packs/shop", &files);

    let source = Source::connect(broker.address, &[]);
    let mut random = SmallRng::seed_from_u64(7);
    let kills = scale(4, 20);
    for kill in 0..kills {
        let leader = cluster.leader();
        let records = |server: &Server| import::status(server, "pays")["records"].as_u64();
        let before = records(&cluster.nodes[leader]);

        for id in kill * PAYMENTS_PER_KILL..(kill + 1) * PAYMENTS_PER_KILL {
            let card = (id % CARDS).to_string();
            let value = format!(r#"{{"card": {card}, "number": {}}}"#, id / CARDS);
            source.send(BaseRecord::to("pays").key(card.as_str()).payload(value.as_str()));
        }
        source.flush();

        // Strike while batches are in flight.
        if kill % 2 == 0 {
            wait::until_true(|| records(&cluster.nodes[leader]) != before)
                .expect("the import makes progress");
        }
        wait::pause(Duration::from_millis(random.random_range(0..100)));

        if kill % 4 == 3 {
            broker.kill();
            let error = wait_for_state(&cluster.nodes[leader], "pays", "waiting");
            assert!(error.contains("cannot reach the brokers"), "{error}");
            broker.restart();
        } else {
            cluster.fail_over();
        }
    }

    let total = kills * PAYMENTS_PER_KILL;
    wait_for_offsets(&cluster.nodes[0], "pays", total);
    assert_eq!(numbers(&cluster.nodes[0], "SELECT COUNT(*) FROM pays"), [total]);
    assert_eq!(numbers(&cluster.nodes[0], "SELECT COUNT(*) FROM pays WHERE action = 'PASS'"), [total]);
}

#[test]
fn import_follows_changes_to_its_topic_and_never_skips_silently() {
    let broker = KafkaBroker::start();
    let dynamic_sections = import::section("log", broker.address, "table = 'log'\nformat = 'csv'");
    let server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
    server.volt_sql("CREATE TABLE log (number INTEGER)");
    let logged = || numbers(&server, "SELECT * FROM log ORDER BY number");
    let options = AdminOptions::new();

    let error = wait_for_state(&server, "log", "waiting");
    assert!(error.contains("topic log does not exist"), "{error}");
    broker.create_topic("log", 1, &[]);

    // Each transaction ends with a marker, and the last one is aborted.
    let transactional = Source::connect(broker.address, &[("transactional.id", "test")]);
    transactional.0.init_transactions(wait::TIMEOUT).unwrap();
    for (number, commits) in [(-1, false), (1, true), (-2, false)] {
        transactional.0.begin_transaction().unwrap();
        transactional.produce("log", 0, [number]);
        let producer = &transactional.0;
        if commits {
            producer.commit_transaction(wait::TIMEOUT)
        } else {
            producer.abort_transaction(wait::TIMEOUT)
        }
        .unwrap();
    }
    wait_for_offsets(&server, "log", 6);
    assert_eq!(logged(), [1]);

    broker
        .administer(async |admin| admin.create_partitions([&NewPartitions::new("log", 2)], &options).await)
        .unwrap();
    wait_for(&server, "log", |status| status["partitions"][1].is_object());
    let source = Source::connect(broker.address, &[]);
    source.produce("log", 1, [2]);
    wait_for_offsets(&server, "log", 7);

    // Retention overtakes the import.
    run_cli(&server, &["import", "pause", "log"]);
    source.produce("log", 1, [-3, 3]);
    let mut deleted = TopicPartitionList::new();
    deleted.add_partition_offset("log", 1, Offset::Offset(2)).unwrap();
    broker.administer(async |admin| admin.delete_records(&deleted, &options).await).unwrap();

    run_cli(&server, &["import", "resume", "log"]);
    let error = wait_for_state(&server, "log", "stopped");
    assert!(error.contains("partition 1 no longer has offset 1"), "{error}");
    run_cli(&server, &["import", "seek", "log", "--partition", "1", "--to", "earliest"]);
    wait_for_offsets(&server, "log", 9);

    // The new topic has the stored offsets too, so only its ID gives it away.
    run_cli(&server, &["import", "pause", "log"]);
    broker.administer(async |admin| admin.delete_topics(&["log"], &options).await).unwrap();
    broker.create_topic("log", 2, &[("max.message.bytes", "9000000")]);
    let source = Source::connect(broker.address, &[("message.max.bytes", "9000000")]);
    source.produce("log", 0, 10..17);
    source.produce("log", 1, 17..21);

    run_cli(&server, &["import", "resume", "log"]);
    let error = wait_for_state(&server, "log", "stopped");
    assert!(error.contains("deleted and created again"), "{error}");
    assert!(import::status(&server, "log")["lag_records"].is_null());
    assert_eq!(logged(), [1, 2, 3]);

    run_cli(&server, &["import", "seek", "log", "--to", "earliest"]);
    wait_for_offsets(&server, "log", 11);
    assert_eq!(logged(), Vec::from_iter((1..4).chain(10..21)));

    // A record that is too large for a dead letter must not block its partition.
    source.produce("log", 0, ["x".repeat(3_000_000), "21".to_string()]);
    wait_for_offsets(&server, "log", 13);
    assert_eq!(import::dead_letters(&server, "log")[0]["tollgate.truncated"], "true");
    assert_eq!(logged().last(), Some(&21));
}

#[test]
fn truncation_is_detected_after_a_pause_a_restart_and_a_restore() {
    let mut broker = KafkaBroker::start();
    broker.create_topic("log", 2, &[]);
    let source = Source::connect(broker.address, &[]);
    source.produce("log", 0, 0..20);
    source.produce("log", 1, 0..20);
    let flushed = fs::metadata(broker.segment("log", 1)).unwrap().len();
    source.produce("log", 1, 20..30);

    let dynamic_sections = import::section("log", broker.address, "table = 'log'\nformat = 'csv'");
    let mut server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
    server.volt_sql("CREATE TABLE log (number INTEGER)");
    wait_for_offsets(&server, "log", 50);
    run_cli(&server, &["import", "pause", "log"]);
    run_cli(&server, &["backup", "copy"]);

    // The stored offset is valid again in the new log.
    broker.kill();
    fs::File::options().write(true).open(broker.segment("log", 1)).unwrap().set_len(flushed).unwrap();
    broker.restart();
    Source::connect(broker.address, &[]).produce("log", 1, 100..130);

    let assert_stops = |server: &Server| {
        run_cli(server, &["import", "resume", "log"]);
        let error = wait_for_state(server, "log", "stopped");
        assert!(error.contains("partition 1 no longer has offset 30"), "{error}");
        assert_eq!(numbers(server, "SELECT COUNT(*) FROM log"), [50]);
    };
    assert_stops(&server);

    server.kill();
    server.restart();
    assert_stops(&server);

    server.kill();
    fs::remove_dir_all(server.data_directory()).unwrap();
    programs::run(&mut server.command(&["restore", "copy", "--data-dir", "data"]));
    server.restart();
    assert_stops(&server);

    // The partition that lost nothing continues in the new epoch.
    run_cli(&server, &["import", "seek", "log", "--partition", "1", "--offset", "20"]);
    Source::connect(broker.address, &[]).produce("log", 0, [130]);
    wait_for_offsets(&server, "log", 71);
    assert_eq!(
        numbers(&server, "SELECT * FROM log WHERE number >= 100 ORDER BY 1"),
        Vec::from_iter(100..=130)
    );
}

#[test]
fn open_transaction_counts_as_a_backlog() {
    let broker = KafkaBroker::start();
    broker.create_topic("log", 1, &[]);
    let dynamic_sections = import::section("log", broker.address, "table = 'log'\nformat = 'csv'");
    let server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
    server.volt_sql("CREATE TABLE log (number INTEGER)");

    let transactional = Source::connect(broker.address, &[("transactional.id", "test")]);
    transactional.0.init_transactions(wait::TIMEOUT).unwrap();
    transactional.0.begin_transaction().unwrap();
    transactional.produce("log", 0, [1]);
    Source::connect(broker.address, &[]).produce("log", 0, [2]);

    // Other imports wait for the clock that this lag is computed from.
    wait_for(&server, "log", |status| status["lag_seconds"].as_i64() >= Some(4));
    assert_eq!(numbers(&server, "SELECT COUNT(*) FROM log"), [0]);

    transactional.0.commit_transaction(wait::TIMEOUT).unwrap();
    wait_for_offsets(&server, "log", 3);
    wait_for(&server, "log", |status| status["lag_seconds"] == 0);
}

#[test]
fn compacted_topic_fills_a_table() {
    let broker = KafkaBroker::start();
    let compaction =
        [("cleanup.policy", "compact"), ("segment.ms", "50"), ("min.cleanable.dirty.ratio", "0")];
    broker.create_topic("tags", 1, &compaction);

    // Overwrite the rows until the broker has removed the first record.
    let source = Source::connect(broker.address, &[]);
    let mut total = 0;
    let is_compacted = || {
        for card in ["1", "2"] {
            source.send(BaseRecord::to("tags").key(card).payload(format!("{card},{total}").as_str()));
        }
        source.flush();
        total += 2;

        let consumer = broker.consumer(&[]);
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset("tags", 0, Offset::Beginning).unwrap();
        consumer.assign(&assignment).unwrap();
        matches!(consumer.poll(wait::TIMEOUT), Some(Ok(first)) if rdkafka::Message::offset(&first) > 0)
    };
    wait::until_true(is_compacted).expect("the broker compacts the topic");
    source.send(BaseRecord::to("tags").key("2"));
    source.flush();

    let dynamic_sections = import::section("tags", broker.address, "table = 'tags'\nformat = 'csv'");
    let server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
    server.volt_sql("CREATE TABLE tags (card BIGINT PRIMARY KEY, level BIGINT)");

    let status = wait_for_offsets(&server, "tags", total + 1);
    assert!(status["records"].as_i64() <= Some(total) && status["dead_letters"] == 0, "{status}");
    assert_eq!(numbers(&server, "SELECT level FROM tags"), [total - 2]);
}
