//! Rule evaluation stays within its budget, whatever the rules, the event and the history contain.

use super::{
    edge_cases::{explained, running},
    operations::{NoProgress, small_scratch},
    *,
};
use tollgate_analysis::{HistorySnapshot, backtest::Backtest};

/// Returns a pack with one rule and two definitions: `n13` has 16,383 nodes, and `wide` repeats each "k" of
/// `kind` 262,144 times.
fn amplifying(condition: &str) -> PackDef {
    let mut pack = pack_of(&[condition]);
    let policy = &mut pack.files[1].1;
    *policy += "\n[let]\nn0 = 'size'\n";
    *policy += &format!("wide = 'kind.replace(\"k\", \"{0}\").replace(\"k\", \"{0}\")'\n", "k".repeat(512));

    for depth in 0..13 {
        *policy += &format!("n{} = 'n{depth} + n{depth}'\n", depth + 1);
    }

    pack
}

pub(super) fn load(database: &mut Database, rows: i64) {
    for row in 0..rows {
        let at = Value::Timestamp(database.now_us - rows + row);
        database
            .call("THINGS.insert", (1, at, row, row, Value::from(&*(row / 2).to_string()), "PASS"))
            .unwrap();
    }
}

/// A short-circuited operand is charged too, which keeps these tests fast.
const NESTED: &str = "owner.things.exists(a, owner.things.exists(b, a.size + b.size < 0 && b.size > n13))";
const SLOW_PATTERN: &str = "wide.matches('[a-z]{1000}[0-9]')";

#[test]
fn expensive_rules_fail_the_call_and_write_nothing() {
    let long_strings = "owner.things.map(t, t.kind + wide).distinct().size() < 0";
    for (condition, rows) in [(NESTED, 100), (SLOW_PATTERN, 0), (long_strings, 1_000)] {
        let mut database = running(&amplifying(condition));
        load(&mut database, rows);
        let error = database.call("things", (1, Value::Null, 1, 1, "kind")).unwrap_err().to_string();
        assert!(error.contains("exceeded its budget"), "{condition:.80}: {error}");
        assert_eq!(database.table("things").rows.len(), rows as usize);
        database.call("things", (2, Value::Null, 1, 1, "other")).unwrap();
    }
}

#[test]
fn distinct_counts_a_long_history_within_the_budget() {
    for element in ["t.kind", "t.size / 2", "double(t.size / 2)"] {
        let condition = format!("owner.things.map(t, {element}).distinct().size() == 10000");
        let mut database = running(&pack_of(&[&condition]));
        load(&mut database, 20_000);
        assert_eq!(explained(&mut database, 1).0.evaluation.action, "STOP", "{element}");
    }
}

#[test]
fn an_entity_too_large_to_scan_gets_running_totals() {
    let heavy = format!("t.size >= 0 || t.size in [{}]", ["t.size + 1"; 40].join(", "));
    let heavy = vec![format!("({heavy})"); 25].join(" || ");
    let mut database = running(&pack_of(&[&format!("owner.things.filter(t, {heavy}).size() == 20000")]));
    load(&mut database, 20_000);
    assert_eq!(explained(&mut database, 1).0.evaluation.action, "STOP");
}

#[test]
fn expensive_shadow_rules_do_not_fail_the_decision() {
    let mut database =
        running(&shadow::with_shadow(&pack_of(&["size > 5"]), &amplifying(SLOW_PATTERN).files));
    let (decision, explanation) = explained(&mut database, 9);
    assert_eq!(decision.evaluation.action, "STOP");
    assert_eq!(explanation["shadow"]["action"], "OVER_BUDGET");
}

#[test]
fn explaining_a_short_circuited_operand_is_bounded() {
    let mut database = running(&amplifying(&format!("size * size > size || {SLOW_PATTERN}")));
    let (decision, explanation) = explained(&mut database, 9);
    assert_eq!(decision.evaluation.action, "STOP");
    assert!(explanation["unexplained"].as_str().unwrap().contains("exceeded its budget"));
}

#[test]
fn a_backtest_of_expensive_rules_fails() {
    let mut database = running(&pack_of(&["size > 5"]));
    explained(&mut database, 1);
    let snapshots = database.read_snapshots();
    let (change, _) = SchemaChange::by_pack(database.registry(), &amplifying(SLOW_PATTERN), 0).unwrap();
    let backtest = Backtest {
        pack: "things",
        active: database.registry().policies(),
        candidate: Some(change.after()),
        reinstates: false,
        ranking: Default::default(),
        period: i64::MIN..i64::MAX,
    };

    let error = backtest
        .run(&HistorySnapshot::new(&snapshots, small_scratch()), &mut NoProgress)
        .unwrap_err()
        .to_string();
    assert!(error.contains("exceeded its budget"), "{error}");
}
