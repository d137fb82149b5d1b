//! Properties of all overloads. The differential tests compare their values with PostgreSQL's.

use super::{
    overload::{Formal, names, overloads},
    *,
};
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};
use std::{collections::BTreeMap, mem::discriminant, panic::AssertUnwindSafe};

/// Inputs separated by `|`. Each type is tested with those that it accepts.
const SAMPLES: &str = "\
    |é|0|1|-1|3|64|-32768|2147483647|-2147483648|9223372036854775807|-9223372036854775808|0.5|\
    1e300|-1e-300|NaN|-Infinity|%_\\|(|%1$9s|hex|g|week|epoch|Europe/Vienna|YYYY-DDD J|FM9.9EEEE|0001-01-01|\
    9999-12-31 23:59:59.999999|24:00|1 day|-2147483648 months|2147483647 days|-2562047788 hours|{}|{a,0}|\
    {NULL,-2147483648}|{\"a\":[1]}|[1,null]|a0eebc999c0b4ef8bb6d6bb9bd380a11";

#[test]
fn no_two_overloads_have_the_same_parameters() {
    for name in names().filter(|name| ![IMPLICIT, ASSIGNMENT, EXPLICIT].contains(name)) {
        for count in 0..5 {
            let all = overloads(name).iter().filter(|overload| overload.arity.contains(&count));
            let all: Vec<_> = all.map(|overload| overload.formals(count)).collect();
            assert!((0..all.len()).all(|index| !all[..index].contains(&all[index])), "{name}: {all:?}");
        }
    }
}

#[test]
fn extreme_arguments_give_an_error_or_a_value_of_the_declared_type() {
    let mut random = SmallRng::seed_from_u64(1);
    let zone = datetime::find_zone("America/New_York").unwrap();
    let mut samples = BTreeMap::<SqlType, Vec<Datum>>::new();
    let mut failures = Vec::new();
    let mut sample = |to: SqlType, random: &mut SmallRng| {
        let parse = || SAMPLES.split('|').filter_map(|text| input(text, to, &UTC).ok()).collect();
        samples.entry(to).or_insert_with(parse).choose(random).unwrap().clone()
    };

    for overload in names().flat_map(overloads).flat_map(|overload| [overload; 40]) {
        let count = random.random_range(*overload.arity.start()..=overload.parameters.len());
        let element = *[SqlType::BigInt, SqlType::Text, SqlType::Interval].choose(&mut random).unwrap();
        let types: Vec<_> =
            overload.formals(count).iter().map(|formal| formal.actual(element, element)).collect();
        let Some(Resolved::Scalar(function)) = overload.bind(&types, element, &zone) else { continue };
        let arguments: Vec<_> = types.iter().map(|to| sample(*to, &mut random)).collect();
        let result = Formal::actual(overload.results[0].1, element, element);
        let expected = discriminant(&sample(result, &mut random));

        let is_valid = std::panic::catch_unwind(AssertUnwindSafe(|| {
            let mut watch = |_| Err(SqlError::value("too expensive"));
            let value =
                (function.code)(&arguments, &mut Budget::new(usize::MAX, &mut watch)).unwrap_or_default();
            drop(output(&value, result, &zone));
            value.is_null() || discriminant(&value) == expected
        }));
        if !is_valid.unwrap_or(false) {
            failures.push(format!("{function:?} with {arguments:?}"));
        }
    }

    assert!(failures.is_empty(), "{failures:#?}");
}
