//! Tests which unknown results are the event's fault.

use super::support::{HOUR, NOW, Policy};
use crate::{RequiredFields, Truth};
use tollgate_schema::value::Value;

const DDL: &str = "
    CREATE TABLE pays (card VARCHAR(9), device VARCHAR(9), at TIMESTAMP NOT NULL, cents BIGINT, items BIGINT,
        code VARCHAR(9), shop VARCHAR(9), email VARCHAR(9), note VARCHAR(9));
    CREATE TABLE cards (card VARCHAR(9) NOT NULL, spread FLOAT DEFAULT 0, opened TIMESTAMP, PRIMARY KEY (card));";

/// Returns the fault of an unknown condition, for an event whose `device`, `email` and `note` are optional.
/// It has no `shop` or `note`, and a blank `device` and `email`.
fn fault(condition: &str, card: &str) -> Option<String> {
    let history = [("pays", "pays", "at")];
    let policy = Policy::new(DDL, "pays", &["blocked"]).entity("holder", Some("cards"), &history);
    let policy = policy.entity("handset", None, &history);
    let mut compiler = policy.compiler();
    let id = compiler.condition(condition).unwrap_or_else(|error| panic!("{condition}: {error}"));
    let program = compiler.finish();

    let mut world = policy.world();
    world.entities[0].is_unknown = card.trim().is_empty();
    world.entities[1].is_unknown = true;
    for _ in 0..2 {
        let row =
            [("at", Value::Timestamp(NOW - HOUR)), ("cents", Value::BigInt(5)), ("code", "gone".into())];
        world.add(0, 0, NOW - HOUR, policy.row("pays", &row));
    }

    let texts = [("card", card), ("device", ""), ("code", "CHF"), ("email", " ")]
        .map(|(name, text)| (name, text.into()));
    let event =
        policy.event(&[&texts[..], &[("cents", Value::BigInt(900)), ("items", Value::BigInt(0))]].concat());
    let observations = program.observe(&event, NOW, &world);
    assert_eq!(program.holds(id, &event, NOW, &observations), Truth::Unknown, "{condition}");

    let names = ["card", "", "at", "cents", "items", "code", "shop", "", ""];
    let names = names.map(|name| (!name.is_empty()).then(|| name.to_string()));
    let required = RequiredFields { names: names.into(), keys: vec![0, 1], optional: Vec::new() };
    program.fault(id, &event, NOW, &observations, &required).map(|fault| fault.to_string())
}

#[test]
fn missing_required_field_is_a_fault() {
    for condition in [
        "shop == 'a'",
        "!(shop in lists.blocked)",
        "shop.upper() == 'A' || note == 'x'",
        "!(shop == 'a' && note == 'x')",
        "(shop == 'a' ? 1 : 2) > 1",
        "coalesce(note, shop) == 'a'",
        "holder.pays.exists(p, p.shop == shop)",
        "cents + holder.pays.filter(p, p.shop == shop).sum(p, p.cents) > 5",
        "holder.pays.exists(p, holder.pays.exists(q, q.at == p.at && q.shop == shop))",
    ] {
        assert_eq!(fault(condition, "c1").as_deref(), Some("shop is missing"), "{condition}");
    }

    for condition in ["holder.pays.size() > 5", "holder.spread > 1"] {
        assert_eq!(fault(condition, " ").as_deref(), Some("card is missing"), "{condition}");
    }
}

#[test]
fn failed_lookup_or_conversion_is_a_fault() {
    for (condition, part) in [
        ("cents * # > 500", "lookup('codes.csv', code, 'rate')"),
        ("holder.pays.exists(p, p.cents > #)", "lookup('codes.csv', code, 'rate')"),
        ("# > 5", "int(code)"),
        ("# > now", "timestamp(code)"),
        ("# in lists.blocked", "email_normal(code)"),
        ("#", "in_network(code, '10.0.0.0/8')"),
        ("# > 100", "cents / items"),
        ("# > 1", "math.log(items)"),
    ] {
        let condition = condition.replace('#', part);
        assert_eq!(fault(&condition, "c1"), Some(format!("{part} has no value")), "{condition}");
    }
}

#[test]
fn ordinary_unknown_values_are_not_faults() {
    for condition in [
        "cents > holder.pays.within('1m').avg(p, p.cents)",
        "cents / holder.pays.within('1m').size() > 5",
        "(cents - 5) / holder.pays.stddev(p, p.cents) > 3",
        "cents / holder.spread > 3",
        "math.log(holder.pays.within('1m').size()) > 1",
        "now - holder.opened < duration('1d')",
        "lookup('codes.csv', holder.pays.last().code, 'rate') > 1",
        "note == 'x'",
        "int(note) > 5",
        "handset.pays.size() > 5",
        "email_domain(email) in lists.blocked",
        "code.extract('[0-9]+') == '7'",
        "code.substring(0, 5) == 'CHFXX'",
        // These could not match even if the event had no fault.
        "shop == 'a' && note == 'x'",
        "int(code) > holder.pays.within('1m').avg(p, p.cents)",
        "coalesce(shop, note) == 'a'",
    ] {
        assert_eq!(fault(condition, "c1"), None, "{condition}");
    }
}
