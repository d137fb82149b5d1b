//! Tests of rule changes and stateful rules, using the `wallet` pack. Random histories are re-evaluated and
//! compared with independent counts.

use super::pack;
use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use tollgate_procedures::Abort;
use tollgate_registry::{Registry, registry::check_pack, schema_change::SchemaChange, testing::Database};
use tollgate_rules::{
    PolicyName,
    analysis::{HistorySnapshot, Progress, backtest::Backtest, report},
    casework::{explanation, links::LinksFind, reviews::ReviewWork},
    compile::shadow,
    deploy::{change_warnings, diff},
    model::{Guard, ReviewState},
    runtime::{
        guards::{self, GuardMonitor},
        labels::{EventLabel, Label},
        ledgers::{EntryState, Holding, LedgerAppeals, LedgerDispute, LedgerGive, LedgerStatement},
        lists::{ListChange, ListEntry},
        suppression::Suppress,
        system_tables,
        timers::TimersFire,
    },
};
use tollgate_schema::{catalog::PackDef, value::Value};
use tollgate_storage::typed::Access as _;

pub(super) const MINUTE_US: i64 = 60_000_000;
pub(super) const DAY_US: i64 = 1440 * MINUTE_US;

pub(super) struct Nobody;

impl Progress for Nobody {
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
        pack.files.iter_mut().for_each(|(_, text)| *text = text.replace(from, to));
    }
    pack
}

pub(super) fn spends() -> PolicyName {
    PolicyName { pack: "wallet".to_string(), policy: "spends".to_string() }
}

fn heat(holder: &str) -> Holding {
    Holding { pack: "wallet".to_string(), ledger: "heat".to_string(), holder: holder.to_string() }
}

pub(super) struct World(pub(super) Database);

impl World {
    pub(super) fn new(pack: &PackDef) -> World {
        let mut world = World(Database::new(Registry::new()));
        world.deploy(pack);
        world
    }

    pub(super) fn deploy(&mut self, pack: &PackDef) {
        self.0.change(SchemaChange::by_pack(self.0.registry(), pack, self.0.now_us).unwrap().0);
    }

    pub(super) fn spend(&mut self, wallet: &str, id: &str, cents: i64, device: &str) -> String {
        self.0.now_us += MINUTE_US;
        self.0.call("Spend", (wallet, id, cents, Value::Null, device)).unwrap().get("action")
    }

    pub(super) fn label(&mut self, column: &str, id: String, label: &str) {
        let labels = vec![EventLabel { id, label: Some(label.to_string()) }];
        self.0.call_own(&Label { policy: spends(), column: Some(column.to_string()), labels }).unwrap();
    }

    fn dispute(&mut self, holder: &str, state: EntryState) -> Result<Json, Abort> {
        self.0.call_own(&LedgerDispute {
            holding: heat(holder),
            entry: None,
            state,
            reason: None,
            author: None,
        })
    }

    pub(super) fn suppress(&mut self, holder: &str, rules: &[&str]) -> Result<Json, Abort> {
        let (holder, rules) = (holder.to_string(), rules.iter().map(|rule| rule.to_string()).collect());
        self.0.call_own(&Suppress {
            policy: spends(),
            holder,
            rules,
            lasts_us: 90 * MINUTE_US,
            reason: None,
            author: None,
        })
    }

    /// Events, and all that people do. Timers and pardons depend on what was decided, so they come only where
    /// two worlds need not go the same way.
    pub(super) fn live(&mut self, seed: u64, steps: std::ops::Range<u32>, reacts: bool) {
        let random = &mut StdRng::seed_from_u64(seed);
        for step in steps {
            self.0.now_us += [1_000, MINUTE_US / 10, MINUTE_US, 120 * MINUTE_US][random.random_range(0..4)];
            let (now_us, earlier) =
                (self.0.now_us, random.random_range(step.saturating_sub(30)..=step).to_string());
            let [wallet, payee, device] =
                ["w", "w", "d"].map(|kind| format!("{kind}{}", random.random_range(0..8)));
            match random.random_range(0..30) {
                0 => self.label("challenge", earlier, "failed"),
                1 | 2 if reacts => self.label("label", earlier, "fraud"),
                3 => _ = self.0.call("WALLETS.upsert", (wallet, random.random_range(0..3_i8))).unwrap(),
                4 => _ = self.0.call("WALLETS.delete", (wallet,)).unwrap(),
                5 => _ = self.suppress(&wallet, &[]).unwrap(),
                6 | 7 => {
                    let entry = ListEntry {
                        entry: payee,
                        until_us: Some(now_us + DAY_US),
                        reason: None,
                        author: None,
                        at_us: 0,
                    };
                    self.0
                        .call_own(&ListChange {
                            list: "sanctioned_payees".to_string(),
                            put: vec![entry],
                            remove: vec![wallet],
                        })
                        .unwrap();
                }
                8 | 9 if reacts => _ = self.dispute(&wallet, EntryState::Revoked),
                10 if reacts => {
                    _ = self.0.call_own(&LedgerGive {
                        holding: heat(&wallet),
                        points: 5,
                        lasts_us: Some(DAY_US),
                        reason: None,
                        author: None,
                        idempotency_key: None,
                    })
                }
                11..14 if reacts => {
                    assert_eq!(self.0.call_own(&TimersFire::default()).unwrap().failures, [""; 0])
                }
                _ => {
                    let at = Value::Timestamp(now_us - random.random_range(0..3) * MINUTE_US);
                    self.0
                        .call(
                            "Spend",
                            (wallet, step.to_string(), random.random_range(0..70_000), payee, device, at),
                        )
                        .unwrap();
                }
            }
        }
    }

    pub(super) fn backtest(&self, candidate: Option<&PackDef>, since_us: i64) -> Json {
        let change = candidate.map(|pack| SchemaChange::by_pack(self.0.registry(), pack, 0).unwrap().0);
        let (in_force, candidate) = (self.0.registry().policies(), change.as_ref().map(SchemaChange::after));
        let backtest =
            Backtest { pack: "wallet", in_force, candidate, reinstates: false, period: since_us..i64::MAX };
        backtest.run(&HistorySnapshot::new(&self.0.freeze()), &mut Nobody).unwrap()["policies"][0].take()
    }

    pub(super) fn report(&self) -> Json {
        let (views, policies) = (self.0.freeze(), self.0.registry().policies());
        report::run(&HistorySnapshot::new(&views), policies, "wallet", &(0..i64::MAX), &mut Nobody).unwrap()["policies"]
            [0]
        .take()
    }
}

#[test]
fn the_past_is_judged_again_as_it_was() {
    let versions = [
        wallet_with(&[]),
        wallet_with(&[("50000", "30000"), ("after = \"0s\"\n", ""), ("size() >= 3", "size() >= 1")]),
    ];
    for seed in 0..4 {
        let mut world = World::new(&versions[0]);
        let began_us = world.0.now_us;
        // Rows that were loaded are history, too.
        for id in ["a", "b"] {
            let none = || Value::Null;
            world
                .0
                .call(
                    "SPENDS.insert",
                    (
                        "w1",
                        id,
                        1,
                        none(),
                        "d1",
                        Value::Timestamp(began_us - 9 * MINUTE_US),
                        none(),
                        "BLOCK",
                        none(),
                        "failed",
                    ),
                )
                .unwrap();
        }
        // Nothing but their order tells them from the row of a decision with their key and time.
        world
            .0
            .call("Spend", ("w1", "c", 1, "w2", "d1", Value::Timestamp(began_us - 9 * MINUTE_US)))
            .unwrap();
        for part in 0..4 {
            world.deploy(&versions[part as usize % 2]);
            world.live(seed * 4 + u64::from(part), part * 200..(part + 1) * 200, true);
        }
        for since_us in [0, began_us.midpoint(world.0.now_us)] {
            let result = world.backtest(None, since_us);
            assert!(result["before"]["decisions"].as_u64() > Some(150), "{result}");
            assert_eq!(result["differing"], 0, "seed {seed}: {result}");
        }
        assert_ne!(world.backtest(Some(&versions[0]), 0)["differing"], 0);
    }
}

#[test]
fn a_back_test_says_what_a_world_with_those_rules_has_decided() {
    let candidate = wallet_with(&[("50000", "20000"), ("heat = 70", "heat = 5"), ("\"1m\"", "\"5h\"")]);
    for seed in 0..3 {
        let [mut old, mut new] = [&wallet_with(&[]), &candidate].map(World::new);
        old.live(seed, 0..500, false);
        new.live(seed, 0..500, false);
        let result = old.backtest(Some(&candidate), 0);
        assert_eq!(result["after"], new.report()["all"]);
        let [before, after] = [old, new].map(|world| world.0.table("spends").column::<String>("action"));
        let changed = before.iter().zip(&after).filter(|(before, after)| before != after).count();
        let told: u64 = result["changes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|change| change["decisions"].as_u64().unwrap())
            .sum();
        assert!(changed > 20 && told == changed as u64, "{changed} {told}");
    }
}

#[test]
fn partitions_apart_give_what_they_give_together() {
    // The rules in force write to a list, and to the ledger of a payee in another partition.
    let in_force = wallet_with(&[
        ("after = \"0s\"\n", ""),
        ("\ndevice = ", "\npayee = 'payee_id'\ndevice = "),
        ("heat = { of = \"wallet\"", "heat = { of = \"payee\""),
        ("wallet.heat", "payee.heat"),
    ]);
    let always = "cents >= 1000 && device.spends.within(\"1h\").size() >= 0'";
    let [local, wide] =
        ["cents >= 1000'", always].map(|when| wallet_with(&[("50000", "20000"), ("cents >= 1000'", when)]));
    let is_local = |pack| World::new(pack).0.registry().policies().find(&spends()).unwrap().trigger.is_local;
    assert_eq!([&in_force, &local, &wide].map(is_local), [false, true, false]);
    for seed in 0..3 {
        let mut world = World::new(&in_force);
        let began_us = world.0.now_us;
        world.live(seed, 0..600, true);
        for since_us in [0, began_us.midpoint(world.0.now_us)] {
            let apart = world.backtest(Some(&local), since_us);
            assert!(apart["changes"][1].is_object(), "{apart}");
            assert_eq!(apart, world.backtest(Some(&wide), since_us), "seed {seed}");
        }
    }
}

#[test]
fn a_shadow_changes_nothing_and_a_report_is_a_count() {
    let (pack, strict) = (wallet_with(&[]), wallet_with(&[("50000", "100")]));
    let [mut plain, mut shadowed] = [&pack, &shadow::with(&pack, &strict.files)].map(World::new);
    plain.live(1, 0..600, true);
    shadowed.live(1, 0..600, true);
    for table in ["spends", "wallet_alerts", "tollgate_ledgers", "tollgate_lists", "tollgate_reviews"] {
        assert_eq!(plain.0.table(table), shadowed.0.table(table));
    }
    let (report, rows) = (shadowed.report(), shadowed.0.table("spends").rows);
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
    let mut world = World::new(&wallet_with(&[]));
    let balance = |world: &mut World| {
        world.0.call_own(&LedgerStatement { holding: heat("w") }).unwrap()["balance"].take()
    };
    for (id, expected) in [("1", 0), ("2", 0), ("3", 70), ("3", 70), ("4", 100)] {
        assert_eq!(world.spend("w", id, 90_000, "d"), "BLOCK");
        assert_eq!(balance(&mut world), expected);
    }
    world.0.now_us += 7 * DAY_US / 2;
    assert!(world.dispute("w", EntryState::Upheld).is_err(), "nobody has appealed");
    assert_eq!(world.dispute("w", EntryState::Appealed).unwrap()["balance"], 50);
    let appeals = LedgerAppeals { pack: "wallet".to_string(), ledger: "heat".to_string() };
    assert_eq!(world.0.call_own(&appeals).unwrap()["entries"][1]["reason"], "Three blocks in a day");
    assert_eq!(world.dispute("w", EntryState::Revoked).unwrap()["balance"], 0);
    assert_eq!(world.0.call_own(&appeals).unwrap()["entries"], json!([]));
    assert_eq!(world.spend("w", "5", 20_000, "d"), "PASS");
    let renamed = wallet_with(&[("third_block", "thrice")]);
    assert_eq!(world.backtest(Some(&renamed), 0)["changes"], json!([]), "the pardon holds under any name");
}

#[test]
fn a_suppression_is_for_one_customer_for_a_while_and_not_for_what_is_final() {
    let mut world = World::new(&wallet_with(&[]));
    assert!(world.suppress("w", &["forbidden"]).is_err() && world.suppress("w", &["over_limt"]).is_err());
    world.suppress("w", &["burst"]).unwrap();
    assert_eq!(world.spend("w", "0", 90_000, "d"), "BLOCK");
    world.suppress("w", &["over_limit"]).unwrap();
    assert_eq!([world.spend("w", "1", 90_000, "d"), world.spend("x", "2", 90_000, "d")], ["PASS", "BLOCK"]);
    world.0.now_us += 90 * MINUTE_US;
    assert_eq!(world.spend("w", "3", 90_000, "d"), "BLOCK");
    world.suppress("w", &[]).unwrap();
    world.0.call("WALLETS.upsert", ("w", 0)).unwrap();
    assert_eq!(world.spend("w", "4", 1, "d"), "BLOCK");
}

#[test]
fn a_rule_that_would_stay_demoted_counts_neither_in_a_back_test_nor_in_the_shadow() {
    let guard = Guard { per_million: 0, until_us: 0, is_demoted: true };
    let guards = [("spends".to_string(), [("over_limit".to_string(), guard)].into())].into();
    for (change, changed) in
        [(("a_day = 200", "a_day = 100"), json!(null)), (("50000", "40000"), json!("BLOCK"))]
    {
        let (in_force, candidate) = (guards::with(wallet_with(&[]), &guards), wallet_with(&[change]));
        let mut world = World::new(&shadow::with(&in_force, &candidate.files));
        assert_eq!(world.spend("w", "1", 90_000, "d"), "PASS");
        assert_eq!(world.report()["shadows"][0]["changes"][0]["to"], changed);
        assert_eq!(world.backtest(Some(&candidate), 0)["changes"][0]["to"], changed);
    }
}

#[test]
fn a_label_stays_with_its_event_when_other_customers_come_with_that_id() {
    let mut world = World::new(&wallet_with(&[("s.challenge == \"failed\"", "s.label == \"fraud\"")]));
    world.spend("crook", "x", 1, "d");
    world.label("label", "x".to_string(), "fraud");
    let spend = |wallet: &i32| world.0.call("Spend", (wallet.to_string(), "x", 1)).is_ok();
    assert!((0..20).filter(spend).count() > 0);
    assert_eq!(world.spend("crook", "y", 1, "d"), "REVIEW");
    assert_eq!([&world.report()["all"]["frauds"], &world.backtest(None, 0)["differing"]], [1, 0]);
}

#[test]
fn a_back_test_goes_on_where_a_key_was_deleted_and_came_again() {
    let mut world = World::new(&wallet_with(&[
        (
            "payee_id        VARCHAR(64 BYTES),",
            "payee_id VARCHAR(64) NOT NULL, PRIMARY KEY (wallet_id, payee_id),",
        ),
        ("alert_if_late = true", ""),
    ]));
    for id in ["1", "2"] {
        world.0.call("SPENDS.delete", ("w", "shop")).unwrap();
        world.0.call("Spend", ("w", id, 1, "shop")).unwrap();
    }
    assert_eq!(world.backtest(None, 0)["after"]["decisions"], 2);
}

#[test]
fn an_entry_that_the_pack_comes_to_name_counts_from_when_it_was_listed() {
    let mut world = World::new(&wallet_with(&[]));
    assert_eq!(world.spend("w", "1", 1, "d"), "PASS");
    world.0.put_on_list("crowded_devices", &["d".to_string()]).unwrap();
    let first = ("crowded_devices = \"device_id\"", "crowded_devices = { of = 'device_id', first = ['d'] }");
    assert_eq!(world.backtest(Some(&wallet_with(&[first])), 0)["changes"], json!([]));
}

#[test]
fn a_few_customers_can_not_have_a_rule_demoted() {
    let guard = Guard { per_million: 0, until_us: i64::MAX, is_demoted: false };
    let guards = [("spends".to_string(), [("over_limit".to_string(), guard)].into())].into();
    let mut world = World::new(&guards::with(wallet_with(&[]), &guards));
    let policy = world.0.registry().policies().iter().find(|policy| policy.id.name == "spends");
    let mut watch = GuardMonitor::new(policy.unwrap().clone());
    let mut demoted_after = |customers: u32| {
        for number in 0..200 {
            world.spend(&format!("w{}", number % customers), &format!("{customers} {number}"), 90_000, "d");
        }
        watch.look(world.0.now_us).map(|breach| breach.rule)
    };
    assert_eq!([1, 10, 20].map(&mut demoted_after), [None, None, Some("over_limit".to_string())]);
}

#[test]
fn no_shadow_makes_a_guard_begin_again() {
    let guard = Guard { per_million: 0, until_us: i64::MAX, is_demoted: false };
    let pack =
        guards::with(wallet_with(&[]), &[("spends".into(), [("over_limit".into(), guard)].into())].into());
    let mut world = World::new(&pack);
    let policy = |world: &World| world.0.registry().policies().get("wallet", "spends").unwrap().clone();
    let mut watch = GuardMonitor::new(policy(&world));
    let is_demoted = |round: u32| {
        (0..10).for_each(|number| {
            drop(world.spend(&format!("w{round}{number}"), &format!("{round}{number}"), 90_000, "d"))
        });
        world.0.change(SchemaChange::by_shadow(world.0.registry(), &pack, &pack.files, 0).unwrap());
        watch.follow(policy(&world));
        watch.look(world.0.now_us).is_some()
    };
    assert!((0..6).any(is_demoted));
}

#[test]
fn events_of_two_customers_with_one_id_have_their_own_reviews_labels_and_penalties() {
    let of_device = "heat = { of = \"wallet\", lasts = \"7d\", decays = true }\ncrowd = { of = \"device\", lasts = \"7d\" }";
    let mut world = World::new(&wallet_with(&[
        ("heat = { of = \"wallet\", lasts = \"7d\", decays = true }", of_device),
        (
            "action = \"REVIEW\"\n\n[[rule]]\nname = \"burst\"",
            "action = \"REVIEW\"\ngive = { crowd = 1 }\n[[rule]]\nname = \"burst\"",
        ),
    ]));
    world.0.put_on_list("crowded_devices", &["d".to_string()]).unwrap();
    // Only those of other partitions can have an id that is taken.
    let wallets = (0..20).map(|wallet| wallet.to_string());
    let spend = |wallet: &String| world.0.call("Spend", (&**wallet, "x", 1, Value::Null, "d")).is_ok();
    let wallets: Vec<String> = wallets.filter(spend).collect();
    let statement =
        world.0.call_own(&LedgerStatement { holding: Holding { ledger: "crowd".into(), ..heat("d") } });
    assert!(wallets.len() > 1 && statement.unwrap()["balance"] == wallets.len());
    // The id alone does not say whose fraud it was, so these label nothing.
    let labels = vec![EventLabel { id: "x".to_string(), label: Some("fraud".to_string()) }];
    assert_eq!(world.0.call_own(&Label { policy: spends(), column: None, labels }).unwrap().ambiguous, ["x"]);
    assert!(world.0.call("Spend.label", ("x", "fraud")).is_err());
    for (closed, wallet) in wallets.iter().enumerate() {
        let mut work = |id: Option<&str>, state, verdict: Option<&str>| {
            let (id, verdict) = (id.map(str::to_string), verdict.map(str::to_string));
            let work =
                ReviewWork { policy: spends(), id, state, reviewer: "ann".into(), verdict, note: None };
            let answer = world.0.call_own(&work);
            answer.map_or(json!("refused"), |it| it["reviews"][0]["decision"]["about"]["wallet"].clone())
        };
        assert_eq!(work(None, ReviewState::Claimed, None), **wallet);
        assert_eq!(work(Some("x"), ReviewState::Closed, Some("fraud")), **wallet);
        assert_eq!(work(Some("x"), ReviewState::Closed, Some("fraud")), "refused");
        let labels = world.0.table("spends").column::<Option<String>>("label");
        assert_eq!(labels.iter().filter(|label| label.as_deref() == Some("fraud")).count(), closed + 1);
    }
    world.0.call("Spend.label", ("x", Value::Null)).unwrap();
    assert!(world.0.table("spends").column::<Option<String>>("label").iter().all(Option::is_none));
}

#[test]
fn a_value_that_is_left_out_is_its_default_in_a_repetition_too() {
    let column = "payee_id        VARCHAR(64 BYTES)";
    let with_default = (column, &*format!("{column} DEFAULT 'a'"));
    let mut world = World::new(&wallet_with(&[with_default]));
    let first = world.spend("w", "1", 1, "d");
    world.0.call("Spend", ("w", "2", 1, "b", "d")).unwrap();
    world.deploy(&wallet_with(&[with_default, ("50000", "40000")]));
    assert_eq!(world.spend("w", "1", 1, "d"), first);
    assert!(world.0.call("Spend", ("w", "2", 1, Value::Null, "d")).is_err(), "it is for another payee");
    assert!(world.0.call("Spend", ("w", "1", 1, "b", "d")).is_err(), "it names another payee");
    let without_device = ("w", "1", 1, Value::Null, Value::Null);
    assert!(world.0.call("Spend", without_device).is_err(), "no default stands for the device");
    assert_eq!(world.0.table("spends").rows.len(), 2);
}

#[test]
fn points_that_were_forgiven_leave_room_in_the_day() {
    let mut world = World::new(&wallet_with(&[("decays = true", "most_a_day = 40")]));
    let give = |world: &mut World| {
        let (holding, points) = (heat("w"), 40);
        let call =
            LedgerGive { holding, points, lasts_us: None, reason: None, author: None, idempotency_key: None };
        world.0.call_own(&call).map(drop).map_err(|refusal| refusal.to_string())
    };
    assert_eq!(give(&mut world), Ok(()));
    assert!(give(&mut world).unwrap_err().contains("most_a_day"));
    world.dispute("w", EntryState::Revoked).unwrap();
    assert_eq!(give(&mut world), Ok(()));
}

#[test]
fn a_back_test_takes_a_new_column_for_the_time_of_arrival() {
    let mut world = World::new(&wallet_with(&[]));
    world.spend("w", "1", 1, "d");
    let last = "challenge       VARCHAR(8 BYTES)";
    let wider = wallet_with(&[(last, &format!("{last}, arrived TIMESTAMP DEFAULT NOW NOT NULL"))]);
    assert_eq!(world.backtest(Some(&wider), 0)["differing"], 0);
}

#[test]
fn a_suppressed_rule_hides_no_overflow() {
    let last =
        "[[rule]]\nname = 'huge'\nwhen = 'cents * cents > 99000 * 99000'\naction = 'REVIEW'\n[otherwise]";
    let mut world =
        World::new(&wallet_with(&[("[otherwise]\naction = \"PASS", &format!("{last}\naction = \"PASS"))]));
    world.suppress("w", &["over_limit"]).unwrap();
    assert_eq!(
        [("1", 99_000), ("2", 4_000_000_000)].map(|(id, cents)| world.spend("w", id, cents, "d")),
        ["PASS", "REVIEW"]
    );
}

#[test]
fn an_explanation_says_what_the_rules_wrote() {
    let mut world =
        World::new(&wallet_with(&[("give = { heat = 70 }", "give = { heat = 70 }\ntag = ['watched']")]));
    let mut remarks = |id: &str, cents: i64| {
        world.spend("w", id, cents, "d");
        let policy = world.0.registry().policies().get("wallet", "spends").unwrap().clone();
        let (id, partition) = (policy.event.decision_id(id), world.0.partition_of("w"));
        let kept = system_tables::decision_in(&policy.event, &policy.sources, partition.store(), &id)
            .unwrap()
            .unwrap();
        explanation::explain(&id, &kept.decision, &policy).remove("remarks").unwrap_or_default()
    };
    let later = "Rules that run after the decision are not shown here: crowded_device, gave_up.";
    assert_eq!(
        remarks("1", 1000),
        json!(["regular gives this wallet 1 trust for 90d, as far as its limits allow.", later])
    );
    // A refused event earns no reward, though `regular` hits.
    let limit = "is_over_limit stands for cents > (wallet.heat > 0 ? 10000 : 50000 + 10000 * wallet.trust).";
    assert_eq!(["2", "3"].map(|id| remarks(id, 99_000)), [json!([limit, later]), json!([limit, later])]);
    let written = [
        limit,
        "third_block gives this wallet 70 heat for 7d, as far as its limits allow.",
        "third_block tags this wallet as watched for 1d.",
        later,
    ];
    assert_eq!(remarks("4", 99_000), json!(written));
}

#[test]
fn a_review_has_one_reviewer_and_its_verdict_is_a_label() {
    let mut world = World::new(&wallet_with(&[]));
    world.0.put_on_list("crowded_devices", &["d".to_string()]).unwrap();
    assert_eq!(["1", "2"].map(|id| world.spend(id, id, 1, "d")), ["REVIEW"; 2]);
    world.label("label", "2".to_string(), "chargeback");
    let mut work = |reviewer: &str, id: Option<&str>| {
        let state = if id.is_some() { ReviewState::Closed } else { ReviewState::Claimed };
        let (id, verdict, reviewer) =
            (id.map(str::to_string), id.map(|_| "genuine".to_string()), reviewer.to_string());
        let answer =
            world.0.call_own(&ReviewWork { policy: spends(), id, state, reviewer, verdict, note: None });
        answer.map_or(json!("refused"), |answer| answer["reviews"][0]["decision"]["event"].clone())
    };
    assert_eq!(json!(["ann", "ann", "bob", "eve"].map(|who| work(who, None))), json!(["1", "1", "2", null]));
    let closings = [("bob", "1"), ("ann", "1"), ("ann", "1"), ("bob", "2")];
    assert_eq!(closings.map(|(who, id)| work(who, Some(id))), ["refused", "1", "refused", "2"]);
    assert_eq!(world.0.table("spends").column::<String>("label"), ["genuine", "chargeback"]);
    let report = world.report();
    assert_eq!([0, 1].map(|who| report["reviews"]["reviewers"][who]["overturned"].clone()), [0, 1]);
    assert_eq!(report["idle_rules"], json!(["over_limit", "burst"]));
    assert_eq!(report["later_rules"], json!(["crowded_device", "gave_up"]));
}

#[test]
fn links_are_followed_to_a_depth_of_two() {
    let mut world = World::new(&wallet_with(&[]));
    for pair in ["a1", "b1", "b2", "c2", "c3", "d3", "e4"] {
        world.spend(&pair[..1], pair, 1, &pair[1..]);
    }
    let [entity, key, via] = ["wallet", "a", "device"].map(str::to_string);
    let links = json!([{ "key": "b", "shares": "1", "with": "a", "depth": 1 }, { "key": "c", "shares": "2", "with": "b", "depth": 2 }]);
    assert_eq!(
        world.0.call_own(&LinksFind { policy: spends(), entity, key, via, depth: 2 }),
        Ok(json!({ "links": links, "complete": true }))
    );
}

#[test]
fn a_deployment_that_leaves_timers_or_entries_behind_is_warned_of() {
    let policies =
        |changes: &[(&str, &str)]| World::new(&wallet_with(changes)).0.registry().policies().clone();
    for (change, told) in [
        (("\"10m\"", "\"9m\""), "no rule of wallet.spends runs after 10m any more"),
        (("heat", "warmth"), "the ledger wallet.heat is gone"),
        (("heat = 70", "heat = 60"), ""),
    ] {
        let warnings = change_warnings::find(&policies(&[]), &policies(&[change]));
        assert!(
            warnings.len() == usize::from(!told.is_empty()) && warnings.concat().starts_with(told),
            "{warnings:?}"
        );
    }
}

#[test]
fn what_could_not_work_is_refused() {
    let mistakes = [
        ("heat = 70", "haet = 70", "did you mean heat"),
        ("heat = 70", "heat = 0", "from 1 to"),
        ("heat = 70", "watched = 1", "has no points"),
        (", counterpart = \"payee_id\"", "", "who pays himself"),
        ("\"10m\"", "\"soon\"", "no length of time"),
        ("\"10m\"", "\"10m\"\npoints = 5", "decides nothing"),
        ("\"wallet.tier\" = 0", "\"wallet.tier\" = 300", "wallet.tier"),
        ("\"wallet.tier\"", "\"wallet.wallet_id\"", "can't be set"),
        ("03:00", "25:00", "no time of day"),
        ("wallet_alerts PARTITION ON COLUMN wallet_id", "wallet_alerts", "needs PARTITION"),
        ("match = \"network\"", "match = \"network\", first = [\"10.0.0.0/33\"]", "no network"),
    ];
    for (from, to, expected) in mistakes {
        let found = check_pack(&Registry::new(), &wallet_with(&[(from, to)])).err().unwrap_or_default();
        assert!(found.iter().any(|finding| finding.message.contains(expected)), "{to}: {found:?}");
    }
}

#[test]
fn a_shadow_makes_no_list() {
    let with_first = |device: &str| {
        wallet_with(&[
            (
                "crowded_devices = \"device_id\"",
                &format!("bad = {{ of = 'device_id', first = ['{device}'] }}"),
            ),
            ("crowded_devices", "bad"),
        ])
    };
    let mut world = World::new(&shadow::with(&wallet_with(&[]), &with_first("oops").files));
    assert_eq!(world.spend("w", "1", 1, "oops"), "PASS");
    assert_eq!(world.report()["shadows"][0]["changes"][0]["to"], "REVIEW");
    world.deploy(&with_first("crook"));
    assert_eq!(["oops", "crook"].map(|device| world.spend("w", device, 1, device)), ["PASS", "REVIEW"]);
}

#[test]
fn a_short_penalty_at_the_cap_swallows_no_long_one() {
    let mut world = World::new(&wallet_with(&[]));
    for (points, lasts_us) in [(100, Some(MINUTE_US)), (70, None)] {
        world
            .0
            .call_own(&LedgerGive {
                holding: heat("w"),
                points,
                lasts_us,
                reason: None,
                author: None,
                idempotency_key: None,
            })
            .unwrap();
    }
    world.0.now_us += 2 * MINUTE_US;
    assert_eq!(world.0.call_own(&LedgerStatement { holding: heat("w") }).unwrap()["balance"], 70);
}

#[test]
fn neither_a_wrong_clock_nor_a_reward_spoils_a_report() {
    let mut world = World::new(&wallet_with(&[]));
    world.spend("w", "1", 90_000, "d");
    world.label("label", "1".to_string(), "Chargeback");
    world.0.call("Spend", ("x", "2", 1, "p", "d", Value::Timestamp(world.0.now_us + 9999 * DAY_US))).unwrap();
    let report = world.report();
    assert_eq!(report["idle_rules"], json!(["suspect", "burst"]));
    let alone = report["all"]["rules"].as_array().unwrap().iter().filter(|rule| rule["frauds_alone"] == 1);
    assert_eq!(alone.map(|rule| &rule["rule"]).collect::<Vec<_>>(), ["over_limit"]);
}

#[test]
fn a_rule_that_has_met_no_fraud_is_not_said_to_earn_nothing() {
    let mut world = World::new(&wallet_with(&[]));
    let fraud = |world: &mut World, id: &str| {
        world.spend(id, id, 90_000, id);
        world.label("label", id.to_string(), "fraud");
    };
    fraud(&mut world, "1");
    world.deploy(&wallet_with(&[("name = \"burst\"", "name = \"flood\"")]));
    world.spend("x", "2", 1, "e");
    assert_eq!(world.report()["idle_rules"], json!(["suspect"]));
    fraud(&mut world, "3");
    assert_eq!(world.report()["idle_rules"], json!(["suspect", "flood"]));
}

#[test]
fn a_mistyped_verdict_of_fraud_is_refused() {
    let mut world = World::new(&wallet_with(&[]));
    world.0.put_on_list("crowded_devices", &["d".to_string()]).unwrap();
    for (word, is_taken) in [("fruad", false), ("chargebak", false), ("Fraud", true), ("nochargeback", true)]
    {
        world.spend(word, word, 1, "d");
        let (id, verdict, state) = (Some(word.to_string()), Some(word.to_string()), ReviewState::Closed);
        let work = ReviewWork { policy: spends(), id, state, reviewer: "ann".into(), verdict, note: None };
        assert_eq!(world.0.call_own(&work).is_ok(), is_taken, "{word}");
    }
}

#[test]
fn the_difference_of_two_models_is_short() {
    let [before, after] = ["A", "B"]
        .map(|letter| PackDef { name: "p".into(), files: vec![("m.onnx".into(), letter.repeat(9_000))] });
    assert_eq!(diff::between(&before, &before), []);
    assert!(diff::between(&before, &after)[0].after.as_ref().is_some_and(|text| text.len() < 99));
}
