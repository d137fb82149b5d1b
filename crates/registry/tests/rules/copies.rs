//! Entity copies and decision ID tables, compared with a database that does not use them.

use super::operations::Harness;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_registry::{Registry, schema_change::SchemaChange, testing::Database};
use tollgate_rules::{
    PolicyName,
    runtime::{
        backfill,
        labels::{EventLabel, Label},
        ledgers::{EntryKey, EntryState, Holding, LedgerAddPoints, LedgerDispute, LedgerStatement},
    },
};
use tollgate_schema::{catalog::PackDef, ddl, value::Value};
use tollgate_storage::{deliver_copies, dynamic, expire};

/// Returns a pack whose response depends on the rows of a device, their labels and their order.
pub(super) fn pack(primary_key: &str, reads_device: bool) -> PackDef {
    let schema = format!(
        "CREATE TABLE pays (card BIGINT NOT NULL, id BIGINT NOT NULL, device VARCHAR(8), shop INTEGER,
            at TIMESTAMP NOT NULL, label VARCHAR(8){primary_key}) USING TTL 30 DAYS ON COLUMN at;
        PARTITION TABLE pays ON COLUMN card; CREATE INDEX by_card ON pays (card, at);
        CREATE INDEX by_device ON pays (device, at); CREATE INDEX by_shop ON pays (shop, at);
        CREATE PROCEDURE Remove PARTITION ON TABLE pays COLUMN card AS
            DELETE FROM pays WHERE card = ? AND shop = ?;
        CREATE PROCEDURE Relocate AS UPDATE pays SET device = ? WHERE id = ?;"
    );

    let policy =
        "policy = 'pay'\nentities = { c = 'card', d = 'device', s = 'shop' }\notherwise.action = 'PASS'
        event = { table = 'pays', time = 'at', id = 'id', label = 'label' }\n";
    let rule = r#"[let]
        newest = 'd.pays.recent(2).sum(p, p.id)'
        frauds = 'd.pays.within("1d").filter(p, p.label == "fraud").size()'
        total = 's.pays.within("1d").sum(p, p.id)'
        [[rule]]
        name = 'report'
        when = 'id >= 0'
        reason = '{newest} {frauds} {total}'
        action = 'REVIEW'"#;

    let policy = format!("{policy}{}", if reads_device { rule } else { "" });
    PackDef { name: "p".into(), files: vec![("pay.toml".into(), policy), ("schema.sql".into(), schema)] }
}

/// Returns a database that lacks the derived tables until its first schema change.
fn without_copies() -> Database {
    let registry = Registry::new().pack(&pack("", true)).unwrap();
    Database::new(registry.bind(registry.catalog().clone()))
}

pub(super) fn derived_tables(database: &Database) -> Vec<String> {
    let catalog = database.catalog();
    assert_eq!(ddl::parse(&ddl::render(&catalog)).unwrap(), *catalog);
    catalog
        .tables
        .iter()
        .filter(|table| table.derived_from().is_some())
        .map(|table| table.name.clone())
        .collect()
}

pub(super) fn assert_copies_match(database: &Database) {
    let catalog = database.catalog();
    let copies = Vec::from_iter(catalog.copies_of(catalog.find("pays").unwrap()));
    assert_eq!(copies.len(), 2);

    for copy in copies.into_iter().map(|id| catalog.table(id)) {
        let mut expected = database.table("pays");
        expected.rows.retain(|row| !row[copy.partition_column.unwrap()].is_null());
        assert!(!expected.rows.is_empty());

        for row in &mut expected.rows {
            for (value, _) in row.iter_mut().zip(&copy.columns).filter(|(_, column)| column.is_omitted()) {
                *value = Value::Null;
            }
        }

        let [actual, expected] = [database.table(&copy.name).rows, expected.rows].map(|mut rows| {
            rows.sort_by_cached_key(|row| format!("{row:?}"));
            rows
        });
        assert_eq!(actual, expected);
    }
}

pub(super) fn alter(database: &mut Database, text: &str) {
    database.change(SchemaChange::by_ddl(database.registry(), text, database.now_us).unwrap().0);
}

pub(super) fn backfill(database: &mut Database, rows: usize) -> bool {
    let policies = database.registry().policies().clone();
    backfill::step(&policies, &mut Vec::from_iter(database.stores_mut()), rows).unwrap()
}

/// Makes one random call and returns its outcome. Many events share a timestamp, and some share an ID.
pub(super) fn random_call(database: &mut Database, seed: u64, moves_rows: bool) -> String {
    let mut random = SmallRng::seed_from_u64(seed);
    let card = random.random_range(0..9_i64);
    let id = random.random_range(0..400_i64);
    let device = [Value::Null, "a".into(), "b".into(), "".into()][random.random_range(0..4)].clone();
    let shop = [Value::Null, 1.into(), 2.into(), 3.into()][random.random_range(0..4)].clone();
    let at = Value::Timestamp(database.now_us - random.random_range(0..4) * 1_000_000);

    let outcome = match random.random_range(0..20) {
        0 if moves_rows => database.call("Remove", (card, shop)),
        1 | 2 if moves_rows => database.call("Relocate", (device, id)),
        3 => database.call("PAYS.insert", (card, id + 400, device, shop, at, Value::Null)),
        4..=6 => database.call("pay.label", (id, "fraud")),
        7 => {
            let timed =
                EventLabel { delay_us: Some(1_500_000), ..EventLabel::new(id.to_string(), Some("fraud")) };

            // If the second event exists, its invalid label rolls back the first.
            let labels = vec![timed, EventLabel::new((id + 1).to_string(), Some("far too long"))];
            let policy = PolicyName { pack: "p".into(), policy: "pay".into() };
            return format!("{:?}", database.call_system(&Label { policy, column: None, labels }));
        }
        _ => database.call("pay", (card, id, device, shop, at)),
    };

    format!("{outcome:?}")
}

#[test]
fn copies_match_source_and_preserve_answers() {
    // An index on a keyed table orders ties by physical position, which is unspecified once rows move.
    for (primary_key, moves_rows) in [("", true), (", PRIMARY KEY (card, id)", false)] {
        let mut both = [(); 2].map(|()| Harness::new(&pack(primary_key, false)));
        let mut steps = 0;
        for seed in 0..700 {
            if seed == 200 {
                for harness in both.iter_mut() {
                    harness.deploy(&pack(primary_key, true));
                }
            }

            // The second database never finishes its backfill, so its rules read the source table.
            steps += usize::from(backfill(&mut both[0].0, 2));
            let [actual, expected] =
                both.each_mut().map(|harness| random_call(&mut harness.0, seed, moves_rows));
            assert_eq!(actual, expected, "call {seed}");
        }

        assert!((20..400).contains(&steps), "{steps} backfill steps");
        assert_eq!(both.each_ref().map(|harness| derived_tables(&harness.0).len()), [3, 3]);
        assert!(backfill(&mut both[1].0, 1));

        for seed in 700..800 {
            random_call(&mut both[0].0, seed, true);
        }

        assert_copies_match(&both[0].0);
    }
}

#[test]
fn order_is_preserved_for_any_number_of_equal_timestamps() {
    let mut both = [Harness::new(&pack("", true)), Harness(without_copies())];
    for id in 0..270 {
        let event = (id * 7 % 50, id, "a", 1, Value::Timestamp(both[0].0.now_us));
        let [actual, expected] = both.each_mut().map(|harness| harness.0.call("pay", event.clone()).unwrap());
        assert_eq!(actual, expected, "event {id}");
    }
}

#[test]
fn copies_follow_schema_changes_and_erasure() {
    let mut harness = Harness::new(&pack("", true));
    assert!(!backfill(&mut harness.0, 1), "an empty table needs no backfill");
    for seed in 0..100 {
        random_call(&mut harness.0, seed, true);
    }

    for (change, is_rebuilt) in [
        ("ADD COLUMN note VARCHAR(4) DEFAULT 'x' BEFORE device", false),
        ("DROP COLUMN note", false),
        ("ALTER COLUMN device VARCHAR(20)", false),
        ("ALTER USING TTL 20 DAYS ON COLUMN at", false),
        ("ALTER USING TTL 40 DAYS ON COLUMN at", false),
        ("DROP TTL", false),
        ("ADD USING TTL 40 DAYS ON COLUMN at", false),
        ("ALTER COLUMN shop VARCHAR(20)", true),
    ] {
        alter(&mut harness.0, &format!("ALTER TABLE pays {change}"));
        assert_eq!(backfill(&mut harness.0, 1), is_rebuilt, "{change}");
        while backfill(&mut harness.0, 100) {}
        assert_copies_match(&harness.0);
    }

    assert!(harness.erase(&pack("", true), ("c", "3")).contains(&"PAYS".to_string()));
    assert_copies_match(&harness.0);

    let ids = derived_tables(&harness.0).into_iter().find(|name| name.contains("DECISION_IDS")).unwrap();
    assert_eq!(harness.0.table(&ids).rows.len(), harness.0.table("TOLLGATE_DECISIONS").rows.len());

    alter(&mut harness.0, "ALTER TABLE pays DROP TTL");
    alter(&mut harness.0, "DROP PACK p; DROP PROCEDURE Relocate; DROP TABLE pays CASCADE");
    assert_eq!(derived_tables(&harness.0), [""; 0]);
    assert!(!backfill(&mut harness.0, 1), "dropping a copy cancels its backfill");
}

#[test]
fn calls_lock_few_partitions_once_the_copies_are_built() {
    let mut database = without_copies();
    // The card and the shop have the same key, so at most three of the four partitions are involved.
    let locked = |database: &mut Database, id: i64| {
        database.call("pay", (1, id, "a", 1, Value::Timestamp(database.now_us))).unwrap();
        let by_decision = database.last_held().len();
        assert_eq!(database.call("pay.label", (id, "fraud")).unwrap().get::<i64>("modified_tuples"), 1);
        by_decision.max(database.last_held().len())
    };
    assert_eq!(locked(&mut database, 0), 4);

    alter(&mut database, "CREATE TABLE other (id INTEGER)");
    assert_eq!(locked(&mut database, 1), 4);

    while backfill(&mut database, 100) {}
    assert!((2..10).all(|id| locked(&mut database, id) <= 3));

    for card in 2..10 {
        let error = database.call("pay", (card, 0, "a", 1, Value::Timestamp(database.now_us))).unwrap_err();
        assert!(error.to_string().contains("already decided with a different card"), "{error}");
    }
}

#[test]
fn copies_hold_only_read_columns_and_ignore_updates_of_others() {
    for primary_key in ["", ", PRIMARY KEY (card, id)"] {
        let Harness(mut database) = Harness::new(&pack(primary_key, true));
        alter(&mut database, "ALTER TABLE pays ADD COLUMN note VARCHAR(8)");
        alter(
            &mut database,
            "CREATE PROCEDURE Annotate PARTITION ON TABLE pays COLUMN card AS
                UPDATE pays SET note = 'seen' WHERE card = ?",
        );

        let catalog = database.catalog();
        let held = catalog.copies_of(catalog.find("pays").unwrap()).map(|copy| {
            let columns = catalog.table(copy).columns.iter().filter(|column| !column.is_omitted());
            Vec::from_iter(columns.map(|column| column.name.as_str())).join(" ")
        });
        assert_eq!(Vec::from_iter(held), ["CARD ID DEVICE AT LABEL", "CARD ID SHOP AT"]);

        for id in 0..20 {
            let at = Value::Timestamp(database.now_us - id / 2);
            database.call("PAYS.insert", (1, id, "a", id, at, Value::Null, "new")).unwrap();
        }

        database.call("Annotate", (1,)).unwrap();
        assert_eq!(database.last_held().len(), 1);
        assert_copies_match(&database);
    }
}

#[test]
fn later_label_is_hidden_in_a_copy_that_omits_a_required_column() {
    let mut pack = pack("", true);
    pack.files[1].1 = pack.files[1].1.replace("shop INTEGER", "shop INTEGER NOT NULL");
    let Harness(mut database) = Harness::new(&pack);
    let start_us = database.now_us - 3_000_000;
    database.call("pay", (1, 7, "a", 1, Value::Timestamp(start_us))).unwrap();

    let labels =
        vec![EventLabel { delay_us: Some(2_000_000), ..EventLabel::new("7".to_string(), Some("fraud")) }];
    let policy = PolicyName { pack: "p".into(), policy: "pay".into() };
    database.call_system(&Label { policy, column: None, labels }).unwrap();

    let answer = database.call("pay", (2, 8, "a", 1, Value::Timestamp(start_us + 1))).unwrap();
    assert!(format!("{answer:?}").contains("7 0 7"), "{answer:?}");
}

#[test]
fn keyed_table_is_read_from_a_copy_in_the_home_partition() {
    let mut pack = pack(", PRIMARY KEY (card, id)", true);
    pack.files[0].1 = pack.files[0].1.replace("'d.pays", "'c.pays").replace("'s.pays", "'c.pays");
    let Harness(mut database) = Harness::new(&pack);
    assert_eq!(derived_tables(&database).len(), 1);

    for (id, reason) in [(1, "0 0 0"), (2, "1 0 1"), (3, "3 0 3"), (4, "5 0 6")] {
        let answer = database.call("pay", (1, id, "a", 1, Value::Timestamp(database.now_us))).unwrap();
        assert!(format!("{answer:?}").contains(reason), "{answer:?}");
        assert_eq!(database.last_held().len(), 1);
    }
}

#[test]
fn copies_match_throughout_a_backlog_so_ttl_changes_rebuild_nothing() {
    // With 100 rows per timestamp, a batch cannot end at a cutoff.
    for (ties, change) in [(1, "ALTER USING TTL 90 DAYS ON COLUMN at"), (100, "DROP TTL")] {
        let Harness(mut database) = Harness::new(&pack("", true));
        for id in 0..300_i64 {
            let row = (id % 7, id, "a", id % 3, Value::Timestamp(id / ties), Value::Null);
            database.call("PAYS.insert", row).unwrap();
        }

        let pays = database.catalog().find("pays").unwrap();
        let mut rows = 300;
        while rows > 150 {
            let results = expire(&mut Vec::from_iter(database.stores_mut()), pays, &[], 1_000, 5);
            let expired: u64 = results.iter().map(|result| result.rows).sum();
            assert!((1..=20).contains(&expired), "{results:?}");
            assert_copies_match(&database);
            rows -= expired;
        }

        alter(&mut database, &format!("ALTER TABLE pays {change}"));
        assert!(!backfill(&mut database, 1));
        assert_eq!(database.table("pays").rows.len() as u64, rows);
        assert_copies_match(&database);
    }
}

#[test]
fn reinserted_row_becomes_the_newest_of_its_timestamp_in_copies() {
    let Harness(mut database) = Harness::new(&pack("", true));
    let at = Value::Timestamp(database.now_us);
    for id in [1, 2, 4] {
        database.call("pay", (1, id, "a", 1, at.clone())).unwrap();
    }

    let pays = database.catalog().find("pays").unwrap();
    let mut stores = Vec::from_iter(database.stores_mut());
    let home = stores.iter_mut().find(|store| !store.is_empty(pays)).unwrap();
    let oldest = home.history(pays, 1).find(|row| row.integer(8, 8) == 1).unwrap().to_buf();
    dynamic::delete_row(home, pays, oldest.as_ref()).unwrap();
    home.insert(pays, oldest.as_ref()).unwrap();
    deliver_copies(&mut stores).unwrap();

    let answer = database.call("pay", (2, 8, "a", 1, at)).unwrap();
    assert!(format!("{answer:?}").contains("5 0 7"), "{answer:?}");
}

#[test]
fn ledger_entries_follow_a_key_type_change() {
    let mut pack = pack("", true);
    pack.files[0].1.push_str("\n[rewards]\ntrust = { of = 's', lasts = '9d', most = 5, most_a_day = 5 }");
    let Harness(mut database) = Harness::new(&pack);
    let holding = |shop: i64| Holding { pack: "p".into(), ledger: "trust".into(), holder: shop.to_string() };
    let balance = |database: &mut Database, shop: i64| {
        database.call_system(&LedgerStatement { holding: holding(shop) }).unwrap().balance
    };

    let give = |database: &mut Database, shop: i64, points: u32| {
        let reward = LedgerAddPoints {
            holding: holding(shop),
            within: None,
            points,
            lasts_us: None,
            reason: None,
            author: None,
            idempotency_key: Some(EntryKey { text: points.to_string(), is_stored: true }),
        };
        database.call_system(&reward).unwrap().balance
    };

    for shop in 0..16 {
        give(&mut database, shop, 2);
    }

    alter(&mut database, "ALTER TABLE pays ALTER COLUMN shop VARCHAR(20)");
    while backfill(&mut database, 100) {}

    for shop in 0..16_i64 {
        assert_eq!(balance(&mut database, shop), 2);
        assert_eq!(give(&mut database, shop, 2), 2, "a retry adds nothing");
        assert_eq!(give(&mut database, shop, 4), 5, "the earlier entry counts toward the cap");

        if shop < 8 {
            let dispute = LedgerDispute {
                holding: holding(shop),
                within: None,
                entry: None,
                state: EntryState::Revoked,
                reason: None,
                author: None,
            };
            database.call_system(&dispute).unwrap();
        } else {
            let key = Value::Varchar(shop.to_string());
            database.call("pay", (1, shop, "a", key, Value::Timestamp(database.now_us))).unwrap();
            database.call("pay.label", (shop, "fraud")).unwrap();
        }

        assert_eq!(balance(&mut database, shop), 0);
    }

    for shop in 16..10_001 {
        give(&mut database, shop, 1);
    }

    let text = "ALTER TABLE pays ALTER COLUMN shop BIGINT";
    let mut change = SchemaChange::by_ddl(database.registry(), text, database.now_us).unwrap().0;
    let error =
        tollgate_procedures::tasks::Task::run(&mut change, &mut Vec::from_iter(database.stores_mut()))
            .unwrap_err();
    assert!(error.to_string().contains("cannot change the key type of p.trust"), "{error}");
}
