//! Tests of drift detection on simulated weeks of traffic.

use super::{
    operations::{DAY_US, Harness, MINUTE_US},
    *,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::ops::Range;
use tollgate_analysis::{
    drift::{Comparison, DriftReport, DriftStatus, DriftStatus::*, PeriodSample, Periods},
    import::{ImportEvents, ImportedEvent},
    mapping::PastEvent,
};
use tollgate_casework::search::{
    indexer::IndexStep,
    sample::{HOUR_US, HourlyCounts},
};
use tollgate_storage::tier::{FlushOptions, MemoryDisk, SegmentCache};

const SCHEMA: &str = "CREATE TABLE pays (at TIMESTAMP NOT NULL, card BIGINT NOT NULL, amount BIGINT,
        device VARCHAR(16), shift VARCHAR(16), serial BIGINT);
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX pays_of_card ON pays (card, at);";

const POLICY: &str = "policy = 'pay'
event = { table = 'pays', time = 'at', time_mode = 'replay' }
entities = { owner = 'card' }
otherwise = { action = 'PASS' }
let = { unit = '2' }
features = { scaled = 'amount * unit', uses = 'owner.pays.within(\"1h\").size()' }
models.risk = { file = 'm.json', inputs = ['amount * 300', 'uses', '0.5', 'amount > 400'] }
score = {}
level = [{ from = 0, level = 'L', action = 'PASS' }]
rule = [{ name = 'large', when = 'amount > 400', points = 30 }]";

fn pack(changes: &[(&str, &str)]) -> PackDef {
    let model = include_bytes!("../../../models/tests/models/xgboost_classifier.json");
    let edit = |text: &str| changes.iter().fold(text.to_string(), |text, (from, to)| text.replace(from, to));
    let files =
        [("m.json", model_text("m.json", model)), ("pay.toml", edit(POLICY)), ("schema.sql", edit(SCHEMA))];
    PackDef { name: "p".into(), files: files.map(|(name, text)| (name.to_string(), text)).into() }
}

struct Event {
    amount: i64,
    device: Option<String>,
    serial: i64,
}

fn usual(_: &mut Event) {}

fn cents(event: &mut Event) {
    event.amount *= 100;
}

struct World {
    harness: Harness,
    random: StdRng,
    /// The start of day 0.
    start_us: i64,
    versions: Vec<Arc<Policy>>,
}

impl World {
    fn new(changes: &[(&str, &str)]) -> World {
        let harness = Harness::new(&pack(changes));
        let start_us = harness.0.now_us / DAY_US * DAY_US + DAY_US;
        let mut world = World { harness, random: StdRng::seed_from_u64(1), start_us, versions: Vec::new() };
        world.versions.push(world.policy());
        world
    }

    fn deploy(&mut self, changes: &[(&str, &str)]) {
        self.harness.deploy(&pack(changes));
        self.versions.push(self.policy());
    }

    fn policy(&self) -> Arc<Policy> {
        self.harness.0.registry().policies().get("p", "pay").unwrap().clone()
    }

    fn day(&self, day: i64) -> Range<i64> {
        self.start_us + day * DAY_US..self.start_us + (day + 1) * DAY_US
    }

    /// Returns an event whose `shift` depends on the weekday and the time of day.
    fn event(&mut self, at_us: i64, change: impl Fn(&mut Event)) -> Vec<Value> {
        let amount = (self.random.random::<f64>() * 6.0).exp() as i64;
        let mut event = Event { amount, device: Some(self.random.random::<u32>().to_string()), serial: 0 };
        change(&mut event);

        let shift = format!("{}-{}", at_us / DAY_US % 7, at_us % DAY_US / (6 * HOUR_US));
        let card = self.random.random_range(0..100);
        let device = event.device.map_or(Value::Null, Value::Varchar);
        let Event { amount, serial, .. } = event;
        vec![
            Value::Timestamp(at_us),
            Value::BigInt(card),
            amount.into(),
            device,
            Value::Varchar(shift),
            serial.into(),
        ]
    }

    fn send(&mut self, times: Range<i64>, count: i64, change: impl Fn(&mut Event)) {
        for number in 0..count {
            let at_us = times.start + (times.end - times.start) * number / count;
            let event = self.event(at_us, &change);
            self.harness.0.now_us = at_us;
            self.harness.0.call("pay", event).unwrap();
        }
    }

    fn send_day(&mut self, day: i64, change: impl Fn(&mut Event)) {
        self.send(self.day(day), 720, change);
    }

    fn index(&mut self) {
        for partition in 0..4 {
            while self.harness.0.call_system_in(partition, &IndexStep { work: 2048 }).unwrap() {}
        }
    }

    fn compare(&mut self, day: i64, baseline: Option<Range<i64>>) -> DriftReport {
        let policy = self.policy();
        let periods = Periods::new(self.day(day), baseline);
        let database = &mut self.harness.0;

        let samples = Vec::from_iter(periods.all.iter().map(|period| {
            let call = HourlyCounts { policy: (&*policy).into(), from_us: period.start, to_us: period.end };
            let counts =
                Vec::from_iter((0..4).map(|partition| database.call_system_in(partition, &call).unwrap()));
            let (mut sample, calls) = PeriodSample::plan(&policy, period, &counts);
            for (partition, call) in calls {
                sample.decisions.extend(database.call_system_in(partition.into(), &call).unwrap());
            }
            sample
        }));

        let mut comparison = Comparison::new(policy, periods, &samples, 0).unwrap();
        while let Some(ruleset) = comparison.next_version().map(|decision| decision.ruleset) {
            let version = self.versions.iter().find(|version| version.id.ruleset == ruleset);
            comparison.add_version(ruleset, version.map(|version| &**version));
        }
        comparison.finish()
    }
}

/// Asserts the names of the variables that are not stable.
#[track_caller]
fn check(report: &DriftReport, expected: &[(DriftStatus, &str)]) {
    let names = |status| {
        let mut names = Vec::from_iter(report.with_status(status).map(|variable| variable.name.as_str()));
        names.sort_unstable();
        (status, names.join(" "))
    };

    let mut found = Vec::from([Drifted, Volatile, Changed, TooLittleData].map(names));
    found.retain(|(_, names)| !names.is_empty());
    let expected = Vec::from_iter(expected.iter().map(|(status, names)| (*status, names.to_string())));
    assert_eq!(found, expected, "{report:#?}");
}

const ALL: &str = "amount card device risk scaled score serial shift uses";

#[test]
fn planted_shifts_drift_and_weekly_patterns_do_not() {
    let mut world = World::new(&[]);
    for day in [0, 1, 2, 7] {
        world.send_day(day, usual);
    }
    world.index();
    world.send_day(8, cents);
    world.send_day(9, |event| event.device = event.device.take().filter(|id| !id.ends_with(['0', '1'])));

    check(&world.compare(2, None), &[(TooLittleData, ALL)]);
    check(&world.compare(7, None), &[]);
    check(&world.compare(8, None), &[(Drifted, "amount risk scaled score")]);
    check(&world.compare(9, None), &[(Drifted, "device")]);
    check(&world.compare(7, Some(world.day(2))), &[(Drifted, "shift")]);

    // The incident is not reported again when it is a week old.
    world.send_day(15, usual);
    check(&world.compare(15, None), &[]);
}

#[test]
fn partial_days_are_compared_by_common_hours() {
    let mut world = World::new(&[]);
    world.send(world.day(0).start + 12 * HOUR_US..world.day(0).end, 500, usual);
    world.send_day(7, usual);
    check(&world.compare(7, None), &[]);
    check(&world.compare(7, Some(world.day(0))), &[(Drifted, "shift")]);

    // A baseline that covers only the morning must not hide a change in the evening.
    let mut world = World::new(&[]);
    let noon_us = world.day(14).start + 12 * HOUR_US;
    world.send(world.day(0).start..noon_us - 14 * DAY_US, 500, usual);
    world.send_day(7, usual);
    world.send(world.day(14).start..noon_us, 400, usual);
    world.send(noon_us..world.day(14).end, 400, |event| event.device = None);
    check(&world.compare(14, None), &[(Drifted, "device")]);
}

#[test]
fn value_that_changes_every_week_is_volatile() {
    let mut world = World::new(&[]);
    for day in [0, 7, 14, 21] {
        world.send_day(day, |event| {
            event.serial = day;
            event.amount *= [1, 1, 100, 100_000][day as usize / 7];
        });
    }

    let report = world.compare(21, None);
    check(&report, &[(Drifted, "amount risk scaled score"), (Volatile, "serial")]);
}

#[test]
fn new_and_redefined_variables_are_not_compared() {
    let mut world = World::new(&[]);
    world.send_day(0, usual);
    world.send_day(1, usual);

    // A query that comes first moves the stored observations of the others.
    let added = ("features = {", "features = { added = 'owner.pays.within(\"9d\").size()',");
    let column = ("serial BIGINT", "serial BIGINT, extra BIGINT");
    world.deploy(&[added, ("unit = '2'", "unit = '200'")]);
    world.send_day(7, usual);
    check(&world.compare(7, None), &[(Changed, "added scaled")]);

    world.deploy(&[("points = 30", "points = 60"), ("'0.5'", "'0.6'")]);
    world.send_day(8, usual);
    check(&world.compare(8, None), &[(Changed, "risk score")]);

    world.deploy(&[column]);
    check(&world.compare(7, None), &[(Changed, "extra scaled")]);

    world.versions.remove(0);
    let report = world.compare(8, None);
    check(&report, &[(Changed, "extra risk score"), (TooLittleData, "scaled uses")]);
    assert!(report.warnings[0].starts_with("only the fields of 720"), "{:?}", report.warnings);
}

#[test]
fn sample_from_disk_is_bounded_and_weights_a_burst_by_volume() {
    let mut world = World::new(&[]);
    let burst_us = world.day(7).start + 310 * MINUTE_US;
    world.send_day(0, usual);
    world.send(world.day(7).start..burst_us, 1000, usual);
    world.send(burst_us..burst_us + MINUTE_US / 6, 2000, |event| event.device = None);
    world.send(burst_us + MINUTE_US..world.day(7).end, 2000, usual);
    world.index();

    let database = &mut world.harness.0;
    let tables = ["TOLLGATE_DECISIONS_OF_PAYS", "TOLLGATE_TOTALS"];
    let tables = tables.map(|name| database.catalog().find(name).unwrap()).into();
    for store in database.stores_mut() {
        let options = FlushOptions { tables: &tables, bytes_min: 0, cache: &SegmentCache::new(1 << 20) };
        assert!(store.install(store.freeze().flush(options, &mut MemoryDisk::default()).unwrap()));
    }

    let report = world.compare(7, None);
    assert_eq!((report.recent.decisions, report.recent.sampled), (5000, 2000));
    let device = report.variables.iter().find(|variable| variable.name == "device").unwrap();
    let missing = device.bins.iter().flatten().find(|bin| bin.missing).unwrap();
    assert!((790..=810).contains(&missing.recent), "{missing:?}");
}

#[test]
fn imported_history_is_a_baseline_for_the_fields_that_it_has() {
    let mut world = World::new(&[]);
    let policy = world.policy();

    // These events are older than the totals per minute, and have only a date.
    let at_us = world.day(-700).start;
    let events = Vec::from_iter((0..500).map(|_| {
        let values = world.event(at_us, |event| event.device = None);
        let event = PastEvent {
            values,
            at_us,
            label: None,
            label_known_us: None,
            action: None,
            is_refusal: false,
            arrival: Default::default(),
        };
        ImportedEvent::new(&policy, event).unwrap()
    }));
    for events in events.chunks(100) {
        let call = ImportEvents { policy: (&*policy).into(), events: events.to_vec() };
        world.harness.0.call_system(&call).unwrap().unwrap();
    }

    world.send(world.day(0).start..world.day(0).start + HOUR_US, 500, cents);
    let report = world.compare(0, Some(world.day(-700)));
    check(&report, &[(Drifted, "amount"), (TooLittleData, "device risk scaled score uses")]);
    assert_eq!(report.baselines[0].imported as i64, report.baselines[0].decisions);
}

#[test]
fn expired_baseline_is_reported() {
    let mut world = World::new(&[]);
    world.send_day(0, usual);
    world.index();

    let database = &mut world.harness.0;
    let table = database.catalog().find("TOLLGATE_DECISIONS_OF_PAYS").unwrap();
    for row in database.table("TOLLGATE_DECISIONS_OF_PAYS").rows {
        for store in database.stores_mut() {
            tollgate_storage::dynamic::delete(store, table, &row[..1]).unwrap();
            store.release_to(store.mark());
        }
    }

    world.send_day(7, cents);
    let report = world.compare(7, None);
    check(&report, &[(TooLittleData, ALL)]);
    assert!(report.warnings[0].contains("have expired"), "{:?}", report.warnings);
}

#[test]
fn flagged_decisions_are_not_a_sample() {
    let columns =
        "serial BIGINT, tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN, tollgate_result INTEGER HIDDEN";
    let stored = [("serial BIGINT", columns), ("models.risk", "# "), ("amount > 400", "amount > 10")];
    let flagged = [&stored[..], &[("time = 'at'", "time = 'at', store = 'flagged'")]].concat();

    let mut world = World::new(&flagged);
    world.send_day(0, usual);
    let warnings = world.compare(0, None).warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("only flagged decisions"), "{warnings:?}");

    world.deploy(&stored);
    world.send_day(7, usual);
    check(&world.compare(7, None), &[(TooLittleData, &ALL.replace(" risk", ""))]);
}
