//! Tests for schema changes that are prepared during concurrent writes. The result must match an unprepared
//! change and replicate to a follower, and rollback must restore the previous state.

use crate::flusher::Flusher;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::sync::Arc;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl, record,
    row::RowBuf,
    value::Value,
};
use tollgate_storage::{CatalogChangeError, Preparation, RowCounts, Store, UniqueKey, WriteError, dynamic};

const NOW_US: i64 = 1_700_000_000_000_000;

const DDL: &str = "
    CREATE TABLE keyed (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, n BIGINT, s VARCHAR(99), PRIMARY KEY (k));
    CREATE UNIQUE INDEX keyed_n ON keyed (k, n);
    CREATE TABLE heap (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, n BIGINT, s VARCHAR(99));
    PARTITION TABLE heap ON COLUMN k;
    CREATE TABLE history (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, n BIGINT, s VARCHAR(99), at2 TIMESTAMP);
    PARTITION TABLE history ON COLUMN k;
    CREATE INDEX clustering ON history (k, at);
    CREATE INDEX history_n ON history (n);
    CREATE VIEW sums AS SELECT n, COUNT(*), SUM(k), MIN(s), MAX(at) FROM keyed GROUP BY n;
    CREATE VIEW per_s AS SELECT s, COUNT(*), SUM(n) FROM history GROUP BY s;
";

const CHANGES: [&str; 16] = [
    "ALTER TABLE heap ADD COLUMN c VARCHAR(9) DEFAULT 'c'",
    "DROP VIEW sums; ALTER TABLE keyed ADD COLUMN c BIGINT; CREATE VIEW v AS SELECT s, MAX(n) FROM keyed \
     GROUP BY s",
    "ALTER TABLE keyed ADD COLUMN c SMALLINT DEFAULT 4 NOT NULL",
    "ALTER TABLE keyed ADD COLUMN c VARCHAR(9) DEFAULT 'c' BEFORE n; ALTER TABLE heap DROP COLUMN s",
    "ALTER TABLE keyed ADD COLUMN c TIMESTAMP DEFAULT NOW; CREATE INDEX s ON history (s)",
    "CREATE INDEX keyed_s ON keyed (s, at)",
    "CREATE UNIQUE INDEX other ON keyed (k, at)",
    "CREATE VIEW v AS SELECT s, COUNT(*), SUM(n), MAX(n) FROM keyed GROUP BY s",
    "CREATE VIEW v AS SELECT at, COUNT(*), MIN(s) FROM history GROUP BY at",
    "ALTER TABLE history ADD COLUMN c BIGINT; CREATE VIEW v AS SELECT k, SUM(n) FROM history GROUP BY k",
    "ALTER TABLE history DROP COLUMN n CASCADE",
    "ALTER TABLE history ALTER COLUMN k BIGINT NOT NULL; CREATE INDEX at ON history (at)",
    "CREATE INDEX heap_clustering ON heap (k, at)",
    "DROP INDEX clustering",
    "DROP INDEX clustering; CREATE INDEX at2 ON history (k, at2)",
    "ALTER TABLE heap ADD COLUMN c FLOAT; ALTER TABLE history ADD COLUMN d VARCHAR(5)",
];

struct Run {
    random: SmallRng,
    store: Store,
    follower: Store,
    /// The disk of the store, if its tables are tiered.
    flusher: Option<Flusher>,
}

fn copy(store: &Store) -> Store {
    let mut sections: Vec<(u32, Vec<u8>)> = Vec::new();
    let written = store.freeze().write::<()>(&mut |kind, bytes| {
        sections.push((kind, bytes.to_vec()));
        Ok(())
    });

    written.expect("the sink never fails");
    Store::load(store.catalog().clone(), sections).expect("the snapshot loads")
}

fn changed(catalog: &Catalog, statement: &str) -> Arc<Catalog> {
    let mut after = catalog.clone();
    ddl::change(&mut after, statement).unwrap_or_else(|error| panic!("{statement}: {error}"));
    Arc::new(after)
}

impl Run {
    fn new(seed: u64) -> Run {
        let catalog = Arc::new(ddl::parse(DDL).expect("valid DDL"));
        let store = Store::new(catalog.clone());
        let follower = Store::new(catalog);
        Run { random: SmallRng::seed_from_u64(seed), store, follower, flusher: None }
    }

    /// Generates a random row. There are few keys and timestamps, so collisions are common.
    fn row(&mut self, table: TableId) -> RowBuf {
        let catalog = self.store.catalog().clone();
        let definition = catalog.table(table);
        let keys = if definition.name == "KEYED" { 90 } else { 4 };
        let values = definition.columns.iter().map(|column| match column.name.to_lowercase().as_str() {
            "k" => Value::BigInt(self.random.random_range(0..keys)),
            "at" | "at2" => Value::Timestamp(self.random.random_range(0..3)),
            "n" | "c" if column.column_type.is_integer() => Value::BigInt(self.random.random_range(0..9)),
            "s" => {
                let length = *[0, 1, 5, 40, 41].choose(&mut self.random).expect("the list is not empty");
                Value::Varchar(["a", "b"][self.random.random_range(0..2)].repeat(length))
            }
            _ => record::default_value(column, NOW_US),
        });

        let values: Vec<Value> = values.collect();
        let converted = values.iter().zip(&definition.columns).map(|(value, column)| {
            tollgate_schema::value::convert(value, column.column_type).expect("the value converts")
        });
        let mut row = RowBuf::default();
        let values: Vec<Value> = converted.collect();

        record::encode_row(definition, &values, NOW_US, &mut row.fixed, &mut row.tail).expect("a row");
        row
    }

    fn write(&mut self) {
        if let Some(flusher) = &mut self.flusher
            && self.random.random_ratio(1, 4)
        {
            flusher.step(&mut self.store);
        }

        let name =
            *["keyed", "heap", "history", "history"].choose(&mut self.random).expect("the list is not empty");
        let table = self.store.catalog().find(name).expect("the table exists");
        let row = self.row(table);
        let rows: Vec<RowBuf> = self.store.scan(table).map(|row| row.row().to_buf()).collect();
        let other = rows.choose(&mut self.random);

        match (self.random.random_range(0..10), other) {
            (0..4, Some(other)) => {
                assert!(
                    dynamic::delete_row(&mut self.store, table, other.as_ref()).expect("the delete succeeds")
                );

                // Often reinsert the row, which reuses its slot or moves it after rows with the same
                // timestamp.
                if self.random.random() {
                    self.store.insert(table, other.as_ref()).expect("the row was just deleted");
                }
            }
            (4..7, Some(other)) if name == "keyed" => {
                let key = [record::column_value(self.store.catalog().table(table), other.as_ref(), 0)];
                let values = record::decode_row(self.store.catalog().table(table), row.as_ref());
                let _ = dynamic::update(&mut self.store, table, &key, &values, NOW_US);
            }
            _ => {
                let _ = self.store.insert(table, row.as_ref());
            }
        }
    }

    /// Performs random writes and rolls some of them back.
    fn work(&mut self, writes: usize) {
        for _ in 0..writes {
            let mark = self.store.mark();
            self.write();
            if self.random.random_range(0..5) == 0 {
                for _ in 0..3 {
                    self.write();
                }
                self.store.rollback_to(mark);
            }
        }

        if self.random.random() {
            self.commit();
        }
    }

    fn commit(&mut self) {
        self.follower.apply(&self.store.take_effects()).expect("the effects apply");
        self.store.release_to(self.store.mark());
        assert_eq!(self.follower.state_digest(), self.store.state_digest());
    }

    /// Switches the preparation to write tracking and copies some of the tracked rows.
    fn start_tracking(&mut self, preparation: &mut Preparation) {
        preparation.catch_up(self.store.freeze(), &mut || ()).expect("all rows convert");
        self.work(20);
        preparation.start_tracking(&mut self.store);
        for _ in 0..self.random.random_range(0..3) {
            self.work(20);
            preparation.catch_up(self.store.freeze(), &mut || ()).expect("all rows convert");
        }

        self.copy_written(preparation);
    }

    fn copy_written(&mut self, preparation: &mut Preparation) {
        for _ in 0..self.random.random_range(0..9) {
            self.work(10);
            let counts = RowCounts { written: 7, unlisted: self.random.random_range(0..2) };
            preparation.copy_written(&mut self.store, counts).expect("all rows convert");
        }
        self.work(5);
    }

    fn copy_snapshots(&mut self, preparation: &mut Preparation) {
        for _ in 0..self.random.random_range(0..5) {
            preparation.catch_up(self.store.freeze(), &mut || ()).expect("all rows convert");
            let writes = *[0, 1, 10, 100].choose(&mut self.random).expect("the list is not empty");
            self.work(writes);
        }

        if self.random.random() {
            self.start_tracking(preparation);
        }
    }

    fn change(&mut self, statement: &str) {
        let before = self.store.catalog().clone();
        let after = changed(&before, statement);
        let preparation = Preparation::new(&before, &after, NOW_US, None);
        let Some(mut preparation) = preparation else {
            assert_eq!(statement, "DROP INDEX clustering", "only this change needs no preparation");
            return;
        };

        if preparation.needs_snapshots() {
            self.copy_snapshots(&mut preparation);
        } else {
            assert!(preparation.start_tracking(&mut self.store));
            self.copy_written(&mut preparation);
        }

        let mut expected = copy(&self.store);
        expected.change_catalog(&after, NOW_US).expect("all rows convert");
        let digest = self.store.state_digest();
        let mark = self.store.mark();

        self.store.change_catalog_prepared(&after, NOW_US, &mut preparation).expect("all rows convert");
        assert_eq!(self.store.state_digest(), expected.state_digest(), "{statement}");
        assert_eq!(self.store.catalog(), &after);

        let is_undone = self.random.random();
        if is_undone {
            for _ in 0..30 {
                self.write();
            }

            self.store.rollback_to(mark);
            assert_eq!(self.store.state_digest(), digest, "state differs after rolling back {statement}");

            // A preparation that was already used is ignored.
            self.store.change_catalog_prepared(&after, NOW_US, &mut preparation).expect("all rows convert");
            assert_eq!(self.store.state_digest(), expected.state_digest(), "{statement}");
        }

        self.work(50);
        self.commit();
        let replaced = self.store.take_replaced();
        assert!(replaced.is_some() || is_undone || statement.starts_with("CREATE VIEW"), "{statement}");
        assert!(self.store.take_replaced().is_none());

        // Views and indexes must match freshly built ones.
        assert_eq!(copy(&self.store).state_digest(), self.store.state_digest());
        self.check_indexes();
    }

    /// Checks that every index returns the same rows as a freshly built one.
    fn check_indexes(&self) {
        use std::ops::Bound::Unbounded;

        let catalog = self.store.catalog();
        let fresh = copy(&self.store);
        for (id, table) in (0..).zip(&catalog.tables).filter(|(_, table)| !table.is_view()) {
            for index in 0..table.indexes.len() + table.uniques.len() {
                let rows = |store: &Store| {
                    let rows = store.index_range(id, index, Unbounded, Unbounded).map(|row| row.to_buf());
                    let mut rows: Vec<_> = rows.map(|row| (row.fixed, row.tail)).collect();
                    rows.sort();
                    rows
                };
                assert_eq!(rows(&self.store), rows(&fresh), "index {index} of {}", table.name);
            }
        }
    }
}

#[test]
fn prepared_change_matches_direct_change() {
    for seed in 0..12 {
        for statement in CHANGES {
            let mut run = Run::new(seed);
            run.work(300);
            run.change(statement);
        }
    }
}

#[test]
fn prepared_change_of_tiered_tables_matches_direct_change() {
    for (seed, statement) in (0..64).zip(CHANGES.iter().cycle()) {
        let mut run = Run::new(seed);
        let mut flusher = Flusher::new(seed);
        run.work(150);
        flusher.spill(&mut run.store);
        run.flusher = Some(flusher);
        run.work(30);
        run.change(statement);
    }
}

/// Returns a store with two rows, the catalog after `statement`, and a preparation for it.
fn small(statement: &str) -> (Store, Arc<Catalog>, Preparation) {
    let ddl = "CREATE TABLE t (k INTEGER NOT NULL, n BIGINT, PRIMARY KEY (k))";
    let mut store = Store::new(Arc::new(ddl::parse(ddl).expect("valid DDL")));
    for key in [1, 2] {
        insert(&mut store, key, key.into());
    }

    let after = changed(store.catalog(), statement);
    let preparation =
        Preparation::new(store.catalog(), &after, NOW_US, None).expect("the change needs preparation");
    (store, after, preparation)
}

fn insert(store: &mut Store, key: i32, number: i64) {
    dynamic::insert(store, 0, &[Value::Integer(key), Value::BigInt(number)], NOW_US).expect("a new row");
}

#[test]
fn incompatible_row_fails_catch_up_or_transaction() {
    let value = CatalogChangeError::Value { table: 0, column: 1 };
    let duplicate = WriteError::Duplicate { table: 0, key: UniqueKey::Index(0) };
    let cases = [
        ("ALTER TABLE t ALTER COLUMN n SMALLINT", 1 << 40, value),
        ("CREATE UNIQUE INDEX u ON t (n)", 2, duplicate.into()),
        ("CREATE VIEW v AS SELECT SUM(n) FROM t", i64::MAX, WriteError::SumOverflow { view: 1 }.into()),
    ];

    for (statement, number, error) in cases {
        for snapshots_before in 0..2 {
            for snapshots_after in 0..2 {
                let (mut store, after, mut preparation) = small(statement);
                for _ in 0..snapshots_before {
                    assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Ok(2));
                }

                insert(&mut store, 3, number);
                for _ in 0..snapshots_after {
                    assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Err(error));
                }

                let digest = store.state_digest();
                let effects = store.effect_bytes();
                assert_eq!(store.change_catalog_prepared(&after, NOW_US, &mut preparation), Err(error));
                assert_eq!((store.state_digest(), store.effect_bytes()), (digest, effects));
                assert_ne!(store.catalog(), &after);
            }
        }
    }
}

#[test]
fn incompatible_tracked_row_fails_copy_and_transaction() {
    let (mut store, after, mut preparation) = small("ALTER TABLE t ALTER COLUMN n SMALLINT");
    preparation.catch_up(store.freeze(), &mut || ()).expect("all rows convert");
    assert!(preparation.start_tracking(&mut store));
    preparation.catch_up(store.freeze(), &mut || ()).expect("all rows convert");

    insert(&mut store, 3, 1 << 40);
    let state = (store.state_digest(), store.mark());
    let error = CatalogChangeError::Value { table: 0, column: 1 };

    assert_eq!(preparation.copy_written(&mut store, RowCounts::ALL), Err(error));
    assert_eq!(store.change_catalog_prepared(&after, NOW_US, &mut preparation), Err(error));
    assert_eq!((store.state_digest(), store.mark()), state);
}

#[test]
fn preparation_ignores_a_catalog_change_that_is_rolled_back() {
    let (mut store, after, mut preparation) = small("ALTER TABLE t ADD COLUMN c BIGINT DEFAULT 7");
    let mark = store.mark();
    let other = changed(store.catalog(), "ALTER TABLE t DROP COLUMN n");
    store.change_catalog(&other, NOW_US).expect("all rows convert");

    assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Ok(0));
    assert!(!preparation.start_tracking(&mut store));

    store.rollback_to(mark);
    let mut expected = copy(&store);
    expected.change_catalog(&after, NOW_US).expect("all rows convert");
    store.change_catalog_prepared(&after, NOW_US, &mut preparation).expect("all rows convert");
    assert_eq!(store.state_digest(), expected.state_digest());
}

#[test]
fn update_during_preparation_moves_the_index_entry() {
    use std::ops::Bound::Unbounded;

    let (mut store, after, mut preparation) =
        small("ALTER TABLE t ADD COLUMN c BIGINT; CREATE INDEX by_n ON t (n)");
    preparation.catch_up(store.freeze(), &mut || ()).expect("all rows convert");

    let values = [Value::Integer(1), Value::BigInt(3)];
    assert_eq!(dynamic::update(&mut store, 0, &values[..1], &values, NOW_US), Ok(true));
    store.change_catalog_prepared(&after, NOW_US, &mut preparation).expect("all rows convert");

    let rows = store.index_range(0, 0, Unbounded, Unbounded);
    let keys = Vec::from_iter(rows.map(|row| record::column_value(after.table(0), row, 0)));
    assert_eq!(keys, [2, 1].map(Value::Integer));
}

/// Two rows swap unique values, and a sum would overflow if only one of two updates were applied.
#[test]
fn transient_conflicts_and_overflows_are_ignored() {
    let (mut store, after, mut preparation) =
        small("CREATE UNIQUE INDEX u ON t (n); CREATE VIEW v AS SELECT SUM(n) FROM t");
    preparation.catch_up(store.freeze(), &mut || ()).expect("all rows convert");

    let update = |store: &mut Store, key: i32, number: i64| {
        let values = [Value::Integer(key), Value::BigInt(number)];
        assert!(
            dynamic::update(store, 0, &[Value::Integer(key)], &values, NOW_US).expect("the update succeeds")
        );
    };

    update(&mut store, 1, 2);
    update(&mut store, 2, 1);
    assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Ok(2));

    update(&mut store, 1, i64::MAX);
    update(&mut store, 2, -5);
    assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Ok(2));

    update(&mut store, 1, -7);
    update(&mut store, 2, i64::MAX);
    store.change_catalog_prepared(&after, NOW_US, &mut preparation).expect("all rows convert");

    let view = store.catalog().find("v").expect("the table exists");
    let sum =
        record::decode_row(store.catalog().table(view), store.scan(view).next().expect("one row").row());
    assert_eq!(sum, [Value::BigInt(i64::MAX - 7)]);
}

/// A row takes over the key of another row whose update has not been copied yet.
#[test]
fn conflicting_row_is_retried() {
    let (mut store, after, mut preparation) = small("ALTER TABLE t ADD COLUMN c BIGINT DEFAULT 7 NOT NULL");
    preparation.catch_up(store.freeze(), &mut || ()).expect("all rows convert");
    assert!(preparation.start_tracking(&mut store), "all tables should support tracking");

    preparation.catch_up(store.freeze(), &mut || ()).expect("all rows convert");
    let update = |store: &mut Store, key: i32, new_key: i32| {
        let values = [Value::Integer(new_key), Value::BigInt(0)];
        assert!(
            dynamic::update(store, 0, &[Value::Integer(key)], &values, NOW_US).expect("the update succeeds")
        );
    };

    update(&mut store, 1, 1);
    update(&mut store, 2, 3);
    update(&mut store, 1, 2);

    let rows = |written| RowCounts { written, unlisted: 0 };
    assert_eq!(preparation.copy_written(&mut store, rows(1)), Ok(rows(2)), "the conflicting row is requeued");
    assert_eq!(preparation.copy_written(&mut store, rows(1)), Ok(rows(1)));

    let mut expected = copy(&store);
    expected.change_catalog(&after, NOW_US).expect("all rows convert");
    store.change_catalog_prepared(&after, NOW_US, &mut preparation).expect("all rows convert");
    assert_eq!(store.state_digest(), expected.state_digest());
}

/// Rows too wide for a page are stored out of line and updated in place.
#[test]
fn detects_changes_to_out_of_line_rows() {
    let columns: String = (0..300).map(|number| format!(", c{number} DECIMAL")).collect();
    let ddl = format!("CREATE TABLE t (k INTEGER NOT NULL{columns}, PRIMARY KEY (k))");
    let mut store = Store::new(Arc::new(ddl::parse(&ddl).expect("valid DDL")));
    let row = |key: i32, number: i64| {
        let definition = ddl::parse(&ddl).expect("valid DDL").table(0).clone();
        let number =
            tollgate_schema::value::convert(&Value::BigInt(number), definition.columns[1].column_type);
        let mut values = vec![number.expect("the value converts"); 301];
        values[0] = Value::Integer(key);

        let mut row = RowBuf::default();
        record::encode_row(&definition, &values, 0, &mut row.fixed, &mut row.tail).expect("a row");
        row
    };

    for key in 0..9 {
        store.insert(0, row(key, 1).as_ref()).expect("a new row");
    }

    let after = changed(store.catalog(), "ALTER TABLE t ADD COLUMN s VARCHAR(9) DEFAULT 's'");
    let mut preparation =
        Preparation::new(store.catalog(), &after, 0, None).expect("the change needs preparation");
    assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Ok(9));

    for number in 2..4 {
        let id = store.find_int(0, 5).expect("the row exists");
        store.update_fixed(0, id, &row(5, number).fixed).expect("the update succeeds");
        assert_eq!(preparation.catch_up(store.freeze(), &mut || ()), Ok(1));
    }

    let mut expected = copy(&store);
    expected.change_catalog(&after, 0).expect("all rows convert");
    store.change_catalog_prepared(&after, 0, &mut preparation).expect("all rows convert");
    assert_eq!(store.state_digest(), expected.state_digest());
}

/// Row IDs are reused, so keys move between copied and uncopied pages.
#[test]
fn adds_column_without_snapshot_during_writes() {
    let before = Arc::new(
        ddl::parse("CREATE TABLE t (k INTEGER NOT NULL, s VARCHAR(9), h INTEGER HIDDEN, PRIMARY KEY (k))")
            .unwrap(),
    );
    let after = changed(&before, "ALTER TABLE t ADD COLUMN c BIGINT DEFAULT 3");

    for steps in 0..30 {
        let mut store = Store::new(before.clone());
        let mut random = SmallRng::seed_from_u64(steps);
        let mut write = |store: &mut Store| {
            let row = [
                Value::Integer(random.random_range(0..4_000)),
                Value::from(random.random::<u8>().to_string()),
            ];

            if random.random_range(0..3) == 0 {
                dynamic::delete(store, 0, &row[..1]).unwrap();
            } else {
                dynamic::upsert(store, 0, &row, &[], NOW_US).unwrap();
            }
        };

        for _ in 0..4_000 {
            write(&mut store);
        }

        let mut preparation = Preparation::new(&before, &after, NOW_US, None).unwrap();
        assert!(!preparation.needs_snapshots() && preparation.start_tracking(&mut store));

        let only_written = RowCounts { unlisted: 0, ..RowCounts::ALL };
        assert!(preparation.copy_written(&mut store, only_written).unwrap().unlisted > 1_000);

        for step in 0..steps {
            let count = [20, 400][step as usize % 2];
            let left = preparation.copy_written(&mut store, RowCounts { written: count, unlisted: count });
            let left = left.map(|left| left.written + left.unlisted).unwrap();
            assert!((step > 0 || left > 1_000) && (step != 27 || left == 0), "{left} after step {step}");

            for _ in 0..150 {
                write(&mut store);
            }
        }

        let mut expected = copy(&store);
        expected.change_catalog(&after, NOW_US).unwrap();
        store.change_catalog_prepared(&after, NOW_US, &mut preparation).unwrap();
        assert_eq!(store.state_digest(), expected.state_digest(), "after {steps} steps");
    }
}
