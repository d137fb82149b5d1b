//! Tests unmodified Kafka clients in several languages and versions. The scenarios cover compression,
//! consumer groups, offsets, administration, SASL over TLS and the metro topics. The programs in
//! `tests/kafka` contain most of the assertions.

use crate::{
    compat::tools,
    support::{Server, Settings, certificates::Authority, line, programs},
};
use std::process::Command;
use tollgate_client::{Connection, Credentials};
use tollgate_schema::value::Value;

/// The scenarios for a client that supports every feature.
const ALL_SCENARIOS: &str = "compressions,group,seek,admin,idempotent";

/// A function that returns a new command for a client program.
type Launcher<'a> = &'a dyn Fn() -> Command;

fn python(client: &'static str) -> impl Fn() -> Command {
    let program = tools::kafka::PYTHON_CLIENTS.iter().find(|(name, _)| *name == client);
    let (_, program) = *program.expect("unknown Python client");
    move || tools::kafka::python(client, program)
}

/// Server configuration for kcat, which cannot create topics. The other clients run without automatic topic
/// creation, because it would let their metadata requests recreate the topics they delete.
const AUTO_CREATE_TOPICS: &str = "[kafka]\nauto_create_topics = true\n";

fn run(start: Launcher<'_>, server: &Server, arguments: &[&str]) -> String {
    let mut command = start();
    command.arg(server.kafka.to_string()).args(arguments);
    programs::run(&mut command)
}

/// Tests one client on a fresh server: first `scenarios`, then the metro topics, then authentication.
fn check(start: Launcher<'_>, scenarios: &str, extra_arguments: &[&str]) {
    let server = Server::with(&Settings {
        sections: if extra_arguments.contains(&"--topic") { AUTO_CREATE_TOPICS } else { "" },
        ..Settings::default()
    });
    let output = run(start, &server, &[&[scenarios][..], extra_arguments].concat());
    assert!(output.ends_with("done\n"), "the client did not finish: {output}");

    check_metro_topics(start, &server, extra_arguments);
    check_logins(start, extra_arguments);
}

/// Produces recharges and train events with null keys, then checks the balances and that each alert is
/// delivered once.
fn check_metro_topics(start: Launcher<'_>, server: &Server, extra_arguments: &[&str]) {
    line::load(server);
    let mut connection = server.connect();
    for card in 1..=3 {
        line::new_card(&mut connection, card, 0);
    }

    let lines = ["1,500,3", "2,700,4", "1,20,5", "9,100,3", "3,1000,17", "2,5,1960-13-01 00:00:00"];
    let arguments =
        [&["recharge"][..], &lines, &["4,7,1,2018-05-14 10:11:12.123456"], extra_arguments].concat();
    run(start, server, &arguments);
    assert_eq!([1, 2, 3].map(|card| balance(&mut connection, card)), [520, 700, 1000]);
    assert_eq!(query_scalar(&mut connection, "SELECT COUNT(*) FROM train_events WHERE train_id = 4"), 1);

    let arguments = [&["read", "CARD_ALERT_EXPORT", "5", "metro"][..], extra_arguments].concat();
    let output = run(start, server, &arguments);
    let alerts = output.lines().filter(|line| line.starts_with('{'));
    let mut cards: Vec<String> = alerts
        .map(|line| {
            let alert: serde_json::Value = serde_json::from_str(line).expect("valid JSON record");
            let value = alert["value"].as_str().expect("string value").to_string();
            value.split(',').next().expect("at least one field").to_string()
        })
        .collect();

    cards.sort();
    assert_eq!(cards, ["1", "1", "2", "3", "9"], "{output}");
}

/// Runs a query that returns a single integer.
fn query_scalar(connection: &mut Connection, query: &str) -> i64 {
    let text = Value::Varchar(query.to_string());
    match line::succeed(connection, "@AdHoc", &[text]) {
        Some(Value::BigInt(number)) => number,
        Some(Value::Integer(number)) => number.into(),
        other => panic!("{query}: {other:?}"),
    }
}

fn balance(connection: &mut Connection, card: i32) -> i64 {
    query_scalar(connection, &format!("SELECT balance FROM cards WHERE card_id = {card}"))
}

/// Checks that each SASL mechanism, over TLS, accepts the correct password and rejects a wrong one.
fn check_logins(start: Launcher<'_>, extra_arguments: &[&str]) {
    let signer = Authority::new();
    let authority = signer.file().display().to_string();

    // Some clients retry a wrong password for two seconds, which would trigger the default lockout.
    let users_config = "[security]\nlogin_attempts = 1000\n\
        [[users]]\nname = 'alice'\npassword = 'alice-secret'\nroles = ['application']\n\
        [[users]]\nname = 'admin'\npassword = 'admin-secret'\nroles = ['admin']\n";
    let user = "admin".to_string();
    let password = "admin-secret".to_string();
    let credentials = Credentials { user, password, ca_file: Some(signer.file()), certificate: None };
    let server = Server::with(&Settings {
        sections: users_config,
        dynamic_sections: signer.section(),
        credentials,
        ..Settings::default()
    });

    line::load(&server);
    line::new_card(&mut server.connect(), 1, 0);

    let login = |scenario: &[&str], mechanism: &str, password: &str| {
        let login_arguments =
            ["--sasl", mechanism, "--user", "alice", "--password", password, "--ca", &authority];
        let arguments = [scenario, &login_arguments, extra_arguments].concat();
        run(start, &server, &arguments);
    };

    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        login(&["recharge", "1,500,3"], mechanism, "alice-secret");
        login(&["denied"], mechanism, "wrong");
    }

    assert_eq!(balance(&mut server.connect(), 1), 1500);
}

#[test]
fn kcat() {
    check(&tools::kafka::kcat, ALL_SCENARIOS, &["--topic", "kcat"]);
}

#[test]
fn confluent_kafka() {
    check(&python("confluent-kafka"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn kafka_python_2_0() {
    // This version has no idempotent producer.
    check(&python("kafka-python-2.0"), "compressions,group,seek,admin", &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn kafka_python_2_3() {
    check(&python("kafka-python-2.3"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn kafka_python_3() {
    check(&python("kafka-python-3.0"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn aiokafka() {
    check(&python("aiokafka"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn faust_streaming() {
    check(&python("faust-streaming"), "compressions,group,table", &[]);
}

#[test]
fn kafkajs() {
    check(&tools::kafka::javascript, ALL_SCENARIOS, &[]);
}

fn java(version: &str) {
    let java = tools::kafka::java(version, &tools::java_sources("tests/kafka/java/src"));
    check(&|| java.start("KafkaCaller"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn java_2_3() {
    java(tools::kafka::JAVA_VERSIONS[0]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn java_3_9() {
    java(tools::kafka::JAVA_VERSIONS[1]);
}

#[test]
fn java_4() {
    java(tools::kafka::JAVA_VERSIONS[2]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn franz_go() {
    check(&|| tools::kafka::go("franz"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn sarama() {
    check(&|| tools::kafka::go("sarama"), ALL_SCENARIOS, &[]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn sarama_with_newest_protocol() {
    check(&|| tools::kafka::go("sarama"), ALL_SCENARIOS, &["--newest"]);
}
