//! Runs random transactions on a leader that executes ahead of its commits, and compares it with the model
//! and a follower.

use crate::{
    compare::{check_snapshot, check_store},
    flusher::Flusher,
    generate,
    model::{Model, is_fixed, key},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{collections::VecDeque, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableId, TableKind},
    row::{RowBuf, Slot},
};
use tollgate_storage::{ReadSnapshot, Savepoint, Store};

pub(crate) struct Workload {
    random: SmallRng,
    catalog: Arc<Catalog>,
    store: Store,
    model: Model,
    follower: Store,
    /// Uncommitted blocks, oldest first.
    blocks: VecDeque<Block>,
    frozen: Vec<(ReadSnapshot, Model, u64)>,
    rejections: u32,
    /// The disks of the leader and the follower, if their tables are tiered.
    flushers: Option<[Flusher; 2]>,
}

struct Block {
    before: (Savepoint, Model),
    after: Savepoint,
    effects: Vec<u8>,
    digest: u64,
}

impl Workload {
    pub(crate) fn new(catalog: Arc<Catalog>, seed: u64) -> Workload {
        Workload {
            random: SmallRng::seed_from_u64(seed),
            store: Store::new(catalog.clone()),
            model: Model::new(catalog.clone()),
            follower: Store::new(catalog.clone()),
            catalog,
            blocks: VecDeque::new(),
            frozen: Vec::new(),
            rejections: 0,
            flushers: None,
        }
    }

    /// Creates a workload whose leader and follower flush independently.
    pub(crate) fn tiered(catalog: Arc<Catalog>, seed: u64) -> Workload {
        Workload { flushers: Some([seed, !seed].map(Flusher::new)), ..Workload::new(catalog, seed) }
    }

    fn any_table(&mut self) -> TableId {
        loop {
            let table = self.random.random_range(0..self.catalog.tables.len()) as TableId;
            if !self.catalog.table(table).is_view() {
                return table;
            }
        }
    }

    fn change(&mut self) {
        let table = self.any_table();
        if self.catalog.table(table).is_stream() {
            self.change_stream(table);
            return;
        }

        let row = generate::row(&self.catalog, table, &mut self.random);
        let count = self.model.rows(table).len();

        // Favor inserts while the table is small, and deletes once it is large.
        let deletes = if count > 80 { 5 } else { 2 };
        match self.random.random_range(0..10) {
            choice if choice < deletes && count > 0 => self.delete(table),
            choice if choice < 6 && count > 0 && self.model.history(table).is_none() => {
                self.update(table, row)
            }
            _ => {
                let expected = self.model.change(table, None, Some(row.clone()));
                self.rejections += u32::from(expected.is_err());
                assert_eq!(self.store.insert(table, row.as_ref()), expected);
            }
        }
    }

    fn is_keyed(&self, table: TableId) -> bool {
        self.catalog.table(table).primary_key.is_some()
    }

    /// Picks a random existing row and returns it with its position in the model.
    fn pick(&mut self, table: TableId) -> (usize, RowBuf) {
        let position = self.random.random_range(0..self.model.rows(table).len());
        (position, self.model.rows(table)[position].clone())
    }

    fn delete(&mut self, table: TableId) {
        let (mut position, row) = self.pick(table);
        if self.is_keyed(table) {
            let expected = self.model.change(table, Some(position), None);
            let id = self.store.find(table, &self.primary(table, &row)).expect("the row is found");
            self.rejections += u32::from(expected.is_err());
            assert_eq!(self.store.delete(table, id), expected);
            return;
        }

        let other = generate::row(&self.catalog, table, &mut self.random);
        if self.model.last_equal(table, &other).is_none() {
            assert_eq!(self.store.delete_equal(table, other.as_ref()), Ok(false));
        }

        position = self.model.last_equal(table, &row).unwrap_or(position);
        let expected = self.model.change(table, Some(position), None);
        assert_eq!(self.store.delete_equal(table, row.as_ref()), expected.map(|()| true));
    }

    fn primary(&self, table: TableId, row: &RowBuf) -> Vec<u8> {
        let def = self.catalog.table(table);
        key(def, &def.primary_key.as_ref().expect("a keyed table").columns, row)
    }

    fn update(&mut self, table: TableId, mut row: RowBuf) {
        if !self.is_keyed(table) {
            return;
        }

        let (position, old) = self.pick(table);
        let id = self.store.find(table, &self.primary(table, &old)).expect("the row is found");
        let def = self.catalog.table(table).clone();
        let primary = &def.primary_key.as_ref().expect("a keyed table").columns;

        if self.random.random() && primary.iter().all(|column| is_fixed(&def, *column)) {
            // Keep the first key column unchanged, as most updates do.
            let width = def.columns[primary[0]].column_type.fixed_width().expect("a fixed column");
            let Slot::Fixed { offset } = def.layout.slots[primary[0]] else {
                panic!("expected a fixed-width column")
            };

            let first = offset as usize..offset as usize + width;
            row.fixed[first.clone()].copy_from_slice(&old.fixed[first]);
        }

        if self.random.random() {
            row.tail = old.tail;
            let expected = self.model.change(table, Some(position), Some(row.clone()));
            self.rejections += u32::from(expected.is_err());
            assert_eq!(self.store.update_fixed(table, id, &row.fixed), expected);
        } else {
            let expected = self.model.change(table, Some(position), Some(row.clone()));
            self.rejections += u32::from(expected.is_err());
            assert_eq!(self.store.update(table, id, row.as_ref()), expected);
        }
    }

    fn change_stream(&mut self, stream: TableId) {
        let model_rows = &mut self.model.tables[usize::from(stream)];
        if self.random.random_range(0..12) == 0 {
            let next = model_rows.appended.len() as u64;
            model_rows.first_offset = self.random.random_range(model_rows.first_offset..=next);
            self.store.trim_stream(stream, model_rows.first_offset);
            return;
        }

        let offset = model_rows.appended.len() as u64;
        let timestamp_us = self.random.random_range(0..1000);
        let row = generate::row(&self.catalog, stream, &mut self.random);
        let expected = self.model.append(stream, timestamp_us, row.clone());
        self.rejections += u32::from(expected.is_err());
        assert_eq!(self.store.append(stream, row.as_ref(), timestamp_us), expected.map(|()| offset));
    }

    fn transaction(&mut self) {
        let mark = self.store.mark();
        let before = self.model.clone();
        for _ in 0..self.random.random_range(1..12) {
            self.change();
        }

        if self.random.random_range(0..4) == 0 {
            self.store.rollback_to(mark);
            self.model = before;
        }
    }

    fn block(&mut self) {
        let before = (self.store.mark(), self.model.clone());
        for _ in 0..self.random.random_range(1..5) {
            self.transaction();
        }

        let mut effects = Vec::new();
        if self.random.random() {
            effects = self.store.take_effects();
        } else {
            self.store.drain_effects_into(&mut effects);
        }

        let digest = self.store.state_digest();
        self.blocks.push_back(Block { before, after: self.store.mark(), effects, digest });
    }

    fn commit(&mut self) {
        let Some(block) = self.blocks.pop_front() else { return };
        self.store.release_to(block.after);
        self.follower.apply(&block.effects).expect("the effects apply");
        assert_eq!(self.follower.state_digest(), block.digest);
    }

    /// Simulates a loss of leadership by rolling back all uncommitted blocks.
    fn lose_leadership(&mut self) {
        let Some(block) = self.blocks.pop_front() else { return };
        self.blocks.clear();
        let (mark, model) = block.before;
        self.store.rollback_to(mark);
        self.model = model;
        assert_eq!(self.store.state_digest(), self.follower.state_digest());
    }

    fn freeze(&mut self) {
        self.frozen.push((self.store.freeze(), self.model.clone(), self.store.state_digest()));
        if self.frozen.len() > 4 {
            let index = self.random.random_range(0..self.frozen.len());
            let (frozen, model, digest) = self.frozen.swap_remove(index);
            check_snapshot(&model, &frozen);

            let loaded = reload(&self.catalog, &frozen);
            assert_eq!(loaded.state_digest(), digest);

            for table in
                (0..self.catalog.tables.len() as TableId).filter(|table| frozen.has_disk_rows(*table))
            {
                assert_eq!(frozen.table_digest(table), loaded.freeze().table_digest(table));
            }

            check_store(&model, &loaded, &mut self.random);
            if self.blocks.is_empty() && self.random.random() {
                // Simulate a follower that installs a snapshot and then continues to replicate.
                self.follower = reload(&self.catalog, &self.store.freeze());
                assert_eq!(self.follower.state_digest(), self.store.state_digest());
            }
        }
    }

    /// Runs `steps` random steps and compares the stores and snapshots with the model.
    pub(crate) fn run(&mut self, steps: u32) {
        for step in 0..steps {
            self.step();
            if step % 8 == 0 {
                check_store(&self.model, &self.store, &mut self.random);
            }
        }

        while !self.blocks.is_empty() {
            self.commit();
        }

        check_store(&self.model, &self.follower, &mut self.random);
        for (frozen, model, _) in &self.frozen {
            check_snapshot(model, frozen);
        }
    }

    fn step(&mut self) {
        if let Some([leader, follower]) = &mut self.flushers {
            leader.step(&mut self.store);
            follower.moves_streams = !self.blocks.len().is_multiple_of(3);
            follower.step(&mut self.follower);
            if self.random.random_ratio(1, 40) {
                self.follower = follower.reload(&self.follower);
            }
        }

        match self.random.random_range(0..20) {
            0..10 => self.block(),
            10..18 => self.commit(),
            18 => self.freeze(),
            _ => self.lose_leadership(),
        }
    }
}

fn reload(catalog: &Arc<Catalog>, frozen: &ReadSnapshot) -> Store {
    let mut sections = Vec::new();
    let result: Result<(), ()> = frozen.write(&mut |kind, bytes| {
        sections.push((kind, bytes.to_vec()));
        Ok(())
    });

    result.expect("the sink never fails");
    Store::load(catalog.clone(), sections).expect("the snapshot loads")
}

fn work(seed: u64, steps: u32) {
    let mut work = Workload::new(generate::catalog(), seed);
    work.run(steps);
    assert!(work.rejections > 0, "the workload should include rejected writes");

    let is_used = |(table, model_rows): (usize, &crate::model::Rows)| {
        matches!(work.catalog.tables[table].kind, TableKind::View(_))
            || model_rows.rows.len() + model_rows.appended.len() > 0
    };
    assert!(work.model.tables.iter().enumerate().all(is_used), "every table should have rows");
}

#[test]
fn tiered_workload_matches_model() {
    for seed in 0..4 {
        let catalog = if seed < 2 { generate::tiered_catalog() } else { generate::constrained_catalog() };
        let mut work = Workload::tiered(catalog, seed);

        work.run(300);
        assert!((0..6).all(|table| work.store.has_disk_rows(table)));
    }
}

#[test]
fn random_workload_matches_model_1() {
    work(1, 300);
}

#[test]
fn random_workload_matches_model_2() {
    work(2, 300);
}

#[test]
fn random_workload_matches_model_3() {
    work(3, 300);
}
