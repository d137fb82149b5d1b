//! String functions and operators. Positions are one-based and count characters.

mod bytea;
mod character;
mod format;
mod like;
pub(crate) mod pattern;
mod regex;

pub(crate) use bytea::bytea_input;
pub use bytea::bytea_output;
pub use format::{KEYWORDS, quote_ident, quote_literal};

use super::{BoundEntry, Call, Entry, MeteredEntry, SetEntry, Table, array, output};
use crate::{
    Datum, SqlError, SqlType,
    budget::Budget,
    error::Result,
    functions::text::{check_length, length, repeat, text},
};
use character::{is_alphanumeric, lower, upper};
use std::collections::BTreeMap;
use tollgate_schema::expression::scalar::substring;

pub(super) const TABLES: &[Table] = &[
    Table::Plain(PLAIN),
    Table::Metered(METERED),
    Table::Bound(BOUND),
    Table::Sets(SETS),
    Table::Plain(bytea::PLAIN),
    Table::Plain(format::PLAIN),
    Table::Bound(format::BOUND),
    Table::Metered(pattern::METERED),
    Table::Sets(pattern::SETS),
];

const PLAIN: &[Entry] = &[
    ("|| textcat", "text, text -> text", |args| text(&[args[0].as_str(), args[1].as_str()].concat())),
    ("length char_length character_length", "text -> int4", |args| Ok(length(args[0].as_str()).into())),
    ("octet_length", "text|bytea -> int4", |args| Ok((args[0].as_bytes().len() as i64).into())),
    ("bit_length", "text|bytea -> int4", |args| Ok((8 * args[0].as_bytes().len() as i64).into())),
    ("lower", "text -> text", |args| text(&character::lowercase(args[0].as_str()))),
    ("upper", "text -> text", |args| text(&character::uppercase(args[0].as_str()))),
    ("initcap", "text -> text", |args| {
        let mut is_in_word = false;
        let mut result = String::with_capacity(args[0].as_str().len());
        for character in args[0].as_str().chars() {
            result.push(if is_in_word { lower(character) } else { upper(character) });
            is_in_word = is_alphanumeric(character);
        }
        text(&result)
    }),
    ("substring substr", "text, int4, int4? -> text", |args| {
        let count = args.get(2).map(|count| substring_length(count.integer())).transpose()?;
        text(substring(args[0].as_str(), args[1].integer(), count))
    }),
    ("left", "text, int4 -> text", |args| {
        let whole = args[0].as_str();
        let count = args[1].integer();
        text(substring(whole, 1, Some(if count < 0 { length(whole) + count } else { count })))
    }),
    ("right", "text, int4 -> text", |args| {
        let whole = args[0].as_str();
        let count = args[1].integer();
        // The smallest integer wraps around when PostgreSQL negates it.
        let skipped = if count < 0 { (count as i32).wrapping_neg().into() } else { length(whole) - count };
        text(substring(whole, skipped + 1, None))
    }),
    ("overlay", "text, text, int4, int4? -> text", |args| {
        let whole = args[0].as_str();
        let new = args[1].as_str();
        let (before, after) = overlay_bounds(args, length(new))?;
        text(&[substring(whole, 1, Some(before)), new, substring(whole, after, None)].concat())
    }),
    ("strpos position", "text, text -> int4", |args| Ok(position(args[0].as_str(), args[1].as_str()))),
    ("starts_with ^@", "text, text -> bool", |args| {
        Ok(args[0].as_str().starts_with(args[1].as_str()).into())
    }),
    ("replace", "text, text, text -> text", |args| {
        replace(args[0].as_str(), args[1].as_str(), args[2].as_str())
    }),
    ("repeat", "text, int4 -> text", |args| repeat(args[0].as_str(), args[1].integer().max(0))),
    ("reverse", "text -> text", |args| text(&String::from_iter(args[0].as_str().chars().rev()))),
    ("btrim", "text, text? -> text", |args| text(args[0].as_str().trim_matches(trim_set(args)))),
    ("ltrim", "text, text? -> text", |args| text(args[0].as_str().trim_start_matches(trim_set(args)))),
    ("rtrim", "text, text? -> text", |args| text(args[0].as_str().trim_end_matches(trim_set(args)))),
    ("lpad", "text, int4, text? -> text", |args| {
        let (truncated, fill) = pad(args, args[1].integer().max(0))?;
        text(&(fill + truncated))
    }),
    ("rpad", "text, int4, text? -> text", |args| {
        let (truncated, fill) = pad(args, args[1].integer().max(0))?;
        text(&[truncated, &fill].concat())
    }),
    ("split_part", "text, text, int4 -> text", |args| {
        let parts = || split(args[0].as_str(), args[1].as_str());
        let index = match args[2].integer() {
            0 => return Err(SqlError::coded("22023", "field position must not be zero")),
            position @ 1.. => position - 1,
            position => parts().count() as i64 + position,
        };
        text(usize::try_from(index).ok().and_then(|index| parts().nth(index)).unwrap_or(""))
    }),
    ("ascii", "text -> int4", |args| {
        Ok(args[0].as_str().chars().next().map_or(0, |first| first as i64).into())
    }),
    ("chr", "int4 -> text", |args| match (args[0].integer(), char::from_u32(args[0].integer() as u32)) {
        (1.., Some(character)) => text(&character.to_string()),
        (code, _) => {
            let message = format!("invalid character code {code}; expected a nonzero Unicode code point");
            Err(SqlError::coded(if code < 0 { "22023" } else { "54000" }, message))
        }
    }),
];

const METERED: &[MeteredEntry] = &[
    ("string_to_array", "text, text, text? => text[]", string_to_array),
    ("translate", "text, text, text -> text", |args, budget| {
        let mut replacements = BTreeMap::new();
        let mut to = args[2].as_str().chars();
        for from in args[1].as_str().chars() {
            budget.spend(8)?;
            replacements.entry(from).or_insert(to.next());
        }

        budget.spend(2 * args[0].as_str().len())?;
        let translate = |from| replacements.get(&from).copied().unwrap_or(Some(from));
        text(&String::from_iter(args[0].as_str().chars().filter_map(translate)))
    }),
];

const BOUND: &[BoundEntry] = &[
    ("||", "text, anynonarray -> text", concatenate),
    ("||", "anynonarray, text -> text", concatenate),
    ("concat", "any... => text", |args, call| join_arguments(args, 0, "", call)),
    ("concat_ws", "text, any... => text", |args, call| {
        if args[0].is_null() { Ok(Datum::Null) } else { join_arguments(args, 1, args[0].as_str(), call) }
    }),
];

const SETS: &[SetEntry] = &[("string_to_table", "text, text, text? => text", |args, call| {
    array::rows(string_to_array(args, call.budget)?, call.budget)
})];

/// Returns the one-based position of `part`, or 0 if it does not occur.
fn position(text: &str, part: &str) -> Datum {
    text.find(part).map_or(0, |byte| length(&text[..byte]) + 1).into()
}

fn replace(whole: &str, old: &str, new: &str) -> Result<Datum> {
    if old.is_empty() {
        return text(whole);
    }
    check_length(whole.matches(old).count() * new.len())?;
    text(&whole.replace(old, new))
}

/// Returns a predicate for the characters to trim. These are given by the second argument and default to a
/// space.
fn trim_set(arguments: &[Datum]) -> impl Fn(char) -> bool {
    let mut characters: Vec<char> = arguments.get(1).map_or(" ", Datum::as_str).chars().collect();
    characters.sort_unstable();
    move |character| characters.binary_search(&character).is_ok()
}

/// Returns the string truncated to the target length, and the padding needed to reach that length.
fn pad(arguments: &[Datum], wanted: i64) -> Result<(&str, String)> {
    check_length(wanted as usize)?;
    let truncated = substring(arguments[0].as_str(), 1, Some(wanted));
    let fill = arguments.get(2).map_or(" ", Datum::as_str).chars().cycle();
    Ok((truncated, fill.take((wanted - length(truncated)) as usize).collect()))
}

fn substring_length(count: i64) -> Result<i64> {
    if count < 0 {
        return Err(SqlError::coded("22011", format!("length must not be negative, found {count}")));
    }
    Ok(count)
}

/// Returns the length of the prefix that OVERLAY retains, and the position of the suffix.
fn overlay_bounds(arguments: &[Datum], new_length: i64) -> Result<(i64, i64)> {
    let from = arguments[2].integer();
    let count = arguments.get(3).map_or(new_length, Datum::integer);
    if from < 1 {
        return Err(SqlError::coded("22011", "OVERLAY position must be greater than zero"));
    }

    Ok((from - 1, super::checked_integer(from.checked_add(count), SqlType::Integer)?.integer()))
}

/// Splits a string. An empty delimiter matches nowhere.
fn split<'t>(whole: &'t str, delimiter: &str) -> impl Iterator<Item = &'t str> {
    whole.splitn(if delimiter.is_empty() { 1 } else { usize::MAX }, delimiter)
}

fn string_to_array(arguments: &[Datum], budget: &mut Budget<'_>) -> Result<Datum> {
    let element = |part| {
        let part = Datum::text(part);
        Ok(if Some(&part) == arguments.get(2) { Datum::Null } else { part })
    };

    match (arguments[0].as_str(), &arguments[1]) {
        _ if arguments[0].is_null() => Ok(Datum::Null),
        (whole @ "", _) | (whole, Datum::Null) => {
            array::collect(whole.matches(|_| true).map(element), budget)
        }
        (whole, delimiter) => array::collect(split(whole, delimiter.as_str()).map(element), budget),
    }
}

/// Casts an argument to text, which differs from its output format only for booleans.
fn cast_to_text(arguments: &[Datum], index: usize, call: &Call<'_, '_>) -> String {
    match &arguments[index] {
        Datum::Boolean(flag) => flag.to_string(),
        other => output(other, call.types[index], call.zone).into_owned(),
    }
}

fn concatenate(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    text(&(cast_to_text(arguments, 0, call) + &cast_to_text(arguments, 1, call)))
}

/// Joins the arguments that are not NULL, starting at index `first`.
fn join_arguments(arguments: &[Datum], first: usize, separator: &str, call: &Call<'_, '_>) -> Result<Datum> {
    let values = arguments.iter().zip(call.types).skip(first).filter(|(value, _)| !value.is_null());
    join(values.map(|(value, from)| Ok(output(value, *from, call.zone))), ["", separator, ""])
        .map(Datum::from)
}

/// Joins and encloses `parts`. Fails as soon as the result is too long.
pub(super) fn join(
    parts: impl IntoIterator<Item = Result<impl AsRef<str>>>,
    [open, separator, close]: [&str; 3],
) -> Result<String> {
    let mut joined = open.to_string();
    for (index, part) in parts.into_iter().enumerate() {
        if index > 0 {
            joined += separator;
        }
        joined.push_str(part?.as_ref());
        check_length(joined.len() + close.len())?;
    }
    Ok(joined + close)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::postgres::{Resolved, UTC, input, resolve};

    /// Calls a function with a budget that cancels it after a fixed amount of work.
    fn call(name: &str, sql_type: SqlType, arguments: &[&str]) -> Result<Datum> {
        let Some(Resolved::Scalar(function)) = resolve(name, &vec![sql_type; arguments.len()], &UTC)? else {
            panic!("{name} is not a scalar function");
        };

        let arguments =
            arguments.iter().map(|text| input(text, sql_type, &UTC)).collect::<Result<Vec<_>>>()?;
        let mut rows = 0;
        let mut watch = |usage: crate::Usage| {
            rows += usage.rows;
            if rows > 20_000 { Err(SqlError::value("canceled")) } else { Ok(()) }
        };

        (function.code)(&arguments, &mut Budget::new(usize::MAX, &mut watch))
    }

    #[test]
    fn expensive_calls_are_interrupted_or_rejected() {
        use SqlType::{Jsonb, Text};

        let long = &*"a".repeat(20_000);
        let numbers = &*format!("{:?}", Vec::from_iter(0..5_000));
        for (name, sql_type, arguments, expected) in [
            ("~", Text, &[long, "(a{255}){100}b"][..], "canceled"),
            ("~", Text, &[long, "(?=.*(?=.*(?<=.*b)))"], "canceled"),
            ("regexp_match", Text, &[long, "(a|a*b)*"], "canceled"),
            ("regexp_count", Text, &[long, "a|a*b"], "canceled"),
            ("~", Text, &["", "((a{255}){255}){255}"], "too complex"),
            ("~", Text, &["", &"(".repeat(20_000)], "too complex"),
            ("~*", Text, &["", "[ -\\U0010FFFF]"], "too complex"),
            ("format", Text, &["%2000000000s", ""], "maximum length"),
            ("@>", Jsonb, &[numbers, numbers], "canceled"),
            ("jsonb_typeof", Jsonb, &[&"[".repeat(20_000)], "too deeply"),
            ("jsonb_typeof", Jsonb, &[&format!("[{}0]", "1e-999,".repeat(2_000))], "maximum length"),
        ] {
            let error = call(name, sql_type, arguments).unwrap_err();
            assert!(error.message.contains(expected), "{name}: {error}");
        }

        assert_eq!(call("~", Text, &[long, "(a*)*b"]), Ok(false.into()));
    }
}
