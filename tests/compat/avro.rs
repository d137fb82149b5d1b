//! Topics in Avro, and the schema registry behind them, as Confluent's own client uses them: records by their
//! schema's number in and out, the registry of this server or of another one, across kills.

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
fn client(server: &Server, registry: SocketAddr, scenario: &str, words: &[&str]) -> String {
    let mut command = tools::kafka::python("confluent-kafka", "avro_registry.py");
    command.arg(server.kafka.to_string()).arg(scenario).arg(registry.to_string()).args(words);
    let said = programs::run(&mut command);
    assert!(said.ends_with("done\n"), "it came to its end: {said}");
    said
}

fn balance(connection: &mut Connection, card: i32) -> Option<Value> {
    let text = Value::Varchar(format!("SELECT balance FROM cards WHERE card_id = {card}"));
    line::succeed(connection, "@AdHoc", &[text])
}

/// What the client reads from the topic of alerts: cards and amounts in order.
fn alerts(said: &str) -> Vec<i64> {
    let records = said.lines().filter(|line| line.starts_with('{'));
    let mut cards: Vec<i64> = records
        .map(|line| {
            let alert: Json = serde_json::from_str(line).expect("a record as JSON");
            alert["CARD_ID"].as_i64().unwrap_or_else(|| panic!("no card in {alert}"))
        })
        .collect();
    cards.sort_unstable();
    cards
}

/// Recharges go in by one schema, alerts come out by another, before and after a kill.
fn in_and_out(server: &mut Server, registry: SocketAddr) {
    let lines = ["3,1,500", "4,2,700", "5,1,20", "3,9,100"];
    let words = [&["recharges.avro"][..], &lines].concat();
    client(server, registry, "produce", &words);
    let balances = |server: &Server| [1, 2, 3].map(|card| balance(&mut server.connect(), card));
    assert_eq!(balances(server), [520, 700, 0].map(|cents| Some(Value::Integer(cents))));
    let said = client(server, registry, "read", &["alerts.avro", "4"]);
    assert_eq!(alerts(&said), [1, 1, 2, 9], "{said}");
    server.kill();
    server.restart();
    let words = ["recharges.avro", "6,3,42"];
    client(server, registry, "produce", &words);
    assert_eq!(balances(server), [520, 700, 42].map(|cents| Some(Value::Integer(cents))));
    let said = client(server, registry, "read", &["alerts.avro", "5"]);
    assert_eq!(alerts(&said), [1, 1, 2, 3, 9], "{said}");
}

#[test]
fn with_this_server_s_registry() {
    let mut server = start(String::new());
    let registry = server.http;
    in_and_out(&mut server, registry);
    client(&server, registry, "registry", &[]);
}

#[test]
fn with_another_registry() {
    let other = Server::start();
    let mut server = start(format!("[schema_registry]\nurl = \"http://{}\"\n", other.http));
    in_and_out(&mut server, other.http);
    let subjects = get(other.http, "/subjects");
    assert!(
        subjects.as_array().is_some_and(|names| names.contains(&json!("alerts.avro-value"))),
        "{subjects}"
    );
    let reply = http::get(server.http, "/subjects").expect("an answer");
    assert_eq!(reply.status, 404);
    let text = reply.json()["message"].to_string();
    assert!(text.contains(&other.http.to_string()), "it says where to ask: {text}");
}

/// A registry that is not there at first: rows wait for it, and records are not lost to it.
#[test]
fn a_registry_that_comes_late() {
    let mut other = Server::start();
    other.kill();
    let server = start(format!("[schema_registry]\nurl = \"http://{}\"\n", other.http));
    other.restart();
    let words = ["recharges.avro", "3,1,500"];
    client(&server, other.http, "produce", &words);
    other.kill();
    assert_eq!(balance(&mut server.connect(), 1), Some(Value::Integer(500)));
    other.restart();
    let said = client(&server, other.http, "read", &["alerts.avro", "1"]);
    assert_eq!(alerts(&said), [1], "{said}");
}

/// Rows leave for another cluster in Avro, under the names of its topics.
#[test]
fn an_export_in_avro() {
    let auto = "[kafka]\nauto_create_topics = true\n";
    let target = Server::with(&Settings { more: auto, ..Settings::default() });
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
    let said = client(&target, server.http, "read", &[topic, "2"]);
    assert_eq!(alerts(&said), [1, 2], "{said}");
}

/// Records that no schema fits become dead letters, with the reason.
#[test]
fn strangers_become_dead_letters() {
    let server = start(String::new());
    let (status, answer) = post(
        server.http,
        "/subjects/other/versions",
        &json!({ "schema": r#"{"type":"record","name":"R","fields":[{"name":"card_id","type":"string"}]}"# }),
    );
    assert_eq!(status, 200, "{answer}");
    let other = answer["id"].as_u64().expect("a number");
    let values = ["00ffffffff", "0102", "", &format!("00{other:08x}020a")];
    let words = [&["recharges.avro"][..], &values].concat();
    client(&server, server.http, "strangers", &words);
    let letters = read(&server, "recharges.avro.errors", values.len());
    let reason = |letter: &OwnedMessage| {
        let headers = letter.headers().expect("a dead letter has headers");
        let found = headers.iter().find(|header| header.key == "tollgate.error").and_then(|it| it.value);
        String::from_utf8_lossy(found.expect("a reason")).into_owned()
    };
    let reasons: Vec<String> = letters.iter().map(reason).collect();
    for part in [
        "its schema, number 4294967295, is not known",
        "does not begin with a zero byte",
        "parameter card_id (position 0)",
    ] {
        assert!(reasons.iter().any(|reason| reason.contains(part)), "{part}: {reasons:#?}");
    }
}
