//! Tests of which rules supply the side effects, customer message and explanation when several rules match.

use super::{
    edge_cases::{TABLE, decide, edited, explained, running, tables, with_ddl},
    *,
};
use serde_json::json;

const LEVELS: &str = "[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'\n[[level]]\nfrom = 70\nlevel = 'HIGH'\naction = 'STOP'\n";

#[test]
fn overruled_rule_is_omitted_from_summary_and_customer_message() {
    let trusted =
        "[[rule]]\nname = 'r1'\nwhen = 'size > 0'\naction = 'PASS'\nreason = 'Trusted'\ncustomer = 'Welcome'";
    let mut database = running(&edited("", "", trusted));
    let results = [6, 1].map(|size| {
        let (decision, explained) = explained(&mut database, size);
        json!([explained["sentence"], decision.evaluation.customer, explained["rules"][1]["overruled"]])
    });
    assert_eq!(results, [json!(["STOP: r0.", null, true]), json!(["PASS: Trusted.", "Welcome", null])]);
}

#[test]
fn raw_points_are_explained_and_unreachable_level_warns() {
    let levels = &format!("[score]\n{LEVELS}");
    let with_points = |points: i64| edited("action = 'STOP'", &format!("points = {points}"), levels);
    let remark = "Score 100 (150 raw points).";
    assert_eq!(decide(&mut running(&with_points(150)), 6), ("STOP".to_string(), json!([remark])));

    let warnings = |points| {
        let (_, found) = check_pack(&Registry::new(), &with_points(points)).unwrap();
        found.into_iter().map(|found| found.message).collect::<Vec<_>>()
    };
    assert_eq!(warnings(69), ["level HIGH is unreachable: the rules produce a score of at most 69"]);
    assert!(warnings(70).is_empty());
}

#[test]
fn unreachable_level_check_considers_group_caps_and_tables() {
    let warnings = |pack: &PackDef| {
        let (_, found) = check_pack(&Registry::new(), pack).unwrap();
        found.into_iter().map(|found| found.message).collect::<Vec<_>>()
    };
    let grouped = edited(
        "action = 'STOP'",
        "points = 90\ngroup = 'v'",
        &format!("[score]\ngroups = {{ v = 40 }}\n{LEVELS}"),
    );
    assert_eq!(warnings(&grouped), ["level HIGH is unreachable: the rules produce a score of at most 40"]);

    let mut table = tables(TABLE, "price,points\n> 9,50\n> 0,30");
    table.files[1].1 = table.files[1].1.replace("action = 'STOP'", "points = 1") + "[score]\n" + LEVELS;
    assert_eq!(warnings(&table), ["level HIGH is unreachable: the rules produce a score of at most 51"]);
}

#[test]
fn grounds_include_only_rules_that_support_the_outcome() {
    let others = "[[rule]]\nname = 'known'\nwhen = 'size > 0'\npoints = -1\ncustomer = 'Welcome'
                  [[rule]]\nname = 'big'\nwhen = 'size > 5'\npoints = 90\nreason = 'Big'\ncustomer = 'Declined'
                  [[rule]]\nname = 'trusted'\nwhen = 'size == 7'\naction = 'PASS'\nprecedence = 'allow'\n";
    let mut database =
        running(&edited("action = 'STOP'", "points = -1", &format!("{others}[score]\n{LEVELS}")));
    assert_eq!(explained(&mut database, 6).0.evaluation.customer.as_deref(), Some("Declined"));

    let (_, allowed) = explained(&mut database, 7);
    assert_eq!(allowed["grounds"], json!(["r0", "known", "trusted"]));
}

#[test]
fn final_rule_overrides_the_writes_of_an_allow_rule() {
    let others = "set = { 'owner.tier' = 1 }
        [[rule]]\nname = 'trusted'\nwhen = 'size > 0'\naction = 'PASS'\nprecedence = 'allow'
        set = { 'owner.tier' = 2, 'owner.bonus' = 2 }
        [[rule]]\nname = 'sanctioned'\nwhen = 'size > 8'\naction = 'STOP'\nprecedence = 'final'
        set = { 'owner.tier' = 3 }";

    let owners = "CREATE TABLE owners (owner_id BIGINT NOT NULL PRIMARY KEY, tier BIGINT, bonus BIGINT);
                  PARTITION TABLE owners ON COLUMN owner_id;";
    let pack = with_ddl(edited("'owner_id'", "{ column = 'owner_id', row = 'owners' }", others), owners);
    for (size, tier, bonus) in [(9, 3, Value::Null), (6, 2, Value::BigInt(2))] {
        let mut database = running(&pack);
        decide(&mut database, size);
        assert_eq!(database.table("owners").rows, [[Value::BigInt(1), Value::BigInt(tier), bonus]]);
    }
}

#[test]
fn positive_points_for_trust_warn() {
    let warns = |points: i64| {
        let trust = format!("[score]\nvalue = '50 + math.abs(points)'\n{LEVELS}").replace("PASS", "BLOCK");
        let pack = edited("action = 'STOP'", &format!("points = {points}"), &trust.replace("STOP", "PASS"));
        let (_, found) = check_pack(&Registry::new(), &pack).unwrap();
        found.iter().any(|found| found.message.starts_with("more points change BLOCK to PASS"))
    };
    assert_eq!([30, -30].map(warns), [true, false]);
}

#[test]
fn tag_only_rule_does_not_explain_a_decline() {
    let tagging = "tag = ['seen']\nreason = 'Tagged'\n[tags]\nseen = { of = 'owner', lasts = '1d' }";
    let mut pack = edited("action = 'STOP'", tagging, "");
    pack.files[1].1 = pack.files[1].1.replace("PASS", "BLOCK");
    assert_eq!(
        explained(&mut running(&pack), 6).1["sentence"],
        "BLOCK: no matched rule requires this action."
    );
}
