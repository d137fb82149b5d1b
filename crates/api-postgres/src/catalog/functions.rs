//! PostgreSQL's functions about its catalogue and its session. The functions of the dialect itself are the
//! engine's. It never knows: rows of the user's tables.

use super::{
    CatalogContext, PG_CATALOG, PUBLIC,
    references::{self, name_parts},
    relations::{CONSTRAINT_OFFSET, KEYWORDS, Kind, Relation, quote_name, quote_text},
    table::array,
};
use crate::{
    settings::{self, SERVER_VERSION},
    types,
};
use std::sync::Arc;
use tollgate_registry::privileges::Permission;
use tollgate_schema::types::VALUE_BYTES_MAX;
use tollgate_services::status::storage::TableStatus;
use tollgate_sql::{Column, Datum, Function, SqlError, SqlType, TableFunction};

type Outcome = Result<Datum, SqlError>;

/// Names between blanks, a signature as [`Function::new`] reads it, and the code.
type Entry = (&'static str, &'static str, fn(&CatalogContext, &[Datum]) -> Outcome);

const SESSION: &[Entry] = &[
    ("version", "-> text", |_, _| {
        Ok(format!("PostgreSQL {SERVER_VERSION} on {}", std::env::consts::ARCH).into())
    }),
    ("current_database current_catalog", "-> text", |facts, _| Ok(facts.database().into())),
    ("current_user session_user current_role user", "-> text", |facts, _| Ok(facts.user().into())),
    ("current_schema", "-> text", |_, _| Ok(PUBLIC.name.into())),
    ("current_schemas", "boolean -> text[]", |_, a| {
        Ok(array((a[0] == true.into()).then_some(PG_CATALOG.name).into_iter().chain([PUBLIC.name])))
    }),
    ("current_setting", "text, boolean? -> text", |facts, a| match settings::find(a[0].as_str()) {
        Ok(setting) => Ok(facts.viewer.settings.value(setting).into()),
        Err(_) if a.get(1) == Some(&true.into()) => Ok(Datum::Null),
        Err(error) => Err(SqlError::value(error.message)),
    }),
    // A query has no way back to its session.
    ("set_config", "text, text, boolean -> text", |facts, a| {
        let (name, mut settings) = (a[0].as_str(), facts.viewer.settings.clone());
        let warning =
            settings.set(name, Some(a[1].as_str()), false).map_err(|error| SqlError::value(error.message))?;
        if warning.is_some() || settings.get(name) != facts.viewer.settings.get(name) {
            return Err(SqlError::value(format!("set_config cannot change {name}: use SET")));
        }
        Ok(settings.get(name).into())
    }),
    ("pg_backend_pid", "-> integer", |facts, _| Ok(i64::from(facts.viewer.process).into())),
    ("pg_postmaster_start_time", "-> timestamp", |facts, _| {
        Ok(Datum::Timestamp(facts.context.started_ms * 1000))
    }),
    // Sessions are at the leader.
    ("pg_is_in_recovery pg_is_wal_replay_paused", "-> boolean", |_, _| Ok(false.into())),
    ("pg_my_temp_schema", "-> oid", |_, _| Ok(0.into())),
    ("pg_advisory_unlock_all", "-> text", |_, _| Ok("".into())),
    (
        "pg_encoding_to_char",
        "bigint -> text",
        |_, a| Ok(if a[0].integer() == 6 { "UTF8" } else { "" }.into()),
    ),
    ("pg_client_encoding getdatabaseencoding", "-> text", |_, _| Ok("UTF8".into())),
];

const NAMES: &[Entry] = &[
    ("quote_ident", "text -> text", |_, a| Ok(quote_name(a[0].as_str()).into())),
    ("quote_literal", "printable -> text", |_, a| Ok(quote_text(a[0].as_str()).into())),
    ("parse_ident", "text -> text[]", |_, a| Ok(array(name_parts(a[0].as_str())))),
    ("format", "text, printable...? => text", |_, a| format(a[0].as_str(), &a[1..])),
    ("format_type", "oid, bigint => text", |_, a| {
        let modifier = if a[1].is_null() { -1 } else { a[1].integer() };
        let name = u32::try_from(a[0].integer()).ok().and_then(|oid| types::format(oid, modifier));
        Ok((!a[0].is_null()).then(|| name.unwrap_or("???".to_string())).into())
    }),
    ("pg_get_userbyid", "oid -> text", |facts, a| {
        let role = facts.roles().into_iter().find(|role| role.oid == a[0].integer());
        Ok(role.map_or_else(|| format!("unknown (OID={})", a[0]), |role| role.name).into())
    }),
    ("pg_table_is_visible", "oid -> boolean", |facts, a| {
        Ok(relation(facts, a).map(Relation::is_visible).into())
    }),
    (
        "pg_type_is_visible pg_function_is_visible pg_collation_is_visible pg_opclass_is_visible \
         pg_statistics_obj_is_visible",
        "oid -> boolean",
        |_, _| Ok(true.into()),
    ),
    // The fields of what `_pg_expandarray` gives.
    (".x", "bigint[] -> bigint", |_, a| Ok(a[0].elements().first().cloned().into())),
    (".n", "bigint[] -> integer", |_, a| Ok(a[0].elements().get(1).cloned().into())),
    ("json_build_object", "any...? => text", |_, a| json_object(a)),
];

const DEFINITIONS: &[Entry] = &[
    // An expression is kept as its text.
    ("pg_get_expr", "text, oid, boolean? -> text", |_, a| Ok(a[0].clone())),
    ("pg_get_indexdef", "oid, bigint?, boolean? -> text", |facts, a| {
        let definition =
            relation(facts, a).and_then(|index| match a.get(1).filter(|column| column.integer() != 0) {
                Some(column) => index.attribute(column).map(|attribute| quote_name(&attribute.name)),
                None => index.index_definition(a.get(2) == Some(&true.into())),
            });
        Ok(definition.into())
    }),
    ("pg_get_constraintdef", "oid, boolean? -> text", |facts, a| {
        let index = facts.relation(a[0].integer().saturating_sub(CONSTRAINT_OFFSET));
        let text = |index: &Relation| {
            Some(format!("{} ({})", index.index()?.constraint?.words(), index.column_list()))
        };
        Ok(index.and_then(text).into())
    }),
    ("pg_get_viewdef", "any, any? -> text", |facts, a| match named_relation(facts, &a[0])? {
        Some(Relation { kind: Kind::View(query), .. }) => Ok(query.as_deref().into()),
        _ => Ok(Datum::Null),
    }),
    ("pg_get_function_arguments pg_get_function_identity_arguments", "oid -> text", |facts, a| {
        Ok(facts.routine(a[0].integer()).map(|routine| routine.parameter_list()).into())
    }),
    ("pg_get_functiondef", "oid -> text", |facts, a| {
        let routine = facts.routine(a[0].integer());
        Ok(routine
            .and_then(|routine| Some(format!("CREATE PROCEDURE {} AS {}", routine.name, routine.sql?)))
            .into())
    }),
    ("obj_description", "oid, text? -> text", |facts, a| {
        Ok(relation(facts, a).and_then(|relation| relation.description.as_deref()).into())
    }),
    ("col_description", "oid, bigint -> text", |facts, a| {
        Ok(relation(facts, a).and_then(|relation| relation.attribute(&a[1])?.description).into())
    }),
    // There is nothing of these kinds.
    (
        "pg_get_function_result pg_get_function_sqlbody pg_get_partkeydef pg_get_ruledef pg_get_triggerdef \
         pg_get_serial_sequence pg_get_statisticsobjdef_columns pg_get_partition_constraintdef \
         pg_tablespace_location shobj_description",
        "any, any? -> text",
        |_, _| Ok(Datum::Null),
    ),
    ("pg_relation_is_publishable", "any -> boolean", |_, _| Ok(false.into())),
    ("pg_stat_get_numscans", "oid -> bigint", |_, _| Ok(Datum::Null)),
];

const SIZES: &[Entry] = &[
    ("pg_relation_size pg_table_size", "any, text? -> bigint", |facts, a| {
        bytes(facts, a, |usage| usage.row_bytes + usage.tail_bytes)
    }),
    ("pg_indexes_size", "any -> bigint", |facts, a| bytes(facts, a, |usage| usage.index_bytes)),
    ("pg_total_relation_size", "any -> bigint", |facts, a| bytes(facts, a, all_bytes)),
    ("pg_database_size", "any -> bigint", |facts, _| {
        let usages = facts.relations().iter().filter_map(|relation| facts.usage(relation));
        Ok((usages.map(all_bytes).sum::<u64>() as i64).into())
    }),
    ("pg_size_pretty", "number -> text", |_, a| {
        let sizes = (0..).zip(["bytes", "kB", "MB", "GB", "TB"]);
        let mut sizes = sizes.map(|(power, unit)| ((a[0].float() / 1024_f64.powi(power)).round(), unit));
        let (size, unit) =
            sizes.find(|(size, unit)| size.abs() < 10_240.0 || *unit == "TB").expect("TB is there");
        Ok(format!("{size} {unit}").into())
    }),
];

const PRIVILEGES: &[Entry] = &[
    ("has_table_privilege has_any_column_privilege", "any, any, text? -> boolean", |facts, a| {
        table_privilege(facts, about_caller(facts, a, 2)?)
    }),
    ("has_column_privilege", "any, any, any, text? -> boolean", |facts, a| {
        table_privilege(facts, about_caller(facts, a, 3)?)
    }),
    (
        "has_schema_privilege has_database_privilege has_tablespace_privilege has_type_privilege",
        "any, any, text? -> boolean",
        |facts, a| {
            let asked = about_caller(facts, a, 2)?;
            let may_create = facts.may(Permission::Admin) && asks_for(asked, "CREATE");
            Ok((may_create || asks_for(asked, "USAGE") || asks_for(asked, "CONNECT")).into())
        },
    ),
    ("has_function_privilege", "any, any, text? -> boolean", |facts, a| {
        Ok(facts
            .routine(references::resolve(facts, "regproc", &about_caller(facts, a, 2)?[0])?)
            .is_some()
            .into())
    }),
];

pub(super) fn named(facts: &Arc<CatalogContext>, name: &str) -> Vec<Function> {
    let entries = [SESSION, NAMES, DEFINITIONS, SIZES, PRIVILEGES].into_iter().flatten();
    let entries = entries.filter(|(names, ..)| names.split(' ').any(|known| known == name));
    let functions = entries.map(|&(_, signature, code)| {
        let facts = facts.clone();
        Function::new(name, signature, move |arguments| code(&facts, arguments))
    });
    functions.chain(references::lookup(facts, name)).collect()
}

pub(super) fn table_function(name: &str, arguments: &[SqlType]) -> Option<TableFunction> {
    let text = |name| Column::new(name, SqlType::Text);
    match (name, arguments) {
        ("pg_get_keywords", []) => {
            Some(TableFunction::new(name, Vec::new(), vec![text("word"), text("catcode")], |_| {
                Ok(Box::new(KEYWORDS.split(' ').map(|word| vec![word.into(), "R".into()])))
            }))
        }
        // The engine has no records, so each element and its position are an array.
        ("_pg_expandarray", [_]) => {
            let numbers = SqlType::BigInt.array();
            Some(TableFunction::new(name, vec![numbers], vec![Column::new(name, numbers)], |arguments| {
                let numbered = (1_i64..).zip(arguments[0].elements().to_vec());
                Ok(Box::new(numbered.map(|(position, element)| vec![array([element, position.into()])])))
            }))
        }
        _ => None,
    }
}

fn relation<'a>(facts: &'a CatalogContext, arguments: &[Datum]) -> Option<&'a Relation> {
    facts.relation(arguments[0].integer())
}

/// Many functions take a relation's name or its number.
fn named_relation<'a>(facts: &'a CatalogContext, name: &Datum) -> Result<Option<&'a Relation>, SqlError> {
    Ok(facts.relation(references::resolve(facts, "regclass", name)?))
}

fn all_bytes(usage: &TableStatus) -> u64 {
    usage.row_bytes + usage.tail_bytes + usage.index_bytes
}

/// The memory of an index is counted with its table's, so its own is NULL.
fn bytes(facts: &CatalogContext, arguments: &[Datum], part: fn(&TableStatus) -> u64) -> Outcome {
    let usage = named_relation(facts, &arguments[0])?.and_then(|relation| facts.usage(relation));
    Ok(usage.map(|usage| part(usage) as i64).into())
}

/// The last `count` arguments. One before them names a user, and that has to be the caller.
fn about_caller<'a>(
    facts: &CatalogContext,
    arguments: &'a [Datum],
    count: usize,
) -> Result<&'a [Datum], SqlError> {
    match arguments.split_at(arguments.len() - count) {
        ([user], _) if user.as_str() != facts.user() && user.integer() != facts.user_oid() => {
            Err(SqlError::value(
                "only the privileges of current_user are told; `tollgate user list` has the others",
            ))
        }
        (_, rest) => Ok(rest),
    }
}

fn asks_for(arguments: &[Datum], privilege: &str) -> bool {
    let mut asked = arguments.last().map_or("", Datum::as_str).split(',');
    asked.any(|word| word.trim().eq_ignore_ascii_case(privilege))
}

fn table_privilege(facts: &CatalogContext, arguments: &[Datum]) -> Outcome {
    let privileges = named_relation(facts, &arguments[0])?.map(|relation| facts.privileges(relation));
    Ok(privileges.map(|privileges| privileges.iter().any(|(_, word)| asks_for(arguments, word))).into())
}

/// `%s` is a text, `%I` a name and `%L` a literal.
fn format(pattern: &str, values: &[Datum]) -> Outcome {
    let (mut text, mut letters, mut values) = (String::new(), pattern.chars(), values.iter());
    while let Some(letter) = letters.next() {
        let kind = if letter == '%' { letters.next() } else { None };
        let mut value = || values.next().ok_or_else(|| SqlError::value("format has too few arguments"));
        match kind {
            None | Some('%') => text.push(letter),
            Some('s') => text += value()?.as_str(),
            Some('I') => text += &quote_name(value()?.as_str()),
            Some('L') => {
                text += &Some(value()?)
                    .filter(|it| !it.is_null())
                    .map_or("NULL".into(), |it| quote_text(it.as_str()))
            }
            Some(other) => {
                return Err(SqlError::value(format!("format knows %s, %I, %L and %%, not %{other}")));
            }
        }
        if text.len() > VALUE_BYTES_MAX as usize {
            return Err(SqlError::value("the text of format is too long"));
        }
    }
    Ok(text.into())
}

fn json_object(arguments: &[Datum]) -> Outcome {
    let limit = VALUE_BYTES_MAX as usize;
    if arguments.iter().map(Datum::bytes).sum::<usize>() > limit {
        return Err(SqlError::value(format!("the arguments of json_build_object exceed {limit} bytes")));
    }
    let members = arguments.chunks_exact(2).map(|pair| {
        let value = match &pair[1] {
            Datum::Null => serde_json::Value::Null,
            Datum::Boolean(truth) => (*truth).into(),
            Datum::Integer(number) => (*number).into(),
            number @ (Datum::Float(_) | Datum::Decimal(_)) => number.float().into(),
            other => other.to_string().into(),
        };
        (pair[0].to_string(), value)
    });
    Ok(serde_json::Value::Object(members.collect()).to_string().into())
}
