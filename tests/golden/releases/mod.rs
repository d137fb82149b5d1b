//! The databases that released versions wrote. Every later version must open them.
//!
//! Each directory that is named after a version holds a data directory, a backup and a Parquet export of a
//! shop's database, and the files of a [`bank`]. **Never change or regenerate the files of a published
//! release.** If a test here fails, your change would break existing databases. See
//! `docs/operations/upgrade.md`.
//!
//! [`generate`] writes the files, and [`check`] reads them. The servers run with a shifted clock, so that the
//! data has the same age in every run and does not expire.

mod bank;
mod check;
mod generate;

use crate::support::{
    Server, Settings, faults,
    import::{self, Source},
    programs,
    security::{Exchange, PASSWORD, administer, user},
    wait,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rdkafka::{ClientConfig, consumer::BaseConsumer, producer::BaseRecord};
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};

/// The time at which the databases were created: 2020-01-01 12:00 UTC.
const CREATED_S: i64 = 1_577_880_000;
const HOUR_S: i64 = 3_600;

/// The customers, who are spread over both partitions and share one card.
const CUSTOMERS: [&str; 4] = ["alice", "bob", "carol", "dave"];

const SECTIONS: &str = "[log]\nsegment_bytes = '1MiB'\n[snapshot]\ninline_bytes = 0\n\
    [kafka]\nauto_create_topics = true\ntopic_partitions = 1\nplain_without_tls = true\n";

const KAFKA_LOGIN: [(&str, &str); 4] = [
    ("security.protocol", "sasl_plaintext"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", "admin"),
    ("sasl.password", PASSWORD),
];

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/releases")
}

/// A server with the configuration of the released databases.
struct Database {
    server: Server,
    /// The time at which the server last started, in seconds since the Unix epoch.
    started_s: i64,
}

impl Database {
    fn prepare(partitions: u16) -> Database {
        let server = Server::prepare(&Settings {
            partitions,
            keys: "compiled_schemas = false\ntoken_key_command = 'printf %064d 7'",
            sections: SECTIONS,
            credentials: user("admin"),
            ..faults::settings()
        });
        Database { server, started_s: CREATED_S }
    }

    /// Configures a Parquet export of the pack, and an import from the server's own topic `logins`.
    fn add_export_and_import(&self) {
        let export = "[[export]]\nname = 'lake'\nto = 'lake'\npacks = ['shop']\nevery_ms = 500\n";
        let import = import::section("logins", self.server.kafka, "policy = 'shop.login'");
        let login = String::from_iter(KAFKA_LOGIN.map(|(key, value)| format!("{key:?} = {value:?}\n")));
        self.server.change_config("[log]", &format!("{export}{import}[import.properties]\n{login}[log]"));
    }

    /// Returns a path in the server's working directory.
    fn path(&self, name: &str) -> PathBuf {
        self.server.data_directory().with_file_name(name)
    }

    /// Starts the server as if its machine had booted `hours` after the database was created.
    fn start(&mut self, hours: i64) {
        self.started_s = CREATED_S + hours * HOUR_S;
        faults::simulate_reboot(&self.server);
        faults::set_start_time(&self.server, self.started_s);
        self.server.restart();
    }

    fn get(&self, path: &str) -> Json {
        administer(&self.server, "GET", &format!("/api/v1/{path}"), &json!({}))
    }

    fn post(&self, path: &str, body: &Json) -> Json {
        administer(&self.server, "POST", path, body)
    }

    /// Runs a statement and returns its rows.
    fn sql(&self, text: &str) -> Json {
        self.post("/api/v1/sql", &json!({ "sql": text }))["results"][0]["rows"].take()
    }

    /// Runs a command of the command line and returns its output.
    fn run(&self, arguments: &str) -> String {
        let mut command = self.server.command(&Vec::from_iter(arguments.split(' ')));
        programs::run(command.env("TOLLGATE_URL", format!("http://{}", self.server.http)))
    }

    /// Calls the procedure `add_note` with an idempotency key.
    fn add_note(&self, round: i64) -> Exchange {
        let login = format!("Authorization: Basic {}", STANDARD.encode(format!("admin:{PASSWORD}")));
        let key = format!("Idempotency-Key: note-{round}");
        let body = json!({ "parameters": [round] }).to_string();
        Exchange::send(&self.server, 1, "POST /api/v1/procedures/add_note", &[&login, &key], &body)
    }

    fn pay(&self, customer: &str, id: &str, cents: i64) -> Json {
        self.post(
            "/pay",
            &json!({ "account": customer, "id": id, "card": "4111111111111111", "cents": cents }),
        )
    }

    /// Produces a login of each customer, and waits until the import has read `total` records.
    fn produce_logins(&self, total: i64) {
        let source = Source::connect(self.server.kafka, &KAFKA_LOGIN);
        for customer in CUSTOMERS {
            let event = json!({ "account": customer }).to_string();
            source.send(
                BaseRecord::to("logins").timestamp(self.started_s * 1000).key("").payload(event.as_str()),
            );
        }

        source.flush();
        self.wait_for("imports", "/imports/0/partitions/0/next_offset", &total.into());
    }

    /// Returns a member of the consumer group `readers`.
    fn consumer(&self) -> BaseConsumer {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.server.kafka.to_string()).set("group.id", "readers");
        config.set("enable.auto.commit", "false");
        for (key, value) in KAFKA_LOGIN {
            config.set(key, value);
        }
        config.create().unwrap()
    }

    /// Waits until the value at a JSON pointer in the response for `path` equals `expected`.
    #[track_caller]
    fn wait_for(&self, path: &str, pointer: &str, expected: &Json) {
        let found = wait::until_true(|| self.get(path).pointer(pointer) == Some(expected));
        assert!(found.is_some(), "{path}: {pointer} is not {expected} in {:#}", self.get(path));
    }

    /// Returns the number of payments in the Parquet export.
    fn exported_payments(&self) -> u64 {
        let pack = directory().join("shop");
        let mut backtest =
            self.server.command(&["rules", "backtest", "--policy=pay", "--events=lake", "--json"]);
        let result: Json = serde_json::from_str(&programs::run(backtest.arg(pack))).unwrap();
        result["policies"][0]["before"]["decisions"].as_u64().unwrap()
    }

    /// Waits until the Parquet export has no backlog.
    fn wait_for_export(&self) {
        for partition in 0..self.server.partitions {
            self.wait_for("exports", &format!("/exports/{partition}/state"), &"running".into());
            self.wait_for("exports", &format!("/exports/{partition}/lag_rows"), &0.into());
        }
    }
}
