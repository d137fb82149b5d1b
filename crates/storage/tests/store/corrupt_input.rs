//! Fuzz tests: truncated, mutated or random effects and snapshot sections must never cause a panic.

use crate::generate;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl,
    value::Value,
};
use tollgate_storage::{LoadError, Store, dynamic};

// Section kinds of the snapshot format.
pub(crate) const STREAM: u32 = 3;
const VIEW_ROWS: u32 = 4;
const VIEW_VALUES: u32 = 5;

/// Returns a store with a few rows in each table, and the effects that produced it.
fn filled(random: &mut SmallRng) -> (Store, Vec<u8>) {
    let catalog = generate::catalog();
    let mut store = Store::new(catalog.clone());
    for table in 0..catalog.tables.len() as TableId {
        for time_us in 0..12 {
            let row = generate::row(&catalog, table, random);
            let def = catalog.table(table);
            if def.is_stream() {
                let _ = store.append(table, row.as_ref(), time_us);
            } else if !def.is_view() {
                let _ = store.insert(table, row.as_ref());
            }
        }
    }

    for stream in ["alerts", "ticks"] {
        store.trim_stream(catalog.find(stream).expect("the table exists"), 3);
    }

    store.release_to(store.mark());
    let effects = store.take_effects();
    (store, effects)
}

/// Randomly changes, inserts, removes or duplicates bytes.
fn mutate(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    for _ in 0..random.random_range(1..4) {
        if bytes.is_empty() {
            return;
        }

        let offset = random.random_range(0..bytes.len());
        match random.random_range(0..6) {
            0 => bytes.truncate(offset),
            1 => {
                bytes.remove(offset);
            }
            2 => bytes.insert(offset, random.random()),
            3 => bytes[offset] ^= 1 << random.random_range(0..8),
            4 => bytes[offset] = [0, 1, 0x7F, 0x80, 0xFF][random.random_range(0..5)],
            _ => {
                let end = random.random_range(offset..=bytes.len().min(offset + 200));
                let duplicate = bytes[offset..end].to_vec();
                bytes.splice(offset..offset, duplicate);
            }
        }
    }
}

#[test]
fn corrupt_effects_do_not_panic() {
    let mut random = SmallRng::seed_from_u64(21);
    let (full, effects) = filled(&mut random);
    let mut whole = Store::new(full.catalog().clone());
    whole.apply(&effects).expect("the effects apply");
    assert_eq!(whole.state_digest(), full.state_digest());

    let mut failed = 0;
    let mut applied = 0;
    for _ in 0..3000 {
        let mut mutated = effects.clone();
        mutate(&mut mutated, &mut random);
        let mut store = Store::new(full.catalog().clone());
        match store.apply(&mutated) {
            Ok(()) => {
                applied += 1;
                // Accepted input must leave a store that can be read and serialized.
                store.state_digest();
                write(&store);
            }
            Err(_) => failed += 1,
        }
    }

    for _ in 0..3000 {
        let bytes: Vec<u8> = (0..random.random_range(0..60)).map(|_| random.random_range(0..12)).collect();
        let _ = Store::new(full.catalog().clone()).apply(&bytes);
    }

    assert!(failed > 1000 && applied > 100, "{failed} failed, {applied} applied");
}

pub(crate) fn write(store: &Store) -> Vec<(u32, Vec<u8>)> {
    let mut sections = Vec::new();
    let result: Result<(), ()> = store.freeze().write(&mut |kind, bytes| {
        sections.push((kind, bytes.to_vec()));
        Ok(())
    });

    result.expect("the sink never fails");
    sections
}

#[test]
fn corrupt_sections_do_not_panic() {
    let mut random = SmallRng::seed_from_u64(22);
    let (full, _) = filled(&mut random);
    let sections = write(&full);
    let catalog = full.catalog();
    let loaded = Store::load(catalog.clone(), sections.clone()).expect("the snapshot loads");
    assert_eq!(loaded.state_digest(), full.state_digest());

    let mut failed = 0;
    let mut succeeded = 0;
    for _ in 0..3000 {
        let mut mutated = sections.clone();
        let index = random.random_range(0..mutated.len());
        match random.random_range(0..8) {
            0 => {
                mutated.remove(index);
            }
            1 => mutated[index].0 = random.random_range(0..8),
            2 => {
                let duplicate = mutated[index].clone();
                mutated.insert(index, duplicate);
            }
            _ => mutate(&mut mutated[index].1, &mut random),
        }

        match Store::load(catalog.clone(), mutated) {
            Ok(store) => {
                succeeded += 1;
                store.state_digest();
                write(&store);
            }
            Err(_) => failed += 1,
        }
    }

    assert!(failed > 1000 && succeeded > 100, "{failed} failed, {succeeded} loaded");
}

#[test]
fn truncated_snapshot_is_incomplete() {
    let mut random = SmallRng::seed_from_u64(23);
    let (full, _) = filled(&mut random);
    let mut sections = write(&full);
    sections.pop();

    let result = Store::load(full.catalog().clone(), sections);
    assert!(matches!(result, Err(LoadError::Incomplete(_))));

    let none: [(u32, &[u8]); 0] = [];
    assert!(matches!(Store::load(full.catalog().clone(), none), Err(LoadError::Incomplete(_))));
}

/// Returns the sections of a table with two equal rows, and its catalog with `statement` appended.
fn equal_rows(statement: &str) -> (Vec<(u32, Vec<u8>)>, Arc<Catalog>) {
    let text = "CREATE TABLE t (n INTEGER); CREATE VIEW v AS SELECT n, MAX(n) FROM t GROUP BY n;";
    let mut store = Store::new(Arc::new(ddl::parse(text).unwrap()));
    for _ in 0..2 {
        dynamic::insert(&mut store, 0, &[Value::Integer(1)], 0).unwrap();
    }

    (write(&store), Arc::new(ddl::parse(&format!("{text}{statement}")).unwrap()))
}

#[test]
fn load_rejects_duplicate_unique_key() {
    let (sections, catalog) = equal_rows("CREATE INDEX i ON t (n)");
    assert_eq!(Store::load(catalog, sections).unwrap().count(0), 2);

    let (sections, catalog) = equal_rows("CREATE UNIQUE INDEX i ON t (n)");
    let expected = LoadError::Incomplete("duplicate unique key in table 0".into());
    assert_eq!(Store::load(catalog, sections).err(), Some(expected));
}

#[test]
fn load_rejects_data_for_a_view_that_is_rebuilt() {
    for kind in [VIEW_ROWS, VIEW_VALUES] {
        let (mut sections, catalog) = equal_rows("");
        let section = sections.len() - 1;
        sections.insert(section, (kind, TableId::to_le_bytes(1).to_vec()));

        let reason = "unexpected data for view 1, which is rebuilt from its source".into();
        assert_eq!(Store::load(catalog, sections).err(), Some(LoadError::Section { section, kind, reason }));
    }
}
