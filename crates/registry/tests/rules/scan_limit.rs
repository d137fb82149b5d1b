//! Flooding a key never switches a rule off.

use super::{
    budget::load,
    edge_cases::{explained, running},
    operations::{DAY_US, Harness, NoProgress, spends},
    *,
};
use tollgate_analysis::{HistorySnapshot, backtest::Backtest};
use tollgate_rules::runtime::{
    labels::{EventLabel, Label},
    timers::TimersFire,
};

/// A condition that is false, but needs a scan of all rows.
const SCAN: &str = "owner.things.exists(t, t.size + size < 0)";

/// Returns a pack with a scan limit of 100, after replacing the first occurrence of each text in its policy.
fn limited(conditions: &[&str], edits: &[(&str, &str)]) -> PackDef {
    let mut pack = pack_of(conditions);
    let policy = format!("scan_limit = 100\n{}", pack.files[1].1);
    pack.files[1].1 = edits.iter().fold(policy, |policy, (from, to)| policy.replacen(from, to, 1));
    pack
}

#[test]
fn a_rule_beyond_the_default_limit_matches_and_says_why() {
    let mut database = running(&pack_of(&[SCAN]));
    load(&mut database, 10_000);
    assert_eq!(explained(&mut database, 1).0.evaluation.action, "PASS");

    let (decision, explanation) = explained(&mut database, 1);
    assert_eq!(decision.evaluation.action, "STOP");
    assert_eq!(
        decision.evaluation.reasons.iter().next(),
        Some("Rule r0 exceeded the scan limit of 10000 rows")
    );
    assert_eq!(explanation["remarks"][0], "r0 is treated as a match because it exceeded the scan limit.");
}

#[test]
fn the_action_beyond_the_limit_follows_the_policy() {
    let check = |conditions: &[&str], edits: &[(&str, &str)], expected: &str| {
        let mut database = running(&limited(conditions, edits));
        load(&mut database, 101);
        assert_eq!(explained(&mut database, 1).0.evaluation.action, expected, "{conditions:?} {edits:?}");
    };

    let hold = ("'PASS'", "'PASS', past_scan_limit = 'HOLD'");
    let accept = ("'STOP'", "'PASS'");
    check(&[SCAN], &[hold], "HOLD");
    check(&[SCAN], &[("'PASS'", "'PASS', past_scan_limit = 'OK'")], "OK");
    check(&[SCAN, "size == 1"], &[hold], "STOP");
    check(&[SCAN], &[accept], "REVIEW");
    check(&[SCAN], &[("= 100", "= 101")], "PASS");

    // The scan cannot affect these decisions.
    check(&[&format!("{SCAN} && size > 5")], &[], "PASS");
    check(&["size == 1", SCAN], &[accept], "PASS");

    // Nothing hides the exceeded limit.
    check(&["coalesce(owner.things.sum(t, t.size + size), 0) < 0"], &[], "STOP");
    check(
        &["owner.things.since(owner.things.filter(t, t.size + size > 0).first().at).size() > 500"],
        &[],
        "STOP",
    );

    let levels = "points = 1\n[score]\n[[level]]\nfrom = 0\nlevel = 'L'\naction = 'PASS'
        [[level]]\nfrom = 50\nlevel = 'H'\naction = 'DENY'";
    check(&[SCAN], &[("action = 'STOP'", levels)], "DENY");
}

#[test]
fn a_backtest_exceeds_the_limit_for_the_same_events() {
    let mut database = running(&limited(&[SCAN], &[]));
    let stopped = (0..140).filter(|_| explained(&mut database, 1).0.evaluation.action == "STOP").count();
    assert_eq!(stopped, 39);

    let snapshots = database.read_snapshots();
    let candidate = limited(&[SCAN, "size > 5"], &[]);
    let (change, _) = SchemaChange::by_pack(database.registry(), &candidate, 0).unwrap();
    let backtest = Backtest {
        pack: "things",
        active: database.registry().policies(),
        candidate: Some(change.after()),
        reinstates: false,
        ranking: Default::default(),
        period: i64::MIN..i64::MAX,
    };

    let result = backtest
        .run(&HistorySnapshot::new(&snapshots, operations::small_scratch()), &mut NoProgress)
        .unwrap();
    let policy = &result.policies[0];
    assert_eq!((policy.comparison.changes.len(), policy.comparison.after.declined.hits), (0, 39));
}

/// Returns a database with a scan limit of 100, in which one wallet has `rows` events with one timestamp.
fn flooded(rules: &str, rows: i64) -> Database {
    let schema = "CREATE TABLE spends (wallet_id BIGINT NOT NULL, id BIGINT NOT NULL, at TIMESTAMP NOT NULL,
            label VARCHAR(8));
        PARTITION TABLE spends ON COLUMN wallet_id;
        CREATE INDEX of_wallet ON spends (wallet_id, at);
        CREATE STREAM alerts PARTITION ON COLUMN wallet_id (wallet_id BIGINT NOT NULL,
            reasons VARCHAR(1024));";
    let policy = format!(
        "policy = 'spends'\nscan_limit = 100\nentities = {{ wallet = 'wallet_id' }}
         event = {{ table = 'spends', time = 'at', id = 'id', label = 'label', alert_if_late = true }}
         alerts = {{ stream = 'alerts' }}\notherwise = {{ action = 'PASS' }}\n{rules}"
    );
    let files = vec![("schema.sql".to_string(), schema.to_string()), ("spends.toml".to_string(), policy)];
    let mut database = Harness::new(&PackDef { name: "wallet".to_string(), files }).0;

    let at_us = database.now_us - DAY_US;
    for row in 1..=rows {
        database.call("SPENDS.insert", (1, -row, Value::Timestamp(at_us), Value::Null)).unwrap();
    }
    database
}

/// Sends an event, finishes the builds that it starts, and returns its action.
fn spend(database: &mut Database, id: i64, seconds_ago: i64) -> String {
    let at = Value::Timestamp(database.now_us - seconds_ago * 1_000_000);
    let answer = database.call("spends", (1, id, at)).unwrap();
    for store in database.stores_mut() {
        assert!((0..1000).any(|_| !store.build_windows(10_000)), "the builds do not end");
    }
    answer.get("action")
}

fn assert_one_alert(database: &Database, expected: &str) {
    let reasons = database.table("alerts").column::<String>("reasons");
    assert_eq!(reasons.iter().filter(|reason| reason.contains(expected)).count(), 1, "{reasons:?}");
}

#[test]
fn late_events_and_later_labels_are_exact_beyond_the_window_limit() {
    let rules = r#"[[rule]]
        name = 'third'
        when = 'wallet.spends.size() == 102002 && wallet.spends.filter(s, s.id > 0).max(s, s.id) == 2'
        action = 'STOP'
        [[rule]]
        name = 'fraud'
        when = 'wallet.spends.exists(s, s.label == "fraud")'
        action = 'BLOCK'"#;
    let mut database = flooded(rules, 102_000);
    spend(&mut database, 1, 30);
    assert_eq!(spend(&mut database, 3, 10), "PASS");
    assert_eq!(spend(&mut database, 2, 20), "PASS");
    assert_one_alert(&database, "PASS would have been STOP if 2");

    let label = EventLabel { delay_us: Some(10 * DAY_US), ..EventLabel::new("1", Some("fraud")) };
    database.call_system(&Label { policy: spends(), column: None, labels: vec![label] }).unwrap();
    spend(&mut database, 4, 0);
    assert_eq!(spend(&mut database, 5, 0), "PASS");

    database.now_us += 11 * DAY_US;
    assert_eq!(spend(&mut database, 6, 0), "BLOCK");
}

#[test]
fn checks_without_a_caller_alert_beyond_the_limit() {
    let rule = "[[rule]]\nname = 'scan'\nwhen = 'wallet.spends.exists(s, s.id + id > 99)'";
    let mut database = flooded(&format!("{rule}\naction = 'STOP'"), 101);
    spend(&mut database, 2, 10);
    spend(&mut database, 1, 20);
    assert_one_alert(&database, "STOP could not be checked after 1 arrived late");

    for id in 3..35 {
        spend(&mut database, id, 0);
    }
    spend(&mut database, 35, 15);
    assert_one_alert(&database, "only the newest 32");

    let mut database = flooded(&format!("{rule}\nafter = '1s'"), 101);
    spend(&mut database, 1, 0);
    database.now_us += DAY_US;
    database.call_system(&TimersFire::default()).unwrap();
    assert_one_alert(&database, "Rule scan exceeded the scan limit");
}

#[test]
fn few_bundled_rules_are_subject_to_the_limit() {
    let mut scanning = Vec::new();
    for name in ["bank", "bonus", "cards", "cards_tuned", "catalogue", "payments", "wallet"] {
        for policy in running(&pack(name)).registry().policies().iter() {
            let costs = costs::rule_costs(policy).into_iter().filter(|cost| cost.text.contains("limited to"));
            scanning.extend(costs.flat_map(|cost| cost.rules).map(str::to_owned));
        }
    }
    assert_eq!(scanning, ["claim_and_run", "impossible_travel"]);
}
