//! The size and the lookups of stored decisions.

use super::{
    copies::{alter, pack},
    operations::Harness,
};
use tollgate_registry::testing::Database;
use tollgate_schema::value::Value;
use tollgate_storage::tier::{FlushOptions, MemoryDisk, SegmentCache};

fn flush_decisions(database: &mut Database) -> MemoryDisk {
    let catalog = database.catalog();
    let tables = (0..).zip(&catalog.tables).filter(|(_, table)| table.name.starts_with("TOLLGATE_DECISION"));
    let tables = &tables.map(|(id, _)| id).collect();

    let mut disk = MemoryDisk::default();
    for store in database.stores_mut() {
        let options = FlushOptions { tables, bytes_min: 0, cache: &SegmentCache::new(0) };
        store.release_to(store.mark());
        assert!(store.install(store.freeze().flush(options, &mut disk).unwrap()));
    }
    disk
}

#[test]
fn a_new_id_is_probed_once() {
    let Harness(mut database) = Harness::new(&pack("", true));
    let now_us = database.now_us;
    let event = |card: i64, id: i64| (card, id, "a", 1, Value::Timestamp(now_us));
    let responses = Vec::from_iter((0..64).map(|id| database.call("pay", event(id, id)).unwrap()));

    let disk = flush_decisions(&mut database);
    let before = disk.probes();
    for id in 64..96 {
        database.call("pay", event(id, id)).unwrap();
    }
    assert_eq!(disk.probes() - before, 32);

    for (id, response) in (0..).zip(responses) {
        assert_eq!(database.call("pay", event(id, id)).unwrap(), response);
        assert!(database.call("pay", event(id + 1, id)).is_err());
    }
    assert_eq!(database.stored_decisions().len(), 96);
}

#[test]
fn decisions_share_a_layout_that_survives_changes_to_their_table() {
    let Harness(mut database) = Harness::new(&pack("", false));
    for id in 0..3 {
        database.call("pay", (1, id, "a", 1, Value::Timestamp(database.now_us))).unwrap();
    }

    let bodies = database.table("TOLLGATE_DECISIONS").column::<Vec<u8>>("BODY");
    assert!(bodies.iter().all(|body| body.len() <= 40), "{bodies:?}");
    assert_eq!(database.table("TOLLGATE_LAYOUTS").rows.len(), 1);

    let before = database.stored_decisions();
    database.call("Relocate", ("b", 0)).unwrap();
    alter(&mut database, "ALTER TABLE pays ADD COLUMN cents BIGINT");
    database.call("pay", (1, 3, "a", 1, Value::Timestamp(database.now_us), 5)).unwrap();
    database.call("Remove", (1, 1)).unwrap();

    assert_eq!(database.table("TOLLGATE_LAYOUTS").rows.len(), 2);
    assert_eq!(database.stored_decisions()[..3], before);
}
