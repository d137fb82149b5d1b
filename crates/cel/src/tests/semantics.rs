//! Example-based tests of expression semantics.

use super::support::{HOUR, NOW, Policy, SECOND, World};
use crate::{Program, Truth};
use tollgate_schema::value::{Decimal, Value};

const DDL: &str = "CREATE TABLE accounts (account_id BIGINT NOT NULL, level TINYINT DEFAULT 1 NOT NULL, opened_at TIMESTAMP,
      name VARCHAR(20), PRIMARY KEY (account_id));
    CREATE TABLE payments (account_id BIGINT NOT NULL, at TIMESTAMP NOT NULL, cents INTEGER, amount DECIMAL, rate FLOAT,
      country VARCHAR(2), merchant VARCHAR(20));";

pub(super) fn policy() -> Policy {
    let policy = Policy::new(DDL, "payments", &["blocked"]);
    policy.entity("account", Some("accounts"), &[("payments", "payments", "at")])
}

/// Builds an account's history from tuples of age in seconds, cents and country.
fn world(policy: &Policy, payments: &[(i64, Option<i32>, Option<&str>)]) -> World {
    let mut world = policy.world();
    for (ago, cents, country) in payments {
        let at = NOW - ago * SECOND;
        let row = policy.row(
            "payments",
            &[
                ("at", Value::Timestamp(at)),
                ("cents", Value::from(*cents)),
                ("country", Value::from(*country)),
            ],
        );
        world.add(0, 0, at, row);
    }

    world
}

fn value(
    text: &str,
    event: &[(&str, Value)],
    payments: &[(i64, Option<i32>, Option<&str>)],
) -> Result<Value, String> {
    let policy = policy();
    let mut compiler = policy.compiler();
    let id = compiler.value(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    let program = compiler.finish();
    let event = policy.event(event);
    let seen = program.observe(&event, NOW, &world(&policy, payments));
    program.value(id, &event, NOW, &seen).map_err(|missing| missing.expression)
}

pub(super) fn truth(
    text: &str,
    event: &[(&str, Value)],
    payments: &[(i64, Option<i32>, Option<&str>)],
) -> Truth {
    match value(text, event, payments) {
        Ok(Value::TinyInt(1)) => Truth::Yes,
        Ok(Value::TinyInt(0)) => Truth::No,
        Ok(other) => panic!("{text} is {other:?}"),
        Err(_) => Truth::Unknown,
    }
}

#[test]
fn missing_values_follow_three_valued_logic() {
    for (text, expected) in [
        ("cents > 5", Truth::Unknown),
        ("!(cents > 5)", Truth::Unknown),
        ("cents > 5 && country == \"AT\"", Truth::Unknown),
        ("cents > 5 && country == \"DE\"", Truth::No),
        ("country == \"DE\" && cents > 5", Truth::No),
        ("cents > 5 || country == \"AT\"", Truth::Yes),
        ("cents > 5 ? true : false", Truth::Unknown),
        ("country == \"AT\" ? true : cents > 5", Truth::Yes),
        ("given(cents)", Truth::No),
        ("given(country)", Truth::Yes),
        ("given(merchant)", Truth::No),
        ("given(cents) && cents > 5", Truth::No),
        ("1 / 0 > 5", Truth::Unknown),
        ("9223372036854775807 + 1 > 5", Truth::Unknown),
    ] {
        let event = [("country", Value::from("AT")), ("merchant", Value::from(""))];
        assert_eq!(truth(text, &event, &[]), expected, "{text}");
    }

    let missing_part = |text: &str| value(text, &[], &[]).expect_err(text);
    assert_eq!(missing_part("5 + cents * 2"), "cents");
    assert_eq!(missing_part("account.payments.last().cents + 1"), "account.payments.last().cents");
    assert_eq!(missing_part("5 / (2 - 2) + 1"), "5 / (2 - 2)");
}

#[test]
fn rows_with_missing_values_are_skipped() {
    let payments = [(5, Some(10), Some("AT")), (4, None, Some("DE")), (3, Some(30), None)];
    for (text, expected) in [
        ("account.payments.filter(p, p.cents > 5).size()", 2),
        ("account.payments.filter(p, !(p.cents > 5)).size()", 0),
        ("account.payments.filter(p, !given(p.cents)).size()", 1),
        ("account.payments.map(p, p.cents).size()", 2),
        ("account.payments.map(p, p.cents).sum()", 40),
        ("account.payments.map(p, p.cents).last()", 30),
        ("account.payments.sum(p, p.cents)", 40),
        ("account.payments.first().cents", 10),
    ] {
        assert_eq!(value(text, &[], &payments), Ok(Value::BigInt(expected)), "{text}");
    }

    let check = |text: &str, expected| assert_eq!(truth(text, &[], &payments), expected, "{text}");
    check("account.payments.exists(p, p.country == \"XX\")", Truth::No);
    check("account.payments.all(p, p.cents > 5)", Truth::No);
    check("account.payments.filter(p, given(p.cents)).all(p, p.cents > 5)", Truth::Yes);
    check("account.payments.exists_one(p, p.country == \"AT\")", Truth::Yes);

    // A missing event value makes the result unknown, unless a row determines it regardless.
    check("account.payments.exists(p, p.country == country)", Truth::Unknown);
    check("account.payments.exists(p, p.country == country || p.cents == 10)", Truth::Yes);
    check("account.payments.filter(p, p.country == country).size() == 0", Truth::Unknown);
    check("account.payments.within(\"1s\").exists(p, p.country == country)", Truth::No);

    for condition in ["p.country.startsWith(p.country + country)", "p.country.endsWith(country)"] {
        let text = format!("account.payments.exists(p, {condition})");
        assert_eq!(truth(&text, &[], &payments[2..]), Truth::Unknown, "{text}");
        assert_eq!(truth(&text, &[("country", "AT".into())], &payments[2..]), Truth::No, "{text}");
    }

    assert_eq!(value("account.payments.last().country", &[], &payments[..2]), Ok("DE".into()));
    assert!(value("account.payments.last().country", &[], &payments).is_err());
}

#[test]
fn empty_history_has_zero_sum_and_unknown_average() {
    assert_eq!(value("account.payments.map(p, p.amount).sum()", &[], &[]), Ok(Value::Decimal(Decimal::ZERO)));
    for end in ["min", "max", "avg", "last", "first"] {
        assert!(value(&format!("account.payments.map(p, p.cents).{end}()"), &[], &[]).is_err(), "{end}");
    }
}

#[test]
fn windows() {
    let hours = |hours: i64| hours * HOUR / SECOND;
    // The event is on a Monday at 10:00:00. The payment with a negative age is later than the event.
    let ages = [-1, 0, 0, 1, 1800, hours(1), hours(10), hours(10) + 1, 600_000, hours(24 * 30)];
    let payments = ages.map(|ago| (ago, Some(1), None));
    for (window, expected) in [
        ("", 9),
        (".within(\"1s\")", 2),
        (".within(\"1001ms\")", 3),
        (".within(\"1h\")", 4),
        (".within(\"61m\")", 5),
        (".around(\"1s\")", 2),
        (".around(\"1001ms\")", 4),
        (".within(\"1h\").around(\"2s\")", 3),
        (".this(\"hour\")", 2),
        (".this(\"day\")", 6),
        (".this(\"week\")", 6),
        (".this(\"month\")", 7),
        (".this(\"year\")", 9),
        (".recent(3)", 3),
        (".recent(3).within(\"1s\")", 2),
        (".within(\"1s\").recent(3)", 2),
        (".recent(3).around(\"2s\")", 3),
        (".session(\"1799s\")", 3),
        (".session(\"30m\")", 4),
        (".session(\"31m\")", 5),
        (".session(\"10h\")", 7),
        (".since(account.opened_at)", 3),
    ] {
        let policy = policy();
        let mut compiler = policy.compiler();
        let id = compiler.value(&format!("account.payments{window}.size()")).unwrap();
        let program = compiler.finish();

        let mut world = world(&policy, &payments);
        let opened = [("opened_at", Value::Timestamp(NOW - 1800 * SECOND))];
        world.entities[0].row = Some(policy.row("accounts", &opened));
        let seen = program.observe(&policy.event(&[]), NOW, &world);
        assert_eq!(program.value(id, &[], NOW, &seen), Ok(Value::BigInt(expected)), "{window}");
    }
}

#[test]
fn mixed_numeric_types() {
    let event = [
        ("cents", Value::Integer(5)),
        ("amount", Value::Decimal(Decimal::new(25, 1))),
        ("rate", Value::Float(0.1)),
    ];

    for text in [
        "amount * 2 == cents",
        "amount == 2.5",
        "cents == 5.0",
        "cents > 4.999999999999",
        "rate == 0.1",
        "rate < amount",
        "cents * 0.1 == 0.5",
        "cents / 2 == 2",
        "cents / 2.0 == 2.5",
        "amount % 1 == 0.5",
        "cents % 2 == 1",
        "-cents < 0",
        "cents in [1, 5.0, 7]",
        "!(cents in [])",
        "amount - amount == 0",
        "rate * 10 == 1",
        "rate + 0.2 > 0.3",
        "0.1 + 0.2 == 0.3",
        "(cents > 5 ? 1 : 0.5) == 0.5",
    ] {
        assert_eq!(truth(text, &event, &[]), Truth::Yes, "{text}");
    }
}

#[test]
fn entity_without_row_uses_column_defaults() {
    assert_eq!(value("account.level", &[], &[]), Ok(Value::BigInt(1)));
    assert_eq!(value("account.name", &[], &[]), Err("account.name".to_owned()));
}

#[test]
fn missing_entity_key_makes_reads_unknown() {
    let policy = policy();
    let mut compiler = policy.compiler();
    let ids = [
        "account.payments.size() == 0",
        "account.level == 1",
        "given(account)",
        "!given(account) || account.level == 1",
    ]
    .map(|text| compiler.condition(text).unwrap());

    let program: Program = compiler.finish();
    let mut world = policy.world();
    world.entities[0].is_unknown = true;

    let event = policy.event(&[]);
    let seen = program.observe(&event, NOW, &world);
    let found = ids.map(|id| program.holds(id, &event, NOW, &seen));
    assert_eq!(found, [Truth::Unknown, Truth::Unknown, Truth::No, Truth::Yes]);
}

#[test]
fn explanation_lists_parts_and_inputs() {
    let policy = policy();
    let mut compiler = policy.compiler();
    compiler.define("past", "account.payments.within(\"1h\")").unwrap();
    compiler.define("busy", "past.size() > 1").unwrap();

    let text = "busy && (cents * past.size() > 3 * past.map(p, p.cents).sum() || merchant in lists.blocked)";
    let id = compiler.condition(text).unwrap();
    let reason =
        compiler.template("{{{past.size()}}} payments, {country}, {past.map(p, p.country == '}').size()}");
    let reason = reason.unwrap();
    let program = compiler.finish();

    let event = policy.event(&[("cents", Value::Integer(100))]);
    let world = world(&policy, &[(1, Some(10), None), (2, Some(20), None)]);
    let seen = program.observe(&event, NOW, &world);

    let parts = program.explain(id, &event, NOW, &seen);
    let parts: Vec<String> = parts
        .into_iter()
        .map(|part| {
            let seen: Vec<String> =
                part.inputs.iter().map(|(text, value)| format!("{text} = {value}")).collect();
            format!("{:?}: {} [{}]", part.holds, part.text, seen.join(", "))
        })
        .collect();
    assert_eq!(
        parts,
        [
            "Yes: busy [past.size() = 2]",
            "Yes: cents * past.size() > 3 * past.map(p, p.cents).sum() [cents = 100, past.size() = 2, \
         past.map(p, p.cents).sum() = 30]",
            "Unknown: merchant in lists.blocked [merchant = ?]",
        ]
    );
    assert_eq!(program.text(reason, &event, NOW, &seen), "{2} payments, ?, 0");
}
