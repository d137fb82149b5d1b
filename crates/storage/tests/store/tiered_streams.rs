//! Tests for streams with rows on disk.

use crate::flusher::Flusher;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_schema::{
    ddl,
    record::{decode_row, encode_row},
    row::RowBuf,
    value::Value,
};
use tollgate_storage::{Store, dynamic};

fn new_store() -> Store {
    let ddl = "CREATE STREAM s (n BIGINT, text VARCHAR(9999 BYTES));
        CREATE VIEW v AS SELECT text, COUNT(*) AS c, MAX(n) AS m FROM s GROUP BY text";
    Store::new(ddl::parse(ddl).unwrap().into())
}

fn append(store: &mut Store, rows: i64, bytes: usize) {
    for number in 0..rows {
        dynamic::insert(store, 0, &[Value::BigInt(number), "x".repeat(bytes).into()], number).unwrap();
    }
}

#[test]
fn stream_matches_memory_when_writes_and_rollbacks_surround_an_install() {
    let mut random = SmallRng::seed_from_u64(1);
    let mut flusher = Flusher::new(0);
    let mut stores = [new_store(), new_store()];

    for _ in 0..200 {
        flusher.moves_streams = random.random();
        let mut flush = flusher.flush(&stores[0].freeze()).ok();

        for _ in 0..2 {
            let rows = random.random_range(0..90);
            let (first, next) = stores[0].stream_bounds(0);
            let first = random.random_range(first..next + 40);
            let [installs, rolls_back]: [bool; 2] = random.random();

            for store in &mut stores {
                let mark = store.mark();
                append(store, rows, rows as usize % 5);
                store.trim_stream(0, first);
                if let Some(flush) = flush.take_if(|_| installs) {
                    assert!(flusher.without_reads(|| store.install(flush)));
                }
                if rolls_back {
                    flusher.without_reads(|| store.rollback_to(mark));
                }
                store.release_to(store.mark());
            }

            assert_eq!(stores[0].state_digest(), stores[1].state_digest());
            assert_eq!(stores[0].freeze().table_digest(0), stores[1].freeze().table_digest(0));
        }

        if random.random_ratio(1, 10) {
            stores[0] = flusher.reload(&stores[0]);
        }
    }
}

/// Overwrites a row with its values changed by `change`, and returns whether the row exists.
fn overwrite(store: &mut Store, offset: u64, change: impl Fn(Value) -> Value) -> bool {
    let stream = store.catalog().table(0);
    let Some((.., old)) = store.stream_read(0, offset, 1).next() else { return false };
    let values = Vec::from_iter(decode_row(stream, old.row()).into_iter().map(change));

    let mut row = RowBuf::default();
    encode_row(stream, &values, 0, &mut row.fixed, &mut row.tail).unwrap();
    store.overwrite(0, offset, row.as_ref())
}

#[test]
fn overwritten_rows_match_memory_across_flushes_rollbacks_and_replay() {
    let mut random = SmallRng::seed_from_u64(3);
    let mut flusher = Flusher::new(0);
    let mut stores = [new_store(), new_store()];
    let mut follower = new_store();

    for round in 0..80 {
        if round % 30 == 29 {
            let mut catalog = (**follower.catalog()).clone();
            ddl::change(&mut catalog, &format!("ALTER STREAM s ADD COLUMN c{round} VARCHAR(9)")).unwrap();
            for store in &mut stores {
                store.change_catalog(&catalog.clone().into(), 0).unwrap();
                store.release_to(store.mark());
            }
        }

        flusher.moves_streams = random.random();
        let mut flush = flusher.flush(&stores[0].freeze()).ok();

        for _ in 0..2 {
            let (first, next) = stores[0].stream_bounds(0);
            let trimmed = first + random.random_range(0..40);
            let [installs, rolls_back]: [bool; 2] = random.random();

            // Multiples of 1,024 start the ranges by which digests are corrected.
            let offsets = [random.random_range(0..=next), next.saturating_sub(5), next & !1023, first];
            let text = Value::from("y".repeat(random.random_range(0..3)));
            let change = |value| if let Value::Varchar(_) = value { text.clone() } else { value };

            for store in &mut stores {
                let mark = store.mark();
                append(store, 70, 2);
                for offset in offsets {
                    assert_eq!(overwrite(store, offset, change), offset >= first);
                }

                store.trim_stream(0, trimmed);
                if let Some(flush) = flush.take_if(|_| installs) {
                    assert!(flusher.without_reads(|| store.install(flush)));
                }
                if rolls_back {
                    flusher.without_reads(|| store.rollback_to(mark));
                }
                store.release_to(store.mark());
            }

            assert_eq!(stores[0].freeze().table_digest(0), stores[1].freeze().table_digest(0));
        }

        follower.apply(&stores[1].take_effects()).unwrap();
        if round % 10 == 9 {
            stores[0] = flusher.reload(&stores[0]);
        }
        if round % 3 == 0 {
            assert_eq!([stores[0].state_digest(), follower.state_digest()], [stores[1].state_digest(); 2]);
        }
    }

    assert!(stores[0].memory()[0].disk_rows > 1_024);
}

#[test]
fn backlog_frees_memory_loads_in_small_slices_and_leaves_no_tree() {
    let mut flusher = Flusher::new(0);
    let mut store = new_store();
    append(&mut store, 300, 9_000);
    flusher.moves_streams = true;
    flusher.spill(&mut store);
    assert_eq!(store.memory()[0].disk_rows, 299);
    assert!(store.memory()[0].row_bytes < 50_000);

    let slice = || flusher.without_reads(|| store.stream_slice(0, 7, u64::MAX, usize::MAX));
    assert!(slice().load().unwrap().rows().map(|row| row.0).eq(7..124));
    flusher.disk.fail_reads(true);
    assert!(slice().load().is_err());

    // Unreadable rows can still be trimmed.
    store.trim_stream(0, 299);
    assert!(store.expired_bytes() > 299 * 9_000);
    flusher.spill(&mut store);
    assert_eq!(store.expired_bytes(), 0);
    assert!(flusher.flush(&store.freeze()).unwrap().trees().is_empty());
}

#[test]
fn added_columns_are_null_in_older_rows_wherever_they_are_stored() {
    const TYPES: [&str; 6] = ["FLOAT", "VARCHAR(9)", "TINYINT", "DECIMAL", "VARCHAR(9)", "BIGINT"];

    let mut random = SmallRng::seed_from_u64(2);
    let mut flusher = Flusher::new(0);
    flusher.moves_streams = true;
    let mut stores = [new_store(), new_store()];
    let mut expected = Vec::<Vec<Value>>::new();

    for (number, column_type) in TYPES.iter().enumerate() {
        let mut catalog = (**stores[0].catalog()).clone();
        ddl::change(&mut catalog, &format!("ALTER STREAM s ADD COLUMN c{number} {column_type}")).unwrap();
        let catalog = std::sync::Arc::new(catalog);
        let columns = &catalog.table(0).columns;

        // A flush that began before the change must not replace the extended rows.
        let outdated = flusher.flush(&stores[0].freeze()).unwrap();
        for store in &mut stores {
            let mark = store.mark();
            let digest = store.state_digest();
            store.change_catalog(&catalog, 0).unwrap();
            store.rollback_to(mark);
            assert_eq!(store.state_digest(), digest);

            flusher.without_reads(|| store.change_catalog(&catalog, 0)).unwrap();
            store.release_to(store.mark());
        }
        stores[0].install(outdated);
        expected.iter_mut().for_each(|row| row.push(Value::Null));

        for _ in 0..3 {
            for _ in 0..random.random_range(1..100) {
                let row = Vec::from_iter(columns.iter().map(|column| {
                    let value = if random.random() { Value::Null } else { random.random_range(0..9).into() };
                    tollgate_schema::value::convert(&value, column.column_type).unwrap()
                }));
                for store in &mut stores {
                    dynamic::insert(store, 0, &row, 0).unwrap();
                    store.release_to(store.mark());
                }
                expected.push(row);
            }

            if random.random() {
                flusher.spill(&mut stores[0]);
            }
            if random.random() {
                stores[0] = flusher.reload(&stores[0]);
            }

            let rows = stores[0].stream_read(0, 0, usize::MAX);
            let rows = rows.map(|(.., row)| decode_row(catalog.table(0), row.row()));
            assert_eq!(Vec::from_iter(rows), expected);
            assert_eq!(stores[0].state_digest(), stores[1].state_digest());
            assert_eq!(stores[0].freeze().table_digest(0), stores[1].freeze().table_digest(0));
        }
    }

    assert!(stores[0].memory()[0].disk_rows > 0);
}
