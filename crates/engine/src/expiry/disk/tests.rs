//! Compares expiry in a store whose rows are on disk with expiry in memory.

use crate::expiry::{Expiry, Retention};
use tollgate_registry::{Registry, schema_change::SchemaChange, testing::Database};
use tollgate_schema::{catalog::PackDef, value::Value};
use tollgate_storage::{
    Store,
    tier::{FlushOptions, MemoryDisk, SegmentCache},
};

const DAY_US: i64 = 86_400_000_000;
const EVENTS: u64 = 600;
const RETENTION: Retention = Retention { stream_rows: 1, sessions_us: 1, exports: Vec::new() };

struct World {
    database: Database,
    /// A store in memory, and one with the same rows on `disk`.
    stores: [(Store, Expiry); 2],
    disk: MemoryDisk,
}

impl World {
    /// Decides events that expire after 20 to 40 days, and then changes the TTL from 30 days to `days`.
    fn new(days: i64) -> World {
        let schema =
            "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, id BIGINT NOT NULL, due TIMESTAMP)
            USING TTL 30 DAYS ON COLUMN due; PARTITION TABLE e ON COLUMN k; CREATE INDEX of_k ON e (k, at);";
        let policy = "policy = 'p'\nentities.u = 'k'\notherwise.action = 'PASS'\nreview.a_day = 1
            event = { table = 'e', time = 'at', id = 'id' }
            rule = [{ name = 'r', when = 'id % 2 == 0', action = 'REVIEW' }]";
        let files = vec![("p.toml".into(), policy.into()), ("schema.sql".into(), schema.into())];

        let registry = Registry::new().pack(&PackDef { name: "p".into(), files }).unwrap();
        let mut database = Database::new(registry.bind(registry.catalog().clone()));

        for id in 0..EVENTS as i64 {
            let at = Value::Timestamp(database.now_us);
            let due = Value::Timestamp(database.now_us + (id % 21 - 10) * DAY_US);
            database.call("p", (1, at, id, due)).unwrap();
        }

        let ddl = format!("ALTER TABLE e ALTER USING TTL {days} DAYS ON COLUMN due");
        database.change(SchemaChange::by_ddl(database.registry(), &ddl, database.now_us).unwrap().0);

        let catalog = database.catalog();
        let snapshots = database.read_snapshots();
        let tables = ["E", "TOLLGATE_DECISIONS", "TOLLGATE_REVIEWS"].map(|name| catalog.find(name).unwrap());
        let mut stores = [(); 2].map(|()| (Store::new(catalog.clone()), Expiry::new(&catalog)));

        for (store, _) in &mut stores {
            for table in tables {
                for row in snapshots.iter().flat_map(|snapshot| snapshot.scan(table)) {
                    store.insert(table, row.row()).unwrap();
                }
            }
            store.release_to(store.mark());
        }

        let mut disk = MemoryDisk::default();
        let store = &mut stores[1].0;
        let options = FlushOptions { tables: &tables.into(), bytes_min: 0, cache: &SegmentCache::new(0) };
        store.install(store.freeze().flush(options, &mut disk).unwrap());
        assert!(tables.iter().all(|table| store.has_disk_rows(*table)));
        World { database, stores, disk }
    }

    /// Runs expiry for several seconds on a day, and returns the number of rows left in each store.
    fn run(&mut self, day: i64) -> [u64; 2] {
        let registry = self.database.registry();
        let noon_us = self.database.now_us + day * DAY_US + DAY_US / 2;
        self.stores.each_mut().map(|(store, expiry)| {
            for tick in 0..30 {
                expiry.run(store, registry, noon_us + tick * 500_000, &RETENTION);
            }
            store.memory().iter().map(|table| table.rows).sum()
        })
    }
}

#[test]
fn rows_on_disk_expire_on_the_same_day_as_rows_in_memory() {
    for days in [12, 31, 50] {
        let mut world = World::new(days);
        for day in (0..65).step_by(4) {
            let [memory, disk] = world.run(day);
            assert_eq!(memory, disk, "TTL of {days} days, day {day}");
            assert_eq!(disk == 0, day >= days + 10);
        }
    }
}

#[test]
fn expiry_resumes_after_failed_reads() {
    let mut world = World::new(31);
    world.disk.fail_reads(true);
    assert_eq!(world.run(50), [0, EVENTS * 5 / 2]);
    world.disk.fail_reads(false);
    assert_eq!(world.run(51), [0, 0]);
}

#[test]
fn rows_are_not_read_again_until_they_are_due() {
    let mut world = World::new(31);
    world.run(1);
    let reads = world.disk.reads();
    world.run(2);
    assert_eq!(world.disk.reads(), reads);
}
