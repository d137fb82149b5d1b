//! VoltDB's functions of texts that are JSON. A path is like `a.b[2].c`; the index -1 is the last one.

use super::{
    MeteredEntry,
    text::{check_length, text},
};
use crate::{Datum, SqlError, budget::Budget, error::Result};
use serde_json::Value as Json;

pub(super) const METERED: &[MeteredEntry] = &[
    ("field", "text, text -> text", |a, budget| {
        let document = document(&a[0], budget)?;
        shown(path(a[1].as_str())?.into_iter().try_fold(&document, |json, step| match step {
            Step::Field(name) => json.get(name),
            Step::Last => json.as_array()?.last(),
            Step::Index(index) => json.get(index),
        }))
    }),
    ("array_element", "text, bigint -> text", |a, budget| {
        shown(document(&a[0], budget)?.get(usize::try_from(a[1].integer()).unwrap_or(usize::MAX)))
    }),
    ("array_length", "text -> bigint", |a, budget| {
        Ok(document(&a[0], budget)?.as_array().map(|array| array.len() as i64).into())
    }),
    ("set_field", "text, text, text -> text", |a, budget| {
        let mut whole = document(&a[0], budget)?;
        let new = document(&a[2], budget)?;
        if let Some(place) = path(a[1].as_str())?.into_iter().try_fold(&mut whole, place) {
            *place = new;
        }
        text(&whole.to_string())
    }),
];

/// A path has at most so many steps, and SET_FIELD makes no longer array than the highest index allows.
const STEPS_MAX: usize = 32;
const INDEX_MAX: usize = 10_000;

enum Step<'a> {
    Field(&'a str),
    Index(usize),
    Last,
}

/// An empty text has no fields.
fn document(datum: &Datum, budget: &mut Budget<'_>) -> Result<Json> {
    if datum.as_str().is_empty() {
        return Ok(Json::Null);
    }
    check_length(datum.as_str().len())?;
    // The tree is dropped when the function returns, but it has to fit. A container allocates four values.
    let values = |byte| match byte {
        b'[' | b'{' => 4,
        b',' | b':' => 1,
        _ => 0,
    };
    let bytes = datum.as_str().bytes().map(values).sum::<usize>() * size_of::<Json>();
    budget.hold(bytes)?;
    budget.release(bytes);
    budget.spend(datum.as_str().len())?;
    serde_json::from_str(datum.as_str())
        .map_err(|error| SqlError::value(format!("a text is no JSON: {error}")))
}

fn path(text: &str) -> Result<Vec<Step<'_>>> {
    let wrong =
        || SqlError::value(format!("'{text:.40}' is no path; write a.b[2].c, with indexes to {INDEX_MAX}"));
    check_length(text.len())?;
    let mut steps = Vec::new();
    for part in text.split('.') {
        let mut pieces = part.split('[');
        steps.extend(pieces.next().filter(|name| !name.is_empty()).map(Step::Field));
        for piece in pieces {
            steps.push(match piece.strip_suffix(']').ok_or_else(wrong)? {
                "-1" => Step::Last,
                index => {
                    Step::Index(index.parse().ok().filter(|index| *index <= INDEX_MAX).ok_or_else(wrong)?)
                }
            });
        }
    }
    if steps.len() > STEPS_MAX { Err(wrong()) } else { Ok(steps) }
}

/// A string is its text, without quotes.
fn shown(json: Option<&Json>) -> Result<Datum> {
    match json {
        None | Some(Json::Null) => Ok(Datum::Null),
        Some(Json::String(string)) => text(string),
        Some(other) => text(&other.to_string()),
    }
}

/// Makes the place that a step leads to; the index -1 appends. `None`: a value of another kind is in the way.
fn place<'j>(json: &'j mut Json, step: Step<'_>) -> Option<&'j mut Json> {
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
