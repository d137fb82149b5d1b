//! `format`, the quoting functions and `pg_size_pretty`.

use super::cast_to_text;
use crate::{
    Datum, SqlError,
    error::Result,
    functions::text::{check_length, length, text},
    postgres::{BoundEntry, Call, Entry, array::Builder, output},
};
use tollgate_schema::lexer::{Kind, Lexer};

/// The keywords that need quotes as identifiers, separated by spaces.
pub const KEYWORDS: &str = "\
    all analyse analyze and any array as asc asymmetric authorization between bigint binary bit boolean \
    both case cast char character check coalesce collate collation column concurrently constraint create \
    cross current_catalog current_date current_role current_schema current_time current_timestamp \
    current_user dec decimal default deferrable desc distinct do else end except exists extract false \
    fetch float for foreign freeze from full grant greatest group grouping having ilike in initially inner \
    inout int integer intersect interval into is isnull join lateral leading least left like limit \
    localtime localtimestamp national natural nchar none normalize not notnull null nullif numeric offset \
    on only or order out outer overlaps overlay placing position precision primary real references \
    returning right row select session_user setof similar smallint some substring symmetric table \
    tablesample then time timestamp to trailing treat trim true union unique user using values varchar \
    variadic verbose when where window with xmlattributes xmlconcat xmlelement xmlexists xmlforest \
    xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

pub(super) const PLAIN: &[Entry] = &[
    ("quote_ident", "text -> text", |args| text(&quote_ident(args[0].as_str()))),
    ("parse_ident", "text -> text[]", |args| parse_ident(args[0].as_str())),
    ("pg_size_pretty", "int8|numeric -> text", pretty_size),
];

pub(super) const BOUND: &[BoundEntry] =
    &[
        ("quote_literal", "any -> text", quote_nullable),
        ("quote_nullable", "any => text", quote_nullable),
        ("format", "text, any?... => text", |args, call| {
            if args[0].is_null() { Ok(Datum::Null) } else { format(args, call) }
        }),
    ];

/// Quotes an identifier if it needs quotes.
pub fn quote_ident(name: &str) -> String {
    let is_plain = name.starts_with(|letter: char| !letter.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
        && !KEYWORDS.split(' ').any(|word| word == name);
    if is_plain { name.to_string() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Returns a string literal with the value `text`.
pub fn quote_literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\'', "''").replace('\\', "\\\\"))
}

/// Splits a qualified name into its identifiers.
fn parse_ident(name: &str) -> Result<Datum> {
    let invalid = || SqlError::coded("22023", format!("'{name:.40}' is not a valid identifier"));
    let mut parts = Builder::default();
    let mut tokens = Lexer::new(name);
    loop {
        let token = tokens.next().ok_or_else(invalid)?;
        parts.push(Datum::text(match (token.kind, token.text.as_bytes()) {
            (Kind::Word, _) => token.text.to_ascii_lowercase(),
            (Kind::QuotedName, [b'"', _, _, ..]) => token.value(),
            _ => return Err(invalid()),
        }))?;

        match tokens.next() {
            None => return Ok(parts.finish()),
            Some(separator) if separator.is(".") => {}
            Some(_) => return Err(invalid()),
        }
    }
}

fn quote_nullable(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    if arguments[0].is_null() {
        text("NULL")
    } else {
        text(&quote_literal(&cast_to_text(arguments, 0, call)))
    }
}

fn pretty_size(arguments: &[Datum]) -> Result<Datum> {
    let exact = arguments[0].numeric();
    let bytes = exact.round(0, crate::numeric::Rounding::ToZero)?.to_i64();
    let bytes = bytes.ok_or_else(|| crate::postgres::out_of_range(crate::SqlType::BigInt))?;
    if bytes.unsigned_abs() < 10_240 {
        return text(&format!("{exact} bytes"));
    }

    let size = |unit: usize| (bytes / (512 << (10 * unit)) + bytes.signum()) / 2;
    let unit = (0..4).find(|unit| size(*unit).abs() < 10_240).unwrap_or(4);
    text(&format!("{} {}", size(unit), ["kB", "MB", "GB", "TB", "PB"][unit]))
}

/// Implements `format`. A specifier has the form `%[position$][-][width]type`.
fn format(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    let invalid = |message| SqlError::coded("22023", message);
    let mut result = String::new();
    let mut rest = arguments[0].as_str();
    let mut previous = 0;
    let mut argument = |position: Option<usize>| {
        previous = position.unwrap_or(previous + 1);
        match arguments.get(previous) {
            _ if previous == 0 => Err(invalid("the arguments of format() are numbered from 1")),
            Some(Datum::Null) => Ok(None),
            Some(value) => {
                call.budget.spend(KEYWORDS.len() / 8 + value.bytes())?;
                Ok(Some(output(value, call.types[previous], call.zone)))
            }
            None => Err(invalid("too few arguments for format()")),
        }
    };

    while let Some((literal, specifier)) = rest.split_once('%') {
        result += literal;
        rest = specifier;
        if skip(&mut rest, '%') {
            result.push('%');
            continue;
        }

        let position = number(&mut rest, "$");
        let is_left_aligned = rest.starts_with('-');
        rest = rest.trim_start_matches('-');

        let width = if skip(&mut rest, '*') {
            let width = argument(number(&mut rest, "$"))?.map_or(Ok(0), |width| width.trim().parse::<i32>());
            i64::from(width.map_err(|_| invalid("a width in format() must be an integer"))?)
        } else {
            number(&mut rest, "").unwrap_or(0) as i64
        };

        let value = if skip(&mut rest, 's') {
            argument(position)?.unwrap_or_default().into_owned()
        } else if skip(&mut rest, 'L') {
            argument(position)?.map_or("NULL".to_string(), |value| quote_literal(&value))
        } else if skip(&mut rest, 'I') {
            let null = || SqlError::coded("22004", "cannot format NULL as an identifier");
            quote_ident(&argument(position)?.ok_or_else(null)?)
        } else {
            return Err(invalid("unrecognized format() specifier; expected %s, %I, %L or %%"));
        };

        let spaces = (width.abs() - length(&value)).max(0) as usize;
        check_length(result.len() + value.len() + spaces)?;
        let fill = " ".repeat(spaces);
        result.extend(if is_left_aligned || width < 0 { [value, fill] } else { [fill, value] });
    }

    text(&(result + rest))
}

/// Consumes `prefix` if `rest` starts with it.
fn skip(rest: &mut &str, prefix: char) -> bool {
    let Some(after) = rest.strip_prefix(prefix) else { return false };
    *rest = after;
    true
}

/// Consumes a number if `suffix` follows it.
fn number(rest: &mut &str, suffix: &str) -> Option<usize> {
    let (digits, after) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    let number = digits.parse::<i32>().ok()?;
    *rest = after.strip_prefix(suffix)?;
    Some(number as usize)
}
