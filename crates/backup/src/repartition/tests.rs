//! Tests of redistribution between stores in memory.

use super::*;
use std::collections::BTreeSet;
use tollgate_engine::shares;
use tollgate_formats::topic_identity::{declared_id, number_of};
use tollgate_procedures::{
    Tx,
    builtin::{
        self, FIRST_TABLES, exports,
        producers::{self, Admission::*, NO_OFFSET, ProducerBatch},
    },
};
use tollgate_registry::{Registry, schema_change::SchemaChange, testing::Database};
use tollgate_rules::{
    PolicyName,
    runtime::labels::{EventLabel, Label},
};
use tollgate_schema::{
    catalog::PackDef,
    cell::{Ownership, Partitioner},
};

const SCHEMA: &str = "
    CREATE TABLE pays (id BIGINT NOT NULL, who BIGINT NOT NULL, at TIMESTAMP NOT NULL, label VARCHAR(8));
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX of_who ON pays (who, at);
    CREATE STREAM notes PARTITION ON COLUMN who (who BIGINT NOT NULL);";

const POLICY: &str = "
    policy = 'pay'
    procedure = 'Pay'
    event = { table = 'pays', time = 'at', id = 'id', label = 'label' }
    entities.user = 'who'
    penalties.heat = { of = 'user', lasts = '7d' }
    review.a_day = 10
    alerts.stream = 'notes'
    otherwise.action = 'PASS'
    rule = [
        { name = 'now', when = 'who >= 0', action = 'REVIEW', give = { heat = 1 } },
        { name = 'later', after = '10m', when = 'who >= 0' },
    ]";

fn convert(
    stores: &[Store],
    partitions: u16,
    drops_duplicate_ids: bool,
) -> Result<(Vec<Store>, Vec<String>)> {
    Repartition { partitions, drops_duplicate_ids, cell: None }.redistribute(
        &Vec::from_iter(stores),
        &|_, _| Ok(()),
        &mut (),
    )
}

fn rows(store: &Store, table: &str) -> Vec<Vec<Value>> {
    let id = store.catalog().find(table).unwrap();
    let mut rows = Vec::from_iter(store.scan(id).map(|row| decode_row(store.catalog().table(id), row.row())));
    rows.sort_by_cached_key(|row| format!("{row:?}"));
    rows
}

fn insert(store: &mut Store, table: &str, values: &[Value], now_us: i64) {
    dynamic::insert(store, store.catalog().find(table).unwrap(), values, now_us).unwrap();
}

fn empty(ddl: &str) -> Vec<Store> {
    let registry = Registry::new().schema("test", ddl, []).unwrap();
    (0..4).map(|_| Store::new(registry.catalog().clone())).collect()
}

/// Decides and labels `(id, who)` events, then renames the policy.
fn decided(events: impl Iterator<Item = (i64, i64)>) -> Vec<Store> {
    let mut database = Database::new(Registry::new());
    let deploy = |database: &mut Database, policy: String| {
        let files = vec![("pay.toml".into(), policy), ("schema.sql".into(), SCHEMA.into())];
        let pack = PackDef { name: "p".into(), files };
        database.change(SchemaChange::by_pack(database.registry(), &pack, database.now_us).unwrap().0);
    };

    deploy(&mut database, POLICY.into());
    for (id, who) in events {
        database.call("Pay", (id, who)).unwrap();
        let label =
            EventLabel { key: Some(who.to_string()), ..EventLabel::new(id.to_string(), Some("fraud")) };
        let policy = PolicyName { pack: "p".into(), policy: "pay".into() };
        database.call_system(&Label { policy, column: None, labels: vec![label] }).unwrap();
    }

    deploy(&mut database, POLICY.replace("'pay'", "'renamed'"));
    let load = |snapshot: &tollgate_storage::ReadSnapshot| {
        let mut sections = Vec::new();
        let mut sink = |kind, bytes: &[u8]| {
            sections.push((kind, bytes.to_vec()));
            anyhow::Ok(())
        };

        snapshot.write(&mut sink).unwrap();
        Store::load(database.catalog(), sections).unwrap()
    };

    database.read_snapshots().iter().map(load).collect()
}

#[test]
fn decisions_and_their_records_follow_the_first_entity() {
    let original = decided((0..60).map(|id| (id, id % 40)));
    let mut stores = None::<Vec<Store>>;
    for partitions in [16, 1, 7, 4] {
        let (next, warnings) = convert(stores.as_ref().unwrap_or(&original), partitions, false).unwrap();
        assert_eq!(warnings, [""; 0]);

        let ring = Ring::new(partitions);
        for (partition, store) in (0..).zip(&next) {
            let expected = (0..60).filter(|id| ring.partition_of_int(id % 40) == partition).count();
            for table in decisions::TABLES.iter().chain(&["PAYS"]) {
                assert_eq!(rows(store, table).len(), expected, "{table}");
            }
        }

        stores = Some(next);
    }

    for (before, after) in original.iter().zip(&stores.unwrap()) {
        let copied_to_all = ["TOLLGATE_COUNTERS", "TOLLGATE_TIMER_QUEUES"];
        for table in before.catalog().tables.iter().filter(|table| !copied_to_all.contains(&&*table.name)) {
            assert_eq!(rows(before, &table.name), rows(after, &table.name), "{}", table.name);
        }
    }
}

#[test]
fn duplicate_ids_are_dropped_only_on_request() {
    let ring = Ring::new(4);
    let other = (1..99).find(|who| ring.partition_of_int(*who) != ring.partition_of_int(0)).unwrap();
    let stores = decided([(5, 0), (5, other)].into_iter());
    assert!(convert(&stores, 1, false).unwrap_err().to_string().contains("--drop-duplicate-ids"));

    let (merged, warnings) = convert(&stores, 1, true).unwrap();
    assert_eq!(warnings[0], "decisions dropped because of a duplicate ID: 1");

    let tables = ["PAYS", "TOLLGATE_LEDGERS", "TOLLGATE_DECISIONS_OF_PAYS", "TOLLGATE_LABELS_OF_PAYS"];
    assert_eq!(tables.map(|table| rows(&merged[0], table).len()), [2, 2, 1, 1]);
}

#[test]
fn every_system_table_has_a_placement() {
    let needs_valid_rows = [decisions::TABLES, &[cell::TABLE]].concat();
    for table in builtin::catalog().tables.iter().filter(|def| !needs_valid_rows.contains(&&*def.name)) {
        let mut stores = empty("");
        let value = |column: &tollgate_schema::catalog::ColumnDef| match column.column_type.fixed_width() {
            Some(_) => Value::BigInt(0),
            None if column.name == "BATCHES" => Value::Varbinary(vec![0; 20]),
            None if column.name == "ID" || column.name == "HASH" => Value::from("00".repeat(16).as_str()),
            None => Value::from("00"),
        };

        insert(&mut stores[0], &table.name, &table.columns.iter().map(value).collect::<Vec<_>>(), 0);
        let (stores, _) = convert(&stores, 2, false).unwrap();

        // The decision index is rebuilt. Totals are merged, which takes valid rows (tests/workbench).
        let is_rebuilt = [
            "TOLLGATE_RELABELED",
            "TOLLGATE_SEARCH_BLOCKS",
            "TOLLGATE_KEY_BLOCKS",
            "TOLLGATE_KEY_INDEXER",
            "TOLLGATE_COMMENT_WORDS",
            "TOLLGATE_TOTALS",
            "TOLLGATE_ROLLUPS",
            "TOLLGATE_TALLIES",
        ]
        .contains(&&*table.name);

        // A case moves with its decisions, and this one has none.
        let is_orphaned =
            ["TOLLGATE_CASES", "TOLLGATE_CASE_COUNTS", "TOLLGATE_COMMENTS"].contains(&&*table.name);
        let is_dropped = is_rebuilt
            || is_orphaned
            || ["TOLLGATE_PRODUCER_SHARES", "TOLLGATE_EXPORTS", "TOLLGATE_CONTROL_DRAWS"]
                .contains(&&*table.name);
        assert_eq!(
            stores.iter().all(|store| rows(store, &table.name).is_empty()),
            is_dropped,
            "{}",
            table.name
        );
    }
}

#[test]
fn sessions_with_the_same_key_go_to_different_partitions() {
    let mut stores = empty("");
    for (store, parameters) in stores.iter_mut().zip([1, 2, 3, 1]) {
        let identity = Value::Varbinary(b"Pay\0key".to_vec());
        let session =
            [identity, Value::Timestamp(1), Value::BigInt(parameters), Value::Varbinary(Vec::new())];
        insert(store, "TOLLGATE_SESSIONS", &session, 0);
    }

    let (three, warnings) = convert(&stores, 3, false).unwrap();
    assert_eq!(Vec::from_iter(three.iter().map(|store| rows(store, "TOLLGATE_SESSIONS").len())), [1, 1, 1]);
    assert_eq!(warnings, [""; 0]);

    let (_, warnings) = convert(&stores, 2, false).unwrap();
    assert_eq!(warnings, ["idempotency keys whose responses were dropped; do not retry their calls: 1"]);
}

#[test]
fn readers_resume_at_their_first_unread_row() {
    let mut stores = empty(
        "CREATE STREAM s PARTITION ON COLUMN k (k BIGINT NOT NULL); CREATE TOPIC USING STREAM s;
         CREATE VIEW v AS SELECT k, COUNT(*) AS n FROM s GROUP BY k;",
    );
    let ring = Ring::new(4);
    let catalog = stores[0].catalog().clone();
    let stream = catalog.find("S").unwrap();

    for at in 0..200 {
        insert(&mut stores[usize::from(ring.partition_of_int(at % 50))], "S", &[Value::BigInt(at % 50)], at);
    }

    let at = Value::Timestamp(0);
    let topic = Value::from(&*catalog.topics[0].name);
    for (part, store) in (0..).zip(&mut stores) {
        store.trim_stream(stream, 3);
        let offset = Value::BigInt(10 * part);
        let end = Value::BigInt(store.stream_bounds(stream).1 as i64);
        insert(store, "TOLLGATE_EXPORTS", &["behind".into(), "S".into(), offset, at.clone()], 0);
        let row =
            ["g".into(), topic.clone(), Value::BigInt(part), end, Value::Integer(0), "".into(), at.clone()];
        insert(store, "TOLLGATE_OFFSETS", &row, 0);
    }

    let unread = |stores: &[Store]| {
        let position = |store| exports::position(store, "behind", "S").unwrap();
        BTreeSet::from_iter(
            stores.iter().flat_map(|store| store.stream_read(stream, position(store), 200)).map(|row| row.1),
        )
    };

    for partitions in [1, 3, 9] {
        let (moved, warnings) = convert(&stores, partitions, false).unwrap();
        assert!(unread(&moved).is_superset(&unread(&stores)));

        let repeated = unread(&moved).len() - unread(&stores).len();
        assert_eq!(warnings, [format!("rows of S that export behind will send again: {repeated}")]);
        assert_eq!(moved.iter().map(|store| store.count(stream)).sum::<u64>(), 188);

        let ring = Ring::new(partitions);
        let offsets = rows(&moved[usize::from(ring.partition_of_bytes(b"g"))], "TOLLGATE_OFFSETS");
        for (partition, store) in moved.iter().enumerate() {
            assert_eq!(offsets[partition][3], Value::BigInt(store.stream_bounds(stream).1 as i64));
        }

        for key in 0..50 {
            let groups = rows(&moved[usize::from(ring.partition_of_int(key))], "V");
            assert!(groups.contains(&vec![Value::BigInt(key), Value::BigInt(4)]));
        }
    }
}

#[test]
fn removed_topic_partitions_are_appended() {
    let mut stores = empty("CREATE OPAQUE PARTITIONED TOPIC t;");
    let topic = number_of(&declared_id("t"));
    for (part, store) in (0..).zip(&mut stores) {
        insert(store, "TOLLGATE_LOGS", &[topic, part, 12, 15, 1].map(Value::BigInt), 0);
        let position = [topic, part, 15, 10, 0].map(Value::BigInt);
        insert(store, "TOLLGATE_BATCHES", &[&position[..], &[Value::Varbinary(vec![1])]].concat(), 0);
    }

    let (moved, warnings) = convert(&stores, 2, false).unwrap();
    assert_eq!(warnings, ["records of topic t that consumers will see as new: 10"]);

    let numbers = |table| {
        rows(&moved[1], table)
            .iter()
            .map(|row| [1, 2, 3].map(|column| row[column].as_integer().unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(numbers("TOLLGATE_LOGS"), [[1, 12, 20]]);
    assert_eq!(numbers("TOLLGATE_BATCHES"), [[1, 15, 10], [1, 20, 15]]);
}

#[test]
fn producers_keep_their_batches_and_the_records_that_were_applied() {
    let batch = |number: i32| {
        let sequence = (i32::MAX - 15).wrapping_add(10 * number) & i32::MAX;
        ProducerBatch { topic: 7, part: 1, producer: 5, epoch: 0, sequence, count: 10, routing: 3 }
    };

    // Batch 1 is complete, two partitions have applied batch 2, and one of them also batch 3.
    let mut stores = empty("");
    for ((partition, store), last) in (0..).zip(&mut stores).zip([1, 2, 3, 1]) {
        for number in 0..=last {
            let base_offset = if partition == 1 { 10 * i64::from(number) } else { NO_OFFSET };
            producers::record(&mut Tx::new(store, &FIRST_TABLES, 1, 0), &batch(number), base_offset).unwrap();
            shares::record(store, &batch(number), &[partition], 1).unwrap();
        }
    }

    for partitions in [2, 3, 9] {
        let (mut moved, warnings) = convert(&stores, partitions, false).unwrap();
        assert_eq!(warnings, [""; 0]);
        assert_eq!(
            [2, 3].map(|number| shares::offsets(&moved[1], &batch(number)).unwrap()),
            [&[1, 2][..], &[2]]
        );

        for (partition, store) in moved.iter_mut().enumerate() {
            let tx = Tx::new(store, &FIRST_TABLES, 2, 0);
            let found = [1, 2, 3].map(|number| producers::admit(&tx, &batch(number)));
            let expected = match partition {
                1 => [(Repeated, 10), (Rerouted, 20), (Rerouted, NO_OFFSET)],
                _ => [(Repeated, NO_OFFSET), (New, NO_OFFSET), (OutOfOrder, NO_OFFSET)],
            };
            assert_eq!(found, expected, "partition {partition} of {partitions}");
        }
    }

    let error = convert(&stores, 1, false).map(drop).unwrap_err().to_string();
    assert!(error.contains("only partly committed"), "{error}");
}

/// Restores `stores` as the cell with the given partitions of four, by the key `who`.
fn split(stores: &[Store], partitions: &str) -> Result<(Vec<Store>, CellMap)> {
    let ownership = Ownership {
        key: "who".to_string(),
        partitioner: Partitioner::Crc32,
        topic_partitions: 4,
        partitions: partitions.parse()?,
    };
    let map = CellMap { name: String::new(), ownership, cells: Vec::new() };

    let options = Repartition { partitions: 4, drops_duplicate_ids: false, cell: Some(&map) };
    let (stores, warnings) = options.redistribute(&Vec::from_iter(stores), &|_, _| Ok(()), &mut ())?;
    assert_eq!(warnings, [""; 0]);
    Ok((stores, map))
}

#[test]
fn cell_keeps_the_decisions_and_records_of_its_keys() {
    let whole = decided((0..60).map(|id| (id, id % 40)));
    let (half, _) = split(&whole, "0-1").unwrap();
    let (quarter, map) = split(&half, "1").unwrap();

    let expected = (0..60).filter(|id| map.partition_of(&Value::BigInt(id % 40)) == Some(1)).count();
    assert!((1..30).contains(&expected));
    for table in
        decisions::TABLES.iter().chain(&["PAYS", "TOLLGATE_DECISIONS_OF_PAYS", "TOLLGATE_LABELS_OF_PAYS"])
    {
        assert_eq!(quarter.iter().map(|store| rows(store, table).len()).sum::<usize>(), expected, "{table}");
    }

    let (resized, _) = convert(&quarter, 2, false).unwrap();
    assert_eq!(cell::read(&resized[0]), Some(map.ownership));

    let error = split(&half, "1-2").map(drop).unwrap_err().to_string();
    assert!(error.contains("the backup holds only topic partitions 0-1 of 4"), "{error}");
}

#[test]
fn each_stream_row_goes_to_exactly_one_cell() {
    let mut whole = empty(
        "CREATE STREAM keyed PARTITION ON COLUMN who (who BIGINT NOT NULL);
         CREATE VIEW counts AS SELECT who, COUNT(*) AS n FROM keyed GROUP BY who;
         CREATE STREAM unkeyed (who BIGINT NOT NULL);",
    );
    let ring = Ring::new(4);
    for who in 0..40 {
        for stream in ["KEYED", "UNKEYED"] {
            insert(&mut whole[usize::from(ring.partition_of_int(who))], stream, &[Value::BigInt(who)], who);
        }
    }

    for (partitions, unkeyed) in [("0,2", 40), ("1,3", 0)] {
        let (stores, map) = split(&whole, partitions).unwrap();
        let count = |name| {
            let id = stores[0].catalog().find(name).unwrap();
            stores.iter().map(|store| store.count(id) as usize).sum::<usize>()
        };

        let keyed = (0..40).filter(|who| map.owns(map.partition_of(&Value::BigInt(*who)).unwrap())).count();
        assert_eq!(["KEYED", "COUNTS", "UNKEYED"].map(count), [keyed, keyed, unkeyed]);
    }
}
