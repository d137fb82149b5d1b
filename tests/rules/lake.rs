//! The Parquet export of a pack: its decisions, changes and erasures, and the commands that read them.

use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli},
    lake::{files_in, wait_for},
    programs, wait,
};
use serde_json::{Value as Json, json};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    ops::Range,
    path::{Path, PathBuf},
};
use tempfile::TempDir;
use tollgate_formats::columnar::ParquetReader;
use tollgate_rules::runtime::journal::key_hash;
use tollgate_schema::value::Value;

const SCHEMA: &str = "
CREATE TABLE scores (account VARCHAR(32) PRIMARY KEY, risk INTEGER DEFAULT 0 NOT NULL);
PARTITION TABLE scores ON COLUMN account;
CREATE TABLE pays (account VARCHAR(32) NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(32) NOT NULL,
  shop VARCHAR(32) NOT NULL, cents INTEGER NOT NULL, action VARCHAR(8), label VARCHAR(16) HIDDEN_COLUMNS);
PARTITION TABLE pays ON COLUMN account;
CREATE INDEX pays_of_account ON pays (account, at);
CREATE INDEX pays_of_shop ON pays (shop, at);
CREATE INDEX pays_by_id ON pays (id);
CREATE STREAM notes PARTITION ON COLUMN id (id INTEGER NOT NULL);";

const HIDDEN_COLUMNS: &str =
    ", tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN, tollgate_result INTEGER HIDDEN";

const POLICY: &str = r#"
policy = "pay"
event = { table = "pays", time = "at", time_mode = "replay", id = "id", label = "label" }
entities = { payer = { column = "account", row = "scores" }, seller = { column = "shop" } }
http = { path = "/pay" }
lists = { watched = "account" }
otherwise = { action = "APPROVE" }
[[rule]]
name = "large"
when = 'cents > 70 && !(account in lists.watched)'
action = "BLOCK"
[features]
spent = 'payer.pays.within("1d").sum(p, p.cents)'
sold = 'seller.pays.within("1d").sum(p, p.cents)'
frauds = 'seller.pays.within("1d").filter(p, p.label == "fraud").size()'
"#;

type Row = BTreeMap<String, Value>;

/// A pack and the destination of its export.
struct Shop(TempDir);

impl Shop {
    fn new(is_flagged_only: bool) -> Shop {
        let shop = Shop(tempfile::tempdir().unwrap());
        let (columns, store) = if is_flagged_only { (HIDDEN_COLUMNS, "flagged") } else { ("", "all") };
        fs::create_dir(shop.path("shop")).unwrap();
        shop.write("shop/schema.sql", &SCHEMA.replace(" HIDDEN_COLUMNS", columns));
        shop.write("shop/pay.toml", &POLICY.replace("event = {", &format!("event = {{ store = {store:?},")));
        shop
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn settings(&self, keys: &str) -> Settings {
        let export =
            format!("[[export]]\nname = 'lake'\nto = {:?}\nevery_ms = 20\n{keys}\n", self.path("lake"));
        let sections = "[snapshot]\ninline_bytes = 0\n";
        Settings { packs: vec![self.path("shop")], sections, dynamic_sections: export, ..Settings::default() }
    }

    fn run(&self, server: &Server, arguments: &str) -> String {
        let mut command = server.command(&Vec::from_iter(arguments.split(' ')));
        programs::run(
            command.env("TOLLGATE_URL", format!("http://{}", server.http)).current_dir(self.0.path()),
        )
    }

    /// Imports ten events with a label each, all from before the live ones.
    fn import(&self, server: &Server, prefix: &str, minute: u32) {
        let rows = (0..10).map(|number| {
            let [at, known] =
                [0, 30].map(|second| format!("2025-03-01T09:{minute:02}:{:02}Z", second + number / 3));
            format!(
                "{prefix}{number},ann{},{at},shop{},{number},APPROVE,fraud,{known}\n",
                number % 4,
                number % 2
            )
        });
        self.write(
            "past.csv",
            &format!("id,account,at,shop,cents,action,label,known\n{}", String::from_iter(rows)),
        );
        self.run(server, "rules import shop.pay past.csv --label-time known");
    }

    fn label(&self, server: &Server, id: &str, label: &str, known: &str) {
        self.write("labels.csv", &format!("id,label,known\n{id},{label},2025-03-01T{known}Z\n"));
        self.run(
            server,
            "rules label shop.pay labels.csv --id-column id --label-column label --label-time known",
        );
    }

    /// Returns the rows in a dataset's files, without applying restores or erasures.
    fn rows(&self, dataset: &str) -> Vec<Row> {
        let directory = self.path("lake").join(dataset);
        let files = if directory.exists() { files_in(&directory) } else { Vec::new() };
        files.iter().flat_map(|file| read(file)).collect()
    }

    #[track_caller]
    fn wait_for_rows(&self, dataset: &str, count: usize) -> Vec<Row> {
        wait::until_true(|| self.rows(dataset).len() >= count);
        let rows = self.rows(dataset);
        assert_eq!(rows.len(), count, "{dataset}: {rows:#?}");
        rows
    }

    /// Waits until the training set from the lake equals that from the server, and returns its length.
    #[track_caller]
    fn check_training_set(&self, server: &Server) -> usize {
        let export = |source: &str| {
            self.run(server, &format!("rules export shop --output set.parquet{source}"));
            let mut rows = read(&self.path("set.parquet"));
            rows.sort_by_key(|row| row["id"].to_string());
            rows
        };

        let expected = export("");
        wait::until_true(|| self.path("lake/pays").exists() && export(" --events lake") == expected);
        let found = export(" --events lake");
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected);
        }

        assert_eq!(found.len(), expected.len());
        found.len()
    }

    /// Returns the warnings of a training set from the lake.
    fn warnings(&self, server: &Server) -> String {
        let mut command =
            server.command(&["rules", "export", "shop", "--events=lake", "--output=set.parquet"]);
        String::from_utf8(command.current_dir(self.0.path()).output().unwrap().stderr).unwrap()
    }

    fn restore(&self, backup: &str, settings: &Settings) -> Server {
        let mut server = Server::prepare(settings);
        let data = server.data_directory();
        let partitions = if settings.partitions == 4 { "" } else { " --partitions 3" };
        self.run(&server, &format!("restore {backup} --data-dir {}{partitions}", data.display()));
        server.restart();
        run_cli(&server, &["promote"]);
        server
    }
}

fn read(file: &Path) -> Vec<Row> {
    let reader = ParquetReader::open(File::open(file).unwrap()).unwrap();
    let names = Vec::from_iter(reader.columns().iter().map(|(name, _)| name.clone()));
    reader.map(|row| names.iter().cloned().zip(row.unwrap()).collect()).collect()
}

/// Decides payments. Every three have the same time.
fn pay(server: &Server, prefix: &str, numbers: Range<u32>) {
    for number in numbers {
        let event = json!({
            "id": format!("{prefix}{number}"),
            "account": format!("ann{}", number % 7),
            "shop": format!("shop{}", number % 2),
            "cents": number * 37 % 100,
            "at": format!("2025-03-01T10:{:02}:00Z", number / 3),
        });
        server.post_ok("/pay", &event);
    }
}

fn sql(server: &Server, text: &str) {
    server.post_ok("/api/v1/sql", &json!({ "sql": text }));
}

fn texts(rows: &[Row], columns: &[&str]) -> Vec<String> {
    let text = |row: &Row| Vec::from_iter(columns.iter().map(|name| row[*name].to_string())).join(" ");
    let mut texts = Vec::from_iter(rows.iter().map(text));
    texts.sort();
    texts
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn training_sets_of_lake_and_server_are_equal_after_failovers_and_restores() {
    let shop = Shop::new(false);
    let settings = shop.settings("packs = ['shop']");
    let mut cluster = Cluster::start(&settings);
    shop.import(&cluster.nodes[0], "past", 0);
    for round in 0..2 {
        let leader = cluster.leader();
        pay(&cluster.nodes[leader], "p", round * 20..round * 20 + 20);
        shop.label(&cluster.nodes[leader], &format!("p{}", round * 20 + 1), "fraud", "10:08:30");
        cluster.fail_over();
    }

    let leader = cluster.leader();
    let leader = &cluster.nodes[leader];
    shop.wait_for_rows("pays", 50);
    shop.wait_for_rows("tollgate_changes", 12);
    run_cli(leader, &["backup", shop.path("early").to_str().unwrap()]);
    pay(leader, "late", 40..50);
    shop.label(leader, "p2", "fraud", "10:14:30");
    shop.run(leader, "rules erase shop payer ann3 --keep-files");
    let late_events = shop.check_training_set(leader);
    run_cli(leader, &["backup", shop.path("late").to_str().unwrap()]);
    drop(cluster);

    let server = shop.restore("early", &settings);
    pay(&server, "new", 40..45);
    assert_eq!(shop.check_training_set(&server), 55);
    drop(server);

    // The second restore revives what the first one undid, and changes the partition count.
    let server = shop.restore("late", &Settings { partitions: 3, ..settings });
    pay(&server, "last", 50..52);
    assert_eq!(shop.check_training_set(&server), late_events + 2);
}

#[test]
fn history_and_unflagged_decisions_are_exported_once() {
    for is_flagged_only in [false, true] {
        let shop = Shop::new(is_flagged_only);
        let mut server = Server::with(&shop.settings("tables = ['SCORES']"));
        shop.import(&server, "past", 0);
        pay(&server, "p", 0..15);
        shop.label(&server, "p0", "fraud", "10:02:30");
        server.post_ok("/api/v1/packs/shop/policies/pay/labels", &json!({ "labels": [["p3", "ok"]] }));

        // The snapshot moves the history to disk.
        server.post_ok("/api/v1/admin/snapshot", &json!({}));
        let files = files_in(&server.data_directory().join("snapshots"));
        assert!(files.iter().any(|file| file.extension().is_some_and(|extension| extension == "sst")));

        server.kill();
        server.change_config("SCORES", "PAYS");
        server.restart();
        pay(&server, "p", 15..30);
        shop.import(&server, "older", 1);
        shop.label(&server, "p1", "fraud", "10:06:30");
        shop.label(&server, "p17", "fraud", "10:07:30");

        // The export resumes with what it has missed.
        shop.wait_for_rows("pays", 50);
        shop.wait_for_rows("tollgate_changes", 24);
        for (from, to, numbers) in [("PAYS", "SCORES", 30..35), ("SCORES", "PAYS", 35..40)] {
            server.kill();
            server.change_config(from, to);
            server.restart();
            pay(&server, "p", numbers);
        }

        let rows = shop.wait_for_rows("pays", 60);
        let row = Vec::from_iter(rows.into_iter().filter(|row| row["id"] == "p16".into()));
        let columns = ["tollgate_action", "tollgate_rules", "tollgate_origin", "tollgate_policy"];
        assert_eq!(texts(&row, &columns), ["BLOCK large live shop.pay"]);
        let features: Json = serde_json::from_str(&row[0]["tollgate_features"].to_string()).unwrap();
        assert_eq!(features["spent"], 74 + 33 + 2 + 6);

        assert_eq!(shop.check_training_set(&server), 60);

        shop.run(&server, "rules erase shop seller shop1 --keep-files");
        wait::until_true(|| shop.rows("tollgate_erasures").iter().any(|row| !row["key_hash"].is_null()));
        let erased = shop.rows("tollgate_erasures").into_iter().filter(|row| row["key_hash"].is_null());
        let sold = shop.rows("pays").into_iter().filter(|row| row["shop"] == "shop1".into());
        let [erased, sold] = [Vec::from_iter(erased), Vec::from_iter(sold)];
        assert_eq!(texts(&erased, &["tollgate_event"]), texts(&sold, &["tollgate_event"]));
    }
}

#[test]
fn changes_have_their_times_and_erasures_hide_the_key() {
    let shop = Shop::new(false);
    let mut server = Server::with(&shop.settings("tables = ['SCORES']"));
    sql(&server, "INSERT INTO scores VALUES ('ann0', 1)");
    server.post_ok("/api/v1/lists/watched", &json!({ "put": [{ "entry": "ann0" }] }));
    server.kill();
    server.change_config("tables = ['SCORES']", "packs = ['shop']");
    server.restart();
    shop.wait_for_rows("tollgate_changes", 2);

    pay(&server, "p", 0..2);
    shop.label(&server, "p0", "fraud", "12:00:00");
    shop.label(&server, "p0", "ok", "11:00:00");
    sql(&server, "UPDATE scores SET risk = 2; INSERT INTO scores VALUES ('bob', 3)");
    server.post("/api/v1/sql", &json!({ "sql": "INSERT INTO scores VALUES ('undone', 1), ('bob', 1)" }));
    sql(&server, "DELETE FROM scores WHERE account = 'bob'");
    server.post_ok("/api/v1/lists/watched", &json!({ "put": [{ "entry": "bob" }], "remove": ["ann0"] }));

    let changes = shop.wait_for_rows("tollgate_changes", 9);
    let expected = [
        "label pays ann0 fraud 1",
        "label pays ann0 ok 0",
        "list watched ann0 NULL 1",
        "list watched ann0 true 1",
        "list watched bob true 1",
        "row scores ann0 {\"account\":\"ann0\",\"risk\":1} 1",
        "row scores ann0 {\"account\":\"ann0\",\"risk\":2} 1",
        "row scores bob NULL 1",
        "row scores bob {\"account\":\"bob\",\"risk\":3} 1",
    ];
    assert_eq!(texts(&changes, &["kind", "name", "key", "value", "is_latest"]), expected);
    assert!(
        texts(&changes, &["value", "known_at"]).contains(&"fraud 2025-03-01 12:00:00.000000".to_string())
    );

    shop.run(&server, "rules erase shop payer ann0 --keep-files");
    let hash = key_hash("ann0");
    let wanted = ["pays account", "scores account", "watched NULL"].map(|place| format!("{place} {hash}"));
    let found = || texts(&shop.rows("tollgate_erasures"), &["name", "field", "key_hash"]);
    wait::until_true(|| wanted.iter().all(|text| found().contains(text))).expect("all keys are recorded");
    assert!(!format!("{:?}", shop.rows("tollgate_erasures")).contains("ann0"));
    assert_eq!(shop.rows("tollgate_changes").len(), 9);
    assert_eq!(shop.check_training_set(&server), 1);
}

#[test]
fn one_file_covers_all_partitions_and_a_restore_reuses_no_name() {
    let shop = Shop::new(false);
    let settings = shop.settings("streams = ['NOTES']");
    let server = Server::with(&settings);
    sql(&server, "INSERT INTO notes SELECT g FROM GENERATE_SERIES(1, 40) AS s(g)");
    shop.wait_for_rows("notes", 40);
    assert!(files_in(&shop.path("lake/notes")).len() <= 2, "a poll can overlap the transaction");

    shop.run(&server, "backup backup");
    sql(&server, "INSERT INTO notes VALUES (41)");
    shop.wait_for_rows("notes", 41);
    drop(server);

    // The new row gets the offset of the one that the restore has undone.
    let server = shop.restore("backup", &settings);
    sql(&server, "INSERT INTO notes VALUES (41)");
    shop.wait_for_rows("notes", 42);
    sql(&server, "CREATE TABLE copy (id INTEGER PRIMARY KEY)");
    shop.run(&server, "load copy lake/notes");
    assert_eq!(server.volt_sql("SELECT COUNT(*) FROM copy"), Some(Value::BigInt(41)));
}

#[test]
fn history_outlives_its_ttl_until_exported_and_a_trimmed_backlog_is_reported() {
    let shop = Shop::new(false);
    let mut server = Server::with(&shop.settings("tables = ['SCORES']\nbacklog_rows_max = 1"));
    pay(&server, "p", 0..5);
    server.kill();

    // A file in place of the dataset's directory makes the export fail.
    shop.write("lake/pays", "");
    server.change_config("SCORES", "PAYS");
    server.restart();
    wait_for(&server, "lake", "TOLLGATE_JOURNAL", |lines| lines[0]["state"] == "waiting");
    sql(&server, "ALTER TABLE pays ADD USING TTL 1 SECONDS ON COLUMN at CUT WINDOWS OF 'shop.pay'");
    pay(&server, "p", 5..25);

    // This row expires, which shows that expiry has run and trimmed the journal.
    sql(&server, "CREATE TABLE brief (at TIMESTAMP) USING TTL 1 SECONDS ON COLUMN at");
    sql(&server, "INSERT INTO brief VALUES (NOW)");
    wait::until_true(|| server.volt_sql("SELECT COUNT(*) FROM brief") == Some(Value::BigInt(0))).unwrap();
    assert_eq!(server.volt_sql("SELECT COUNT(*) FROM pays"), Some(Value::BigInt(25)));

    shop.run(&server, "backup backup");
    let mut restore = server.command(&["restore", "backup", "--data-dir=copy", "--partitions=2"]);
    let errors = restore.current_dir(shop.0.path()).output().unwrap().stderr;
    assert!(String::from_utf8(errors).unwrap().contains("still writing its history"));

    fs::remove_file(shop.path("lake/pays")).unwrap();
    wait::until_true(|| server.volt_sql("SELECT COUNT(*) FROM pays") == Some(Value::BigInt(0))).unwrap();
    wait_for(&server, "lake", "TOLLGATE_JOURNAL", |lines| {
        let lost: u64 = lines.iter().map(|line| line["lost_rows"].as_u64().unwrap()).sum();
        lost >= 16 && lost + shop.rows("pays").len() as u64 == 25
    });
}

#[test]
fn writes_that_bypass_the_policy_are_reported_to_readers() {
    let statements = [
        "UPDATE pays SET label = 'fraud' WHERE id = 'p1'",
        "INSERT INTO pays (account, at, id, shop, cents) VALUES ('bob', NOW, 'loaded', 'shop0', 1)",
        "DELETE FROM pays WHERE id = 'p1'",
        "TRUNCATE TABLE pays",
    ];
    let shop = Shop::new(false);
    let server = Server::with(&shop.settings("packs = ['shop']"));
    pay(&server, "p", 0..3);
    shop.label(&server, "p0", "fraud", "12:00:00");
    server.post("/api/v1/sql", &json!({ "sql": "UPDATE pays SET cents = 1; UPDATE pays SET cents = NULL" }));
    pay(&server, "p", 3..4);
    shop.wait_for_rows("pays", 4);
    assert!(!shop.warnings(&server).contains("SQL"));

    let edits = || shop.rows("tollgate_changes").iter().filter(|row| row["kind"] == "edit".into()).count();
    for (earlier, statement) in statements.into_iter().enumerate() {
        sql(&server, statement);
        wait::until_true(|| edits() > earlier).expect(statement);
    }
    assert!(shop.warnings(&server).contains("that SQL or `tollgate load` wrote to pays"));

    // Rows and labels that precede the export are noticed too.
    for statement in &statements[..2] {
        let shop = Shop::new(false);
        let mut server = Server::with(&shop.settings("tables = ['SCORES']"));
        pay(&server, "p", 0..3);
        sql(&server, statement);
        server.kill();
        server.change_config("SCORES", "PAYS");
        server.restart();
        wait::until_true(|| shop.warnings(&server).contains("that SQL or")).expect(statement);
    }
}

#[test]
fn refused_events_are_only_history() {
    let shop = Shop::new(false);
    shop.write(
        "events.csv",
        "id,account,shop,cents,at,tollgate_event,tollgate_action,tollgate_origin,tollgate_label
a,ann,shop,1,2025-03-01T10:00:00Z,1,REFUSE,refusal,
b,ann,shop,2,2025-03-01T10:01:00Z,2,APPROVE,live,\n",
    );

    // A rule that reads earlier actions makes the run use a store.
    let refused = r#"refused = 'payer.pays.within("1d").filter(p, p.action == "REFUSE").size()'"#;
    for (feature, column) in [("", "spent"), (refused, "refused")] {
        shop.write("shop/pay.toml", &format!("{POLICY}{feature}"));
        let server = Server::prepare(&Settings::default());
        shop.run(&server, "rules export shop --events events.csv --output set.parquet");
        assert_eq!(texts(&read(&shop.path("set.parquet")), &["id", column]), ["b 1"]);
    }
}

#[test]
fn restored_copy_waits_for_the_original_and_either_can_take_over() {
    let is_waiting =
        |lines: &[&Json]| lines[0]["last_error"].to_string().contains("another copy of this database");
    for partitions in [4, 3] {
        let shop = Shop::new(false);
        let settings = shop.settings("packs = ['shop']");
        let mut original = Server::with(&settings);
        pay(&original, "p", 0..5);
        shop.wait_for_rows("pays", 5);
        shop.run(&original, "backup backup");
        pay(&original, "p", 5..10);

        let copy = shop.restore("backup", &Settings { partitions, ..settings });
        wait_for(&copy, "lake", "TOLLGATE_JOURNAL", is_waiting);
        pay(&original, "p", 10..15);
        assert_eq!(shop.check_training_set(&original), 15);

        original.kill();
        assert_eq!(shop.check_training_set(&copy), 5);

        // The decisions of a copy with other partitions have another source, and would remain.
        pay(&copy, "copy", if partitions == 4 { 20..22 } else { 0..0 });
        shop.check_training_set(&copy);
        drop(copy);
        original.restart();
        assert_eq!(shop.check_training_set(&original), 15);
    }
}

#[test]
fn renamed_export_does_not_repeat_decisions() {
    let shop = Shop::new(false);
    let mut server = Server::with(&shop.settings("packs = ['shop']"));
    pay(&server, "p", 0..5);
    shop.wait_for_rows("pays", 5);

    let mut rename = |from: &str, to: &str| {
        server.kill();
        server.change_config(&format!("name = '{from}'"), &format!("name = '{to}'"));
        server.restart();
        pay(&server, to, 0..1);
        let status = wait_for(&server, to, "TOLLGATE_JOURNAL", |lines| lines[0]["state"] != "starting");
        status["last_error"].to_string()
    };
    assert!(rename("lake", "pond").contains("the export lake has already written PAYS"));
    rename("pond", "lake");
    assert_eq!(shop.check_training_set(&server), 7);
    shop.wait_for_rows("pays", 7);
}

#[test]
fn histories_have_the_events_of_all_policies_of_a_table() {
    let shop = Shop::new(false);
    let refund = POLICY.replace("policy = \"pay\"", "policy = \"refund\"").replace("/pay", "/refund");
    shop.write("shop/refund.toml", &refund);
    let server = Server::with(&shop.settings("packs = ['shop']"));
    let event =
        json!({ "id": "r", "account": "ann0", "shop": "shop0", "cents": 5, "at": "2025-03-01T09:00:00Z" });
    server.post_ok("/refund", &event);
    pay(&server, "p", 0..2);
    shop.wait_for_rows("pays", 3);

    shop.run(&server, "rules export shop --policy pay --events lake --output set.parquet");
    assert_eq!(texts(&read(&shop.path("set.parquet")), &["id", "spent"]), ["p0 5", "p1 0"]);
}
