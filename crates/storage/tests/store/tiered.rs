//! Tests for tiered tables that the model of `random_work` does not cover: timelines, totals, long
//! keys, caching, read failures and the disk format.

use crate::{
    flusher::{Flusher, sections},
    golden::{hex, lines},
};
use expect_test::expect_file;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IteratorRandom};
use std::{ops::Bound::Unbounded, sync::Arc};
use tollgate_schema::{
    ddl, record,
    row::{RowBuf, RowRef},
    value::Value,
};
use tollgate_storage::{
    Measure, RowCow, Store, Summands, Summary, Timeline, dynamic,
    tier::{Direction, DiskError, MemoryDisk, ReadLimit, SegmentCache},
};

const DDL: &str = "
    CREATE TABLE events (k VARCHAR(99999 BYTES) NOT NULL, at TIMESTAMP NOT NULL, n BIGINT,
        s VARCHAR(99999 BYTES)) USING TTL 1 SECONDS ON COLUMN at;
    PARTITION TABLE events ON COLUMN k;
    CREATE INDEX by_k ON events (k, at);
    CREATE INDEX by_s ON events (s, at);
    CREATE TABLE decisions (k VARCHAR(99999 BYTES) NOT NULL, at TIMESTAMP NOT NULL, n BIGINT,
        s VARCHAR(99999 BYTES), PRIMARY KEY (k));
    CREATE INDEX in_order ON decisions (at)";
const EVENTS: u16 = 0;
const DECISIONS: u16 = 1;

fn new_store() -> Store {
    Store::new(Arc::new(ddl::parse(DDL).unwrap()))
}

fn row(store: &Store, key: &str, at: i64, number: i64, text: &str) -> RowBuf {
    let values = [key.into(), Value::Timestamp(at), Value::BigInt(number), text.into()];
    let mut row = RowBuf::default();
    record::encode_row(store.catalog().table(EVENTS), &values, 0, &mut row.fixed, &mut row.tail).unwrap();
    row
}

fn insert(store: &mut Store, table: u16, key: &str, at: i64) {
    store.insert(table, row(store, key, at, 1, "secret").as_ref()).unwrap();
}

fn alter(store: &mut Store, statement: &str) {
    let mut catalog = (**store.catalog()).clone();
    ddl::change(&mut catalog, statement).unwrap();
    store.change_catalog(&Arc::new(catalog), 0).unwrap();
}

fn key(text: &str) -> Vec<u8> {
    [b"\x01", text.as_bytes(), b"\0\0"].concat()
}

fn owned<'a>(rows: impl Iterator<Item = RowCow<'a>>) -> Vec<RowBuf> {
    rows.map(|row| row.row().to_buf()).collect()
}

#[derive(Debug)]
struct SumOfN;

impl Summands for SumOfN {
    fn add(&self, row: RowRef<'_>, totals: &mut [i128]) {
        totals[0] += i128::from(row.integer(8, 8));
    }
}

/// Returns a measure with two edges that sums the second 8-byte column.
pub(crate) fn sum_of_n() -> Measure {
    Measure { signature: 1, width: 1, edges: 2, summands: Arc::new(SumOfN) }
}

fn total(store: &Store, index: Option<usize>, key: &str, edges_us: [i64; 2]) -> i128 {
    let totals = Timeline { stores: &[store], table: EVENTS, index, key: &key.into() }
        .totals(&sum_of_n(), &edges_us, usize::MAX)
        .unwrap();
    totals[1] - totals[0]
}

fn newest(store: &Store, index: Option<usize>, key: &str, until_us: i64) -> Vec<RowBuf> {
    let mut rows = Vec::new();
    Timeline { stores: &[store], table: EVENTS, index, key: &key.into() }.visit(i64::MIN..=until_us, |row| {
        rows.push(row.to_buf());
        rows.len() < 20
    });
    rows
}

fn visited<'a>(store: &'a Store, text: &str, until_us: i64) -> Vec<RowRef<'a>> {
    let history = store.history_bytes(EVENTS, &key(text)).up_to(until_us);
    let mut rows = Vec::new();
    let mut push = |row| {
        rows.push(row);
        true
    };

    history.visit(&mut push);
    history.visit_without_strings(push);
    rows
}

/// Applies the same random writes to a tiered and an untiered store, and compares their reads.
fn compare_with_memory(seed: u64, texts: &[&str], steps: i64, writes: usize) {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut flusher = Flusher::new(seed);
    let mut memory = new_store();
    let mut tiered = new_store();
    let text = |random: &mut SmallRng| texts[random.random_range(0..texts.len())];

    for now in (0..steps).map(|step| 4 * step) {
        let memory_mark = memory.mark();
        let tiered_mark = tiered.mark();
        for _ in 0..writes {
            let table = if random.random_ratio(1, 5) { DECISIONS } else { EVENTS };
            let old = if random.random_ratio(1, 4) { memory.scan(table).choose(&mut random) } else { None };
            let old = old.map(|row| row.row().to_buf());
            let at = now - random.random_range(0..30);
            let number = random.random_range(1..4);
            let new = row(&memory, text(&mut random), at, number, text(&mut random));

            let [expected, found] = [&mut memory, &mut tiered].map(|store| match &old {
                Some(old) => dynamic::delete_row(store, table, old.as_ref()),
                None => store.insert(table, new.as_ref()).map(|()| true),
            });
            assert_eq!(found, expected);
        }

        flusher.step(&mut tiered);
        if random.random_ratio(1, 6) {
            memory.rollback_to(memory_mark);
            flusher.without_reads(|| tiered.rollback_to(tiered_mark));
        }

        tiered.release_to(tiered.mark());
        assert_eq!(tiered.take_effects(), memory.take_effects());

        for index in [None, Some(1)] {
            let key = text(&mut random);
            let until_us = now - random.random_range(0..20);
            let edges_us = [now / 4 - random.random_range(0..9), until_us];
            assert_eq!(total(&tiered, index, key, edges_us), total(&memory, index, key, edges_us));
            assert!(newest(&tiered, index, key, until_us) == newest(&memory, index, key, until_us));
            assert!(visited(&tiered, key, until_us) == visited(&memory, key, until_us));
        }
    }

    assert!(tiered.is_tiered());
    for mut store in [flusher.reload(&tiered), tiered] {
        assert_eq!(store.state_digest(), memory.state_digest());
        // The new index is not on disk yet, and a small cache makes the fallback take several passes.
        alter(&mut store, "CREATE INDEX by_z ON events (n)");
        alter(&mut memory, "DROP INDEX by_z IF EXISTS; CREATE INDEX by_z ON events (n)");
        flusher.cache.set_capacity(32 << 10);

        for (index, direction) in
            (0..3).flat_map(|index| [(index, Direction::Forward), (index, Direction::Backward)])
        {
            let rows = |store: &Store| {
                owned(store.reader(EVENTS).index_range(index, Unbounded, Unbounded, direction))
            };
            assert!(rows(&store) == rows(&memory), "index {index}, {direction:?}");
        }
    }
}

#[test]
fn timelines_and_totals_do_not_depend_on_residency() {
    for seed in 0..2 {
        compare_with_memory(seed, &["a", "a", "a", "b"], 200, 14);
    }
}

#[test]
fn keys_beyond_the_disk_limit_are_supported() {
    let long = "b".repeat(5000);
    let longer = "b".repeat(70_000);
    compare_with_memory(1, &["a", "b", "c", "d", &long, &longer], 40, 3);
}

/// Returns a store with 2,000 disk rows, at consecutive times and in `keys` keys.
fn spilled_events(keys: i64) -> (Store, Flusher) {
    let mut store = new_store();
    let mut flusher = Flusher::new(0);
    for at in 0..2000 {
        insert(&mut store, EVENTS, &(at % keys).to_string(), at);
    }

    flusher.evict(&mut store);
    (store, flusher)
}

fn delete(store: &mut Store, at: i64) {
    assert!(store.delete_equal(EVENTS, row(store, "0", at, 1, "secret").as_ref()).unwrap());
}

#[test]
fn scattered_updates_do_not_pin_whole_histories() {
    let (mut store, flusher) = spilled_events(10);
    let changes: Vec<_> = (1000..1010)
        .map(|at| {
            let [old, new] = [1, 2].map(|number| row(&store, &(at % 10).to_string(), at, number, "secret"));
            dynamic::RowChange { old, new: Some(new) }
        })
        .collect();

    dynamic::change_rows(&mut store, EVENTS, &changes).unwrap();
    assert!(flusher.cache.stats().bytes < 10 * 1000, "{:?}", flusher.cache.stats());
}

#[test]
fn bulk_deletes_read_segments_and_later_reads_skip_them() {
    let (mut store, flusher) = spilled_events(1);
    let retained = [1500, 1499, 1497, 700];
    let reads = flusher.disk.reads();
    for at in (0..2000).filter(|at| !retained.contains(at)) {
        delete(&mut store, at);
    }

    assert!(flusher.disk.reads() - reads < 2500, "{}", flusher.disk.reads() - reads);

    let times = visited(&store, "0", 2000).into_iter().map(|row| row.integer(0, 8));
    assert_eq!((Vec::from_iter(times), total(&store, None, "0", [0, 2000])), (retained.repeat(2), 4));

    insert(&mut store, EVENTS, "0", 2000);
    let hits = flusher.cache.stats().hits;
    store.history_bytes(EVENTS, &key("0")).visit(|_| false);
    assert_eq!(flusher.cache.stats().hits - hits, 0, "a newer row is found without passing deleted ones");
}

#[test]
fn deletes_read_the_rows_of_a_crowded_timestamp_only_once() {
    const ROWS: i64 = 20_000;

    let (mut store, mut flusher) = spilled_events(1);
    flusher.cache.set_capacity(1 << 20);
    let text = "x".repeat(100);
    for number in 0..ROWS {
        store.insert(EVENTS, row(&store, "a", 5, number, &format!("{text}{number}")).as_ref()).unwrap();
    }
    flusher.evict(&mut store);

    let reads = flusher.disk.reads();
    for number in (0..ROWS).step_by(1000) {
        let row = row(&store, "a", 5, number, &format!("{text}{number}"));
        assert!(store.delete_equal(EVENTS, row.as_ref()).unwrap());
        assert!(!store.delete_equal(EVENTS, row.as_ref()).unwrap());
    }

    assert!(flusher.disk.reads() - reads < 2 * ROWS as u64);
    assert!(flusher.cache.stats().bytes <= 1 << 20);
}

#[test]
fn cached_rows_are_compact() {
    let (store, flusher) = spilled_events(5);
    for number in 0..5 {
        assert_eq!(store.history_bytes(EVENTS, &key(&number.to_string())).len(), 400);
    }
    assert!(flusher.cache.stats().bytes < store.memory()[0].disk_bytes + 8 * 2000);
}

#[test]
fn flushes_build_a_new_index_in_steps_across_writes_and_restarts() {
    let (mut store, mut flusher) = spilled_events(1);
    flusher.cache.set_capacity(100_000);
    alter(&mut store, "CREATE INDEX by_z ON events (n)");
    assert_eq!(store.index_progress(), (0, 2000));

    let mut steps = 0;
    while store.has_unbuilt_indexes() {
        delete(&mut store, steps);
        delete(&mut store, 1999 - steps);
        insert(&mut store, EVENTS, "", 3000 + steps);
        store = flusher.reload(&store);
        steps += 1;
        assert_eq!(store.index_range(EVENTS, 2, Unbounded, Unbounded).count() as i64, 2000 - steps);
    }

    assert!((3..10).contains(&steps), "{steps}");
}

#[test]
fn only_transactions_are_limited_in_their_reads() {
    let (mut store, mut flusher) = spilled_events(1);
    insert(&mut store, EVENTS, "", 3000);
    store = flusher.reload(&store);
    alter(&mut store, "CREATE INDEX by_z ON events (n)");
    let by_index = || store.index_range(EVENTS, 2, Unbounded, Unbounded).count();

    let limit = ReadLimit::start(100);
    let error = flusher.without_reads(|| DiskError::catch(by_index)).unwrap_err();
    assert!(error.to_string().contains("is being built"), "{error}");
    assert_eq!(store.stream_rows(EVENTS).take(50).count(), 50);
    assert!(!limit.is_exceeded());

    assert!(DiskError::catch(|| store.stream_rows(EVENTS).take(50).count()).is_err());
    assert!(limit.is_exceeded());

    drop(limit);
    assert_eq!(by_index(), 2001);
}

#[test]
fn flushes_remove_a_dropped_column_in_steps() {
    let (mut store, mut flusher) = spilled_events(5);
    flusher.cache.set_capacity(100_000);
    alter(&mut store, "ALTER TABLE events DROP COLUMN s CASCADE");
    assert!(has_secret(&mut store, &mut flusher));

    alter(&mut store, "ALTER TABLE events ADD COLUMN c SMALLINT DEFAULT 7");
    let digest = store.state_digest();
    while store.needs_maintenance() {
        store = flusher.reload(&store);
        assert_eq!(store.state_digest(), digest);
    }

    assert!(!has_secret(&mut store, &mut flusher));
}

/// Flushes the store, and returns whether its trees contain the text that `insert` writes.
fn has_secret(store: &mut Store, flusher: &mut Flusher) -> bool {
    let flush = flusher.flush(&store.freeze()).unwrap();
    let bytes = Vec::from_iter(flush.trees().values().flat_map(|tree| MemoryDisk::encode(&**tree)));
    assert!(store.install(flush));

    bytes.windows(6).any(|window| window == b"secret")
}

#[test]
fn new_ttl_applies_before_the_next_flush() {
    let catalog = ddl::parse(&DDL.replace("USING TTL 1 SECONDS ON COLUMN at", "")).unwrap();
    let mut store = Store::new(catalog.into());

    for at in 0..20 {
        insert(&mut store, EVENTS, &format!("{}", at % 7), at);
    }

    Flusher::new(0).spill(&mut store);
    store.change_catalog(new_store().catalog(), 0).unwrap();
    assert_eq!(store.expire(EVENTS, 8, 5).rows, 8);
    assert_eq!(store.scan(EVENTS).map(|row| 1 << row.row().integer(0, 8)).sum::<u32>(), 0xF_FF00);
}

#[test]
fn digest_omits_the_expired_rows_of_a_split_bucket() {
    let (mut store, _) = spilled_events(1);

    // A histogram bucket covers several of the 2,000 timestamps, so these cutoffs fall inside one.
    for cutoff in [1001, 1003, 1999] {
        let mut expected = new_store();
        for at in cutoff..2000 {
            insert(&mut expected, EVENTS, "0", at);
        }

        assert!(store.expire(EVENTS, cutoff, 10).is_complete);
        assert_eq!(store.freeze().table_digest(EVENTS), expected.freeze().table_digest(EVENTS), "{cutoff}");
    }
}

#[test]
fn cache_is_bounded_and_survives_flushes() {
    let mut store = new_store();
    let mut flusher = Flusher::new(0);
    for at in 0..5000 {
        insert(&mut store, EVENTS, if at < 10 { "small" } else { "large" }, at);
    }

    assert_eq!(total(&store, None, "large", [999, 4999]), 4000);

    let handle = store.read_ahead().clone();
    let all = i64::MIN..=i64::MAX;
    flusher.cache.set_capacity(30_000);
    flusher.spill(&mut store);
    flusher.cache.set_capacity(4 << 20);

    assert_eq!((store.memory()[0].disk_rows, store.memory()[0].copied_bytes()), (5000, 0));
    assert_eq!(store.uncached_times(EVENTS, &"large".into(), 0..=4000), Some(4000..=4000));

    let reads = flusher.disk.reads();
    assert_eq!(total(&store, None, "large", [1100, 4999]), 3899);
    assert!(flusher.disk.reads() - reads < 1000, "only the edges of the window should be read");

    for key in ["small", "absent"].map(Value::from) {
        assert_eq!(store.uncached_times(EVENTS, &key, all.clone()).is_some(), key == Value::from("small"));
        handle.load(EVENTS, &key, all.clone()).unwrap();
        assert!(store.uncached_times(EVENTS, &key, all.clone()).is_none());
    }

    insert(&mut store, EVENTS, "small", 6000);
    flusher.spill(&mut store);
    let len = |text| store.history_bytes(EVENTS, &key(text)).len();
    assert_eq!(flusher.without_reads(|| [len("small"), len("absent")]), [11, 0]);
    assert_eq!(len("large"), 4990);

    store.release_pins();
    flusher.cache.set_capacity(50_000);
    assert!((1..=50_000).contains(&flusher.cache.stats().bytes));

    drop(store);
    assert_eq!(flusher.cache.stats().bytes, 0);
}

#[test]
fn totals_of_disk_rows_are_limited_by_the_cache_capacity() {
    for (capacity_bytes, is_cached) in [(1 << 20, true), (100, false)] {
        let mut store = new_store();
        let mut flusher = Flusher::new(0);
        for at in 0..500 {
            insert(&mut store, EVENTS, "a", at);
        }

        assert_eq!(total(&store, None, "a", [0, 499]), 499);
        flusher.cache.set_capacity(capacity_bytes);
        flusher.spill(&mut store);
        assert_eq!(store.memory()[0].index_bytes > new_store().memory()[0].index_bytes, is_cached);
        assert_eq!(total(&store, None, "a", [9, 499]), 490);
    }
}

#[test]
fn failed_disk_read_is_an_error_and_changes_nothing() {
    let mut store = new_store();
    let mut flusher = Flusher::new(0);
    for table in [EVENTS, DECISIONS] {
        insert(&mut store, table, "a", 1);
    }

    flusher.evict(&mut store);
    let before = (store.state_digest(), store.mark());
    let operations: [fn(&mut Store); 9] = [
        |store| _ = store.history_bytes(EVENTS, &key("a")).len(),
        |store| _ = store.find(DECISIONS, &key("a")),
        |store| _ = store.freeze().stream_rows(EVENTS).count(),
        |store| _ = newest(store, Some(1), "secret", 9),
        |store| _ = total(store, None, "a", [0, 9]),
        |store| _ = store.expired_rows(EVENTS, 9, 9),
        |store| _ = store.delete_equal(EVENTS, row(store, "a", 1, 1, "secret").as_ref()),
        |store| insert(store, DECISIONS, "a", 2),
        |store| alter(store, "ALTER TABLE events ALTER COLUMN n DECIMAL"),
    ];

    flusher.disk.fail_reads(true);
    for (number, operation) in operations.into_iter().enumerate() {
        assert!(DiskError::catch(|| operation(&mut store)).is_err(), "operation {number}");
        assert_eq!(store.mark(), before.1);
    }

    flusher.disk.fail_reads(false);
    assert!(store.delete_equal(EVENTS, row(&store, "a", 1, 1, "secret").as_ref()).unwrap());
    flusher.disk.fail_reads(true);
    flusher.flush(&store.freeze()).expect("a flush does not read the deleted row");
    store.rollback_to(before.1);

    flusher.disk.fail_reads(false);
    assert_eq!((store.state_digest(), store.mark()), before);
    assert_eq!(total(&store, None, "a", [0, 9]), 1);
}

#[test]
fn failed_disk_read_discards_cached_totals() {
    let (mut store, flusher) = spilled_events(1);
    let has_totals = |store: &Store| {
        Timeline { stores: &[store], table: EVENTS, index: None, key: &"0".into() }.has_totals(&sum_of_n())
    };
    assert_eq!(total(&store, None, "0", [999, 1999]), 1000);
    assert!(has_totals(&store));

    store.release_pins();
    flusher.cache.set_capacity(0);
    flusher.disk.fail_reads(true);
    assert!(DiskError::catch(|| total(&store, None, "0", [99, 1999])).is_err());
    assert!(!has_totals(&store), "the interrupted read may have left the totals inconsistent");

    flusher.disk.fail_reads(false);
    assert_eq!(total(&store, None, "0", [99, 1999]), 1900);
    assert!(has_totals(&store));
}

#[derive(Debug, Default)]
struct SumOfTimes(i64);

impl Summary for SumOfTimes {
    fn change(&mut self, row: RowRef<'_>, sign: i64) {
        self.0 += sign * row.integer(0, 8);
    }

    fn bytes(&self) -> usize {
        size_of::<Self>()
    }
}

#[test]
fn summary_is_rebuilt_without_backoff_after_a_failed_disk_read() {
    let (store, flusher) = spilled_events(1);
    let timeline = Timeline { stores: &[&store], table: EVENTS, index: None, key: &"0".into() };
    let summarize =
        || timeline.summarize(1, (999, 1999), usize::MAX, SumOfTimes::default, |sum, rows| (sum.0, rows));

    flusher.disk.fail_reads(true);
    assert!(DiskError::catch(summarize).is_err());

    flusher.disk.fail_reads(false);
    assert_eq!(summarize(), Ok(((1000..2000).sum(), 1000)));
}

#[test]
fn inserts_are_replayed_and_flushed_while_files_are_unreadable() {
    let mut leader = new_store();
    let mut follower = new_store();
    let mut flusher = Flusher::new(0);
    insert(&mut leader, EVENTS, "a", 1);
    insert(&mut leader, DECISIONS, "a", 1);
    follower.apply(&leader.take_effects()).unwrap();
    flusher.evict(&mut follower);

    // No filter can rule out a key that is still on disk.
    leader.delete(DECISIONS, leader.find(DECISIONS, &key("a")).unwrap()).unwrap();
    alter(&mut leader, "CREATE INDEX by_n ON events (n)");
    follower.apply(&leader.take_effects()).unwrap();
    insert(&mut leader, DECISIONS, "a", 2);

    flusher.disk.fail_reads(true);
    follower.apply(&leader.take_effects()).unwrap();
    let flush = flusher.flush(&follower.freeze()).unwrap();
    assert!(follower.install(flush) && follower.has_unbuilt_indexes());

    flusher.disk.fail_reads(false);
    assert_eq!(follower.state_digest(), leader.state_digest());
}

#[test]
fn row_id_of_a_disk_row_follows_updates() {
    let mut store = new_store();
    insert(&mut store, DECISIONS, "a", 1);
    Flusher::new(0).spill(&mut store);

    let id = store.find(DECISIONS, &key("a")).unwrap();
    let mark = store.mark();
    let before = store.freeze();
    for new in [row(&store, "a", 2, 2, ""), row(&store, "b", 3, 3, "")] {
        store.update(DECISIONS, id, new.as_ref()).unwrap();
        assert_eq!((store.row(DECISIONS, id), store.count(DECISIONS)), (new.as_ref(), 1));
    }

    let old = row(&store, "a", 1, 1, "secret");
    assert_eq!(
        store.reader(DECISIONS).deleted_disk_rows(before.reader(DECISIONS)),
        std::slice::from_ref(&old)
    );

    store.rollback_to(mark);
    assert_eq!(store.row(DECISIONS, id), old.as_ref());
}

#[test]
fn deleted_and_dropped_data_leaves_the_disk() {
    let changes: [fn(&mut Store); 4] = [
        |store| assert!(store.delete_equal(EVENTS, row(store, "a", 1, 1, "secret").as_ref()).unwrap()),
        |store| alter(store, "ALTER TABLE events DROP COLUMN s CASCADE"),
        |store| alter(store, "DROP TABLE events"),
        |store| assert_eq!(store.expire(EVENTS, 2, 1).rows, 1),
    ];

    for change in changes {
        let mut store = new_store();
        let mut flusher = Flusher::new(0);
        insert(&mut store, EVENTS, "a", 1);

        assert!(has_secret(&mut store, &mut flusher));

        change(&mut store);
        assert!(!has_secret(&mut store, &mut flusher));
    }
}

/// Returns a store with two flushes and two layout versions, and its sections and disk entries as text.
fn golden_store() -> (Store, String) {
    let mut store = new_store();
    let mut flusher = Flusher::new(0);
    for table in [EVENTS, EVENTS, DECISIONS] {
        insert(&mut store, table, "a", 1);
    }

    flusher.spill(&mut store);
    insert(&mut store, EVENTS, "a", 1);
    flusher.without_reads(|| alter(&mut store, "ALTER TABLE events ADD COLUMN c SMALLINT DEFAULT 7"));

    let snapshot = store.freeze();
    let flush = flusher.flush(&snapshot).unwrap();
    let sections = sections(&snapshot, &flush);
    let mut text =
        String::from_iter(sections.iter().map(|(kind, bytes)| format!("{kind}: {}\n", hex(bytes))));

    for ((table, position), tree) in flush.trees() {
        text += &format!("tree: {table:02x}{position:02x}{}\n", hex(&MemoryDisk::encode(&*tree)));
    }

    (store, text)
}

#[test]
fn tiered_tables_match_golden_file() {
    expect_file!["golden/tiered-v2.txt"].assert_eq(&golden_store().1);
}

#[test]
fn tiered_tables_of_version_2_load_and_corruption_never_panics() {
    let (store, _) = golden_store();
    let golden = Vec::from_iter(lines(include_str!("golden/tiered-v2.txt")));
    let digests = |store: &Store| {
        (store.state_digest(), store.freeze().table_digest(DECISIONS), newest(store, Some(1), "secret", 9))
    };
    let load = |lines: &[(&str, Vec<u8>)]| {
        let trees = lines.iter().filter(|(label, _)| *label == "tree");
        let trees = trees.map(|(_, bytes)| {
            ((bytes[0].into(), bytes[1].into()), MemoryDisk::default().decode(&bytes[2..]))
        });
        let disk = Some((trees.collect(), SegmentCache::new(0)));
        let sections = lines.iter().filter_map(|(kind, bytes)| Some((kind.parse().ok()?, bytes)));
        let loaded = Store::load_tiered(store.catalog().clone(), sections, disk).ok()?;
        DiskError::catch(|| digests(&loaded)).ok()
    };
    assert_eq!(load(&golden), Some(digests(&store)));
    assert_eq!(load(&golden[..golden.len() - 1]), None, "the last tree is missing");

    for (line, (_, bytes)) in golden.iter().enumerate() {
        for offset in 1..bytes.len() {
            let mut corrupt = golden.clone();
            corrupt[line].1[offset] ^= 1 << (offset % 7);
            load(&corrupt);
        }
    }
}
