//! Tests of rule changes and stateful rules, using the `wallet` pack. Random histories are re-evaluated and
//! compared with independent counts.

use super::pack;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use tollgate_analysis::{HistorySnapshot, Progress, backtest::Backtest, report};
use tollgate_casework::{explanation, reviews::ReviewWork};
use tollgate_procedures::Abort;
use tollgate_registry::{Registry, registry::check_pack, schema_change::SchemaChange, testing::Database};
use tollgate_rules::{
    PolicyName,
    compile::shadow,
    deploy::{change_warnings, diff},
    model::{Guard, ReviewState},
    runtime::{
        guards::{self, GuardMonitor},
        labels::{EventLabel, Label},
        ledgers::{
            EntryState, HolderStatement, Holding, LedgerAddPoints, LedgerAppeals, LedgerDispute,
            LedgerStatement,
        },
        lists::{ListChange, ListEntry},
        suppression::{Suppress, SuppressionReceipt},
        system_tables,
        timers::TimersFire,
    },
};
use tollgate_schema::{catalog::PackDef, value::Value};
use tollgate_storage::typed::Access as _;

pub(super) const MINUTE_US: i64 = 60_000_000;
pub(super) const DAY_US: i64 = 1440 * MINUTE_US;

/// A `Progress` implementation that ignores all updates.
pub(super) struct NoProgress;

/// Returns temporary storage with such small buffers that analyses of a few dozen events spill.
pub(super) fn small_scratch() -> std::rc::Rc<tollgate_analysis::MemoryScratch> {
    tollgate_analysis::MemoryScratch { buffer_bytes: 2000 }.into()
}

impl Progress for NoProgress {
    fn begin(&mut self, _: &'static str, _: Option<u64>) {}

    fn advance(&mut self, _: u64) -> Result<(), Abort> {
        Ok(())
    }
}

/// Returns the `wallet` pack in event time, so that events can be late, with further text replacements.
pub(super) fn wallet_with(changes: &[(&str, &str)]) -> PackDef {
    let event_time =
        ("time_mode = \"arrival\"", "time_mode = 'replay'\nmax_ahead = '10000d'\nalert_if_late = true");
    let mut pack = pack("wallet");
    pack.files.retain(|(name, _)| !name.ends_with(tollgate_rules::TEST_SUFFIX));

    for (from, to) in [event_time].iter().chain(changes) {
        assert!(pack.files.iter().any(|(_, text)| text.contains(from)), "{from}");
        for (_, text) in pack.files.iter_mut() {
            *text = text.replace(from, to);
        }
    }

    pack
}

pub(super) fn spends() -> PolicyName {
    PolicyName { pack: "wallet".to_string(), policy: "spends".to_string() }
}

fn heat(holder: &str) -> Holding {
    Holding { pack: "wallet".to_string(), ledger: "heat".to_string(), holder: holder.to_string() }
}

/// An in-process database with helpers for the `wallet` pack.
pub(super) struct Harness(pub(super) Database);

impl Harness {
    pub(super) fn new(pack: &PackDef) -> Harness {
        let registry = Registry::new()
            .with_factory(tollgate_casework::PROCEDURES)
            .with_factory(tollgate_analysis::PROCEDURES);
        let mut harness = Harness(Database::new(registry));
        harness.deploy(pack);
        harness
    }

    pub(super) fn deploy(&mut self, pack: &PackDef) {
        self.0.change(SchemaChange::by_pack(self.0.registry(), pack, self.0.now_us).unwrap().0);
    }

    pub(super) fn spend(&mut self, wallet: &str, id: &str, cents: i64, device: &str) -> String {
        self.0.now_us += MINUTE_US;
        self.0.call("Spend", (wallet, id, cents, Value::Null, device)).unwrap().get("action")
    }

    pub(super) fn label(&mut self, column: &str, id: String, label: &str) {
        let labels = vec![EventLabel::new(id, Some(label))];
        self.0.call_system(&Label { policy: spends(), column: Some(column.to_string()), labels }).unwrap();
    }

    fn dispute(&mut self, holder: &str, state: EntryState) -> Result<HolderStatement, Abort> {
        self.0.call_system(&LedgerDispute {
            holding: heat(holder),
            within: None,
            entry: None,
            state,
            reason: None,
            author: None,
        })
    }

    pub(super) fn suppress(&mut self, holder: &str, rules: &[&str]) -> Result<SuppressionReceipt, Abort> {
        let holder = holder.to_string();
        let rules = rules.iter().map(|rule| rule.to_string()).collect();
        self.0.call_system(&Suppress {
            policy: spends(),
            holder,
            within: None,
            rules,
            lasts_us: 90 * MINUTE_US,
            reason: None,
            author: None,
        })
    }

    /// Removes the expired list and ledger entries from memory, as a server does.
    pub(super) fn expire_entries(&mut self) {
        let now_us = self.0.now_us;
        let catalog = self.0.catalog();
        tollgate_storage::replicated::reclaim(&mut Vec::from_iter(self.0.stores_mut()), |stores| {
            for store in stores {
                for name in ["TOLLGATE_LISTS", "TOLLGATE_ACTIVE_LEDGERS"] {
                    let table = catalog.find(name).unwrap();
                    store.expire(table, catalog.table(table).ttl.as_ref().unwrap().cutoff(now_us), 100_000);
                }
            }
        });
    }

    /// Runs a random mix of events and operator actions. Timers, fraud labels and ledger edits depend on
    /// earlier decisions, so disable `with_feedback` when comparing runs with different rules.
    pub(super) fn simulate(&mut self, seed: u64, steps: std::ops::Range<u32>, with_feedback: bool) {
        let mut random = StdRng::seed_from_u64(seed);
        for step in steps {
            self.0.now_us += [1_000, MINUTE_US / 10, MINUTE_US, 120 * MINUTE_US][random.random_range(0..4)];
            self.expire_entries();
            let now_us = self.0.now_us;
            let earlier = random.random_range(step.saturating_sub(30)..=step).to_string();
            let [wallet, payee, device] =
                ["w", "w", "d"].map(|kind| format!("{kind}{}", random.random_range(0..8)));

            match random.random_range(0..30) {
                0 => self.label("challenge", earlier, "failed"),
                1 | 2 if with_feedback => self.label("label", earlier, "fraud"),
                3 => {
                    self.0.call("WALLETS.upsert", (wallet, random.random_range(0..3_i8))).unwrap();
                }
                4 => {
                    self.0.call("WALLETS.delete", (wallet,)).unwrap();
                }
                5 => {
                    self.suppress(&wallet, &[]).unwrap();
                }
                6 | 7 => {
                    let entry = ListEntry {
                        entry: payee,
                        until_us: Some(now_us + DAY_US),
                        reason: None,
                        author: None,
                        at_us: 0,
                    };
                    let change = ListChange {
                        list: "sanctioned_payees".to_string(),
                        put: vec![entry],
                        remove: vec![wallet],
                    };
                    self.0.call_system(&change).unwrap();
                }
                8 | 9 if with_feedback => {
                    // The wallet may have nothing to revoke.
                    let _ = self.dispute(&wallet, EntryState::Revoked);
                }
                10 if with_feedback => {
                    let _ = self.0.call_system(&LedgerAddPoints {
                        holding: heat(&wallet),
                        within: None,
                        points: 5,
                        lasts_us: Some(DAY_US),
                        reason: None,
                        author: None,
                        idempotency_key: None,
                    });
                }
                11..14 if with_feedback => {
                    assert_eq!(self.0.call_system(&TimersFire::default()).unwrap().failures, [""; 0])
                }
                _ => {
                    let at = Value::Timestamp(now_us - random.random_range(0..3) * MINUTE_US);
                    let cents = random.random_range(0..70_000);
                    self.0.call("Spend", (wallet, step.to_string(), cents, payee, device, at)).unwrap();
                }
            }
        }
    }

    pub(super) fn backtest(&self, candidate: Option<&PackDef>, since_us: i64) -> Json {
        let change = candidate.map(|pack| SchemaChange::by_pack(self.0.registry(), pack, 0).unwrap().0);
        let active = self.0.registry().policies();
        let candidate = change.as_ref().map(SchemaChange::after);
        let backtest = Backtest {
            pack: "wallet",
            active,
            candidate,
            reinstates: false,
            ranking: Default::default(),
            period: since_us..i64::MAX,
        };

        let result =
            backtest.run(&HistorySnapshot::new(&self.0.read_snapshots(), small_scratch()), &mut NoProgress);
        json!(result.unwrap().policies[0])
    }

    pub(super) fn report(&self) -> Json {
        let snapshots = self.0.read_snapshots();
        let policies = self.0.registry().policies();
        let result = report::run(
            &HistorySnapshot::new(&snapshots, small_scratch()),
            policies,
            "wallet",
            &(0..i64::MAX),
            &Default::default(),
            &mut NoProgress,
        );

        json!(result.unwrap().policies[0])
    }
}

#[test]
fn backtest_reproduces_past_decisions() {
    let versions = [
        wallet_with(&[]),
        wallet_with(&[("50000", "30000"), ("after = \"0s\"\n", ""), ("size() >= 3", "size() >= 1")]),
    ];

    for seed in 0..4 {
        let mut harness = Harness::new(&versions[0]);
        let start_us = harness.0.now_us;

        // Directly inserted rows are also part of the history.
        for id in ["a", "b"] {
            let at = Value::Timestamp(start_us - 9 * MINUTE_US);
            let row = ("w1", id, 1, Value::Null, "d1", at, Value::Null, "BLOCK", Value::Null, "failed");
            harness.0.call("SPENDS.insert", row).unwrap();
        }

        // This event has the same key and time as those rows, so only insertion order distinguishes it.
        let at = Value::Timestamp(start_us - 9 * MINUTE_US);
        harness.0.call("Spend", ("w1", "c", 1, "w2", "d1", at)).unwrap();

        for part in 0..4 {
            harness.deploy(&versions[part as usize % 2]);
            harness.simulate(seed * 4 + u64::from(part), part * 200..(part + 1) * 200, true);
        }

        for since_us in [0, start_us.midpoint(harness.0.now_us)] {
            let result = harness.backtest(None, since_us);
            assert!(result["before"]["decisions"].as_u64() > Some(150), "{result}");
            assert_eq!(result["differing"], 0, "seed {seed}: {result}");
        }

        assert_ne!(harness.backtest(Some(&versions[0]), 0)["differing"], 0);
    }
}

/// Removes the fields that depend on which events were actually stopped, and so have an unknown outcome.
fn without_known_outcomes(performance: &Json) -> Json {
    match performance {
        Json::Array(items) => items.iter().map(without_known_outcomes).collect(),
        Json::Object(fields) => {
            let dependent = ["genuine", "unknown", "precision", "precision_interval"];
            let others = fields.iter().filter(|(name, _)| !dependent.contains(&name.as_str()));
            others.map(|(name, value)| (name.clone(), without_known_outcomes(value))).collect()
        }
        other => other.clone(),
    }
}

#[test]
fn backtest_matches_a_live_run_of_the_candidate() {
    let candidate = wallet_with(&[("50000", "20000"), ("heat = 70", "heat = 5"), ("\"1m\"", "\"5h\"")]);
    for seed in 0..3 {
        let mut old = Harness::new(&wallet_with(&[]));
        let mut new = Harness::new(&candidate);
        old.simulate(seed, 0..500, false);
        new.simulate(seed, 0..500, false);

        let result = old.backtest(Some(&candidate), 0);

        assert_eq!(without_known_outcomes(&result["after"]), without_known_outcomes(&new.report()["all"]));

        let [before, after] = [old, new].map(|harness| harness.0.table("spends").column::<String>("action"));
        let changed = before.iter().zip(&after).filter(|(before, after)| before != after).count();
        let reported: u64 = result["changes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|change| change["decisions"].as_u64().unwrap())
            .sum();
        assert!(changed > 20 && reported == changed as u64, "{changed} {reported}");
    }
}

#[test]
fn single_and_multi_partition_backtests_agree() {
    // The active rules write to a list, and to the ledger of a payee in another partition.
    let active = wallet_with(&[
        ("after = \"0s\"\n", ""),
        ("\ndevice = ", "\npayee = 'payee_id'\ndevice = "),
        ("heat = { of = \"wallet\"", "heat = { of = \"payee\""),
        ("wallet.heat", "payee.heat"),
    ]);

    let always = "cents >= 1000 && device.spends.within(\"1h\").size() >= 0'";
    let [local, wide] =
        ["cents >= 1000'", always].map(|when| wallet_with(&[("50000", "20000"), ("cents >= 1000'", when)]));
    let is_local =
        |pack| Harness::new(pack).0.registry().policies().find(&spends()).unwrap().trigger.is_local;
    assert_eq!([&active, &local, &wide].map(is_local), [false, true, false]);

    for seed in 0..3 {
        let mut harness = Harness::new(&active);
        let start_us = harness.0.now_us;
        harness.simulate(seed, 0..600, true);
        for since_us in [0, start_us.midpoint(harness.0.now_us)] {
            let per_partition = harness.backtest(Some(&local), since_us);
            assert!(per_partition["changes"][1].is_object(), "{per_partition}");
            assert_eq!(per_partition, harness.backtest(Some(&wide), since_us), "seed {seed}");
        }
    }
}

#[test]
fn shadow_has_no_side_effects_and_report_matches_row_counts() {
    let pack = wallet_with(&[]);
    let strict = wallet_with(&[("50000", "100")]);
    let mut plain = Harness::new(&pack);
    let mut shadowed = Harness::new(&shadow::with_shadow(&pack, &strict.files));
    plain.simulate(1, 0..600, true);
    shadowed.simulate(1, 0..600, true);

    for table in ["spends", "wallet_alerts", "tollgate_ledgers", "tollgate_lists", "tollgate_reviews"] {
        assert_eq!(plain.0.table(table), shadowed.0.table(table));
    }

    let report = shadowed.report();
    let rows = shadowed.0.table("spends").rows;
    let frauds = || rows.iter().filter(|row| row[8] == Value::from("fraud"));
    let caught: Vec<i64> =
        frauds().filter(|row| row[7] != Value::from("PASS")).filter_map(|row| row[2].as_integer()).collect();
    let declined = &report["all"]["declined"];
    assert!(!caught.is_empty() && caught.len() < frauds().count());
    assert_eq!(declined["frauds_missed"], frauds().count() - caught.len());
    assert_eq!(declined["fraud_money"], caught.iter().sum::<i64>());
    assert!(report["shadows"][0]["after"]["declined"]["hits"].as_u64() > declined["hits"].as_u64());
}

#[test]
fn a_penalty_counts_once_is_capped_decays_and_can_be_appealed() {
    let mut harness = Harness::new(&wallet_with(&[]));
    let balance = |harness: &mut Harness| {
        harness.0.call_system(&LedgerStatement { holding: heat("w") }).unwrap().balance
    };

    for (id, expected) in [("1", 0), ("2", 0), ("3", 70), ("3", 70), ("4", 100)] {
        assert_eq!(harness.spend("w", id, 90_000, "d"), "BLOCK");
        assert_eq!(balance(&mut harness), expected);
    }

    harness.0.now_us += 7 * DAY_US / 2;
    assert!(harness.dispute("w", EntryState::Upheld).is_err(), "no appeal is pending");
    assert_eq!(harness.dispute("w", EntryState::Appealed).unwrap().balance, 50);

    let appeals = LedgerAppeals { pack: "wallet".to_string(), ledger: "heat".to_string() };
    assert_eq!(
        harness.0.call_system(&appeals).unwrap().entries[1].reason.as_deref(),
        Some("Three blocks in a day")
    );
    assert_eq!(harness.dispute("w", EntryState::Revoked).unwrap().balance, 0);
    assert_eq!(harness.0.call_system(&appeals).unwrap().entries.len(), 0);
    assert_eq!(harness.spend("w", "5", 20_000, "d"), "PASS");

    let renamed = wallet_with(&[("third_block", "thrice")]);
    assert_eq!(harness.backtest(Some(&renamed), 0)["changes"], json!([]), "a revocation survives a rename");
}

#[test]
fn suppression_is_per_customer_expires_and_excludes_final_rules() {
    let mut harness = Harness::new(&wallet_with(&[]));
    assert!(harness.suppress("w", &["forbidden"]).is_err() && harness.suppress("w", &["over_limt"]).is_err());

    harness.suppress("w", &["burst"]).unwrap();
    assert_eq!(harness.spend("w", "0", 90_000, "d"), "BLOCK");

    harness.suppress("w", &["over_limit"]).unwrap();
    assert_eq!(
        [harness.spend("w", "1", 90_000, "d"), harness.spend("x", "2", 90_000, "d")],
        ["PASS", "BLOCK"]
    );

    harness.0.now_us += 90 * MINUTE_US;
    assert_eq!(harness.spend("w", "3", 90_000, "d"), "BLOCK");

    harness.suppress("w", &[]).unwrap();
    harness.0.call("WALLETS.upsert", ("w", 0)).unwrap();
    assert_eq!(harness.spend("w", "4", 1, "d"), "BLOCK");
}

#[test]
fn unchanged_demoted_rule_is_ignored_in_backtest_and_shadow() {
    let guard = Guard { per_million: 0, until_us: 0, is_demoted: true };
    let guards = [("spends".to_string(), [("over_limit".to_string(), guard)].into())].into();
    for (change, changed) in
        [(("a_day = 200", "a_day = 100"), json!(null)), (("50000", "40000"), json!("BLOCK"))]
    {
        let active = guards::with_guards(wallet_with(&[]), &guards);
        let candidate = wallet_with(&[change]);
        let mut harness = Harness::new(&shadow::with_shadow(&active, &candidate.files));
        assert_eq!(harness.spend("w", "1", 90_000, "d"), "PASS");
        assert_eq!(harness.report()["shadows"][0]["changes"][0]["to"], changed);
        assert_eq!(harness.backtest(Some(&candidate), 0)["changes"][0]["to"], changed);
    }
}

#[test]
fn label_stays_with_its_event_when_others_reuse_the_id() {
    let mut harness = Harness::new(&wallet_with(&[("s.challenge == \"failed\"", "s.label == \"fraud\"")]));
    harness.spend("crook", "x", 1, "d");
    harness.label("label", "x".to_string(), "fraud");

    let spend = |wallet: &i32| harness.0.call("Spend", (wallet.to_string(), "x", 1)).is_ok();
    assert!((0..20).filter(spend).count() > 0);
    assert_eq!(harness.spend("crook", "y", 1, "d"), "REVIEW");
    assert_eq!([&harness.report()["all"]["frauds"], &harness.backtest(None, 0)["differing"]], [1, 0]);
}

#[test]
fn backtest_handles_a_deleted_and_reinserted_key() {
    let mut harness = Harness::new(&wallet_with(&[
        (
            "payee_id        VARCHAR(64 BYTES),",
            "payee_id VARCHAR(64) NOT NULL, PRIMARY KEY (wallet_id, payee_id),",
        ),
        ("alert_if_late = true", ""),
    ]));

    for id in ["1", "2"] {
        harness.0.call("SPENDS.delete", ("w", "shop")).unwrap();
        harness.0.call("Spend", ("w", id, 1, "shop")).unwrap();
    }
    assert_eq!(harness.backtest(None, 0)["after"]["decisions"], 2);
}

#[test]
fn backtest_does_not_backdate_initial_entries_of_an_existing_list() {
    let mut harness = Harness::new(&wallet_with(&[]));
    assert_eq!(harness.spend("w", "1", 1, "d"), "PASS");
    harness.0.add_to_list("crowded_devices", &["d".to_string()]).unwrap();
    let first = ("crowded_devices = \"device_id\"", "crowded_devices = { of = 'device_id', first = ['d'] }");
    assert_eq!(harness.backtest(Some(&wallet_with(&[first])), 0)["changes"], json!([]));
}

#[test]
fn few_customers_cannot_trigger_a_demotion() {
    let guard = Guard { per_million: 0, until_us: i64::MAX, is_demoted: false };
    let guards = [("spends".to_string(), [("over_limit".to_string(), guard)].into())].into();
    let mut harness = Harness::new(&guards::with_guards(wallet_with(&[]), &guards));
    let policy = harness.0.registry().policies().iter().find(|policy| policy.id.name == "spends");
    let mut monitor = GuardMonitor::new(policy.unwrap().clone());

    let mut demoted_after = |customers: u32| {
        for number in 0..200 {
            harness.spend(&format!("w{}", number % customers), &format!("{customers} {number}"), 90_000, "d");
        }
        monitor.check(harness.0.now_us).map(|breach| breach.rule)
    };
    assert_eq!([1, 10, 20].map(&mut demoted_after), [None, None, Some("over_limit".to_string())]);
}

#[test]
fn shadow_does_not_reset_a_guard() {
    let guard = Guard { per_million: 0, until_us: i64::MAX, is_demoted: false };
    let pack = guards::with_guards(
        wallet_with(&[]),
        &[("spends".into(), [("over_limit".into(), guard)].into())].into(),
    );
    let mut harness = Harness::new(&pack);
    let policy = |harness: &Harness| harness.0.registry().policies().get("wallet", "spends").unwrap().clone();
    let mut monitor = GuardMonitor::new(policy(&harness));

    let is_demoted = |round: u32| {
        for number in 0..10 {
            harness.spend(&format!("w{round}{number}"), &format!("{round}{number}"), 90_000, "d");
        }

        harness.0.change(SchemaChange::by_shadow(harness.0.registry(), &pack, &pack.files, 0).unwrap());
        monitor.update_policy(policy(&harness));
        monitor.check(harness.0.now_us).is_some()
    };
    assert!((0..6).any(is_demoted));
}

#[test]
fn events_sharing_an_id_have_separate_reviews_and_labels() {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.0.add_to_list("crowded_devices", &["d".to_string()]).unwrap();

    // An ID can be reused only by wallets in other partitions.
    let wallets = (0..20).map(|wallet| wallet.to_string());
    let spend = |wallet: &String| harness.0.call("Spend", (&**wallet, "x", 1, Value::Null, "d")).is_ok();
    let wallets: Vec<String> = wallets.filter(spend).collect();
    assert!(wallets.len() > 1);

    // The ID is ambiguous, so these calls must not label any event.
    let labels = vec![EventLabel::new("x", Some("fraud"))];
    assert_eq!(
        harness.0.call_system(&Label { policy: spends(), column: None, labels }).unwrap().ambiguous,
        ["x"]
    );
    assert!(harness.0.call("Spend.label", ("x", "fraud")).is_err());

    for (closed, wallet) in wallets.iter().enumerate() {
        let mut work = |id: Option<&str>, state, verdict: Option<&str>| {
            let id = id.map(str::to_string);
            let verdict = verdict.map(str::to_string);
            let work =
                ReviewWork { policy: spends(), id, state, reviewer: "ann".into(), verdict, note: None };
            match harness.0.call_system(&work) {
                Ok(result) => json!(result)["reviews"][0]["decision"]["about"]["wallet"].clone(),
                Err(_) => json!("refused"),
            }
        };
        assert_eq!(work(None, ReviewState::Claimed, None), **wallet);
        assert_eq!(work(Some("x"), ReviewState::Closed, Some("fraud")), **wallet);
        assert_eq!(work(Some("x"), ReviewState::Closed, Some("fraud")), "refused");

        let labels = harness.0.table("spends").column::<Option<String>>("label");
        assert_eq!(labels.iter().filter(|label| label.as_deref() == Some("fraud")).count(), closed + 1);
    }

    harness.0.call("Spend.label", ("x", Value::Null)).unwrap();
    assert!(harness.0.table("spends").column::<Option<String>>("label").iter().all(Option::is_none));
}

#[test]
fn omitted_value_uses_its_default_on_retry() {
    let column = "payee_id        VARCHAR(64 BYTES)";
    let with_default = (column, &*format!("{column} DEFAULT 'a'"));
    let mut harness = Harness::new(&wallet_with(&[with_default]));
    let first = harness.spend("w", "1", 1, "d");
    harness.0.call("Spend", ("w", "2", 1, "b", "d")).unwrap();
    harness.deploy(&wallet_with(&[with_default, ("50000", "40000")]));
    assert_eq!(harness.spend("w", "1", 1, "d"), first);
    assert!(harness.0.call("Spend", ("w", "2", 1, Value::Null, "d")).is_err(), "the default payee differs");
    assert!(harness.0.call("Spend", ("w", "1", 1, "b", "d")).is_err(), "the payee differs");

    let without_device = ("w", "1", 1, Value::Null, Value::Null);
    assert!(harness.0.call("Spend", without_device).is_err(), "the device has no default");
    assert_eq!(harness.0.table("spends").rows.len(), 2);
}

#[test]
fn new_daily_limit_counts_entries_that_have_expired() {
    let mut harness = Harness::new(&wallet_with(&[]));
    let call = LedgerAddPoints {
        holding: heat("w"),
        within: None,
        points: 40,
        lasts_us: Some(60_000_000),
        reason: None,
        author: None,
        idempotency_key: None,
    };
    harness.0.call_system(&call).unwrap();

    harness.0.now_us += 3_600_000_000;
    harness.expire_entries();
    harness.deploy(&wallet_with(&[("decays = true", "most_a_day = 40")]));
    assert!(harness.0.call_system(&call).unwrap_err().to_string().contains("most_a_day"));

    harness.0.now_us += 24 * 3_600_000_000;
    harness.0.call_system(&call).unwrap();
}

#[test]
fn revoked_points_do_not_count_toward_the_daily_limit() {
    let mut harness = Harness::new(&wallet_with(&[("decays = true", "most_a_day = 40")]));
    let give = |harness: &mut Harness| {
        let holding = heat("w");
        let points = 40;
        let call = LedgerAddPoints {
            holding,
            within: None,
            points,
            lasts_us: None,
            reason: None,
            author: None,
            idempotency_key: None,
        };
        harness.0.call_system(&call).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(give(&mut harness), Ok(()));
    assert!(give(&mut harness).unwrap_err().contains("most_a_day"));

    harness.dispute("w", EntryState::Revoked).unwrap();
    assert_eq!(give(&mut harness), Ok(()));
}

#[test]
fn backtest_supports_a_new_default_now_column() {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.spend("w", "1", 1, "d");
    let last = "challenge       VARCHAR(8 BYTES)";
    let wider = wallet_with(&[(last, &format!("{last}, arrived TIMESTAMP DEFAULT NOW NOT NULL"))]);
    assert_eq!(harness.backtest(Some(&wider), 0)["differing"], 0);
}

#[test]
fn suppressed_rule_does_not_hide_an_overflow() {
    let last =
        "[[rule]]\nname = 'huge'\nwhen = 'cents * cents > 99000 * 99000'\naction = 'REVIEW'\n[otherwise]";
    let mut harness =
        Harness::new(&wallet_with(&[("[otherwise]\naction = \"PASS", &format!("{last}\naction = \"PASS"))]));
    harness.suppress("w", &["over_limit"]).unwrap();
    assert_eq!(
        [("1", 99_000), ("2", 4_000_000_000)].map(|(id, cents)| harness.spend("w", id, cents, "d")),
        ["PASS", "REVIEW"]
    );
}

#[test]
fn explanation_lists_side_effects() {
    let mut harness =
        Harness::new(&wallet_with(&[("give = { heat = 70 }", "give = { heat = 70 }\ntag = ['watched']")]));
    let mut remarks = |id: &str, cents: i64| {
        harness.spend("w", id, cents, "d");
        let policy = harness.0.registry().policies().get("wallet", "spends").unwrap().clone();
        let id = policy.event.decision_id(id);
        let partition = harness.0.partition_of("w");
        let stored = system_tables::decision_in(&policy.event, &policy.sources, partition.store(), &id)
            .unwrap()
            .unwrap();

        json!(explanation::explain(&id, &stored.decision, &policy))["remarks"].take()
    };

    let later = "Rules that run after the decision are not shown here: crowded_device, gave_up.";
    assert_eq!(
        remarks("1", 1000),
        json!(["regular gives this wallet 1 trust for 90d, subject to the ledger's limits.", later])
    );

    // A declined event earns no reward, even though `regular` matches.
    let limit =
        "is_over_limit is defined as cents > (wallet.heat > 0 ? 10000 : 50000 + 10000 * wallet.trust).";
    assert_eq!(["2", "3"].map(|id| remarks(id, 99_000)), [json!([limit, later]), json!([limit, later])]);

    let written = [
        limit,
        "third_block gives this wallet 70 heat for 7d, subject to the ledger's limits.",
        "third_block tags this wallet as watched for 1d.",
        later,
    ];
    assert_eq!(remarks("4", 99_000), json!(written));
}

#[test]
fn a_review_has_one_reviewer_and_its_verdict_is_a_label() {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.0.add_to_list("crowded_devices", &["d".to_string()]).unwrap();
    assert_eq!(["1", "2"].map(|id| harness.spend(id, id, 1, "d")), ["REVIEW"; 2]);

    harness.label("label", "2".to_string(), "chargeback");
    let mut work = |reviewer: &str, id: Option<&str>| {
        let state = if id.is_some() { ReviewState::Closed } else { ReviewState::Claimed };
        let verdict = id.is_some().then(|| "genuine".to_string());
        let id = id.map(str::to_string);
        let reviewer = reviewer.to_string();
        let result =
            harness.0.call_system(&ReviewWork { policy: spends(), id, state, reviewer, verdict, note: None });
        result.map_or(json!("refused"), |result| json!(result)["reviews"][0]["decision"]["event"].clone())
    };
    assert_eq!(
        json!(["ann", "ann", "bob", "eve"].map(|reviewer| work(reviewer, None))),
        json!(["1", "1", "2", null])
    );

    let closings = [("bob", "1"), ("ann", "1"), ("ann", "1"), ("bob", "2")];
    assert_eq!(closings.map(|(reviewer, id)| work(reviewer, Some(id))), ["refused", "1", "refused", "2"]);
    assert_eq!(harness.0.table("spends").column::<String>("label"), ["genuine", "chargeback"]);

    let report = harness.report();
    assert_eq!([0, 1].map(|reviewer| report["reviews"]["reviewers"][reviewer]["overturned"].clone()), [0, 1]);
    assert_eq!(report["idle_rules"], json!(["over_limit", "burst"]));
    assert_eq!(report["later_rules"], json!(["crowded_device", "gave_up"]));
}

#[test]
fn deployment_that_orphans_timers_or_ledger_entries_warns() {
    let policies =
        |changes: &[(&str, &str)]| Harness::new(&wallet_with(changes)).0.registry().policies().clone();
    for (change, expected) in [
        (("\"10m\"", "\"9m\""), "wallet.spends no longer has a rule with delay 10m"),
        (("heat", "warmth"), "ledger wallet.heat was removed"),
        (("heat = 70", "heat = 60"), ""),
    ] {
        let warnings = change_warnings::find(&policies(&[]), &policies(&[change]));
        assert!(
            warnings.len() == usize::from(!expected.is_empty()) && warnings.concat().starts_with(expected),
            "{warnings:?}"
        );
    }
}

#[test]
fn invalid_side_effects_and_timing_are_rejected() {
    let mistakes = [
        ("heat = 70", "haet = 70", "did you mean heat"),
        ("heat = 70", "heat = 0", "requires 1 to"),
        ("heat = 70", "watched = 1", "has no points"),
        (", counterpart = \"payee_id\"", "", "by paying themselves"),
        ("\"10m\"", "\"soon\"", "invalid duration"),
        ("\"10m\"", "\"10m\"\npoints = 5", "cannot have points or precedence"),
        ("\"wallet.tier\" = 0", "\"wallet.tier\" = 300", "wallet.tier"),
        ("\"wallet.tier\"", "\"wallet.wallet_id\"", "cannot set"),
        ("03:00", "25:00", "expected a time of day"),
        ("wallet_alerts PARTITION ON COLUMN wallet_id", "wallet_alerts", "use PARTITION ON COLUMN"),
        ("match = \"network\"", "match = \"network\", first = [\"10.0.0.0/33\"]", "invalid network"),
    ];

    for (from, to, expected) in mistakes {
        let found = check_pack(&Registry::new(), &wallet_with(&[(from, to)])).err().unwrap_or_default();
        assert!(found.iter().any(|diagnostic| diagnostic.message.contains(expected)), "{to}: {found:?}");
    }
}

#[test]
fn shadow_does_not_create_lists() {
    let with_first = |device: &str| {
        wallet_with(&[
            (
                "crowded_devices = \"device_id\"",
                &format!("bad = {{ of = 'device_id', first = ['{device}'] }}"),
            ),
            ("crowded_devices", "bad"),
        ])
    };

    let mut harness = Harness::new(&shadow::with_shadow(&wallet_with(&[]), &with_first("oops").files));
    assert_eq!(harness.spend("w", "1", 1, "oops"), "PASS");
    assert_eq!(harness.report()["shadows"][0]["changes"][0]["to"], "REVIEW");

    harness.deploy(&with_first("crook"));
    assert_eq!(["oops", "crook"].map(|device| harness.spend("w", device, 1, device)), ["PASS", "REVIEW"]);
}

#[test]
fn short_penalty_at_the_cap_does_not_displace_a_long_one() {
    let mut harness = Harness::new(&wallet_with(&[]));
    for (points, lasts_us) in [(100, Some(MINUTE_US)), (70, None)] {
        harness
            .0
            .call_system(&LedgerAddPoints {
                holding: heat("w"),
                within: None,
                points,
                lasts_us,
                reason: None,
                author: None,
                idempotency_key: None,
            })
            .unwrap();
    }

    harness.0.now_us += 2 * MINUTE_US;
    assert_eq!(harness.0.call_system(&LedgerStatement { holding: heat("w") }).unwrap().balance, 70);
}

#[test]
fn report_is_unaffected_by_future_timestamps_and_rewards() {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.spend("w", "1", 90_000, "d");
    harness.label("label", "1".to_string(), "Chargeback");
    let future = Value::Timestamp(harness.0.now_us + 9999 * DAY_US);
    harness.0.call("Spend", ("x", "2", 1, "p", "d", future)).unwrap();

    let report = harness.report();
    assert_eq!(report["idle_rules"], json!(["suspect", "burst"]));

    let alone = report["all"]["rules"].as_array().unwrap().iter().filter(|rule| rule["frauds_alone"] == 1);
    assert_eq!(alone.map(|rule| &rule["rule"]).collect::<Vec<_>>(), ["over_limit"]);
}

#[test]
fn rule_is_not_idle_until_it_has_missed_a_fraud() {
    let mut harness = Harness::new(&wallet_with(&[]));
    let fraud = |harness: &mut Harness, id: &str| {
        harness.spend(id, id, 90_000, id);
        harness.label("label", id.to_string(), "fraud");
    };

    fraud(&mut harness, "1");
    harness.deploy(&wallet_with(&[("name = \"burst\"", "name = \"flood\"")]));
    harness.spend("x", "2", 1, "e");
    assert_eq!(harness.report()["idle_rules"], json!(["suspect"]));

    fraud(&mut harness, "3");
    assert_eq!(harness.report()["idle_rules"], json!(["suspect", "flood"]));
}

#[test]
fn misspelled_fraud_verdict_is_rejected() {
    let mut harness = Harness::new(&wallet_with(&[]));
    harness.0.add_to_list("crowded_devices", &["d".to_string()]).unwrap();
    for (word, is_accepted) in
        [("fruad", false), ("chargebak", false), ("Fraud", true), ("nochargeback", true)]
    {
        harness.spend(word, word, 1, "d");
        let id = Some(word.to_string());
        let verdict = Some(word.to_string());
        let state = ReviewState::Closed;
        let work = ReviewWork { policy: spends(), id, state, reviewer: "ann".into(), verdict, note: None };
        assert_eq!(harness.0.call_system(&work).is_ok(), is_accepted, "{word}");
    }
}

#[test]
fn model_diff_is_summarized() {
    let policy = || ("p.toml".into(), "models.m.file = 'm.onnx'".into());
    let [before, after] = ["A", "B"].map(|letter| PackDef {
        name: "p".into(),
        files: vec![("m.onnx".into(), letter.repeat(9_000)), policy()],
    });
    assert_eq!(diff::between(&before, &before), []);
    assert!(diff::between(&before, &after)[0].after.as_ref().is_some_and(|text| text.len() < 99));
}

#[test]
fn expired_points_leave_memory_and_remain_in_the_statement() {
    let mut harness = Harness::new(&wallet_with(&[("give = { trust = 1 }", "give = { heat = 10 }")]));
    harness.spend("w", "1", 1000, "d");
    harness.dispute("w", EntryState::Appealed).unwrap();
    assert_eq!(harness.0.table("TOLLGATE_ACTIVE_LEDGERS"), harness.0.table("TOLLGATE_LEDGERS"));

    harness.0.now_us += 399 * DAY_US;
    harness.expire_entries();
    let statement = harness.dispute("w", EntryState::Upheld).unwrap();
    assert_eq!((statement.balance, statement.entries.len()), (0, 1));
    assert!(harness.0.table("TOLLGATE_ACTIVE_LEDGERS").rows.is_empty());
}
