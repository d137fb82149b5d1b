//! Compares typed index searches with a filter over all rows, in memory and on disk.

use std::{
    ops::{Bound, RangeBounds},
    sync::Arc,
};
use tollgate_schema::{catalog::TableId, ddl};
use tollgate_storage::{
    Store,
    tier::{FlushOptions, MemoryDisk, SegmentCache},
    typed::Access,
};

tollgate_schema_macros::schema! {
    crate = tollgate_storage;
    mod shop {
        "CREATE TABLE orders (id INTEGER NOT NULL PRIMARY KEY, seller VARCHAR(9), cents INTEGER, paid BOOLEAN,
           receipt BIGINT UNIQUE);
         CREATE INDEX orders_by_seller ON orders (seller, cents);
         CREATE INDEX orders_by_state ON orders (paid);

         CREATE TABLE visits (card INTEGER NOT NULL, at TIMESTAMP NOT NULL, seller VARCHAR(9));
         PARTITION TABLE visits ON COLUMN card;
         CREATE INDEX visits_by_card ON visits (card, at);
         CREATE INDEX visits_by_seller ON visits (seller, at);"
    }
}

use shop::{Orders, Tables, Visits};

const ROWS: i32 = 120;
const SELLERS: [Option<&str>; 5] = [None, Some(""), Some("a"), Some("a\0"), Some("ab")];
const CENTS: [Option<i32>; 4] = [None, Some(-5), Some(0), Some(i32::MAX)];

struct Transaction(Store);

impl Access for Transaction {
    fn store(&self) -> &Store {
        &self.0
    }

    fn store_mut(&mut self) -> &mut Store {
        &mut self.0
    }

    fn tables(&self) -> &[TableId] {
        &[0, 1]
    }

    fn now_us(&self) -> i64 {
        0
    }
}

fn seller(id: i32) -> Option<&'static str> {
    SELLERS[id as usize % SELLERS.len()]
}

fn cents(id: i32) -> Option<i32> {
    CENTS[id as usize % CENTS.len()]
}

/// Returns both tables with [`ROWS`] rows, of which the first `flushed` are on disk.
fn filled(flushed: i32) -> Transaction {
    let mut tx =
        Transaction(Store::new(Arc::new(ddl::parse(shop::DDL).expect("the macro validated the DDL"))));
    for id in 0..ROWS {
        let paid = Some(id < 3);
        let receipt = Some(i64::from(id) * 10);
        tx.orders()
            .insert(Orders { id, seller: seller(id), cents: cents(id), paid, receipt })
            .expect("the row is valid");
        tx.visits()
            .insert(Visits { card: id % 3, at: id.into(), seller: seller(id) })
            .expect("the row is valid");

        if id + 1 == flushed {
            let store = &mut tx.0;
            store.release_to(store.mark());
            let options = FlushOptions { tables: &[0, 1].into(), bytes_min: 0, cache: &SegmentCache::new(0) };
            store.install(
                store.freeze().flush(options, &mut MemoryDisk::default()).expect("a memory disk cannot fail"),
            );
            assert!(store.memory()[..2].iter().all(|table| table.disk_rows == flushed as u64));
        }
    }

    tx
}

/// Returns every range whose ends are among `values`, including the empty and the inverted ones.
fn ranges<T: Copy>(values: &[T]) -> Vec<(Bound<T>, Bound<T>)> {
    let bounds = values.iter().flat_map(|value| [Bound::Included(*value), Bound::Excluded(*value)]);
    let bounds: Vec<_> = bounds.chain([Bound::Unbounded]).collect();
    bounds.iter().flat_map(|from| bounds.iter().map(|to| (*from, *to))).collect()
}

/// Returns the sorted keys of the rows for which `key` returns one.
fn model<K: Ord>(key: impl Fn(i32) -> Option<K>) -> Vec<K> {
    let mut keys: Vec<_> = (0..ROWS).filter_map(key).collect();
    keys.sort();
    keys
}

#[test]
fn ranges_match_a_filter_in_both_directions() {
    for tx in [0, ROWS / 2, ROWS].map(filled) {
        let orders = tx.read().orders();
        for range in ranges(&[i32::MIN, -5, -1, 0, i32::MAX]) {
            let scan = || orders.by_seller_and_cents().equal("a");
            let mut expected =
                model(|id| cents(id).filter(|cents| seller(id) == Some("a") && range.contains(cents)));

            assert_eq!(Vec::from_iter(scan().range(range).map(|row| row.cents().unwrap())), expected);
            expected.reverse();
            let descending = scan().descending().range(range);
            assert_eq!(Vec::from_iter(descending.map(|row| row.cents().unwrap())), expected, "{range:?}");
        }

        for range in ranges(&["", "a", "a\0", "aa", "ab"]) {
            let found = orders.by_seller_and_cents().range(range);
            let expected = model(|id| Some((seller(id).filter(|name| range.contains(name))?, cents(id))));
            assert_eq!(Vec::from_iter(found.map(|row| (row.seller().unwrap(), row.cents()))), expected);
        }
    }
}

#[test]
fn history_ranges_match_a_filter() {
    for tx in [0, ROWS / 2, ROWS].map(filled) {
        let visits = tx.read().visits();
        for range in ranges(&[1_i64, 52, 61, 200]) {
            let times = |is_selected: fn(i32) -> bool| {
                model(|id| Some(i64::from(id)).filter(|at| is_selected(id) && range.contains(at)))
            };

            let by_card = visits.by_card_and_at().equal(1).range(range);
            assert_eq!(Vec::from_iter(by_card.map(|row| row.at())), times(|id| id % 3 == 1), "{range:?}");

            let by_seller = visits.by_seller_and_at().equal("a").descending().range(range);
            let expected = times(|id| seller(id) == Some("a"));
            assert!(by_seller.map(|row| row.at()).eq(expected.into_iter().rev()), "{range:?}");
        }
    }
}

#[test]
fn lookups_find_prefixes_nulls_and_unique_keys() {
    for tx in [0, ROWS / 2, ROWS].map(filled) {
        let orders = tx.read().orders();
        assert_eq!(orders.by_seller_and_cents().rows().count(), 120);
        assert_eq!(orders.by_seller_and_cents().equal("a").rows().count(), 24);
        assert_eq!(orders.by_seller_and_cents().null().null().rows().count(), 6);
        assert_eq!(orders.by_paid().equal(true).rows().count(), 3);

        assert_eq!(orders.by_receipt().equal(70).rows().next().map(|row| row.id()), Some(7));
        assert!(orders.by_receipt().equal(71).rows().next().is_none());
    }
}
