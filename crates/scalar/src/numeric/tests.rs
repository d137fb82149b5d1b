//! Checks `Numeric` against `BigDecimal` and against results recorded from PostgreSQL 15.

use super::*;
use crate::{Column, Datum, SqlType, budget::Budget};
use bigdecimal::{BigDecimal, RoundingMode};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

fn number(text: &str) -> Numeric {
    text.parse().unwrap()
}

#[test]
fn arithmetic_matches_bigdecimal_across_the_inline_limit() {
    let mut random = SmallRng::seed_from_u64(1);
    let mut operand = || {
        let digits = [i128::MIN, i128::MAX, random.random(), random.random()][random.random_range(0..4)];
        let shift = random.random_range(-40..128_i32).max(0);
        number(&format!("{}e{}", digits >> shift, random.random_range(-42..3)))
    };

    let model = |number: &Numeric| number.to_string().parse::<BigDecimal>().unwrap();
    let hash = |number: &Numeric| BuildHasherDefault::<DefaultHasher>::default().hash_one(number);
    for places in (-5..45).cycle().take(2_000) {
        let a = operand();
        let b = operand();
        let x = model(&a);
        let y = model(&b);

        assert_eq!(a.cmp(&b), x.cmp(&y));
        assert_eq!(model(&a.plus(&b).unwrap()), &x + &y);
        assert_eq!(model(&a.times(&b).unwrap()), &x * &y);
        assert_eq!(hash(&a.plus(&b).unwrap().minus(&b).unwrap()), hash(&a));

        for (ours, theirs) in [
            (Rounding::Nearest, RoundingMode::HalfUp),
            (Rounding::Even, RoundingMode::HalfEven),
            (Rounding::Down, RoundingMode::Floor),
            (Rounding::Up, RoundingMode::Ceiling),
        ] {
            assert_eq!(model(&a.round(places, ours).unwrap()), x.with_scale_round(places, theirs));
        }

        if b.signum() != 0 {
            assert_eq!(a.times(&b).unwrap().divided_by(&b).unwrap(), a);
            assert_eq!(model(&a.remainder(&b).unwrap()), &x % &y);
        }
    }
}

#[test]
fn inexact_results_have_the_scale_of_postgresql() {
    let mut watch = |_| Ok(());
    let mut budget = Budget::new(usize::MAX, &mut watch);
    for (result, expected) in [
        (number("1").divided_by(&number("3")), "0.33333333333333333333"),
        (number("10").divided_by(&number("-4")), "-2.5000000000000000"),
        (number("2").sqrt(&mut budget), "1.414213562373095"),
        (number("1").exp(&mut budget), "2.7182818284590452"),
        (number("2").ln(&mut budget), "0.6931471805599453"),
        (number("64").log(&number("2"), &mut budget), "6.0000000000000000"),
        (number("-2").power(&number("-3"), &mut budget), "-0.1250000000000000"),
        (number("2").power(&number("0.5"), &mut budget), "1.4142135623730950"),
    ] {
        assert_eq!(result.unwrap().to_string(), expected);
    }
}

#[test]
fn size_and_work_are_bounded() {
    assert_eq!(size_of::<Datum>(), 32);
    for text in ["1e1000", "1e-1001", "1e2000000000", &"9".repeat(100_000)] {
        assert_eq!(text.parse::<Numeric>(), Err(overflow()));
    }

    let canceled = SqlError::value("canceled");
    let mut watch = |_| Err(canceled.clone());
    let mut budget = Budget::new(usize::MAX, &mut watch);
    assert_eq!(number("9").power(&number("1e900"), &mut budget), Err(overflow()));
    assert_eq!(number("3e-1000").ln(&mut budget), Err(canceled.clone()));
}

#[test]
fn voltdb_results_reject_values_that_they_cannot_hold() {
    for (sql_type, valid, invalid) in [
        (SqlType::SmallInt, Datum::Integer(-32_767), Datum::Integer(-32_768)),
        (SqlType::Float, Datum::Float(-1e308), Datum::Float(f64::NEG_INFINITY)),
        (SqlType::Decimal, number("9e25").into(), number("1e26").into()),
    ] {
        let column = Column::new("n", sql_type);
        assert!(column.check(&valid).is_ok() && column.check(&invalid).is_err(), "{sql_type}");
    }
}
