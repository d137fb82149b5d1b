//! Benchmarks rule compilation and evaluation, excluding transactions, logging and networking.
//!
//! Compares the three metro rules with a Rust implementation, and measures up to 1,000 payment rules.
//! Run with `cargo bench --profile dist -p tollgate-registry --bench rule_speed [-- FILTER]`.

mod fraud_rules;

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{fmt::Write, hint::black_box, ops::RangeInclusive, sync::Arc};
use tollgate_cel::{Compiler, Entity, EventHistory, Names, Observations, Program, RuleInputs, Variable};
use tollgate_metro::metro;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl, record,
    row::{RowBuf, RowRef, Slot},
    value::{Decimal, Value},
};
use tollgate_storage::Store;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3600 * SECOND;
const DAY: i64 = 24 * HOUR;
const NOW: i64 = 1_772_445_600 * SECOND;

/// Returns the nanoseconds per call in the fastest of many short runs, which filters out scheduling noise.
#[allow(clippy::disallowed_methods, reason = "benchmarks must read the clock")]
fn measure_ns(mut call: impl FnMut(usize)) -> f64 {
    const ROUND_NS: f64 = 500_000.0;

    let mut next = 0..;
    let mut round = |calls: usize| {
        let started = std::time::Instant::now();
        for index in next.by_ref().take(calls) {
            call(index);
        }
        started.elapsed().as_nanos() as f64 / calls as f64
    };

    let first = round(1).min(round(10)).max(1.0);
    let calls = (ROUND_NS / first).max(1.0) as usize;
    (0..400).map(|_| round(calls)).fold(f64::INFINITY, f64::min)
}

fn names<'a>(catalog: &'a Catalog, event: &str, entities: Vec<Entity>, lists: &[&str]) -> Names<'a> {
    let table = catalog.table(catalog.find(event).expect("the table exists"));
    let variables = table.columns.iter().map(|column| Variable {
        name: column.name.to_ascii_lowercase(),
        column_type: column.column_type,
        nullable: column.nullable,
    });

    Names {
        catalog,
        variables: variables.collect(),
        entities,
        lists: lists.iter().map(|list| list.to_string()).collect(),
        files: &[],
    }
}

fn entity(catalog: &Catalog, name: &str, history: &str, table: &str, time: &str) -> Entity {
    let table = catalog.find(table).expect("the table exists");
    let time = catalog.table(table).column(time).expect("the column exists");
    Entity {
        ledgers: Vec::new(),
        name: name.to_owned(),
        row: None,
        histories: vec![EventHistory { name: history.to_owned(), table, time }],
    }
}

/// Rule inputs for a single entity with one history table.
struct StoreInputs<'s> {
    store: &'s Store,
    table: TableId,
    time_offset: usize,
    key: i64,
}

impl RuleInputs for StoreInputs<'_> {
    fn is_known(&self, _: usize) -> bool {
        true
    }

    fn row(&self, _: usize) -> Option<RowRef<'_>> {
        None
    }

    fn visit_history<'a>(
        &'a self,
        _: usize,
        _: usize,
        times: RangeInclusive<i64>,
        visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        let rows = self.store.history(self.table, self.key);
        let until_us = *times.end();

        // Late events are rare, so checking the newest row usually avoids a search.
        let is_late = { rows }.next().is_some_and(|row| row.integer(self.time_offset, 8) > until_us);
        let _ = if is_late { rows.up_to(until_us) } else { rows }.all(visit);
    }

    fn is_listed(&self, _: usize, value: &Value) -> bool {
        *value == Value::from("listed")
    }
}

fn offset(catalog: &Catalog, table: TableId, column: &str) -> usize {
    let table = catalog.table(table);
    match table.layout.slots[table.column(column).expect("the column exists")] {
        Slot::Fixed { offset } => offset as usize,
        Slot::Tail { .. } => panic!("expected a fixed-width column"),
    }
}

fn insert(store: &mut Store, table: TableId, values: &[Value]) {
    let mut row = RowBuf::default();
    let catalog = store.catalog().clone();
    record::encode_row(catalog.table(table), values, NOW, &mut row.fixed, &mut row.tail).expect("valid row");
    store.insert(table, row.as_ref()).expect("a row is inserted");
}

const CARDS: i32 = 1000;

/// Compares the metro rules in CEL and in Rust. `gap_us` is the mean time between a card's taps.
fn taps(scenario: &str, gap_us: i64, stations: i16, exits: bool) {
    let catalog = Arc::new(ddl::parse(metro::DDL).expect("valid schema"));
    let table = catalog.find("card_events").expect("the table exists");
    let time_offset = offset(&catalog, table, "date_time");
    let mut store = Store::new(catalog.clone());
    let mut random = SmallRng::seed_from_u64(1);

    for card in 0..CARDS {
        let count = random.random_range(10..=50);
        let mut times = vec![NOW - gap_us];
        for _ in 1..count {
            let last = times[times.len() - 1];
            times.push(last - random.random_range(gap_us / 2..gap_us * 3 / 2).max(2 * SECOND));
        }

        for (tap, at) in times.into_iter().rev().enumerate() {
            let code = if exits && tap % 2 == 1 { -1 } else { 1 };
            let values = [
                Value::Integer(card),
                Value::Timestamp(at),
                Value::SmallInt(random.random_range(0..stations)),
                Value::TinyInt(code),
                Value::Integer(0),
                Value::TinyInt(1),
            ];
            insert(&mut store, table, &values);
        }
    }

    let entities = vec![entity(&catalog, "card", "taps", "card_events", "date_time")];
    let mut compiler = Compiler::new(names(&catalog, "card_events", entities, &[]));
    compiler.define("entries", "card.taps.filter(tap, tap.activity_code == 1)").expect("valid expression");

    let rules = [
        "entries.around(\"1s\").size() >= 1",
        "entries.within(\"1h\").map(tap, tap.station_id).distinct().size() >= 5",
        "entries.within(\"1h\").size() >= 10",
    ];
    let rules = rules.map(|rule| compiler.condition(rule).expect("valid rule"));
    let program = compiler.finish();
    let tables: Vec<TableId> = (0..catalog.tables.len() as TableId).collect();
    let events = metro::ReadTables::new(&store, &tables);

    let compiled =
        |card: i32| fraud_rules::evaluate(NOW, events.card_events().history(card)).map(|rule| rule as usize);

    let event = vec![Value::Null; 7];
    let mut observations = Observations::default();
    let mut interpreted = |card: i32| {
        let inputs = StoreInputs { store: &store, table, time_offset, key: i64::from(card) };
        program.observe_into(&mut observations, &event, NOW, &inputs);
        program
            .evaluate(&event, NOW, &observations)
            .hits()
            .next()
            .and_then(|hit| rules.iter().position(|rule| *rule == hit))
    };

    let mut hits = 0;
    for card in 0..CARDS {
        assert_eq!(compiled(card), interpreted(card));
        hits += i32::from(compiled(card).is_some());
    }

    let rust_ns = measure_ns(|call| {
        black_box(compiled(call as i32 % CARDS));
    });
    let cel_ns = measure_ns(|call| {
        black_box(interpreted(call as i32 % CARDS));
    });
    let share = hits * 100 / CARDS;
    println!("{scenario:<44} {share:>3} % fraud: {rust_ns:>7.1} ns in Rust, {cel_ns:>7.1} ns as rules");
}

const PAYMENTS: &str = "CREATE TABLE payments (
      user_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, amount DECIMAL NOT NULL, cents INTEGER NOT NULL,
      merchant_id INTEGER NOT NULL, risk TINYINT NOT NULL, country VARCHAR(2 BYTES) NOT NULL);
    PARTITION TABLE payments ON COLUMN user_id;
    CREATE INDEX payments_of_user ON payments (user_id, at);";

const WINDOWS: [&str; 8] = [
    "user.payments.within(\"1m\").size()",
    "user.payments.within(\"1h\").size()",
    "user.payments.within(\"1d\").size()",
    "user.payments.within(\"7d\").size()",
    "user.payments.within(\"1h\").map(p, p.cents).sum()",
    "user.payments.within(\"1d\").map(p, p.cents).sum()",
    "user.payments.within(\"1d\").map(p, p.merchant_id).distinct().size()",
    "user.payments.within(\"7d\").filter(p, p.cents > 10000).size()",
];

/// Generates typical rules: `amount > A && (risk >= R || country == C) && window >= N && window >= M`.
fn payment_rules(count: usize) -> Vec<String> {
    let mut random = SmallRng::seed_from_u64(2);
    let mut rules = Vec::new();
    for _ in 0..count {
        let mut rule = format!("amount > {}", random.random_range(1..50_000));
        let risk = random.random_range(0..10);
        let country = ["AT", "DE", "XX", "YY"][random.random_range(0..4)];
        write!(rule, " && (risk >= {risk} || country == \"{country}\")")
            .expect("writing to a String cannot fail");

        for _ in 0..2 {
            let window = WINDOWS[random.random_range(0..WINDOWS.len())];
            let limit = if window.contains("sum") {
                random.random_range(0..100_000)
            } else {
                random.random_range(1..15)
            };
            write!(rule, " && {window} >= {limit}").expect("writing to a String cannot fail");
        }

        rules.push(rule);
    }

    rules
}

fn compile(catalog: &Catalog, rules: &[String]) -> Program {
    let entities = vec![entity(catalog, "user", "payments", "payments", "at")];
    let mut compiler = Compiler::new(names(catalog, "payments", entities, &["blocked"]));
    for rule in rules {
        compiler.condition(rule).expect("valid rule");
    }

    compiler.finish()
}

/// Benchmarks `count` rules over eight windows, with `rows` history rows per user.
fn payments(count: usize, rows: i64) {
    const USERS: i64 = 200;

    let catalog = Arc::new(ddl::parse(PAYMENTS).expect("valid schema"));
    let table = catalog.find("payments").expect("the table exists");
    let time_offset = offset(&catalog, table, "at");
    let mut store = Store::new(catalog.clone());
    let mut random = SmallRng::seed_from_u64(3);
    let mut payment = |user: i64, at: i64| {
        let cents = random.random_range(100..50_000);
        let country = ["AT", "DE", "XX", "YY"][random.random_range(0..4)];
        vec![
            Value::BigInt(user),
            Value::Timestamp(at),
            Value::Decimal(Decimal::from_integer(i64::from(cents))),
            Value::Integer(cents),
            Value::Integer(random.random_range(0..50)),
            Value::TinyInt(random.random_range(0..10)),
            Value::from(country),
        ]
    };

    let mut events = Vec::new();
    for user in 0..USERS {
        for row in (0..rows).rev() {
            insert(
                &mut store,
                table,
                &payment(user, NOW - 1 - (7 * DAY / rows) * row * (row + 1) / (rows + 1)),
            );
        }
        events.push(payment(user, NOW));
    }

    let rules = payment_rules(count);
    let compile_ns = measure_ns(|_| {
        black_box(compile(&catalog, &rules));
    });

    let program = compile(&catalog, &rules);
    let inputs = |user: usize| StoreInputs { store: &store, table, time_offset, key: user as i64 };
    let mut observations = Observations::default();
    let observe_ns = measure_ns(|call| {
        let user = call % USERS as usize;
        program.observe_into(&mut observations, &events[user], NOW, &inputs(user));
        black_box(&observations);
    });

    let mut hits = 0;
    let mut evaluations = 0;
    let total_ns = measure_ns(|call| {
        let user = call % USERS as usize;
        program.observe_into(&mut observations, &events[user], NOW, &inputs(user));
        hits += program.evaluate(&events[user], NOW, &observations).hits().count();
        evaluations += 1;
    });

    let hits = hits as f64 / f64::from(evaluations);
    println!(
        "{count:>5} rules, 8 windows of {rows:>4} rows: {total_ns:>8.0} ns per event ({observe_ns:>6.0} ns \
         reading history); {hits:.1} matches; compiled in {:.2} ms",
        compile_ns / 1e6
    );
}

fn main() {
    // Cargo appends `--bench` to the arguments.
    let name_filter = std::env::args().skip(1).find(|argument| argument != "--bench").unwrap_or_default();
    let scenarios = [
        ("10 to 50 taps, two a day", 12 * HOUR, 17, true),
        ("10 to 50 taps, four an hour, with exits", 15 * 60 * SECOND, 17, true),
        ("10 to 50 taps in an hour at 3 stations", 60 * SECOND, 3, false),
        ("10 to 50 taps in an hour at 17 stations", 60 * SECOND, 17, false),
    ];

    for (scenario, gap_us, stations, exits) in scenarios {
        if scenario.contains(&name_filter) {
            taps(scenario, gap_us, stations, exits);
        }
    }

    for rows in [10, 100] {
        for count in [10, 100, 1000] {
            if format!("{count} rules of {rows}").contains(&name_filter) {
                payments(count, rows);
            }
        }
    }
}
