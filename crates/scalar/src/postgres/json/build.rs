//! Conversion of SQL values to JSON. Each function that returns `json` has its own spacing.

use super::{
    input,
    tree::{after_number, quote},
};
use crate::{
    Datum, Function, SqlError, SqlType,
    budget::Budget,
    error::Result,
    postgres::{BoundEntry, Call, TimeZone, datetime, output, text::join},
};

pub(super) const BOUND: &[BoundEntry] = &[
    ("to_json", "any -> json", convert),
    ("to_jsonb", "any -> jsonb", convert),
    ("array_to_json", "anyarray -> json", convert),
    ("json_build_array", "any?... => json", build_array),
    ("jsonb_build_array", "any?... => jsonb", build_array),
    ("json_build_object", "any?... => json", |args, call| build_object(args, [" : ", ", "], call)),
    ("jsonb_build_object", "any?... => jsonb", |args, call| build_object(args, [":", ","], call)),
    ("_json_key", "any => text", |args, call| key(&args[0], call.types[0], call.zone).map(Datum::from)),
];

/// Returns the function that converts a row to `json`. Its arguments are alternating names and values.
pub fn row_to_json(parameters: &[SqlType], zone: &TimeZone) -> Function {
    let types = parameters.to_vec();
    let result = SqlType::Json;
    let zone = zone.clone();
    let function = Function::typed("row_to_json", parameters, result, move |arguments, budget| {
        build_object(arguments, [":", ","], &mut Call { budget, types: &types, result, zone: &zone })
    });
    Function { takes_nulls: true, ..function }
}

/// An aggregate function that builds JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonAggregate {
    pub is_jsonb: bool,
    pub is_object: bool,
    /// Whether each element starts a new line, as arrays and rows do.
    pub is_multiline: bool,
}

impl JsonAggregate {
    /// Looks up an aggregate by its name.
    pub fn named(name: &str) -> Option<JsonAggregate> {
        matches!(name, "json_agg" | "jsonb_agg" | "json_object_agg" | "jsonb_object_agg").then(|| {
            JsonAggregate {
                is_jsonb: name.starts_with("jsonb"),
                is_object: name.contains("object"),
                is_multiline: false,
            }
        })
    }

    /// Returns the result type.
    pub fn result(self) -> SqlType {
        if self.is_jsonb { SqlType::Jsonb } else { SqlType::Json }
    }

    /// Combines rows that start with a key, which only objects use, and a value. Both are of type `json`.
    ///
    /// # Errors
    ///
    /// Fails if the result is too long.
    pub fn finish(self, rows: &[&[Datum]], budget: &mut Budget<'_>) -> Result<Datum> {
        let json = |datum: &Datum| if datum.is_null() { "null" } else { datum.as_str() }.to_string();
        let parts = rows.iter().enumerate().map(|(index, row)| match json(&row[1]) {
            value if self.is_object => Ok(format!("{} : {value}", row[0].as_str())),
            value if self.is_multiline && index > 0 && !row[1].is_null() => Ok(format!("\n {value}")),
            value => Ok(value),
        });

        let delimiters = if self.is_object { ["{ ", ", ", " }"] } else { ["[", ", ", "]"] };
        finish(&join(parts, delimiters)?, self.result(), budget)
    }
}

fn to_json(datum: &Datum, from: SqlType, zone: &TimeZone) -> Result<String> {
    Ok(match datum {
        Datum::Null => "null".to_string(),
        Datum::Boolean(flag) => flag.to_string(),
        Datum::Timestamp(_) => quote(&datetime::output_json(datum, from, zone)),
        Datum::Array(elements) => {
            let element = from.element().unwrap_or_default();
            join(elements.iter().map(|datum| to_json(datum, element, zone)), ["[", ",", "]"])?
        }
        _ => match (from, output(datum, from, zone)) {
            (SqlType::Json | SqlType::Jsonb, text) => text.into_owned(),
            (SqlType::Oid | SqlType::Reference(_), text) => quote(&text),
            (_, text) if from.is_number() && after_number(&text).is_some() => text.into_owned(),
            (_, text) => quote(&text),
        },
    })
}

/// Converts a value to a quoted key.
fn key(datum: &Datum, from: SqlType, zone: &TimeZone) -> Result<String> {
    if datum.is_null() || matches!(from, SqlType::Json | SqlType::Jsonb | SqlType::Array(_)) {
        return Err(SqlError::coded("22023", "a JSON key must not be NULL, an array or JSON"));
    }
    to_json(datum, from, zone).map(|json| if json.starts_with('"') { json } else { quote(&json) })
}

fn finish(text: &str, to: SqlType, budget: &mut Budget<'_>) -> Result<Datum> {
    budget.spend(4 * text.len())?;
    input(text, to)
}

fn convert(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    finish(&to_json(&arguments[0], call.types[0], call.zone)?, call.result, call.budget)
}

fn build_array(arguments: &[Datum], call: &mut Call<'_, '_>) -> Result<Datum> {
    let elements = arguments.iter().zip(call.types).map(|(datum, from)| to_json(datum, *from, call.zone));
    finish(&join(elements, ["[", ", ", "]"])?, call.result, call.budget)
}

fn build_object(arguments: &[Datum], [colon, comma]: [&str; 2], call: &mut Call<'_, '_>) -> Result<Datum> {
    if arguments.len() % 2 == 1 {
        return Err(SqlError::coded("22023", "the last key has no value; pass alternating keys and values"));
    }

    let members = arguments.chunks(2).zip(call.types.chunks(2)).map(|(pair, types)| {
        Ok(key(&pair[0], types[0], call.zone)? + colon + &to_json(&pair[1], types[1], call.zone)?)
    });
    finish(&join(members, ["{", comma, "}"])?, call.result, call.budget)
}
