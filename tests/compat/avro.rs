//! Tests record formats and the schema registry with Confluent's Python client. Covers both the built-in
//! registry and an external one, including recovery after a crash.

use crate::{
    compat::tools,
    support::{
        Server, Settings,
        avro::{get, post, read, start},
        http, line, programs,
    },
};
use rdkafka::{
    Message as _,
    message::{Headers as _, OwnedMessage},
};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use tollgate_client::Connection;
use tollgate_schema::value::Value;

/// Runs the client and returns its output.
fn client(server: &Server, registry: SocketAddr, scenario: &str, arguments: &[&str]) -> String {
    let mut command = tools::kafka::python("confluent-kafka", "avro_registry.py");
    command.arg(server.kafka.to_string()).arg(scenario).arg(registry.to_string()).args(arguments);
    let output = programs::run(&mut command);
    assert!(output.ends_with("done\n"), "the client did not finish: {output}");
    output
}

fn balance(connection: &mut Connection, card: i32) -> Option<Value> {
    let text = Value::Varchar(format!("SELECT balance FROM cards WHERE card_id = {card}"));
    line::succeed(connection, "@AdHoc", &[text])
}

/// Returns the sorted card IDs of the alerts in the client's output.
fn alerts(output: &str) -> Vec<i64> {
    let records = output.lines().filter(|line| line.starts_with('{'));
    let mut cards: Vec<i64> = records
        .map(|line| {
            let alert: Json = serde_json::from_str(line).expect("valid JSON record");
            alert["CARD_ID"].as_i64().unwrap_or_else(|| panic!("no card in {alert}"))
        })
        .collect();

    cards.sort_unstable();
    cards
}

/// Produces recharges and consumes the resulting alerts, before and after killing the server.
fn check_round_trip(server: &mut Server, registry: SocketAddr) {
    let lines = ["3,1,500", "4,2,700", "5,1,20", "3,9,100"];
    let arguments = [&["recharges.avro"][..], &lines].concat();
    client(server, registry, "produce", &arguments);

    let balances = |server: &Server| [1, 2, 3].map(|card| balance(&mut server.connect(), card));
    assert_eq!(balances(server), [520, 700, 0].map(|cents| Some(Value::Integer(cents))));

    let output = client(server, registry, "read", &["alerts.avro", "4"]);
    assert_eq!(alerts(&output), [1, 1, 2, 9], "{output}");

    server.kill();
    server.restart();
    let arguments = ["recharges.avro", "6,3,42"];
    client(server, registry, "produce", &arguments);
    assert_eq!(balances(server), [520, 700, 42].map(|cents| Some(Value::Integer(cents))));

    let output = client(server, registry, "read", &["alerts.avro", "5"]);
    assert_eq!(alerts(&output), [1, 1, 2, 3, 9], "{output}");
}

#[test]
fn round_trip_with_built_in_registry() {
    let mut server = start(String::new());
    let registry = server.http;
    check_round_trip(&mut server, registry);
    client(&server, registry, "registry", &[]);
}

#[test]
fn round_trip_with_external_registry() {
    let other = Server::start();
    let mut server = start(format!("[schema_registry]\nurl = \"http://{}\"\n", other.http));
    check_round_trip(&mut server, other.http);

    let subjects = get(other.http, "/subjects");
    assert!(
        subjects.as_array().is_some_and(|names| names.contains(&json!("alerts.avro-value"))),
        "{subjects}"
    );

    let reply = http::get(server.http, "/subjects").expect("HTTP request failed");
    assert_eq!(reply.status, 404);

    let text = reply.json()["message"].to_string();
    assert!(text.contains(&other.http.to_string()), "the error must name the external registry: {text}");
}

/// Exported rows wait for an unavailable registry, and no records are lost.
#[test]
fn registry_outage_loses_no_records() {
    let mut other = Server::start();
    other.kill();
    let server = start(format!("[schema_registry]\nurl = \"http://{}\"\n", other.http));
    other.restart();

    let arguments = ["recharges.avro", "3,1,500"];
    client(&server, other.http, "produce", &arguments);
    other.kill();
    assert_eq!(balance(&mut server.connect(), 1), Some(Value::Integer(500)));

    other.restart();
    let output = client(&server, other.http, "read", &["alerts.avro", "1"]);
    assert_eq!(alerts(&output), [1], "{output}");
}

/// The export registers its schemas under the topic names of the target cluster.
#[test]
fn avro_export_registers_target_topic_subjects() {
    let auto = "[kafka]\nauto_create_topics = true\n";
    let target = Server::with(&Settings { sections: auto, ..Settings::default() });
    let server = start(format!(
        "[[export]]\nname = \"avro\"\nbrokers = \"{}\"\nstreams = [\"card_alert_export\"]\n\
         topic_prefix = \"metro.\"\nformat = \"avro\"\n",
        target.kafka
    ));

    for (card, cents) in [(1, 500), (2, 700)] {
        let arguments = [card, cents, 1].map(Value::Integer);
        line::succeed(&mut server.connect(), "RechargeCard", &arguments);
    }

    let topic = "metro.CARD_ALERT_EXPORT";
    let arrived = read(&target, topic, 2);
    assert!(arrived.iter().all(|message| message.payload().is_some_and(|value| value[0] == 0)));

    let subjects = get(server.http, "/subjects").to_string();
    assert!(subjects.contains("\"metro.CARD_ALERT_EXPORT-value\""), "{subjects}");

    let output = client(&target, server.http, "read", &[topic, "2"]);
    assert_eq!(alerts(&output), [1, 2], "{output}");
}

#[test]
fn undecodable_records_become_dead_letters() {
    let server = start(String::new());
    let (status, response) = post(
        server.http,
        "/subjects/other/versions",
        &json!({ "schema": r#"{"type":"record","name":"R","fields":[{"name":"card_id","type":"string"}]}"# }),
    );
    assert_eq!(status, 200, "{response}");

    let other = response["id"].as_u64().expect("numeric schema ID");
    let values = ["00ffffffff", "0102", "", &format!("00{other:08x}020a")];
    let arguments = [&["recharges.avro"][..], &values].concat();
    client(&server, server.http, "produce_raw", &arguments);

    let dead_letters = read(&server, "recharges.avro.errors", values.len());
    let reason = |letter: &OwnedMessage| {
        let headers = letter.headers().expect("a dead letter has headers");
        let found =
            headers.iter().find(|header| header.key == "tollgate.error").and_then(|header| header.value);
        String::from_utf8_lossy(found.expect("missing error header")).into_owned()
    };

    let reasons: Vec<String> = dead_letters.iter().map(reason).collect();
    for part in [
        "unknown schema ID 4294967295",
        "missing Confluent header: expected a zero byte",
        "parameter card_id (position 0)",
    ] {
        assert!(reasons.iter().any(|reason| reason.contains(part)), "{part}: {reasons:#?}");
    }
}

/// Sends the same nested record in each format, to a table and to a policy that tokenizes one of its fields.
#[test]
fn nested_records_reach_tables_and_policies_in_every_format() {
    const FORMATS: [&str; 3] = ["avro", "json", "protobuf"];

    let directory = tempfile::tempdir().unwrap();
    let pack = directory.path().join("pay");
    let mut schema = String::new();
    std::fs::create_dir(&pack).unwrap();

    for format in FORMATS {
        for table in ["rows", "events"] {
            schema += &format!(
                "CREATE TABLE {format}_{table} (id BIGINT NOT NULL, at TIMESTAMP NOT NULL, amount DECIMAL,
                   device_os VARCHAR(9), tagged TINYINT, pan VARCHAR(64 BYTES));
                 PARTITION TABLE {format}_{table} ON COLUMN id;
                 CREATE INDEX {format}_{table}_in_order ON {format}_{table} (id, at);"
            );
        }

        // The records lack two of the columns, and have other fields.
        schema += &format!(
            "CREATE TOPIC {format}_in EXECUTE PROCEDURE {format}_rows.insert FORMAT {format}
               PROPERTIES (unknown_fields=ignore);"
        );
        let at = if format == "avro" { "milliseconds(at)" } else { "at" };
        let policy = format!(
            "policy = 'pay_{format}'
             event = {{ table = '{format}_events', time = 'at', time_mode = 'replay', tokens = ['pan'] }}
             entities = {{ payer = 'id' }}
             otherwise = {{ action = 'PASS' }}
             rule = [{{ name = 'never', when = 'id < 0', action = 'REFUSE' }}]
             [kafka]
             topic = '{format}_policy'
             format = '{format}'
             [kafka.record]
             id = 'id'
             at = '{at}'
             amount = 'amount'
             device_os = 'device.os'
             tagged = 'given(tags)'
             pan = 'device.pan'"
        );
        std::fs::write(pack.join(format!("{format}.toml")), policy).unwrap();
    }

    std::fs::write(pack.join("schema.sql"), schema).unwrap();

    let keys = "token_key_file = 'key'";
    let shell = "echo a-key-that-is-long-enough-for-tokens >key";
    let registry = Server::start();
    let dynamic_sections = format!("[schema_registry]\nurl = 'http://{}'\n", registry.http);
    let server =
        Server::with(&Settings { packs: vec![pack], keys, shell, dynamic_sections, ..Settings::default() });
    let mut command = tools::kafka::python("confluent-kafka", "nested_records.py");
    programs::run(command.arg(server.kafka.to_string()).arg("produce").arg(registry.http.to_string()));

    for format in FORMATS {
        for (table, condition) in [("rows", "pan IS NULL"), ("events", "tagged = 1 AND pan LIKE 'tok_%'")] {
            let query = format!(
                "SELECT id FROM {format}_{table} WHERE at = '2026-03-02 10:00:00.25' AND amount = 12.5 \
                 AND device_os = 'linux' AND {condition}"
            );
            let found = server.volt_sql(&query);
            assert_eq!(found, Some(Value::BigInt(7)), "{query}");
        }
    }
}
