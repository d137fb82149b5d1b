//! Mined scores: replacing them while rules read them, and replaying events that predate them.

use crate::support::{
    Server,
    kafka_client::{self, KafkaClient},
    postgres::assert_like,
    postgres_client::PostgresClient,
    scores::{POLICY, sql, start},
};
use serde_json::json;
use std::{fs, fs::File};
use tempfile::TempDir;
use tollgate_formats::columnar::ParquetReader;
use tollgate_protocol::kafka::records::Compression;

fn is_blocked(server: &Server, account: &str) -> bool {
    server.post_ok("/pay", &json!({ "account": account }))["action"] == "BLOCK"
}

/// Runs `tollgate rules` in `directory`, and returns all of its output.
fn rules(server: &Server, directory: &TempDir, arguments: &str) -> String {
    let mut command = server.command(&["rules"]);
    command.args(arguments.split(' ')).args(["--url", &server.http.to_string()]);
    let output = command.current_dir(directory.path()).output().unwrap();

    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{arguments}: {text}");
    text
}

#[test]
fn spark_overwrite_of_a_table_that_rules_read_is_refused_and_its_remedy_is_atomic() {
    let (server, _directory) = start();
    let mut client = PostgresClient::connect(server.postgres);
    client.query("CREATE TABLE scores_new (tier INTEGER, risk BIGINT, account TEXT)");

    let mut overwrite = |verb: &str, table: &str| {
        client.pipeline(&[&format!("SELECT 1 FROM {table} WHERE 1=0")]);
        client.sync();
        client.pipeline(&[&format!("{verb} {table}")]);
        client.sync()
    };
    assert_eq!(overwrite("TRUNCATE TABLE ONLY", "scores_new"), "1; 2; C TRUNCATE TABLE; Z I");
    for table in ["scores", "public.\"scores\"", "ratings"] {
        assert_like(&overwrite("DROP TABLE", table), "E 55006: …policy shop.pay reads it…");
        assert_like(&overwrite("TRUNCATE TABLE ONLY", table), "E 55006: …policy shop.pay reads it…");
    }

    let refusal = overwrite("TRUNCATE TABLE ONLY", "scores");
    let remedy = refusal.split_once("one message: ").unwrap().1.split_once(" (see").unwrap().0;
    client.query("INSERT INTO scores_new VALUES (1, 5, 'ann'), (1, 95, 'eve'), (2, 95, 'eve')");
    assert_like(&client.query(remedy), "E 23505…");
    assert!(is_blocked(&server, "mallory") && !is_blocked(&server, "eve"));

    client.query("DELETE FROM scores_new WHERE tier = 2");
    assert_eq!(client.query(remedy), "C TRUNCATE TABLE; C INSERT 0 2; Z I");
    assert!(!is_blocked(&server, "mallory") && is_blocked(&server, "eve"));

    // An account that has a high risk before and after is never approved in between.
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..50).for_each(|_| assert_like(&client.query(remedy), "C TRUNCATE…")));
        while !writer.is_finished() {
            assert!(is_blocked(&server, "eve"));
        }
    });

    client.pipeline(&["TRUNCATE TABLE ONLY scores"]);
    assert_eq!(client.sync(), "1; 2; C TRUNCATE TABLE; Z I");
    assert!(!is_blocked(&server, "eve"), "other clients can truncate the table");
}

#[test]
fn upserts_from_a_staging_table_or_a_topic_keep_the_other_scores() {
    let (server, _directory) = start();
    sql(&server, "CREATE TABLE scores_new (account TEXT, risk BIGINT)");
    sql(&server, "INSERT INTO scores_new VALUES ('eve', 95)");
    let upsert = "INSERT INTO scores SELECT account, risk FROM scores_new
        ON CONFLICT (account) DO UPDATE SET risk = excluded.risk";
    assert_eq!(PostgresClient::connect(server.postgres).query(upsert), "C INSERT 0 1; Z I");
    assert!(is_blocked(&server, "eve") && is_blocked(&server, "mallory"));

    sql(&server, "CREATE TOPIC new_scores EXECUTE PROCEDURE scores.upsert");
    let records = kafka_client::batch(&["eve,5,1".to_string()], Compression::None, None);
    KafkaClient::connect(&server).produce("new_scores", 0, records.into());
    assert!(!is_blocked(&server, "eve") && is_blocked(&server, "mallory"));
}

#[test]
fn deployment_switches_rules_to_another_score_table() {
    let (server, directory) = start();
    let create = "CREATE TABLE scores_2 (account VARCHAR(32) PRIMARY KEY, risk INTEGER DEFAULT 0 NOT NULL);
        PARTITION TABLE scores_2 ON COLUMN account";
    sql(&server, create);
    sql(&server, "INSERT INTO scores_2 VALUES ('eve', 95)");
    assert!(is_blocked(&server, "mallory") && !is_blocked(&server, "eve"));

    let policy = POLICY.replace("row = \"scores\"", "row = \"scores_2\"");
    fs::write(directory.path().join("shop/pay.toml"), policy).unwrap();
    rules(&server, &directory, "deploy shop");
    assert!(!is_blocked(&server, "mallory") && is_blocked(&server, "eve"));
}

#[test]
fn replays_read_values_as_of_the_event_or_warn() {
    let (server, directory) = start();
    let events = "account,at\nmallory,2025-03-01T10:00:00Z\nmallory,2025-05-01T10:00:00Z\n";
    fs::write(directory.path().join("past.csv"), events).unwrap();
    assert!(is_blocked(&server, "mallory"));

    sql(&server, "UPDATE scores SET risk = 95");
    sql(&server, "INSERT INTO ratings VALUES ('mallory', '2025-04-01 00:00:00', 40)");
    server.post_ok("/api/v1/lists/watched", &json!({ "put": [{ "entry": "mallory" }] }));
    assert!(!rules(&server, &directory, "backtest shop").contains("current value"));

    // Imported events recorded no values.
    rules(&server, &directory, "import shop.pay past.csv");
    for command in ["backtest shop", "export shop --output set.parquet"] {
        assert_like(&rules(&server, &directory, command), "…current value of SCORES.RISK: 2;…");
    }

    let reader = ParquetReader::open(File::open(directory.path().join("set.parquet")).unwrap()).unwrap();
    let first = reader.columns().iter().position(|(name, _)| name == "mined").unwrap();
    let features =
        reader.map(|row| Vec::from_iter(row.unwrap()[first..][..3].iter().map(|value| value.as_integer())));
    let expected = [[95, 0, 0], [95, 40, 0], [90, 40, 0]];
    assert_eq!(Vec::from_iter(features), expected.map(|row| row.map(Some)));

    // The live decision did not record a column that only the new rules read.
    fs::write(directory.path().join("shop/pay.toml"), format!("{POLICY}tier = 'payer.tier'\n")).unwrap();
    let report = rules(&server, &directory, "backtest shop");
    assert_like(&report, "…current value of SCORES.RISK: 2;…current value of SCORES.TIER: 3;…");
}
