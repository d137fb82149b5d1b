//! The types `json` and `jsonb`, and the functions and operators that read them.
//!
//! Both are represented as text, `json` as it was written and `jsonb` in normalized form, so they share their
//! implementations.

mod build;
mod edit;
mod jsonb;
mod tree;

pub use build::{JsonAggregate, row_to_json};
pub use jsonb::Jsonb;

use super::{ASSIGNMENT, BoundEntry, Call, Coercion, EXPLICIT, SetEntry, Table, array};
use crate::{Datum, RowIterator, SqlError, SqlType, budget::Budget, error::Result};
use std::{borrow::Cow, collections::BTreeSet};
use tree::{Json, Kind};

pub(super) const TABLES: &[Table] =
    &[Table::Bound(BOUND), Table::Sets(SETS), Table::Bound(build::BOUND), Table::Metered(edit::METERED)];

const BOUND: &[BoundEntry] = &[
    (ASSIGNMENT, "json -> jsonb", |args, call| Json::from_datum(&args[0], call.budget)?.into_jsonb()),
    (ASSIGNMENT, "jsonb -> json", |args, _| Ok(args[0].as_str().into())),
    (EXPLICIT, "jsonb -> bool", |args, call| {
        Ok((require(Kind::Boolean, &args[0], call.budget)?.text == "true").into())
    }),
    (EXPLICIT, "jsonb -> int2|int4|int8|numeric|float4|float8", |args, call| {
        let number = Datum::Decimal(require(Kind::Number, &args[0], call.budget)?.text.parse()?);
        super::cast(number, SqlType::Decimal, call.result, Coercion::Explicit, call.zone)
    }),
    ("->", "json|jsonb, text|int4 -> same", child),
    ("->>", "json|jsonb, text|int4 -> text", child),
    ("#>", "json|jsonb, text[] -> same", |args, call| descend(&args[0], args[1].elements(), call)),
    ("#>>", "json|jsonb, text[] -> text", |args, call| descend(&args[0], args[1].elements(), call)),
    ("json_extract_path", "json, text... -> json", extract_path),
    ("jsonb_extract_path", "jsonb, text... -> jsonb", extract_path),
    ("json_extract_path_text", "json, text... -> text", extract_path),
    ("jsonb_extract_path_text", "jsonb, text... -> text", extract_path),
    ("json_typeof", "json -> text", |args, _| Ok(Kind::from_text(args[0].as_str()).name().into())),
    ("jsonb_typeof", "jsonb -> text", |args, _| Ok(Kind::from_text(args[0].as_str()).name().into())),
    ("json_array_length", "json -> int4", array_length),
    ("jsonb_array_length", "jsonb -> int4", array_length),
    ("@> jsonb_contains", "jsonb, jsonb -> bool", |args, call| contains(&args[0], &args[1], call.budget)),
    ("<@ jsonb_contained", "jsonb, jsonb -> bool", |args, call| contains(&args[1], &args[0], call.budget)),
    ("? jsonb_exists", "jsonb, text -> bool", |args, call| exists(&args[0], &args[1..], false, call.budget)),
    ("?| jsonb_exists_any", "jsonb, text[] -> bool", |args, call| {
        exists(&args[0], args[1].elements(), false, call.budget)
    }),
    ("?& jsonb_exists_all", "jsonb, text[] -> bool", |args, call| {
        exists(&args[0], args[1].elements(), true, call.budget)
    }),
];

const SETS: &[SetEntry] = &[
    ("json_array_elements", "json -> value json", |args, call| elements(args, SqlType::Json, call.budget)),
    ("jsonb_array_elements", "jsonb -> value jsonb", |args, call| {
        elements(args, SqlType::Jsonb, call.budget)
    }),
    ("json_array_elements_text", "json -> value text", |args, call| {
        elements(args, SqlType::Text, call.budget)
    }),
    ("jsonb_array_elements_text", "jsonb -> value text", |args, call| {
        elements(args, SqlType::Text, call.budget)
    }),
    ("json_each", "json -> key text, value json", |args, call| each(args, SqlType::Json, call)),
    ("jsonb_each", "jsonb -> key text, value jsonb", |args, call| each(args, SqlType::Jsonb, call)),
    ("json_each_text", "json -> key text, value text", |args, call| each(args, SqlType::Text, call)),
    ("jsonb_each_text", "jsonb -> key text, value text", |args, call| each(args, SqlType::Text, call)),
    ("json_object_keys", "json -> text", keys),
    ("jsonb_object_keys", "jsonb -> text", keys),
];

/// Validates a `json` value or normalizes a `jsonb` value.
///
/// # Errors
///
/// Fails if the text is malformed, too long or nested too deeply.
pub(crate) fn input(text: &str, to: SqlType) -> Result<Datum> {
    let json = Json::parse(text)?;
    if to == SqlType::Jsonb { json.into_jsonb() } else { Ok(text.into()) }
}

fn wrong_kind(expected: &str, found: Kind) -> SqlError {
    SqlError::coded("22023", format!("expected a JSON {expected}, found {}", found.name()))
}

fn require<'t>(kind: Kind, datum: &'t Datum, budget: &mut Budget<'_>) -> Result<Json<'t>> {
    let json = Json::from_datum(datum, budget)?;
    if json.kind == kind { Ok(json) } else { Err(wrong_kind(kind.name(), json.kind)) }
}

/// Wraps a scalar in an array. Several `jsonb` operators treat a top-level scalar that way.
fn wrap_scalar(json: Json<'_>) -> Json<'_> {
    if json.kind.is_scalar() {
        Json { kind: Kind::Array, text: "", key: "".into(), children: vec![json] }
    } else {
        json
    }
}

fn child(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    let json = Json::from_datum(&arguments[0], call.budget)?;
    let json = if call.types[0] == SqlType::Jsonb { wrap_scalar(json) } else { json };
    let index = match &arguments[1] {
        Datum::Integer(subscript) => json.element(*subscript),
        key => json.member(key.as_str()),
    };
    index.map_or(Ok(Datum::Null), |index| json.children[index].to_datum(call.result))
}

fn extract_path(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    descend(&arguments[0], &arguments[1..], call)
}

fn descend(datum: &Datum, path: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    let mut root = Json::from_datum(datum, call.budget)?;
    // PostgreSQL retains the whitespace before a top-level scalar, unless it unquotes a string.
    if root.kind.is_scalar() && (root.kind != Kind::String || call.result != SqlType::Text) {
        root.text = datum.as_str().trim_ascii_end();
    }
    find(&root, path).map_or(Ok(Datum::Null), |json| json.to_datum(call.result))
}

/// Returns the last value at `path`. There can be several, because `json` retains duplicate keys.
fn find<'j, 't>(json: &'j Json<'t>, path: &[Datum]) -> Option<&'j Json<'t>> {
    match path {
        [] => Some(json),
        [Datum::Null, ..] => None,
        [key, rest @ ..] if json.kind == Kind::Object => json
            .children
            .iter()
            .rev()
            .filter(|child| child.key == key.as_str())
            .find_map(|child| find(child, rest)),
        [step, rest @ ..] => find(&json.children[json.step(step.as_str())?], rest),
    }
}

fn array_length(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    Ok((require(Kind::Array, &arguments[0], call.budget)?.children.len() as i64).into())
}

fn contains(whole: &Datum, part: &Datum, budget: &mut Budget<'_>) -> Result<Datum> {
    let whole = Json::from_datum(whole, budget)?;
    let part = Json::from_datum(part, budget)?;
    let part = if whole.kind == Kind::Array { wrap_scalar(part) } else { part };
    jsonb::contains(&whole, &part, budget).map(Datum::from)
}

/// Returns the string by which `?` and `-` select a child: the key of a member, or an element's content.
fn label<'j>(parent: Kind, child: &'j Json<'_>) -> Option<Cow<'j, str>> {
    match (parent, child.kind) {
        (Kind::Object, _) => Some(Cow::Borrowed(&child.key)),
        (_, Kind::String) => child.unquoted().ok(),
        _ => None,
    }
}

/// Returns the distinct strings that are not NULL.
fn strings<'d>(values: &'d [Datum], budget: &mut Budget<'_>) -> Result<BTreeSet<&'d str>> {
    let mut set = BTreeSet::new();
    for value in values.iter().filter(|value| !value.is_null()) {
        budget.spend(16 * value.steps())?;
        set.insert(value.as_str());
    }
    Ok(set)
}

fn exists(datum: &Datum, keys: &[Datum], needs_all: bool, budget: &mut Budget<'_>) -> Result<Datum> {
    let json = wrap_scalar(Json::from_datum(datum, budget)?);
    let mut missing = strings(keys, budget)?;
    let labels = json.children.iter().filter_map(|child| label(json.kind, child));
    let found = labels.filter(|label| missing.remove(&**label)).count();
    Ok(if needs_all { missing.is_empty() } else { found > 0 }.into())
}

fn values(json: &Json<'_>, to: SqlType, budget: &mut Budget<'_>) -> Result<RowIterator> {
    array::rows(array::collect(json.children.iter().map(|child| child.to_datum(to)), budget)?, budget)
}

fn elements(arguments: &[Datum], to: SqlType, budget: &mut Budget<'_>) -> Result<RowIterator> {
    values(&require(Kind::Array, &arguments[0], budget)?, to, budget)
}

fn keys(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<RowIterator> {
    let members = require(Kind::Object, &arguments[0], call.budget)?.children.into_iter();
    array::rows(array::collect(members.map(|member| Ok(Datum::text(member.key))), call.budget)?, call.budget)
}

fn each(arguments: &[Datum], to: SqlType, call: &mut Call<'_, '_>) -> Result<RowIterator> {
    let rows =
        keys(arguments, call)?.zip(values(&Json::from_datum(&arguments[0], call.budget)?, to, call.budget)?);
    Ok(Box::new(rows.map(|(key, value)| [key, value].concat())))
}
