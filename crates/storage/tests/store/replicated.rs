//! Replicated tables that partition 0 shares with the other partitions.

use crate::{
    compare::{check_snapshot, check_store},
    generate,
    model::{Model, key},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{convert::Infallible, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl,
    ring::Ring,
    value::Value,
};
use tollgate_storage::{Preparation, ReadSnapshot, Savepoint, Store, WriteError, dynamic, replicated};

const DDL: &str = "
CREATE TABLE fares (id INTEGER NOT NULL, cents INTEGER, zone SMALLINT NOT NULL, name VARCHAR(30),
    PRIMARY KEY (id), CONSTRAINT once UNIQUE (zone, id));
CREATE INDEX fares_by_name ON fares (name);
CREATE TABLE notes (a TINYINT, b VARCHAR(30));
CREATE INDEX notes_by_a ON notes (a);
CREATE VIEW zones (zone, n, low, names) AS
    SELECT zone, COUNT(*), MIN(cents), COUNT(DISTINCT name) FROM fares GROUP BY zone;
CREATE VIEW note_count (n) AS SELECT COUNT(*) FROM notes;
";
const NEW_INDEX: &str = "CREATE INDEX fares_by_cents ON fares (cents);";
const FARES: TableId = 0;

fn catalog(text: &str) -> Arc<Catalog> {
    Arc::new(ddl::parse(text).unwrap())
}

/// The stores of all partitions of one node.
struct Node(Vec<Store>);

impl Node {
    fn new(mut stores: Vec<Store>) -> Node {
        let ring = Arc::new(Ring::new(stores.len() as u16));
        for (store, partition) in stores.iter_mut().zip(0..) {
            store.set_partition(ring.clone(), partition);
        }
        Node(stores)
    }

    fn empty(partitions: u16) -> Node {
        Node::new((0..partitions).map(|_| Store::new(catalog(DDL))).collect())
    }

    fn stores(&mut self) -> Vec<&mut Store> {
        self.0.iter_mut().collect()
    }

    fn write<T>(&mut self, change: impl FnOnce(&mut Store) -> T) -> T {
        replicated::reclaim(&mut self.stores(), |stores| change(stores[0]))
    }

    fn marks(&self) -> Vec<Savepoint> {
        self.0.iter().map(Store::mark).collect()
    }

    /// Commits the pending changes, applies them to `follower`, and returns the bytes that were logged.
    fn commit(&mut self, follower: &mut Node) -> usize {
        let mut bytes = 0;
        for (store, replica) in self.0.iter_mut().zip(&mut follower.0) {
            let effects = store.take_effects();
            store.release_to(store.mark());
            replica.apply(&effects).unwrap();
            assert_eq!(replica.state_digest(), store.state_digest());
            assert_eq!(replica.freeze().table_digest(FARES), store.freeze().table_digest(FARES));
            bytes += effects.len();
        }
        bytes
    }

    /// Returns a node that is loaded from snapshots of this one, and the size of their rows.
    fn restart(&self) -> (Node, usize) {
        let mut bytes = 0;
        let load = |store: &Store| {
            let mut sections = Vec::new();
            let Ok(()) = store.freeze().write::<Infallible>(&mut |kind, section| {
                sections.push((kind, section.to_vec()));
                Ok(())
            });

            // The header and the end section have the same size in every partition.
            bytes += sections[1..sections.len() - 1].iter().map(|(_, section)| section.len()).sum::<usize>();
            Store::load(store.catalog().clone(), sections).unwrap()
        };

        let stores = self.0.iter().map(load).collect();
        (Node::new(stores), bytes)
    }

    /// Changes the catalog with a preparation. `meanwhile` runs between the copy and the transaction.
    fn change_catalog(&mut self, after: &Arc<Catalog>, meanwhile: impl FnOnce(&mut Node)) {
        let before = self.0[0].catalog().clone();
        let mut preparations = Vec::new();
        for (store, partition) in self.0.iter_mut().zip(0..) {
            let mut preparation = Preparation::new(&before, after, 0, None).unwrap().for_partition(partition);
            preparation.catch_up(store.freeze(), &mut || ()).unwrap();
            preparation.start_tracking(store);
            preparation.catch_up(store.freeze(), &mut || ()).unwrap();
            preparations.push(preparation);
        }

        meanwhile(self);
        replicated::reclaim(&mut self.stores(), |stores| {
            for (store, preparation) in stores.iter_mut().zip(&mut preparations) {
                store.change_catalog_prepared(after, 0, preparation).unwrap();
            }
        });
    }

    /// Returns the bytes that the tables use beyond those of empty ones.
    fn memory_bytes(&self) -> u64 {
        let bytes = |store: &Store| -> u64 {
            store.memory().iter().map(|table| table.copied_bytes() + table.index_bytes).sum()
        };
        self.0.iter().map(|store| bytes(store) - bytes(&Store::new(store.catalog().clone()))).sum()
    }
}

/// Inserts, updates or deletes a random row in both the node and the model.
fn change(node: &mut Node, model: &mut Model, random: &mut SmallRng) {
    let table = random.random_range(0..2);
    let row = generate::row(&model.catalog, table, random);
    let count = model.rows(table).len();
    if count == 0 || random.random_range(0..60) > count {
        let expected = model.change(table, None, Some(row.clone()));
        assert_eq!(node.write(|store| store.insert(table, row.as_ref())), expected);
        return;
    }

    let position = random.random_range(0..count);
    let old = model.rows(table)[position].clone();
    if table == FARES && random.random() {
        let id = node.0[1].find(table, &key(model.def(table), &[0], &old)).unwrap();
        let expected = model.change(table, Some(position), Some(row.clone()));
        assert_eq!(node.write(|store| store.update(table, id, row.as_ref())), expected);
    } else {
        model.change(table, Some(position), None).unwrap();
        assert!(node.write(|store| dynamic::delete_row(store, table, old.as_ref())).unwrap());
    }
}

#[test]
fn replicated_tables_match_model_in_every_partition() {
    let mut random = SmallRng::seed_from_u64(1);
    let mut leader = Node::empty(3);
    let mut follower = Node::empty(3);
    let mut model = Model::new(catalog(DDL));
    let mut snapshots: Vec<(ReadSnapshot, Model)> = Vec::new();

    for _ in 0..300 {
        let marks = leader.marks();
        let committed = model.clone();
        for _ in 0..random.random_range(1..6) {
            change(&mut leader, &mut model, &mut random);
        }
        if random.random_ratio(1, 10) {
            let column = format!("ALTER TABLE fares ALTER COLUMN name VARCHAR(31); {NEW_INDEX}");
            let mut after = (*model.catalog).clone();
            ddl::change(&mut after, &column).unwrap();
            let mut later = model.clone();
            leader.change_catalog(&Arc::new(after), |node| change(node, &mut later, &mut random));

            later.catalog = leader.0[0].catalog().clone();
            check_store(&later, &leader.0[2], &mut random);
            replicated::roll_back(&mut leader.stores(), marks.clone());
            model = committed.clone();
        }

        match random.random_range(0..10) {
            0 => {
                replicated::roll_back(&mut leader.stores(), marks);
                model = committed;
            }
            // The leader is deposed. Partition 0 rolls back while another one is still reading.
            1 => {
                leader.0[0].rollback_to(marks[0]);
                check_store(&model, &leader.0[1], &mut random);
                model = committed;
                check_store(&model, &leader.0[0], &mut random);
                for store in &mut leader.0 {
                    store.unshare();
                }
                std::mem::swap(&mut leader, &mut follower);
            }
            2 => {
                leader.commit(&mut follower);
                leader = leader.restart().0;
            }
            _ => {}
        }

        replicated::share(&mut leader.stores());
        leader.commit(&mut follower);
        for store in &leader.0 {
            check_store(&model, store, &mut random);
        }

        snapshots.push((leader.0[random.random_range(0..3)].freeze(), model.clone()));
        if snapshots.len() > 3 {
            let (snapshot, expected) = snapshots.swap_remove(random.random_range(0..snapshots.len()));
            check_snapshot(&expected, &snapshot);
        }
    }
}

fn fare(id: i32, cents: i32) -> [Value; 4] {
    [
        Value::Integer(id),
        Value::Integer(cents),
        Value::SmallInt(id as i16 % 50),
        Value::Varchar(format!("f{id}")),
    ]
}

#[test]
fn memory_log_and_snapshots_do_not_grow_with_the_partition_count() {
    let sizes = |partitions| {
        let mut leader = Node::empty(partitions);
        let mut follower = Node::empty(partitions);
        let mut sizes = Vec::new();

        for cents in [1, 2] {
            for id in 0..2_000 {
                leader.write(|store| dynamic::upsert(store, FARES, &fare(id, cents), &[], 0)).unwrap();
            }
            let log_bytes = leader.commit(&mut follower) as u64;
            sizes.extend([leader.memory_bytes(), follower.memory_bytes(), log_bytes]);
        }

        leader.change_catalog(&catalog(&[DDL, NEW_INDEX].concat()), |_| ());
        let (mut restarted, snapshot_bytes) = leader.restart();
        replicated::share(&mut restarted.stores());
        assert!(restarted.0.iter().all(|store| store.count(FARES) == 2_000));

        sizes.extend([leader.memory_bytes(), restarted.memory_bytes(), snapshot_bytes as u64]);
        sizes
    };

    let with_two = sizes(2);
    assert!(with_two.iter().all(|bytes| *bytes > 20_000), "{with_two:?}");
    assert_eq!(sizes(32), with_two);
}

#[test]
fn partitions_read_the_same_memory_and_a_write_copies_nothing() {
    let mut node = Node::empty(4);
    node.write(|store| dynamic::insert(store, FARES, &fare(1, 1), 0)).unwrap();
    let address = |store: &Store| store.row(FARES, store.find_int(FARES, 1).unwrap()).fixed.as_ptr();
    let first = address(&node.0[0]);

    // If the table were copied, this write would also copy the row's page.
    node.write(|store| dynamic::upsert(store, FARES, &fare(1, 2), &[], 0)).unwrap();
    assert!(node.0.iter().all(|store| address(store) == first));
}

#[test]
fn shared_tables_reject_writes_without_all_partitions() {
    let mut node = Node::empty(3);
    replicated::share(&mut node.stores());
    let row = generate::row(&catalog(DDL), FARES, &mut SmallRng::seed_from_u64(1));

    let outcome =
        replicated::reclaim(&mut node.stores()[..2], |stores| stores[0].insert(FARES, row.as_ref()));
    assert_eq!(outcome, Err(WriteError::Replicated { table: FARES }));
    assert!(node.0.iter().all(Store::can_read_replicated));
}
