//! Measures the storage cost of a tap, excluding procedures, logging and networking.
//!
//! ```text
//! cargo bench --profile dist -p tollgate-storage --bench store_speed [-- CARDS TAPS AHEAD]
//! ```

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{collections::VecDeque, hint::black_box, sync::Arc};
use tollgate_schema::{
    catalog::TableId,
    ddl, record,
    row::{RowBuf, RowRef, Slot},
    value::Value,
};
use tollgate_storage::{Extent, KeyTag, RowPrefetch, Store};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const STATIONS: i16 = 17;
const HOUR_US: i64 = 3_600_000_000;
/// Transactions per block.
const BLOCK: u32 = 256;

/// A timer that uses thread CPU time where available, to exclude other load, and otherwise wall-clock time.
struct Clock {
    started: std::time::Instant,
    cpu_time_ns: Option<u64>,
}

/// Returns this thread's CPU time in nanoseconds.
fn cpu_time_ns() -> Option<u64> {
    std::fs::read_to_string("/proc/thread-self/schedstat").ok()?.split(' ').next()?.parse().ok()
}

impl Clock {
    #[allow(clippy::disallowed_methods, reason = "benchmarks read the clock, but the store does not")]
    fn start() -> Clock {
        Clock { started: std::time::Instant::now(), cpu_time_ns: cpu_time_ns() }
    }

    fn lap(&self, label: &str, count: u64) {
        let wall_ns = self.started.elapsed().as_nanos() as u64;
        let ran_ns = cpu_time_ns().zip(self.cpu_time_ns).map_or(wall_ns, |(now, then)| now - then);
        let mean_ns = ran_ns as f64 / count.max(1) as f64;
        println!("{label:<58} {:>9.1} ms {mean_ns:>9.1} ns each", ran_ns as f64 / 1e6);
    }
}

/// A store with the metro schema, and the offsets of the columns that a tap uses.
struct Metro {
    store: Store,
    cards: TableId,
    taps: TableId,
    balance: usize,
    time: usize,
    station: usize,
    /// A template row for taps. The card, time and station are overwritten for each tap.
    tap: Vec<u8>,
}

impl Metro {
    fn new() -> Metro {
        let catalog =
            Arc::new(ddl::parse(include_str!("../../../schema/metro.sql")).expect("the schema is valid"));
        let id = |name: &str| catalog.find(name).expect("the table exists");
        let cards = id("cards");
        let taps = id("card_events");
        let offset = |table: TableId, column: &str| {
            let table = catalog.table(table);
            match table.layout.slots[table.column(column).expect("the column exists")] {
                Slot::Fixed { offset } => offset as usize,
                Slot::Tail { .. } => panic!("expected a fixed-width column"),
            }
        };

        let balance = offset(cards, "balance");
        let time = offset(taps, "date_time");
        let station = offset(taps, "station_id");
        let values = [0, 0, 0, 1, 250, 1].map(Value::Integer);
        let mut tap = RowBuf::default();

        record::encode_row(catalog.table(taps), &values, 0, &mut tap.fixed, &mut tap.tail).expect("a tap");
        Metro { store: Store::new(catalog), cards, taps, balance, time, station, tap: tap.fixed }
    }

    fn insert_card(&mut self, card_id: i32) {
        let values = [
            Value::Integer(card_id),
            Value::TinyInt(1),
            Value::TinyInt(0),
            Value::Integer(100_000),
            Value::Null,
            Value::Varchar(format!("Rider {card_id}")),
            Value::Varchar(format!("{card_id:010}")),
            Value::Varchar(format!("rider{card_id}@example.org")),
            Value::TinyInt(1),
        ];

        let mut row = RowBuf::default();
        record::encode_row(self.store.catalog().table(self.cards), &values, 0, &mut row.fixed, &mut row.tail)
            .expect("a card");
        self.store.insert(self.cards, row.as_ref()).expect("a card is inserted");
    }
}

/// Performs the storage operations of a tap: finds the card, scans its last hour, records the tap and charges
/// the fare.
#[inline]
fn process_tap(metro: &mut Metro, card_id: i32, time_us: i64, station_id: i16) -> u32 {
    let Metro { store, cards, taps, balance, time, station, tap } = metro;
    let id = store.find_int(*cards, i64::from(card_id)).expect("the card exists");
    let mut fixed = [0; 64];
    let row = store.row(*cards, id).fixed;
    let width = row.len();
    fixed[..width].copy_from_slice(row);

    let mut entries = 0;
    let mut stations = 0u64;
    for row in store.history(*taps, i64::from(card_id)) {
        if row.integer(*time, 8) <= time_us - HOUR_US {
            break;
        }
        entries += 1;
        stations |= 1 << (row.integer(*station, 2) & 63);
    }

    tap[..4].copy_from_slice(&card_id.to_le_bytes());
    tap[*time..*time + 8].copy_from_slice(&time_us.to_le_bytes());
    tap[*station..*station + 2].copy_from_slice(&station_id.to_le_bytes());
    store.insert(*taps, RowRef { fixed: tap, tail: &[] }).expect("a tap is inserted");

    let balance_bytes = &mut fixed[*balance..*balance + 4];
    let left = i32::from_le_bytes((&*balance_bytes).try_into().expect("four bytes")).wrapping_sub(250);
    balance_bytes.copy_from_slice(&left.to_le_bytes());
    store.update_fixed(*cards, id, &fixed[..width]).expect("a balance is charged");
    entries + stations.count_ones()
}

/// A generator of random taps in time order.
struct Riders {
    random: SmallRng,
    cards: i32,
    time_us: i64,
    step_us: i64,
    checksum: u64,
}

impl Riders {
    fn new(cards: i32) -> Riders {
        // Each card taps twice per hour on average.
        let step_us = HOUR_US / (i64::from(cards) * 2);
        Riders {
            random: SmallRng::seed_from_u64(1),
            cards,
            time_us: 1_700_000_000_000_000,
            step_us,
            checksum: 0,
        }
    }

    /// Processes `count` taps, prefetching their rows in batches of `ahead`.
    fn tap(&mut self, metro: &mut Metro, count: u64, ahead: usize, label: &str, keep: Option<&mut Vec<u8>>) {
        let mut block = Vec::new();
        let retains_effects = keep.is_some();
        let effects = keep.unwrap_or(&mut block);
        let clock = Clock::start();
        let mut next: VecDeque<(i32, i16)> = VecDeque::new();

        for number in 0..count {
            if next.is_empty() {
                let tap =
                    |_| (self.random.random_range(0..self.cards), self.random.random_range(1..=STATIONS));
                next.extend((0..ahead.max(1)).map(tap));

                let mut prefetch = RowPrefetch::default();
                for (card_id, _) in next.iter().take(ahead) {
                    for table in [metro.cards, metro.taps] {
                        prefetch.add(
                            &metro.store,
                            table,
                            KeyTag::from_integer(i64::from(*card_id)),
                            Extent { newest_rows: 4, has_strings: false },
                        );
                    }
                }

                prefetch.run();
            }

            let (card_id, station_id) = next.pop_front().expect("the queue was refilled");
            self.time_us += self.step_us;
            self.checksum += u64::from(process_tap(metro, card_id, self.time_us, station_id));
            if number % u64::from(BLOCK) == 0 {
                if !retains_effects {
                    effects.clear();
                }
                commit(metro, effects);
            }
        }

        commit(metro, effects);
        clock.lap(label, count);
    }
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter_map(|argument| argument.parse::<u64>().ok());
    let cards = arguments.next().unwrap_or(500_000) as i32;
    let taps = arguments.next().unwrap_or(10_000_000);
    let ahead = arguments.next().unwrap_or(0) as usize;

    let mut metro = Metro::new();
    let mut card_effects = Vec::new();
    let clock = Clock::start();
    for card_id in 0..cards {
        metro.insert_card(card_id);
    }
    clock.lap("insert cards", cards as u64);
    commit(&mut metro, &mut card_effects);

    let mut riders = Riders::new(cards);
    let part = taps / 5;
    for round in 0..5 {
        let label = format!("process taps, history of {} to {} rows", round * part, (round + 1) * part);
        riders.tap(&mut metro, part, ahead, &label, None);
    }

    for ahead in [0, 2, 4, 8, 16] {
        let label = format!("process taps, prefetching {ahead} at a time");
        riders.tap(&mut metro, part / 4, ahead, &label, None);
    }

    let mut tap_effects = Vec::with_capacity(part as usize * 32);
    riders.tap(&mut metro, part / 2, ahead, "process taps, retaining effects", Some(&mut tap_effects));

    memory(&metro);
    let sections = snapshot(&mut metro, &mut riders, part / 2);
    recover(&metro, &sections, &card_effects, &tap_effects);
    black_box(riders.checksum);
}

/// Takes and serializes a snapshot while taps continue.
fn snapshot(metro: &mut Metro, riders: &mut Riders, taps: u64) -> Vec<(u32, Vec<u8>)> {
    let clock = Clock::start();
    let frozen = metro.store.freeze();
    clock.lap("freeze", 1);
    riders.tap(metro, taps, 8, "process taps while a read snapshot is held", None);

    let clock = Clock::start();
    let mut sections: Vec<(u32, Vec<u8>)> = Vec::new();
    let result: Result<(), ()> = frozen.write(&mut |kind, bytes| {
        sections.push((kind, bytes.to_vec()));
        Ok(())
    });
    result.expect("the sink never fails");
    let bytes: usize = sections.iter().map(|(_, bytes)| bytes.len()).sum();
    clock.lap(&format!("write a snapshot of {} MB", bytes >> 20), metro.store.count(metro.taps));
    drop(frozen);
    riders.tap(metro, taps, 8, "process taps after dropping the snapshot", None);
    sections
}

/// Loads a snapshot, and applies effects to it.
fn recover(metro: &Metro, sections: &[(u32, Vec<u8>)], card_effects: &[u8], tap_effects: &[u8]) {
    let sections = sections.iter().map(|(kind, bytes)| (*kind, bytes));
    let clock = Clock::start();
    let mut loaded = Store::load(metro.store.catalog().clone(), sections).expect("the snapshot loads");
    clock.lap("load the snapshot", loaded.count(metro.taps));

    let before = loaded.count(metro.taps);
    let clock = Clock::start();
    loaded.apply(tap_effects).expect("the effects apply");
    clock.lap(&format!("apply {} MB of taps", tap_effects.len() >> 20), loaded.count(metro.taps) - before);
    drop(loaded);

    let mut follower = Store::new(metro.store.catalog().clone());
    let clock = Clock::start();
    follower.apply(card_effects).expect("the effects apply");
    clock.lap("apply cards", follower.count(metro.cards));
}

fn commit(metro: &mut Metro, effects: &mut Vec<u8>) {
    metro.store.drain_effects_into(effects);
    let mark = metro.store.mark();
    metro.store.release_to(mark);
}

fn memory(metro: &Metro) {
    for table in metro.store.memory() {
        if table.rows > 0 {
            let name = &metro.store.catalog().table(table.table).name;
            let bytes = table.row_bytes + table.tail_bytes + table.index_bytes;
            let bytes_per_row = bytes as f64 / table.rows as f64;
            println!("{name:<20} {table:?} = {bytes_per_row:.1} bytes per row");
        }
    }
}
