//! VoltDB's functions on JSON strings. Paths have the form `a.b[2].c`, and index -1 selects the last element.

use super::{
    MeteredEntry,
    text::{check_length, text},
};
use crate::{Datum, SqlError, budget::Budget, error::Result};
use serde_json::Value as Json;

pub(super) const METERED: &[MeteredEntry] = &[
    ("field", "text, text -> text", |args, budget| {
        let document = document(&args[0], budget)?;
        to_datum(path(args[1].as_str())?.into_iter().try_fold(&document, |json, step| match step {
            Step::Field(name) => json.get(name),
            Step::Last => json.as_array()?.last(),
            Step::Index(index) => json.get(index),
        }))
    }),
    ("array_element", "text, bigint -> text", |args, budget| {
        to_datum(document(&args[0], budget)?.get(usize::try_from(args[1].integer()).unwrap_or(usize::MAX)))
    }),
    ("set_field", "text, text, text -> text", |args, budget| {
        let mut root = document(&args[0], budget)?;
        let new = document(&args[2], budget)?;
        if let Some(target) = path(args[1].as_str())?.into_iter().try_fold(&mut root, child_mut) {
            *target = new;
        }

        text(&root.to_string())
    }),
];

/// Maximum number of steps in a path.
const STEPS_MAX: usize = 32;
/// Maximum index in a path, which bounds the arrays that SET_FIELD can create.
const INDEX_MAX: usize = 10_000;

enum Step<'a> {
    Field(&'a str),
    Index(usize),
    Last,
}

/// Parses a JSON document. An empty string is treated as `null`.
pub(super) fn document(datum: &Datum, budget: &mut Budget<'_>) -> Result<Json> {
    if datum.as_str().is_empty() {
        return Ok(Json::Null);
    }

    check_length(datum.as_str().len())?;
    // The parsed tree is temporary, but must fit in the budget. Each container initially allocates four
    // values.
    let values = |byte| match byte {
        b'[' | b'{' => 4,
        b',' | b':' => 1,
        _ => 0,
    };
    let bytes = datum.as_str().bytes().map(values).sum::<usize>() * size_of::<Json>();
    budget.hold(bytes)?;
    budget.release(bytes);
    budget.spend(datum.as_str().len())?;
    serde_json::from_str(datum.as_str()).map_err(|error| SqlError::value(format!("invalid JSON: {error}")))
}

fn path(text: &str) -> Result<Vec<Step<'_>>> {
    let invalid_path = || {
        SqlError::value(format!(
            "invalid JSON path '{text:.40}'; expected a path such as a.b[2].c, with indexes up to \
             {INDEX_MAX}"
        ))
    };

    check_length(text.len())?;
    let mut steps = Vec::new();
    for part in text.split('.') {
        let mut pieces = part.split('[');
        if let Some(name) = pieces.next()
            && !name.is_empty()
        {
            steps.push(Step::Field(name));
        }
        for piece in pieces {
            steps.push(match piece.strip_suffix(']').ok_or_else(invalid_path)? {
                "-1" => Step::Last,
                index => Step::Index(
                    index.parse().ok().filter(|index| *index <= INDEX_MAX).ok_or_else(invalid_path)?,
                ),
            });
        }
    }

    if steps.len() > STEPS_MAX { Err(invalid_path()) } else { Ok(steps) }
}

/// Converts a JSON value to a SQL string. JSON strings are returned without quotes.
fn to_datum(json: Option<&Json>) -> Result<Datum> {
    match json {
        None | Some(Json::Null) => Ok(Datum::Null),
        Some(Json::String(string)) => text(string),
        Some(other) => text(&other.to_string()),
    }
}

/// Returns the child that `step` selects, creating it if necessary. Index -1 appends. Returns `None` if
/// `json` is of the wrong type for the step.
fn child_mut<'j>(json: &'j mut Json, step: Step<'_>) -> Option<&'j mut Json> {
    if json.is_null() {
        *json = if let Step::Field(_) = step {
            Json::Object(Default::default())
        } else {
            Json::Array(Vec::new())
        };
    }

    let index = match step {
        Step::Field(name) => return Some(json.as_object_mut()?.entry(name).or_insert(Json::Null)),
        Step::Index(index) => index,
        Step::Last => json.as_array()?.len(),
    };

    let array = json.as_array_mut()?;
    array.resize(array.len().max(index + 1), Json::Null);
    array.get_mut(index)
}
