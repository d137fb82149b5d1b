//! Topics that execute multi-partition and unpartitioned procedures.

use super::TABLES;
use crate::support::{Server, Settings, kafka_client::KafkaClient, postgres_client::PostgresClient};
use tollgate_protocol::kafka::{
    messages::ErrorCode,
    records::{BatchWriter, Compression, NewRecord, Producer},
};

#[track_caller]
fn assert_row(server: &Server, query: &str, row: &str) {
    assert_eq!(PostgresClient::connect(server.postgres).query(query), format!("T; D {row}; C SELECT 1; Z I"));
}

/// Sends a batch as an idempotent producer.
fn produce(server: &Server, topic: &str, base_sequence: i32, records: &[&str]) {
    let mut writer = BatchWriter::new();
    for record in records {
        // Retention would delete a dead letter with an old timestamp. A future one becomes the current time.
        let timestamp_ms = 1 << 42;
        let value = Some(record.as_bytes());
        writer.push(&NewRecord { timestamp_ms, value, ..NewRecord::default() });
    }

    let batch = writer.finish(Compression::None, Some(Producer { id: 7, epoch: 0, base_sequence })).unwrap();
    let response = KafkaClient::connect(server).produce(topic, 1, batch.to_vec().into());
    assert_eq!((response.error, response.base_offset), (ErrorCode::None, base_sequence.into()));
}

/// Returns the sorted values of a topic's `count` dead letters.
fn dead_letters(server: &Server, topic: &str, count: usize) -> Vec<String> {
    let letters = crate::rules::kafka::read(server, &format!("{topic}.errors"), count);
    let values = letters.iter().filter_map(rdkafka::Message::payload);
    let mut values = Vec::from_iter(values.map(|value| String::from_utf8_lossy(value).into_owned()));
    values.sort();
    values
}

#[test]
fn transfers_run_in_order_and_exactly_once() {
    let pack = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/plpgsql/p2p");
    let mut server = Server::with(&Settings { packs: vec![pack.into()], ..Settings::default() });
    server.volt_sql(include_str!("../../examples/plpgsql/transfer.sql"));
    server.volt_sql("CREATE TOPIC tr EXECUTE PROCEDURE transfer");
    server.volt_sql("INSERT INTO p2p_accounts VALUES (1, 100), (2, 0), (3, 0), (4, 0), (5, 0)");

    // Each transfer spends the money of the previous one. The one to account 99 fails after its debit.
    let records = ["1,2,50", "2,99,50", "2,3,40", "x", "3,4,30", "4,5,31", "4,5,20"];
    produce(&server, "tr", 0, &records);
    server.kill();
    server.restart();
    produce(&server, "tr", 0, &records);
    assert_row(
        &server,
        "SELECT array_agg(balance ORDER BY account_id) FROM p2p_accounts",
        "{50,10,10,10,20}",
    );
    assert_row(&server, "SELECT count(*) FROM p2p_transfers", "4");
    assert_eq!(dead_letters(&server, "tr", 3), ["2,99,50", "4,5,31", "x"]);
}

#[test]
fn topic_follows_replacements_of_its_procedure() {
    const KEYED: &str = "(k int) PARTITION ON TABLE accounts COLUMN id";
    const LOCAL: &str = "UPDATE accounts SET cents = cents + 1 WHERE id = k";
    const GLOBAL: &str = "UPDATE accounts SET cents = cents + 1";

    let server = Server::start();
    server.volt_sql(TABLES);
    server.volt_sql("INSERT INTO accounts VALUES (1, 0), (2, 0), (3, 0)");

    let keys = ["1", "2", "3"];
    let versions = [
        (KEYED, LOCAL, keys, "3"),
        (KEYED, GLOBAL, keys, "12"),
        ("(k int)", GLOBAL, keys, "21"),
        ("(k int)", "IF k = 2 THEN RAISE 'two'; END IF", keys, "21"),
        (KEYED, LOCAL, keys, "24"),
        ("()", GLOBAL, [""; 3], "33"),
    ];

    for (sequence, (head, body, records, total)) in (0..).step_by(3).zip(versions) {
        server.volt_sql(&format!(
            "CREATE OR REPLACE PROCEDURE p{head} LANGUAGE plpgsql AS $$BEGIN {body}; END$$"
        ));
        if sequence == 0 {
            server.volt_sql("CREATE TOPIC calls EXECUTE PROCEDURE p");
        } else {
            produce(&server, "calls", sequence - 3, &keys);
        }

        produce(&server, "calls", sequence, &records);
        assert_row(&server, "SELECT sum(cents) FROM accounts", total);
    }

    assert_eq!(dead_letters(&server, "calls", 1), ["2"]);
}
