//! Tests that no answer depends on which rows are on disk, and that a failed disk read is an error.

use crate::support::{
    Server, Settings,
    http::{self, Reply},
    wait,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use serde_json::{Value as Json, json};
use std::{fs, path::PathBuf};
use tollgate_rules::model::iso;
use tollgate_sys::clock;

const SCHEMA: &str = "
    CREATE TABLE pays (account VARCHAR(16) NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(16) NOT NULL,
        device BIGINT, cents BIGINT NOT NULL, action VARCHAR(8), label VARCHAR(16))
        USING TTL 90 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN account;
    CREATE INDEX of_account ON pays (account, at);
    CREATE INDEX of_device ON pays (device, at);";

const POLICY: &str = r#"
    policy = 'pays'
    event = { table = 'pays', time = 'at', time_mode = 'replay', id = 'id', label = 'label', money = 'cents' }
    entities = { user = 'account', phone = 'device' }
    http.path = '/pay'
    kafka.topic = 'incoming'
    review.a_day = 10
    otherwise.action = 'PASS'
    [features]
    spent = "user.pays.within('1h').sum(p, p.cents)"
    frauds = "phone.pays.within('1d').filter(p, p.label == 'fraud').size()"
    [[rule]]
    name = 'fraud_device'
    when = 'frauds > 1'
    action = 'BLOCK'
    [[rule]]
    name = 'spender'
    when = 'spent > 300'
    action = 'REVIEW'"#;

const PAYS: &str = "/api/v1/packs/shop/policies/pays";
const MINUTE_US: i64 = 60_000_000;

fn pack(policy: &str) -> Json {
    json!({ "files": { "schema.sql": SCHEMA, "pays.toml": policy } })
}

/// Sends a GET request if `body` is null, and otherwise a POST request.
fn send(server: &Server, path: &str, body: &Json) -> Reply {
    let headers = "Content-Type: application/json\r\nAccept: application/json";
    let reply = match body {
        Json::Null => http::get(server.http, path),
        body => http::post_with(server.http, path, headers, &body.to_string()),
    };
    reply.expect("a response")
}

fn succeed(server: &Server, path: &str, body: &Json) -> Json {
    let reply = send(server, path, body);
    assert!(reply.status == 200 && reply.json()["error"].is_null(), "{path} {body}: {}", reply.body);
    reply.json()
}

fn start(sections: &'static str) -> Server {
    let server = Server::with(&Settings { sections, partitions: 2, ..Settings::default() });
    succeed(&server, "/api/v1/packs/shop", &pack(POLICY));
    server
}

fn start_tiered() -> Server {
    start("[snapshot]\ninline_bytes = 0\n")
}

fn data_files(server: &Server) -> Vec<PathBuf> {
    let entries = fs::read_dir(server.data_directory().join("snapshots")).expect("a snapshot directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect()
}

fn flush(server: &Server) {
    succeed(server, "/api/v1/admin/snapshot", &json!({}));
    assert!(!data_files(server).is_empty());
}

/// A server that keeps all rows in memory, and one that moves them to disk.
struct Pair {
    memory: Server,
    disk: Server,
    /// The start of the test. Event times are earlier, and later times differ between the servers.
    started: String,
}

impl Pair {
    fn hide_clock(&self, json: &mut Json) {
        match json {
            Json::String(text) if text.starts_with('2') && text.ends_with('Z') && *text > self.started => {
                text.clear()
            }
            Json::Array(values) => {
                for value in values {
                    self.hide_clock(value);
                }
            }
            Json::Object(fields) => {
                // A case ID derives from the time of its first decision.
                fields.retain(|name, _| !["age_ms", "cursor", "case_id"].contains(&name.as_str()));
                for value in fields.values_mut() {
                    self.hide_clock(value);
                }
            }
            _ => {}
        }
    }

    fn compare(&self, path: &str, body: &Json) -> Json {
        let mut from_memory = succeed(&self.memory, path, body);
        let mut from_disk = succeed(&self.disk, path, body);
        self.hide_clock(&mut from_memory);
        self.hide_clock(&mut from_disk);

        assert!(from_memory == from_disk, "{path} {body}\nmemory: {from_memory}\ndisk:   {from_disk}");
        from_memory
    }

    fn sql(&self, sql: &str) {
        self.compare("/api/v1/sql", &json!({ "sql": sql }));
    }

    fn compare_reads(&self) {
        self.sql("SELECT * FROM pays ORDER BY id");
        self.sql("SELECT action, COUNT(*), SUM(cents) FROM pays GROUP BY action ORDER BY action");
        self.sql("SELECT id FROM pays WHERE account = 'a3' ORDER BY id");
        self.sql("SELECT id FROM pays WHERE device = 2 ORDER BY id");
        self.sql("SELECT id FROM pays WHERE device = 2 AND cents > (SELECT AVG(cents) FROM pays) ORDER BY 1");

        for path in ["links?entity=user&key=a2&via=phone", "reviews", "reviews?state=closed"] {
            self.compare(&format!("{PAYS}/{path}"), &Json::Null);
        }

        for path in ["?limit=200", "/about/a3"] {
            self.compare(&format!("/api/v1/decisions{path}"), &Json::Null);
        }

        self.compare("/api/v1/packs/shop/report", &json!({}));
        self.compare("/api/v1/packs/shop/backtest", &json!({}));
        self.compare("/api/v1/packs/shop/backtest", &pack(&POLICY.replace("300", "200")));
    }
}

#[test]
fn answers_do_not_depend_on_flushes_or_crashes() {
    let now_us = clock::wall_us();
    let mut random = SmallRng::seed_from_u64(1);
    let mut events = Vec::new();
    let mut pair = Pair { memory: start(""), disk: start_tiered(), started: iso(now_us) };
    let minute = |number: usize| iso(now_us + (number as i64 - 1000) * MINUTE_US);
    for round in 0..4 {
        for number in round * 30..(round + 1) * 30 {
            let account = format!("a{}", random.random_range(0..8));
            let device = random.random_range(0..9);
            let cents = random.random_range(1..100);
            let id = format!("p{number}");
            let at = minute(number + random.random_range(0..10));

            events.push(json!({ "account": account, "id": id, "at": at, "device": device, "cents": cents }));
            pair.compare("/pay", &events[number]);

            let earlier = random.random_range(0..=number);
            let id = format!("p{earlier}");
            match number % 10 {
                1 => pair.compare(&format!("{PAYS}/labels"), &json!({ "labels": [[id, "fraud"]] })),
                2 => pair.compare(
                    &format!("{PAYS}/labels"),
                    &json!({ "labels": [[id, "fraud"]], "delay": "30m" }),
                ),
                3..=5 => pair.compare("/pay", &events[earlier]),
                6..=8 => pair.compare(&format!("/api/v1/decisions/{id}"), &Json::Null),
                _ => Json::Null,
            };

            if number % 30 == 20 {
                flush(&pair.disk);
            }
        }

        if round % 2 == 1 {
            pair.disk.kill();
            pair.disk.restart();
        }
    }

    let reviews = &format!("{PAYS}/reviews");
    let id = &pair.compare(reviews, &Json::Null)["reviews"][0]["id"];
    pair.compare(reviews, &json!({ "id": id, "state": "closed", "reviewer": "ann", "verdict": "fraud" }));
    let verified = pair.compare("/api/v1/packs/shop/backtest", &json!({}));
    assert_eq!(verified["policies"][0]["differing"], 0, "{verified}");
    pair.compare_reads();

    pair.sql("UPDATE pays SET cents = cents + 1 WHERE cents % 5 = 0");
    pair.sql("DELETE FROM pays WHERE cents % 11 = 0");
    pair.sql(
        "INSERT INTO pays (account, at, id, cents) SELECT account, at, 'x' || id, 9
         FROM pays WHERE device = 1",
    );

    let subject = json!({ "entity": "user", "key": "a1", "keep_files": true });
    let erased = pair.compare("/api/v1/packs/shop/erase", &subject);
    assert!(erased["deleted"]["TOLLGATE_DECISIONS"].as_u64() > Some(5), "{erased}");

    pair.compare_reads();
    flush(&pair.disk);
    pair.disk.kill();
    pair.disk.restart();
    pair.compare_reads();
    assert!(data_files(&pair.memory).is_empty());
}

fn event(id: &str, at_us: i64) -> Json {
    json!({ "account": "a", "id": id, "at": iso(at_us), "device": 1, "cents": 400 })
}

#[test]
fn failed_reads_are_errors_and_apply_nothing() {
    let mut server = start_tiered();
    let at_us = clock::wall_us() - MINUTE_US;
    succeed(&server, "/pay", &event("first", at_us));

    // If the indexer reached the decision only after the restart, it would cache the event's block.
    let has_totals = |line: &str| {
        line.strip_prefix("tollgate_table_rows{table=\"TOLLGATE_TOTALS\"} ").is_some_and(|rows| rows != "0")
    };
    wait::until_true(|| send(&server, "/metrics", &Json::Null).body.lines().any(has_totals)).unwrap();
    flush(&server);

    // Recent rows stay in memory until a restart.
    server.kill();
    server.restart();

    // Zeroing the files makes every uncached read fail its checksum.
    let files: Vec<_> =
        data_files(&server).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect();
    for (bytes, path) in files.iter() {
        fs::write(path, vec![0; bytes.len()]).unwrap();
    }

    let mut config = ClientConfig::new();
    let producer: BaseProducer = config.set("bootstrap.servers", server.kafka.to_string()).create().unwrap();
    let record = event("produced", at_us + 1).to_string();
    producer.send(BaseRecord::<(), str>::to("incoming").payload(&record)).unwrap();

    for (path, body) in [
        ("/pay", event("second", at_us + 1)),
        ("/api/v1/decisions/first", Json::Null),
        (&format!("{PAYS}/labels"), json!({ "labels": [["first", "fraud"]] })),
        ("/api/v1/sql", json!({ "sql": "SELECT SUM(cents) FROM pays" })),
        ("/api/v1/sql", json!({ "sql": "SELECT * FROM pays WHERE account = 'a'" })),
        ("/api/v1/sql", json!({ "sql": "DELETE FROM pays WHERE cents > 0" })),
        ("/api/v1/sql", json!({ "sql": "DELETE FROM pays WHERE account = 'a'" })),
        ("/api/v1/packs/shop/export", json!({})),
    ] {
        let reply = send(&server, path, &body);
        assert!(reply.status == 503 && reply.body.contains("disk tier"), "{path} {body}: {}", reply.body);
    }

    let report = send(&server, "/api/v1/packs/shop/report", &json!({})).json();
    assert!(report["error"].to_string().contains("disk tier"), "{report}");
    assert!(producer.flush(std::time::Duration::from_secs(1)).is_err(), "the record was acknowledged");

    for (bytes, path) in files.iter() {
        fs::write(path, bytes).unwrap();
    }
    producer.flush(wait::TIMEOUT).unwrap();
    server.kill();
    server.restart();

    let rows =
        succeed(&server, "/api/v1/sql", &json!({ "sql": "SELECT id, action, label FROM pays ORDER BY id" }));
    assert_eq!(
        rows["results"][0]["rows"],
        json!([["first", "PASS", null], ["produced", "REVIEW", null]]),
        "{rows}"
    );
}
