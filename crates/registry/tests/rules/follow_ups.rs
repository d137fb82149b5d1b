//! Tests of the work that follows a decision, using the `wallet` pack: schedules, timers, late events and
//! verdicts.

use super::operations::{DAY_US, Harness, MINUTE_US, spends, wallet_with};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tollgate_casework::reviews::ReviewWork;
use tollgate_registry::{Registry, pack_tests};
use tollgate_rules::{
    model::ReviewState,
    runtime::{
        labels::{EventLabel, Label},
        schedules::{self, ScheduleRecord, ScheduleStep},
        timers::{TimerFailure, TimerLimits, TimerPace, TimerScope, TimersDue, TimersFire},
    },
};
use tollgate_schema::{
    ring::Ring,
    value::{Value, timestamp::parse_iso8601},
};
use tollgate_storage::{dynamic, typed::Access as _};

const NIGHTLY: &str = "every = \"1d\"\nat = \"03:00\"\nzone = \"Europe/Vienna\"";

impl Harness {
    /// Polls the schedule every 15 minutes for `hours` hours, and returns the number of runs that were due.
    fn runs_within(&mut self, hours: usize) -> usize {
        let nightly = self.0.registry().policies().get("wallet", "nightly").unwrap().clone();
        let is_due = |_: &usize| {
            self.0.now_us += 15 * MINUTE_US;
            let period_us = nightly.trigger.schedule.as_ref().unwrap().period_us(self.0.now_us);
            let record = |is_done| ScheduleRecord { policy: (&*nightly).into(), period_us, is_done };
            self.0.call_system(&record(false)).unwrap() && !self.0.call_system(&record(true)).unwrap()
        };

        (0..4 * hours).filter(is_due).count()
    }
}

#[test]
fn daily_period_starts_at_the_configured_local_time() {
    let harness = Harness::new(&wallet_with(&[]));
    let schedule =
        harness.0.registry().policies().get("wallet", "nightly").unwrap().trigger.schedule.as_ref().unwrap();
    for night in ["2026-01-10 02:00:00", "2026-07-10 01:00:00"] {
        let night_us = tollgate_schema::value::timestamp::parse_iso8601(night).unwrap();
        assert_eq!(schedule.period_us(night_us) - schedule.period_us(night_us - 1), DAY_US);
    }
}

#[test]
fn resumed_run_evaluates_each_entity_once() {
    let steps_down = "when = 'wallet.tier == 3'\nset = { \"wallet.tier\" = 2 }
        [[rule]]\nname = 'further'\nwhen = 'wallet.tier == 2'\nset = { \"wallet.tier\" = 1 }";
    let known_fraud = "when = 'wallet.spends.exists(s, s.label in [\"fraud\", \"chargeback\"])'\nset = { \"wallet.tier\" = 0 }";
    let Harness(mut database) = Harness::new(&wallet_with(&[(known_fraud, steps_down)]));

    for wallet in 0..50 {
        database.call("WALLETS.upsert", (wallet.to_string(), 3)).unwrap();
    }

    let nightly = database.registry().policies().get("wallet", "nightly").unwrap().clone();
    let mut run = |period_us, steps_max| {
        let scratch: std::rc::Rc<dyn tollgate_analysis::Scratch> = super::operations::small_scratch();
        let turns = tollgate_analysis::schedule::Turns::read(
            &nightly,
            &database.read_snapshots(),
            &scratch,
            &mut || (),
        )
        .unwrap();

        let step = |keys| ScheduleStep {
            policy: (&*nightly).into(),
            period_us,
            keys,
            is_due: true,
            has_failed: false,
        };
        turns.batches(10).take(steps_max).map(|keys| database.call_system(&step(keys)).unwrap()).sum::<u64>()
    };
    assert_eq!([run(0, 2), run(0, 5), run(0, 5), run(DAY_US, 5)], [20, 30, 0, 50]);
}

#[test]
fn repeated_dst_hour_repeats_short_periods_but_not_daily_ones() {
    for (times, runs) in [("every = '30m'", 10), ("every = '1h'", 5), ("every = '1d'\nat = '02:30'", 1)] {
        let mut harness =
            Harness::new(&wallet_with(&[(NIGHTLY, &format!("{times}\nzone = 'Europe/Vienna'"))]));
        harness.0.now_us = parse_iso8601("2027-10-30 21:01:00").unwrap();
        harness.runs_within(1);
        assert_eq!(harness.runs_within(5), runs, "{times}");
    }
}

#[test]
fn changed_schedule_runs_at_its_next_occurrence() {
    for (before, after, runs) in [
        ("every = '1d'\nat = '01:00'", "every = '1d'\nat = '02:00'", 0),
        ("every = '1d'\nat = '01:00'", "every = '1d'\nat = '07:00'", 1),
        ("every = '1h'\nzone = 'Europe/Vienna'", "every = '1h'\nzone = 'America/New_York'", 4),
        ("every = '1d'\nat = '01:00'", "every = '1h'", 4),
        ("every = '2h'\nzone = 'Asia/Tokyo'", "every = '2h'\nzone = 'UTC'", 2),
    ] {
        let mut harness = Harness::new(&wallet_with(&[(NIGHTLY, before)]));
        harness.0.now_us = parse_iso8601("2027-01-10 00:01:00").unwrap();
        assert!(harness.runs_within(4) > 0, "{before}");
        harness.deploy(&wallet_with(&[(NIGHTLY, after)]));
        assert_eq!(harness.runs_within(4), runs, "{after}");
    }
}

#[test]
fn schedule_that_reads_a_ledger_evaluates_its_holders() {
    let mut harness = Harness::new(&wallet_with(&[(
        "wallet.spends.exists(s, s.label in [\"fraud\", \"chargeback\"])",
        "wallet.heat > 0",
    )]));

    for id in ["1", "2", "3"] {
        harness.spend("hot", id, 99_000, "d");
    }

    harness.spend("calm", "4", 1, "e");
    let nightly = harness.0.registry().policies().get("wallet", "nightly").unwrap().clone();
    assert_eq!(schedules::entity_keys(&nightly, &harness.0.read_snapshots(), &mut || ()).unwrap(), ["hot"]);
}

#[test]
fn event_labeled_as_fraud_earns_no_delayed_reward() {
    let later = [
        ("when = 'cents >= 1000'", "after = '5m'\nwhen = 'cents >= 1000'"),
        ("counterpart = \"payee_id\"", "counterpart = 'device_id'"),
    ];
    let mut harness = Harness::new(&wallet_with(&later));
    assert_eq!(["crook", "honest"].map(|wallet| harness.spend(wallet, wallet, 1000, "d")), ["PASS"; 2]);

    harness.label("label", "crook".to_string(), "chargeback");
    harness.0.now_us += DAY_US;
    harness.0.call_system(&TimersFire::default()).unwrap();
    assert_eq!(harness.0.table("TOLLGATE_LEDGERS").column::<String>("holder"), ["honest"]);
}

#[test]
fn timers_lock_only_the_partitions_of_their_rules() {
    let mut pack = super::copies::pack("", false);
    pack.files[0].1 += "[[rule]]\nname = 'r'\nafter = '1m'\nwhen = 's.pays.within(\"1d\").size() > 0'";
    let Harness(mut database) = Harness::new(&pack);
    let ring = Ring::new(4);
    let key = |partition| (0..).find(|key| ring.partition_of_int(*key) == partition).unwrap();

    for (id, (card, shop)) in [(2, 3), (0, 0)].into_iter().enumerate() {
        let at = Value::Timestamp(database.now_us);
        database.call("pay", (key(card), id as i64, "a", key(shop), at)).unwrap();
        database.now_us += MINUTE_US / 2;
    }

    for (fired, expected) in [(1, vec![2, 3]), (2, vec![0])] {
        let due = TimersDue { limits: TimerLimits::new(database.now_us + 1_000) };
        let found = [0, 1, 2, 3].map(|id| database.call_system_in(id, &due).unwrap());
        assert_eq!(found[0].next.len(), usize::from(fired == 1));

        // The second timer becomes due meanwhile, but is left to the next call.
        database.now_us += MINUTE_US;
        database.call_system(&TimerPace::default().next_call(TimerScope::new(due.limits, &found))).unwrap();
        assert_eq!(Vec::from_iter(database.last_held().iter()), expected);
        assert_eq!(database.table("TOLLGATE_FINDINGS").rows.len(), fired);
    }
}

#[test]
fn failed_timer_lets_others_fire_and_is_retried_or_reported() {
    let later = [
        ("when = 'cents >= 1000'", "after = '1s'\nwhen = 'cents >= 1000'"),
        ("counterpart = \"payee_id\"", "counterpart = 'device_id'"),
    ];
    let mut pace = TimerPace::default();
    for _ in 0..2 {
        pace.record_failure(TimerFailure { reason: "timeout".to_string(), is_unavailable: false });
    }

    for (failures, rewarded, reported) in [(4, 2, 0), (5, 1, 1)] {
        let mut harness = Harness::new(&wallet_with(&later));
        for wallet in ["slow", "fast"] {
            harness.spend(wallet, wallet, 1000, "d");
            harness.0.call_system(&TimersFire::default()).unwrap();
            harness.0.now_us += 100_000 - MINUTE_US;
        }
        let Harness(mut database) = harness;
        database.now_us += MINUTE_US + 1_000_000;

        for wait_s in [5, 50, 510, 3_600, 3_600].into_iter().take(failures) {
            assert_eq!(database.call_system(&pace.next_call(None)).unwrap().failures.len(), 1);

            // Fire all other timers that are due before the retry.
            database.now_us += wait_s * 800_000;
            database.call_system(&TimersFire::default()).unwrap();
            assert_eq!(database.table("TOLLGATE_LEDGERS").column::<String>("holder"), ["fast"]);
            database.now_us += wait_s * 210_000;
        }

        assert_eq!(database.call_system(&TimersFire::default()).unwrap().next_us(), None);
        assert_eq!(database.table("TOLLGATE_LEDGERS").rows.len(), rewarded);
        let kinds = database.table("TOLLGATE_FINDINGS").column::<String>("kind");
        assert_eq!(kinds.iter().filter(|kind| *kind == "failed").count(), reported);
    }
}

#[test]
fn verdict_replaces_a_cleared_label() {
    let mut harness = Harness::new(&wallet_with(&[(
        "label           VARCHAR(16 BYTES)",
        "label VARCHAR(16) DEFAULT 'none'",
    )]));
    harness.0.add_to_list("crowded_devices", &["d".to_string()]).unwrap();
    assert_eq!(harness.spend("w", "1", 1, "d"), "REVIEW");

    let labels = vec![EventLabel::new("1", None)];
    harness.label("label", "1".to_string(), "chargeback");
    harness.0.call_system(&Label { policy: spends(), column: None, labels }).unwrap();
    assert_eq!(harness.0.table("spends").column::<String>("label"), ["none"]);

    let id = Some("1".to_string());
    let verdict = Some("fraud".to_string());
    let reviewer = "ann".to_string();
    let state = ReviewState::Closed;
    harness
        .0
        .call_system(&ReviewWork { policy: spends(), id, state, reviewer, verdict, note: None })
        .unwrap();
    assert_eq!(harness.0.table("spends").column::<String>("label"), ["fraud"]);
}

/// Reference model: a spend is reviewed if three others precede it within a minute. Many timestamps are
/// equal.
#[test]
fn late_event_alerts_match_the_reference_model() {
    const STEP_US: i64 = 25_000_000;

    let mut random = StdRng::seed_from_u64(1);
    let mut harness = Harness::new(&wallet_with(&[]));
    let mut expected = Vec::new();
    for wallet in 0..40 {
        // Each spend's time step, and the number of preceding spends in its window so far.
        let mut spends: Vec<(i64, usize)> = Vec::new();
        for number in 0..7 {
            let step = random.random_range(0..5);
            for (other, (other_step, before)) in spends.iter_mut().enumerate() {
                let counts = (step + 1..step + 3).contains(other_step);
                *before += usize::from(counts);
                if counts && *before == 3 {
                    expected.push(format!("{wallet}-{other}"));
                }
            }

            spends.push((step, spends.iter().filter(|(other, _)| (step - 2..=step).contains(other)).count()));
            let at = Value::Timestamp(1_000 * DAY_US + step * STEP_US);
            let event = (wallet.to_string(), format!("{wallet}-{number}"), 1, Value::Null, Value::Null, at);
            harness.0.call("Spend", event).unwrap();
        }
    }

    let mut alerted = harness.0.table("wallet_alerts").column::<String>("spend_id");
    alerted.sort();
    expected.sort();
    assert!(expected.len() > 20);
    assert_eq!(alerted, expected);
}

#[test]
fn id_reused_after_its_decision_expired_earns_points_again() {
    let mut harness = Harness::new(&wallet_with(&[("give = { trust = 1 }", "give = { heat = 10 }")]));
    for cents in [1000, 2000] {
        harness.spend("w", "1", cents, "d");
        let id = harness.0.registry().policies().get("wallet", "spends").unwrap().event.decision_id("1");
        let catalog = harness.0.catalog();
        let table = catalog.find("TOLLGATE_DECISIONS_OF_SPENDS").unwrap();
        let id = Value::Varbinary(id.to_vec());
        dynamic::delete(harness.0.partition_of("w").store_mut(), table, &[id]).unwrap();
    }

    assert_eq!(harness.0.table("TOLLGATE_LEDGERS").column::<i64>("points"), [10, 10]);
}

#[test]
fn self_payment_earns_no_reward_when_only_the_payee_is_normalized() {
    let mut harness = Harness::new(&wallet_with(&[]));
    for (wallet, payee) in [("My Wallet", "My Wallet"), ("Straße", "Straße"), ("honest", "My Wallet")] {
        harness.0.call("Spend", (wallet, wallet, 1000, payee)).unwrap();
    }
    assert_eq!(harness.0.table("TOLLGATE_LEDGERS").column::<String>("holder"), ["honest"]);
}

#[test]
fn events_sharing_an_id_give_separate_penalties() {
    // A delayed rule keeps the policy single-partition, so wallets in other partitions can reuse an ID.
    let mut harness = Harness::new(&wallet_with(&[
        ("[penalties]", "[penalties]\ncrowd = { of = 'device', lasts = '7d' }"),
        ("give = { trust = 1 }", "after = '10m'\ngive = { crowd = 1 }"),
    ]));
    let spend = |wallet: &String| harness.0.call("Spend", (&**wallet, "x", 1000, Value::Null, "d")).is_ok();
    let accepted = (0..20).map(|wallet| wallet.to_string()).filter(spend).count();

    harness.0.now_us += DAY_US;
    harness.0.call_system(&TimersFire::default()).unwrap();
    assert!(accepted > 1);
    assert_eq!(harness.0.table("TOLLGATE_LEDGERS").column::<String>("holder"), vec!["d"; accepted]);
}

#[test]
fn suppression_does_not_affect_rewards() {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.suppress("w", &[]).unwrap();
    for (id, payee) in [("1", "Café"), ("2", "CAFÉ")] {
        harness.0.call("Spend", ("w", id, 1000, payee)).unwrap();
    }

    let ledgers = harness.0.table("TOLLGATE_LEDGERS").column::<String>("ledger");
    assert_eq!(ledgers.iter().filter(|ledger| *ledger == "wallet.trust").count(), 1);
}

#[test]
fn test_case_supports_schedules_alerts_and_retries() {
    let mut pack = wallet_with(&[
        ("[alerts]\nstream = \"wallet_alerts\"\n\n[review]", "[review]"),
        ("alert_if_late = true", "unknown_fields = 'ignore'"),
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
        Vec::from_iter(outcomes.iter().map(|outcome| outcome.failure.as_deref())),
        [None, Some("the test case has no events")]
    );
}

#[test]
fn making_a_rule_delayed_does_not_give_points_twice() {
    let gives = ("give = { trust = 1 }", "give = { heat = 10 }");
    let mut harness = Harness::new(&wallet_with(&[gives]));
    harness.spend("w", "1", 1000, "d");
    harness
        .deploy(&wallet_with(&[gives, ("when = 'cents >= 1000'", "after = '10m'\nwhen = 'cents >= 1000'")]));
    harness.0.now_us += DAY_US;
    harness.0.call_system(&TimersFire::default()).unwrap();
    assert_eq!(harness.0.table("TOLLGATE_LEDGERS").column::<i64>("points"), [10]);
}
