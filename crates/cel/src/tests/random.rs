//! Randomized tests that compare the optimized evaluation paths with naive implementations.

use super::{
    semantics::policy,
    support::{HOUR, NOW, Policy, SECOND, World},
};
use crate::{ExpressionId, Truth};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use tollgate_schema::value::{Decimal, Value};

/// Returns a random atomic condition.
fn comparison(random: &mut SmallRng) -> String {
    let operator = ["==", "!=", "<", "<=", ">", ">="].choose(random).unwrap();
    let number = random.random_range(-3..4);
    match random.random_range(0..14) {
        0..3 => format!("cents {operator} {number}"),
        3 => format!("{number} {operator} cents"),
        4 => format!("amount {operator} {number}.5"),
        5 => format!("rate {operator} {number}"),
        6 => format!("cents {operator} {number}.5"),
        7 => format!("cents * 2 {operator} amount"),
        8 => format!("cents % 2 {operator} {number}"),
        9 => format!("country {} \"{}\"", operator, ["AT", "DE", "XX"].choose(random).unwrap()),
        10 => format!("country in [\"AT\", \"{}\"]", ["AT", "DE", "XX"].choose(random).unwrap()),
        11 => format!("given({})", ["cents", "country", "rate"].choose(random).unwrap()),
        12 => "merchant in lists.blocked".to_owned(),
        _ => format!("account.payments.within(\"1h\").size() {operator} {number}"),
    }
}

fn condition(random: &mut SmallRng, depth: u32) -> String {
    if depth == 0 {
        return comparison(random);
    }

    let mut part = || condition(random, depth - 1);
    let left = part();
    let right = part();
    match random.random_range(0..6) {
        0 | 1 => format!("({left}) && ({right})"),
        2 | 3 => format!("({left}) || ({right})"),
        4 => format!("!({left})"),
        _ => format!("({left}) && !({right}) || cents > 1"),
    }
}

fn event(policy: &Policy, random: &mut SmallRng) -> Vec<Value> {
    let number = random.random_range(-4..5);
    let mut or_null = |value: Value| if random.random_ratio(1, 6) { Value::Null } else { value };
    policy.event(&[
        ("cents", or_null(Value::Integer(number))),
        ("amount", or_null(Value::Decimal(Decimal::new(i64::from(number) * 5, 1)))),
        ("rate", or_null(Value::Float(f64::from(number) / 2.0))),
        ("country", or_null(Value::from(["AT", "DE", "", "ZZ"][number.unsigned_abs() as usize % 4]))),
        ("merchant", or_null(Value::from("shop"))),
    ])
}

#[test]
fn index_matches_individual_evaluation() {
    let policy = policy();
    let mut random = SmallRng::seed_from_u64(5);
    let mut seen = [0; 3];

    // The larger counts exercise delta-encoded segments.
    for count in [1, 3, 20, 70, 200, 2000] {
        let mut compiler = policy.compiler();
        let texts: Vec<String> = (0..count)
            .map(|_| {
                let depth = random.random_range(0..4);
                condition(&mut random, depth)
            })
            .collect();

        let ids: Vec<ExpressionId> = texts.iter().map(|text| compiler.condition(text).unwrap()).collect();
        let program = compiler.finish();
        for _ in 0..60 {
            let event = event(&policy, &mut random);
            let mut world = policy.world();
            world.lists[0] = vec![Value::from(*["shop", "other"].choose(&mut random).unwrap())];
            world.entities[0].is_unknown = random.random_ratio(1, 6);

            let observations = program.observe(&event, NOW, &world);
            let results = program.evaluate(&event, NOW, &observations);
            let mut hits = results.hits();
            for (text, id) in texts.iter().zip(&ids) {
                let expected = program.holds(*id, &event, NOW, &observations);
                assert_eq!(results.holds(*id), expected, "{text} of {event:?}");

                if expected == Truth::Yes {
                    assert_eq!(hits.next(), Some(*id));
                }

                seen[expected as usize] += 1;
            }

            assert_eq!(hits.next(), None);
        }
    }

    assert!(seen.iter().all(|count| *count > 5000), "{seen:?}");
}

/// A payment in the naive model.
#[derive(Clone, Debug)]
struct Payment {
    at: i64,
    cents: Option<i32>,
    country: Option<&'static str>,
}

/// An expression fragment and its naive implementation over a newest-first list.
type Model<T> = (&'static str, fn(Vec<Payment>, i64) -> T);

const WINDOWS: [Model<Vec<Payment>>; 12] = [
    (".within(\"1h\").older_than(\"1s\")", |list, now| {
        filtered(list, |row| (SECOND..HOUR).contains(&(now - row.at)))
    }),
    (".older_than(\"1m\").recent(3)", |list, now| {
        filtered(list, |row| row.at <= now - 60 * SECOND).into_iter().take(3).collect()
    }),
    (".older_than(\"12m\").this(\"hour\")", |list, now| {
        filtered(list, |row| now.div_euclid(HOUR) * HOUR <= row.at && row.at <= now - 720 * SECOND)
    }),
    ("", |list, now| filtered(list, |row| row.at <= now)),
    (".within(\"1h\")", |list, now| filtered(list, |row| now - HOUR < row.at && row.at <= now)),
    (".within(\"1s\")", |list, now| filtered(list, |row| now - SECOND < row.at && row.at <= now)),
    (".around(\"1s\")", |list, now| filtered(list, |row| (now - row.at).abs() < SECOND)),
    (".around(\"1h\")", |list, now| filtered(list, |row| (now - row.at).abs() < HOUR)),
    (".this(\"hour\")", |list, now| {
        filtered(list, |row| now.div_euclid(HOUR) * HOUR <= row.at && row.at <= now)
    }),
    (".recent(3)", |list, now| filtered(list, |row| row.at <= now).into_iter().take(3).collect()),
    (".session(\"10s\")", |list, now| {
        let mut last = now;
        let follows = |row: &Payment| {
            let is_near = last - row.at < 10 * SECOND;
            last = row.at;
            is_near
        };
        filtered(list, |row| row.at <= now).into_iter().take_while(follows).collect()
    }),
    (".since(now - duration(\"1m\"))", |list, now| {
        filtered(list, |row| now - 60 * SECOND < row.at && row.at <= now)
    }),
];

const FILTERS: [Model<Vec<Payment>>; 8] = [
    ("", |list, _| list),
    (".filter(p, p.cents > 2)", |list, _| filtered(list, |row| row.cents > Some(2))),
    (".filter(p, !(p.cents > 2))", |list, _| filtered(list, |row| row.cents.is_some_and(|cents| cents <= 2))),
    (".filter(p, p.country == \"AT\" || p.cents != 1)", |list, _| {
        filtered(list, |row| row.country == Some("AT") || row.cents.is_some_and(|cents| cents != 1))
    }),
    (".filter(p, !given(p.country)).filter(p, given(p.cents))", |list, _| {
        filtered(list, |row| row.country.is_none_or(str::is_empty) && row.cents.is_some())
    }),
    (".filter(p, p.cents % 2 == 1)", |list, _| {
        filtered(list, |row| row.cents.is_some_and(|cents| cents % 2 == 1))
    }),
    (".filter(p, p.cents >= cents)", |list, _| filtered(list, |row| row.cents >= Some(3))),
    (".filter(p, p.country.startsWith(\"A\"))", |list, _| {
        filtered(list, |row| row.country.is_some_and(|country| country.starts_with('A')))
    }),
];

/// The reducers. `None` stands for an unknown result.
const REDUCERS: [Model<Option<i64>>; 16] = [
    (".size()", |list, _| Some(list.len() as i64)),
    (".map(p, p.cents).size()", |list, _| Some(cents(&list).len() as i64)),
    (".map(p, p.cents).sum()", |list, _| Some(cents(&list).iter().sum())),
    (".map(p, p.cents + 1).sum()", |list, _| Some(cents(&list).iter().map(|cents| cents + 1).sum())),
    (".map(p, p.cents).max()", |list, _| cents(&list).into_iter().max()),
    (".map(p, p.cents).min()", |list, _| cents(&list).into_iter().min()),
    (".map(p, p.cents).last()", |list, _| cents(&list).first().copied()),
    (".map(p, p.cents).first()", |list, _| cents(&list).last().copied()),
    (".last().cents", |list, _| list.first()?.cents.map(i64::from)),
    (".first().cents", |list, _| list.last()?.cents.map(i64::from)),
    (".map(p, p.cents).distinct().size()", |list, _| Some(distinct(cents(&list)).len() as i64)),
    (".map(p, p.cents).distinct().sum()", |list, _| Some(distinct(cents(&list)).iter().sum())),
    (".map(p, p.country).distinct().size()", |list, _| {
        Some(distinct(list.iter().filter_map(|row| row.country).collect()).len() as i64)
    }),
    (".exists(p, p.cents == 5) ? 1 : 0", |list, _| Some(list.iter().any(|row| row.cents == Some(5)).into())),
    (".all(p, p.cents < 5) ? 1 : 0", |list, _| {
        Some(list.iter().all(|row| row.cents.is_some_and(|cents| cents < 5)).into())
    }),
    (".exists_one(p, p.cents == 5) ? 1 : 0", |list, _| {
        Some((list.iter().filter(|row| row.cents == Some(5)).count() == 1).into())
    }),
];

fn filtered(list: Vec<Payment>, predicate: impl Fn(&Payment) -> bool) -> Vec<Payment> {
    list.into_iter().filter(predicate).collect()
}

fn cents(list: &[Payment]) -> Vec<i64> {
    list.iter().filter_map(|payment| payment.cents.map(i64::from)).collect()
}

fn distinct<T: Ord>(mut values: Vec<T>) -> Vec<T> {
    values.sort();
    values.dedup();
    values
}

#[test]
fn aggregates_match_naive_model() {
    let policy = policy();
    let mut compiler = policy.compiler();
    let mut expressions = Vec::new();
    for window in WINDOWS {
        for filter in FILTERS {
            for reducer in REDUCERS {
                let text = format!("account.payments{}{}{}", window.0, filter.0, reducer.0);
                let id = compiler.value(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
                expressions.push((text, id, window.1, filter.1, reducer.1));
            }
        }
    }

    let program = compiler.finish();
    let event = policy.event(&[("cents", Value::Integer(3))]);
    let mut random = SmallRng::seed_from_u64(6);
    for (count, steps) in [(0, 1), (1, 1), (20, 5), (64, 40), (65, 40), (200, 20), (300, 1)] {
        for _ in 0..4 {
            let mut payments = Vec::new();
            let mut world: World = policy.world();
            let mut at = NOW - 3000 * SECOND;
            for _ in 0..count {
                at += random.random_range(0..=steps) * SECOND;
                // Include out-of-order events and equal timestamps.
                let at = at - *[0, 0, 1, SECOND, 60 * SECOND].choose(&mut random).unwrap();
                let payment = Payment {
                    at,
                    cents: random.random_ratio(5, 6).then(|| random.random_range(-2..8)),
                    country: *[None, Some(""), Some("AT"), Some("DE")].choose(&mut random).unwrap(),
                };

                let row = policy.row(
                    "payments",
                    &[
                        ("at", Value::Timestamp(at)),
                        ("cents", Value::from(payment.cents)),
                        ("country", Value::from(payment.country)),
                    ],
                );

                world.add(0, 0, at, row);
                let index = payments.partition_point(|other: &Payment| other.at > at);
                payments.insert(index, payment);
            }

            let now = at - random.random_range(0..3) * SECOND;
            let seen = program.observe(&event, now, &world);
            for (text, id, window, filter, reducer) in &expressions {
                let expected = reducer(filter(window(payments.clone(), now), now), now);
                let found = program.value(*id, &event, now, &seen).ok();
                let found = found.map(|value| value.as_integer().unwrap());
                assert_eq!(found, expected, "{text} at {now} of {payments:?}");
            }
        }
    }
}

#[test]
fn precondition_allows_for_single_row_overflow() {
    let policy = policy();
    let at = NOW - SECOND;
    let mut world = policy.world();
    world.add(
        0,
        0,
        at,
        policy.row("payments", &[("at", Value::Timestamp(at)), ("cents", Value::Integer(9))]),
    );

    for (filter, may_match) in [("p.cents > 0", false), ("p.cents * 4000000000000000000 > 0", true)] {
        let mut compiler = policy.compiler();
        compiler
            .condition(&format!("account.payments.within('1h').filter(p, {filter}).size() >= 5"))
            .unwrap();
        assert_eq!(compiler.finish().may_match(NOW, &world), may_match, "{filter}");
    }
}

#[test]
fn precondition_has_no_false_negatives() {
    let policy = policy();
    let event = policy.event(&[("cents", Value::Integer(3))]);
    let mut random = SmallRng::seed_from_u64(7);
    let mut skipped = 0;
    let mut hit = 0;

    for _ in 0..600 {
        let mut count = || {
            let window = WINDOWS.choose(&mut random).unwrap().0;
            let filter = FILTERS[..3].choose(&mut random).unwrap().0;
            let reducer = REDUCERS[..3].choose(&mut random).unwrap().0;
            let operator = [">=", ">=", ">", ">", "==", "!=", "<"].choose(&mut random).unwrap();

            match random.random_range(0..7) {
                5 => format!("account.payments{window}.exists(p, p.cents > 2)"),
                6 => format!("account.payments{window}.all(p, p.cents > 2)"),
                rows => format!("account.payments{window}{filter}{reducer} {operator} {rows}"),
            }
        };

        let texts = [count(), format!("{} && ({} || !({}))", count(), count(), count())];
        let mut compiler = policy.compiler();
        for text in &texts {
            compiler.condition(text).unwrap();
        }

        let program = compiler.finish();
        let mut world = policy.world();
        for _ in 0..10 {
            let hits = program.evaluate(&event, NOW, &program.observe(&event, NOW, &world)).hits().count();
            let may_match = program.may_match(NOW, &world);
            assert!(may_match || hits == 0, "{texts:?} of {world:?}");
            skipped += usize::from(!may_match);
            hit += hits;

            let edge = [-HOUR, -SECOND, 0, SECOND, HOUR].choose(&mut random).unwrap();
            let at = NOW + edge + random.random_range(-1..=1);
            let cents = random.random_range(0..6);
            let row = [("at", Value::Timestamp(at)), ("cents", Value::Integer(cents))];
            world.add(0, 0, at, policy.row("payments", &row));
        }
    }

    assert!(skipped > 200 && hit > 200, "{skipped} skipped, {hit} matches");
}

#[test]
fn explained_values_match_standalone_evaluation() {
    let policy = policy();
    let event = policy.event(&[("cents", Value::Integer(3))]);
    let mut compiler = policy.compiler();
    let conditions = REDUCERS.iter().map(|reducer| format!("(account.payments{}) == cents", reducer.0));
    let conditions = Vec::from_iter(conditions.map(|text| compiler.condition(&text).unwrap()));
    let program = compiler.finish();
    let mut world = policy.world();

    for cents in [5, 1, 5, 7] {
        let seen = program.observe(&event, NOW, &world);
        for part in conditions.iter().flat_map(|id| program.explain(*id, &event, NOW, &seen)) {
            assert!(part.inputs.len() >= 2, "{part:?}");
            for (piece, shown) in part.inputs {
                let mut compiler = policy.compiler();
                let id = compiler.template(&format!("{{{piece}}}")).unwrap();
                let alone = compiler.finish();
                assert_eq!(
                    shown,
                    alone.text(id, &event, NOW, &alone.observe(&event, NOW, &world)),
                    "{piece}"
                );
            }
        }

        let row = [("at", Value::Timestamp(NOW - SECOND)), ("cents", Value::Integer(cents))];
        world.add(0, 0, NOW - SECOND, policy.row("payments", &row));
    }
}
