//! Tests that the store validates every write and the rows on disk, but not replayed effects.

use crate::flusher::Flusher;
use std::sync::Arc;
use tollgate_schema::{catalog::Catalog, ddl, row::RowRef};
use tollgate_storage::{CheckFailure, RowValidator, Store, WriteError};

const VIOLATION: WriteError = WriteError::Check { table: 0, check: 0, failure: CheckFailure::Violation };

#[derive(Debug)]
struct NotZero;

impl RowValidator for NotZero {
    fn validate(&self, row: RowRef<'_>) -> Result<(), WriteError> {
        if row.fixed[1] == 0 { Err(VIOLATION) } else { Ok(()) }
    }
}

fn catalog(check: &str) -> Arc<Catalog> {
    let text = format!(
        "CREATE TABLE t (k TINYINT PRIMARY KEY, n TINYINT {check}); CREATE STREAM s (k TINYINT, n TINYINT {check})"
    );
    ddl::parse(&text).unwrap().into()
}

fn store(check: &str) -> Store {
    let mut store = Store::new(catalog(check));
    store.enforce_constraints(|_, _| Arc::new(NotZero));
    store
}

fn row(fixed: &[u8]) -> RowRef<'_> {
    RowRef { fixed, tail: &[] }
}

#[test]
fn every_write_is_validated() {
    let mut store = store("CHECK (n <> 0)");
    store.insert(0, row(&[1, 1])).unwrap();
    let id = store.find(0, &[0x81]).unwrap();
    assert_eq!(store.insert(0, row(&[2, 0])), Err(VIOLATION));
    assert_eq!(store.update(0, id, row(&[1, 0])), Err(VIOLATION));
    assert_eq!(store.update_fixed(0, id, &[1, 0]), Err(VIOLATION));
    assert_eq!(store.append(1, row(&[1, 0]), 0), Err(VIOLATION));
    assert_eq!((store.count(0), store.row(0, id)), (1, row(&[1, 1])));
}

#[test]
fn new_constraint_covers_rows_on_disk_but_not_replay() {
    let mut leader = store("");
    let mut follower = store("CHECK (n <> 0)");
    leader.insert(0, row(&[1, 0])).unwrap();
    follower.apply(&leader.take_effects()).unwrap();
    assert_eq!(follower.count(0), 1);

    Flusher::new(0).spill(&mut leader);
    assert!(leader.has_disk_rows(0));
    assert_eq!(leader.change_catalog(&catalog("CHECK (n <> 0)"), 0), Err(VIOLATION.into()));
}
