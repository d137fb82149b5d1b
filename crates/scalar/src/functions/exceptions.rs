//! The functions of PostgreSQL's library that behave differently under VoltDB conventions. No other name is
//! defined twice. The SQL reference has the same list.

use super::{
    Entry, MeteredEntry, Pattern,
    json::document,
    number::{float, round},
    text::{check_length, count, length, repeat, text},
    time::{truncate_to_unit, units_to_timestamp},
};
use crate::{
    Datum, SqlType, cast::arithmetic, error::Result, numeric::Rounding,
    postgres::text::pattern::matching_substring,
};
use tollgate_schema::{expression::scalar::substring, value::ArithmeticOp};

/// The overloads that take precedence over the library's.
pub(super) const ENTRIES: &[Entry] = &[
    // These accept a number of places for every type, and round a FLOAT's halves away from zero.
    ("round", "number, bigint? -> same", |args| {
        round(&args[0], args.get(1).map_or(0, Datum::integer), Rounding::Nearest)
    }),
    ("trunc", "number, bigint? -> same", |args| {
        round(&args[0], args.get(1).map_or(0, Datum::integer), Rounding::ToZero)
    }),
    // MOD is the `%` operator, which also accepts a FLOAT.
    ("mod", "bigint, bigint -> bigint", remainder),
    ("mod", "decimal, decimal -> decimal", remainder),
    ("mod", "float, float -> float", remainder),
    // The default base is e.
    ("log", "float -> float", |args| float(args[0].float().ln())),
    ("log", "float, float -> float", |args| float(args[1].float().log(args[0].float()))),
    // Underflow gives zero.
    ("exp", "float -> float", |args| float(args[0].float().exp())),
    ("power pow", "float, float -> float", |args| float(args[0].float().powf(args[1].float()))),
    // A NULL argument makes the result NULL.
    ("concat", "printable... -> text", concat),
    // A negative length selects nothing.
    ("substring substr", "text, bigint, bigint? -> text", |args| {
        text(substring(args[0].as_str(), args[1].integer(), args.get(2).map(Datum::integer)))
    }),
    // A negative count is an error.
    ("left", "text, bigint -> text", |args| text(substring(args[0].as_str(), 1, Some(count(&args[1])?)))),
    ("right", "text, bigint -> text", |args| {
        text(substring(args[0].as_str(), length(args[0].as_str()) - count(&args[1])? + 1, None))
    }),
    ("repeat", "text, bigint -> text", |args| repeat(args[0].as_str(), count(&args[1])?)),
    // These take VoltDB's time units, as they do in a materialized view.
    ("date_trunc", "unit, timestamp -> timestamp", truncate_to_unit),
    ("to_timestamp", "unit, bigint -> timestamp", units_to_timestamp),
];

pub(super) const METERED: &[MeteredEntry] = &[
    // The library's overload is repeated so that a quoted pattern is not read as a position.
    ("substring", "text, text -> text", matching_substring),
    // The argument is a JSON string.
    ("array_length", "text -> bigint", |args, budget| {
        Ok(document(&args[0], budget)?.as_array().map(|array| array.len() as i64).into())
    }),
];

/// The library functions whose result has another type.
const RESULT_TYPES: &[(&str, Pattern)] = &[
    ("ceil ceiling floor", Pattern::Same),
    ("ln log10 sqrt", Pattern::Type(SqlType::Float)),
    ("sign", Pattern::Type(SqlType::Integer)),
    (
        "ascii char_length character_length length octet_length position strpos",
        Pattern::Type(SqlType::BigInt),
    ),
];

/// Returns the result type of a library function, if it is not PostgreSQL's.
pub(super) fn result_type(name: &str) -> Option<Pattern> {
    let (_, result) = RESULT_TYPES.iter().find(|(names, _)| names.split(' ').any(|known| known == name))?;
    Some(*result)
}

fn remainder(arguments: &[Datum]) -> Result<Datum> {
    arithmetic(ArithmeticOp::Remainder, &arguments[0], &arguments[1])
}

fn concat(parts: &[Datum]) -> Result<Datum> {
    check_length(parts.iter().map(|part| part.as_str().len()).sum())?;
    Ok(String::from_iter(parts.iter().map(Datum::as_str)).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{functions, postgres};
    use std::collections::BTreeSet;

    fn overridden_names() -> impl Iterator<Item = &'static str> {
        let lists = ENTRIES.iter().map(|entry| entry.0).chain(METERED.iter().map(|entry| entry.0));
        lists.flat_map(str::split_whitespace)
    }

    #[test]
    fn only_exceptions_are_defined_twice() {
        let library = BTreeSet::from_iter(postgres::function_names());
        let mut duplicates =
            Vec::from_iter(functions::function_names().filter(|name| library.contains(name)));
        let mut exceptions = Vec::from_iter(overridden_names());

        duplicates.sort_unstable();
        exceptions.sort_unstable();
        assert_eq!(duplicates, exceptions);
    }

    #[test]
    fn sql_reference_lists_exactly_the_exceptions() {
        let reference = include_str!("../../../../docs/reference/sql.md");
        let section = reference.lines().skip_while(|line| *line != "### Exceptions under VoltDB conventions");
        let rows = section.skip(1).take_while(|line| !line.starts_with('#'));
        let cells = rows.filter_map(|row| row.split('|').nth(1));
        let documented = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_string);

        let retyped = RESULT_TYPES.iter().flat_map(|(names, _)| names.split(' '));
        let exceptions = overridden_names().chain(retyped).map(str::to_uppercase);
        assert_eq!(BTreeSet::from_iter(documented), BTreeSet::from_iter(exceptions));
    }
}
