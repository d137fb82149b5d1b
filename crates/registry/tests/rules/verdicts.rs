//! Several rules hit: which of them write, speak to the customer, and explain the decision.

use super::{
    edge_cases::{TABLE, decide, edited, explained, running, tables, with_ddl},
    *,
};
use serde_json::json;

const LEVELS: &str = "[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'\n[[level]]\nfrom = 70\nlevel = 'HIGH'\naction = 'STOP'\n";

#[test]
fn a_rule_that_was_overruled_speaks_neither_in_the_sentence_nor_to_the_customer() {
    let trusted =
        "[[rule]]\nname = 'r1'\nwhen = 'size > 0'\naction = 'PASS'\nreason = 'Trusted'\ncustomer = 'Welcome'";
    let mut database = running(&edited("", "", trusted));
    let told = [6, 1].map(|size| {
        let (decision, explained) = explained(&mut database, size);
        json!([explained["sentence"], decision.judgement.customer, explained["rules"][1]["overruled"]])
    });
    assert_eq!(told, [json!(["STOP: r0.", null, true]), json!(["PASS: Trusted.", "Welcome", null])]);
}

#[test]
fn points_that_are_not_the_score_are_explained_and_a_level_beyond_them_is_warned_of() {
    let levels = &format!("[score]\n{LEVELS}");
    let with = |points: i64| edited("action = 'STOP'", &format!("points = {points}"), levels);
    let remark = "The rules that hit have 150 points, which [score] makes 100.";
    assert_eq!(decide(&mut running(&with(150)), 6), ("STOP".to_string(), json!([remark])));
    let warnings = |points| {
        let (_, found) = check_pack(&Registry::new(), &with(points)).expect("it may run");
        Vec::from_iter(found.into_iter().map(|found| found.message))
    };
    assert_eq!(warnings(69), ["no event is HIGH: the rules give a score of at most 69"]);
    assert!(warnings(70).is_empty());
}

#[test]
fn a_level_beyond_the_limit_of_a_group_or_any_one_row_of_a_table_is_warned_of() {
    let warnings = |pack: &PackDef| {
        let (_, found) = check_pack(&Registry::new(), pack).expect("it may run");
        Vec::from_iter(found.into_iter().map(|found| found.message))
    };
    let grouped = edited(
        "action = 'STOP'",
        "points = 90\ngroup = 'v'",
        &format!("[score]\ngroups = {{ v = 40 }}\n{LEVELS}"),
    );
    assert_eq!(warnings(&grouped), ["no event is HIGH: the rules give a score of at most 40"]);
    let mut table = tables(TABLE, "price,points\n> 9,50\n> 0,30");
    table.files[1].1 = table.files[1].1.replace("action = 'STOP'", "points = 1") + "[score]\n" + LEVELS;
    assert_eq!(warnings(&table), ["no event is HIGH: the rules give a score of at most 51"]);
}

#[test]
fn points_that_a_rule_lets_past_are_no_grounds_and_a_bonus_does_not_explain_a_refusal() {
    let others = "[[rule]]\nname = 'known'\nwhen = 'size > 0'\npoints = -1\ncustomer = 'Welcome'
                  [[rule]]\nname = 'big'\nwhen = 'size > 5'\npoints = 90\nreason = 'Big'\ncustomer = 'Declined'
                  [[rule]]\nname = 'trusted'\nwhen = 'size == 7'\naction = 'PASS'\nprecedence = 'allow'\n";
    let mut database =
        running(&edited("action = 'STOP'", "points = -1", &format!("{others}[score]\n{LEVELS}")));
    assert_eq!(explained(&mut database, 6).0.judgement.customer.as_deref(), Some("Declined"));
    let (_, allowed) = explained(&mut database, 7);
    assert_eq!(allowed["grounds"], json!(["r0", "known", "trusted"]));
}

#[test]
fn what_a_final_rule_sets_counts_and_one_that_would_allow_writes_nothing() {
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
fn points_that_stand_for_trust_are_warned_of() {
    let is_told = |points: i64| {
        let trust = format!("[score]\nvalue = '50 + math.abs(points)'\n{LEVELS}").replace("PASS", "BLOCK");
        let pack = edited("action = 'STOP'", &format!("points = {points}"), &trust.replace("STOP", "PASS"));
        let (_, found) = check_pack(&Registry::new(), &pack).expect("it may run");
        found.iter().any(|found| found.message.starts_with("more points turn BLOCK into PASS"))
    };
    assert_eq!([30, -30].map(is_told), [true, false]);
}

#[test]
fn a_rule_that_only_tags_is_no_ground_for_a_refusal() {
    let tagging = "tag = ['seen']\nreason = 'Tagged'\n[tags]\nseen = { of = 'owner', lasts = '1d' }";
    let mut pack = edited("action = 'STOP'", tagging, "");
    pack.files[1].1 = pack.files[1].1.replace("PASS", "BLOCK");
    assert_eq!(explained(&mut running(&pack), 6).1["sentence"], "BLOCK: no rule that hit asks for it.");
}
