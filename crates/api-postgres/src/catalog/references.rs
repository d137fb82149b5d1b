//! Catalog-only types: `int2vector` and the OID alias types such as `regclass`, which compare as numbers and
//! are displayed as names.

use super::{CatalogContext, NAMESPACES, relations::quote_name};
use crate::types;
use std::sync::Arc;
use tollgate_schema::lexer::Lexer;
use tollgate_sql::{Datum, ErrorKind, Function, SqlError, SqlType};

/// An OID alias type: its name, a lookup from qualified name to OID, and a lookup from OID to name.
type ReferenceType =
    (&'static str, fn(&CatalogContext, &[String]) -> Option<i64>, fn(&CatalogContext, i64) -> Option<String>);

const REFERENCE_TYPES: [ReferenceType; 5] = [
    (
        "regclass",
        |cx, name| cx.relation_named(name).map(|relation| relation.oid),
        |cx, oid| {
            let relation = cx.relation(oid)?;
            let schema = (!relation.is_visible()).then(|| format!("{}.", relation.namespace.name));
            Some(schema.unwrap_or_default() + &quote_name(&relation.name))
        },
    ),
    ("regtype", |_, name| type_oid(name.last()?), |_, oid| types::format(oid.try_into().ok()?, -1)),
    (
        "regnamespace",
        |_, name| NAMESPACES.iter().find(|namespace| name == [namespace.name]).map(|namespace| namespace.oid),
        |_, oid| NAMESPACES.iter().find(|namespace| namespace.oid == oid).map(|found| found.name.to_string()),
    ),
    (
        "regrole",
        |cx, name| cx.roles().iter().find(|role| name == [role.name.as_str()]).map(|role| role.oid),
        |cx, oid| cx.roles().iter().find(|role| role.oid == oid).map(|role| quote_name(&role.name)),
    ),
    (
        "regproc",
        |cx, name| {
            let mut known = type_functions().chain(cx.routines().map(|routine| (routine.oid, routine.name)));
            known.find(|(_, known)| Some(known) == name.last()).map(|(oid, _)| oid)
        },
        |cx, oid| match cx.routine(oid) {
            Some(routine) => Some(routine.name),
            None => type_functions().find(|(known, _)| *known == oid).map(|(_, name)| name),
        },
    ),
];

/// Suffixes of a type's I/O functions. Some drivers identify types by the names of these functions.
const TYPE_FUNCTIONS: [&str; 4] = ["in", "out", "recv", "send"];

/// Returns the OIDs of a type's four I/O functions. A `type_oid` of 0 selects the functions shared by all
/// array types.
pub(super) fn type_function_oids(type_oid: u32) -> [i64; 4] {
    [0, 1, 2, 3].map(|function| 7000 + i64::from(type_oid) * 4 + function)
}

fn type_functions() -> impl Iterator<Item = (i64, String)> {
    let types = types::TYPES.iter().map(|known| (known.oid, known.name)).chain([(0, "array")]);
    types.flat_map(|(oid, name)| {
        let has_underscore = ["array", "record", "json", "date", "time", "interval", "numeric", "uuid"]
            .iter()
            .any(|prefix| name.starts_with(prefix));
        let names = TYPE_FUNCTIONS
            .map(|function| format!("{name}{}{function}", if has_underscore { "_" } else { "" }));
        type_function_oids(oid).into_iter().zip(names)
    })
}

fn type_oid(name: &str) -> Option<i64> {
    let known = types::TYPES.iter().find(|known| known.name == name || known.long_name == name);
    known.map(|known| known.oid).or_else(|| SqlType::postgres_named(name).map(types::oid_of)).map(i64::from)
}

/// Splits a qualified SQL name at its dots. A multi-word type name remains one part.
pub(super) fn name_parts(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    for token in Lexer::new(text) {
        let last = parts.last_mut().expect("parts is never empty");
        match token.text {
            "." => parts.push(String::new()),
            "[" | "]" => *last += token.text,
            _ if last.is_empty() => *last = token.value(),
            _ => *last += &format!(" {}", token.value()),
        }
    }

    parts
}

fn kind_named(name: &str) -> Option<usize> {
    REFERENCE_TYPES.iter().position(|(known, ..)| *known == name)
}

pub(super) fn type_named(name: &str) -> Option<SqlType> {
    kind_named(name).map(|kind| SqlType::Reference(kind as u8))
}

/// Returns the function that formats a non-NULL value, or `None` if `sql_type` is not a catalog-only type.
fn to_text(sql_type: SqlType) -> Option<impl Fn(&CatalogContext, &Datum) -> Datum + use<>> {
    let name_of = match sql_type {
        SqlType::Reference(kind) => Some(REFERENCE_TYPES.get(usize::from(kind))?.2),
        SqlType::Vector => None,
        _ => return None,
    };

    Some(move |cx: &CatalogContext, datum: &Datum| match (name_of, datum.integer()) {
        (None, _) => datum.elements().iter().map(Datum::to_string).collect::<Vec<_>>().join(" ").into(),
        (Some(_), 0) => "-".into(),
        (Some(name_of), oid) => name_of(cx, oid).unwrap_or_else(|| oid.to_string()).into(),
    })
}

/// Converts `datum`, which is a number or an object name, to an OID of the alias type `type_name`.
pub(super) fn resolve(cx: &CatalogContext, type_name: &str, datum: &Datum) -> Result<i64, SqlError> {
    let Datum::Text(text) = datum else { return Ok(datum.integer()) };
    let (_, oid_of, _) =
        REFERENCE_TYPES[kind_named(type_name).expect("the type is listed in REFERENCE_TYPES")];

    text.parse().ok().or_else(|| oid_of(cx, &name_parts(text))).ok_or_else(|| {
        let kind = if type_name == "regclass" { ErrorKind::UnknownTable } else { ErrorKind::Value };
        SqlError::new(kind, format!("{} {text:.80} does not exist", &type_name["reg".len()..]))
    })
}

/// Returns the cast to an OID alias type, or from a catalog-only type to `text`.
pub(super) fn cast(cx: &Arc<CatalogContext>, from: SqlType, to: &str) -> Option<Function> {
    let cx = cx.clone();
    if let Some(to_text) = to_text(from)
        && SqlType::named(to) == Some(SqlType::Text)
    {
        return Some(Function::new(to, "any -> text", move |arguments| Ok(to_text(&cx, &arguments[0]))));
    }

    let (type_name, ..) = REFERENCE_TYPES[kind_named(to)?];
    let signature = if from.is_integer() { "bigint -> bigint" } else { "text -> bigint" };
    let code = move |arguments: &[Datum]| resolve(&cx, type_name, &arguments[0]).map(Datum::Integer);
    Some(Function::new(to, signature, code).with_return_type(type_named(to)?))
}

/// Returns `to_regclass` or a similar function. Unlike the casts, these return NULL for an unknown name.
pub(super) fn lookup(cx: &Arc<CatalogContext>, name: &str) -> Option<Function> {
    let cx = cx.clone();
    let (type_name, ..) = REFERENCE_TYPES[kind_named(name.strip_prefix("to_")?)?];
    let code = move |arguments: &[Datum]| Ok(resolve(&cx, type_name, &arguments[0]).ok().into());
    Some(Function::new(name, "text -> bigint", code).with_return_type(type_named(type_name)?))
}
