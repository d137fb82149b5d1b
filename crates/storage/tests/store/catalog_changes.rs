//! Random changes of a schema between random changes of rows, beside a model that knows each row by the names
//! of its columns. Another store gets the effects, a third one is loaded from a snapshot: all three are the
//! same, and a rollback brings back what was there. Some changes are prepared beside the work.

use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::{
    catalog::{Catalog, TableDef, TableId},
    ddl, record,
    row::RowBuf,
    value::{Value, convert},
};
use tollgate_storage::{Preparation, Store, dynamic};

/// The time of every transaction.
const NOW_US: i64 = 1_700_000_000_000_000;

type Row = BTreeMap<String, Value>;

#[derive(Clone)]
struct World {
    catalog: Arc<Catalog>,
    /// By table: its name, its rows.
    rows: BTreeMap<String, Vec<Row>>,
}

struct Run {
    random: SmallRng,
    world: World,
    store: Store,
    replica: Store,
    last_name: u32,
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

/// What a column's type may become; some values of the first do not fit.
const OTHER_TYPES: [&str; 6] =
    ["BIGINT", "VARCHAR(40)", "SMALLINT", "DECIMAL", "INTEGER NOT NULL", "TIMESTAMP"];

impl Run {
    fn new(seed: u64) -> Run {
        let catalog = Arc::new(Catalog::default());
        let world = World { catalog: catalog.clone(), rows: BTreeMap::new() };
        let (store, replica) = (Store::new(catalog.clone()), Store::new(catalog));
        Run { random: SmallRng::seed_from_u64(seed), world, store, replica, last_name: 0 }
    }

    fn name(&mut self, prefix: &str) -> String {
        self.last_name += 1;
        format!("{prefix}{}", self.last_name)
    }

    fn a_table(&mut self) -> Option<TableDef> {
        let tables: Vec<&TableDef> = self
            .world
            .catalog
            .tables
            .iter()
            .filter(|table| self.world.rows.contains_key(&table.name))
            .collect();
        tables.choose(&mut self.random).map(|table| (*table).clone())
    }

    fn statement(&mut self) -> String {
        let new_type = TYPES.choose(&mut self.random).expect("there are some");
        let Some(table) = self.a_table() else { return self.create_table() };
        let column = table.columns.choose(&mut self.random).expect("a table has columns").name.clone();
        let table = table.name;
        match self.random.random_range(0..14) {
            0 | 1 => self.create_table(),
            2 => format!("DROP TABLE {table} CASCADE"),
            3..=6 => format!("ALTER TABLE {table} ADD COLUMN {} {new_type}", self.name("c")),
            7 => format!("ALTER TABLE {table} ADD COLUMN {} {new_type} BEFORE {column}", self.name("c")),
            8 | 9 => format!("ALTER TABLE {table} DROP COLUMN {column} CASCADE"),
            10 => {
                let other = OTHER_TYPES.choose(&mut self.random).expect("there are some");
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

    /// A keyed table, a heap or a history.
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

    /// Changes the schema, or finds that it can't be.
    fn change_schema(&mut self) {
        let statement = self.statement();
        let mut catalog = (*self.world.catalog).clone();
        if ddl::change(&mut catalog, &statement).is_err() {
            return;
        }
        let catalog = Arc::new(catalog);
        let mut preparation = self.prepare(&catalog);
        let (before, mark) = (self.store.state_digest(), self.store.mark());
        let expected = self.world.under(&catalog);
        let changed = match &mut preparation {
            Some(preparation) => self.store.change_catalog_prepared(&catalog, NOW_US, preparation),
            None => self.store.change_catalog(&catalog, NOW_US),
        };
        match changed {
            Ok(()) => {}
            Err(error) => {
                assert!(!error.message(&catalog).is_empty());
                assert_eq!(self.store.state_digest(), before, "a change that is refused changes nothing");
                return;
            }
        }
        let Some(expected) = expected else { panic!("{statement}: some row does not fit") };
        if self.random.random_range(0..4) == 0 {
            // Others write under the new catalogue before all is undone.
            let before_rows = std::mem::replace(&mut self.world, expected);
            (0..3).for_each(|_| self.write());
            self.store.rollback_to(mark);
            self.world = before_rows;
            assert_eq!(self.store.state_digest(), before, "{statement} was undone");
            assert_eq!(**self.store.catalog(), *self.world.catalog);
            return;
        }
        self.world = expected;
    }

    /// Prepares every other change beside some writes. `None`, too, when a view has a row that does not fit:
    /// the row may be gone by now.
    fn prepare(&mut self, after: &Arc<Catalog>) -> Option<Preparation> {
        let mut preparation = Preparation::new(self.store.catalog(), after, NOW_US)?;
        for _ in 0..self.random.random_range(0..4) {
            if let Err(error) = preparation.catch_up(self.store.freeze(), &mut || ()) {
                assert_eq!(self.store.change_catalog_prepared(after, NOW_US, &mut preparation), Err(error));
                return None;
            }
            (0..self.random.random_range(0..9)).for_each(|_| self.write());
        }
        self.random.random::<bool>().then_some(preparation)
    }

    fn write(&mut self) {
        let Some(table) = self.a_table() else { return };
        let id = self.world.catalog.find(&table.name).expect("it is there");
        let rows = &self.world.rows[&table.name];
        if !rows.is_empty() && self.random.random_range(0..4) == 0 {
            let place = self.random.random_range(0..rows.len());
            let image = image(&table, &rows[place]);
            assert!(dynamic::delete_row(&mut self.store, id, image.as_ref()).expect("it can go"));
            self.world.rows.get_mut(&table.name).expect("it is there").remove(place);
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
            let all = table.columns.iter().enumerate();
            let row = all.map(|(place, column)| {
                let value =
                    values.get(place).cloned().unwrap_or_else(|| record::default_value(column, NOW_US));
                (column.name.clone(), value)
            });
            self.world.rows.get_mut(&table.name).expect("it is there").push(row.collect());
        }
    }

    /// Commits, and compares all that should be the same.
    fn commit(&mut self) {
        let effects = self.store.take_effects();
        self.store.release_to(self.store.mark());
        self.replica.apply(&effects).expect("effects of a store");
        assert_eq!(self.replica.catalog(), self.store.catalog());
        assert_eq!(self.replica.fingerprint(), self.store.fingerprint());
        assert_eq!(self.replica.state_digest(), self.store.state_digest());
        for (name, rows) in &self.world.rows {
            let id = self.world.catalog.find(name).expect("the model's tables are the catalogue's");
            assert_eq!(stored(&self.store, id), sorted(rows.clone()), "{name}");
        }
    }

    fn reload(&self) {
        let mut sections: Vec<(u32, Vec<u8>)> = Vec::new();
        let written = self.store.freeze().write::<()>(&mut |kind, bytes| {
            sections.push((kind, bytes.to_vec()));
            Ok(())
        });
        written.expect("the sink takes all");
        let loaded = Store::load(self.store.catalog().clone(), sections).expect("it was just written");
        assert_eq!(loaded.state_digest(), self.store.state_digest());
    }
}

impl World {
    /// The same rows under another catalogue; `None`: some value does not fit.
    fn under(&self, catalog: &Arc<Catalog>) -> Option<World> {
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
        Some(World { catalog: catalog.clone(), rows: rows.collect::<Option<_>>()? })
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
fn rows_follow_their_schema() {
    for seed in 0..60 {
        let mut run = Run::new(seed);
        for _ in 0..80 {
            if run.random.random_range(0..5) == 0 {
                run.change_schema()
            } else {
                run.write()
            }
            if run.random.random_range(0..6) == 0 {
                run.commit();
            }
        }
        run.commit();
        run.reload();
    }
}

/// `ALTER TABLE` can't say it, but a schema's file can.
#[test]
fn rows_get_no_column_that_would_have_no_value() {
    let with = |column: &str| {
        let text = format!("CREATE TABLE t (k INTEGER NOT NULL, {column} PRIMARY KEY (k))");
        Arc::new(ddl::parse(&text).expect("a schema"))
    };
    let with_a_row = || {
        let mut store = Store::new(with(""));
        dynamic::insert(&mut store, 0, &[Value::Integer(1)], 0).expect("a new row");
        store
    };
    let (mut store, strict) = (with_a_row(), with("fee INTEGER NOT NULL,"));
    let error = store.change_catalog(&strict, 0).expect_err("the row has no fee");
    assert!(error.message(&strict).starts_with("the rows of T would have no value for the new column FEE"));
    assert_eq!(store.catalog().table(0).columns.len(), 1);
    for column in ["fee INTEGER,", "fee INTEGER DEFAULT 0 NOT NULL,", "at TIMESTAMP DEFAULT NOW NOT NULL,"] {
        assert_eq!(with_a_row().change_catalog(&with(column), 0), Ok(()), "{column}");
    }
    // A table without rows may have it, and so may a replica whose leader has allowed it.
    let (mut empty, mut effects) = (Store::new(with("")), Vec::new());
    empty.change_catalog(&strict, 0).expect("there is no row");
    empty.drain_effects_into(&mut effects);
    store.release_to(store.mark());
    assert_eq!(store.apply(&effects), Ok(()));
}

#[test]
fn a_partitioning_column_gets_no_type_that_leads_to_other_partitions() {
    let with = |key: &str| {
        let text =
            format!("CREATE TABLE t (k {key} NOT NULL, PRIMARY KEY (k)); PARTITION TABLE t ON COLUMN k");
        Arc::new(ddl::parse(&text).expect("a schema"))
    };
    for (old, new, is_taken) in [
        ("INTEGER", "BIGINT", true),
        ("VARCHAR(9)", "VARCHAR(20 BYTES)", true),
        ("INTEGER", "VARCHAR(9)", false),
        ("VARCHAR(9)", "BIGINT", false),
        ("VARCHAR(9)", "VARBINARY(9)", false),
    ] {
        let (mut store, next) = (Store::new(with(old)), with(new));
        dynamic::insert(&mut store, 0, &[Value::from("77")], 0).expect("a new row");
        let refusal = store.change_catalog(&next, 0).err().map(|error| error.message(&next));
        assert_eq!(refusal.is_none(), is_taken, "{old} to {new}");
        assert!(refusal.is_none_or(|refusal| refusal.contains("would belong to other partitions")));
        assert_eq!(Store::new(with(old)).change_catalog(&next, 0), Ok(()), "it has no rows");
    }
}

/// Code that was compiled before a column was added goes on, and neither loses nor changes what it does not
/// know.
#[test]
fn compiled_code_goes_on_when_columns_are_added() {
    use tollgate_storage::typed;
    let before =
        ddl::parse("CREATE TABLE t (k INTEGER NOT NULL, s VARCHAR(9), PRIMARY KEY (k))").expect("a schema");
    let mut after = before.clone();
    ddl::change(
        &mut after,
        "ALTER TABLE t ADD COLUMN n SMALLINT DEFAULT 4 NOT NULL; ALTER TABLE t ADD COLUMN x VARCHAR(9)",
    )
    .expect("a change");
    let mut store = Store::new(Arc::new(after));
    let table = before.table(0);
    let known = |k: i32, s: &str| {
        let mut row = RowBuf::default();
        let values = [Value::Integer(k), Value::Varchar(s.to_owned())];
        record::encode_row(table, &values, 0, &mut row.fixed, &mut row.tail).expect("a row");
        row
    };
    typed::insert(&mut store, 0, known(1, "one").as_ref(), 0).expect("a new row");
    let all = |store: &Store| {
        record::decode_row(store.catalog().table(0), store.scan(0).next().expect("one").row())
    };
    let expected =
        |s: &str, n, x| vec![Value::Integer(1), Value::Varchar(s.to_owned()), Value::SmallInt(n), x];
    assert_eq!(all(&store), expected("one", 4, Value::Null));
    let x = Value::Varchar("x".to_owned());
    let values = [Value::Integer(1), Value::Null, Value::SmallInt(5), x.clone()];
    assert!(dynamic::update(&mut store, 0, &[Value::Integer(1)], &values, 0).expect("it is there"));
    let id = store.find_int(0, 1).expect("it is there");
    typed::update(&mut store, 0, id, known(1, "eins").as_ref()).expect("it can be changed");
    assert_eq!(all(&store), expected("eins", 5, x.clone()));
    typed::update_fixed(&mut store, 0, id, &known(1, "").fixed).expect("it can be changed");
    assert_eq!(all(&store), expected("eins", 5, x));
}
