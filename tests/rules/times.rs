//! Tests of the event timestamp formats that common libraries produce, including UTC offsets, omitted seconds
//! and nanoseconds.

use super::write_pack;
use crate::support::{Server, Settings, ad_hoc, wait};
use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use serde_json::json;
use tollgate_schema::value::{Value, timestamp::parse_timestamp};

const SCHEMA: &str = "
CREATE TABLE payments (
  user_id         VARCHAR(32 BYTES)  NOT NULL,
  at              TIMESTAMP          NOT NULL,
  payment_id      BIGINT             NOT NULL,
  action          VARCHAR(8 BYTES)   DEFAULT '' NOT NULL
);
PARTITION TABLE payments ON COLUMN user_id;
CREATE INDEX payments_of_user ON payments (user_id, at);
CREATE TOPIC rows EXECUTE PROCEDURE payments.insert PROPERTIES (topic.format=json);
";

const POLICY: &str = r#"
policy = "pay"
event = { table = "payments", time = "at", time_mode = "replay", id = "payment_id" }
entities = { user = "user_id" }
otherwise = { action = "PASS" }

[http]
path = "/pay"

[kafka]
topic = "events"

[[rule]]
name = "never"
when = "payment_id < 0"
action = "REFUSE"
"#;

#[test]
fn common_timestamp_formats_are_parsed_over_http_and_kafka() {
    let directory = tempfile::tempdir().expect("a directory");
    let packs = vec![write_pack(directory.path(), "pay", &[("schema.sql", SCHEMA), ("pay.toml", POLICY)])];
    let server = Server::with(&Settings { packs, ..Settings::default() });
    let times = [
        // Java's Instant, OffsetDateTime and Jackson; Python's isoformat; .NET, which escapes the plus.
        (r#""2026-03-02T10:00:00.123456789Z""#, "2026-03-02 10:00:00.123456"),
        (r#""2026-03-02T11:00+01:00""#, "2026-03-02 10:00:00"),
        (r#""2026-03-02T10:00:00.250+0000""#, "2026-03-02 10:00:00.25"),
        (r#""2026-03-02T05:30:00.000001-04:30""#, "2026-03-02 10:00:00.000001"),
        (r#""2026-03-02T11:00:00.1234567\u002B01:00""#, "2026-03-02 10:00:00.123456"),
        ("1772445600000000", "2026-03-02 10:00:00"),
    ];

    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", server.kafka.to_string());
    let producer: BaseProducer = config.create().expect("a producer");
    let event = |id: usize, at: &str| format!(r#"{{"user_id": "u", "payment_id": {id}, "at": {at}}}"#);
    for (number, (at, _)) in times.iter().enumerate() {
        let number = 10 * number;
        let calls = [
            ("/pay", event(number, at)),
            ("/api/v1/procedures/PAYMENTS.insert", format!(r#"{{"parameters": {}}}"#, event(number + 1, at))),
        ];

        for (path, body) in calls {
            let reply = server.post(path, &body);
            assert_eq!(reply.status, 200, "{path} {at}: {}", reply.body);
        }

        for (id, topic) in [(number + 2, "events"), (number + 3, "rows")] {
            let event = event(id, at);
            let record = BaseRecord::<(), str>::to(topic).payload(&event);
            producer.send(record).map_err(|(error, _)| error).expect("the producer queue has capacity");
        }
    }
    producer.flush(wait::TIMEOUT).expect("all records are acknowledged");

    let mut connection = server.connect();
    for (number, (at, expected)) in times.iter().enumerate() {
        for id in 10 * number..10 * number + 4 {
            let query = format!("SELECT at FROM payments WHERE payment_id = {id}");
            let stored = ad_hoc::value(&mut connection, &query);
            assert_eq!(stored, parse_timestamp(expected).map(Value::Timestamp), "{id}: {at}");
        }
    }

    // An incomplete UTC offset is rejected.
    let body = json!({ "user_id": "u", "payment_id": 99, "at": "2026-03-02T10:00:00+1" }).to_string();
    let reply = server.post("/pay", &body);
    assert!(reply.status == 422 && reply.body.contains("YYYY-MM-DD"), "{}", reply.body);
}

#[test]
fn an_epoch_value_in_the_wrong_unit_gets_a_422_that_names_the_field() {
    let packs = vec![super::pack_directory("payments")];
    let server = Server::with(&Settings { packs, ..Settings::default() });
    for timestamp in [1_772_445_i64, 1_772_445_600_000] {
        let body = json!({ "transaction_id": "t", "account_id": "a", "amount": 1, "timestamp": timestamp });
        let reply = server.post("/api/v1/transactions", &body);
        assert_eq!(reply.status, 422, "{}", reply.body);
        assert!(reply.body.contains(r#""timestamp""#) && reply.body.contains("unit"), "{}", reply.body);
    }
}
