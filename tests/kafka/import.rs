//! Tests of imports. The source cluster is the Kafka port of another server. The tests that need Apache Kafka
//! are in `tests/compat/import.rs`.

use crate::support::{
    Server, Settings, ad_hoc, avro,
    cluster::run_cli,
    import::{self, Source, dead_letters, table_status, wait_for, wait_for_offsets, wait_for_state},
    programs, security, wait,
};
use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    producer::BaseRecord,
};
use serde_json::{Value as Json, json};
use std::{fs, io::Write as _, ops::Range};
use tollgate_schema::timestamp::iso;
use tollgate_sys::clock;

const HOUR_MS: i64 = 3_600_000;

const SCHEMA: &str = "
    CREATE TABLE pays (id BIGINT NOT NULL, card BIGINT NOT NULL, shop BIGINT NOT NULL, at TIMESTAMP NOT NULL,
      action VARCHAR(9), label VARCHAR(9)) USING TTL 2 HOURS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX by_card ON pays (card, at);
    CREATE INDEX by_shop ON pays (shop, at);
    CREATE TABLE tags (card BIGINT NOT NULL, level INTEGER NOT NULL, PRIMARY KEY (card));
    PARTITION TABLE tags ON COLUMN card;";

const POLICY: &str = r#"
    policy = "pay"
    event = { table = "pays", time = "at", id = "id", label = "label", time_mode = "event" }
    entities = { buyer = { column = "card", row = "tags" }, seller = "shop" }
    lists = { blocked = "card" }
    otherwise = { action = "PASS" }
    rule = [
        { name = "listed", when = "card in lists.blocked", action = "LISTED" },
        { name = "tagged", when = "buyer.level > 1", action = "TAGGED" },
        { name = "busy", when = "seller.pays.within('1h').size() >= 3", action = "BUSY" },
    ]"#;

/// A source cluster with topics of three partitions, and a server that imports from it.
struct Setup {
    broker: Server,
    source: Source,
    server: Server,
}

impl Setup {
    /// Creates a topic and an import for each name. The importing server is not started.
    fn new(imports: &[(&str, &str)]) -> Setup {
        let topics =
            imports.iter().map(|(name, _)| format!("[[kafka.topics]]\nname = '{name}'\npartitions = 3\n"));
        let broker = Server::with(&Settings { dynamic_sections: topics.collect(), ..Settings::default() });

        let sections = imports.iter().map(|(name, keys)| import::section(name, broker.kafka, keys));
        let registry = format!("[schema_registry]\nurl = 'http://{}'\n", broker.http);
        let dynamic_sections = sections.chain([registry]).collect();
        let server = Server::prepare(&Settings { dynamic_sections, ..Settings::default() });

        Setup { source: Source::connect(broker.kafka, &[]), broker, server }
    }

    fn deploy(&self, policy: &str) {
        self.server
            .post_ok("/api/v1/packs/shop", &json!({ "files": { "schema.sql": SCHEMA, "pay.toml": policy } }));
    }

    fn start(&mut self) {
        self.server.restart();
        self.deploy(POLICY);
    }

    /// Sends a record with a timestamp. Null is sent as a record without a value.
    fn send(&self, topic: &str, partition: i32, timestamp_ms: i64, (key, value): (&str, Json)) {
        let text = value.to_string();
        let record = BaseRecord::to(topic).partition(partition).timestamp(timestamp_ms).key(key);
        self.source.send(if value.is_null() { record } else { record.payload(text.as_str()) });
    }

    /// Returns the rows of a query, with commas between the values.
    fn rows(&self, query: &str) -> Vec<String> {
        let rows = ad_hoc::rows(&mut self.server.connect(), query);
        rows.iter().map(|row| Vec::from_iter(row.iter().map(ToString::to_string)).join(",")).collect()
    }
}

fn now_ms() -> i64 {
    clock::wall_us() / 1000
}

fn payment(id: i64, card: i64, shop: i64, at_ms: i64) -> Json {
    json!({ "id": id, "card": card, "shop": shop, "at": iso(at_ms * 1000) })
}

#[test]
fn backlog_is_decided_in_time_order_and_does_not_expire_early() {
    const COUNT: i64 = 900;

    // Each shop has a payment every 15 minutes, which moves from partition to partition. The backlog is older
    // than both `max_age` and the TTL.
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let start_ms = now_ms() - 72 * HOUR_MS;
    for id in 0..COUNT {
        let at_ms = start_ms + id * HOUR_MS / 20;
        setup.send("pays", (id % 3) as i32, at_ms, ("", payment(id, id, id % 5, at_ms)));
    }
    setup.source.flush();

    setup.server.restart();
    let error = wait_for_state(&setup.server, "pays", "waiting");
    assert!(error.contains("unknown policy shop.pay"), "{error}");

    run_cli(&setup.server, &["import", "pause", "pays"]);
    setup.deploy(POLICY);
    let old = iso((start_ms - 3 * HOUR_MS) * 1000);
    setup.server.volt_sql(&format!("INSERT INTO pays (id, card, shop, at) VALUES (-1, 0, 9, '{old}')"));
    setup.await_expiry();
    assert_eq!(setup.rows("SELECT id FROM pays"), ["-1"]);

    run_cli(&setup.server, &["import", "resume", "pays"]);
    assert_eq!(wait_for_offsets(&setup.server, "pays", COUNT)["dead_letters"], 0);

    // Only the first three payments of each shop have fewer than three before them.
    let metrics = crate::support::http::get(setup.server.http, "/metrics").unwrap().body;
    let busy =
        metrics.lines().find(|line| line.starts_with("tollgate_rule_hits_total") && line.contains("busy"));
    assert!(busy.is_some_and(|line| line.ends_with(&format!(" {}", COUNT - 15))), "{busy:?}");
    assert!(metrics.contains("tollgate_import_lag_records{import=\"pays\",partition=\"2\"} 0"), "{metrics}");

    wait::until_true(|| setup.rows("SELECT id FROM pays").is_empty()).expect("expiry resumes");
}

#[test]
fn event_whose_windows_had_expired_when_it_was_queued_is_a_dead_letter() {
    // The TTL of two hours leaves room for an event of the one-hour window to be an hour late.
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let queued_ms = now_ms() - 5 * HOUR_MS;
    setup.send("pays", 0, queued_ms, ("", payment(1, 1, 1, queued_ms - HOUR_MS)));
    setup.send("pays", 0, queued_ms, ("", payment(2, 1, 1, queued_ms - HOUR_MS - 1)));
    setup.source.flush();

    setup.start();
    assert_eq!(wait_for_offsets(&setup.server, "pays", 2)["dead_letters"], 1);
    let letters = format!("{:?}", dead_letters(&setup.server, "pays"));
    assert!(letters.contains("more than 1h behind the record"), "{letters}");
}

#[test]
fn arrival_time_is_that_of_the_record() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let queued_ms = now_ms() - HOUR_MS;
    setup.send("pays", 0, queued_ms, ("", payment(1, 1, 1, queued_ms - 99 * HOUR_MS)));
    setup.source.flush();

    setup.server.restart();
    setup.deploy(&POLICY.replace("\"event\" }", "\"arrival\" }"));
    wait_for_offsets(&setup.server, "pays", 1);
    assert_eq!(setup.rows(&format!("SELECT id FROM pays WHERE at = '{}'", iso(queued_ms * 1000))), ["1"]);
}

#[test]
fn events_see_earlier_reference_data_and_labels_wait_for_events() {
    let mut setup = Setup::new(&[
        ("labels", "labels = 'shop.pay'"),
        ("pays", "policy = 'shop.pay'\nafter = ['tags', 'blocked']"),
        ("tags", "table = 'tags'"),
        ("blocked", "list = 'blocked'"),
    ]);

    let at_ms = now_ms() - HOUR_MS;
    for card in 1..=3 {
        setup.send("tags", 0, at_ms, (&card.to_string(), json!({ "card": card, "level": 2 })));
        setup.send("blocked", 1, at_ms, ("", json!({ "entry": card + 3, "reason": "stolen" })));
    }
    setup.send("tags", 0, at_ms, ("2", Json::Null));
    setup.send("tags", 0, at_ms, (r#"{"card": 3}"#, Json::Null));
    setup.send("blocked", 1, at_ms, ("5", Json::Null));
    // This record must not end the permanent entry.
    setup.send("blocked", 1, at_ms, ("", json!({ "entry": 4, "until": iso(at_ms * 1000) })));
    for card in 1..=5 {
        setup.send("pays", 2, at_ms + 1, ("", payment(card, card, card, at_ms)));
    }
    setup.send("labels", 0, at_ms + 2, ("", json!({ "id": 2, "label": "fraud" })));
    setup.send("labels", 0, at_ms + 2, ("", json!({ "id": 77, "label": "fraud" })));
    setup.source.flush();

    setup.server.restart();
    run_cli(&setup.server, &["import", "pause", "tags"]);
    setup.deploy(POLICY);
    wait_for_offsets(&setup.server, "blocked", 5);
    wait_for(&setup.server, "pays", |status| status["lag_seconds"].as_i64() >= Some(3000));
    assert_eq!(setup.rows("SELECT COUNT(*) FROM pays"), ["0"]);

    run_cli(&setup.server, &["import", "resume", "tags"]);
    wait_for_offsets(&setup.server, "labels", 2);
    assert_eq!(
        setup.rows("SELECT action, COALESCE(label, '') FROM pays ORDER BY id"),
        ["TAGGED,", "PASS,fraud", "PASS,", "LISTED,", "PASS,"]
    );

    let [letter] = &dead_letters(&setup.server, "labels")[..] else { panic!("expected one dead letter") };
    assert!(letter["tollgate.error"].contains("no event has the ID 77"), "{letter:?}");
    assert!(!letter["tollgate.error"].contains("VOLTDB"), "{letter:?}");
}

#[test]
fn backlog_sees_the_lists_and_labels_of_its_own_time() {
    const COUNT: i64 = 120;

    let mut setup = Setup::new(&[
        ("pays", "policy = 'shop.pay'\nafter = ['blocked']"),
        ("blocked", "list = 'blocked'"),
        ("labels", "labels = 'shop.pay'"),
    ]);

    // Of the four payments of each card, the second follows its listing and the fourth a fraud label.
    let start_ms = now_ms() - HOUR_MS;
    for id in 0..COUNT {
        let card = id / 4;
        let at_ms = start_ms + id * 20_000;
        setup.send("pays", (card % 3) as i32, at_ms, ("", payment(id, card, id, at_ms)));

        let later_ms = at_ms + 10_000;
        match id % 4 {
            0 => setup.send("blocked", 0, later_ms, ("", json!({ "entry": card }))),
            1 => setup.send("blocked", 0, later_ms, (&card.to_string(), Json::Null)),
            2 => setup.send("labels", 0, later_ms, ("", json!({ "id": id, "label": "fraud" }))),
            _ => {}
        }
    }
    setup.source.flush();

    setup.server.restart();
    run_cli(&setup.server, &["import", "pause", "pays"]);
    setup.deploy(&POLICY.replace("buyer.level > 1", "buyer.pays.within('1h').exists(p, p.label == 'fraud')"));
    wait_for(&setup.server, "blocked", |status| status["error"].to_string().contains("the import pays"));

    run_cli(&setup.server, &["import", "resume", "pays"]);
    wait_for_offsets(&setup.server, "pays", COUNT);
    let expected = ["PASS", "LISTED", "PASS", "TAGGED"].repeat(COUNT as usize / 4);
    assert_eq!(setup.rows("SELECT action FROM pays ORDER BY id"), expected);
}

/// Rules whose results last for a time. The shop selects the rule that a payment triggers.
const LASTING: &str = r#"
    policy = "pay"
    event = { table = "pays", time = "at", id = "id", label = "label", time_mode = "event" }
    entities = { buyer = "card" }
    lists = { blocked = "card" }
    tags = { watched = { of = "buyer", lasts = "25m" }, idle = { of = "buyer", lasts = "12m" } }
    penalties = { heat = { of = "buyer", lasts = "40m", decays = true, most = 100 } }
    otherwise = { action = "PASS" }
    rule = [
        { name = "watched", when = "buyer.watched", action = "WATCHED" },
        { name = "listed", when = "card in lists.blocked", action = "LISTED" },
        { name = "hot", when = "buyer.heat > 60", action = "HOT" },
        { name = "idle", when = "buyer.idle", action = "IDLE" },
        { name = "watch", when = "shop == 1", tag = ["watched"] },
        { name = "list", when = "shop == 2", list = { blocked = "15m" } },
        { name = "heat", when = "shop == 3", give = { heat = 100 } },
        { name = "left", after = "15m", when = "shop == 4 && buyer.pays.since(at).size() == 1", tag = ["idle"] },
    ]"#;

/// The actions of five payments at intervals of ten minutes, of which the first is in the shop at this index.
const LASTING_ACTIONS: [&str; 5] = [
    "PASS PASS PASS PASS PASS",
    "PASS WATCHED WATCHED PASS PASS",
    "PASS LISTED PASS PASS PASS",
    "PASS HOT PASS PASS PASS",
    "PASS PASS IDLE PASS PASS",
];

impl Setup {
    /// Sends the payments of [`LASTING_ACTIONS`] in `rounds`, for the cards below `cards`.
    fn send_rounds(&self, start_ms: i64, rounds: Range<i64>, cards: i64, is_stamped_now: bool) {
        for (round, card) in rounds.flat_map(|round| (0..cards).map(move |card| (round, card))) {
            let at_ms = start_ms + round * HOUR_MS / 6 + card;
            let event = payment(card * 5 + round, card, if round == 0 { card } else { 0 }, at_ms);
            self.send("pays", (card % 3) as i32, if is_stamped_now { now_ms() } else { at_ms }, ("", event));
        }
        self.source.flush();
    }

    #[track_caller]
    fn assert_lasting_actions(&self, cards: i64) {
        wait_for_offsets(&self.server, "pays", cards * 5);
        let actions = self.rows("SELECT action FROM pays ORDER BY id");
        let actions = Vec::from_iter(actions.chunks(5).map(|actions| actions.join(" ")));
        assert_eq!(actions, LASTING_ACTIONS[..cards as usize]);

        // The command fails if a replay decides differently.
        run_cli(&self.server, &["rules", "verify", "shop"]);
    }

    /// Adds card 1 to the list.
    fn list_until(&self, end_ms: i64) {
        let entry = json!({ "entry": "1", "until": iso(end_ms * 1000) });
        self.server.post_ok("/api/v1/lists/blocked", &json!({ "put": [entry] }));
    }

    /// Lists card 1 until a time in the past, and waits until expiry has deleted the entry.
    fn list_and_expire(&self, end_ms: i64) {
        self.list_until(end_ms);

        // The status can predate the change, but then it lacks the archived entry too.
        let has_one_row = |table| table_status(&self.server, table, "rows") == Some(1);
        let is_deleted = || has_one_row("TOLLGATE_FORMER_ENTRIES") && has_one_row("TOLLGATE_LISTS");
        wait::until_true(is_deleted).expect("only the marker of the list remains");
    }

    /// Sends a payment of card 1.
    fn send_payment(&self, id: i64, at_ms: i64) {
        self.send("pays", 0, at_ms, ("", payment(id, 1, 0, at_ms)));
        self.source.flush();
    }

    /// Waits until expiry has removed the rows that are due by the server's clock.
    fn await_expiry(&self) {
        self.server.volt_sql("CREATE TABLE probe (at TIMESTAMP NOT NULL) USING TTL 1 SECONDS ON COLUMN at");
        self.server.volt_sql("INSERT INTO probe VALUES (NOW)");
        wait::until_true(|| self.rows("SELECT * FROM probe").is_empty()).expect("the probe expires");
    }
}

#[test]
fn entries_and_delayed_rules_follow_the_time_of_a_backlog() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.send_rounds(now_ms() - HOUR_MS, 0..5, 5, false);

    setup.server.restart();
    setup.deploy(LASTING);
    setup.assert_lasting_actions(5);
}

#[test]
fn backtest_of_an_exported_backlog_equals_its_decisions() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.send_rounds(now_ms() - HOUR_MS, 0..5, 5, false);
    setup.server.restart();
    setup.deploy(LASTING);
    setup.assert_lasting_actions(5);

    let directory = tempfile::tempdir().unwrap();
    let [lake, pack] = ["lake", "shop"].map(|name| directory.path().join(name));
    let export = format!("[[export]]\nname = 'lake'\nto = {lake:?}\nevery_ms = 50\npacks = ['shop']\n");
    setup.server.change_config("[schema_registry]", &format!("{export}[schema_registry]"));
    setup.server.kill();
    setup.server.restart();

    fs::create_dir(&pack).unwrap();
    fs::write(pack.join("schema.sql"), SCHEMA).unwrap();
    fs::write(pack.join("pay.toml"), LASTING).unwrap();
    let backtest = || {
        let mut command = setup.server.command(&["rules", "backtest", "--json"]);
        let output = command.arg(&pack).arg("--events").arg(&lake).output().unwrap();
        let result = serde_json::from_slice::<Json>(&output.stdout).ok()?["policies"][0].take();
        Some(result).filter(|result| result["after"]["decisions"] == 25)
    };

    let result = wait::until(backtest).expect("the export is complete");
    assert_eq!((&result["has_baseline"], &result["differing"]), (&json!(true), &json!(0)), "{result:#}");
}

#[test]
fn expired_entries_of_a_backlog_leave_memory() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let start_ms = now_ms() - 100 * HOUR_MS / 60;
    setup.send_rounds(start_ms, 0..5, 5, false);

    setup.server.restart();
    setup.deploy(LASTING);
    setup.assert_lasting_actions(5);

    let rows = |table| table_status(&setup.server, table, "rows").unwrap_or(0);
    wait::until_true(|| rows("TOLLGATE_LEDGERS") == 3).expect("cards 1, 3 and 4 have an entry");
    assert_eq!(rows("TOLLGATE_ACTIVE_LEDGERS"), 0);
    assert_eq!(rows("TOLLGATE_LISTS"), 1, "the list has only its marker");
}

#[test]
fn live_call_does_not_hide_the_list_entries_of_a_backlog() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    run_cli(&setup.server, &["import", "pause", "pays"]);
    setup.deploy(&format!("http = {{ path = '/pay' }}\n{LASTING}"));

    // The entry of card 1 has expired by now. That of card 2 has not, but ends before the live one.
    let start_ms = now_ms();
    for (id, card, shop, minutes_ago) in
        [(1, 1, 2, 50), (2, 1, 0, 45), (3, 1, 0, 30), (4, 2, 2, 9), (5, 2, 0, 8)]
    {
        let at_ms = start_ms - minutes_ago * HOUR_MS / 60;
        setup.send("pays", 0, at_ms, ("", payment(id, card, shop, at_ms)));
    }
    setup.source.flush();

    for card in [1, 2] {
        setup.server.post_ok("/pay", &payment(10 + card, card, 2, start_ms));
    }
    run_cli(&setup.server, &["import", "resume", "pays"]);
    wait_for_offsets(&setup.server, "pays", 5);

    let actions = setup.rows("SELECT action FROM pays WHERE id < 10 ORDER BY id");
    assert_eq!(actions, ["PASS", "LISTED", "PASS", "PASS", "LISTED"]);
    run_cli(&setup.server, &["rules", "verify", "shop"]);
}

#[test]
fn renewal_does_not_hide_a_list_entry_from_an_earlier_record() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    setup.deploy(LASTING);

    // Both entries are still active, so the second takes the place of the first in memory.
    let start_ms = now_ms() - HOUR_MS / 6;
    for (id, shop, minute) in [(1, 2, 0), (2, 2, 8), (3, 0, 1)] {
        let at_ms = start_ms + minute * HOUR_MS / 60;
        setup.send("pays", 0, at_ms, ("", payment(id, 1, shop, at_ms)));
    }
    setup.source.flush();

    wait_for_offsets(&setup.server, "pays", 3);
    assert_eq!(setup.rows("SELECT action FROM pays ORDER BY id"), ["PASS", "LISTED", "LISTED"]);
    run_cli(&setup.server, &["rules", "verify", "shop"]);
}

#[test]
fn live_renewal_does_not_hide_a_list_entry_from_a_late_record() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    setup.deploy(&format!("http = {{ path = '/pay' }}\n{LASTING}"));

    let start_ms = now_ms() - HOUR_MS / 6;
    setup.send("pays", 0, start_ms, ("", payment(1, 1, 2, start_ms)));
    setup.source.flush();
    wait_for_offsets(&setup.server, "pays", 1);
    wait_for(&setup.server, "pays", |status| status["lag_seconds"] == 0);
    setup.server.post_ok("/pay", &payment(2, 1, 2, now_ms()));

    for (id, at_ms) in [(3, start_ms - 60_000), (4, start_ms + 60_000)] {
        setup.send("pays", 0, at_ms, ("", payment(id, 1, 0, at_ms)));
    }
    setup.source.flush();

    wait_for_offsets(&setup.server, "pays", 3);
    assert_eq!(setup.rows("SELECT action FROM pays ORDER BY id"), ["PASS", "LISTED", "PASS", "LISTED"]);
    run_cli(&setup.server, &["rules", "verify", "shop"]);
}

#[test]
fn replay_of_another_pack_knows_when_a_list_entry_started() {
    const VISITS: &str = r#"
        policy = "visit"
        event = { table = "visits", time = "at", id = "id", label = "label", time_mode = "event" }
        entities = { visitor = "card" }
        lists = { blocked = "card" }
        otherwise = { action = "PASS" }
        rule = [{ name = "listed", when = "card in lists.blocked", action = "LISTED" }]"#;

    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'"), ("visits", "policy = 'gate.visit'")]);
    setup.server.restart();
    setup.deploy(LASTING);

    // The entry is still active, so it is in the table of lists.
    let listed_ms = now_ms() - HOUR_MS / 6;
    setup.send("pays", 0, listed_ms, ("", payment(1, 1, 2, listed_ms)));
    setup.source.flush();
    wait_for_offsets(&setup.server, "pays", 1);

    for (id, at_ms) in [(1, listed_ms - 60_000), (2, listed_ms + 60_000)] {
        setup.send("visits", 0, at_ms, ("", payment(id, 1, 0, at_ms)));
    }
    setup.source.flush();

    let schema = SCHEMA.replace("pays", "visits").replace("by_", "visits_by_").replace("tags", "visitors");
    let pack = json!({ "files": { "schema.sql": schema, "visit.toml": VISITS } });
    setup.server.post_ok("/api/v1/packs/gate", &pack);
    wait_for_offsets(&setup.server, "visits", 2);

    assert_eq!(setup.rows("SELECT action FROM visits ORDER BY id"), ["PASS", "LISTED"]);
    run_cli(&setup.server, &["rules", "verify", "gate"]);
}

#[test]
fn entries_of_a_backlog_survive_repartitioning_until_they_are_erased() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let start_ms = now_ms() - HOUR_MS;
    setup.send_rounds(start_ms, 0..1, 4, false);

    setup.server.restart();
    setup.deploy(LASTING);
    wait_for_offsets(&setup.server, "pays", 4);
    run_cli(&setup.server, &["backup", "copy"]);
    setup.server.kill();
    fs::remove_dir_all(setup.server.data_directory()).unwrap();

    setup.server.change_config("partitions = 4", "partitions = 6");
    programs::run(&mut setup.server.command(&["restore", "copy", "--data-dir", "data", "--partitions", "6"]));
    setup.server.restart();
    setup.send_rounds(start_ms, 1..5, 4, false);
    setup.assert_lasting_actions(4);

    let rows = || table_status(&setup.server, "TOLLGATE_BACKLOG_ENTRIES", "rows").unwrap_or(0);
    wait::until_true(|| rows() == 6).expect("each partition has the entry of card 2");
    run_cli(&setup.server, &["rules", "erase", "shop", "buyer", "2", "--keep-files"]);
    wait::until_true(|| rows() == 0).expect("the entry is erased");
}

#[test]
fn removal_from_a_list_ends_the_entry_of_a_backlog() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let start_ms = now_ms() - HOUR_MS;
    setup.send_rounds(start_ms, 0..1, 3, false);

    setup.server.restart();
    setup.deploy(LASTING);
    wait_for_offsets(&setup.server, "pays", 3);
    let printed = run_cli(&setup.server, &["rules", "edit-list", "blocked", "2", "--remove"]);
    assert!(printed.contains("1 removed"), "{printed}");

    setup.send_rounds(start_ms, 1..2, 3, false);
    wait_for_offsets(&setup.server, "pays", 6);
    assert_eq!(setup.rows("SELECT action FROM pays WHERE card = 2 ORDER BY id"), ["PASS", "PASS"]);
    run_cli(&setup.server, &["rules", "verify", "shop"]);
}

#[test]
fn decisions_that_may_miss_an_expired_list_entry_are_reported() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let start_ms = now_ms() - HOUR_MS;
    let end_ms = start_ms + HOUR_MS / 2;
    setup.start();
    setup.list_and_expire(end_ms);

    let is_reported = |status: &Json| status["error"].to_string().contains("already expired (blocked)");
    setup.send_payment(1, start_ms);
    wait_for_offsets(&setup.server, "pays", 1);
    assert_eq!(setup.rows("SELECT action FROM pays"), ["PASS"]);
    wait_for(&setup.server, "pays", is_reported);

    run_cli(&setup.server, &["import", "pause", "pays"]);
    run_cli(&setup.server, &["import", "seek", "pays", "--to", "earliest"]);
    wait_for(&setup.server, "pays", |status| status["lag_records"] == 1 && is_reported(status));

    // The import has now gone back in time, which a restart must not hide.
    setup.server.kill();
    setup.server.restart();
    run_cli(&setup.server, &["import", "resume", "pays"]);
    wait_for(&setup.server, "pays", is_reported);

    run_cli(&setup.server, &["import", "resume", "pays"]);
    setup.send_payment(2, end_ms + 1);
    let status = wait_for_offsets(&setup.server, "pays", 2);
    assert!(!is_reported(&status), "{status}");

    // A running import also notices a record that is older than the ones that it has checked.
    setup.send_payment(3, start_ms);
    wait_for(&setup.server, "pays", is_reported);
}

#[test]
fn deployment_repeats_the_check_for_expired_list_entries() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    let start_ms = now_ms() - HOUR_MS;
    setup.start();
    setup.list_and_expire(start_ms + HOUR_MS / 2);

    setup.deploy(&POLICY.replace("blocked", "watched"));
    setup.send_payment(1, start_ms);
    assert_eq!(wait_for_offsets(&setup.server, "pays", 1)["error"], Json::Null);

    setup.deploy(POLICY);
    setup.send_payment(2, start_ms + 1);
    wait_for(&setup.server, "pays", |status| status["error"].to_string().contains("expired (blocked)"));
}

#[test]
fn unreadable_list_archive_does_not_stop_an_import() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'\n[snapshot]\ninline_bytes = 0")]);
    let start_ms = now_ms() - HOUR_MS;
    setup.start();
    setup.list_and_expire(start_ms + HOUR_MS / 2);

    setup.server.post_ok("/api/v1/admin/snapshot", &json!({}));
    let is_on_disk = || table_status(&setup.server, "TOLLGATE_FORMER_ENTRIES", "disk_rows") == Some(1);
    wait::until_true(is_on_disk).expect("the archived entry moves to disk");

    let entries = fs::read_dir(setup.server.data_directory().join("snapshots")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")) {
        let mut file = fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all(b"corrupt").unwrap();
    }

    setup.send_payment(1, start_ms);
    let status = wait_for_offsets(&setup.server, "pays", 1);
    assert!(status["error"].to_string().contains("the check for such entries failed"), "{status}");
    assert_eq!(setup.rows("SELECT action FROM pays"), ["PASS"]);
}

#[test]
fn late_record_sees_a_list_entry_that_has_just_expired() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.start();
    wait_for(&setup.server, "pays", |status| status["lag_seconds"] == 0);

    let end_ms = now_ms() - 60_000;
    setup.list_until(end_ms);
    setup.await_expiry();

    setup.send_payment(1, end_ms - 1000);
    assert_eq!(wait_for_offsets(&setup.server, "pays", 1)["error"], Json::Null);
    assert_eq!(setup.rows("SELECT action FROM pays"), ["LISTED"]);
}

#[test]
fn replayed_event_does_not_hide_the_list_entries_of_earlier_events() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    setup.deploy(&LASTING.replace("after = \"15m\", ", "").replace("\"event\" }", "\"replay\" }"));
    wait_for(&setup.server, "pays", |status| status["lag_seconds"] == 0);

    // Card 2 is listed until minute 15, and card 7 overtakes its second payment.
    let start_ms = now_ms() - 100 * HOUR_MS / 60;
    for (id, card, shop, minute) in [(1, 2, 2, 0), (2, 7, 2, 90), (3, 2, 0, 10)] {
        let event = payment(id, card, shop, start_ms + minute * HOUR_MS / 60);
        setup.send("pays", 0, now_ms(), ("", event));
    }
    setup.source.flush();

    wait_for_offsets(&setup.server, "pays", 3);
    assert_eq!(setup.rows("SELECT action FROM pays ORDER BY id"), ["PASS", "PASS", "LISTED"]);
}

#[test]
fn backlog_reads_entries_that_have_moved_to_disk() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'\n[snapshot]\ninline_bytes = 0")]);
    let start_ms = now_ms() - HOUR_MS;
    setup.send_rounds(start_ms, 0..1, 4, false);

    setup.server.restart();
    setup.deploy(LASTING);
    wait_for_offsets(&setup.server, "pays", 4);
    setup.server.post_ok("/api/v1/admin/snapshot", &json!({}));
    let is_on_disk = || table_status(&setup.server, "TOLLGATE_LEDGERS", "disk_rows") == Some(2);
    wait::until_true(is_on_disk).expect("the entries of cards 1 and 3 move to disk");
    let is_on_disk = || table_status(&setup.server, "TOLLGATE_BACKLOG_ENTRIES", "disk_rows") > Some(0);
    wait::until_true(is_on_disk).expect("the list entry of card 2 moves to disk");

    setup.send_rounds(start_ms, 1..5, 4, false);
    setup.assert_lasting_actions(4);
}

#[test]
fn entries_and_delayed_rules_wait_for_records_that_arrive_late() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    setup.deploy(LASTING);
    wait_for(&setup.server, "pays", |status| status["lag_seconds"] == 0);

    // The import is at the end of its topic while, by the server's clock, the entries and the timer are due.
    let start_ms = now_ms() - HOUR_MS;
    setup.send_rounds(start_ms, 0..1, 5, false);
    wait_for_offsets(&setup.server, "pays", 5);
    setup.await_expiry();

    run_cli(&setup.server, &["import", "pause", "pays"]);
    setup.send_rounds(start_ms, 1..5, 5, false);
    run_cli(&setup.server, &["import", "resume", "pays"]);
    setup.assert_lasting_actions(5);
    assert_eq!(import::status(&setup.server, "pays")["error"], Json::Null);

    setup.send("pays", 0, start_ms, ("", payment(99, 9, 0, start_ms)));
    setup.source.flush();
    wait_for(&setup.server, "pays", |status| status["error"].to_string().contains("40 minutes out of"));
}

#[test]
fn entries_follow_the_time_of_replayed_events_in_new_records() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.send_rounds(now_ms() - HOUR_MS, 0..5, 4, true);

    setup.server.restart();
    setup.deploy(&LASTING.replace("\"event\" }", "\"replay\" }"));
    setup.assert_lasting_actions(4);
}

#[test]
fn past_events_in_new_records_are_reported_if_side_effects_follow_the_records() {
    let undelayed = LASTING.replace("after = \"15m\", ", "");
    let replayed = |policy: &str| policy.replace("\"event\" }", "\"replay\" }");
    let cases = [
        (undelayed.clone(), Some("time_mode = \"replay\"")),
        (replayed(LASTING), Some("its event's time")),
        (replayed(&undelayed), None),
        (POLICY.to_string(), None),
    ];

    for (policy, remedy) in cases {
        let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
        setup.send_rounds(now_ms() - HOUR_MS, 0..1, 4, true);
        setup.server.restart();
        setup.deploy(&policy);
        wait_for_offsets(&setup.server, "pays", 4);

        // The status that shows this record was published after the others had been decided.
        setup.send_rounds(now_ms(), 0..1, 1, true);
        let status = wait_for_offsets(&setup.server, "pays", 5);
        let warning = status["error"].as_str();
        assert_eq!(warning.is_some(), remedy.is_some(), "{status}");
        if let Some((warning, remedy)) = warning.zip(remedy) {
            assert!(warning.contains("older than theirs;") && warning.ends_with(remedy), "{warning}");
            setup.server.wait_for_log("older than theirs");
        }
    }
}

#[test]
fn backdating_a_live_event_evades_no_entry() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    setup.deploy(LASTING);
    wait_for(&setup.server, "pays", |status| status["lag_seconds"] == 0);

    // Card 1 backdates its offense, and card 2 its next payment.
    for (id, card, shop, age_ms) in [(1, 1, 1, HOUR_MS), (2, 1, 0, 0), (3, 2, 2, 0), (4, 2, 0, HOUR_MS)] {
        setup.send("pays", 0, now_ms(), ("", payment(id, card, shop, now_ms() - age_ms)));
    }
    setup.source.flush();

    wait_for_offsets(&setup.server, "pays", 4);
    assert_eq!(setup.rows("SELECT action FROM pays ORDER BY id"), ["PASS", "WATCHED", "PASS", "LISTED"]);
}

#[test]
fn backlog_does_not_see_entries_from_its_future() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    setup.deploy(&format!("{LASTING}\nhttp.path = '/api/v1/pay'"));
    for card in 1..4 {
        setup.server.post_ok("/api/v1/pay", &payment(-card, card, card, now_ms()));

        let at_ms = now_ms() - HOUR_MS;
        setup.send("pays", 0, at_ms, ("", payment(card, card, 0, at_ms)));
    }
    setup.source.flush();

    wait_for_offsets(&setup.server, "pays", 3);
    assert_eq!(setup.rows("SELECT action FROM pays"), ["PASS"; 6]);
}

#[test]
fn backlogs_of_one_pack_advance_together() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'"), ("more", "policy = 'shop.pay'")]);

    // Each card is listed twice in one topic, and pays within and after the first listing in the other.
    let start_ms = now_ms() - HOUR_MS;
    let steps = [("more", 2, 0), ("pays", 0, 1), ("pays", 0, 20), ("more", 2, 30)];
    for (step, (topic, shop, minute)) in (0..).zip(steps) {
        for card in 0..10 {
            let at_ms = start_ms + minute * 60_000;
            setup.send(topic, (card % 3) as i32, at_ms, ("", payment(card * 4 + step, card, shop, at_ms)));
        }
    }
    setup.source.flush();

    setup.server.restart();
    setup.deploy(LASTING);
    for name in ["pays", "more"] {
        wait_for_offsets(&setup.server, name, 20);
    }
    assert_eq!(
        setup.rows("SELECT action FROM pays ORDER BY id"),
        ["PASS", "LISTED", "PASS", "PASS"].repeat(10)
    );
}

#[test]
fn paused_import_holds_back_expiry_delayed_rules_and_schedules() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.server.restart();
    wait_for_state(&setup.server, "pays", "waiting");
    run_cli(&setup.server, &["import", "pause", "pays"]);

    let policy = LASTING.replace("after = \"15m\"", "after = \"1s\"") + "\nhttp.path = '/api/v1/pay'";
    let levels = r#"
        policy = "levels"
        every = "1s"
        entities = { buyer = { column = "card", row = "tags" } }
        otherwise = { set = { "buyer.level" = 7 } }"#;
    let files = json!({ "schema.sql": SCHEMA, "pay.toml": policy, "levels.toml": levels });
    setup.server.post_ok("/api/v1/packs/shop", &json!({ "files": files }));
    setup.server.volt_sql("INSERT INTO tags VALUES (1, 0)");

    // The first payment is called directly. The second is in the topic, within the delay of the first.
    let at_ms = now_ms();
    run_cli(&setup.server, &["rules", "edit-list", "blocked", "2", "--for", "1s"]);
    setup.server.post_ok("/api/v1/pay", &payment(1, 1, 4, at_ms));
    setup.send("pays", 0, at_ms + 1, ("", payment(2, 1, 0, at_ms + 1)));
    setup.send("pays", 0, at_ms + 2, ("", payment(3, 2, 0, at_ms + 2)));
    setup.source.flush();

    wait::until_true(|| now_ms() > at_ms + 6_000).expect("the records become a backlog");
    assert_eq!(setup.rows("SELECT level FROM tags"), ["0"]);

    setup.send("pays", 0, now_ms(), ("", payment(4, 1, 0, now_ms())));
    setup.source.flush();
    run_cli(&setup.server, &["import", "resume", "pays"]);
    wait::until_true(|| setup.rows("SELECT level FROM tags") == ["7"]).expect("the schedule runs");
    assert_eq!(setup.rows("SELECT action FROM pays WHERE id = 3"), ["LISTED"]);

    // The delayed rule has seen the second payment, and has run before the live one.
    wait_for_offsets(&setup.server, "pays", 3);
    assert_eq!(setup.rows("SELECT action FROM pays WHERE id = 4"), ["IDLE"]);
}

#[test]
fn paused_import_holds_back_only_the_packs_that_it_feeds() {
    for target in ["policy = 'shop.pay'", "procedure = 'forward'"] {
        let mut setup = Setup::new(&[("pays", target)]);
        setup.server.restart();
        wait_for_state(&setup.server, "pays", "waiting");
        run_cli(&setup.server, &["import", "pause", "pays"]);

        let policy = r#"
            policy = "pay"
            event = { table = "pays", time = "at", id = "id" }
            entities = { buyer = { column = "card", row = "tags" } }
            http.path = "/shop"
            otherwise = { action = "PASS" }
            rule = [{ name = "late", after = "1s", when = "shop == 4", set = { "buyer.level" = 7 } }]"#;
        setup.deploy(policy);
        let [schema, policy] = [SCHEMA, policy].map(|text| {
            let renamed = text.replace("pays", "fees").replace("by_", "fees_by_").replace("/shop", "/bank");
            renamed.replace("tags", "levels").replace("policy = \"pay\"", "policy = \"fee\"")
        });
        setup
            .server
            .post_ok("/api/v1/packs/bank", &json!({ "files": { "schema.sql": schema, "fee.toml": policy } }));
        let procedure = "CREATE PROCEDURE forward(p_id BIGINT) LANGUAGE plpgsql AS $$
            BEGIN PERFORM shop.pay(id => p_id, card => 1, shop => 0, at => NOW()); END $$";
        setup.server.post_ok("/api/v1/sql", &json!({ "sql": procedure }));

        // The timer of the pack that waits is due first.
        let marked = || setup.rows("SELECT card FROM tags UNION ALL SELECT card FROM levels ORDER BY 1");
        setup.server.post_ok("/shop", &payment(1, 1, 4, now_ms()));
        setup.server.post_ok("/bank", &payment(2, 2, 4, now_ms()));
        wait::until_true(|| !marked().is_empty()).expect("the other pack's timer fires");
        assert_eq!(marked(), ["2"]);
        wait_for(&setup.server, "pays", |status| status["error"].to_string().contains("of shop are waiting"));

        run_cli(&setup.server, &["import", "resume", "pays"]);
        wait::until_true(|| marked() == ["1", "2"]).expect("the timer fires");
    }
}

#[test]
fn topic_that_is_created_later_is_read_from_its_first_record() {
    let broker = Server::start();
    let dynamic_sections =
        import::section("log", broker.kafka, "table = 'log'\nformat = 'csv'\nstart = 'latest'");
    let server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
    server.volt_sql("CREATE TABLE log (number INTEGER)");
    wait_for(&server, "log", |status| status["error"].to_string().contains("does not exist"));

    super::retention::create_topic(&broker, "log", &[]);
    Source::connect(broker.kafka, &[]).produce("log", 0, [1, 2]);
    assert_eq!(wait_for_offsets(&server, "log", 2)["records"], 2);
}

#[test]
fn bad_records_become_dead_letters_with_their_offsets() {
    let mut setup = Setup::new(&[("pays", "policy = 'shop.pay'")]);
    setup.start();

    let good = |id| payment(id, 1, 1, now_ms()).to_string();
    let future = payment(2, 1, 1, now_ms() + HOUR_MS).to_string();
    setup.source.produce("pays", 2, [good(1), "{".to_string(), future, good(3)]);
    let status = wait_for_offsets(&setup.server, "pays", 4);
    assert_eq!([&status["records"], &status["dead_letters"]], [4, 2]);
    assert_eq!(setup.rows("SELECT id FROM pays ORDER BY id"), ["1", "3"]);

    let mut letters = dead_letters(&setup.server, "pays");
    letters.sort_by_key(|letter| letter["tollgate.offset"].clone());
    let origin = ["tollgate.topic", "tollgate.partition", "tollgate.offset", "value"];
    assert_eq!(origin.map(|name| letters[0][name].as_str()), ["pays", "2", "1", "{"]);
    assert!(letters[1]["tollgate.error"].contains("ahead of the server's clock"), "{letters:?}");

    let printed = run_cli(&setup.server, &["import", "status"]);
    assert!(
        printed.contains("running, lag 0 records, 4 consumed, 2 failed (see topic pays.errors)"),
        "{printed}"
    );
}

#[test]
fn import_is_paused_moved_and_reported_to_its_group() {
    let mut setup = Setup::new(&[("log", "table = 'log'\nformat = 'csv'\nstart = 'latest'")]);
    setup.source.produce("log", 0, [1]);
    setup.server.restart();
    setup.server.volt_sql("CREATE TABLE log (number INTEGER)");
    wait_for_offsets(&setup.server, "log", 1);

    run_cli(&setup.server, &["import", "pause", "log"]);
    setup.source.produce("log", 0, [2, 3]);
    let later_ms = now_ms() + 1000;
    setup.send("log", 0, later_ms, ("", json!(4)));
    setup.source.flush();

    setup.server.kill();
    setup.server.restart();
    wait_for(&setup.server, "log", |status| status["state"] == "paused" && status["lag_records"] == 3);

    let outside = setup.server.post("/api/v1/imports/log/seek", &json!({ "partition": 0, "offset": 5 }));
    assert!(outside.status == 422 && outside.body.contains("from 0 to 4"), "{}", outside.body);
    assert_eq!(setup.server.post("/api/v1/imports/lug/pause", &json!({})).status, 404);

    run_cli(&setup.server, &["import", "seek", "log", "--to", &iso(later_ms * 1000)]);
    run_cli(&setup.server, &["import", "resume", "log"]);
    wait_for_offsets(&setup.server, "log", 4);
    assert_eq!(setup.rows("SELECT * FROM log"), ["4"]);

    run_cli(&setup.server, &["import", "seek", "log", "--partition", "0", "--offset", "2"]);
    wait_for(&setup.server, "log", |status| status["records"] == 3);
    assert_eq!(setup.rows("SELECT * FROM log ORDER BY number"), ["3", "4", "4"]);

    wait::until_true(|| reported_offset(&setup, 0) == Offset::Offset(4)).expect("the group has the offset");
}

/// Returns the offset that the import `log` has reported to its consumer group.
fn reported_offset(setup: &Setup, partition: i32) -> Offset {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", setup.broker.kafka.to_string()).set("group.id", "tollgate-log");
    let monitor: BaseConsumer = config.create().unwrap();

    let mut wanted = TopicPartitionList::new();
    wanted.add_partition("log", partition);
    monitor.committed_offsets(wanted, wait::TIMEOUT).unwrap().elements()[0].offset()
}

#[test]
fn unreachable_registry_is_retried() {
    let mut setup = Setup::new(&[("tags", "table = 'tags'\nformat = 'avro'")]);
    let mut registry = Server::start();
    setup.server.change_config(&setup.broker.http.to_string(), &registry.http.to_string());

    let fields = json!([{ "name": "card", "type": "long" }, { "name": "level", "type": "int" }]);
    let schema = json!({ "type": "record", "name": "Tag", "fields": fields }).to_string();
    let (_, registered) =
        avro::post(registry.http, "/subjects/tags-value/versions", &json!({ "schema": schema }));
    let id = registered["id"].as_u64().unwrap() as u8 as char;
    registry.kill();

    // The header has the schema ID, and the data are 1 and 2 in zigzag encoding. No schema has the ID 99.
    setup.source.produce("tags", 0, [id, 99 as char].map(|id| format!("\0\0\0\0{id}\x02\x04")));
    setup.start();
    wait_for(&setup.server, "tags", |status| status["error"].to_string().contains("schema registry"));

    registry.restart();
    assert_eq!(wait_for_offsets(&setup.server, "tags", 2)["dead_letters"], 1);
    assert_eq!(setup.rows("SELECT * FROM tags"), ["1,2"]);
}

#[test]
fn restore_continues_from_the_offsets_in_the_backup() {
    let mut setup = Setup::new(&[("log", "table = 'log'\nformat = 'csv'")]);
    setup.server.restart();
    setup.server.volt_sql("CREATE TABLE log (number INTEGER)");
    setup.source.produce("log", 1, [1, 2]);
    wait_for_offsets(&setup.server, "log", 2);
    run_cli(&setup.server, &["backup", "copy"]);

    setup.source.produce("log", 1, [3]);
    wait_for_offsets(&setup.server, "log", 3);
    setup.server.kill();
    fs::remove_dir_all(setup.server.data_directory()).unwrap();

    setup.server.change_config("partitions = 4", "partitions = 2");
    programs::run(&mut setup.server.command(&["restore", "copy", "--data-dir", "data", "--partitions", "2"]));
    setup.server.restart();
    assert_eq!(wait_for_offsets(&setup.server, "log", 3)["records"], 1);
    assert_eq!(setup.rows("SELECT * FROM log ORDER BY number"), ["1", "2", "3"]);

    // The copy consumes records, but reports its offsets only once it is promoted.
    setup.source.produce("log", 1, [4]);
    wait_for_offsets(&setup.server, "log", 4);
    setup.source.produce("log", 1, [5]);
    wait_for_offsets(&setup.server, "log", 5);
    assert!(!matches!(reported_offset(&setup, 1), Offset::Offset(4..)));

    run_cli(&setup.server, &["promote"]);
    wait::until_true(|| reported_offset(&setup, 1) == Offset::Offset(5)).expect("the group has the offset");
}

#[test]
fn import_logs_in_and_reports_a_wrong_password() {
    let dynamic_sections = "[[kafka.topics]]\nname = 'log'\n".to_string();
    let broker = Server::with(&Settings { dynamic_sections, ..security::secured() });
    let keys = "table = 'log'
        properties = { 'security.protocol' = 'sasl_plaintext', 'sasl.mechanism' = 'PLAIN', \
                       'sasl.username' = 'admin', 'sasl.password' = 'mistaken' }";

    let dynamic_sections = import::section("log", broker.kafka, keys);
    let mut server = Server::with(&Settings { dynamic_sections, ..Settings::default() });
    server.volt_sql("CREATE TABLE log (number INTEGER)");
    let error = wait_for_state(&server, "log", "waiting");
    assert!(error.contains("SASL authentication error") && !error.contains("mistaken"), "{error}");

    server.stop();
    server.change_config("mistaken", security::PASSWORD);
    server.restart();
    wait_for(&server, "log", |status| status["state"] == "running" && status["lag_records"] == 0);
}
