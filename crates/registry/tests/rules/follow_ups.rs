//! Tests of the work that follows a decision, using the `wallet` pack: schedules, timers, late events and
//! verdicts.

use super::operations::{DAY_US, MINUTE_US, World, spends, wallet_with};
use rand::{Rng, SeedableRng, rngs::StdRng};
use tollgate_registry::{Registry, pack_tests};
use tollgate_rules::{
    casework::reviews::ReviewWork,
    model::ReviewState,
    runtime::{
        labels::{EventLabel, Label},
        schedules::{self, ScheduleRecord, ScheduleStep},
        timers::TimersFire,
    },
};
use tollgate_schema::value::{Value, timestamp::parse_moment};
use tollgate_storage::{dynamic, typed::Access as _};

const NIGHTLY: &str = "every = \"1d\"\nat = \"03:00\"\nzone = \"Europe/Vienna\"";

impl World {
    /// Looks at the schedule every quarter of an hour for so many hours, and counts the runs that were due.
    fn runs_within(&mut self, hours: usize) -> usize {
        let nightly = self.0.registry().policies().get("wallet", "nightly").unwrap().clone();
        let is_due = |_: &usize| {
            self.0.now_us += 15 * MINUTE_US;
            let period_us = nightly.trigger.schedule.as_ref().unwrap().period_us(self.0.now_us);
            let record = |is_done| ScheduleRecord { policy: (&*nightly).into(), period_us, is_done };
            self.0.call_own(&record(false)).unwrap() && !self.0.call_own(&record(true)).unwrap()
        };
        (0..4 * hours).filter(is_due).count()
    }
}

#[test]
fn a_night_begins_at_its_hour_in_its_zone() {
    let world = World::new(&wallet_with(&[]));
    let schedule =
        world.0.registry().policies().get("wallet", "nightly").unwrap().trigger.schedule.as_ref().unwrap();
    for night in ["2026-01-10 02:00:00", "2026-07-10 01:00:00"] {
        let night_us = tollgate_schema::value::timestamp::parse_moment(night).unwrap();
        assert_eq!(schedule.period_us(night_us) - schedule.period_us(night_us - 1), DAY_US);
    }
}

#[test]
fn a_run_that_was_cut_short_judges_nobody_twice() {
    let steps_down = "when = 'wallet.tier == 3'\nset = { \"wallet.tier\" = 2 }
        [[rule]]\nname = 'further'\nwhen = 'wallet.tier == 2'\nset = { \"wallet.tier\" = 1 }";
    let known_fraud = "when = 'wallet.spends.exists(s, s.label in [\"fraud\", \"chargeback\"])'\nset = { \"wallet.tier\" = 0 }";
    let World(mut database) = World::new(&wallet_with(&[(known_fraud, steps_down)]));
    (0..50).for_each(|wallet| drop(database.call("WALLETS.upsert", (wallet.to_string(), 3)).unwrap()));
    let nightly = database.registry().policies().get("wallet", "nightly").unwrap().clone();
    let mut run = |period_us, steps_max| {
        let steps = schedules::steps(
            &nightly,
            schedules::entity_keys(&nightly, &database.freeze(), &mut || ()).unwrap(),
            10,
        )
        .unwrap();
        let step = |keys| ScheduleStep { policy: (&*nightly).into(), period_us, keys, is_due: true };
        steps.into_iter().take(steps_max).map(|keys| database.call_own(&step(keys)).unwrap()).sum::<u64>()
    };
    assert_eq!([run(0, 2), run(0, 5), run(0, 5), run(DAY_US, 5)], [20, 30, 0, 50]);
}

#[test]
fn the_hour_that_comes_twice_has_its_short_periods_twice_and_its_night_once() {
    for (times, runs) in [("every = '30m'", 10), ("every = '1h'", 5), ("every = '1d'\nat = '02:30'", 1)] {
        let mut world = World::new(&wallet_with(&[(NIGHTLY, &format!("{times}\nzone = 'Europe/Vienna'"))]));
        world.0.now_us = parse_moment("2027-10-30 21:01:00").unwrap();
        world.runs_within(1);
        assert_eq!(world.runs_within(5), runs, "{times}");
    }
}

#[test]
fn a_schedule_with_other_times_runs_at_the_next_of_those() {
    for (before, after, runs) in [
        ("every = '1d'\nat = '01:00'", "every = '1d'\nat = '02:00'", 0),
        ("every = '1d'\nat = '01:00'", "every = '1d'\nat = '07:00'", 1),
        ("every = '1h'\nzone = 'Europe/Vienna'", "every = '1h'\nzone = 'America/New_York'", 4),
        ("every = '1d'\nat = '01:00'", "every = '1h'", 4),
        ("every = '2h'\nzone = 'Asia/Tokyo'", "every = '2h'\nzone = 'UTC'", 2),
    ] {
        let mut world = World::new(&wallet_with(&[(NIGHTLY, before)]));
        world.0.now_us = parse_moment("2027-01-10 00:01:00").unwrap();
        assert!(world.runs_within(4) > 0, "{before}");
        world.deploy(&wallet_with(&[(NIGHTLY, after)]));
        assert_eq!(world.runs_within(4), runs, "{after}");
    }
}

#[test]
fn a_schedule_that_reads_a_ledger_judges_its_holders() {
    let mut world = World::new(&wallet_with(&[(
        "wallet.spends.exists(s, s.label in [\"fraud\", \"chargeback\"])",
        "wallet.heat > 0",
    )]));
    for id in ["1", "2", "3"] {
        world.spend("hot", id, 99_000, "d");
    }
    world.spend("calm", "4", 1, "e");
    let nightly = world.0.registry().policies().get("wallet", "nightly").unwrap().clone();
    assert_eq!(schedules::entity_keys(&nightly, &world.0.freeze(), &mut || ()).unwrap(), ["hot"]);
}

#[test]
fn an_event_that_is_known_as_fraud_earns_no_reward_later() {
    let later = [
        ("when = 'cents >= 1000'", "after = '5m'\nwhen = 'cents >= 1000'"),
        ("counterpart = \"payee_id\"", "counterpart = 'device_id'"),
    ];
    let mut world = World::new(&wallet_with(&later));
    assert_eq!(["crook", "honest"].map(|wallet| world.spend(wallet, wallet, 1000, "d")), ["PASS"; 2]);
    world.label("label", "crook".to_string(), "chargeback");
    world.0.now_us += DAY_US;
    world.0.call_own(&TimersFire::default()).unwrap();
    assert_eq!(world.0.table("TOLLGATE_LEDGERS").column::<String>("holder"), ["honest"]);
}

#[test]
fn a_verdict_takes_the_place_of_a_label_that_was_taken_back() {
    let mut world = World::new(&wallet_with(&[(
        "label           VARCHAR(16 BYTES)",
        "label VARCHAR(16) DEFAULT 'none'",
    )]));
    world.0.put_on_list("crowded_devices", &["d".to_string()]).unwrap();
    assert_eq!(world.spend("w", "1", 1, "d"), "REVIEW");
    let labels = vec![EventLabel { id: "1".to_string(), label: None }];
    world.label("label", "1".to_string(), "chargeback");
    world.0.call_own(&Label { policy: spends(), column: None, labels }).unwrap();
    assert_eq!(world.0.table("spends").column::<String>("label"), ["none"]);
    let (id, verdict, reviewer) = (Some("1".to_string()), Some("fraud".to_string()), "ann".to_string());
    let state = ReviewState::Closed;
    world.0.call_own(&ReviewWork { policy: spends(), id, state, reviewer, verdict, note: None }).unwrap();
    assert_eq!(world.0.table("spends").column::<String>("label"), ["fraud"]);
}

/// The model: a spend is reviewed if three came before it within a minute. Many have the same time.
#[test]
fn a_late_event_is_told_of_where_it_would_have_been_the_third_before_another() {
    const STEP_US: i64 = 25_000_000;
    let (mut random, mut world) = (StdRng::seed_from_u64(1), World::new(&wallet_with(&[])));
    let mut expected = Vec::new();
    for wallet in 0..40 {
        // The time of each spend, and how many count for it by now.
        let mut spends: Vec<(i64, usize)> = Vec::new();
        for number in 0..7 {
            let step = random.random_range(0..5);
            for (other, (its_step, before)) in spends.iter_mut().enumerate() {
                let counts = (step + 1..step + 3).contains(its_step);
                *before += usize::from(counts);
                expected.extend((counts && *before == 3).then(|| format!("{wallet}-{other}")));
            }
            spends.push((step, spends.iter().filter(|(other, _)| (step - 2..=step).contains(other)).count()));
            let at = Value::Timestamp(1_000 * DAY_US + step * STEP_US);
            let event = (wallet.to_string(), format!("{wallet}-{number}"), 1, Value::Null, Value::Null, at);
            world.0.call("Spend", event).unwrap();
        }
    }
    let mut told = world.0.table("wallet_alerts").column::<String>("spend_id");
    told.sort();
    expected.sort();
    assert!(expected.len() > 20);
    assert_eq!(told, expected);
}

#[test]
fn an_id_that_comes_again_after_its_decision_is_gone_earns_its_own_points() {
    let mut world = World::new(&wallet_with(&[("give = { trust = 1 }", "give = { heat = 10 }")]));
    for cents in [1000, 2000] {
        world.spend("w", "1", cents, "d");
        let id = world.0.registry().policies().get("wallet", "spends").unwrap().event.decision_id("1");
        let catalog = world.0.catalog();
        let (table, id) = (catalog.find("TOLLGATE_DECISIONS").unwrap(), Value::Varbinary(id.to_vec()));
        dynamic::delete(world.0.partition_of("w").store_mut(), table, &[id]).unwrap();
    }
    assert_eq!(world.0.table("TOLLGATE_LEDGERS").column::<i64>("points"), [10, 10]);
}

#[test]
fn a_customer_who_is_let_past_the_rules_earns_what_he_would_have() {
    let mut world = World::new(&wallet_with(&[]));
    world.suppress("w", &[]).unwrap();
    for (id, payee) in [("1", "Café"), ("2", "CAFÉ")] {
        world.0.call("Spend", ("w", id, 1000, payee)).unwrap();
    }
    let ledgers = world.0.table("TOLLGATE_LEDGERS").column::<String>("ledger");
    assert_eq!(ledgers.iter().filter(|ledger| *ledger == "wallet.trust").count(), 1);
}

#[test]
fn a_test_case_runs_a_schedule_once_counts_its_alerts_and_knows_a_retry_by_its_id() {
    let mut pack = wallet_with(&[
        ("[alerts]\nstream = \"wallet_alerts\"\n\n[review]", "[review]"),
        ("alert_if_late = true", ""),
        ("wallet.spends.exists(s, s.label in [\"fraud\", \"chargeback\"])", "wallet.spends.size() > 0"),
        ("set = { \"wallet.tier\" = 0 }", "give = { heat = 1 }"),
    ]);
    let event = |hour: u32, id: u32, more: &str| {
        format!(
            "[[case.event]]\nat = '2026-03-02 {hour}:00:00'\n{more}
            body = {{ wallet_id = 'w', spend_id = '{id}', cents = 1, unread = {hour} }}\n"
        )
    };
    let events = [
        event(10, 1, ""),
        event(11, 2, "run = ['nightly']\ntimes = 2\nevery = '1h'"),
        event(12, 1, "alerts = 1"),
    ];
    let cases = format!("[[case]]\nname = 'a'\n{}[[case]]\nname = 'b'\nevent = []", events.concat());
    pack.files.push(("spends.test.toml".to_string(), cases));
    let outcomes = pack_tests::run(&Registry::new().pack(&pack).unwrap(), &pack).unwrap();
    assert_eq!(
        Vec::from_iter(outcomes.iter().map(|it| it.failure.as_deref())),
        [None, Some("it has no event")]
    );
}

#[test]
fn a_rule_that_is_moved_behind_the_decision_gives_no_event_its_points_twice() {
    let gives = ("give = { trust = 1 }", "give = { heat = 10 }");
    let mut world = World::new(&wallet_with(&[gives]));
    world.spend("w", "1", 1000, "d");
    world.deploy(&wallet_with(&[gives, ("when = 'cents >= 1000'", "after = '10m'\nwhen = 'cents >= 1000'")]));
    world.0.now_us += DAY_US;
    world.0.call_own(&TimersFire::default()).unwrap();
    assert_eq!(world.0.table("TOLLGATE_LEDGERS").column::<i64>("points"), [10]);
}
