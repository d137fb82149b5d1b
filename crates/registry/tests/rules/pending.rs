//! Deployments that wait for their indexes and entity copies.

use super::{
    copies::{alter, assert_copies_match, backfill, derived_tables, pack, random_call},
    operations::Harness,
};
use tollgate_registry::{
    Registry,
    schema_change::{
        CONFIGURED_AT_START, SchemaChange,
        builds::{Builds, DeployOptions, Request},
    },
    testing::Database,
};
use tollgate_rules::{ruleset, tiering::tiered_tables};
use tollgate_schema::{catalog::PackDef, value::Value};
use tollgate_storage::tier::{FlushOptions, MemoryDisk, SegmentCache};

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
