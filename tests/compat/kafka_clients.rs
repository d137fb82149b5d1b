//! Kafka's clients, unmodified, of many makers and versions, as a user's programs use them: records with
//! every compression, a group whose members come and go, times and offsets, administration, logins over TLS,
//! and the metro's own topics. The programs are in tests/kafka; each checks its results itself.

use crate::{
    compat::tools,
    support::{Server, Settings, certificates::Authority, line, programs},
};
use std::process::Command;
use tollgate_client::{Connection, Credentials};
use tollgate_schema::value::Value;

/// What a client that can everything is asked.
const ALL: &str = "compressions,group,seek,admin,idempotent";

/// Starts a client's program anew each time it is called.
type Start<'a> = &'a dyn Fn() -> Command;

fn python(client: &'static str) -> impl Fn() -> Command {
    let program = tools::kafka::PYTHON_CLIENTS.iter().find(|(name, _)| *name == client);
    let (_, program) = *program.expect("a client of the list");
    move || tools::kafka::python(client, program)
}

/// kcat makes no topics: the one it names is made. Others could not delete theirs for good then, for they ask
/// for them again.
const MAKES_TOPICS: &str = "[kafka]\nauto_create_topics = true\n";

fn run(start: Start<'_>, server: &Server, words: &[&str]) -> String {
    let mut command = start();
    command.arg(server.kafka.to_string()).args(words);
    programs::run(&mut command)
}

/// One client on a server of its own: the scenarios, then the metro's topics, then logins.
fn check(start: Start<'_>, scenarios: &str, more: &[&str]) {
    let server = Server::with(&Settings {
        more: if more.contains(&"--topic") { MAKES_TOPICS } else { "" },
        ..Settings::default()
    });
    let said = run(start, &server, &[&[scenarios][..], more].concat());
    assert!(said.ends_with("done\n"), "it came to its end: {said}");
    metro(start, &server, more);
    logins(start, more);
}

/// Recharges and trains go in with null keys; each alert comes out once, and the cards have the money.
fn metro(start: Start<'_>, server: &Server, more: &[&str]) {
    line::load(server);
    let mut connection = server.connect();
    for card in 1..=3 {
        line::new_card(&mut connection, card, 0);
    }
    let lines = ["1,500,3", "2,700,4", "1,20,5", "9,100,3", "3,1000,17", "2,5,1960-13-01 00:00:00"];
    let words = [&["recharge"][..], &lines, &["4,7,1,2018-05-14 10:11:12.123456"], more].concat();
    run(start, server, &words);
    assert_eq!([1, 2, 3].map(|card| balance(&mut connection, card)), [520, 700, 1000]);
    assert_eq!(one(&mut connection, "SELECT COUNT(*) FROM train_events WHERE train_id = 4"), 1);
    let words = [&["read", "CARD_ALERT_EXPORT", "5", "metro"][..], more].concat();
    let said = run(start, server, &words);
    let alerts = said.lines().filter(|line| line.starts_with('{'));
    let mut cards: Vec<String> = alerts
        .map(|line| {
            let alert: serde_json::Value = serde_json::from_str(line).expect("a record as JSON");
            let value = alert["value"].as_str().expect("a text").to_string();
            value.split(',').next().expect("a first field").to_string()
        })
        .collect();
    cards.sort();
    assert_eq!(cards, ["1", "1", "2", "3", "9"], "{said}");
}

/// The number that a query answers.
fn one(connection: &mut Connection, query: &str) -> i64 {
    let text = Value::Varchar(query.to_string());
    match line::succeed(connection, "@AdHoc", &[text]) {
        Some(Value::BigInt(number)) => number,
        Some(Value::Integer(number)) => number.into(),
        other => panic!("{query}: {other:?}"),
    }
}

fn balance(connection: &mut Connection, card: i32) -> i64 {
    one(connection, &format!("SELECT balance FROM cards WHERE card_id = {card}"))
}

/// Over TLS: each mechanism lets in who knows the password, and nobody else.
fn logins(start: Start<'_>, more: &[&str]) {
    let signer = Authority::new();
    let authority = signer.file().display().to_string();
    // Some clients try a wrong password for two seconds, in which ten refusals would lock the user out.
    let more_keys = "[security]\nlogin_attempts = 1000\n\
        [[users]]\nname = 'alice'\npassword = 'alice-secret'\nroles = ['application']\n\
        [[users]]\nname = 'admin'\npassword = 'admin-secret'\nroles = ['admin']\n";
    let (user, password) = ("admin".to_string(), "admin-secret".to_string());
    let credentials = Credentials { user, password, authorities: Some(signer.file()), certificate: None };
    let server = Server::with(&Settings {
        more: more_keys,
        made: signer.section(),
        credentials,
        ..Settings::default()
    });
    line::load(&server);
    line::new_card(&mut server.connect(), 1, 0);
    let login = |scenario: &[&str], mechanism: &str, password: &str| {
        let of_login = ["--sasl", mechanism, "--user", "alice", "--password", password, "--ca", &authority];
        let words = [scenario, &of_login, more].concat();
        run(start, &server, &words);
    };
    for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
        login(&["recharge", "1,500,3"], mechanism, "alice-secret");
        login(&["denied"], mechanism, "wrong");
    }
    assert_eq!(balance(&mut server.connect(), 1), 1500);
}

#[test]
fn kcat() {
    check(&tools::kafka::kcat, ALL, &["--topic", "kcat"]);
}

#[test]
fn confluent_kafka() {
    check(&python("confluent-kafka"), ALL, &[]);
}

#[test]
fn kafka_python_2_0() {
    // It numbers no batches.
    check(&python("kafka-python-2.0"), "compressions,group,seek,admin", &[]);
}

#[test]
fn kafka_python_2_3() {
    check(&python("kafka-python-2.3"), ALL, &[]);
}

#[test]
fn kafka_python_3() {
    check(&python("kafka-python-3.0"), ALL, &[]);
}

#[test]
fn aiokafka() {
    check(&python("aiokafka"), ALL, &[]);
}

#[test]
fn faust_streaming() {
    check(&python("faust-streaming"), "compressions,group,table", &[]);
}

#[test]
fn kafkajs() {
    check(&tools::kafka::javascript, ALL, &[]);
}

fn java(version: &str) {
    let java = tools::kafka::java(version, &tools::java_sources("tests/kafka/java/src"));
    check(&|| java.start("KafkaCaller"), ALL, &[]);
}

#[test]
fn java_2_3() {
    java(tools::kafka::JAVA_VERSIONS[0]);
}

#[test]
fn java_3_9() {
    java(tools::kafka::JAVA_VERSIONS[1]);
}

#[test]
fn java_4() {
    java(tools::kafka::JAVA_VERSIONS[2]);
}

#[test]
fn franz_go() {
    check(&|| tools::kafka::go("franz"), ALL, &[]);
}

#[test]
fn sarama() {
    check(&|| tools::kafka::go("sarama"), ALL, &[]);
}

#[test]
fn sarama_with_the_newest_versions() {
    check(&|| tools::kafka::go("sarama"), ALL, &["--newest"]);
}
