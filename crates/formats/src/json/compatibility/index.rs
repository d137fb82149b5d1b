//! Validates the keywords of a JSON Schema and resolves its references, without recursion.

use super::{Document, entries, list, type_mask};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::{collections::BTreeMap, ptr, rc::Rc};

const SUBSCHEMAS_MAX: usize = 50_000;
const URI_BYTES_MAX: usize = 512;

/// A map from the address of each subschema to the target of its `$ref`, if it has one.
pub(super) type Index<'a> = BTreeMap<*const Value, Option<&'a Value>>;

/// Validates a document and returns its index.
pub(super) fn build(document: &Document) -> Result<Index<'_>, String> {
    let root_uri = join("", id(&document.root).unwrap_or_default())?;
    // Each entry has a schema, a name for error messages, and a base URI.
    let mut pending = vec![(&document.root, "#", Rc::from(""))];
    let mut resources = BTreeMap::from([(Rc::<str>::from(""), &document.root)]);
    for (name, schema) in &document.references {
        let uri = join(&root_uri, name)?;
        resources.entry(uri.clone()).or_insert(schema);
        pending.push((schema, name, uri));
    }

    let mut index = Index::new();
    let mut unresolved = Vec::new();
    loop {
        while let Some((schema, name, mut base)) = pending.pop() {
            if index.contains_key(&ptr::from_ref(schema)) {
                continue;
            }

            index.insert(schema, None);
            if index.len() > SUBSCHEMAS_MAX {
                return Err(format!("the schema has more than {SUBSCHEMAS_MAX} subschemas"));
            }
            if !schema.is_object() && !schema.is_boolean() {
                return Err(format!("the schema at '{name:.80}' must be an object or a boolean"));
            }

            if let Some(id) = id(schema) {
                let uri = join(&base, id)?;
                resources.entry(uri.clone()).or_insert(schema);
                base = split_fragment(&uri).0.into();
            }

            for (keyword, value) in entries(schema) {
                if let Some(expected) = violation(keyword, value) {
                    return Err(format!("'{keyword}' at '{name:.80}' must be {expected}"));
                }

                match (keyword, value.as_str()) {
                    ("$ref", Some(reference)) => unresolved.push((schema, reference, base.clone())),
                    ("$anchor" | "$dynamicAnchor", Some(anchor)) => {
                        resources.insert(join(&base, &format!("#{anchor}"))?, schema);
                    }
                    _ => pending.extend(
                        children(keyword, value).into_iter().map(|(name, child)| (child, name, base.clone())),
                    ),
                }
            }
        }

        let Some((schema, reference, base)) = unresolved.pop() else { return Ok(index) };
        // A registered reference is also found by its name, whatever the `$id` of the referring schema is.
        let fallback = if reference.starts_with('#') { &base } else { &root_uri };
        let uris = [join(&base, reference)?, join(fallback, reference)?];
        let found = uris.iter().find_map(|uri| {
            let (location, fragment) = split_fragment(uri);
            let pointer = percent_decode_str(fragment).decode_utf8_lossy();
            let target = resources.get(location).and_then(|resource| resource.pointer(&pointer));
            Some((target.or(resources.get(uri).copied())?, location))
        });
        let (target, location) = found.ok_or_else(|| {
            format!("cannot resolve $ref '{reference}'; define it or add it to the schema's references")
        })?;
        index.insert(schema, Some(target));
        pending.push((target, reference, location.into()));
    }
}

fn id(schema: &Value) -> Option<&str> {
    schema["$id"].as_str().or(schema["id"].as_str())
}

fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a URI reference against `base`, which can itself be relative.
fn join(base: &str, reference: &str) -> Result<Rc<str>, String> {
    let (path, fragment) = split_fragment(reference);
    let mut segments: Vec<_> = split_fragment(base).0.split('/').collect();
    if path.contains(':') {
        segments = vec![path];
    } else if !path.is_empty() {
        let origin = if base.contains("://") { 3 } else { 0 };
        segments.truncate(if path.starts_with('/') { origin } else { origin.max(segments.len() - 1) });
        for segment in path.split('/') {
            match segment {
                "" | "." => {}
                ".." if segments.len() > origin && segments.last() != Some(&"..") => {
                    segments.truncate(segments.len() - 1)
                }
                _ => segments.push(segment),
            }
        }
    }

    let uri = format!("{}#{fragment}", segments.join("/"));
    if uri.len() > URI_BYTES_MAX {
        return Err(format!("URI '{uri:.80}...' is longer than {URI_BYTES_MAX} bytes"));
    }

    Ok(uri.trim_end_matches('#').into())
}

/// Returns the subschemas of a keyword, with their names.
fn children<'a>(keyword: &'a str, value: &'a Value) -> Vec<(&'a str, &'a Value)> {
    match keyword {
        "properties" | "patternProperties" | "definitions" | "$defs" | "dependentSchemas" => {
            entries(value).collect()
        }
        "dependencies" => entries(value).filter(|(_, child)| !is_names(child)).collect(),
        "allOf" | "anyOf" | "oneOf" | "prefixItems" | "items" if value.is_array() => {
            list(value).iter().map(|child| (keyword, child)).collect()
        }
        "items"
        | "additionalItems"
        | "unevaluatedItems"
        | "contains"
        | "additionalProperties"
        | "unevaluatedProperties"
        | "propertyNames"
        | "not"
        | "if"
        | "then"
        | "else" => vec![(keyword, value)],
        _ => Vec::new(),
    }
}

fn is_names(value: &Value) -> bool {
    value.as_array().is_some_and(|names| names.iter().all(Value::is_string))
}

/// Returns a description of the expected value if a keyword is malformed.
fn violation(keyword: &str, value: &Value) -> Option<&'static str> {
    let (is_valid, expected) = match keyword {
        "type" => (
            type_mask(value).is_some(),
            "one or more of null, boolean, integer, number, string, array and object",
        ),
        "$ref" | "$id" | "$schema" | "$anchor" | "pattern" | "format" | "title" | "description" => {
            (value.is_string(), "a string")
        }
        "properties" | "patternProperties" | "definitions" | "$defs" | "dependentSchemas"
        | "dependencies" => (value.is_object(), "an object"),
        "dependentRequired" => (
            value.is_object() && entries(value).all(|(_, names)| is_names(names)),
            "an object of string arrays",
        ),
        "allOf" | "anyOf" | "oneOf" | "prefixItems" => (!list(value).is_empty(), "a nonempty array"),
        "enum" => (value.is_array(), "an array"),
        "required" => (is_names(value), "an array of strings"),
        "uniqueItems" => (value.is_boolean(), "a boolean"),
        "minimum" | "maximum" => (value.is_number(), "a number"),
        // Draft 4 uses booleans.
        "exclusiveMinimum" | "exclusiveMaximum" => (value.is_number() || value.is_boolean(), "a number"),
        "multipleOf" => (value.as_f64().is_some_and(|number| number > 0.0), "a positive number"),
        "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties"
        | "minContains" | "maxContains" => (
            value.as_f64().is_some_and(|count| count >= 0.0 && count.fract() == 0.0),
            "a nonnegative integer",
        ),
        _ => return None,
    };

    (!is_valid).then_some(expected)
}
