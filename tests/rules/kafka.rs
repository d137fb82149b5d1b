//! Tests of events that arrive over Kafka: published decisions, dead letters, deduplication across protocols
//! and multi-partition rules.

use super::{deploy, pack_directory};
use crate::support::{Server, Settings, cluster::run_cli, http, line, stream, wait};
use rdkafka::{
    ClientConfig, Message as _, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer as _},
    message::{Headers as _, OwnedMessage},
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use serde_json::{Value as Json, json};
use std::time::Duration;
use tollgate_schema::value::Value;

fn start() -> Server {
    let server = Server::with(&Settings { packs: vec![pack_directory("payments")], ..Settings::default() });
    let tag = [Value::from("account123"), Value::TinyInt(2)];
    line::succeed(&mut server.connect(), "RISK_TAGS.insert", &tag);
    server
}

/// Returns the server's time in fractional Unix seconds, so that payments are not rejected as too old.
fn seconds(server: &Server) -> f64 {
    let health = http::get(server.http, "/api/v1/health").expect("a response").json();
    (health["timestamp_us"].as_i64().expect("a timestamp") / 1_000_000) as f64 + 0.25
}

fn produce(server: &Server, records: &[Json]) {
    produce_to(server, "transaction_topic", records, false);
}

/// Produces `records` to `topic`. With `in_order`, uses an idempotent producer and a single partition.
pub(super) fn produce_to(server: &Server, topic: &str, records: &[Json], in_order: bool) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string()).set("enable.idempotence", in_order.to_string());
    let producer: BaseProducer = config.create().expect("a producer");
    for record in records {
        let value = record.to_string();
        let mut record = BaseRecord::<(), str>::to(topic).payload(&value);
        record.partition = in_order.then_some(0);
        producer.send(record).map_err(|(error, _)| error).expect("the producer queue has capacity");
    }

    producer.flush(wait::TIMEOUT).expect("all records are acknowledged");
}

/// Reads `count` records from the start of a topic, and asserts that no more are pending.
pub(crate) fn read(server: &Server, topic: &str, count: usize) -> Vec<OwnedMessage> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string()).set("group.id", "rules");
    config.set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let mut all = TopicPartitionList::new();

    for partition in 0..i32::from(server.partitions) {
        all.add_partition_offset(topic, partition, Offset::Beginning).expect("a partition");
    }

    consumer.assign(&all).expect("assignment succeeds");
    let mut messages = Vec::new();
    while messages.len() < count {
        let message = consumer.poll(wait::TIMEOUT);
        let message =
            message.unwrap_or_else(|| panic!("expected {count} records in {topic}, got {messages:?}"));
        messages.push(message.expect("a record").detach());
    }

    assert!(consumer.poll(Duration::ZERO).is_none(), "{topic} has more than {count} records");
    messages
}

/// Returns the error message of a dead letter.
fn reason(letter: &OwnedMessage) -> String {
    let error = letter.headers().expect("headers").iter().find(|header| header.key == "tollgate.error");
    String::from_utf8_lossy(error.expect("an error header").value.expect("a string")).into_owned()
}

fn payment(id: &str, account: &str, amount: impl Into<Json>, timestamp: f64) -> Json {
    json!({ "transaction_id": id, "account_id": account, "amount": amount.into(), "timestamp": timestamp })
}

#[test]
fn records_are_decided_by_account_risk_level() {
    let server = start();
    let at = seconds(&server);
    let records = [
        payment("tx1001", "account123", 12_000, at),
        payment("tx1002", "account123", 5_000.01, at),
        payment("tx1003", "account123", 5_000, at),
        payment("tx1004", "nobody knows it", 12_000, at),
        payment("tx1005", "account123", "much", at),
        json!({ "transaction_id": "tx1006", "amount": 1, "timestamp": at }),
    ];
    produce(&server, &records);

    let decided = read(&server, "DECISIONS", 4);
    let mut decided: Vec<(String, Json)> = decided
        .iter()
        .map(|record| {
            let key = String::from_utf8(record.key().expect("a key").to_vec()).expect("a string");
            (key, serde_json::from_slice(record.payload().expect("a value")).expect("JSON"))
        })
        .collect();
    decided.sort_by(|(left, _), (right, _)| left.cmp(right));
    let expected = [
        ("tx1001", "BLOCK", json!("high")),
        ("tx1002", "BLOCK", json!("medium")),
        ("tx1003", "PASS", Json::Null),
        ("tx1004", "PASS", Json::Null),
    ];
    for ((key, record), (id, decision, severity)) in decided.iter().zip(expected) {
        let transaction_id = &record["TRANSACTION_ID"];
        let actual = (&record["DECISION"], &record["SEVERITY"]);
        assert_eq!((key.as_str(), transaction_id), (id, &json!(id)));
        assert_eq!(actual, (&json!(decision), &severity), "{record}");
    }

    let mut dead: Vec<(String, String)> = read(&server, "transaction_topic.errors", 2)
        .iter()
        .map(|record| {
            (String::from_utf8_lossy(record.payload().expect("the value")).into_owned(), reason(record))
        })
        .collect();
    dead.sort();
    let [(with_bad_amount, not_a_number), (without_account, missing)] = &dead[..] else {
        panic!("expected two dead letters: {dead:?}")
    };
    assert_eq!((without_account, with_bad_amount), (&records[5].to_string(), &records[4].to_string()));
    assert!(missing.starts_with("account_id: ") && missing.contains("is missing"), "{missing}");
    assert!(not_a_number.starts_with("amount: "), "{not_a_number}");

    // The six records count as calls, as does the insert that tagged the account.
    let metrics = http::get(server.http, "/metrics").expect("a response").body;
    assert!(metrics.contains("tollgate_call_duration_seconds_count 7\n"), "{metrics}");
}

#[test]
fn payment_is_deduplicated_across_http_and_kafka() {
    let mut server = start();
    let at = seconds(&server);
    let post = |server: &Server, payment: &Json| {
        let reply = http::post_json(server.http, "/api/v1/transactions", &payment).expect("a response");
        assert_eq!(reply.status, 200, "{}", reply.body);
        reply.body
    };
    let payments =
        [payment("tx1", "account123", 12_000, at), payment("tx2", "account123", 6_000.5, at + 0.125)];
    let first = post(&server, &payments[0]);
    produce(&server, &payments);
    let second = post(&server, &payments[1]);
    assert_eq!(post(&server, &payments[0]), first);
    assert!(first.contains("\"BLOCK\"") && first.contains("\"high\""), "{first}");
    assert!(second.contains("\"BLOCK\"") && second.contains("\"medium\""), "{second}");

    // Each payment has one decision, although both were sent more than once.
    assert_eq!(stream::rows(&server, "DECISIONS").len(), 2);

    let count = [Value::from("SELECT COUNT(*) FROM transactions")];
    assert_eq!(line::succeed(&mut server.connect(), "@AdHoc", &count), Some(Value::BigInt(2)));

    // A different payment with the same ID is rejected over both protocols.
    let other = payment("tx1", "account123", 1, at);
    let reply = http::post_json(server.http, "/api/v1/transactions", &other).expect("a response");
    assert!(reply.status == 409 && reply.body.contains("a different amount"), "{}", reply.body);

    produce(&server, &[other]);
    let actual = reason(&read(&server, "transaction_topic.errors", 1)[0]);
    assert!(actual.starts_with("transaction_id tx1 was already decided with a different amount"), "{actual}");

    server.kill();
    server.restart();
    assert_eq!(post(&server, &payments[0]), first);
    assert_eq!(post(&server, &payments[1]), second);
}

const VISITS: &str = "
    CREATE TABLE visits (who INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(9), device_id VARCHAR(9), action VARCHAR(8));
    PARTITION TABLE visits ON COLUMN who;
    CREATE INDEX of_who ON visits (who, at);
    CREATE INDEX of_device ON visits (device_id, at);";

const VISIT: &str = r#"
    policy = "visit"
    procedure = "Visit"
    event = { table = "visits", time = "at", id = "id", history = "visits", optional_fields = ["device_id"] }
    entities = { guest = "who", device = { column = "device_id", read = "strict" } }
    kafka = { topic = "visits", record = { who = "who", id = "id", device_id = "device_id" } }
    lists = { shared = "device_id" }
    otherwise = { action = "ACCEPT" }

    [[rule]]
    name = "listed"
    when = "device_id in lists.shared"
    action = "BLOCK"
"#;

const SECOND_VISIT: &str = r#"
    [[rule]]
    name = "second"
    when = 'device.visits.within("1h").size() > 0'
    action = "REVIEW"
    list = { shared = "1h" }
"#;

/// Guests in all partitions share one device. Each record must see the writes of earlier records in its
/// batch.
#[test]
fn topic_switches_to_multi_partition_evaluation_when_rules_require_it() {
    let mut server = Server::start();
    let deploy = |server: &Server, policy: &str| {
        let reply = deploy(server, "visits", &[("schema.sql", VISITS), ("visit.toml", policy)], None);
        assert_eq!(reply.status, 200, "{}", reply.body);
        reply.body
    };
    let produce_visits = |server: &Server, records: &[Json]| produce_to(server, "visits", records, true);
    let visit = |who: i32, device: &str| json!({ "who": who, "id": format!("v{who}"), "device_id": device });
    let count = |server: &Server, condition: &str| {
        let count = [Value::from(format!("SELECT COUNT(*) FROM visits WHERE {condition}").as_str())];
        line::succeed(&mut server.connect(), "@AdHoc", &count).and_then(|count| count.as_integer())
    };

    deploy(&server, VISIT);
    produce_visits(&server, &[visit(100, "d0"), visit(101, "d0")]);
    let receipt = deploy(&server, &format!("{VISIT}{SECOND_VISIT}"));
    assert!(receipt.contains("now runs as a multi-partition transaction"), "{receipt}");

    let invalid = [json!({ "who": "nobody" }), json!({ "id": "no key" }), visit(100, "another")];
    let records =
        (0..20).map(|who| visit(who, "d1")).chain(invalid).chain([visit(0, "d1"), visit(102, "d0")]);
    produce_visits(&server, &Vec::from_iter(records));
    let metrics = || http::get(server.http, "/metrics").expect("a response").body;
    let is_counted = || metrics().contains("tollgate_decisions_total{outcome=\"fraud\"} 18\n");
    assert!(wait::until_true(is_counted).is_some(), "{}", metrics());

    server.kill();
    server.restart();

    assert_eq!(count(&server, "action = 'ACCEPT' AND who IN (0, 100, 101)"), Some(3));
    assert_eq!(count(&server, "action = 'REVIEW' AND who IN (1, 102)"), Some(2));
    assert_eq!(count(&server, "action = 'BLOCK'"), Some(18));
    assert_eq!(count(&server, "who >= 0"), Some(23));
    let reasons: Vec<_> = read(&server, "visits.errors", 3).iter().map(reason).collect();
    let count_of = |text: &str| reasons.iter().filter(|reason| reason.contains(text)).count();
    assert_eq!((count_of("who: "), count_of("a different device_id")), (2, 1), "{reasons:?}");

    deploy(&server, VISIT);
    produce_visits(&server, &[visit(103, "d1"), visit(104, "d0"), visit(105, "d2"), visit(106, "d2")]);
    assert_eq!(count(&server, "who > 102 AND action = 'BLOCK'"), Some(2));
    assert_eq!(count(&server, "who > 102 AND action = 'ACCEPT'"), Some(2));

    // An empty key identifies no device, so these guests do not share one.
    deploy(&server, &format!("{VISIT}{SECOND_VISIT}"));
    produce_visits(&server, &[visit(107, ""), visit(108, "")]);
    let explanation =
        |id: &str| http::get(server.http, &format!("/api/v1/decisions/{id}")).expect("a response").body;
    let listed = explanation("v1");
    let empty = explanation("v108");
    assert!(listed.contains("second adds this device_id to list shared"), "{listed}");
    assert!(empty.contains(r#""sentence":"ACCEPT"#) && !empty.contains("to list"), "{empty}");
}

const COUNTED_VISIT: &str = r#"
    policy = "visit"
    procedure = "Visit"
    event = { table = "visits", time = "at", id = "id", history = "visits" }
    entities = { guest = "who" }
    kafka = { topic = "visits", record = { who = { from = "guest.number", above = 0 }, id = "id" } }
    otherwise = { action = "ACCEPT" }

    [[rule]]
    name = "regular"
    when = 'guest.visits.within("1h").size() >= 100'
    action = "REVIEW"
"#;

/// Deploys `COUNTED_VISIT` with additional DDL and `[kafka]` settings.
fn deploy_counted_visits(server: &Server, extra_ddl: &str, kafka_settings: &str) {
    let schema = format!("{VISITS}\n{extra_ddl}");
    let policy =
        COUNTED_VISIT.replace(r#"topic = "visits","#, &format!(r#"topic = "visits", {kafka_settings}"#));
    let reply = deploy(server, "visits", &[("schema.sql", &schema), ("visit.toml", &policy)], None);
    assert_eq!(reply.status, 200, "{}", reply.body);
}

fn counted_visit(who: i32, id: i32) -> Json {
    json!({ "guest": { "number": who }, "id": format!("{id:04}") })
}

/// A batch this large is decoded in several steps and evaluated on the executor threads.
#[test]
fn large_batch_is_evaluated_in_order() {
    let server = Server::start();
    deploy_counted_visits(&server, "CREATE TOPIC visits\nEXECUTE PROCEDURE Visit;", "");
    let records: Vec<_> = (0..900).map(|id| counted_visit(1 + id % 6, id)).collect();
    produce_to(&server, "visits", &records, true);

    for (action, expected) in [("ACCEPT", "id < '0600'"), ("REVIEW", "id >= '0600'")] {
        let count = format!("SELECT COUNT(*) FROM visits WHERE action = '{action}' AND {expected}");
        let count = server.volt_sql(&count);
        assert_eq!(count, Some(Value::BigInt(if action == "ACCEPT" { 600 } else { 300 })));
    }
}

#[test]
fn on_error_setting_follows_deployment_and_rollback() {
    let server = Server::start();
    let comment = "/* CREATE TOPIC visits is done by the server */";
    deploy_counted_visits(&server, comment, "");
    produce_to(&server, "visits", &[counted_visit(0, 1)], true);
    deploy_counted_visits(&server, comment, "on_error = 'skip',");
    produce_to(&server, "visits", &[counted_visit(0, 2)], true);
    run_cli(&server, &["rules", "rollback", "visits"]);
    produce_to(&server, "visits", &[counted_visit(0, 3)], true);

    let dead = read(&server, "visits.errors", 2);
    let ids = dead.iter().map(|letter| serde_json::from_slice::<Json>(letter.payload().expect("a value")));
    assert_eq!(Vec::from_iter(ids.map(|record| record.expect("JSON")["id"].clone())), ["0001", "0003"]);
    assert_eq!(reason(&dead[0]), "guest.number: must be greater than 0");
}

/// Different partitions can execute records of one batch with identical timestamps.
#[test]
fn events_without_ids_get_unique_decision_ids_across_partitions() {
    const EVENTS: usize = 400;

    let schema = "CREATE TABLE uses (who BIGINT NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(32));
        PARTITION TABLE uses ON COLUMN who;
        CREATE INDEX uses_in_order ON uses (who, at);";
    let policy = "policy = 'uses'\nevent = { table = 'uses', time = 'at', columns.id = 'decision.id' }
        kafka.topic = 'used'\notherwise.action = 'PASS'";
    let server = Server::with(&Settings::default());
    let pack = json!({ "files": { "schema.sql": schema, "uses.toml": policy } }).to_string();
    let deployed = server.post("/api/v1/packs/uses", &pack);
    assert_eq!(deployed.status, 200, "{}", deployed.body);

    produce_to(&server, "used", &(0..EVENTS).map(|who| json!({ "who": who })).collect::<Vec<_>>(), true);
    let query = json!({ "sql": "SELECT COUNT(DISTINCT id) FROM uses" }).to_string();
    let counted = server.post("/api/v1/sql", &query).body;
    assert!(counted.contains(&format!("[[{EVENTS}]]")), "{counted}");
}
