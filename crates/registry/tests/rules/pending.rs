//! Deployments that wait for their indexes and entity copies.

use super::{
    copies::{alter, assert_copies_match, backfill, derived_tables, pack, random_call},
    operations::Harness,
};
use tollgate_procedures::tasks::Task;
use tollgate_registry::{
    Registry,
    schema_change::{
        CONFIGURED_AT_START, SchemaChange,
        builds::{Builds, DeployOptions, Request},
    },
    testing::Database,
};
use tollgate_rules::{
    ruleset,
    runtime::{
        backfill::{BackfillError, step},
        timers::{PackTime, TimerLimits, TimerPace, TimerScope, TimersFire},
    },
    tiering::tiered_tables,
};
use tollgate_schema::{catalog::PackDef, value::Value};
use tollgate_storage::tier::{FlushOptions, MemoryDisk, ReadLimit, SegmentCache};

/// Returns a pack that reads no history and has no index on the device.
fn first() -> PackDef {
    let mut pack = pack("", false);
    pack.files[1].1 = pack.files[1].1.replace("CREATE INDEX by_device ON pays (device, at);", "");
    pack
}

fn with_events() -> Database {
    let Harness(mut database) = Harness::new(&first());
    for seed in 0..100 {
        random_call(&mut database, seed, true);
    }
    database
}

/// Returns the builds, treating every table with rows as large.
fn builds(database: &mut Database) -> Builds {
    let mut builds = Builds::read(&Vec::from_iter(database.stores_mut()));
    builds.inline_rows_max = 0;
    builds
}

fn stage(database: &mut Database, change: SchemaChange) {
    let builds = builds(database);
    database.change(change.stage(database.registry(), &builds).unwrap());
}

fn deployment(database: &Database, pack: &PackDef, resumes: Option<i64>) -> SchemaChange {
    let (mut change, _) = SchemaChange::by_pack(database.registry(), pack, database.now_us).unwrap();
    change.request(Request::Deploy { pack: pack.clone(), options: DeployOptions::default(), resumes });
    change
}

/// Requests a deployment, and returns whether the pack is active.
fn deploy(database: &mut Database, pack: &PackDef) -> bool {
    let change = deployment(database, pack, None);
    stage(database, change);
    ruleset(&database.catalog().packs[0]) == ruleset(pack)
}

fn phases(database: &mut Database) -> Vec<String> {
    let builds = builds(database);
    builds.pending.iter().map(|pending| builds.describe(pending).phase).collect()
}

fn finish(database: &mut Database, pack: &PackDef) {
    while backfill(database, 100) {}
    assert_eq!(phases(database), ["activating"]);

    assert!(deploy(database, pack));
    assert!(phases(database).is_empty());
    assert!(!backfill(database, 1), "the active rules need no further build");
    assert_copies_match(database);
}

fn flush(database: &mut Database, disk: &mut MemoryDisk) {
    let tables = &tiered_tables(&database.catalog(), database.registry().policies());
    for store in database.stores_mut() {
        let options = FlushOptions { tables, bytes_min: 0, cache: &SegmentCache::new(0) };
        store.release_to(store.mark());
        assert!(store.install(store.freeze().flush(options, disk).unwrap()));
    }
}

#[test]
fn builds_survive_writes_ddl_and_repeated_requests() {
    let mut database = with_events();
    assert!(!deploy(&mut database, &pack("", true)));
    let building = derived_tables(&database);
    assert_eq!(building.len(), 3);

    for seed in 100..200 {
        if seed % 20 == 0 {
            backfill(&mut database, 2);
        }
        assert!(!random_call(&mut database, seed, true).contains("REVIEW"), "the new rule is not active");
    }

    for text in ["ALTER TABLE pays ADD COLUMN note INTEGER DEFAULT 1", "ALTER TABLE pays DROP TTL"] {
        let (change, _) = SchemaChange::by_ddl(database.registry(), text, database.now_us).unwrap();
        stage(&mut database, change);
        assert!(!deploy(&mut database, &pack("", true)));
    }

    finish(&mut database, &pack("", true));
    assert_eq!(derived_tables(&database), building);

    // A further column needs a new copy, which replaces the old one. It also serves the earlier rules.
    let mut wider = pack("", true);
    wider.files[0].1 = wider.files[0].1.replace("recent(2).sum(p, p.id)", "recent(2).sum(p, p.shop)");
    assert!(!deploy(&mut database, &wider));
    assert_eq!(derived_tables(&database).len(), 4);
    finish(&mut database, &wider);
    assert!(deploy(&mut database, &pack("", true)));
}

#[test]
fn canceled_or_replaced_deployment_leaves_nothing_behind() {
    let mut database = with_events();
    let table = |database: &Database| {
        let catalog = database.catalog();
        catalog.table(catalog.find("pays").unwrap()).clone()
    };
    let before = table(&database);

    let mut next = pack("", true);
    next.files[1].1 = next.files[1].1.replace("30 DAYS", "2 DAYS");
    for is_canceled in [true, false] {
        assert!(!deploy(&mut database, &next));
        if is_canceled {
            let change =
                SchemaChange::by_request(database.registry(), Request::Cancel { pack: "p".into() }, 0);
            stage(&mut database, change.unwrap());
        } else {
            assert!(deploy(&mut database, &first()));
        }

        assert_eq!(table(&database), before);
        assert!(derived_tables(&database).is_empty() && phases(&mut database).is_empty());

        let builds = builds(&mut database);
        let activation = deployment(&database, &next, Some(database.now_us));
        assert!(activation.stage(database.registry(), &builds).is_err());
    }
}

#[test]
fn small_table_is_copied_by_the_deployment_itself() {
    let mut database = with_events();
    let builds = Builds::read(&Vec::from_iter(database.stores_mut()));
    let change = deployment(&database, &pack("", true), None).stage(database.registry(), &builds).unwrap();
    database.change(change);

    assert!(phases(&mut database).is_empty() && !backfill(&mut database, 1));
    assert_copies_match(&database);
}

#[test]
fn entity_on_a_new_column_waits_only_if_it_has_a_default() {
    for default in ["", " DEFAULT 'a'"] {
        let mut database = with_events();
        assert!(!deploy(&mut database, &pack("", true)));
        finish(&mut database, &pack("", true));

        let mut next = pack("", true);
        next.files[0].1 = next.files[0].1.replace("d = 'device'", "d = 'ip'");
        next.files[1].1 =
            next.files[1].1.replace("label VARCHAR(8)", &format!("label VARCHAR(8), ip VARCHAR(8){default}"));
        next.files[1].1.push_str("CREATE INDEX by_ip ON pays (ip, at);");

        assert_eq!(deploy(&mut database, &next), default.is_empty());
        assert_eq!(backfill(&mut database, 1), !default.is_empty());
        if !default.is_empty() {
            finish(&mut database, &next);
        }
    }
}

#[test]
fn configured_pack_waits_too() {
    let mut database = with_events();
    let files = Registry::new().pack(&pack("", true)).unwrap();
    let start = |database: &mut Database| {
        let builds = builds(database);
        SchemaChange::at_startup(&files, &database.stores_mut()[0], &builds, CONFIGURED_AT_START, 1).unwrap()
    };

    let change = start(&mut database).unwrap();
    database.change(change);
    assert_eq!(ruleset(&database.catalog().packs[0]), ruleset(&first()));
    assert!(start(&mut database).is_none());
    finish(&mut database, &pack("", true));
}

#[test]
fn nothing_reads_an_unfinished_index() {
    let Harness(mut database) = Harness::new(&first());
    let mut disk = MemoryDisk::default();
    let now_us = database.now_us;
    for id in 0..2_500 {
        database
            .call("PAYS.insert", (1, id, "a", Value::Null, Value::Timestamp(now_us - id), Value::Null))
            .unwrap();
    }
    flush(&mut database, &mut disk);

    let pay =
        |database: &mut Database, id: i64| database.call("pay", (2, id, "a", 1, Value::Timestamp(now_us)));
    pay(&mut database, 2_999).unwrap();
    assert!(!deploy(&mut database, &pack("", true)));
    while backfill(&mut database, 100) {}
    assert_eq!(phases(&mut database), ["building indexes"]);
    pay(&mut database, 3_000).unwrap();

    while phases(&mut database) == ["building indexes"] {
        flush(&mut database, &mut disk);
    }
    finish(&mut database, &pack("", true));

    // DDL cannot wait for a copy.
    let text = tollgate_schema::ddl::pack_text(&pack("", true)).replace("p.id)", "p.shop)");
    let text = format!("DROP PACK p; {text}");
    let (change, _) = SchemaChange::by_ddl(database.registry(), text.as_str(), now_us).unwrap();
    let builds = builds(&mut database);
    let error = change.stage(database.registry(), &builds).map(drop).unwrap_err();
    assert!(error.to_string().contains("need a new entity copy"), "{error}");

    // A new leader can have complete copies before it has built its own index.
    alter(&mut database, "DROP INDEX by_device; CREATE INDEX by_device ON pays (device, at, id)");
    assert!(database.stores_mut().iter().any(|store| store.has_unbuilt_indexes()));
    assert!(format!("{:?}", pay(&mut database, 3_001).unwrap()).contains("REVIEW"));
}

/// Inserts rows that have the same device, shop and timestamp.
fn insert_ties(database: &mut Database, count: i64, cards: i64) {
    let at = Value::Timestamp(database.now_us);
    for id in 0..count {
        database.call("PAYS.insert", (id % cards, id, "a", 1, at.clone(), Value::Null)).unwrap();
    }
}

#[test]
fn backfill_resumes_between_rows_with_the_same_key_and_timestamp() {
    let Harness(mut database) = Harness::new(&pack("", false));
    insert_ties(&mut database, 400, 200);
    flush(&mut database, &mut MemoryDisk::default());
    insert_ties(&mut database, 200, 200);
    assert!(!deploy(&mut database, &pack("", true)));

    for card in 0..200_i64 {
        let limit = ReadLimit::start(150);
        backfill(&mut database, 4);
        drop(limit);

        database.call("Relocate", ("b", card * 7 % 400)).unwrap();
        if card % 5 == 0 {
            database.call("Remove", (card, 1)).unwrap();
        }
    }

    finish(&mut database, &pack("", true));
}

#[test]
fn backfill_rejects_ties_that_the_index_cannot_separate() {
    let Harness(mut database) = Harness::new(&pack("", false));
    insert_ties(&mut database, 10_002, 1);
    assert!(!deploy(&mut database, &pack("", true)));

    let policies = database.registry().policies().clone();
    let mut stores = Vec::from_iter(database.stores_mut());
    let error = (0..20).find_map(|_| step(&policies, &mut stores, 1).err());
    assert!(matches!(error, Some(BackfillError::Impossible { .. })), "{error:?}");
}

#[test]
fn index_cannot_change_under_a_backfill_cursor() {
    let Harness(mut database) = Harness::new(&pack("", false));
    insert_ties(&mut database, 100, 100);
    assert!(!deploy(&mut database, &pack("", true)));
    assert!(backfill(&mut database, 1));

    let text = "ALTER TABLE pays ADD PRIMARY KEY (card, id)";
    let (change, _) = SchemaChange::by_ddl(database.registry(), text, database.now_us).unwrap();
    let builds = builds(&mut database);
    let mut change = change.stage(database.registry(), &builds).unwrap();
    let error = change.run(&mut Vec::from_iter(database.stores_mut())).unwrap_err();
    assert!(error.to_string().contains("while an entity copy is being built"), "{error}");
}

#[test]
fn ddl_cannot_make_active_rules_wait_for_a_copy() {
    let Harness(mut database) = Harness::new(&pack("", true));
    alter(&mut database, "CREATE INDEX by_shop_too ON pays (shop, at, device)");
    insert_ties(&mut database, 10, 10);
    flush(&mut database, &mut MemoryDisk::default());

    let (change, _) =
        SchemaChange::by_ddl(database.registry(), "DROP INDEX by_shop", database.now_us).unwrap();
    let builds = builds(&mut database);
    let error = change.stage(database.registry(), &builds).map(drop).unwrap_err();
    assert!(error.to_string().contains("need a new entity copy"), "{error}");
}

#[test]
fn timer_waits_for_an_unfinished_index() {
    let mut harness = Harness::new(&first());
    let mut disk = MemoryDisk::default();
    insert_ties(&mut harness.0, 2_500, 1);
    flush(&mut harness.0, &mut disk);

    let mut delayed = pack("", false);
    delayed.files[0].1.push_str(
        "tags.seen = { of = 'c', lasts = '1d' }
        [[rule]]\nname = 'late'\nafter = '1m'\nwhen = 'd.pays.within(\"1d\").size() > 0'\ntag = ['seen']",
    );
    harness.deploy(&delayed);
    let Harness(mut database) = harness;
    database.call("pay", (2, 3_000, "a", 1, Value::Timestamp(database.now_us))).unwrap();
    database.now_us += 120_000_000;

    let report = database.call_system(&TimersFire::default()).unwrap();
    assert!(report.failures[0].contains("is being built"), "{report:?}");
    assert_eq!(database.table("TOLLGATE_TIMERS").rows.len(), 1);

    while database.stores_mut().iter().any(|store| store.has_unbuilt_indexes()) {
        flush(&mut database, &mut disk);
    }
    database.now_us = report.next_us().unwrap();
    assert!(database.call_system(&TimersFire::default()).unwrap().failures.is_empty());
    assert_eq!(database.table("TOLLGATE_TIMERS").rows.len(), 0);
}

#[test]
fn waiting_pack_does_not_slow_down_the_timers_of_another() {
    let mut delayed = pack("", false);
    delayed.files[0].1.push_str("[[rule]]\nname = 'late'\nafter = '1m'\nwhen = 'id < 0'");
    let mut waiting = PackDef { name: "waiting".into(), ..delayed.clone() };
    waiting.files[1].1.truncate(delayed.files[1].1.find("CREATE PROCEDURE").unwrap());
    for (_, text) in &mut waiting.files {
        *text = text.replace("pay", "fee").replace("by_", "fees_by_");
    }

    let mut harness = Harness::new(&delayed);
    harness.deploy(&waiting);
    let Harness(mut database) = harness;
    let mut disk = MemoryDisk::default();
    for id in 0..2_000 {
        let procedure = if id == 0 { "fee" } else { "pay" };
        database.call(procedure, (1, id, "a", 1, Value::Timestamp(database.now_us))).unwrap();
        database.now_us += 1_000;
    }
    database.now_us += 60_000_000;

    // The timers and their tombstones are in different files.
    let limits = TimerLimits { until_us: i64::MAX, packs: vec![PackTime { pack: waiting.name, at_us: 0 }] };
    let call = TimerPace::default().next_call(Some(TimerScope { limits, partitions: vec![0, 1, 2, 3] }));
    for _ in 0..16 {
        flush(&mut database, &mut disk);
        assert_eq!(database.call_system(&call).unwrap().failures, [""; 0]);
    }
    assert_eq!(database.table("TOLLGATE_TIMERS").column::<String>("pack"), ["waiting"]);

    database.call("pay", (1, 2_000, "a", 1, Value::Timestamp(database.now_us))).unwrap();
    flush(&mut database, &mut disk);
    let limit = ReadLimit::start(200);
    assert_eq!(database.call_system(&call).unwrap().next.len(), 2);
    drop(limit);

    assert_eq!(database.call_system(&TimersFire::default()).unwrap().next.len(), 1);
}

#[test]
fn procedure_keeps_its_lookup_while_a_better_index_is_built() {
    let Harness(mut database) = Harness::new(&pack("", false));
    insert_ties(&mut database, 1_000, 500);
    flush(&mut database, &mut MemoryDisk::default());
    alter(&mut database, "CREATE INDEX by_both ON pays (shop, card)");

    let limit = ReadLimit::start(100);
    database.call("Remove", (7, 1)).unwrap();
    drop(limit);
    assert_eq!(database.table("pays").rows.len(), 998);
}
