//! Differential test of the metro procedures against a naive oracle that uses plain maps. Up to a million
//! random calls, including late, duplicate, boundary and invalid taps, must produce the same results and
//! rows.

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::collections::BTreeMap;
use tollgate_procedures::{Results, Tx, procedure::Code};
use tollgate_registry::Registry;
use tollgate_schema::{
    codec::{params::ParamWriter, table::TableReader},
    record,
    value::{Value, timestamp},
};
use tollgate_storage::{Store, dynamic};

const CARDS: i32 = 300;
const STATIONS: i16 = 17;
const FARE: i32 = 250;

#[derive(Clone)]
struct Card {
    enabled: bool,
    unlimited: bool,
    balance: i32,
    expires_us: Option<i64>,
    notify: i8,
}

/// One row of `card_events`.
#[derive(Clone, Debug, PartialEq)]
struct Event {
    at_us: i64,
    station: i16,
    code: i8,
    amount: i32,
    accept: i8,
}

#[derive(Default)]
struct Oracle {
    cards: BTreeMap<i32, Card>,
    /// Events by card, in insertion order.
    events: BTreeMap<i32, Vec<Event>>,
    /// Accepted entries by card, in insertion order: (time, station, whether an exit was paired with it).
    rides: BTreeMap<i32, Vec<(i64, i16, bool)>>,
    fraud: Vec<(String, i32)>,
    trips: Vec<(String, i16, i16)>,
    alerts: Vec<(i32, String)>,
}

type CallResult = Result<(i8, String), String>;

impl Oracle {
    fn record(&mut self, card_id: i32, at_us: i64, station: i16, code: i8, amount: i32, accept: i8) {
        self.events.entry(card_id).or_default().push(Event { at_us, station, code, amount, accept });
    }

    fn validate_entry(&mut self, card_id: i32, at_ms: i64, station: i32, amount: i32) -> CallResult {
        if !(1..=i32::from(STATIONS)).contains(&station) {
            return Err(format!("unknown station {station}"));
        }

        let station = station as i16;
        let at_us = at_ms * 1000;
        let Some(card) = self.cards.get(&card_id).cloned() else {
            self.record(card_id, at_us, station, 1, 0, 0);
            return Ok((0, "Card Invalid".into()));
        };

        if !card.enabled {
            self.record(card_id, at_us, station, 1, 0, 0);
            return Ok((0, "Card Disabled".into()));
        }

        if !card.unlimited && card.balance < FARE {
            self.record(card_id, at_us, station, 1, 0, 0);
            if card.notify != 0 {
                self.alerts.push((card_id, "Insufficient Balance".into()));
            }
            return Ok((0, format!("Card has insufficient balance: {}", money(card.balance))));
        }

        if card.unlimited && card.expires_us.is_none_or(|expires_us| expires_us <= at_us) {
            self.record(card_id, at_us, station, 1, 0, 0);
            return Ok((0, "Card Expired".into()));
        }

        if self.is_fraud(card_id, at_us) {
            self.record(card_id, at_us, station, 1, 0, -1);
            self.fraud.push((format!("{card_id}_{at_ms}"), amount));
            return Ok((0, "Fraudulent transaction".into()));
        }

        let charged = if card.unlimited { 0 } else { FARE };
        self.cards.get_mut(&card_id).unwrap().balance -= charged;
        self.record(card_id, at_us, station, 1, charged, 1);
        self.rides.entry(card_id).or_default().push((at_us, station, false));

        Ok((
            1,
            match card.expires_us {
                Some(expires) if card.unlimited => format!("Card Expires: {}", timestamp::Display(expires)),
                _ => format!("Remaining Balance: {}", money(card.balance - FARE)),
            },
        ))
    }

    fn is_fraud(&self, card_id: i32, at_us: i64) -> bool {
        let none = Vec::new();
        let entries: Vec<_> =
            self.events.get(&card_id).unwrap_or(&none).iter().filter(|event| event.code == 1).collect();
        let double = entries.iter().any(|entry| (entry.at_us - at_us).abs() < 1_000_000);
        let hour: Vec<_> = entries
            .iter()
            .filter(|entry| entry.at_us > at_us - 3_600_000_000 && entry.at_us <= at_us)
            .collect();
        let mut stations: Vec<_> = hour.iter().map(|entry| entry.station).collect();
        stations.sort_unstable();
        stations.dedup();

        double || stations.len() >= 5 || hour.len() >= 10
    }

    fn process_exit(&mut self, card_id: i32, at_ms: i64, station: i32) -> CallResult {
        if !(1..=i32::from(STATIONS)).contains(&station) {
            return Err(format!("unknown station {station}"));
        }

        let station = station as i16;
        let at_us = at_ms * 1000;
        self.record(card_id, at_us, station, -1, 0, 1);

        let rides = self.rides.entry(card_id).or_default();
        let latest =
            (0..rides.len()).filter(|&ride| rides[ride].0 <= at_us).max_by_key(|&ride| rides[ride].0);
        if let Some(ride) = latest
            && !rides[ride].2
        {
            rides[ride].2 = true;
            self.trips.push((format!("{card_id}_{}", ride + 1), rides[ride].1, station));
        }

        Ok((1, String::new()))
    }

    fn recharge(&mut self, card_id: i32, amount: i32, station: i32) -> CallResult {
        let known = (1..=i32::from(STATIONS)).contains(&station);
        let message = match self.cards.get_mut(&card_id) {
            None => "Card not recharged: unknown card".into(),
            Some(_) if !known => format!("Card not recharged: unknown station {station}"),
            Some(card) if card.unlimited => "Card not recharged: unlimited card".into(),
            Some(_) if amount <= 0 => format!("Card not recharged: amount {amount}"),
            Some(card) => {
                card.balance += amount;
                "Card recharged successfully".into()
            }
        };

        self.alerts.push((card_id, message));
        Ok((0, String::new()))
    }
}

fn money(cents: i32) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

/// The real procedures and store, called with encoded parameters as a front end would call them.
struct SystemUnderTest {
    registry: Registry,
    store: Store,
    now_us: i64,
}

impl SystemUnderTest {
    fn new() -> SystemUnderTest {
        let registry = tollgate_metro::registry();
        let store = Store::new(registry.catalog().clone());
        SystemUnderTest { registry, store, now_us: 1 }
    }

    fn table(&self, name: &str) -> u16 {
        self.registry.catalog().find(name).unwrap()
    }

    fn insert(&mut self, table: &str, values: &[Value]) {
        let id = self.table(table);
        dynamic::insert(&mut self.store, id, values, 0).unwrap();
    }

    fn call(&mut self, name: &str, parameters: &[Value]) -> CallResult {
        let mut bytes = Vec::new();
        let mut writer = ParamWriter::new(&mut bytes);
        for value in parameters {
            writer.put_value(value);
        }
        writer.finish();

        let registered = self.registry.get(self.registry.find(name).unwrap());
        let Code::Single(code) = &registered.procedure.code else {
            panic!("expected a single-partition procedure")
        };

        let mut reply = Vec::new();
        self.now_us += 1;
        let mark = self.store.mark();
        let tx = Tx::new(&mut self.store, &registered.tables, self.now_us, 7);
        let mut tx = tx.with_policies(&registered.callees);
        if let Err(abort) = code(&mut tx, &bytes, &mut Results::new(&mut reply)) {
            self.store.rollback_to(mark);
            return Err(abort.to_string());
        }
        if name == "RechargeCard" {
            return Ok((0, String::new()));
        }

        let rows = TableReader::new(&reply[4..]).and_then(|table| table.to_values()).unwrap();
        let [Value::TinyInt(accepted), Value::Varchar(message)] = &rows[0][..] else { panic!("{rows:?}") };
        Ok((*accepted, message.clone()))
    }

    fn rows(&self, table: &str) -> Vec<Vec<Value>> {
        let id = self.table(table);
        let def = self.registry.catalog().table(id);
        if def.is_stream() {
            let rows = self.store.stream_read(id, 0, usize::MAX);
            return rows.map(|(_, _, row)| record::decode_row(def, row.row())).collect();
        }

        self.store.scan(id).map(|row| record::decode_row(def, row.row())).collect()
    }
}

fn card(rng: &mut SmallRng, start_us: i64) -> Card {
    let unlimited = rng.random_bool(0.3);
    Card {
        enabled: rng.random_bool(0.95),
        unlimited,
        balance: [0, 249, 250, 251, 500, 1000, 100_000][rng.random_range(0..7)],
        expires_us: (unlimited && rng.random_bool(0.9))
            .then(|| start_us + rng.random_range(-1..3) * 1_800_000_000),
        notify: rng.random_range(0..3),
    }
}

fn setup(oracle: &mut Oracle, system: &mut SystemUnderTest, rng: &mut SmallRng, start_us: i64) {
    for id in 1..=STATIONS {
        let name = Value::Varchar(format!("Station {id}"));
        system.insert(
            "stations",
            &[Value::SmallInt(id), name, Value::SmallInt(FARE as i16), Value::Integer(1)],
        );
    }

    for id in 1..=CARDS {
        let card = card(rng, start_us);
        system.insert(
            "cards",
            &[
                Value::Integer(id),
                Value::TinyInt(card.enabled.into()),
                Value::TinyInt(card.unlimited.into()),
                Value::Integer(card.balance),
                card.expires_us.map_or(Value::Null, Value::Timestamp),
                Value::Varchar(format!("Rider {id}")),
                Value::Varchar("5551234".into()),
                Value::Null,
                Value::TinyInt(card.notify),
            ],
        );
        oracle.cards.insert(id, card);
    }
}

/// Returns the clock time, or a time relative to a recent tap to produce boundary, duplicate and late taps.
fn pick_time(rng: &mut SmallRng, clock_ms: i64, recent: &[i64]) -> i64 {
    if recent.is_empty() || rng.random_bool(0.6) {
        return clock_ms;
    }

    let base = recent[rng.random_range(0..recent.len())];
    let offsets = [0, 999, 1000, 1001, -999, -1000, 3_599_999, 3_600_000, 3_600_001, -3_600_000, 60_000];
    base + offsets[rng.random_range(0..offsets.len())]
}

fn run(calls: u32, seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let start_ms = 1_700_000_000_000;
    let mut oracle = Oracle::default();
    let mut system = SystemUnderTest::new();
    setup(&mut oracle, &mut system, &mut rng, start_ms * 1000);

    let mut clock_ms = start_ms;
    let mut recent: BTreeMap<i32, Vec<i64>> = BTreeMap::new();
    for call in 0..calls {
        clock_ms += rng.random_range(0..4_000);
        let card_id = if rng.random_bool(0.02) { CARDS + 7 } else { rng.random_range(1..=CARDS) };
        let station = if rng.random_bool(0.01) { rng.random_range(-5..40) } else { rng.random_range(1..=17) };
        let times = recent.entry(card_id).or_default();
        let at_ms = pick_time(&mut rng, clock_ms, times);

        times.push(at_ms);
        if times.len() > 12 {
            times.remove(0);
        }

        let amount = rng.random_range(-1000..20_000);
        let tap = [
            Value::Integer(card_id),
            Value::BigInt(at_ms),
            Value::Integer(station),
            Value::Integer(1),
            Value::Integer(amount),
        ];

        let (expected, actual) = match rng.random_range(0..10) {
            0..6 => {
                (oracle.validate_entry(card_id, at_ms, station, amount), system.call("ValidateEntry", &tap))
            }
            6..9 => (oracle.process_exit(card_id, at_ms, station), system.call("ProcessExit", &tap)),
            _ => (
                oracle.recharge(card_id, amount, station),
                system.call(
                    "RechargeCard",
                    &[Value::Integer(card_id), Value::Integer(amount), Value::Integer(station)],
                ),
            ),
        };
        assert_eq!(
            actual, expected,
            "seed {seed}, call {call}: card {card_id}, {at_ms} ms, station {station}"
        );
    }

    compare_rows(&oracle, &system);
}

fn compare_rows(oracle: &Oracle, system: &SystemUnderTest) {
    let balances: Vec<_> =
        system.rows("cards").into_iter().map(|row| (row[0].clone(), row[3].clone())).collect();
    for (id, balance) in balances {
        let Value::Integer(id) = id else { panic!("expected an integer ID") };
        assert_eq!(balance, Value::Integer(oracle.cards[&id].balance), "card {id}");
    }

    let mut events: BTreeMap<i32, Vec<Event>> = BTreeMap::new();
    for row in system.rows("card_events") {
        let [
            Value::Integer(card),
            Value::Timestamp(at_us),
            Value::SmallInt(station),
            Value::TinyInt(code),
            Value::Integer(amount),
            Value::TinyInt(accept),
            ..,
        ] = row[..]
        else {
            panic!("card_events row {row:?}")
        };
        events.entry(card).or_default().push(Event { at_us, station, code, amount, accept });
    }

    let sorted = |events: &BTreeMap<i32, Vec<Event>>| {
        let mut all = events.clone();
        for list in all.values_mut() {
            list.sort_by_key(|event| (event.at_us, event.station, event.code, event.amount, event.accept));
        }
        all
    };
    assert_eq!(sorted(&events), sorted(&oracle.events));

    let text = |value: &Value| {
        if let Value::Varchar(string) = value { string.clone() } else { panic!("expected a string") }
    };
    let fraud: Vec<_> = system.rows("fraud").iter().map(|row| (text(&row[0]), row[5].clone())).collect();
    let expected: Vec<_> =
        oracle.fraud.iter().map(|(id, amount)| (id.clone(), Value::Integer(*amount))).collect();
    assert_eq!(fraud, expected);

    let trips: Vec<_> =
        system.rows("trips").iter().map(|row| (text(&row[0]), row[2].clone(), row[4].clone())).collect();
    let station = |id: i16| Value::Integer(i32::from(id));
    let expected: Vec<_> =
        oracle.trips.iter().map(|(id, from, to)| (id.clone(), station(*from), station(*to))).collect();
    assert_eq!(trips, expected);

    let alerts: Vec<_> =
        system.rows("card_alert_export").iter().map(|row| (row[0].clone(), text(&row[7]))).collect();
    let expected: Vec<_> =
        oracle.alerts.iter().map(|(id, message)| (Value::Integer(*id), message.clone())).collect();
    assert_eq!(alerts, expected);
}

#[test]
fn random_calls_match_the_oracle() {
    std::thread::scope(|scope| {
        let seeds = if std::env::var_os("TOLLGATE_NIGHTLY").is_some() { 10 } else { 2 };
        for seed in 0..seeds {
            scope.spawn(move || run(100_000, seed));
        }
    });
}
