//! Compares evaluation on hot keys with a plain row-by-row scan, and counts the rows that it reads.

use super::support::{NOW, Policy, SECOND};
use crate::{
    Program, RuleInputs, aggregate::AggregateState, code::Node, evaluate::Scope, observed::Observed,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::{
    cell::Cell,
    collections::BTreeSet,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tollgate_schema::{
    row::{RowBuf, RowRef},
    value::{Decimal, Value},
};
use tollgate_storage::{
    NoSummary, Store, Summary, Timeline, dynamic,
    tier::{FlushOptions, MemoryDisk, SegmentCache},
};

const DDL: &str = "CREATE TABLE sales (owner BIGINT NOT NULL, at TIMESTAMP NOT NULL, shop BIGINT NOT NULL,
        cents BIGINT, price DECIMAL, rate FLOAT, card VARCHAR(8), label VARCHAR(8))
        USING TTL 1 HOURS ON COLUMN at;
    PARTITION TABLE sales ON COLUMN owner;
    CREATE INDEX of_owner ON sales (owner, at);
    CREATE INDEX of_shop ON sales (shop, at);";

type Sale = Vec<(&'static str, Value)>;

/// The rows of key 0, which is the owner if there is one partition, and otherwise the shop.
struct Fixture {
    policy: Policy,
    stores: Vec<Store>,
    disks: Vec<MemoryDisk>,
    rows: Vec<(usize, RowBuf)>,
    random: SmallRng,
    covers_later_events: bool,
}

struct Inputs<'a> {
    timeline: Timeline<'a>,
    has_cache: bool,
    window_limit: usize,
    visited: Cell<usize>,
}

impl RuleInputs for Inputs<'_> {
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
        mut visit: impl FnMut(RowRef<'a>) -> bool,
    ) {
        self.timeline.visit(times, |row| {
            self.visited.update(|rows| rows + 1);
            visit(row)
        });
    }

    fn timeline(&self, _: usize, _: usize) -> Option<Timeline<'_>> {
        self.has_cache.then_some(self.timeline)
    }

    fn ordered_timeline(&self, entity: usize, history: usize) -> Option<Timeline<'_>> {
        self.timeline(entity, history)
    }

    fn window_limit(&self) -> usize {
        self.window_limit
    }

    fn is_listed(&self, _: usize, _: &Value) -> bool {
        false
    }
}

impl Fixture {
    fn new(partitions: usize, seed: u64) -> Fixture {
        Fixture::with_schema(DDL, partitions, seed)
    }

    fn with_schema(ddl: &str, partitions: usize, seed: u64) -> Fixture {
        let policy = Policy::new(ddl, "sales", &[]).entity("key", None, &[("sales", "sales", "at")]);
        let catalog = Arc::new(policy.catalog.clone());
        let (stores, disks) =
            (0..partitions).map(|_| (Store::new(catalog.clone()), MemoryDisk::default())).unzip();
        Fixture {
            policy,
            stores,
            disks,
            rows: Vec::new(),
            random: SmallRng::seed_from_u64(seed),
            covers_later_events: false,
        }
    }

    fn program(&self, chains: &[impl AsRef<str>], scan_limit: u32) -> Program {
        let mut compiler = self.policy.compiler();
        compiler.set_scan_limit(scan_limit);
        if self.covers_later_events {
            compiler.cover_later_events(1);
        }
        for text in chains.iter().map(|chain| format!("key.sales{}", chain.as_ref())) {
            compiler.value(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
        }

        compiler.finish()
    }

    fn random_sale(&mut self) -> Sale {
        let random = &mut self.random;
        let number = if random.random_ratio(1, 1500) { i64::MAX } else { random.random_range(-20..60) };
        let mut sale = vec![
            ("cents", Value::BigInt(number)),
            ("price", Value::Decimal(Decimal::new(random.random_range(-300..300), 2))),
            ("rate", Value::Float(number as f64 * -0.1)),
            ("card", Value::Varchar(random.random_range(0..70).to_string().replace('0', "\0"))),
            ("label", Value::from(*["ok", "ok", "bad", ""].choose(random).unwrap())),
        ];

        sale.retain(|_| random.random_ratio(9, 10));
        sale
    }

    fn insert(&mut self, second: i64, mut sale: Sale) {
        let partition = self.random.random_range(0..self.stores.len());
        sale.extend([
            ("owner", Value::BigInt(partition as i64)),
            ("at", Value::Timestamp(NOW + second * SECOND)),
        ]);

        let row = self.policy.row("sales", &sale);
        self.stores[partition].insert(self.policy.table("sales"), row.as_ref()).unwrap();
        self.rows.push((partition, row));
    }

    fn insert_random(&mut self, second: i64) {
        let sale = self.random_sale();
        self.insert(second, sale);
    }

    /// Deletes a row and returns its second.
    fn delete(&mut self, index: usize) -> i64 {
        let (partition, row) = self.rows.remove(index);
        let table = self.policy.table("sales");
        assert!(dynamic::delete_row(&mut self.stores[partition], table, row.as_ref()).unwrap());
        (row.as_ref().integer(8, 8) - NOW) / SECOND
    }

    /// Commits all writes and moves the rows to disk.
    fn flush(&mut self) {
        self.flush_with_cache(1 << 20);
    }

    fn flush_with_cache(&mut self, cache_bytes: u64) {
        let tables = &BTreeSet::from([self.policy.table("sales")]);
        let cache = &SegmentCache::new(cache_bytes);
        for (store, disk) in self.stores.iter_mut().zip(&mut self.disks) {
            store.release_to(store.mark());
            let flush = store.freeze().flush(FlushOptions { tables, bytes_min: 0, cache }, disk).unwrap();
            assert!(store.install(flush) && store.is_tiered());
        }
    }

    fn with_inputs<T>(&self, has_cache: bool, work: impl FnOnce(&Inputs<'_>) -> T) -> T {
        let stores = &Vec::from_iter(&self.stores);
        let index = (self.stores.len() > 1).then_some(1);
        let timeline = Timeline { stores, table: self.policy.table("sales"), index, key: &Value::BigInt(0) };
        work(&Inputs { timeline, has_cache, window_limit: usize::MAX, visited: Cell::new(0) })
    }

    fn disk_reads(&self) -> u64 {
        self.disks.iter().map(MemoryDisk::reads).sum()
    }

    /// Expires the rows of one partition before `second`, without updating `rows`.
    fn expire(&mut self, partition: usize, second: i64) {
        let table = self.policy.table("sales");
        assert!(self.stores[partition].expire(table, NOW + second * SECOND, 100_000).is_complete);
    }

    fn finish_builds(&mut self) {
        for store in &mut self.stores {
            assert!((0..1000).any(|_| !store.build_windows(100)), "the builds do not end");
        }
    }

    /// Evaluates with a window limit of 600 rows, and asserts that every value equals that of an unlimited
    /// scan. Returns the number of aggregates without a value, and the number of disk reads.
    fn observe_limited(&self, program: &Program, second: i64) -> (usize, u64) {
        let event = &self.policy.event(&numbered_sale(second));
        let observe = |inputs: &Inputs<'_>| program.observe(event, NOW + second * SECOND, inputs).values;
        let reads_before = self.disk_reads();
        let found = self.with_inputs(true, |inputs| {
            observe(&Inputs { window_limit: 600, visited: Cell::new(0), ..*inputs })
        });
        let reads = self.disk_reads() - reads_before;

        for (found, exact) in found.iter().zip(self.with_inputs(false, observe)) {
            assert_ne!(exact, Observed::ScanLimit);
            assert!(
                *found == exact || *found == Observed::ScanLimit,
                "{found:?} is not {exact:?} at {second}"
            );
        }

        (found.iter().filter(|found| **found == Observed::ScanLimit).count(), reads)
    }

    /// Returns the observations and the number of rows scanned. Asserts that they do not depend on the cache,
    /// and that those within the scan limit equal a plain scan.
    fn observe(&self, program: &Program, second: i64, sale: &Sale) -> (Vec<Observed>, usize) {
        let code = program.code();
        let event = &self.policy.event(sale);
        let at_us = NOW + second * SECOND;
        let observe =
            |inputs: &Inputs<'_>| (program.observe(event, at_us, inputs).values, inputs.visited.get());
        let (found, visited) = self.with_inputs(true, observe);
        let (uncached, _) = self.with_inputs(false, observe);

        for (query, node) in code.queries.iter().enumerate() {
            let Node::Aggregate(index) = *code.node(*node) else { unreachable!() };
            let text = program.source_text(code.info(*node).origin);
            assert_eq!(found[query], uncached[query], "{text} at {second} for {sale:?}");

            let expected: Observed = self.with_inputs(false, |inputs| {
                let latest_us = if self.covers_later_events { i64::MAX } else { at_us };
                let scope = Scope { latest_us, ..Scope::new(code, event, at_us, &found, &inputs) };
                let mut state = AggregateState::new(&code.aggregates[index as usize], &scope).unwrap();
                inputs.visit_history(0, 0, i64::MIN..=i64::MAX, |row| state.add(row));
                state.finish().into()
            });
            if found[query] != Observed::ScanLimit || self.rows.len() <= program.scan_limit() {
                assert_eq!(found[query], expected, "{text} at {second} for {sale:?}");
            }
        }

        (found, visited)
    }
}

const WINDOWS: &[&str] = &[
    "",
    ".within('100s')",
    ".within('130s').older_than('20s')",
    ".around('90s')",
    ".this('hour')",
    ".since(now - duration('70s'))",
];

const FILTERS: &[&str] = &[
    "true",
    "p.label == 'ok'",
    "p.cents == 7",
    "p.cents * 2 > 0",
    "p.card != card",
    "p.label == label",
    "p.label == 'ok' && p.card != card",
    "label == p.label && !(p.cents == cents)",
    "p.cents > cents",
    "cents * 2 >= p.cents + 1",
    "p.cents >= cents - 9 && p.cents < cents + 9 && p.cents != cents",
    "p.card < card",
    "p.price <= price && cents > 0",
    "p.rate >= rate",
    "!given(card) || p.card != card",
    "p.label == label || cents > 30",
    "now - p.at >= duration('10s') && p.label == label",
    "now - p.at < duration('80s')",
    "p.at < now && p.at >= now - duration('90s')",
    "p.cents == 7 && p.price + price > 0",
    "p.card == card || p.cents == cents",
];

const REDUCERS: &[&str] = &[
    ".size()",
    ".exists(p, p.card == card)",
    ".exists(p, p.label == 'none')",
    ".all(p, p.cents <= cents + 50)",
    ".all(p, p.label != card)",
    ".map(p, p.card).distinct().size()",
    ".map(p, p.cents).distinct().size()",
    ".map(p, p.rate).distinct().size()",
    ".map(p, p.cents).distinct().sum()",
    ".map(p, p.cents).distinct().median()",
    ".map(p, p.cents).distinct().first()",
    ".sum(p, p.cents)",
    ".sum(p, p.rate)",
    ".avg(p, p.price)",
    ".stddev(p, p.cents)",
    ".stddev(p, p.price)",
    ".stddev(p, p.rate)",
    ".min(p, p.cents)",
    ".max(p, p.cents)",
    ".max(p, p.rate)",
    ".min(p, p.card)",
    ".max(p, p.at)",
    ".percentile(p, p.cents, 95)",
    ".median(p, p.rate)",
    ".first().card",
    ".last().cents",
    ".first(p, p.price)",
    ".last(p, p.card)",
    ".recent(3).sum(p, p.cents)",
    ".session('30s').size()",
];

#[test]
fn hot_keys_match_a_plain_scan_under_random_changes() {
    for seed in 0..6 {
        let mut fixture = Fixture::new(1 + seed as usize % 3, seed);
        fixture.covers_later_events = seed >= 3;
        let mut random = SmallRng::seed_from_u64(seed);
        let chains: Vec<_> = REDUCERS
            .iter()
            .chain(REDUCERS)
            .map(|reducer| {
                let count = *[0, 1, 1, 1, 2].choose(&mut random).unwrap();
                let filters: String = FILTERS
                    .sample(&mut random, count)
                    .map(|filter| format!(".filter(p, {filter})"))
                    .collect();
                format!("{}{filters}{reducer}", WINDOWS.choose(&mut random).unwrap())
            })
            .collect();

        let program = fixture.program(&chains, if seed % 2 == 0 { 10_000 } else { 150 });
        for row in -270..0 {
            fixture.insert_random(row / 2);
        }

        for now in -12..12 {
            let marks: Vec<_> = fixture.stores.iter().map(Store::mark).collect();
            let rows = fixture.rows.clone();
            let relabeled = fixture.delete(random.random_range(0..rows.len()));
            fixture.delete(0);

            for second in [now, now, relabeled, now - random.random_range(0..150)] {
                fixture.insert_random(second);
            }

            let sale = fixture.random_sale();
            fixture.observe(&program, now - [0, 0, 0, 1, 5, -3, 60, 110].choose(&mut random).unwrap(), &sale);
            if random.random_ratio(1, 4) {
                for (store, mark) in fixture.stores.iter_mut().zip(marks) {
                    store.rollback_to(mark);
                }
                fixture.rows = rows;
            } else if random.random_ratio(1, 8) {
                fixture.flush();
            }
        }
    }
}

fn numbered_sale(number: i64) -> Sale {
    let card = Value::Varchar(number.to_string());
    let rate = Value::Float(number as f64 / 10.0);
    let label = Value::from(if number == 5 { "bad" } else { "ok" });
    vec![("cents", Value::BigInt(number)), ("card", card), ("rate", rate), ("label", label)]
}

#[test]
fn a_hot_key_is_scanned_only_once() {
    let chains = [
        ".filter(p, p.label == label && p.card != card).map(p, p.card).distinct().size()",
        ".filter(p, p.card != card).map(p, p.cents).distinct().size()",
        ".filter(p, !given(price) || p.price != price).size()",
        ".exists(p, p.card == card && now - p.at >= duration('1m'))",
        ".all(p, p.cents < cents)",
        ".min(p, p.cents)",
        ".max(p, p.cents)",
        ".avg(p, p.rate)",
        ".stddev(p, p.cents)",
        ".median(p, p.cents)",
        ".first().card",
        ".filter(p, p.label == 'bad').last().card",
        // The event has no price.
        ".exists(p, p.price == price)",
        ".filter(p, p.label == 'none').exists(p, p.price == price)",
        // These scan, but only the candidates.
        ".filter(p, p.label == 'bad').exists(p, p.cents + cents < 0)",
        ".filter(p, p.label == 'bad').recent(2).size()",
    ];

    for partitions in [1, 3] {
        let mut fixture = Fixture::new(partitions, 0);
        let program = fixture.program(&chains, 100);
        for second in 0..1000 {
            fixture.insert(second, numbered_sale(second));
        }

        for second in [1000, 1003, 1001] {
            let (found, visited) = fixture.observe(&program, second, &numbered_sale(second));
            assert!(!found.contains(&Observed::ScanLimit));
            assert!(second == 1000 || visited < 60, "{visited} rows");
            fixture.insert(second, numbered_sale(second));
            fixture.flush();
        }
    }
}

#[test]
fn late_event_of_a_hot_key_reads_few_rows() {
    let chains = [
        ".within('100s').sum(p, p.cents)",
        ".within('1h').size()",
        ".map(p, p.card).distinct().size()",
        ".filter(p, p.label == 'bad').last().card",
        ".recent(3).sum(p, p.cents)",
    ];

    for partitions in [1, 3] {
        let mut fixture = Fixture::new(partitions, 0);
        fixture.covers_later_events = true;
        let program = fixture.program(&chains, 100);
        for second in 0..2000 {
            fixture.insert(second, numbered_sale(second));
        }
        fixture.observe(&program, 2000, &numbered_sale(2000));

        let (found, visited) = fixture.observe(&program, 1990, &numbered_sale(1990));
        assert_eq!(found[..3], [(1891..2000).sum(), 2000, 2000].map(Observed::Integer));
        assert!(visited < 120, "{visited} rows");

        // The short window ends long before the newest row.
        let (found, _) = fixture.observe(&program, 1000, &numbered_sale(1000));
        assert_eq!(found[..3], [(901..1100).sum(), 2000, 2000].map(Observed::Integer));
        assert_eq!(found[3..], [Observed::Text("5".into()), Observed::Integer(3000)]);
    }
}

#[test]
fn statistics_of_long_windows_are_accurate() {
    let mut fixture = Fixture::new(1, 0);
    for second in 0..1000 {
        fixture.insert(second, numbered_sale(second));
    }

    let deviation = (1000.0 * 1001.0 / 12.0_f64).sqrt();
    for (chain, expected) in [
        (".stddev(p, p.cents - 9000000000000000000)", deviation),
        (".stddev(p, p.cents * 0.01)", deviation / 100.0),
        (".stddev(p, p.rate - 70)", deviation / 10.0),
        (".avg(p, -p.rate)", -49.95),
        // These values have no fixed-point form.
        (".sum(p, p.rate * 1e-30)", 49_950e-30),
    ] {
        let (found, _) = fixture.observe(&fixture.program(&[chain], 100), 1000, &Sale::new());
        assert!(
            matches!(found[0], Observed::Float(value) if (value / expected - 1.0).abs() < 1e-13),
            "{chain}: {found:?}"
        );
    }
}

#[test]
fn the_scan_limit_is_exact_and_ignores_the_order_of_ties() {
    for (partitions, rows, seconds) in [(1, 200, 1), (1, 201, 1), (3, 200, 0), (3, 201, 0), (1, 900, 0)] {
        let mut fixture = Fixture::new(partitions, 0);
        for number in 0..rows {
            fixture.insert(number * seconds, numbered_sale(number));
        }

        let observe =
            |chain| fixture.observe(&fixture.program(&[chain], 200), rows, &numbered_sale(rows - 1));
        let (found, visited) = observe(".sum(p, p.cents + cents)");
        assert_eq!(found[0] == Observed::ScanLimit, rows > 200);
        assert!(visited < 400, "{visited} rows");

        let (found, _) = observe(".exists(p, p.cents == cents || p.card == card)");
        assert_eq!(
            found[0],
            if rows > 200 && seconds == 0 { Observed::ScanLimit } else { Observed::Bool(true) }
        );
        assert_eq!(observe(".recent(300).size()").0, [Observed::Integer(rows.min(300))]);
    }
}

#[test]
fn nested_scans_share_a_larger_limit() {
    for (rows, expected) in
        [(141, Observed::Bool(false)), (142, Observed::ScanLimit), (900, Observed::ScanLimit)]
    {
        let mut fixture = Fixture::new(1, 0);
        for number in 0..rows {
            fixture.insert(number, numbered_sale(number));
        }

        let program = fixture.program(&[".exists(a, key.sales.exists(b, a.cents + b.cents < 0))"], 200);
        assert_eq!(fixture.observe(&program, rows, &Sale::new()).0, [expected]);
    }
}

/// Aggregates that need running totals or a summary of a long window.
const LONG_CHAINS: [&str; 7] = [
    ".size()",
    ".within('2000s').sum(p, p.cents)",
    ".map(p, p.card).distinct().size()",
    ".within('2000s').min(p, p.cents)",
    ".within('1d').median(p, p.cents)",
    ".first().at",
    ".filter(p, p.label == 'bad').exists(p, p.cents + cents < 0)",
];

/// Returns a key with one row per second, nearly none of which stay in memory.
fn key_on_disk(partitions: usize, rows: i64) -> Fixture {
    let mut fixture = Fixture::new(partitions, 0);
    for second in 0..rows {
        fixture.insert(second, numbered_sale(second));
    }

    fixture.flush_with_cache(16 << 10);
    fixture
}

#[test]
fn a_very_large_key_is_read_in_steps_and_then_follows_expiry() {
    const ROWS: i64 = 6000;

    for partitions in [1, 3] {
        for chain in LONG_CHAINS {
            let mut fixture = key_on_disk(partitions, ROWS);
            let program = fixture.program(&[chain, ".within('50s').size()"], 100);
            let (missing, first_reads) = fixture.observe_limited(&program, ROWS);
            assert_eq!(missing, 1, "{chain}");

            let reads_before = fixture.disk_reads();
            fixture.finish_builds();
            assert!(first_reads < fixture.disk_reads() - reads_before, "{chain}");

            for step in 1..4 {
                for partition in 0..partitions {
                    fixture.expire(partition, 4 * step);
                }

                // A rebuild would exceed the window limit.
                let (missing, _) = fixture.observe_limited(&program, ROWS + step);
                assert_eq!(missing, 0, "{chain} in {partitions} partitions");
            }
        }
    }
}

/// Returns an empty fixture with a second timestamp, `seen`, and a TTL on `column`.
fn expiring_by(column: &str, partitions: usize, seed: u64) -> Fixture {
    let ddl = DDL.replace("rate FLOAT", "rate FLOAT, seen TIMESTAMP NOT NULL");
    Fixture::with_schema(&ddl.replace("COLUMN at", &format!("COLUMN {column}")), partitions, seed)
}

#[test]
fn a_very_large_key_follows_rows_that_expire_out_of_order() {
    const ROWS: i64 = 3000;

    for partitions in [1, 2] {
        let mut fixture = expiring_by("seen", partitions, 0);
        for second in 0..ROWS {
            let seen = Value::Timestamp(NOW + second * 997 % ROWS * SECOND);
            fixture.insert(second, [numbered_sale(second), vec![("seen", seen)]].concat());
        }
        fixture.flush_with_cache(16 << 10);

        let program = fixture.program(&LONG_CHAINS, 100);
        fixture.observe_limited(&program, ROWS);
        fixture.finish_builds();

        for step in 1..6 {
            fixture.expire(step as usize % partitions, 40 * step);
            assert_eq!(fixture.observe_limited(&program, ROWS + step).0, 0);
        }
    }
}

#[test]
fn an_overflowing_row_leaves_plain_counts_and_later_windows_exact() {
    let mut fixture = key_on_disk(1, 2000);
    fixture.insert(0, vec![("cents", Value::BigInt(i64::MAX))]);
    let chains = [".sum(p, p.cents * 2)", ".within('1000s').sum(p, p.cents * 2)", ".size()"];
    let program = fixture.program(&chains, 100);

    fixture.observe_limited(&program, 2000);
    fixture.finish_builds();
    assert_eq!(fixture.observe_limited(&program, 2000).0, 1);
}

#[test]
fn decisions_alone_finish_a_build() {
    let fixture = key_on_disk(1, 800);
    let program = fixture.program(&LONG_CHAINS, 100);
    assert!((0..50).any(|_| fixture.observe_limited(&program, 800).0 == 0));
}

#[test]
fn totals_grow_backward_in_steps() {
    let mut fixture = key_on_disk(1, 4000);
    let program = fixture.program(&[".within('1000s').sum(p, p.cents)"], 100);
    for second in [4000, 1000] {
        assert_eq!(fixture.observe_limited(&program, second).0, 1);
        fixture.finish_builds();
        assert_eq!(fixture.observe_limited(&program, second).0, 0);
    }
}

#[test]
fn unfinished_builds_match_a_plain_scan_under_writes_expiry_and_rollback() {
    for seed in 0..6 {
        let mut fixture = expiring_by(if seed < 4 { "at" } else { "seen" }, 1 + seed as usize % 2, seed);
        let mut random = SmallRng::seed_from_u64(seed);
        let program = fixture.program(&LONG_CHAINS, 100);
        let insert = |fixture: &mut Fixture, second: i64| {
            let seen = Value::Timestamp(NOW + (second + fixture.random.random_range(-50..50)) * SECOND);
            fixture.insert(second, [numbered_sale(second), vec![("seen", seen)]].concat());
        };

        for row in 0..1350 {
            insert(&mut fixture, row / 3 * 5);
        }
        fixture.flush_with_cache(16 << 10);

        let mut exact_rounds = 0;
        for now in (2250..2850).step_by(10) {
            let partition = random.random_range(0..fixture.stores.len());
            let mark = fixture.stores[partition].mark();
            insert(&mut fixture, now);
            insert(&mut fixture, random.random_range(0..now));
            fixture.expire(partition, now - random.random_range(2200..2250));

            let second = now - [0, 0, 0, 0, 30, -30, 1500].choose(&mut random).unwrap();
            fixture.observe_limited(&program, second);
            match random.random_range(0..8) {
                0 => fixture.stores[partition].rollback_to(mark),
                1 => fixture.flush_with_cache(16 << 10),
                2 | 3 => fixture.finish_builds(),
                _ => _ = fixture.stores[partition].build_windows(70),
            }

            exact_rounds += usize::from(fixture.observe_limited(&program, now).0 == 0);
        }

        assert!(exact_rounds > 0, "seed {seed}");
    }
}

#[test]
fn rows_with_one_timestamp_are_read_in_steps() {
    const ROWS: i64 = 12_000;

    let mut fixture = Fixture::new(1, 0);
    for number in 0..ROWS {
        fixture.insert(0, numbered_sale(number));
    }
    fixture.flush_with_cache(16 << 10);

    for chain in LONG_CHAINS[..6].iter().chain(&[".first().card", ".last().card"]) {
        let program = fixture.program(&[chain], 100);
        let (_, reads) = fixture.observe_limited(&program, 10);
        assert!(reads < ROWS as u64 / 2, "{chain}: {reads} reads");

        let mut reads_before = fixture.disk_reads();
        while fixture.stores[0].build_windows(100) {
            assert!(fixture.disk_reads() - reads_before < ROWS as u64 / 2, "{chain}");
            reads_before = fixture.disk_reads();
        }

        let (missing, reads) = fixture.observe_limited(&program, 11);
        assert!(missing == 0 && reads < ROWS as u64 / 2, "{chain}: {missing} missing, {reads} reads");
    }
}

#[test]
fn builds_within_a_timestamp_survive_writes_flushes_and_expiry() {
    for seed in 0..3 {
        let mut fixture = Fixture::new(1, seed);
        let mut random = SmallRng::seed_from_u64(seed);
        let program = fixture.program(&[&LONG_CHAINS[..6], &[".first().card"]].concat(), 100);
        for number in 0..4500 {
            fixture.insert(number % 3 * 500, numbered_sale(number));
            // The timestamps have rows in memory, in both tiers, or on disk.
            if number == [-1, 2000, 4499][seed as usize] {
                fixture.flush_with_cache(16 << 10);
            }
        }

        for now in [1500, 2200, 1900, 2700] {
            for step in 0..4 {
                fixture.observe_limited(&program, now + step);
                for number in 0..10 {
                    let second = fixture.delete(random.random_range(0..fixture.rows.len()));
                    fixture.insert(second, numbered_sale(-number));
                    fixture.stores[0].build_windows(150);
                }
                if random.random_ratio(1, 4) {
                    fixture.flush_with_cache(16 << 10);
                }
            }

            fixture.finish_builds();
            assert_eq!(fixture.observe_limited(&program, now + 4).0, 0, "seed {seed} at {now}");
        }

        fixture.expire(0, 1);
        fixture.observe_limited(&program, 2710);
        fixture.finish_builds();
        assert_eq!(fixture.observe_limited(&program, 2710).0, 0, "seed {seed}");
    }
}

/// Totals and a summary whose windows exceed the window limit of [`Fixture::observe_limited`].
const SLIDING_CHAINS: [&str; 2] = [".within('2000s').sum(p, p.cents)", ".within('2000s').min(p, p.cents)"];

#[test]
fn late_and_current_events_do_not_cancel_each_others_builds() {
    let mut fixture = key_on_disk(1, 6000);
    let program = fixture.program(&SLIDING_CHAINS, 100);
    for second in [2500, 6000, 2500] {
        fixture.observe_limited(&program, second);
    }
    fixture.finish_builds();
    assert_eq!(fixture.observe_limited(&program, 6000).0, 0);

    for second in [5750, 5500, 5250].into_iter().chain([1500; 10]) {
        fixture.observe_limited(&program, second);
    }
    assert_eq!(fixture.observe_limited(&program, 6001).0, 0);

    fixture.finish_builds();
    fixture.observe_limited(&program, 1500);
    fixture.finish_builds();
    for second in [1501, 6002, 1502] {
        assert_eq!(fixture.observe_limited(&program, second).0, 0, "at {second}");
    }
}

#[test]
fn a_quiet_key_keeps_its_summary_and_catches_up_without_further_events() {
    let mut fixture = key_on_disk(1, 2000);
    let program = fixture.program(&SLIDING_CHAINS[1..], 100);
    for second in [2000, 3300] {
        assert_eq!(fixture.observe_limited(&program, second).0, 1);
        fixture.finish_builds();
        assert_eq!(fixture.observe_limited(&program, second).0, 0);
    }

    for second in 10_000..70_000 {
        fixture.insert(second, Sale::new());
    }
    assert_eq!(fixture.observe_limited(&program, 3301).0, 0);
}

#[test]
fn nested_scans_stop_within_a_timestamp() {
    let mut fixture = Fixture::new(1, 0);
    for number in 0..700 {
        fixture.insert(0, numbered_sale(number));
    }

    let program = fixture.program(&[".exists(a, key.sales.exists(b, a.cents + b.cents < 0))"], 600);
    let (found, visited) = fixture.observe(&program, 1, &Sale::new());
    assert!(found == [Observed::ScanLimit] && visited < 600 * 400, "{visited} rows");
}

#[test]
fn a_window_after_the_rows_on_disk_reads_none_of_them() {
    let mut fixture = key_on_disk(1, 1000);
    let chains = Vec::from_iter(REDUCERS.iter().map(|reducer| format!(".within('1h'){reducer}")));
    let program = fixture.program(&chains, 1000);
    for second in 10_000..10_200 {
        if second % 90 == 10 {
            assert_eq!(fixture.observe_limited(&program, second), (0, 0));
        }
        fixture.insert(second, numbered_sale(second));
    }
}

/// A summary that counts its changes and claims a fixed size.
#[derive(Debug)]
struct Probe(Arc<AtomicUsize>, usize);

impl Summary for Probe {
    fn change(&mut self, _: RowRef<'_>, _: i64) {
        self.0.fetch_add(1, Relaxed);
    }

    fn bytes(&self) -> usize {
        self.1
    }
}

#[test]
fn summaries_read_only_window_edges_and_are_evicted_when_idle() {
    const BYTES: u64 = 1 << 24;

    let mut fixture = Fixture::new(2, 0);
    let changes = Arc::new(AtomicUsize::new(0));
    for second in 0..1000 {
        fixture.insert(second, Sale::new());
    }

    let slide = |fixture: &Fixture, second: i64| {
        let span = (NOW + (second - 50) * SECOND, NOW + second * SECOND);
        let create = || Probe(changes.clone(), BYTES as usize);
        let rows = fixture
            .with_inputs(true, |inputs| {
                inputs.timeline.summarize(1, span, usize::MAX, create, |_, rows| rows)
            })
            .ok()?;
        assert_eq!(rows, 50);
        Some(changes.swap(0, Relaxed))
    };

    let work = [900, 901, 901, 898, 100, 899, 100, 100, 100, 100].map(|second| slide(&fixture, second));
    assert_eq!(work, [Some(50), Some(2), Some(0), Some(6), None, Some(2), None, None, None, Some(50)]);

    let bytes = |fixture: &Fixture| {
        fixture.stores[0].memory()[usize::from(fixture.policy.table("sales"))].index_bytes
    };
    assert!(bytes(&fixture) > BYTES);

    for second in 1000..30_000 {
        fixture.insert(second, Sale::new());
    }

    assert!(bytes(&fixture) < BYTES);
    assert_eq!(slide(&fixture, 100), Some(50));
}

#[test]
fn a_summary_that_does_not_fit_is_not_attempted_by_every_read() {
    let fixture = key_on_disk(1, 200);
    let changes = Arc::new(AtomicUsize::new(0));
    for _ in 0..20 {
        let create = || Probe(changes.clone(), 1 << 40);
        let result = fixture.with_inputs(true, |inputs| {
            inputs.timeline.summarize(1, (0, i64::MAX), 100, create, |_, rows| rows)
        });
        assert_eq!(result, Err(NoSummary::TooLarge));
    }

    assert_eq!(changes.load(Relaxed), 1);
}
