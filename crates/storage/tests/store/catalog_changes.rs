//! Interleaves random schema changes and writes, and compares the store with a model that keys values by
//! column name.
//!
//! A replica that applies the effects and a store loaded from a snapshot must both match, and rollback must
//! restore the previous state. Some of the schema changes are prepared in advance.

use crate::flusher::Flusher;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::{collections::BTreeMap, ops::Bound::Unbounded, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    ddl, record,
    row::{ROW_BYTES_MAX, RowBuf},
    value::{Value, convert},
};
use tollgate_storage::{CatalogChangeError, Preparation, Store, WriteError, dynamic, typed};

/// The timestamp of every transaction.
const NOW_US: i64 = 1_700_000_000_000_000;

type Row = BTreeMap<String, Value>;

#[derive(Clone)]
struct Model {
    catalog: Arc<Catalog>,
    /// Rows by table name.
    rows: BTreeMap<String, Vec<Row>>,
}

struct Run {
    random: SmallRng,
    model: Model,
    store: Store,
    replica: Store,
    last_name: u32,
    /// The disks of the store and the replica, if their tables are tiered.
    flushers: Option<[Flusher; 2]>,
}

const TYPES: [&str; 10] = [
    "TINYINT",
    "SMALLINT DEFAULT 7 NOT NULL",
    "INTEGER",
    "BIGINT DEFAULT -5",
    "FLOAT",
    "DECIMAL DEFAULT 1.5",
    "TIMESTAMP DEFAULT NOW",
    "VARCHAR(3)",
    "VARCHAR(9 BYTES) DEFAULT 'neun' NOT NULL",
    "VARBINARY(4)",
];

/// Target types for `ALTER COLUMN`. Not all existing values can be converted to them.
const OTHER_TYPES: [&str; 6] =
    ["BIGINT", "VARCHAR(40)", "SMALLINT", "DECIMAL", "INTEGER NOT NULL", "TIMESTAMP"];

impl Run {
    fn new(seed: u64) -> Run {
        let catalog = Arc::new(Catalog::default());
        let model = Model { catalog: catalog.clone(), rows: BTreeMap::new() };
        let store = Store::new(catalog.clone());
        let replica = Store::new(catalog);
        Run { random: SmallRng::seed_from_u64(seed), model, store, replica, last_name: 0, flushers: None }
    }

    fn name(&mut self, prefix: &str) -> String {
        self.last_name += 1;
        format!("{prefix}{}", self.last_name)
    }

    fn random_table(&mut self) -> Option<TableDef> {
        let tables: Vec<&TableDef> = self
            .model
            .catalog
            .tables
            .iter()
            .filter(|table| self.model.rows.contains_key(&table.name))
            .collect();

        tables.choose(&mut self.random).map(|table| (*table).clone())
    }

    fn statement(&mut self) -> String {
        let new_type = TYPES.choose(&mut self.random).expect("the list is not empty");
        let Some(table) = self.random_table() else { return self.create_table() };
        let column = table.columns.choose(&mut self.random).expect("a table has columns").name.clone();
        let table = table.name;

        match self.random.random_range(0..14) {
            0 | 1 => self.create_table(),
            2 => format!("DROP TABLE {table} CASCADE"),
            3..=6 => format!("ALTER TABLE {table} ADD COLUMN {} {new_type}", self.name("c")),
            7 => format!("ALTER TABLE {table} ADD COLUMN {} {new_type} BEFORE {column}", self.name("c")),
            8 | 9 => format!("ALTER TABLE {table} DROP COLUMN {column} CASCADE"),
            10 => {
                let other = OTHER_TYPES.choose(&mut self.random).expect("the list is not empty");
                format!("ALTER TABLE {table} ALTER COLUMN {column} {other}")
            }
            11 => format!("CREATE INDEX {} ON {table} ({column})", self.name("i")),
            12 => format!("CREATE UNIQUE INDEX {} ON {table} (k, {column})", self.name("i")),
            _ => {
                let view = self.name("v");
                format!("CREATE VIEW {view} AS SELECT {column}, COUNT(*) FROM {table} GROUP BY {column}")
            }
        }
    }

    /// Returns the DDL for a new keyed table, heap or history table.
    fn create_table(&mut self) -> String {
        let name = self.name("t");
        let columns =
            "k INTEGER NOT NULL, at TIMESTAMP NOT NULL, n BIGINT, s VARCHAR(9), h INTEGER DEFAULT 3 HIDDEN";
        match self.random.random_range(0..3) {
            0 => format!("CREATE TABLE {name} ({columns}, PRIMARY KEY (k))"),
            1 => format!("CREATE TABLE {name} ({columns})"),
            _ => format!(
                "CREATE TABLE {name} ({columns}); PARTITION TABLE {name} ON COLUMN k;
                 CREATE INDEX {name}_clustering ON {name} (k, at)"
            ),
        }
    }

    /// Attempts a random schema change.
    fn change_schema(&mut self) {
        let statement = self.statement();
        let mut catalog = (*self.model.catalog).clone();
        if ddl::change(&mut catalog, &statement).is_err() {
            return;
        }

        let catalog = Arc::new(catalog);
        let mut preparation = self.prepare(&catalog);

        let before = self.store.state_digest();
        let mark = self.store.mark();
        let expected = self.model.migrate(&catalog);

        let changed = match &mut preparation {
            Some(preparation) => self.store.change_catalog_prepared(&catalog, NOW_US, preparation),
            None => self.store.change_catalog(&catalog, NOW_US),
        };

        if let Err(error) = changed {
            assert!(!error.message(&catalog).is_empty());
            assert_eq!(self.store.state_digest(), before, "a rejected change must not modify the store");
            return;
        }

        let Some(expected) = expected else {
            panic!("{statement}: accepted by the store but rejected by the model")
        };

        if self.random.random_range(0..4) == 0 {
            // Write some rows under the new catalog, then roll everything back.
            let previous_model = std::mem::replace(&mut self.model, expected);
            for _ in 0..3 {
                self.write();
            }

            self.store.rollback_to(mark);
            self.model = previous_model;
            assert_eq!(self.store.state_digest(), before, "state differs after rolling back {statement}");
            assert_eq!(**self.store.catalog(), *self.model.catalog);
            return;
        }

        self.model = expected;
    }

    /// Prepares the change while writing rows, and returns the preparation half of the time. Returns `None`
    /// if a snapshot contains an incompatible row.
    fn prepare(&mut self, after: &Arc<Catalog>) -> Option<Preparation> {
        let mut preparation = Preparation::new(self.store.catalog(), after, NOW_US, None)?;
        preparation.validate_writes(&mut self.store);
        for _ in 0..self.random.random_range(0..4) {
            if let Err(error) = preparation.catch_up(self.store.freeze(), &mut || ()) {
                assert_eq!(self.store.change_catalog_prepared(after, NOW_US, &mut preparation), Err(error));
                return None;
            }

            for _ in 0..self.random.random_range(0..9) {
                self.write();
            }
        }

        self.random.random::<bool>().then_some(preparation)
    }

    fn write(&mut self) {
        if let Some([leader, follower]) = &mut self.flushers {
            leader.step(&mut self.store);
            follower.step(&mut self.replica);
            if self.random.random_ratio(1, 20) {
                self.replica = follower.reload(&self.replica);
            }
        }

        let Some(table) = self.random_table() else { return };
        let id = self.model.catalog.find(&table.name).expect("the table exists");
        let rows = &self.model.rows[&table.name];
        if !rows.is_empty() && self.random.random_range(0..4) == 0 {
            let position = self.random.random_range(0..rows.len());
            let image = image(&table, &rows[position]);
            assert!(dynamic::delete_row(&mut self.store, id, image.as_ref()).expect("the delete succeeds"));
            self.model.rows.get_mut(&table.name).expect("the table exists").remove(position);
            return;
        }

        let values: Vec<Value> = table
            .visible()
            .iter()
            .map(|column| {
                let number = Value::BigInt(self.random.random_range(0..60));
                let is_default = column.nullable && self.random.random_range(0..3) == 0;
                if is_default {
                    Value::Null
                } else {
                    convert(&number, column.column_type).unwrap_or(Value::Null)
                }
            })
            .collect();

        if dynamic::insert(&mut self.store, id, &values, NOW_US).is_ok() {
            let row = table.columns.iter().enumerate().map(|(position, column)| {
                let value =
                    values.get(position).cloned().unwrap_or_else(|| record::default_value(column, NOW_US));
                (column.name.clone(), value)
            });
            self.model.rows.get_mut(&table.name).expect("the table exists").push(row.collect());
        }
    }

    /// Commits, then checks that the store, replica and model agree.
    fn commit(&mut self) {
        let effects = self.store.take_effects();
        self.store.release_to(self.store.mark());
        self.replica.apply(&effects).expect("the effects apply");
        assert_eq!(self.replica.catalog(), self.store.catalog());
        assert_eq!(self.replica.fingerprint(), self.store.fingerprint());
        assert_eq!(self.replica.state_digest(), self.store.state_digest());

        for (name, rows) in &self.model.rows {
            let id = self.model.catalog.find(name).expect("every model table is in the catalog");
            assert_eq!(stored(&self.store, id), sorted(rows.clone()), "{name}");
            assert_eq!(self.store.freeze().table_digest(id), self.replica.freeze().table_digest(id));

            for index in 0..self.model.catalog.table(id).indexes.len() {
                assert_eq!(self.store.index_range(id, index, Unbounded, Unbounded).count(), rows.len());
            }
        }
    }

    fn reload(&self) {
        let mut sections: Vec<(u32, Vec<u8>)> = Vec::new();
        let written = self.store.freeze().write::<()>(&mut |kind, bytes| {
            sections.push((kind, bytes.to_vec()));
            Ok(())
        });

        written.expect("the sink never fails");
        let loaded = Store::load(self.store.catalog().clone(), sections).expect("the snapshot loads");
        assert_eq!(loaded.state_digest(), self.store.state_digest());
    }
}

impl Model {
    /// Converts the rows to a new catalog. Returns `None` if a value is incompatible.
    fn migrate(&self, catalog: &Arc<Catalog>) -> Option<Model> {
        let tables = catalog.tables.iter().filter(|table| !table.is_view() && !table.is_dropped());
        let rows = tables.map(|table| {
            let rows = self.rows.get(&table.name).map_or(&[][..], |rows| rows);
            let rows = rows.iter().map(|row| {
                let columns = table.columns.iter().map(|column| {
                    let value = match row.get(&column.name) {
                        Some(value) => convert(value, column.column_type).ok()?,
                        None => record::default_value(column, NOW_US),
                    };
                    (column.nullable || value != Value::Null).then(|| (column.name.clone(), value))
                });

                columns.collect::<Option<Row>>()
            });

            Some((table.name.clone(), rows.collect::<Option<Vec<Row>>>()?))
        });

        Some(Model { catalog: catalog.clone(), rows: rows.collect::<Option<_>>()? })
    }
}

fn image(table: &TableDef, row: &Row) -> RowBuf {
    let values: Vec<Value> = table.columns.iter().map(|column| row[&column.name].clone()).collect();
    let mut image = RowBuf::default();
    record::encode_row(table, &values, NOW_US, &mut image.fixed, &mut image.tail)
        .expect("a row of the table");
    image
}

fn stored(store: &Store, id: TableId) -> Vec<Row> {
    let table = store.catalog().table(id);
    let names = || table.columns.iter().map(|column| column.name.clone());
    sorted(store.scan(id).map(|row| names().zip(record::decode_row(table, row.row())).collect()).collect())
}

fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_by_key(|row| format!("{row:?}"));
    rows
}

#[test]
fn random_schema_changes_match_model() {
    for seed in 0..120 {
        let mut run = Run::new(seed);
        run.flushers = (seed >= 60).then(|| [seed, !seed].map(Flusher::new));
        for _ in 0..80 {
            if run.random.random_range(0..5) == 0 {
                run.change_schema();
            } else {
                run.write();
            }

            if run.random.random_range(0..6) == 0 {
                run.commit();
            }
        }

        run.commit();
        run.reload();
    }
}

/// `ALTER TABLE` cannot add such a column, but a schema file can.
#[test]
fn rejects_new_not_null_column_without_default() {
    let with = |column: &str| {
        let text = format!("CREATE TABLE t (k INTEGER NOT NULL, {column} PRIMARY KEY (k))");
        Arc::new(ddl::parse(&text).expect("valid DDL"))
    };
    let with_a_row = || {
        let mut store = Store::new(with(""));
        dynamic::insert(&mut store, 0, &[Value::Integer(1)], 0).expect("a new row");
        store
    };

    let mut store = with_a_row();
    let strict = with("fee INTEGER NOT NULL,");
    let error = store.change_catalog(&strict, 0).expect_err("the row has no fee");
    assert!(error.message(&strict).starts_with("existing rows of T have no value for new column FEE"));
    assert_eq!(store.catalog().table(0).columns.len(), 1);

    for column in ["fee INTEGER,", "fee INTEGER DEFAULT 0 NOT NULL,", "at TIMESTAMP DEFAULT NOW NOT NULL,"] {
        assert_eq!(with_a_row().change_catalog(&with(column), 0), Ok(()), "{column}");
    }

    // An empty table accepts the column, and a replica must apply whatever its leader committed.
    let mut empty = Store::new(with(""));
    let mut effects = Vec::new();
    empty.change_catalog(&strict, 0).expect("the table is empty");
    empty.drain_effects_into(&mut effects);
    store.release_to(store.mark());
    assert_eq!(store.apply(&effects), Ok(()));
}

#[test]
fn rejects_partition_key_type_that_hashes_differently() {
    let with = |key: &str| {
        let text =
            format!("CREATE TABLE t (k {key} NOT NULL, PRIMARY KEY (k)); PARTITION TABLE t ON COLUMN k");
        Arc::new(ddl::parse(&text).expect("valid DDL"))
    };

    for (old, new, is_accepted) in [
        ("INTEGER", "BIGINT", true),
        ("VARCHAR(9)", "VARCHAR(20 BYTES)", true),
        ("INTEGER", "VARCHAR(9)", false),
        ("VARCHAR(9)", "BIGINT", false),
        ("VARCHAR(9)", "VARBINARY(9)", false),
    ] {
        let mut store = Store::new(with(old));
        let next = with(new);
        dynamic::insert(&mut store, 0, &[Value::from("77")], 0).expect("a new row");

        let message = store.change_catalog(&next, 0).err().map(|error| error.message(&next));
        assert_eq!(message.is_none(), is_accepted, "{old} to {new}");
        assert!(message.is_none_or(|message| message.contains("cannot change the partitioning of T")));
        assert_eq!(Store::new(with(old)).change_catalog(&next, 0), Ok(()), "an empty table accepts any type");
    }
}

/// Code compiled before a column was added keeps working and leaves that column intact.
#[test]
fn typed_writes_preserve_added_columns() {
    let before =
        ddl::parse("CREATE TABLE t (k INTEGER NOT NULL, s VARCHAR(9), PRIMARY KEY (k))").expect("valid DDL");
    let mut after = before.clone();
    ddl::change(
        &mut after,
        "ALTER TABLE t ADD COLUMN n SMALLINT DEFAULT 4 NOT NULL; ALTER TABLE t ADD COLUMN x VARCHAR(9)",
    )
    .expect("valid DDL");

    let mut store = Store::new(Arc::new(after));
    let table = before.table(0);
    let compiled_row = |key: i32, text: &str| {
        let mut row = RowBuf::default();
        let values = [Value::Integer(key), Value::Varchar(text.to_owned())];
        record::encode_row(table, &values, 0, &mut row.fixed, &mut row.tail).expect("a row");
        row
    };

    typed::insert(&mut store, 0, compiled_row(1, "one").as_ref(), 0).expect("a new row");
    let only_row = |store: &Store| {
        record::decode_row(store.catalog().table(0), store.scan(0).next().expect("one row").row())
    };
    let expected = |text: &str, number, added| {
        vec![Value::Integer(1), Value::Varchar(text.to_owned()), Value::SmallInt(number), added]
    };
    assert_eq!(only_row(&store), expected("one", 4, Value::Null));

    let added_text = Value::Varchar("x".to_owned());
    let values = [Value::Integer(1), Value::Null, Value::SmallInt(5), added_text.clone()];
    assert!(dynamic::update(&mut store, 0, &[Value::Integer(1)], &values, 0).expect("the row exists"));

    let id = store.find_int(0, 1).expect("the row exists");
    typed::update(&mut store, 0, id, compiled_row(1, "eins").as_ref()).expect("the update succeeds");
    assert_eq!(only_row(&store), expected("eins", 5, added_text.clone()));

    typed::update_fixed(&mut store, 0, id, &compiled_row(1, "").fixed).expect("the update succeeds");
    assert_eq!(only_row(&store), expected("eins", 5, added_text));
}

/// Returns the catalog of `text`, and the catalog after `statement`.
fn catalogs(text: &str, statement: &str) -> [Arc<Catalog>; 2] {
    let before = ddl::parse(text).expect("valid DDL");
    let mut after = before.clone();
    ddl::change(&mut after, statement).expect("valid DDL");

    [before, after].map(Arc::new)
}

#[test]
fn typed_append_fills_added_columns() {
    let [before, after] = catalogs(
        "CREATE STREAM s (k INTEGER NOT NULL)",
        "ALTER STREAM s ADD COLUMN n BIGINT; ALTER STREAM s ADD COLUMN x VARCHAR(9)",
    );
    let mut store = Store::new(after.clone());
    let row = image(before.table(0), &Row::from([("K".into(), Value::Integer(1))]));

    assert_eq!(typed::append(&mut store, 0, row.as_ref(), NOW_US), Ok(0));

    let (_, timestamp_us, row) = store.stream_read(0, 0, 1).next().expect("one row");
    assert_eq!(timestamp_us, NOW_US);
    assert_eq!(record::decode_row(after.table(0), row.row()), [Value::Integer(1), Value::Null, Value::Null]);
}

#[test]
fn typed_delete_ignores_added_columns_and_removes_last_match() {
    let [before, after] = catalogs(
        "CREATE TABLE t (k INTEGER NOT NULL, at TIMESTAMP NOT NULL, s VARCHAR(9));
         PARTITION TABLE t ON COLUMN k; CREATE INDEX clustering ON t (k, at)",
        "ALTER TABLE t ADD COLUMN n INTEGER; ALTER TABLE t ADD COLUMN x VARCHAR(9)",
    );
    let values = |text: &str, number| {
        [Value::Integer(1), Value::Timestamp(7), text.into(), Value::Integer(number), "x".into()]
    };
    let delete = |store: &mut Store, text: &str| {
        let mut row = RowBuf::default();
        record::encode_row(before.table(0), &values(text, 0)[..3], 0, &mut row.fixed, &mut row.tail).unwrap();
        typed::delete_equal(store, 0, row.as_ref())
    };

    for disk_rows in 0..=3 {
        let mut store = Store::new(after.clone());
        for (number, text) in (1..).zip(["a", "a", "ab"]) {
            dynamic::insert(&mut store, 0, &values(text, number), 0).unwrap();
            if number == disk_rows {
                Flusher::new(0).evict(&mut store);
            }
        }

        assert_eq!(delete(&mut store, ""), Ok(false));
        assert_eq!(delete(&mut store, "a"), Ok(true));

        let rows = Vec::from_iter(store.history(0, 1).map(|row| record::decode_row(after.table(0), row)));
        assert_eq!(rows, [values("ab", 3), values("a", 1)], "{disk_rows} rows on disk");
    }
}

#[test]
fn rejects_new_partitioning_column_unless_table_is_empty() {
    let with = |partitioning: &str| {
        let text = format!("CREATE TABLE t (k INTEGER NOT NULL, n INTEGER NOT NULL); {partitioning}");
        Arc::new(ddl::parse(&text).expect("valid DDL"))
    };
    let by_k = with("PARTITION TABLE t ON COLUMN k");
    let by_n = with("PARTITION TABLE t ON COLUMN n");
    let replicated = with("");

    for (before, after) in [(&by_k, &by_n), (&by_k, &replicated), (&replicated, &by_k)] {
        let mut store = Store::new(before.clone());
        let empty = store.mark();
        dynamic::insert(&mut store, 0, &[Value::Integer(1), Value::Integer(2)], 0).expect("a new row");
        let state = (store.state_digest(), store.mark());

        assert_eq!(store.change_catalog(after, 0), Err(CatalogChangeError::Partitioning { table: 0 }));
        assert_eq!((store.state_digest(), store.mark()), state);
        assert_eq!(store.catalog(), before);

        store.rollback_to(empty);
        assert_eq!(store.change_catalog(after, 0), Ok(()));
    }
}

#[test]
fn rejects_new_column_that_makes_a_row_too_long() {
    let [before, after] = catalogs(
        "CREATE TABLE t (k INTEGER NOT NULL PRIMARY KEY, a VARBINARY(1048576), b VARBINARY(1048576))",
        "ALTER TABLE t ADD COLUMN c TINYINT",
    );
    let too_long = Err(WriteError::RowTooLong { table: 0 }.into());

    for is_on_disk in [false, true] {
        for (spare_bytes, expected) in [(0, too_long), (1, Ok(()))] {
            let mut store = Store::new(before.clone());
            let first = vec![0; ROW_BYTES_MAX / 2];
            let second = vec![0; ROW_BYTES_MAX / 2 - size_of::<i32>() - spare_bytes];
            let row = [Value::Integer(1), Value::Varbinary(first), Value::Varbinary(second)];
            dynamic::insert(&mut store, 0, &row, 0).expect("the row fits");
            if is_on_disk {
                Flusher::new(0).evict(&mut store);
            }

            let state = (store.state_digest(), store.mark());
            assert_eq!(store.change_catalog(&after, 0), expected, "on disk: {is_on_disk}");
            assert_eq!((store.state_digest(), store.mark()) == state, expected.is_err());
        }
    }
}
