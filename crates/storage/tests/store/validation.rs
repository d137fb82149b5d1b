//! Tests that the store validates every write and the rows on disk, but not replayed effects.

use crate::flusher::Flusher;
use std::{cell::Cell, rc::Rc, sync::Arc};
use tollgate_schema::{catalog::Catalog, ddl, row::RowRef};
use tollgate_storage::{
    CatalogChangeError, CheckFailure, Preparation, RowValidator, Store, WriteError, meter,
};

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

#[test]
fn prepared_constraint_covers_later_writes_without_reading_flushed_rows() {
    const NULL: u8 = 0x80;
    let is_null = CatalogChangeError::Value { table: 0, column: 1 };

    for (statement, value, expected) in [
        ("ADD CHECK (n <> 0)", 2, Ok(())),
        ("ADD CHECK (n <> 0)", 0, Err(VIOLATION.into())),
        ("ALTER COLUMN n SET NOT NULL", 2, Ok(())),
        ("ALTER COLUMN n SET NOT NULL", NULL, Err(is_null)),
    ] {
        for write in ["before", "insert", "update"] {
            let mut store = store("");
            let mut flusher = Flusher::new(0);
            store.insert(0, row(&[9, if write == "before" { value } else { 1 }])).unwrap();
            flusher.evict(&mut store);
            store.insert(0, row(&[1, 1])).unwrap();

            let after = changed(&store, &format!("ALTER TABLE t {statement}"));
            let mut preparation =
                Preparation::new(store.catalog(), &after, 0, Some(|_, _| Arc::new(NotZero))).unwrap();
            preparation.validate_writes(&mut store);
            let scanned = preparation.catch_up(store.freeze(), &mut || ());

            match write {
                "insert" => store.insert(0, row(&[2, value])).unwrap(),
                "update" => store.update_fixed(0, store.find(0, &[0x81]).unwrap(), &[1, value]).unwrap(),
                _ => assert_eq!(scanned.map(drop), expected),
            }
            flusher.evict(&mut store);

            let commit = || store.change_catalog_prepared(&after, 0, &mut preparation);
            assert_eq!(scanned.and_then(|_| flusher.without_reads(commit)), expected, "{statement}, {write}");
            assert!(store.has_disk_rows(0));
        }
    }
}

#[test]
fn every_migration_charges_its_rows_to_the_meter() {
    const ROWS: u16 = 1_000;

    for statement in [
        "ALTER TABLE t ADD CHECK (k >= 0)",
        "ALTER TABLE t ALTER COLUMN n SET NOT NULL",
        "ALTER TABLE t ALTER COLUMN n BIGINT",
        "CREATE UNIQUE INDEX i ON t (n, k)",
        "CREATE UNIQUE INDEX i ON t ((k + n))",
        "CREATE VIEW v AS SELECT n, COUNT(*) FROM t GROUP BY n",
    ] {
        let mut store =
            Store::new(ddl::parse("CREATE TABLE t (k SMALLINT PRIMARY KEY, n TINYINT)").unwrap().into());
        for [low, high] in (0..ROWS).map(u16::to_le_bytes) {
            store.insert(0, row(&[low, high, 1])).unwrap();
        }

        let steps = Rc::new(Cell::new(0));
        let total = steps.clone();
        let _meter = meter::install(Some(Rc::new(move |steps| total.set(total.get() + steps))));
        store.change_catalog(&changed(&store, statement), 0).unwrap();
        assert!(steps.get() > usize::from(ROWS / 2) * meter::STEPS_PER_ROW, "{statement}");
    }
}

#[test]
fn check_evaluation_errors_name_the_constraint_and_the_problem() {
    let catalog = ddl::parse("CREATE TABLE t (n TINYINT, CONSTRAINT ratio CHECK (1 / n > 0))").unwrap();

    for (failure, problem) in [
        (CheckFailure::DivisionByZero, "division by zero"),
        (CheckFailure::Value, "a value is invalid or out of range"),
        (CheckFailure::Limit, "it needs too much time or memory"),
    ] {
        let message = WriteError::Check { table: 0, check: 0, failure }.message(&catalog);
        assert_eq!(message, format!("cannot evaluate check constraint \"ratio\" for a row of T: {problem}"));
    }
}

#[test]
fn write_errors_name_the_table_and_the_remedy() {
    let catalog = catalog("");

    assert_eq!(
        WriteError::NotAUuid { table: 0, column: 1 }.message(&catalog),
        "T.N requires a lowercase UUID with hyphens"
    );
    assert_eq!(
        WriteError::Full { table: 1 }.message(&catalog),
        "S has run out of row addresses in this partition: delete rows, or use more partitions"
    );
}

fn changed(store: &Store, statement: &str) -> Arc<Catalog> {
    let mut catalog = (**store.catalog()).clone();
    ddl::change(&mut catalog, statement).unwrap();
    catalog.into()
}
