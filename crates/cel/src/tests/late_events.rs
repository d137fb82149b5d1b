//! Tests the windows of events that arrive after events with later timestamps.

use super::support::{HOUR, NOW, Policy, SECOND};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tollgate_schema::value::Value;

const MINUTE: i64 = 60 * SECOND;

/// Evaluates `text` at `NOW`, given the offset from `NOW` and the amount of each recorded payment.
fn evaluate(text: &str, payments: &[(i64, i64)], covers_later: bool) -> Option<i64> {
    let ddl = "CREATE TABLE pays (at TIMESTAMP NOT NULL, cents BIGINT, due TIMESTAMP);";
    let policy = Policy::new(ddl, "pays", &[]).entity("card", None, &[("pays", "pays", "at")]);
    let mut world = policy.world();
    for &(offset_us, cents) in payments {
        let at = Value::Timestamp(NOW + offset_us);
        let row = policy.row("pays", &[("at", at.clone()), ("due", at), ("cents", Value::BigInt(cents))]);
        world.add(0, 0, NOW + offset_us, row);
    }

    let mut compiler = policy.compiler();
    if covers_later {
        compiler.cover_later_events(0);
    }
    let id = compiler.value(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    let program = compiler.finish();

    let event = policy.event(&[("at", Value::Timestamp(NOW))]);
    program.value(id, &event, NOW, &program.observe(&event, NOW, &world)).ok()?.as_integer()
}

#[test]
fn windows_cover_the_later_rows_that_could_share_them() {
    // `NOW` is 10:00. Each amount is a digit of the sums below.
    let offsets = [-11 * HOUR, -HOUR, -5 * MINUTE, MINUTE, HOUR - 1, HOUR, 14 * HOUR];
    let payments = Vec::from_iter(offsets.into_iter().zip((0..).map(|digit| 10_i64.pow(digit))));

    for (window, late, on_time) in [
        ("", 1111111, 111),
        (".within('1h')", 11100, 100),
        (".around('1h')", 11100, 11100),
        (".this('hour')", 11000, 0),
        (".this('day')", 111110, 110),
        (".this('day', 'Asia/Tokyo')", 111111, 111),
        (".this('day').within('2m')", 1000, 0),
        (".since(now - duration('1h'))", 1111100, 100),
        (".older_than('1h')", 11, 11),
        (".within('2h').older_than('1m')", 110, 110),
        (".recent(1)", 1000, 100),
        (".recent(3)", 11100, 111),
        (".session('10m')", 1100, 100),
        (".session('1h')", 111110, 110),
        (".filter(p, now - p.at < duration('10m'))", 1100, 100),
        (".filter(p, at - p.at < duration('10m'))", 1100, 100),
        // Only the time column has an age.
        (".filter(p, now - p.due < duration('10m'))", 1111100, 100),
    ] {
        let text = format!("card.pays{window}.sum(p, p.cents)");
        assert_eq!(evaluate(&text, &payments, true), Some(late), "{text}");
        assert_eq!(evaluate(&text, &payments, false), Some(on_time), "{text}");
    }
}

#[test]
fn time_since_the_last_event_is_the_distance_to_the_nearest() {
    for last in ["card.pays.last().at", "card.pays.max(p, p.at)", "coalesce(card.pays.last(p, p.at), now)"] {
        let text = format!("(now - {last}).getMinutes()");
        assert_eq!(evaluate(&text, &[(-HOUR, 1), (2 * MINUTE, 1), (3 * HOUR, 1)], true), Some(2), "{text}");
        assert_eq!(evaluate(&text, &[(-HOUR, 1), (3 * HOUR, 1)], true), Some(60), "{text}");
        assert_eq!(evaluate(&text, &[(3 * HOUR, 1)], true), Some(180), "{text}");
    }
}

#[test]
fn positions_match_a_model_that_sorts_rows_by_distance() {
    for seed in 0..150 {
        let mut random = SmallRng::seed_from_u64(seed);
        let scale_us = [1, SECOND, MINUTE][seed as usize % 3];

        // Distinct distances leave no doubt about the order.
        let mut distance_us = 0;
        let nearest_first = Vec::from_iter((0..random.random_range(0..12)).map(|_| {
            distance_us += random.random_range(1..6) * scale_us;
            (if random.random_bool(0.5) { distance_us } else { -distance_us }, random.random_range(1..100))
        }));

        let amounts = || nearest_first.iter().map(|(_, cents)| *cents);
        let is_large = |cents: &i64| *cents > 50;
        let session = |sign: i64| {
            let mut reached_us = 0;
            let side = nearest_first.iter().filter(|(offset_us, _)| offset_us.signum() == sign);
            let linked = side.take_while(|(offset_us, _)| {
                offset_us.abs() - std::mem::replace(&mut reached_us, offset_us.abs()) < 6 * scale_us
            });
            linked.map(|(_, cents)| cents).sum::<i64>()
        };
        let oldest_of_three = nearest_first.iter().take(3).min().map(|(_, cents)| *cents);

        for (chain, expected) in [
            (".last().cents", amounts().next()),
            (".filter(p, p.cents > 50).last().cents", amounts().find(is_large)),
            (".recent(3).sum(p, p.cents)", Some(amounts().take(3).sum())),
            (".recent(3).first().cents", oldest_of_three),
            (
                ".recent(3).filter(p, p.cents > 50).sum(p, p.cents)",
                Some(amounts().take(3).filter(is_large).sum()),
            ),
            (
                ".filter(p, p.cents > 50).recent(2).sum(p, p.cents)",
                Some(amounts().filter(is_large).take(2).sum()),
            ),
            (&format!(".session('{}us').sum(p, p.cents)", 6 * scale_us), Some(session(-1) + session(1))),
        ] {
            let found = evaluate(&format!("card.pays{chain}"), &nearest_first, true);
            assert_eq!(found, expected, "{chain} of {nearest_first:?}");
        }
    }
}
