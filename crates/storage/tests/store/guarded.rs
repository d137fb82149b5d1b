//! Compares a guarded store with an unguarded one. The guard must reject exactly the writes that are out of
//! scope, and change nothing else.

use crate::{generate, model::key};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    record,
    ring::Ring,
    row::RowBuf,
};
use tollgate_storage::{RowId, Scope, Store, WriteError};

const PARTITIONS: u16 = 3;

struct Pair {
    random: SmallRng,
    catalog: Arc<Catalog>,
    ring: Arc<Ring>,
    partition: u16,
    guarded: Store,
    unguarded: Store,
    /// The first guard error in the current transaction.
    first_error: Option<WriteError>,
    rejections: [u32; 2],
}

impl Pair {
    fn new(seed: u64) -> Pair {
        let catalog = generate::catalog();
        let ring = Arc::new(Ring::new(PARTITIONS));
        let partition = (seed % u64::from(PARTITIONS)) as u16;
        let mut guarded = Store::new(catalog.clone());
        guarded.set_partition(ring.clone(), partition);

        let unguarded = Store::new(catalog.clone());
        let random = SmallRng::seed_from_u64(seed);
        Pair { random, catalog, ring, partition, guarded, unguarded, first_error: None, rejections: [0; 2] }
    }

    /// Returns the error that the guard should report for a row, if any.
    fn expected_error(&self, scope: Scope, table: TableId, row: &RowBuf) -> Option<WriteError> {
        let def = self.catalog.table(table);
        match def.partition_column {
            Some(column) => {
                let key = &record::decode_row(def, row.as_ref())[column];
                let is_local = self.ring.partition_of_value(key) == Some(self.partition);
                (!is_local).then_some(WriteError::OtherPartition { table })
            }
            None if def.is_stream() || scope == Scope::All && self.partition == 0 => None,
            None => Some(WriteError::Replicated { table }),
        }
    }

    /// Applies `change` to the guarded store, and also to the unguarded one if no error is expected.
    fn apply_to_both<R: PartialEq + std::fmt::Debug>(
        &mut self,
        expected_error: Option<WriteError>,
        change: impl Fn(&mut Store) -> Result<R, WriteError>,
    ) {
        let before = self.guarded.mark();
        let result = change(&mut self.guarded);
        match expected_error {
            None => assert_eq!(result, change(&mut self.unguarded)),
            Some(error) => {
                assert_eq!(result, Err(error));
                assert_eq!(self.guarded.mark(), before, "a rejected write must change nothing");
                self.first_error.get_or_insert(error);
                let is_wrong_partition = matches!(error, WriteError::OtherPartition { .. });
                self.rejections[usize::from(is_wrong_partition)] += 1;
            }
        }
    }

    fn change(&mut self, scope: Scope) {
        let table = self.random.random_range(0..self.catalog.tables.len()) as TableId;
        let def = self.catalog.table(table).clone();
        if def.is_view() {
            return;
        }

        let row = generate::row(&self.catalog, table, &mut self.random);
        let expected_error = self.expected_error(scope, table, &row);
        let table_error = expected_error.filter(|error| matches!(error, WriteError::Replicated { .. }));
        if def.is_stream() {
            self.apply_to_both(expected_error, |store| store.append(table, row.as_ref(), 7));
            return;
        }

        let Some(primary) = &def.primary_key else {
            match self.random.random_range(0..3) {
                // Deletes do not check the partition key, because a foreign row is simply not found.
                0 => self.apply_to_both(table_error, |store| store.delete_equal(table, row.as_ref())),
                _ => self.apply_to_both(expected_error, |store| store.insert(table, row.as_ref())),
            }
            return;
        };
        let Some(old) = self.pick(table) else {
            self.apply_to_both(expected_error, |store| store.insert(table, row.as_ref()));
            return;
        };

        let id = |store: &Store| -> RowId {
            store.find(table, &key(&def, &primary.columns, &old)).expect("the row exists")
        };
        match self.random.random_range(0..8) {
            0 => self.apply_to_both(table_error, |store| store.delete(table, id(store))),
            1 | 2 => self.apply_to_both(expected_error, |store| store.update(table, id(store), row.as_ref())),
            3 | 4 => {
                let new = RowBuf { fixed: row.fixed, tail: old.tail.clone() };
                let expected_error = self.expected_error(scope, table, &new);
                self.apply_to_both(expected_error, |store| store.update_fixed(table, id(store), &new.fixed));
            }
            _ => self.apply_to_both(expected_error, |store| store.insert(table, row.as_ref())),
        }
    }

    fn pick(&mut self, table: TableId) -> Option<RowBuf> {
        let count = self.unguarded.count(table);
        let position = self.random.random_range(0..count.max(1));
        self.unguarded.scan(table).nth(position as usize).map(|row| row.row().to_buf())
    }

    fn transaction(&mut self) {
        let scope = if self.random.random() { Scope::One } else { Scope::All };
        self.guarded.guard(scope);
        for _ in 0..self.random.random_range(1..8) {
            self.change(scope);
        }

        assert_eq!(self.guarded.unguard(), self.first_error.take());
        assert_eq!(self.guarded.unguard(), None);
    }
}

#[test]
fn guard_rejects_exactly_out_of_scope_writes() {
    for seed in 0..6 {
        let mut pair = Pair::new(seed);
        for _ in 0..1500 {
            pair.transaction();
        }

        assert_eq!(pair.guarded.state_digest(), pair.unguarded.state_digest(), "seed {seed}");
        assert!(pair.rejections.iter().all(|count| *count > 100), "seed {seed}: {:?}", pair.rejections);
    }
}

#[test]
fn replay_and_rollback_are_not_guarded() {
    let catalog = generate::catalog();
    let mut random = SmallRng::seed_from_u64(1);
    let mut leader = Store::new(catalog.clone());
    let mut follower = Store::new(catalog.clone());
    follower.set_partition(Arc::new(Ring::new(PARTITIONS)), 0);

    let mark = leader.mark();
    for _ in 0..300 {
        let table = catalog.find("cards").expect("the table exists");
        // Ignore duplicate key errors.
        let _ = leader.insert(table, generate::row(&catalog, table, &mut random).as_ref());
    }

    follower.apply(&leader.take_effects()).expect("the effects apply");
    assert_eq!(follower.state_digest(), leader.state_digest());

    leader.set_partition(Arc::new(Ring::new(PARTITIONS)), 0);
    leader.guard(Scope::One);
    leader.rollback_to(mark);
    assert_eq!(leader.unguard(), None);
    assert_eq!(leader.state_digest(), Store::new(catalog).state_digest());
}
