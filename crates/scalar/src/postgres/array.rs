//! One-dimensional arrays: their text format, functions and operators. Subscripts start at 1.

use super::{BoundEntry, Entry, MeteredEntry, SetEntry, Table, TimeZone, text::join};
use crate::{
    Datum, RowIterator, SqlError, SqlType,
    budget::{Budget, check_array},
    error::Result,
};
use std::borrow::Cow;

pub(super) const TABLES: &[Table] =
    &[Table::Plain(PLAIN), Table::Metered(METERED), Table::Bound(BOUND), Table::Sets(SETS)];

/// The functions that read one element or the bounds.
pub(super) const CONSTANT_TIME: &[&str] =
    &["_element", "cardinality", "array_length", "array_ndims", "array_lower", "array_upper"];

const SPACE: [char; 6] = [' ', '\t', '\n', '\r', '\x0b', '\x0c'];

const PLAIN: &[Entry] = &[
    ("cardinality", "anyarray -> int4", |args| Ok(length(&args[0]).into())),
    ("array_length", "anyarray, int4 -> int4", |args| Ok(bound(args, length(&args[0])))),
    ("array_ndims", "anyarray -> int4", |args| Ok((length(&args[0]) > 0).then_some(1).into())),
    ("|| array_cat", "anyarray, anyarray => anyarray", |args| {
        let source = if args[0].is_null() { &args[1] } else { &args[0] };
        derive(source, args.iter().flat_map(Datum::elements).cloned())
    }),
    ("|| array_append", "anyarray, anyelement => anyarray", |args| {
        Ok(Datum::Array(args[0].elements().iter().chain(&args[1..]).cloned().collect()))
    }),
    ("|| array_prepend", "anyelement, anyarray => anyarray", |args| {
        Ok(Datum::Array(args[..1].iter().chain(args[1].elements()).cloned().collect()))
    }),
    ("array_remove", "anyarray, anyelement => anyarray", |args| {
        derive(&args[0], args[0].elements().iter().filter(|element| **element != args[1]).cloned())
    }),
    ("array_replace", "anyarray, anyelement, anyelement => anyarray", |args| {
        derive(
            &args[0],
            args[0].elements().iter().map(|old| if *old == args[1] { &args[2] } else { old }).cloned(),
        )
    }),
    ("trim_array", "anyarray, int4 -> anyarray", |args| match (length(&args[0]), args[1].integer()) {
        (all, count @ 0..) if count <= all => {
            Ok(Datum::Array(args[0].elements()[..(all - count) as usize].into()))
        }
        (all, _) => Err(SqlError::coded("2202E", format!("can only trim between 0 and {all} elements"))),
    }),
];

const METERED: &[MeteredEntry] = &[
    ("@>", "anyarray, anyarray -> bool", |args, budget| {
        Ok((count_in(&args[1], &args[0], budget)? == length(&args[1])).into())
    }),
    ("<@", "anyarray, anyarray -> bool", |args, budget| {
        Ok((count_in(&args[0], &args[1], budget)? == length(&args[0])).into())
    }),
    ("&&", "anyarray, anyarray -> bool", |args, budget| {
        Ok((count_in(&args[0], &args[1], budget)? > 0).into())
    }),
];

const BOUND: &[BoundEntry] = &[
    ("_element", "anyarray, int4 -> anyelement", |args, call| {
        Ok(slice(&args[0], call.types, &args[1], &args[1]).first().cloned().into())
    }),
    ("_slice", "anyarray, int4, int4 -> anyarray", |args, call| {
        Ok(Datum::Array(slice(&args[0], call.types, &args[1], &args[2]).into()))
    }),
    ("array_position", "anyarray, anyelement, int4? => int4", |args, call| match args.get(2) {
        Some(Datum::Null) if length(&args[0]) > 0 => {
            Err(SqlError::coded("22004", "the start position must not be NULL"))
        }
        start => Ok(positions(args, call.types)
            .find(|position| start.is_none_or(|start| position >= start))
            .into()),
    }),
    ("array_positions", "anyarray, anyelement => int4[]", |args, call| {
        derive(&args[0], positions(args, call.types))
    }),
    ("array_lower", "anyarray, int4 -> int4", |args, call| Ok(bound(args, lower_bound(call.types)))),
    ("array_upper", "anyarray, int4 -> int4", |args, call| {
        Ok(bound(args, lower_bound(call.types) + length(&args[0]) - 1))
    }),
    ("array_dims", "anyarray -> text", |args, call| {
        let first = lower_bound(call.types);
        let count = length(&args[0]);
        Ok((count > 0).then(|| format!("[{first}:{}]", first + count - 1)).into())
    }),
    ("array_to_string", "anyarray, text, text? => text", |args, call| {
        if args[..2].iter().any(Datum::is_null) {
            return Ok(Datum::Null);
        }

        let parts = args[0].elements().iter().filter_map(|element| match element {
            Datum::Null => args.get(2).filter(|null| !null.is_null()).map(|null| Cow::from(null.as_str())),
            _ => Some(super::output(element, call.types[0].element().unwrap_or_default(), call.zone)),
        });
        join(parts.map(Ok), ["", args[1].as_str(), ""]).map(Datum::from)
    }),
];

const SETS: &[SetEntry] = &[
    ("unnest", "anyarray -> anyelement", |args, call| rows(args[0].clone(), call.budget)),
    ("generate_subscripts", "anyarray, int4, bool? -> int4", |args, call| {
        let first = lower_bound(call.types);
        let all =
            (first..first + bound(args, length(&args[0])).integer()).map(|index| vec![Datum::Integer(index)]);
        Ok(if args.get(2) == Some(&true.into()) { Box::new(all.rev()) } else { Box::new(all) })
    }),
];

/// Returns `bound`, or NULL if the array is empty or the requested dimension is not 1.
fn bound(arguments: &[Datum], bound: i64) -> Datum {
    (arguments[1].integer() == 1 && !arguments[0].elements().is_empty()).then_some(bound).into()
}

/// An array under construction, which enforces the size limit as it grows.
#[derive(Default)]
pub struct Builder {
    elements: Vec<Datum>,
    bytes: usize,
}

impl Builder {
    /// Appends an element.
    ///
    /// # Errors
    ///
    /// Fails if the array becomes too large.
    pub fn push(&mut self, element: Datum) -> Result<()> {
        self.bytes += element.bytes();
        self.elements.push(element);
        check_array(self.bytes)
    }

    /// Returns the array.
    pub fn finish(self) -> Datum {
        Datum::Array(self.elements.into())
    }
}

/// Builds an array, charging the budget for each element.
pub(super) fn collect(
    elements: impl Iterator<Item = Result<Datum>>,
    budget: &mut Budget<'_>,
) -> Result<Datum> {
    let mut array = Builder::default();
    for element in elements {
        let element = element?;
        budget.spend(8 + element.steps())?;
        array.push(element)?;
    }
    Ok(array.finish())
}

/// Builds an array, or returns NULL if `source` is NULL.
fn derive(source: &Datum, elements: impl Iterator<Item = Datum>) -> Result<Datum> {
    let mut array = Builder::default();
    for element in elements {
        array.push(element)?;
    }
    Ok(if source.is_null() { Datum::Null } else { array.finish() })
}

/// Returns one row per element. The array is charged to the budget until the rows have been read.
pub(super) fn rows(array: Datum, budget: &mut Budget<'_>) -> Result<RowIterator> {
    budget.track(&array)?;
    Ok(Box::new((0..array.elements().len()).map(move |index| vec![array.elements()[index].clone()])))
}

fn length(array: &Datum) -> i64 {
    array.elements().len() as i64
}

/// Returns the first subscript of the first argument. It is 0 for the vectors of the system catalogs.
fn lower_bound(types: &[SqlType]) -> i64 {
    if types[0] == SqlType::Vector { 0 } else { 1 }
}

fn slice<'a>(array: &'a Datum, types: &[SqlType], first: &Datum, last: &Datum) -> &'a [Datum] {
    let index = |subscript: i64| (subscript - lower_bound(types)).clamp(0, length(array)) as usize;
    array.elements().get(index(first.integer())..index(last.integer() + 1)).unwrap_or_default()
}

/// Returns the positions of the second argument in the first.
fn positions(arguments: &[Datum], types: &[SqlType]) -> impl Iterator<Item = Datum> {
    let found =
        (lower_bound(types)..).zip(arguments[0].elements()).filter(|(_, element)| **element == arguments[1]);
    found.map(|(position, _)| Datum::Integer(position))
}

/// Counts the elements of `array` that occur in `other`. NULL occurs nowhere.
fn count_in(array: &Datum, other: &Datum, budget: &mut Budget<'_>) -> Result<i64> {
    let mut sorted: Vec<_> = other.elements().iter().filter(|element| !element.is_null()).collect();
    budget.sort(&mut sorted, |element| std::slice::from_ref(*element), <[Datum]>::cmp)?;

    let mut count = 0;
    for element in array.elements() {
        budget.spend(element.steps() * (sorted.len() + 1).ilog2() as usize)?;
        if sorted.binary_search(&element).is_ok() {
            count += 1;
        }
    }
    Ok(count)
}

/// Parses an array literal such as `{a,"b c",NULL}`.
pub(super) fn input(text: &str, element: SqlType, zone: &TimeZone) -> Result<Datum> {
    let malformed = || {
        SqlError::coded(
            "22P02",
            format!("malformed array literal '{text:.40}'; expected a value such as '{{1,2}}'"),
        )
    };
    let Some(inside) = text.trim_matches(SPACE).strip_prefix('{').and_then(|rest| rest.strip_suffix('}'))
    else {
        let has_bounds = text.contains("]={");
        return Err(if has_bounds {
            SqlError::unsupported("an array with explicit bounds")
        } else {
            malformed()
        });
    };

    let mut rest = inside.trim_start_matches(SPACE);
    let mut array = Builder::default();
    if rest.starts_with('{') {
        return Err(SqlError::unsupported("a multidimensional array"));
    }

    while !rest.is_empty() {
        if !array.elements.is_empty() {
            rest = rest.strip_prefix(',').ok_or_else(malformed)?.trim_start_matches(SPACE);
        }

        let (value, length) = read_element(rest).ok_or_else(malformed)?;
        let is_null = rest[..length].eq_ignore_ascii_case("NULL");
        array.push(if is_null { Datum::Null } else { super::input(&value, element, zone)? })?;
        rest = rest[length..].trim_start_matches(SPACE);
    }

    Ok(array.finish())
}

/// Returns the value of the first element in `text`, and the length of its notation.
fn read_element(text: &str) -> Option<(String, usize)> {
    let is_quoted = text.starts_with('"');
    let mut value = String::new();
    let mut characters = text.strip_prefix('"').unwrap_or(text).chars();

    // The lengths of the value and its notation without trailing whitespace.
    let mut lengths = None;
    while let Some(character) = characters.next() {
        match (character, is_quoted) {
            ('\\', _) => value.push(characters.next()?),
            ('"', true) => return Some((value, text.len() - characters.as_str().len())),
            ('"' | '{' | '}' | ',', false) => break,
            _ => value.push(character),
        }

        if !is_quoted && !SPACE.contains(&character) {
            lengths = Some((value.len(), text.len() - characters.as_str().len()));
        }
    }

    let (value_length, notation_length) = lengths?;
    value.truncate(value_length);
    Some((value, notation_length))
}

/// Formats an array, quoting the elements that would be ambiguous.
pub(super) fn output(elements: &[Datum], element: SqlType, zone: &TimeZone) -> String {
    let mut text = "{".to_string();
    for (index, datum) in elements.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }

        let value = super::output(datum, element, zone);
        let is_special =
            |character| SPACE.contains(&character) || matches!(character, '{' | '}' | ',' | '"' | '\\');
        if datum.is_null() {
            text += "NULL";
        } else if value.is_empty() || value.eq_ignore_ascii_case("NULL") || value.contains(is_special) {
            text.extend(["\"", &value.replace('\\', "\\\\").replace('"', "\\\""), "\""]);
        } else {
            text += &value;
        }
    }

    text + "}"
}
