//! Model-based tests for write transactions. Each statement is also implemented on a plain list of rows, and
//! other transactions modify the data between the prescan and the commit.

use super::Transaction;
use crate::{
    Environment, PlanContext, Script,
    embedded::{Prepared, Variables},
    limits::CHANGED_ROWS_MAX,
    plan,
    tests::{environment, flush},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{collections::BTreeMap, sync::Arc};
use tollgate_schema::{catalog::Catalog, ddl, record::decode_row, ring::Ring, value::Value};
use tollgate_storage::{Scope, Store, dynamic};

/// One table of each kind, all with the same columns.
const DDL: &str = "
    CREATE TABLE keyed (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER NOT NULL, nr INTEGER NOT NULL,
        PRIMARY KEY (id));
    PARTITION TABLE keyed ON COLUMN id;
    CREATE INDEX by_cents ON keyed (cents);
    CREATE TABLE history (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER NOT NULL, nr INTEGER NOT NULL);
    PARTITION TABLE history ON COLUMN id;
    CREATE INDEX by_id ON history (id, at);
    CREATE TABLE heap (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER NOT NULL, nr INTEGER NOT NULL);
    PARTITION TABLE heap ON COLUMN id;
    CREATE TABLE replicated (id INTEGER NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER NOT NULL,
        nr INTEGER NOT NULL, PRIMARY KEY (id), UNIQUE (nr));
    CREATE VIEW sums (cents, n, nrs) AS SELECT cents, COUNT(*), SUM(nr) FROM keyed GROUP BY cents;";

const TABLES: [&str; 4] = ["KEYED", "HISTORY", "HEAP", "REPLICATED"];

/// `id`, `at`, `cents`, `nr`. No two rows of a table have the same `nr`.
type Row = [i64; 4];

struct Fixture {
    catalog: Arc<Catalog>,
    ring: Arc<Ring>,
    stores: Vec<Store>,
    model: BTreeMap<&'static str, Vec<Row>>,
    last_nr: i64,
}

/// A statement's effect on the model. It returns the number of affected rows.
type ModelUpdate = Box<dyn Fn(&mut Vec<Row>) -> i64>;

/// Returns an update that maps each matching row through `new`, where `None` deletes the row.
fn update_each(
    changes: impl Fn(&Row) -> bool + 'static,
    new: impl Fn(&Row) -> Option<Row> + 'static,
) -> ModelUpdate {
    Box::new(move |rows: &mut Vec<Row>| {
        let count = rows.iter().filter(|row| changes(row)).count() as i64;
        *rows = rows.iter().filter_map(|row| if changes(row) { new(row) } else { Some(*row) }).collect();
        count
    })
}

fn transaction(text: &str, catalog: &Catalog, ring: &Ring) -> Transaction {
    let script = Script::parse(text, &Default::default()).expect(text).expect("the statement is not DDL");
    Transaction::new(plan(&script, &PlanContext::new(catalog)).expect(text).statements, catalog, ring)
}

impl Fixture {
    fn new(partitions: u16) -> Fixture {
        let catalog = Arc::new(ddl::parse(DDL).expect("the schema is valid"));
        let ring = Arc::new(Ring::new(partitions));
        let store = |partition| {
            let mut store = Store::new(catalog.clone());
            store.set_partition(ring.clone(), partition);
            store
        };

        let model = TABLES.map(|table| (table, Vec::new())).into();
        Fixture { stores: (0..partitions).map(store).collect(), catalog, ring, model, last_nr: 0 }
    }

    fn plan(&self, text: &str) -> Transaction {
        transaction(text, &self.catalog, &self.ring)
    }

    fn prescan(&self, transaction: &mut Transaction) {
        if transaction.needs_prescan() {
            let stores = transaction
                .single_partition()
                .map_or(&self.stores[..], |partition| &self.stores[usize::from(partition)..][..1]);
            transaction
                .prescan(
                    stores.iter().map(Store::freeze).collect(),
                    &mut Environment { memory_bytes: 64 << 20, ..environment(&self.ring, &mut |_| Ok(())) },
                )
                .expect("the prescan stays within the limits");
        }
    }

    fn run(&mut self, mut transaction: Transaction) -> Vec<i64> {
        let (home, scope) = match transaction.single_partition() {
            Some(partition) => (usize::from(partition)..usize::from(partition) + 1, Scope::One),
            None => (0..self.stores.len(), Scope::All),
        };
        let mut stores: Vec<&mut Store> = self.stores[home].iter_mut().collect();
        for store in &mut stores {
            store.guard(scope);
        }

        let changed = transaction
            .run(&mut stores, &mut environment(&self.ring, &mut |_| Ok(())))
            .expect("the transaction succeeds");
        assert!(
            stores.iter_mut().all(|store| store.unguard().is_none()),
            "a row was written to the wrong partition"
        );

        changed.into_iter().map(|outcome| outcome.count as i64).collect()
    }

    /// Returns a random statement, its table and the equivalent model update.
    fn statement(&mut self, random: &mut SmallRng) -> (String, &'static str, ModelUpdate) {
        let table = TABLES[random.random_range(0..TABLES.len())];
        let id = random.random_range(0..40);
        let cents = random.random_range(0..10);
        let (text, update): (String, ModelUpdate) = match random.random_range(0..14) {
            0 => (
                format!("UPDATE {table} SET cents = (cents + {id}) % 10 WHERE id % 7 = {cents}"),
                update_each(
                    move |row| row[0] % 7 == cents,
                    move |row| Some([row[0], row[1], (row[2] + id) % 10, row[3]]),
                ),
            ),
            1 => (
                format!(
                    "UPDATE {table} SET at = {id}, cents = 3, id = id WHERE id = {id} AND cents <> {cents}"
                ),
                update_each(
                    move |row| row[0] == id && row[2] != cents,
                    move |row| Some([row[0], id, 3, row[3]]),
                ),
            ),
            2 => (
                format!("DELETE FROM {table} WHERE cents = {cents} AND nr % 3 = 0"),
                update_each(move |row| row[2] == cents && row[3] % 3 == 0, |_| None),
            ),
            3 => (
                format!("DELETE FROM {table} WHERE id = {id}"),
                update_each(move |row| row[0] == id, |_| None),
            ),
            4 => (
                format!("DELETE FROM {table} WHERE id > 5 ORDER BY cents DESC, nr LIMIT {cents}"),
                Box::new(move |rows: &mut Vec<Row>| {
                    rows.sort_by_key(|row| (row[0] <= 5, -row[2], row[3]));
                    let deleted = rows.iter().filter(|row| row[0] > 5).count().min(cents as usize);
                    rows.drain(..deleted);
                    deleted as i64
                }),
            ),
            // Values may collide during the statement, but are unique again when it ends.
            5 => (
                format!("UPDATE {table} SET nr = nr + 1"),
                update_each(|_| true, |row| Some([row[0], row[1], row[2], row[3] + 1])),
            ),
            6 if random.random_ratio(1, 4) => {
                (format!("TRUNCATE TABLE {table}"), update_each(|_| true, |_| None))
            }
            _ => {
                self.last_nr += 100;
                let nr = self.last_nr;
                let has_key = ["KEYED", "REPLICATED"].contains(&table);
                let verb = if has_key { "UPSERT" } else { "INSERT" };
                let row = [id, cents, cents, nr];

                (
                    format!("{verb} INTO {table} VALUES ({id}, {cents}, {cents}, {nr})"),
                    Box::new(move |rows: &mut Vec<Row>| {
                        rows.retain(|row| !has_key || row[0] != id);
                        rows.push(row);
                        1
                    }),
                )
            }
        };

        (text, table, update)
    }

    /// Runs a random transaction, interleaving other transactions between its prescans and its execution.
    fn step(&mut self, random: &mut SmallRng, depth: u32) {
        let statements: Vec<_> = (0..random.random_range(1..4)).map(|_| self.statement(random)).collect();
        let texts: Vec<_> = statements.iter().map(|(text, ..)| text.as_str()).collect();
        let text = texts.join("; ");
        let mut transaction = self.plan(&text);

        for _ in 0..random.random_range(0..3) {
            if depth == 0 && random.random_ratio(1, 10) {
                for store in &mut self.stores {
                    flush(store);
                }
            }

            self.prescan(&mut transaction);
            let interleaved = if depth == 0 { random.random_range(0..3) } else { 0 };
            for _ in 0..interleaved {
                self.step(random, depth + 1);
            }
        }

        let changed = self.run(transaction);
        let expected: Vec<i64> = statements
            .iter()
            .map(|(_, table, update)| {
                update(self.model.get_mut(table).expect("the table exists in the model"))
            })
            .collect();
        assert_eq!(changed, expected, "{text}");
        self.check(&text);
    }

    fn rows(&self, store: &Store, table: &str) -> Vec<Row> {
        let table = self.catalog.find(table).expect("the table exists");
        let number = |value: &Value| match value {
            Value::Timestamp(micros) => *micros,
            other => other.as_integer().expect("a number"),
        };
        let row = |values: Vec<Value>| std::array::from_fn(|column| number(&values[column]));
        let mut rows: Vec<Row> = store
            .scan(table)
            .map(|stored| row(decode_row(self.catalog.table(table), stored.row())))
            .collect();
        rows.sort_unstable();
        rows
    }

    fn check(&self, text: &str) {
        for (table, rows) in &self.model {
            let mut expected = rows.clone();
            expected.sort_unstable();
            if *table == "REPLICATED" {
                assert!(self.stores.iter().all(|store| self.rows(store, table) == expected), "{text}");
                continue;
            }

            let mut rows: Vec<Row> = self.stores.iter().flat_map(|store| self.rows(store, table)).collect();
            rows.sort_unstable();
            assert_eq!(rows, expected, "{table} after {text}");
        }

        let sums = self.catalog.find("SUMS").expect("the view exists");
        let counted = self
            .stores
            .iter()
            .flat_map(|store| store.scan(sums))
            .map(|row| decode_row(self.catalog.table(sums), row.row())[1].as_integer().expect("a count"));
        assert_eq!(counted.sum::<i64>(), self.model["KEYED"].len() as i64, "{text}");
    }
}

#[test]
fn writes_match_model_under_concurrent_changes() {
    for seed in 0..12 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut world = Fixture::new([1, 3, 4][seed as usize % 3]);
        for _ in 0..40 {
            world.step(&mut random, 0);
        }
    }
}

/// The row's partition is unknown until the transaction runs.
#[test]
fn insert_with_now_as_partition_key_is_multi_partition() {
    let ddl = "CREATE TABLE t (at BIGINT NOT NULL); PARTITION TABLE t ON COLUMN at;";
    let catalog = Arc::new(ddl::parse(ddl).expect("the schema is valid"));
    let ring = Arc::new(Ring::new(4));
    let home = |text: &str| transaction(text, &catalog, &ring).single_partition();
    assert_eq!(home("INSERT INTO t VALUES (NOW)"), None);
    assert_eq!(home("INSERT INTO t VALUES (7)"), Some(ring.partition_of_int(7)));
}

#[test]
fn changed_row_limit_is_enforced() {
    let mut world = Fixture::new(1);
    let limit = CHANGED_ROWS_MAX;
    let heap = world.catalog.find("HEAP").expect("the table exists");
    for nr in 0..=limit as i32 {
        let values = [Value::Integer(1), Value::Timestamp(0), Value::Integer(nr % 10), Value::Integer(nr)];
        dynamic::insert(&mut world.stores[0], heap, &values, 0).expect("the row is valid");
    }

    let mut rejection_message = |text: &str| {
        let mut transaction = world.plan(text);
        let ring = world.ring.clone();
        let watch = &mut |_| Ok(());
        let prescan_error = transaction
            .prescan(vec![world.stores[0].freeze()], &mut environment(&ring, watch))
            .expect_err(text);
        let abort = world
            .plan(text)
            .run(&mut [&mut world.stores[0]], &mut environment(&ring, watch))
            .expect_err(text);
        assert_eq!(abort.to_string(), prescan_error.to_string());

        prescan_error.to_string()
    };

    let text = rejection_message("DELETE FROM heap");
    assert!(text.ends_with("or add LIMIT 100000 and repeat until no rows are affected"), "{text}");

    let text = rejection_message("TRUNCATE TABLE heap");
    assert!(text.ends_with("repeat DELETE FROM HEAP LIMIT 100000 until no rows are affected"), "{text}");

    rejection_message("UPDATE heap SET cents = 5");
    for expected in [limit, 1, 0] {
        let mut transaction = world.plan(&format!("DELETE FROM heap LIMIT {limit}"));
        world.prescan(&mut transaction);
        assert_eq!(world.run(transaction), [expected as i64]);
    }
}

#[test]
fn statements_do_not_retain_the_rows_that_they_read_from_disk() {
    let schema = "CREATE TABLE keyed (id INTEGER NOT NULL PRIMARY KEY, nr INTEGER) TIERED;
        PARTITION TABLE keyed ON COLUMN id;";
    let catalog = Arc::new(ddl::parse(schema).unwrap());
    let ring = Ring::new(1);
    let mut store = Store::new(catalog.clone());
    let table = catalog.find("KEYED").unwrap();
    let watch = &mut |_| Ok(());
    let environment = &mut environment(&ring, watch);

    let insert = "INSERT INTO keyed VALUES (1, 1) ON CONFLICT DO NOTHING";
    let select = "SELECT nr FROM keyed WHERE id = 1";
    let prepare = |text| Prepared::new(text, Vec::new(), &[], &catalog, &Default::default()).unwrap();

    transaction(insert, &catalog, &ring).run(&mut [&mut store], environment).unwrap();
    flush(&mut store);

    // The ID of a row on disk depends on the number of rows that are already pinned.
    let next_id = |store: &mut Store| store.find_int(table, 1).inspect(|_| store.release_pins());
    let first = store.find_int(table, 1);
    assert_ne!(next_id(&mut store), first);

    let write = prepare(insert).statement;
    write.as_write().unwrap().run(&mut [&mut store], environment, &mut Default::default()).unwrap();
    assert_eq!(next_id(&mut store), first, "ON CONFLICT");

    transaction(select, &catalog, &ring).run(&mut [&mut store], environment).unwrap();
    assert_eq!(next_id(&mut store), first, "batch");

    let mut variables = Variables::new(0, environment);
    variables.run(&prepare(select), (&mut [&mut store], None), 1, &mut Vec::new()).unwrap();
    assert_eq!(next_id(&mut store), first, "procedure");
}

#[test]
fn suggested_limit_fits_wide_rows_in_little_memory() {
    let catalog = Arc::new(ddl::parse("CREATE TABLE wide (text VARCHAR(60000 BYTES))").unwrap());
    let ring = Ring::new(1);
    let mut store = Store::new(catalog.clone());
    for _ in 0..100 {
        dynamic::insert(&mut store, 0, &[Value::Varchar("x".repeat(50_000))], 0).unwrap();
    }

    let mut delete = |text: &str| {
        let mut transaction = transaction(text, &catalog, &ring);
        transaction.fit_in(12 << 20);
        let watch = &mut |_| Ok(());
        let mut environment = Environment { memory_bytes: 64 << 20, ..environment(&ring, watch) };
        transaction.prescan(vec![store.freeze()], &mut environment)?;
        transaction.run(&mut [&mut store], &mut environment).map(|outcomes| outcomes[0].count)
    };

    let error = delete("DELETE FROM wide").unwrap_err().to_string();
    assert!(error.contains("2 MiB while memory is short") && error.contains("add LIMIT 20 and"), "{error}");
    assert_eq!([(); 6].map(|()| delete("DELETE FROM wide LIMIT 20").unwrap()), [20, 20, 20, 20, 20, 0]);
}
