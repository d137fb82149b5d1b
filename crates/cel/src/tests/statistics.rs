//! Tests of statistical aggregates, and of missing values and overflow in features built from them.

use super::{
    semantics::{policy, truth},
    support::NOW,
};
use crate::{Truth, budget};
use tollgate_schema::value::Value;

const CENTS: [Option<i32>; 10] =
    [Some(17), Some(-4), Some(250), Some(17), None, Some(1999), Some(3), Some(42), Some(0), Some(615)];

fn assert_true(text: &str) {
    let payments: Vec<_> = (1..).zip(CENTS).map(|(age, cents)| (age, cents, None)).collect();
    assert_eq!(truth(&text.replace('H', "account.payments"), &[], &payments), Truth::Yes, "{text}");
}

/// The expected values are those of `Series.std`, `Series.median` and `Series.quantile`.
#[test]
fn statistics_match_pandas_for_every_numeric_type() {
    for (reducer, expected) in [
        ("stddev()", 659.4833415468),
        ("median()", 17.0),
        ("distinct().median()", 29.5),
        ("percentile(0)", -4.0),
        ("percentile(10)", -0.8),
        ("percentile(95)", 1445.4),
        ("percentile(99.9)", 1987.928),
        ("percentile(100)", 1999.0),
    ] {
        for element in ["p.cents", "decimal(p.cents)", "double(p.cents)"] {
            assert_true(&format!("math.abs(H.map(p, {element}).{reducer} - ({expected})) < 1e-9"));
        }
    }
}

#[test]
fn statistics_handle_small_windows_and_extreme_values() {
    let conditions = [
        "!given(H.recent(1).stddev(p, p.cents)) && H.recent(1).percentile(p, p.cents, 95) == 17",
        "!given(H.older_than('1h').median(p, p.cents))",
        "H.stddev(p, p.cents + 9000000000000000000) == H.stddev(p, p.cents)",
        "H.stddev(p, double(0.1)) == 0 && H.median(p, p.cents + 0.1) == 17.1",
        "H.recent(2).median(p, math.sign(p.cents) * 99999999999999999999999999.0) == 0",
        "H.median(p, now - p.at) == duration('5.5s') && H.recent(3).stddev(p, now - p.at) == duration('1s')",
        "H.older_than('5s').session('2s').size() == 6",
        "H.min(p, coalesce(p.cents, cents, -7)) == -7 && coalesce(H.older_than('1h').avg(p, p.cents), 3) == 3",
    ];
    for condition in conditions {
        assert_true(condition);
    }
}

#[test]
fn coalesce_replaces_undefined_values_but_not_overflows() {
    for undefined in
        ["math.log(0)", "math.log1p(-1)", "math.sqrt(-1)", "math.pow(0, -1)", "math.pow(-8, 0.5)"]
    {
        assert_true(&format!("coalesce({undefined}, 7) == 7"));
    }

    let policy = policy();
    let mut world = policy.world();
    for cents in [2, -2] {
        let row = [("at", Value::Timestamp(NOW)), ("cents", Value::Integer(cents))];
        world.add(0, 0, NOW, policy.row("payments", &row));
    }

    for text in [
        "math.exp(1000)",
        "math.pow(-10, 999)",
        "account.payments.stddev(p, p.cents * 1e300)",
        "account.payments.median(p, coalesce(p.cents * 9000000000000000000, 0))",
    ] {
        let mut compiler = policy.compiler();
        let id = compiler.condition(&format!("coalesce({text}, 0) > 1")).unwrap();
        let program = compiler.finish();
        assert!(program.overflows(id, &[], NOW, &program.observe(&[], NOW, &world)), "{text}");
    }
}

#[test]
fn function_names_remain_valid_variable_names() {
    let policy = policy();
    let mut compiler = policy.compiler();
    for name in ["hash", "bucket", "lookup", "coalesce", "median", "lower"] {
        compiler.define(name, "cents").unwrap();
    }

    compiler.condition("hash(hash) + coalesce(coalesce, lookup) > bucket + median + lower").unwrap();
}

#[test]
fn unicode_expansion_is_charged_to_the_budget() {
    let fits = |text: &str| {
        let event = [("merchant", Value::from(text.repeat(1000)))];
        budget::limit(20_000, || truth("text_normal(merchant) == 'a'", &event, &[])).is_ok()
    };
    assert!(fits("abc") && !fits("\u{FDFA}"));
}
