//! Tests of `rules export` and of backtests on files, which must agree with live decisions.

use super::write_pack;
use crate::support::{Server, Settings};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::SliceRandom};
use serde_json::{Value as Json, json};
use std::{
    fs::{self, File},
    process::Command,
};
use tempfile::TempDir;
use tollgate_formats::columnar::ParquetReader;
use tollgate_rules::model::iso;
use tollgate_schema::value::Value;

const SCHEMA: &str = "
CREATE TABLE payments (customer_id INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
  shop_id VARCHAR(8), cents INTEGER NOT NULL, action VARCHAR(8), label VARCHAR(16));
PARTITION TABLE payments ON COLUMN customer_id;
CREATE INDEX by_customer ON payments (customer_id, at);
CREATE INDEX by_shop ON payments (shop_id, at);";

const POLICY: &str = r#"
policy = "pay"
entities = { customer = "customer_id", shop = "shop_id" }
otherwise = { action = "PASS" }
http = { path = "/pay", answer = { action = "decision.action"ANSWER } }
[event]
table = "payments"
time = "at"
time_mode = "replay"
id = "id"
label = "label"
inputs = { shop_id = 'shop_id.lower()' }
[[rule]]
name = "large"
when = 'cents > 800'
action = "REVIEW"
"#;

/// Side effects for the rule in [`POLICY`].
const EFFECTS: &str = r#"give = { heat = 3 }
list = { watched = "365d" }
[penalties]
heat = { of = "customer", lasts = "365d" }
[lists]
watched = "shop_id"
"#;

/// Features that do not depend on decisions, followed by three that do.
const FEATURES: [&str; 11] = [
    r#"customer.payments.within("3h").size()"#,
    r#"customer.payments.within("9h").avg(p, p.cents)"#,
    r#"customer.payments.recent(2).sum(p, p.cents)"#,
    r#"customer.payments.filter(p, p.shop_id == shop_id).size()"#,
    r#"shop.payments.within("8h").filter(p, p.label == "fraud").size()"#,
    r#"shop.payments.older_than("2h").filter(p, given(p.label)).size()"#,
    r#"shop.payments.within("2h").map(p, p.customer_id).distinct().size()"#,
    r#"customer.payments.within("4h").exists(p, p.label == "fraud")"#,
    r#"customer.payments.filter(p, p.action == "REVIEW").size()"#,
    "customer.heat",
    "shop_id in lists.watched",
];

const START_US: i64 = 1_700_000_000_000_000;
const HOUR_US: i64 = 3_600_000_000;

/// A directory with the pack `shop`, whose features are named `f0`, `f1` and so on.
struct Workspace(TempDir);

impl Workspace {
    fn new(schema: &str, more: &str, features: &[&str]) -> Workspace {
        let answer =
            String::from_iter((0..features.len()).map(|number| format!(", f{number} = 'f{number}'")));
        let features = String::from_iter(
            features.iter().zip(0..).map(|(feature, number)| format!("f{number} = '{feature}'\n")),
        );
        let policy = format!("{}{more}\n[features]\n{features}", POLICY.replace("ANSWER", &answer));
        let directory = tempfile::tempdir().expect("a directory");
        write_pack(directory.path(), "shop", &[("schema.sql", schema), ("pay.toml", &policy)]);
        Workspace(directory)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).expect("the directory is writable");
    }

    /// Runs `tollgate rules`, checks its exit code and standard error, and returns its JSON output.
    #[track_caller]
    fn rules(&self, arguments: &str, code: i32, expected: &str) -> Json {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tollgate"));
        command.current_dir(self.0.path()).arg("rules").args(arguments.split(' ')).arg("--json");
        let output = command.output().expect("cannot run tollgate");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && errors.contains(expected), "{arguments}: {errors}");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    #[track_caller]
    fn export(&self, arguments: &str) -> Vec<Vec<Value>> {
        self.rules(&format!("export shop --output t.parquet {arguments}"), 0, "");
        let file = File::open(self.0.path().join("t.parquet")).expect("the exported file");
        let reader = ParquetReader::open(file).expect("a Parquet file");
        assert!(reader.metadata("tollgate.features").is_some_and(|names| names.starts_with(r#"["f0""#)));
        reader.collect::<Result<_, _>>().expect("valid rows")
    }
}

/// Sends random events, and each label just before the first event that may see it. Returns the responses and
/// a file with the same events out of order.
fn decide_live(server: &Server, random: &mut SmallRng) -> (Vec<Json>, String) {
    let send_label = |label: Json| {
        server.post_ok("/api/v1/packs/shop/policies/pay/labels", &json!({ "labels": [label] }));
    };
    let mut responses = Vec::new();
    let mut pending: Vec<(i64, Json)> = Vec::new();
    let mut hours = vec![String::new(); 30];

    for (hour, lines) in (0..).zip(&mut hours) {
        for _ in 0..random.random_range(0..8) {
            let id = format!("p{}", responses.len());
            let at_us = START_US + hour * HOUR_US;
            for (_, label) in pending.extract_if(.., |(known_us, _)| *known_us <= at_us) {
                send_label(label);
            }

            let customer = random.random_range(0..5);
            let cents = random.random_range(1..1000);
            let at = iso(at_us);
            let shop = [None, Some("a"), Some("A"), Some("b"), Some("c")][random.random_range(0..5)];
            let response = server.post_ok(
                "/pay",
                &json!({ "id": id, "at": at, "customer_id": customer, "shop_id": shop, "cents": cents }),
            );

            let name = ["", "fraud", "genuine"][random.random_range(0..3)];
            let known_us = at_us + random.random_range(0..5) * HOUR_US;
            if !name.is_empty() {
                pending.push((known_us, json!([id, name, iso(known_us)])));
            }

            let shop = shop.unwrap_or_default();
            let action = &response["action"];
            let line = format!("{id},{at},{customer},{shop},{cents},{action},{name},{known_us}\n");
            *lines += &line.repeat(random.random_range(1..3));
            responses.push(response);
        }
    }

    for (_, label) in pending {
        send_label(label);
    }
    hours.shuffle(random);
    (responses, format!("ID,At,Customer ID,shop_id,cents,action,label,known\n{}", hours.concat()))
}

#[test]
fn offline_and_server_exports_equal_live_features() {
    for (seed, effects, features) in [(1, "", &FEATURES[..8]), (2, EFFECTS, &FEATURES[..])] {
        let workspace = Workspace::new(SCHEMA, effects, features);
        let server =
            Server::with(&Settings { packs: vec![workspace.0.path().join("shop")], ..Settings::default() });
        let online = format!("--url {}", server.http);
        let offline = "--events e.csv --label-time known";

        workspace.rules(&format!("export shop --output t.parquet {online}"), 1, "nothing to evaluate for");
        let reply = server.post("/api/v1/packs/shop/backtest", "{}");
        assert!(reply.body.contains(r#""code":"no_events""#), "{}", reply.body);

        let (responses, file) = decide_live(&server, &mut SmallRng::seed_from_u64(seed));
        workspace.write("e.csv", &file);

        let rows = workspace.export(offline);
        assert_eq!(rows.len(), responses.len());

        for (row, response) in rows.iter().zip(&responses) {
            for (number, (value, text)) in row[5..].iter().zip(features).enumerate() {
                let live = &response[format!("f{number}")];
                let live = live.as_f64().or(live.as_bool().map(f64::from)).map(|number| number as f32);
                assert_eq!(value.to_string().parse().ok(), live, "{text} in {row:?}");
            }
        }

        assert_eq!(workspace.export(&online), rows);

        let period = START_US + 9 * HOUR_US..START_US + 20 * HOUR_US;
        let mut selected = rows;
        selected.retain(|row| matches!(row[1], Value::Timestamp(at_us) if period.contains(&at_us)));

        let [from_file, from_server] = [offline, &online].map(|source| {
            let arguments = format!("{source} --since {} --until {}", iso(period.start), iso(period.end));
            assert_eq!(workspace.export(&arguments), selected, "{source}");
            workspace.rules(&format!("backtest shop {arguments}"), 0, "")
        });

        for part in ["after/rules", "after/decisions", "after/declined", "before/declined", "differing"] {
            let pointer = format!("/policies/0/{part}");
            assert_eq!(
                from_file.pointer(&pointer).expect(part),
                from_server.pointer(&pointer).expect(part),
                "{part}"
            );
        }
    }
}

#[test]
fn offline_run_expires_rows_and_fires_delayed_rules() {
    let schema = SCHEMA.replace("(16));", "(16)) USING TTL 2 DAYS ON COLUMN at;");
    let delayed = format!(
        "{EFFECTS}[[rule]]\nname = 'later'\nafter = '36h'\nwhen = 'cents == 1'\ngive = {{ heat = 5 }}"
    );
    let workspace = Workspace::new(&schema, &delayed, &["customer.payments.size()", FEATURES[9]]);

    workspace.write("a.csv", "at;customer_id;cents\n03/04/2026;1;2\n03/01/2026;1;1\n");
    workspace.write("b.csv", "cents,at,customer_id\r\n2,2026-03-02,1\r\n2.0,2026/03/02 13:00,1\r\n");
    let rows = workspace.export("--events a.csv --events pay=b.csv --map id=#row --time-format %m/%d/%Y");
    let features: Vec<_> = rows.iter().map(|row| format!("{} {}", row[5], row[6])).collect();
    assert_eq!(features, ["0 0", "1 0", "2 5", "1 5"]);
}

#[test]
fn dates_and_times_keep_their_declared_types() {
    let schema = SCHEMA.replace(
        "cents INTEGER NOT NULL,",
        "cents INTEGER NOT NULL, born PG_CATALOG.DATE, opens PG_CATALOG.TIME,",
    );
    let workspace = Workspace::new(&schema, "", &FEATURES[..1]);
    workspace.write("e.csv", "id,at,customer_id,cents,born,opens\na,2026-03-01,1,2,1969-12-31,09:30:00\n");

    let rows = workspace.export("--events e.csv");
    assert_eq!(rows[0][5..7], [Value::Timestamp(-24 * HOUR_US), "09:30:00".into()]);
}

/// Features with short windows. The third depends on the order of rows with equal timestamps.
const BOUNDED_FEATURES: [&str; 3] = [
    r#"shop.payments.within("8h").filter(p, p.label == "fraud").size()"#,
    r#"customer.payments.this("day").sum(p, p.cents)"#,
    r#"customer.payments.within("5h").recent(2).sum(p, p.cents)"#,
];

/// Returns `count` events in random order, within `hours`.
fn random_events(count: u32, hours: i64, shops: u32) -> String {
    let random = &mut SmallRng::seed_from_u64(1);
    let lines = (0..count).map(|id| {
        let at_us = START_US + random.random_range(0..hours) * HOUR_US;
        let known_us = at_us + random.random_range(0..20) * HOUR_US;
        let label = ["", "fraud", "genuine"][random.random_range(0..3)];
        let [customer, shop, cents] = [20, shops, 1000].map(|limit| random.random_range(0..limit));
        format!("{id},{},{customer},{shop},{cents},{label},{known_us}\n", iso(at_us))
    });
    format!("id,at,customer_id,shop_id,cents,label,known\n{}", String::from_iter(lines))
}

/// Returns the values of the first `count` features in an export of `events`.
fn feature_values(schema: &str, features: &[&str], count: usize, events: &str) -> Vec<Vec<Value>> {
    let workspace = Workspace::new(schema, "", features);
    workspace.write("e.csv", events);
    let rows = workspace.export("--events e.csv --label-time known");
    rows.iter().map(|row| row[5..][..count].to_vec()).collect()
}

#[test]
fn removing_rows_outside_all_windows_changes_no_feature() {
    let events = random_events(1200, 150, 4);
    let keyed = SCHEMA.replace("(16));", "(16), PRIMARY KEY (customer_id, id));");
    let actions = r#"customer.payments.within("1h").exists(p, p.action == "REVIEW")"#;

    for schema in [SCHEMA, &keyed] {
        // Reading actions requires a store, which retains all rows if a window is unbounded.
        let [plain, stored, retained] = [&[][..], &[actions], &[FEATURES[8]]]
            .map(|others| feature_values(schema, &[&BOUNDED_FEATURES, others].concat(), 3, &events));
        assert!(plain == retained && stored == retained, "{schema}");
    }
}

#[test]
fn a_hot_key_continues_with_running_totals() {
    let events = random_events(4500, 6, 1);
    let [plain, stored] = [&BOUNDED_FEATURES[..1], &[BOUNDED_FEATURES[0], FEATURES[8]]]
        .map(|features| feature_values(SCHEMA, features, 1, &events));
    assert!(plain.len() == 4500 && plain == stored);
}

#[test]
fn problems_in_event_files_are_reported() {
    let workspace = Workspace::new(SCHEMA, "", &FEATURES[..8]);
    let header = "id,at,customer_id,cents";
    let row = "p,2026-03-02,1,900";
    for (file, options, code, expected) in [
        (String::new(), "", 1, "e.csv: the file is empty"),
        (header.to_string(), "", 1, "there are no events"),
        (format!("{header}\n{row}"), " --since 2026-03-03", 1, "has events from 2026-03-02"),
        (format!("{header}\n{row}"), " --map cent=x", 1, "did you mean cents?"),
        (format!("{header}\n{row}"), " --policy other", 1, "one of: pay"),
        ("id,customer_id,cents".to_string(), "", 1, "no column for at"),
        (format!("{header},shopp_id\n{row},a"), "", 1, "did you mean \"shopp_id\"?"),
        (format!("{header},shopp_id\n{row},a"), " --map shop_id=", 0, "does not use: shopp_id"),
        (format!("{header},label\n{row},fraud"), "", 1, "--label-delay"),
        (format!("{header},y\n{row},1"), " --label-column y --label-delay 1d", 0, "no label counts as fraud"),
        (format!("{header},label,t\n{row},fraud,2026-03-01"), " --label-time t", 1, "before the event time"),
    ] {
        workspace.write("e.csv", &file);
        workspace.rules(&format!("backtest shop --events e.csv{options}"), code, expected);
    }

    workspace
        .write("e.csv", &format!("{header}\n{row}\nq,,1,1\nr,2026-03-02,1,x\ns\n{row}1\np,2026-03-02,2,900"));
    let result = &workspace.rules("backtest shop --events e.csv", 1, "5 of 6 rows rejected")["policies"][0];
    assert_eq!((&result["after"]["decisions"], &result["has_baseline"]), (&json!(1), &json!(false)));

    let rejects = fs::read_to_string(workspace.0.path().join("e.csv.rejects.csv")).expect("a rejects file");
    assert_eq!(String::from_iter(rejects.lines().map(|line| &line[..1])), "34567", "{rejects}");
    workspace.rules("backtest shop --label-delay 1d", 2, "--events");
}

#[test]
fn truncated_download_keeps_the_previous_file() {
    use std::io::{Read, Write};

    let workspace = Workspace::new(SCHEMA, "", &FEATURES[..1]);
    workspace.write("t.parquet", "previous");

    // A proxy can turn an aborted response into one that ends normally.
    for response in ["Transfer-Encoding: chunked\r\n\r\n4\r\nPAR1\r\n", "Content-Length: 4\r\n\r\nPAR1"] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let arguments =
            format!("export deployed --output t.parquet --url {}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept()?;
            stream.read_exact(&mut [0])?;
            write!(stream, "HTTP/1.1 200 OK\r\n{response}")?;
            stream.shutdown(std::net::Shutdown::Write)?;
            stream.read_to_end(&mut Vec::new())
        });
        workspace.rules(&arguments, 1, "the export is incomplete");
        assert_eq!(fs::read_to_string(workspace.0.path().join("t.parquet")).unwrap(), "previous");
        assert!(!workspace.0.path().join("t.parquet.partial").exists());
    }
}
