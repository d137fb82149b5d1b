//! Functions and operators that return a modified JSON value.

use super::{
    strings,
    tree::{Json, Kind, Style, subscript},
    wrong_kind,
};
use crate::{Datum, SqlError, budget::Budget, error::Result, postgres::MeteredEntry};

pub(super) const METERED: &[MeteredEntry] = &[
    ("|| jsonb_concat", "jsonb, jsonb -> jsonb", |args, budget| {
        let both = [Json::from_datum(&args[0], budget)?, Json::from_datum(&args[1], budget)?];
        let kind = if both.iter().all(|json| json.kind == Kind::Object) { Kind::Object } else { Kind::Array };
        let children =
            both.into_iter().flat_map(|json| if json.kind == kind { json.children } else { vec![json] });
        Json { kind, text: "", key: "".into(), children: children.collect() }.into_jsonb()
    }),
    ("-", "jsonb, text -> jsonb", |args, budget| remove_keys(&args[0], &args[1..], budget)),
    ("-", "jsonb, text[] -> jsonb", |args, budget| remove_keys(&args[0], args[1].elements(), budget)),
    ("-", "jsonb, int4 -> jsonb", |args, budget| {
        let mut json = super::require(Kind::Array, &args[0], budget)?;
        if let Some(index) = json.element(args[1].integer()) {
            json.children.remove(index);
        }
        json.into_jsonb()
    }),
    ("#-", "jsonb, text[] -> jsonb", |args, budget| edit(args, Edit::Remove, budget)),
    ("jsonb_set", "jsonb, text[], jsonb, bool? -> jsonb", |args, budget| {
        edit(args, if args.get(3) == Some(&false.into()) { Edit::Replace } else { Edit::Set }, budget)
    }),
    ("jsonb_insert", "jsonb, text[], jsonb, bool? -> jsonb", |args, budget| {
        edit(args, Edit::Insert { is_after: args.get(3) == Some(&true.into()) }, budget)
    }),
    ("jsonb_strip_nulls", "jsonb -> jsonb", |args, budget| {
        strip_nulls(Json::from_datum(&args[0], budget)?).into_jsonb()
    }),
    ("json_strip_nulls", "json -> json", |args, budget| {
        strip_nulls(Json::from_datum(&args[0], budget)?).format(Style::Compact).map(Datum::from)
    }),
    ("jsonb_pretty", "jsonb -> text", |args, budget| {
        Json::from_datum(&args[0], budget)?.format(Style::Indented).map(Datum::from)
    }),
];

#[derive(Clone, Copy)]
enum Edit {
    Remove,
    Replace,
    /// Replaces the value, or adds it if it is missing.
    Set,
    Insert {
        is_after: bool,
    },
}

fn container<'t>(datum: &'t Datum, budget: &mut Budget<'_>) -> Result<Json<'t>> {
    let json = Json::from_datum(datum, budget)?;
    if json.kind.is_scalar() { Err(wrong_kind("object or array", json.kind)) } else { Ok(json) }
}

fn remove_keys(datum: &Datum, keys: &[Datum], budget: &mut Budget<'_>) -> Result<Datum> {
    let mut json = container(datum, budget)?;
    let keys = strings(keys, budget)?;
    json.children.retain(|child| super::label(json.kind, child).is_none_or(|label| !keys.contains(&*label)));
    json.into_jsonb()
}

fn strip_nulls(json: Json<'_>) -> Json<'_> {
    let retained =
        json.children.into_iter().filter(|child| json.kind == Kind::Array || child.kind != Kind::Null);
    Json { children: retained.map(strip_nulls).collect(), ..json }
}

/// Applies an edit. The arguments are the document, the path and, except for a removal, the new value.
fn edit(arguments: &[Datum], edit: Edit, budget: &mut Budget<'_>) -> Result<Datum> {
    let mut root = container(&arguments[0], budget)?;
    let path = arguments[1].elements();
    if root.children.is_empty() && matches!(edit, Edit::Remove | Edit::Replace) {
        return Ok(arguments[0].clone());
    }

    let mut json = &mut root;
    for (position, step) in (1..).zip(path) {
        let key = step.as_str();
        let is_array = json.kind == Kind::Array;
        if step.is_null() {
            return Err(SqlError::coded("22004", format!("path element {position} must not be NULL")));
        } else if is_array && subscript(key).is_none() {
            return Err(SqlError::coded(
                "22P02",
                format!("path element {position} must be an integer, found '{key:.40}'"),
            ));
        }

        let replaced = match (json.step(key), edit) {
            (Some(index), _) if position < path.len() => {
                json = &mut json.children[index];
                continue;
            }
            (Some(_), Edit::Insert { .. }) if !is_array => {
                return Err(SqlError::coded(
                    "22023",
                    format!("key '{key:.40}' exists; use jsonb_set to replace it"),
                ));
            }
            (Some(index), Edit::Insert { is_after: true }) => index + 1..index + 1,
            (Some(index), Edit::Insert { is_after: false }) => index..index,
            (Some(index), _) => index..index + 1,
            (None, Edit::Remove | Edit::Replace) => break,
            (None, _) if position < path.len() || json.kind.is_scalar() => break,
            (None, _) if subscript(key) < Some(0) => 0..0,
            (None, _) => json.children.len()..json.children.len(),
        };

        let new = arguments.get(2).map(|new| Json::from_datum(new, budget)).transpose()?;
        json.children.splice(replaced, new.map(|new| Json { key: key.into(), ..new }));
    }

    root.into_jsonb()
}
