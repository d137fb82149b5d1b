//! The string functions that only VoltDB has, and the size limit of all strings.

use super::{Entry, MeteredEntry, number::round};
use crate::{Datum, SqlError, error::Result, numeric::Rounding, postgres::text::pattern::perl_position};
use tollgate_schema::{
    expression::scalar::{lowercase, uppercase},
    types::VALUE_BYTES_MAX,
};

pub(super) const ENTRIES: &[Entry] = &[
    ("lcase", "text -> text", |args| text(&lowercase(args[0].as_str()))),
    ("ucase", "text -> text", |args| text(&uppercase(args[0].as_str()))),
    ("space", "bigint -> text", |args| repeat(" ", count(&args[0])?)),
    ("_trim_both", "text, text -> text", |args| {
        text(args[0].as_str().trim_start_matches(args[1].as_str()).trim_end_matches(args[1].as_str()))
    }),
    ("_trim_leading", "text, text -> text", |args| {
        text(args[0].as_str().trim_start_matches(args[1].as_str()))
    }),
    ("_trim_trailing", "text, text -> text", |args| {
        text(args[0].as_str().trim_end_matches(args[1].as_str()))
    }),
    ("char", "bigint -> text", |args| {
        let character = u32::try_from(args[0].integer()).ok().and_then(char::from_u32);
        let character =
            character.ok_or_else(|| SqlError::value(format!("invalid character code {}", args[0])))?;
        text(&character.to_string())
    }),
    ("hex", "bigint -> text", |args| text(&format!("{:X}", args[0].integer()))),
    ("hex", "varbinary -> text", |args| text(&args[0].to_string())),
    ("bin", "bigint -> text", |args| text(&format!("{:b}", args[0].integer()))),
    ("format_currency", "decimal, bigint -> text", format_currency),
    ("str", "decimal, bigint?, bigint? -> text", str),
    ("inet_aton", "text -> bigint", |args| {
        let address = args[0].as_str().parse::<core::net::Ipv4Addr>();
        let address = address
            .map_err(|_| SqlError::value(format!("invalid IPv4 address '{:.40}'", args[0].as_str())))?;
        Ok(i64::from(address.to_bits()).into())
    }),
    ("inet_ntoa", "bigint -> text", |args| {
        text(&core::net::Ipv4Addr::from_bits(args[0].integer() as u32).to_string())
    }),
];

pub(super) const METERED: &[MeteredEntry] =
    &[("regexp_position", "text, text, text? -> bigint", perl_position)];

/// Fails if a string of this length would exceed the limit.
pub fn check_length(bytes: usize) -> Result<()> {
    if bytes > VALUE_BYTES_MAX as usize {
        return Err(SqlError::value(format!("string exceeds the maximum length of {VALUE_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(crate) fn text(text: &str) -> Result<Datum> {
    check_length(text.len())?;
    Ok(Datum::text(text))
}

pub(crate) fn length(text: &str) -> i64 {
    text.chars().count() as i64
}

/// Validates a length or repeat count.
pub(super) fn count(datum: &Datum) -> Result<i64> {
    match datum.integer() {
        count @ 0.. => Ok(count.min(1 << 40)),
        count => Err(SqlError::value(format!("length must not be negative, found {count}"))),
    }
}

pub(crate) fn repeat(part: &str, times: i64) -> Result<Datum> {
    check_length(part.len().saturating_mul(times as usize))?;
    text(&part.repeat(if part.is_empty() { 0 } else { times as usize }))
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
    let formatted = format!("{sign}{whole}{fraction}");
    let width = arguments.get(1).map_or(Ok(10), count)?;
    if length(&formatted) > width { repeat("*", width) } else { text(&formatted) }
}
