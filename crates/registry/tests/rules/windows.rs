//! Tests that running totals match a plain scan of the rows under random changes, and that they use bounded
//! work and memory.

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    cell::Cell,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tollgate_cel::RuleInputs;
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy, compile,
    runtime::inputs::{StoreInputs, Stores},
};
use tollgate_schema::{
    catalog::{PackDef, TableId},
    ddl, record,
    row::{RowBuf, RowRef},
    value::{Decimal, Value},
};
use tollgate_storage::{Measure, Store, Summands, Timeline, dynamic};

const MINUTE_US: i64 = 60_000_000;
/// The byte offset of the timestamp in a row, after `user_id`.
const TIME_OFFSET: usize = 8;
const HISTORY: &str = "shop INTEGER";

/// Conditions in which `H` is a placeholder for the history. The first two programs need no scan.
const PROGRAMS: [&[&str]; 4] = [
    &[
        "H.within('9h').size() > 1",
        "H.within('10m').map(p, p.cents).avg() > 1",
        "H.this('hour').exists(p, p.label == 'fraud')",
        "H.within('9h').filter(p, p.label == 'fraud').size() > 1",
    ],
    // This program differs from the first only in a constant, and must not share its totals.
    &[
        "H.within('9h').size() > 1",
        "H.within('10m').map(p, p.cents).avg() > 1",
        "H.this('hour').exists(p, p.label == 'fine')",
        "H.within('9h').filter(p, p.label == 'fine').size() > 1",
    ],
    &[
        "H.filter(p, 100 / p.cents > 3 || p.label.matches('^fr')).map(p, p.cents * 2).sum() > 1",
        "H.this('day', 'Asia/Kolkata').filter(p, !(p.cents > 5)).size() > 1",
        "H.within('2m').all(p, p.cents > 0)",
        "H.within('1h').filter(p, p.cents > cents).size() > 1",
        "H.within('20m').map(p, p.cents).distinct().size() > 1",
    ],
    &["H.within('4h').map(p, p.price).sum() > 1", "H.within('4h').map(p, p.cents).sum() > 1"],
];

fn pack(shop: &str, conditions: &[&str]) -> PackDef {
    let schema = format!(
        "CREATE TABLE sales (user_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, number BIGINT NOT NULL,
            cents BIGINT, price DECIMAL, label VARCHAR(8), {shop});
        PARTITION TABLE sales ON COLUMN user_id;
        CREATE INDEX of_user ON sales (user_id, at);
        CREATE INDEX of_shop ON sales (shop, at);"
    );

    let mut policy =
        "policy = 'sales'\nevent = { table = 'sales', time = 'at' }\notherwise = { action = 'PASS' }
        entities = { user = 'user_id', seller = { column = 'shop', read = 'strict' } }\n"
            .to_string();

    for (number, condition) in conditions.iter().enumerate() {
        for entity in ["user", "seller"] {
            let when = condition.replace('H', &format!("{entity}.sales"));
            policy += &format!("[[rule]]\nname = '{entity}{number}'\nwhen = \"{when}\"\naction = 'STOP'\n");
        }
    }

    PackDef {
        name: "sales".into(),
        files: vec![("schema.sql".into(), schema), ("sales.toml".into(), policy)],
    }
}

fn time_of(row: RowRef<'_>) -> i64 {
    row.integer(TIME_OFFSET, 8)
}

/// The index of each entity's key among the values of an event.
const KEYS: [usize; 2] = [0, 6];

/// Rule inputs that scan plain lists and count the scans. If `stored` is set, it provides running totals.
struct ListInputs<'a> {
    rows: &'a [Vec<RowRef<'a>>; 2],
    stored: Option<&'a StoreInputs<'a>>,
    event: &'a [Value],
    scans: Cell<usize>,
}

impl RuleInputs for ListInputs<'_> {
    fn is_known(&self, entity: usize) -> bool {
        self.event[KEYS[entity]] != Value::from("")
    }

    fn row(&self, _: usize) -> Option<RowRef<'_>> {
        None
    }

    fn visit_history<'a>(
        &'a self,
        entity: usize,
        _: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        // The search for a row after the event reads at most one.
        let is_scan =
            self.event[1] != Value::Timestamp(times.start().saturating_sub(1)) && *times.start() < i64::MAX;
        self.scans.set(self.scans.get() + usize::from(is_scan));
        self.rows[entity].iter().rev().copied().filter(|row| times.contains(&time_of(*row))).all(visit);
    }

    fn timeline(&self, entity: usize, history: usize) -> Option<Timeline<'_>> {
        self.stored?.timeline(entity, history)
    }

    fn is_listed(&self, _: usize, _: &Value) -> bool {
        false
    }
}

/// Two partitions with one follower each, and a reference list of all rows in time order.
struct Model {
    shop: &'static str,
    table: TableId,
    leaders: [Store; 2],
    followers: [Store; 2],
    rows: Vec<Arc<(Vec<Value>, RowBuf)>>,
    random: SmallRng,
    minute: i64,
}

fn partition_of(values: &[Value]) -> usize {
    values[0].as_integer().unwrap() as usize % 2
}

impl Model {
    fn new(shop: &'static str, seed: u64) -> Model {
        let catalog = Registry::new().pack(&pack(shop, PROGRAMS[0])).unwrap().catalog().clone();
        let leaders = [(); 2].map(|()| Store::new(catalog.clone()));
        let followers = [(); 2].map(|()| Store::new(catalog.clone()));
        let table = catalog.find("sales").unwrap();
        let random = SmallRng::seed_from_u64(seed);
        Model { shop, table, leaders, followers, rows: Vec::new(), random, minute: 400 }
    }

    fn policy(&self, conditions: &[&str]) -> Policy {
        compile(self.leaders[0].catalog(), &pack(self.shop, conditions)).unwrap().policies.remove(0)
    }

    /// Returns a random event. Timestamps cluster around whole minutes to produce ties and window boundary
    /// cases.
    fn event(&mut self) -> Vec<Value> {
        let random = &mut self.random;
        let late = [0, 0, 0, 1, 3, -20, random.random_range(0..600)][random.random_range(0..7)];
        let at_us = (self.minute - late) * MINUTE_US + [0, 0, 0, 1, -1][random.random_range(0..5)];
        let (cents, price) = match random.random_range(0..1500) {
            0 => (Value::BigInt(i64::MAX), Value::Decimal(Decimal(9 * 10_i128.pow(37)))),
            1..200 => (Value::Null, Value::Null),
            number => (Value::BigInt(number % 50 - 5), Value::Decimal(Decimal::new(number - 500, 2))),
        };

        let label = [Value::Null, "fraud".into(), "fine".into()][random.random_range(0..3)].clone();
        let keys = [0, 1, 3, 2, 2, 2, 2, 2, 2, 1];
        let user: usize = keys[random.random_range(0..10)];
        let shop: usize = keys[random.random_range(0..10)];
        let shop = if self.shop.contains("VARCHAR") {
            Value::Varchar("s".repeat(shop))
        } else {
            Value::Integer(shop as i32)
        };

        let number = Value::BigInt(random.random_range(0..i64::MAX));
        vec![Value::BigInt(user as i64), Value::Timestamp(at_us), number, cents, price, label, shop]
    }

    fn add_to_reference(&mut self, values: Vec<Value>) -> RowBuf {
        let mut row = RowBuf::default();
        let table = self.leaders[0].catalog().table(self.table);
        record::encode_row(table, &values, 0, &mut row.fixed, &mut row.tail).unwrap();

        let position = self.rows.partition_point(|other| time_of(other.1.as_ref()) <= time_of(row.as_ref()));
        self.rows.insert(position, Arc::new((values, row.clone())));
        row
    }

    fn insert(&mut self, values: Vec<Value>) {
        let partition = partition_of(&values);
        let row = self.add_to_reference(values);
        self.leaders[partition].insert(self.table, row.as_ref()).unwrap();
    }

    fn delete(&mut self, position: usize) -> Vec<Value> {
        let (values, row) = &*self.rows.remove(position);
        assert!(
            dynamic::delete_row(&mut self.leaders[partition_of(values)], self.table, row.as_ref()).unwrap()
        );
        values.clone()
    }

    fn change(&mut self) {
        let event = self.event();
        let any = self.random.random_range(0..self.rows.len().max(1));
        match self.random.random_range(0..12) {
            _ if self.rows.is_empty() => self.insert(event),
            0 => {
                self.delete(any);
            }
            1 | 2 => {
                let mut values = self.delete(any);
                values[5] = event[5].clone();
                self.insert(values);
            }
            3 if self.shop.contains("PRIMARY") => {
                let mut values = self.rows.remove(any).0.clone();
                values[3] = event[3].clone();
                let key =
                    [0, 2].map(|column| (values[column].as_integer().unwrap() ^ i64::MIN).to_be_bytes());
                let partition = partition_of(&values);
                let row = self.add_to_reference(values);
                let id = self.leaders[partition].find(self.table, &key.concat()).unwrap();
                self.leaders[partition].update_fixed(self.table, id, &row.fixed).unwrap();
            }
            _ => self.insert(event),
        }
    }

    fn alter(&mut self, statement: &str) {
        let mut catalog = (**self.leaders[0].catalog()).clone();
        ddl::change(&mut catalog, statement).unwrap();
        let catalog = Arc::new(catalog);
        for store in self.leaders.iter_mut() {
            store.change_catalog(&catalog, 0).unwrap();
        }

        for row in std::mem::take(&mut self.rows).iter() {
            self.add_to_reference(row.0.clone());
        }
    }

    fn commit(&mut self) {
        for (leader, follower) in self.leaders.iter_mut().zip(&mut self.followers) {
            leader.release_to(leader.mark());
            follower.apply(&leader.take_effects()).unwrap();
        }
    }

    /// Asserts that the policy observes the same values in `stores` as in the reference list. Returns the
    /// number of scans that running totals could not replace.
    fn compare(&self, stores: &[Store; 2], policy: &Policy, event: &[Value]) -> usize {
        let Value::Timestamp(at_us) = event[1] else { unreachable!() };
        let rows = KEYS.map(|key| {
            self.rows
                .iter()
                .filter(|row| row.0[key] == event[key])
                .map(|row| row.1.as_ref())
                .collect::<Vec<_>>()
        });

        let all = stores.each_ref();
        let stored = StoreInputs::new(
            &policy.sources,
            Stores::without_transaction(all[partition_of(event)], &all, 0),
            event,
        );

        let list = ListInputs { rows: &rows, stored: None, event, scans: Cell::new(0) };
        let totals = ListInputs { rows: &rows, stored: Some(&stored), event, scans: Cell::new(0) };
        let expected = policy.logic.program.observe(event, at_us, &list);
        assert_eq!(policy.logic.program.observe(event, at_us, &totals), expected, "{event:?}");
        assert_eq!(policy.logic.program.observe(event, at_us, &stored), expected, "{event:?}");
        totals.scans.get()
    }
}

fn totals_follow_the_rows(shop: &'static str, seed: u64) {
    const ROUNDS: usize = 600;

    let mut model = Model::new(shop, seed);
    let policies = PROGRAMS.map(|conditions| model.policy(conditions));
    let mut without_scan = 0;
    for round in 0..ROUNDS {
        model.minute += model.random.random_range(0..5);
        let marks = model.leaders.each_ref().map(Store::mark);
        let rows = model.rows.clone();
        let mut rolls_back = model.random.random_bool(0.2);

        for _ in 0..12 {
            model.change();
        }

        match round {
            200 => model.alter("CREATE INDEX by_time ON sales (at)"),
            250 | 350 => {
                model.alter("ALTER TABLE sales ADD COLUMN note INTEGER");
                for _ in 0..12 {
                    model.change();
                }
                rolls_back = round == 250;
            }
            _ => {}
        }

        // Expire old rows. One round expires almost all of them.
        let retention_minutes = if round == 480 { 10 } else { 700 };
        while time_of(model.rows[0].1.as_ref()) < (model.minute - retention_minutes) * MINUTE_US {
            model.delete(0);
        }

        let event = model.event();
        let policy = &policies[round % policies.len()];
        without_scan += usize::from(model.compare(&model.leaders, policy, &event) == 0);
        if rolls_back && round != 480 {
            for (store, mark) in model.leaders.iter_mut().zip(marks) {
                store.rollback_to(mark);
            }
            model.rows = rows;
            model.compare(&model.leaders, policy, &event);
        }

        model.commit();
        if round % 3 == 0 {
            model.compare(&model.followers, policy, &event);
        }
    }

    assert!(without_scan > ROUNDS / 6, "totals were used only {without_scan} times");
}

#[test]
fn totals_follow_the_rows_of_a_history() {
    totals_follow_the_rows(HISTORY, 1);
}

#[test]
fn totals_follow_the_rows_of_a_string_key() {
    totals_follow_the_rows("shop VARCHAR(8)", 2);
}

#[test]
fn totals_follow_the_rows_of_a_keyed_table() {
    totals_follow_the_rows("shop INTEGER, PRIMARY KEY (user_id, number)", 3);
}

fn sale(at_us: i64, price: i128) -> Vec<Value> {
    let two = Value::BigInt(2);
    let price = Value::Decimal(Decimal(price));
    vec![two.clone(), Value::Timestamp(at_us), two.clone(), two, price, Value::Null, Value::Integer(2)]
}

#[test]
fn identical_aggregates_share_totals_across_deployments() {
    let mut model = Model::new(HISTORY, 0);
    for at_us in 0..500 {
        model.insert(sale(at_us, 1));
    }

    assert_eq!(model.compare(&model.leaders, &model.policy(PROGRAMS[0]), &sale(500, 1)), 2);
    model.alter("CREATE TABLE other (id INTEGER)");
    let next: Vec<_> = ["cents > 7"].iter().chain(PROGRAMS[0].iter().rev()).copied().collect();
    let next = model.policy(&next);

    for at_us in [500, i64::MAX, i64::MIN + 1, 250] {
        assert_eq!(model.compare(&model.leaders, &next, &sale(at_us, 1)), 0);
    }
}

#[test]
fn delayed_windows_use_totals() {
    let mut model = Model::new(HISTORY, 0);
    for step in 0..900 {
        model.insert(sale(step * MINUTE_US / 2, step.into()));
    }

    let policy = model.policy(&[
        "H.within('9h').older_than('10m').avg(p, p.price) > 1",
        "H.this('hour').older_than('20m').size() > 1",
    ]);
    let scans = |minute| model.compare(&model.leaders, &policy, &sale(minute * MINUTE_US, 1));
    assert_eq!([450, 451, 425, 440, 600, 5].map(scans), [2, 0, 0, 0, 0, 0]);
}

#[test]
fn wrapped_sum_is_detected_as_overflow() {
    let mut model = Model::new(HISTORY, 0);
    for at_us in 0..400 {
        model.insert(sale(at_us, 1 << 126));
    }
    model.compare(&model.leaders, &model.policy(PROGRAMS[3]), &sale(400, 1));
}

/// A row count aggregate that also records how many rows it has visited.
#[derive(Debug, Default)]
struct Counter(AtomicUsize);

impl Summands for Counter {
    fn add(&self, _: RowRef<'_>, totals: &mut [i128]) {
        self.0.fetch_add(1, Ordering::Relaxed);
        totals[0] += 1;
    }
}

#[test]
fn work_and_memory_are_bounded() {
    const ROWS: i64 = 10_000;

    for index in [None, Some(1)] {
        let mut model = Model::new(HISTORY, 0);
        let counter = Arc::new(Counter::default());
        let measure = Measure { signature: 0, width: 1, edges: 2, summands: counter.clone() };
        let work = |model: &Model, after_us: i64, until_us: i64| {
            let timeline =
                Timeline { stores: &[&model.leaders[0]], table: model.table, index, key: &Value::BigInt(2) };
            let totals = timeline.totals(&measure, &[after_us, until_us], usize::MAX).unwrap();
            assert_eq!(totals[1] - totals[0], i128::from(until_us - after_us));
            counter.0.swap(0, Ordering::Relaxed)
        };

        // The follower has the same rows and no totals.
        let bytes = |model: &mut Model| {
            model.commit();
            let index_bytes = |store: &Store| store.memory()[usize::from(model.table)].index_bytes as i64;
            index_bytes(&model.leaders[0]) - index_bytes(&model.followers[0])
        };

        for at_us in 1..=ROWS {
            model.insert(sale(at_us, 1));
        }

        assert_eq!(work(&model, 0, 10), 10);
        assert_eq!(
            bytes(&mut model) > 0,
            index.is_some(),
            "small histories get totals only on a secondary index"
        );
        assert!(work(&model, 0, ROWS) < ROWS as usize + 30);

        let mut steps = 0;
        for step in 1..500 {
            model.insert(sale(ROWS + step, 1));
            // Simulate out-of-order events.
            let edge_us = step + step % 2 * 2;
            let rows = work(&model, edge_us, ROWS + edge_us - 2);
            assert!(rows < 30, "{rows} rows for one event");
            steps += rows;
        }

        assert!(steps < 500 * 5, "{steps} rows");
        for late in [3_000, 10, 4_000, 777] {
            assert!(work(&model, ROWS / 2 - late, ROWS - late) < 400);
        }

        assert!((1..2 * ROWS).contains(&bytes(&mut model)));
        while model.rows.len() > 20 {
            model.delete(0);
            work(&model, ROWS + 490, ROWS + 499);
            let rows = model.rows.len() as i64;
            assert!(rows % 20 != 0 || bytes(&mut model) < 8 * rows);
        }

        for at_us in 1..=500 {
            model.insert(sale(at_us, 1));
        }

        work(&model, 0, 500);
        assert!(bytes(&mut model) > 0);

        for at_us in 501..ROWS {
            model.insert(sale(at_us, 1));
        }

        assert_eq!(bytes(&mut model), 0, "unused totals are dropped");
    }
}

#[test]
fn totals_for_small_keys_are_limited_by_table_size_and_evicted() {
    const SHOPS: i64 = 100;

    let mut model = Model::new(HISTORY, 0);
    let counter = Arc::new(Counter::default());
    let measure = Measure { signature: 0, width: 1, edges: 2, summands: counter };
    let sell = |model: &mut Model, at_us: i64| {
        model.insert([&sale(at_us, 1)[..6], &[Value::Integer((at_us % SHOPS) as i32)]].concat());
    };

    // Queries a shop and returns whether it has running totals afterward.
    let query = |model: &Model, shop: i64| {
        let stores = &[&model.leaders[0]];
        let key = &Value::BigInt(shop);
        let timeline = Timeline { stores, table: model.table, index: Some(1), key };
        let totals = timeline.totals(&measure, &[-1, 20 * SHOPS - 1], usize::MAX).unwrap();
        assert!(totals[1] - totals[0] <= 20);
        timeline.has_totals(&measure)
    };

    for at_us in 0..20 * SHOPS {
        sell(&mut model, at_us);
    }
    let with_totals = (0..SHOPS).filter(|shop| query(&model, *shop)).count();
    assert!((5..20).contains(&with_totals), "{with_totals} shops have totals");

    // The first shops are no longer queried, so the last one must get totals even though the table does not
    // grow.
    let gets_totals = (0..50_000).any(|_| {
        let row = model.delete(model.rows.len() - 1);
        model.insert(row);
        query(&model, SHOPS - 1)
    });
    assert!(gets_totals);

    for shop in 0..SHOPS {
        query(&model, shop);
    }
    while model.rows.len() > 100 {
        model.delete(0);
    }

    model.commit();
    let bytes = |store: &Store| store.memory()[usize::from(model.table)].index_bytes;
    assert!(bytes(&model.leaders[0]) < bytes(&model.followers[0]) + 8 * 100);
}
