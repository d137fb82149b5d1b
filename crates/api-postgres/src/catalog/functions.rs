//! PostgreSQL's system information functions: session state, object names and definitions, sizes and
//! privileges. General-purpose SQL functions are in `tollgate-scalar`.

use super::{
    CatalogContext, PG_CATALOG, PUBLIC, references,
    relations::{CONSTRAINT_OFFSET, Kind, Relation, quote_name},
    table::array,
};
use crate::{
    settings::{self, SERVER_VERSION},
    types,
};
use std::sync::Arc;
use tollgate_registry::privileges::Permission;
use tollgate_services::status::storage::TableStatus;
use tollgate_sql::{Column, Datum, Function, SqlError, SqlType, TableFunction, postgres::text::KEYWORDS};

type FunctionResult = Result<Datum, SqlError>;

/// A function definition: space-separated names, a signature in the format of `Function::new`, and the
/// implementation.
type Entry = (&'static str, &'static str, fn(&CatalogContext, &[Datum]) -> FunctionResult);

const SESSION: &[Entry] = &[
    ("version", "-> text", |_, _| {
        Ok(format!("PostgreSQL {SERVER_VERSION} on {}", std::env::consts::ARCH).into())
    }),
    ("current_database current_catalog", "-> name", |cx, _| Ok(cx.database().into())),
    ("current_user session_user current_role user", "-> name", |cx, _| Ok(cx.user().into())),
    ("current_schema", "-> name", |_, _| Ok(PUBLIC.name.into())),
    ("current_schemas", "boolean -> name[]", |_, args| {
        let includes_implicit = args[0] == true.into();
        Ok(if includes_implicit { array([PG_CATALOG.name, PUBLIC.name]) } else { array([PUBLIC.name]) })
    }),
    ("current_setting", "text, boolean? -> text", |cx, args| match settings::find(args[0].as_str()) {
        Ok(setting) => Ok(cx.viewer.settings.value(setting).into()),
        Err(_) if args.get(1) == Some(&true.into()) => Ok(Datum::Null),
        Err(error) => Err(SqlError::value(error.message)),
    }),
    // A query cannot modify its session, so `set_config` only accepts the current value.
    ("set_config", "text, text, boolean -> text", |cx, args| {
        let name = args[0].as_str();
        let mut settings = cx.viewer.settings.clone();
        let warning = settings
            .set(name, Some(args[1].as_str()), false)
            .map_err(|error| SqlError::value(error.message))?;
        if warning.is_some() || settings.get(name) != cx.viewer.settings.get(name) {
            return Err(SqlError::value(format!("set_config cannot change {name}: use SET")));
        }

        Ok(settings.get(name).into())
    }),
    ("pg_backend_pid", "-> integer", |cx, _| Ok(i64::from(cx.viewer.process).into())),
    ("pg_postmaster_start_time", "-> timestamptz", |cx, _| {
        Ok(Datum::Timestamp(cx.context.started_ms * 1000))
    }),
    // Queries run on the leader, so every node presents itself as a primary.
    ("pg_is_in_recovery pg_is_wal_replay_paused", "-> boolean", |_, _| Ok(false.into())),
    ("pg_my_temp_schema", "-> oid", |_, _| Ok(0.into())),
    // There are no temporary schemas.
    ("pg_is_other_temp_schema", "oid -> boolean", |_, _| Ok(false.into())),
    ("pg_advisory_unlock_all", "-> text", |_, _| Ok("".into())),
    ("pg_encoding_to_char", "bigint -> text", |_, args| {
        Ok(if args[0].integer() == 6 { "UTF8" } else { "" }.into())
    }),
    ("pg_client_encoding getdatabaseencoding", "-> text", |_, _| Ok("UTF8".into())),
];

const NAMES: &[Entry] = &[
    ("format_type", "oid, bigint => text", |_, args| {
        let modifier = if args[1].is_null() { -1 } else { args[1].integer() };
        let name = u32::try_from(args[0].integer()).ok().and_then(|oid| types::format(oid, modifier));
        Ok((!args[0].is_null()).then(|| name.unwrap_or("???".to_string())).into())
    }),
    ("pg_get_userbyid", "oid -> name", |cx, args| {
        let role = cx.roles().into_iter().find(|role| role.oid == args[0].integer());
        Ok(role.map_or_else(|| format!("unknown (OID={})", args[0]), |role| role.name).into())
    }),
    ("pg_table_is_visible", "oid -> boolean", |cx, args| {
        Ok(relation(cx, args).map(Relation::is_visible).into())
    }),
    (
        "pg_type_is_visible pg_function_is_visible pg_collation_is_visible pg_opclass_is_visible \
         pg_statistics_obj_is_visible",
        "oid -> boolean",
        |_, _| Ok(true.into()),
    ),
    // Field accessors for the result of `_pg_expandarray`.
    (".x", "bigint[] -> bigint", |_, args| Ok(args[0].elements().first().cloned().into())),
    (".n", "bigint[] -> integer", |_, args| Ok(args[0].elements().get(1).cloned().into())),
];

const DEFINITIONS: &[Entry] = &[
    // Expressions are already stored as SQL text.
    ("pg_get_expr", "text, oid, boolean? -> text", |_, args| Ok(args[0].clone())),
    ("pg_get_indexdef", "oid, bigint?, boolean? -> text", |cx, args| {
        let definition =
            relation(cx, args).and_then(|index| match args.get(1).filter(|column| column.integer() != 0) {
                Some(column) => index.attribute(column).map(|attribute| quote_name(&attribute.name)),
                None => index.index_definition(args.get(2) == Some(&true.into())),
            });
        Ok(definition.into())
    }),
    ("pg_get_constraintdef", "oid, boolean? -> text", |cx, args| {
        if let Some(check) = cx.check(args[0].integer()) {
            let sql = &check.definition.sql;
            let is_pretty = args.get(1) == Some(&Datum::Boolean(true));
            return Ok(if is_pretty { format!("CHECK ({sql})") } else { format!("CHECK (({sql}))") }.into());
        }

        let index = cx.relation(args[0].integer().saturating_sub(CONSTRAINT_OFFSET));
        let text = |index: &Relation| {
            let key = index.index()?;
            Some(format!("{}{} ({})", key.constraint?.keyword(), key.nulls_clause(), index.column_list()))
        };
        Ok(index.and_then(text).into())
    }),
    ("pg_get_viewdef", "any, any? -> text", |cx, args| match named_relation(cx, &args[0])? {
        Some(Relation { kind: Kind::View(query), .. }) => Ok(query.as_deref().into()),
        _ => Ok(Datum::Null),
    }),
    ("pg_get_function_arguments pg_get_function_identity_arguments", "oid -> text", |cx, args| {
        Ok(cx.routine(args[0].integer()).map(|routine| routine.parameter_list()).into())
    }),
    ("pg_get_functiondef", "oid -> text", |cx, args| {
        let routine = cx.routine(args[0].integer());
        Ok(routine.and_then(|routine| cx.definition(routine)).into())
    }),
    ("obj_description", "oid, text? -> text", |cx, args| {
        Ok(relation(cx, args).and_then(|relation| relation.description.as_deref()).into())
    }),
    ("col_description", "oid, bigint -> text", |cx, args| {
        Ok(relation(cx, args).and_then(|relation| relation.attribute(&args[1])?.description).into())
    }),
    // Tollgate has no objects of these kinds.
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
    ("pg_relation_size pg_table_size", "any, text? -> bigint", |cx, args| {
        bytes(cx, args, |usage| usage.row_bytes + usage.tail_bytes)
    }),
    ("pg_indexes_size", "any -> bigint", |cx, args| bytes(cx, args, |usage| usage.index_bytes)),
    ("pg_total_relation_size", "any -> bigint", |cx, args| bytes(cx, args, total_bytes)),
    ("pg_database_size", "any -> bigint", |cx, _| {
        let usages = cx.relations().iter().filter_map(|relation| cx.usage(relation));
        Ok((usages.map(total_bytes).sum::<u64>() as i64).into())
    }),
];

const PRIVILEGES: &[Entry] = &[
    ("has_table_privilege has_any_column_privilege", "any, any, text? -> boolean", |cx, args| {
        table_privilege(cx, strip_user_argument(cx, args, 2)?)
    }),
    ("has_column_privilege", "any, any, any, text? -> boolean", |cx, args| {
        table_privilege(cx, strip_user_argument(cx, args, 3)?)
    }),
    (
        "has_schema_privilege has_database_privilege has_tablespace_privilege has_type_privilege",
        "any, any, text? -> boolean",
        |cx, args| {
            let requested = strip_user_argument(cx, args, 2)?;
            let may_create = cx.has_permission(Permission::Admin) && requests_privilege(requested, "CREATE");
            Ok((may_create
                || requests_privilege(requested, "USAGE")
                || requests_privilege(requested, "CONNECT"))
            .into())
        },
    ),
    ("has_function_privilege", "any, any, text? -> boolean", |cx, args| {
        let function = &strip_user_argument(cx, args, 2)?[0];
        let oid = references::resolve(cx, "regproc", function)?;
        Ok(cx.routine(oid).is_some().into())
    }),
];

/// Returns all overloads of the catalog function `name`.
pub(super) fn named(cx: &Arc<CatalogContext>, name: &str) -> Vec<Function> {
    let entries = [SESSION, NAMES, DEFINITIONS, SIZES, PRIVILEGES].into_iter().flatten();
    let entries = entries.filter(|(names, ..)| names.split(' ').any(|known| known == name));
    let functions = entries.map(|&(_, signature, code)| {
        let cx = cx.clone();
        let result = signature.rsplit(' ').next().and_then(SqlType::postgres_named);
        Function::new(name, signature, move |arguments| code(&cx, arguments))
            .with_return_type(result.expect("a signature ends in a PostgreSQL type"))
    });

    functions.chain(references::lookup(cx, name)).collect()
}

pub(super) fn table_function(name: &str, arguments: &[SqlType]) -> Option<TableFunction> {
    let text = |name| Column::new(name, SqlType::Text);
    match (name, arguments) {
        ("pg_get_keywords", []) => {
            Some(TableFunction::new(name, Vec::new(), vec![text("word"), text("catcode")], |_| {
                Ok(Box::new(KEYWORDS.split(' ').map(|word| vec![word.into(), "R".into()])))
            }))
        }
        // The engine has no record type, so each (element, position) pair is returned as an array.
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

fn relation<'a>(cx: &'a CatalogContext, arguments: &[Datum]) -> Option<&'a Relation> {
    cx.relation(arguments[0].integer())
}

/// Looks up a relation by name or OID.
fn named_relation<'a>(cx: &'a CatalogContext, name: &Datum) -> Result<Option<&'a Relation>, SqlError> {
    Ok(cx.relation(references::resolve(cx, "regclass", name)?))
}

fn total_bytes(usage: &TableStatus) -> u64 {
    usage.row_bytes + usage.tail_bytes + usage.index_bytes
}

/// Returns one part of a relation's memory usage. Returns NULL for an index, whose memory is counted with its
/// table.
fn bytes(cx: &CatalogContext, arguments: &[Datum], part: fn(&TableStatus) -> u64) -> FunctionResult {
    let usage = named_relation(cx, &arguments[0])?.and_then(|relation| cx.usage(relation));
    Ok(usage.map(|usage| part(usage) as i64).into())
}

/// Returns the last `count` arguments. Fails if they are preceded by a user other than the caller.
fn strip_user_argument<'a>(
    cx: &CatalogContext,
    arguments: &'a [Datum],
    count: usize,
) -> Result<&'a [Datum], SqlError> {
    match arguments.split_at(arguments.len() - count) {
        ([user], _) if user.as_str() != cx.user() && user.integer() != cx.user_oid() => Err(SqlError::value(
            "only the privileges of current_user can be checked; use `tollgate user list` for other users",
        )),
        (_, rest) => Ok(rest),
    }
}

fn requests_privilege(arguments: &[Datum], privilege: &str) -> bool {
    let mut requested = arguments.last().map_or("", Datum::as_str).split(',');
    requested.any(|word| word.trim().eq_ignore_ascii_case(privilege))
}

fn table_privilege(cx: &CatalogContext, arguments: &[Datum]) -> FunctionResult {
    let privileges = named_relation(cx, &arguments[0])?.map(|relation| cx.privileges(relation));
    Ok(privileges
        .map(|privileges| privileges.iter().any(|(_, word)| requests_privilege(arguments, word)))
        .into())
}
