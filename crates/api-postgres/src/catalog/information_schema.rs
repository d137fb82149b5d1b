//! The SQL standard's `information_schema` views, limited to the columns that apply to Tollgate.

use super::{
    CatalogContext, NAMESPACES,
    relations::{Attribute, Index, Kind, Relation},
    table::{Row, Table, row, table},
};
use crate::types;
use tollgate_sql::SqlType;

const KEY_COLUMNS: &str = "constraint_catalog, constraint_schema=public, constraint_name, table_catalog, \
    table_schema=public, table_name, column_name, ordinal_position int4, position_in_unique_constraint int4?";

pub(super) const TABLES: &[Table] = &[
    table("schemata", 0, "catalog_name, schema_name, schema_owner=pg_database_owner", |cx| {
        NAMESPACES.map(|namespace| row! { catalog_name: cx.database(), schema_name: namespace.name }).into()
    }),
    table(
        "tables",
        0,
        "table_catalog, table_schema, table_name, table_type, is_insertable_into, is_typed=NO",
        |cx| {
            rows_per_table(cx, |table| {
                let kind = if matches!(table.kind, Kind::Table) { "BASE TABLE" } else { "VIEW" };
                vec![
                    row! { table_type: kind, is_insertable_into: yes_or_no(matches!(table.kind, Kind::Table)) },
                ]
            })
        },
    ),
    table(
        "views",
        0,
        "table_catalog, table_schema, table_name, view_definition, check_option=NONE, is_updatable=NO, \
         is_insertable_into=NO",
        |cx| {
            rows_per_table(cx, |table| match &table.kind {
                Kind::View(query) => vec![row! { view_definition: query.as_deref() }],
                _ => Vec::new(),
            })
        },
    ),
    table(
        "columns",
        0,
        "table_catalog, table_schema, table_name, column_name, ordinal_position int4, column_default, \
         is_nullable, data_type, character_maximum_length int4?, character_octet_length int4?, \
         numeric_precision int4?, numeric_precision_radix int4?, numeric_scale int4?, datetime_precision \
         int4?, interval_type, character_set_name, collation_name, domain_schema, domain_name, udt_catalog, \
         udt_schema=pg_catalog, udt_name, is_identity=NO, identity_generation, is_generated=NEVER, \
         generation_expression, is_updatable",
        |cx| {
            rows_per_table(cx, |table| {
                table.numbered().map(|attribute| column(cx, table, attribute)).collect()
            })
        },
    ),
    table(
        "table_privileges",
        0,
        "grantor=pg_database_owner, grantee, table_catalog, table_schema, table_name, privilege_type, \
         is_grantable=NO",
        |cx| {
            let privilege = |(_, word): &(char, &str)| row! { grantee: cx.user(), privilege_type: *word };
            rows_per_table(cx, |table| cx.privileges(table).iter().map(privilege).collect())
        },
    ),
    table(
        "table_constraints",
        0,
        "constraint_catalog, constraint_schema=public, constraint_name, table_catalog, table_schema=public, \
         table_name, constraint_type, is_deferrable=NO, initially_deferred=NO, enforced=YES",
        |cx| {
            let rows = cx.constraints().map(|(relation, index, constraint)| {
                [constraint_names(cx, relation, index), row! { constraint_type: constraint.keyword() }]
                    .concat()
            });
            let checks = cx.checks().map(|check| {
                row! {
                    constraint_catalog: cx.database(),
                    constraint_name: check.definition.name.to_lowercase(),
                    table_catalog: cx.database(),
                    table_name: check.relation.name.as_str(),
                    constraint_type: "CHECK",
                }
            });

            rows.chain(checks).collect()
        },
    ),
    table(
        "check_constraints",
        0,
        "constraint_catalog, constraint_schema=public, constraint_name, check_clause",
        |cx| {
            let rows = cx.checks().map(|check| {
                row! {
                    constraint_catalog: cx.database(),
                    constraint_name: check.definition.name.to_lowercase(),
                    check_clause: format!("(({}))", check.definition.sql),
                }
            });

            rows.collect()
        },
    ),
    table("key_column_usage", 0, KEY_COLUMNS, key_columns),
    table("constraint_column_usage", 0, KEY_COLUMNS, key_columns),
    table(
        "referential_constraints",
        0,
        "constraint_catalog, constraint_schema, constraint_name, unique_constraint_catalog, \
         unique_constraint_schema, unique_constraint_name, match_option, update_rule, delete_rule",
        |_| Vec::new(),
    ),
    table(
        "routines",
        0,
        "specific_catalog, specific_schema=public, specific_name, routine_catalog, routine_schema=public, \
         routine_name, routine_type=PROCEDURE, data_type, routine_body, routine_definition",
        |cx| {
            let rows = cx.routines().map(|routine| {
                row! {
                    specific_catalog: cx.database(),
                    specific_name: routine.name.as_str(),
                    routine_catalog: cx.database(),
                    routine_name: routine.name.as_str(),
                    routine_body: if routine.sql.is_some() { "SQL" } else { "EXTERNAL" },
                    routine_definition: routine.sql,
                }
            });

            rows.collect()
        },
    ),
    table(
        "parameters",
        0,
        "specific_catalog, specific_schema=public, specific_name, ordinal_position int4, parameter_mode=IN, \
         parameter_name, data_type",
        parameters,
    ),
];

fn yes_or_no(truth: bool) -> &'static str {
    if truth { "YES" } else { "NO" }
}

/// Calls `rows` for each table and view, and adds the table's catalog, schema and name to every row.
fn rows_per_table(cx: &CatalogContext, rows: impl Fn(&Relation) -> Vec<Row>) -> Vec<Row> {
    let named = |table: &Relation| {
        let name = row! { table_catalog: cx.database(), table_schema: table.namespace.name, table_name: table.name.as_str() };
        rows(table).into_iter().map(move |row| [name.clone(), row].concat())
    };
    cx.relations().iter().filter(|relation| relation.index().is_none()).flat_map(named).collect()
}

fn column(cx: &CatalogContext, table: &Relation, (number, attribute): (i64, &Attribute)) -> Row {
    let (known, is_array) = types::find(attribute.type_oid).expect("every column type is listed in TYPES");
    let sql_type = types::sql_type_of(attribute.type_oid);
    let size = (attribute.modifier > 4).then(|| attribute.modifier - 4);
    let time_precision = match sql_type {
        SqlType::Date => Some(0),
        SqlType::Time | SqlType::LocalTimestamp | SqlType::Timestamp | SqlType::Interval => {
            Some(if attribute.modifier < 0 { 6 } else { attribute.modifier })
        }
        _ => None,
    };

    let (precision, radix, scale) = match sql_type {
        SqlType::Decimal => (size.map(|size| size >> 16), Some(10), size.map(|size| size & 0xffff)),
        SqlType::Real => (Some(24), Some(2), None),
        SqlType::Float => (Some(53), Some(2), None),
        _ if sql_type.is_integer() => (Some(i64::from(known.bytes) * 8), Some(2), Some(0)),
        _ => (None, None, None),
    };

    row! {
        column_name: attribute.name.as_str(),
        ordinal_position: number,
        column_default: attribute.default.as_deref(),
        is_nullable: yes_or_no(attribute.is_nullable),
        data_type: if is_array { "ARRAY" } else { known.long_name },
        character_maximum_length: if sql_type.is_string() { size } else { None },
        numeric_precision: precision,
        numeric_precision_radix: radix,
        numeric_scale: scale,
        datetime_precision: time_precision,
        udt_catalog: cx.database(),
        udt_name: format!("{}{}", if is_array { "_" } else { "" }, known.name),
        is_updatable: yes_or_no(matches!(table.kind, Kind::Table)),
    }
}

fn constraint_names(cx: &CatalogContext, relation: &Relation, index: &Index) -> Row {
    row! {
        constraint_catalog: cx.database(),
        constraint_name: relation.name.as_str(),
        table_catalog: cx.database(),
        table_name: index.table_name.as_str(),
    }
}

fn key_columns(cx: &CatalogContext) -> Vec<Row> {
    let rows = cx.constraints().flat_map(|(relation, index, _)| {
        relation.numbered().map(move |(number, attribute)| {
            let column = row! { column_name: attribute.name.as_str(), ordinal_position: number };
            [constraint_names(cx, relation, index), column].concat()
        })
    });
    rows.collect()
}

fn parameters(cx: &CatalogContext) -> Vec<Row> {
    let rows = cx.routines().flat_map(|routine| {
        (1_i64..).zip(routine.parameters).map(move |(number, (name, oid))| {
            row! {
                specific_catalog: cx.database(),
                specific_name: routine.name.as_str(),
                ordinal_position: number,
                parameter_name: name,
                data_type: types::format(oid, -1),
            }
        })
    });

    rows.collect()
}
