//! String functions. Positions are one-based and count characters. Results are limited to the maximum size of
//! a column value.

use super::{Entry, number::round};
use crate::{Datum, SqlError, error::Result, numeric::Rounding};
use tollgate_schema::{
    expression::scalar::{lowercase, substring, uppercase},
    types::VALUE_BYTES_MAX,
};

pub(super) const ENTRIES: &[Entry] = &[
    ("char_length character_length length", "text -> bigint", |a| Ok(length(a[0].as_str()).into())),
    ("octet_length", "text -> bigint", |a| Ok((a[0].as_str().len() as i64).into())),
    ("octet_length length", "varbinary -> bigint", |a| {
        Ok(if let Datum::Binary(bytes) = &a[0] { (bytes.len() as i64).into() } else { Datum::Null })
    }),
    ("lower lcase", "text -> text", |a| text(&lowercase(a[0].as_str()))),
    ("upper ucase", "text -> text", |a| text(&uppercase(a[0].as_str()))),
    ("concat", "printable... -> text", |a| join(a, "")),
    ("concat_ws", "text, printable... => text", |a| {
        if a[0].is_null() { Ok(Datum::Null) } else { join(&a[1..], a[0].as_str()) }
    }),
    ("substring substr", "text, bigint, bigint? -> text", |a| {
        text(substring(a[0].as_str(), a[1].integer(), a.get(2).map(Datum::integer)))
    }),
    ("left", "text, bigint -> text", |a| text(substring(a[0].as_str(), 1, Some(count(&a[1])?)))),
    ("right", "text, bigint -> text", |a| {
        text(substring(a[0].as_str(), length(a[0].as_str()) - count(&a[1])? + 1, None))
    }),
    ("overlay", "text, text, bigint, bigint? -> text", overlay),
    ("position", "text, text -> bigint", |a| Ok(position(a[1].as_str(), a[0].as_str()))),
    ("strpos", "text, text -> bigint", |a| Ok(position(a[0].as_str(), a[1].as_str()))),
    ("starts_with", "text, text -> boolean", |a| Ok(a[0].as_str().starts_with(a[1].as_str()).into())),
    ("replace", "text, text, text -> text", |a| replace(a[0].as_str(), a[1].as_str(), a[2].as_str())),
    ("repeat", "text, bigint -> text", |a| repeat(a[0].as_str(), count(&a[1])?)),
    ("space", "bigint -> text", |a| repeat(" ", count(&a[0])?)),
    ("reverse", "text -> text", |a| text(&a[0].as_str().chars().rev().collect::<String>())),
    ("_trim_both", "text, text -> text", |a| {
        text(a[0].as_str().trim_start_matches(a[1].as_str()).trim_end_matches(a[1].as_str()))
    }),
    ("_trim_leading", "text, text -> text", |a| text(a[0].as_str().trim_start_matches(a[1].as_str()))),
    ("_trim_trailing", "text, text -> text", |a| text(a[0].as_str().trim_end_matches(a[1].as_str()))),
    ("btrim", "text, text? -> text", |a| text(a[0].as_str().trim_matches(trim_set(a)))),
    ("ltrim", "text, text? -> text", |a| text(a[0].as_str().trim_start_matches(trim_set(a)))),
    ("rtrim", "text, text? -> text", |a| text(a[0].as_str().trim_end_matches(trim_set(a)))),
    ("lpad", "text, bigint, text? -> text", |a| {
        pad(a, count(&a[1])?).and_then(|(truncated, fill)| text(&(fill + truncated)))
    }),
    ("rpad", "text, bigint, text? -> text", |a| {
        pad(a, count(&a[1])?).and_then(|(truncated, fill)| text(&(truncated.to_string() + &fill)))
    }),
    ("split_part", "text, text, bigint -> text", |a| {
        let index = usize::try_from(a[2].integer().saturating_sub(1))
            .map_err(|_| SqlError::value("field position must be greater than zero"))?;
        text(a[0].as_str().split(a[1].as_str()).nth(index).unwrap_or(""))
    }),
    ("ascii", "text -> bigint", |a| {
        Ok(a[0].as_str().chars().next().map_or(0, |c| u32::from(c).into()).into())
    }),
    ("char chr", "bigint -> text", |a| {
        let character = u32::try_from(a[0].integer()).ok().and_then(char::from_u32);
        text(
            &character
                .ok_or_else(|| SqlError::value(format!("invalid character code {}", a[0])))?
                .to_string(),
        )
    }),
    ("hex", "bigint -> text", |a| text(&format!("{:X}", a[0].integer()))),
    ("hex", "varbinary -> text", |a| text(&a[0].to_string())),
    ("bin", "bigint -> text", |a| text(&format!("{:b}", a[0].integer()))),
    ("format_currency", "decimal, bigint -> text", format_currency),
    ("str", "decimal, bigint?, bigint? -> text", str),
    ("inet_aton", "text -> bigint", |a| {
        let address = a[0].as_str().parse::<core::net::Ipv4Addr>();
        let address =
            address.map_err(|_| SqlError::value(format!("invalid IPv4 address '{:.40}'", a[0].as_str())))?;
        Ok(i64::from(address.to_bits()).into())
    }),
    ("inet_ntoa", "bigint -> text", |a| {
        text(&core::net::Ipv4Addr::from_bits(a[0].integer() as u32).to_string())
    }),
];

/// Fails if a string of this length would exceed the limit.
pub fn check_length(bytes: usize) -> Result<()> {
    if bytes > VALUE_BYTES_MAX as usize {
        return Err(SqlError::value(format!("string exceeds the maximum length of {VALUE_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(crate) fn text(text: &str) -> Result<Datum> {
    check_length(text.len()).map(|()| Datum::text(text))
}

pub(crate) fn length(text: &str) -> i64 {
    text.chars().count() as i64
}

/// Validates a length or repeat count.
fn count(datum: &Datum) -> Result<i64> {
    match datum.integer() {
        count @ 0.. => Ok(count.min(1 << 40)),
        count => Err(SqlError::value(format!("length must not be negative, found {count}"))),
    }
}

/// Joins `parts` with `separator`, skipping NULLs.
pub(super) fn join(parts: &[Datum], separator: &str) -> Result<Datum> {
    let mut joined = String::new();
    for (number, part) in parts.iter().filter(|part| !part.is_null()).enumerate() {
        joined += if number > 0 { separator } else { "" };
        joined += &part.to_string();
        check_length(joined.len())?;
    }
    text(&joined)
}

fn overlay(arguments: &[Datum]) -> Result<Datum> {
    let (whole, new, from) = (arguments[0].as_str(), arguments[1].as_str(), count(&arguments[2])?);
    if from == 0 {
        return Err(SqlError::value("OVERLAY position must be greater than zero"));
    }
    let replaced = arguments.get(3).map_or(Ok(length(new)), count)?;
    text(&[substring(whole, 1, Some(from - 1)), new, substring(whole, from + replaced, None)].concat())
}

/// Returns the one-based position of `part`, or 0 if it does not occur.
pub(crate) fn position(text: &str, part: &str) -> Datum {
    text.find(part).map_or(0, |byte| length(&text[..byte]) + 1).into()
}

pub(crate) fn replace(whole: &str, old: &str, new: &str) -> Result<Datum> {
    if old.is_empty() {
        return text(whole);
    }
    check_length(whole.matches(old).count() * new.len())?;
    text(&whole.replace(old, new))
}

pub(crate) fn repeat(part: &str, times: i64) -> Result<Datum> {
    check_length(part.len().saturating_mul(times as usize))?;
    text(&part.repeat(if part.is_empty() { 0 } else { times as usize }))
}

/// Returns a predicate for the characters to trim. These are given by the second argument and default to a
/// space.
pub(crate) fn trim_set(arguments: &[Datum]) -> impl Fn(char) -> bool {
    let mut characters: Vec<char> = arguments.get(1).map_or(" ", Datum::as_str).chars().collect();
    characters.sort_unstable();
    move |character| characters.binary_search(&character).is_ok()
}

/// Returns the string truncated to the target length, and the padding needed to reach that length.
pub(crate) fn pad(arguments: &[Datum], wanted: i64) -> Result<(&str, String)> {
    check_length(wanted as usize)?;
    let truncated = substring(arguments[0].as_str(), 1, Some(wanted));
    let fill = arguments.get(2).map_or(" ", Datum::as_str).chars().cycle();
    Ok((truncated, fill.take((wanted - length(truncated)) as usize).collect()))
}

/// Rounds a decimal and returns its sign, its integer digits and its fraction including the decimal point.
fn digits(number: &Datum, places: i64, rounding: Rounding) -> Result<(&'static str, String, String)> {
    let formatted = round(number, places, rounding)?.to_string();
    let (whole, fraction) = formatted.trim_start_matches('-').split_once('.').unwrap_or_default();
    let fraction =
        if places > 0 { format!(".{fraction:.*}", places.min(12) as usize) } else { String::new() };
    Ok((if formatted.starts_with('-') { "-" } else { "" }, whole.to_string(), fraction))
}

/// Formats a number like `-1,234.50`, rounding half to even as VoltDB does.
fn format_currency(arguments: &[Datum]) -> Result<Datum> {
    let (sign, mut whole, fraction) = digits(&arguments[0], arguments[1].integer(), Rounding::Even)?;
    for index in (1..whole.len()).rev().skip(2).step_by(3) {
        whole.insert(index, ',');
    }
    text(&format!("{sign}{whole}{fraction}"))
}

/// Implements STR. Returns asterisks if the number is wider than the given length, which defaults to 10.
fn str(arguments: &[Datum]) -> Result<Datum> {
    let (sign, whole, fraction) =
        digits(&arguments[0], arguments.get(2).map_or(0, Datum::integer), Rounding::Nearest)?;
    let (formatted, width) = (format!("{sign}{whole}{fraction}"), arguments.get(1).map_or(Ok(10), count)?);
    if length(&formatted) > width { repeat("*", width) } else { text(&formatted) }
}
