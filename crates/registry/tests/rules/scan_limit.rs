//! Flooding a key never switches a rule off.

use super::{
    budget::load,
    edge_cases::{explained, running},
    operations::NoProgress,
    *,
};
use tollgate_analysis::{HistorySnapshot, backtest::Backtest};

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
