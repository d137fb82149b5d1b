//! The types that only a catalogue has: `regclass` and its like, which compare as numbers and print as names,
//! and `int2vector`. It never knows: which columns have them.

use super::{CatalogContext, NAMESPACES, relations::quote_name};
use crate::{tokens::Tokens, types};
use std::sync::Arc;
use tollgate_sql::{Datum, ErrorKind, Function, SqlError, SqlType};

/// The name of a type, the number of a name in its parts, and the name of a number.
type ReferenceType =
    (&'static str, fn(&CatalogContext, &[String]) -> Option<i64>, fn(&CatalogContext, i64) -> Option<String>);

const REFERENCE_TYPES: [ReferenceType; 5] = [
    (
        "regclass",
        |facts, name| facts.relation_named(name).map(|relation| relation.oid),
        |facts, oid| {
            let relation = facts.relation(oid)?;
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
        |facts, name| facts.roles().iter().find(|role| name == [role.name.as_str()]).map(|role| role.oid),
        |facts, oid| facts.roles().iter().find(|role| role.oid == oid).map(|role| quote_name(&role.name)),
    ),
    (
        "regproc",
        |facts, name| {
            let mut known =
                type_functions().chain(facts.routines().map(|routine| (routine.oid, routine.name)));
            known.find(|(_, known)| Some(known) == name.last()).map(|(oid, _)| oid)
        },
        |facts, oid| match facts.routine(oid) {
            Some(routine) => Some(routine.name),
            None => type_functions().find(|(known, _)| *known == oid).map(|(_, name)| name),
        },
    ),
];

/// Drivers tell types apart by the names of the functions that read and write them in PostgreSQL.
const TYPE_FUNCTIONS: [&str; 4] = ["in", "out", "recv", "send"];

/// The numbers of those four for a type; for 0, those of all arrays.
pub(super) fn type_function_oids(type_oid: u32) -> [i64; 4] {
    [0, 1, 2, 3].map(|function| 7000 + i64::from(type_oid) * 4 + function)
}

fn type_functions() -> impl Iterator<Item = (i64, String)> {
    let types = types::TYPES.iter().map(|known| (known.oid, known.name)).chain([(0, "array")]);
    types.flat_map(|(oid, name)| {
        let has_gap = ["array", "record", "json", "date", "timestamp", "timestamptz", "interval", "numeric"]
            .contains(&name);
        let names =
            TYPE_FUNCTIONS.map(|function| format!("{name}{}{function}", if has_gap { "_" } else { "" }));
        type_function_oids(oid).into_iter().zip(names)
    })
}

fn type_oid(name: &str) -> Option<i64> {
    let known = types::TYPES.iter().find(|known| known.name == name || known.long_name == name);
    known.map(|known| known.oid).or_else(|| SqlType::named(name).map(types::oid_of)).map(i64::from)
}

/// The parts of a name as SQL writes it. The words of a type's name stay together.
pub(super) fn name_parts(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    for token in Tokens::new(text) {
        let last = parts.last_mut().expect("there is one from the start");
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

/// How a value of one of these types that is not NULL becomes its text.
fn to_text(sql_type: SqlType) -> Option<impl Fn(&CatalogContext, &Datum) -> Datum + use<>> {
    let name_of = match sql_type {
        SqlType::Reference(kind) => Some(REFERENCE_TYPES.get(usize::from(kind))?.2),
        SqlType::Vector => None,
        _ => return None,
    };
    Some(move |facts: &CatalogContext, datum: &Datum| match (name_of, datum.integer()) {
        (None, _) => datum.elements().iter().map(Datum::to_string).collect::<Vec<_>>().join(" ").into(),
        (Some(_), 0) => "-".into(),
        (Some(name_of), oid) => name_of(facts, oid).unwrap_or_else(|| oid.to_string()).into(),
    })
}

/// The number that a datum is, or that it names in the way of that type.
pub(super) fn resolve(facts: &CatalogContext, type_name: &str, datum: &Datum) -> Result<i64, SqlError> {
    let Datum::Text(text) = datum else { return Ok(datum.integer()) };
    let (_, oid_of, _) = REFERENCE_TYPES[kind_named(type_name).expect("a name of REFERENCE_TYPES")];
    text.parse().ok().or_else(|| oid_of(facts, &name_parts(text))).ok_or_else(|| {
        let kind = if type_name == "regclass" { ErrorKind::UnknownTable } else { ErrorKind::Value };
        SqlError::new(kind, format!("there is no {} {text:.80}", &type_name["reg".len()..]))
    })
}

/// A cast to one of these types, or from one of them to a text.
pub(super) fn cast(facts: &Arc<CatalogContext>, from: SqlType, to: &str) -> Option<Function> {
    let facts = facts.clone();
    if let Some(to_text) = to_text(from).filter(|_| SqlType::named(to) == Some(SqlType::Text)) {
        return Some(Function::new(to, "any -> text", move |arguments| Ok(to_text(&facts, &arguments[0]))));
    }
    let (type_name, ..) = REFERENCE_TYPES[kind_named(to)?];
    let signature = if from.is_integer() { "bigint -> bigint" } else { "text -> bigint" };
    let code = move |arguments: &[Datum]| resolve(&facts, type_name, &arguments[0]).map(Datum::Integer);
    Some(Function::new(to, signature, code).giving(type_named(to)?))
}

/// `to_regclass` and its like, which give NULL where a cast would fail.
pub(super) fn lookup(facts: &Arc<CatalogContext>, name: &str) -> Option<Function> {
    let (facts, (type_name, ..)) = (facts.clone(), REFERENCE_TYPES[kind_named(name.strip_prefix("to_")?)?]);
    let code = move |arguments: &[Datum]| Ok(resolve(&facts, type_name, &arguments[0]).ok().into());
    Some(Function::new(name, "text -> bigint", code).giving(type_named(type_name)?))
}
