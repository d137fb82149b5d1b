//! The TABLES, COLUMNS, INDEXINFO and PRIMARYKEYS selectors of `@SystemCatalog`.

use super::jdbc;
use crate::system_tables::tables::{INTEGER, ResultTables, SMALLINT, STRING, TINYINT};
use serde_json::json;
use tollgate_schema::{
    catalog::{Catalog, ColumnDef, TableDef, TableKind},
    codec::RowWriter,
    refinement::Refinement,
    types::Type,
    value::Value,
};
use tollgate_sql::{PlanBudget, PlanContext, describe_view};

/// The SQL standard's `SQL_DATETIME_SUB` code for TIME.
const SQL_CODE_TIME: i32 = 2;

/// Returns all tables except system tables.
fn user_tables(catalog: &Catalog) -> impl Iterator<Item = &TableDef> {
    catalog.tables.iter().filter(|table| !table.is_internal())
}

/// Writes `count` NULLs, for JDBC columns that do not apply.
fn nulls<'r, 'w>(row: &'r mut RowWriter<'w>, count: usize) -> &'r mut RowWriter<'w> {
    for _ in 0..count {
        row.put_null();
    }
    row
}

pub(super) fn put_opt_i32<'r, 'w>(row: &'r mut RowWriter<'w>, number: Option<i32>) -> &'r mut RowWriter<'w> {
    match number {
        Some(number) => row.put_i32(number),
        None => row.put_null(),
    }
}

pub(super) fn tables(catalog: &Catalog) -> ResultTables {
    let columns = [
        ("TABLE_CAT", STRING),
        ("TABLE_SCHEM", STRING),
        ("TABLE_NAME", STRING),
        ("TABLE_TYPE", STRING),
        ("REMARKS", STRING),
        ("TYPE_CAT", STRING),
        ("TYPE_SCHEM", STRING),
        ("TYPE_NAME", STRING),
        ("SELF_REFERENCING_COL_NAME", STRING),
        ("REF_GENERATION", STRING),
    ];

    let stored = user_tables(catalog).map(|table| {
        let kind = match table.kind {
            TableKind::Table(_) => "TABLE",
            TableKind::Stream { .. } => "EXPORT",
            TableKind::View(_) => "VIEW",
        };
        (&table.name, kind, remarks(catalog, table))
    });

    let rows = stored.chain(catalog.query_views.iter().map(|view| (&view.name, "VIEW", None)));
    ResultTables::new().with(&columns, rows, |row, (name, kind, remarks)| {
        nulls(row, 2).put_str(name).put_str(kind).put_opt_str(remarks.as_deref());
        nulls(row, 5);
    })
}

/// Returns a JSON object with the partitioning column and a view's source table, or `None` if neither
/// applies.
fn remarks(catalog: &Catalog, table: &TableDef) -> Option<String> {
    let mut remarks = serde_json::Map::new();
    if let Some(column) = table.partition_column {
        remarks.insert("partitionColumn".into(), json!(table.columns[column].name));
    }
    if let TableKind::View(view) = &table.kind {
        remarks.insert("sourceTable".into(), json!(catalog.table(view.source).name));
    }

    (!remarks.is_empty()).then(|| serde_json::Value::Object(remarks).to_string())
}

pub(super) fn columns(catalog: &Catalog) -> ResultTables {
    let columns = [
        ("TABLE_CAT", STRING),
        ("TABLE_SCHEM", STRING),
        ("TABLE_NAME", STRING),
        ("COLUMN_NAME", STRING),
        ("DATA_TYPE", INTEGER),
        ("TYPE_NAME", STRING),
        ("COLUMN_SIZE", INTEGER),
        ("BUFFER_LENGTH", INTEGER),
        ("DECIMAL_DIGITS", INTEGER),
        ("NUM_PREC_RADIX", INTEGER),
        ("NULLABLE", INTEGER),
        ("REMARKS", STRING),
        ("COLUMN_DEF", STRING),
        ("SQL_DATA_TYPE", INTEGER),
        ("SQL_DATETIME_SUB", INTEGER),
        ("CHAR_OCTET_LENGTH", INTEGER),
        ("ORDINAL_POSITION", INTEGER),
        ("IS_NULLABLE", STRING),
        ("SCOPE_CATALOG", STRING),
        ("SCOPE_SCHEMA", STRING),
        ("SCOPE_TABLE", STRING),
        ("SOURCE_DATA_TYPE", SMALLINT),
        ("IS_AUTOINCREMENT", STRING),
    ];

    let rows = stored_columns(catalog).chain(computed_columns(catalog));
    ResultTables::new().with(&columns, rows, |row, column| {
        let jdbc = jdbc::describe(column.column_type);
        nulls(row, 2).put_str(column.table).put_str(&column.name).put_i32(jdbc.code).put_str(jdbc.name);
        row.put_i32(jdbc.size).put_null();
        put_opt_i32(row, jdbc.scale);
        put_opt_i32(row, jdbc.radix).put_i32(i32::from(column.nullable));

        row.put_opt_str(column.is_partitioning.then_some("PARTITION_COLUMN"));
        row.put_opt_str(column.default.as_deref());
        put_opt_i32(nulls(row, 1), column.is_time_of_day.then_some(SQL_CODE_TIME));
        put_opt_i32(row, jdbc.octets).put_i32(column.position as i32 + 1);
        row.put_str(if column.nullable { "YES" } else { "NO" });
        nulls(row, 4).put_str("NO");
    })
}

/// A row of COLUMNS.
struct ColumnInfo<'a> {
    table: &'a str,
    position: usize,
    name: String,
    column_type: Type,
    nullable: bool,
    is_partitioning: bool,
    is_time_of_day: bool,
    default: Option<String>,
}

fn stored_columns(catalog: &Catalog) -> impl Iterator<Item = ColumnInfo<'_>> {
    user_tables(catalog).flat_map(|table| {
        table.visible().iter().enumerate().map(|(position, column)| ColumnInfo {
            table: &table.name,
            position,
            name: column.name.clone(),
            column_type: column.column_type,
            nullable: column.nullable,
            is_partitioning: table.partition_column == Some(position),
            is_time_of_day: matches!(column.refinement, Some(Refinement::Time(_))),
            default: default_text(column),
        })
    })
}

/// Returns the columns of virtual views, skipping views whose query cannot be planned.
fn computed_columns(catalog: &Catalog) -> impl Iterator<Item = ColumnInfo<'_>> {
    catalog.query_views.iter().flat_map(|view| {
        let columns =
            describe_view(view, &PlanContext::new(catalog), &PlanBudget::default()).unwrap_or_default();
        columns.into_iter().enumerate().map(|(position, column)| ColumnInfo {
            table: &view.name,
            position,
            column_type: column.column_type(),
            name: column.name,
            nullable: true,
            is_partitioning: false,
            is_time_of_day: false,
            default: None,
        })
    })
}

/// Returns the column's default value as a SQL expression.
fn default_text(column: &ColumnDef) -> Option<String> {
    if column.default_now {
        return Some("CURRENT_TIMESTAMP".to_owned());
    }

    Some(match &column.default {
        Value::Null => return None,
        Value::TinyInt(value) => value.to_string(),
        Value::SmallInt(value) => value.to_string(),
        Value::Integer(value) => value.to_string(),
        Value::BigInt(value) | Value::Timestamp(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::Decimal(value) => {
            const ONE: u128 = 1_000_000_000_000;
            let sign = if value.0 < 0 { "-" } else { "" };
            let digits = value.0.unsigned_abs();
            format!("{sign}{}.{:012}", digits / ONE, digits % ONE)
        }
        Value::Varchar(text) => format!("'{}'", text.replace('\'', "''")),
        Value::Varbinary(bytes) => {
            format!("x'{}'", bytes.iter().map(|byte| format!("{byte:02X}")).collect::<String>())
        }
    })
}

/// The value of `java.sql.DatabaseMetaData.tableIndexOther`.
const INDEX_OTHER: i16 = 3;

pub(super) fn index_info(catalog: &Catalog) -> ResultTables {
    let columns = [
        ("TABLE_CAT", STRING),
        ("TABLE_SCHEM", STRING),
        ("TABLE_NAME", STRING),
        ("NON_UNIQUE", TINYINT),
        ("INDEX_QUALIFIER", STRING),
        ("INDEX_NAME", STRING),
        ("TYPE", SMALLINT),
        ("ORDINAL_POSITION", SMALLINT),
        ("COLUMN_NAME", STRING),
        ("ASC_OR_DESC", STRING),
        ("CARDINALITY", INTEGER),
        ("PAGES", INTEGER),
        ("FILTER_CONDITION", STRING),
    ];

    let rows = user_tables(catalog).flat_map(|table| {
        let unique = table.primary_key.iter().chain(&table.uniques);
        let unique = unique.map(|key| (&key.name, &key.columns, true));
        let indexes =
            unique.chain(table.indexes.iter().map(|index| (&index.name, &index.columns, index.unique)));

        indexes.flat_map(move |(name, columns, unique)| {
            columns.iter().enumerate().map(move |(position, column)| (table, name, unique, position, *column))
        })
    });

    ResultTables::new().with(&columns, rows, |row, (table, name, unique, position, column)| {
        nulls(row, 2).put_str(&table.name).put_i8(i8::from(!unique)).put_null().put_str(name);
        row.put_i16(INDEX_OTHER).put_i16(position as i16 + 1).put_str(&table.columns[column].name);
        nulls(row.put_str("A"), 3);
    })
}

pub(super) fn primary_keys(catalog: &Catalog) -> ResultTables {
    let columns = [
        ("TABLE_CAT", STRING),
        ("TABLE_SCHEM", STRING),
        ("TABLE_NAME", STRING),
        ("COLUMN_NAME", STRING),
        ("KEY_SEQ", SMALLINT),
        ("PK_NAME", STRING),
    ];

    let rows = user_tables(catalog).flat_map(|table| {
        table.primary_key.iter().flat_map(move |key| {
            key.columns
                .iter()
                .enumerate()
                .map(move |(position, column)| (table, &key.name, position, *column))
        })
    });

    ResultTables::new().with(&columns, rows, |row, (table, name, position, column)| {
        nulls(row, 2).put_str(&table.name).put_str(&table.columns[column].name);
        row.put_i16(position as i16 + 1).put_str(name);
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use tollgate_schema::{
        catalog::{KeyDef, TableOrganization, ViewDef},
        row::Layout,
        types::Type,
        value::Decimal,
    };

    use super::{super::super::testing::*, *};

    fn column(name: &str, column_type: Type, nullable: bool, default: Value) -> ColumnDef {
        ColumnDef {
            name: name.into(),
            column_type,
            nullable,
            default,
            default_now: false,
            refinement: None,
            spelling: None,
            hidden: false,
            personal: false,
            added: 0,
        }
    }

    fn catalog() -> Catalog {
        let columns = vec![
            column("ID", Type::Integer, false, Value::Null),
            column("NAME", Type::Varchar { max: 25, in_bytes: false }, true, Value::Varchar("it's".into())),
            column("LIMIT_", Type::Decimal, true, Value::Decimal(Decimal(-1_500_000_000_000))),
        ];

        let layout = Layout::new(columns.iter().map(|column| column.column_type));
        let cards = TableDef {
            name: "CARDS".into(),
            columns,
            layout,
            kind: TableKind::Table(TableOrganization::Keyed),
            partition_column: Some(0),
            primary_key: Some(KeyDef { name: "PK".into(), columns: vec![0], nulls_distinct: false }),
            uniques: vec![],
            expression_indexes: Vec::new(),
            indexes: vec![tollgate_schema::catalog::IndexDef {
                nulls_distinct: false,
                name: "BY_NAME".into(),
                columns: vec![1, 0],
                unique: false,
            }],
            ttl: None,
            tiered: false,
            export_target: None,
            checks: Vec::new(),
            spelling: None,
        };

        let view = TableDef {
            name: "NAMES".into(),
            columns: vec![cards.columns[1].clone()],
            kind: TableKind::View(ViewDef {
                source: 0,
                computed: vec![],
                groups: vec![],
                aggregates: vec![],
                filter: vec![],
            }),
            partition_column: None,
            primary_key: None,
            indexes: vec![],
            ..cards.clone()
        };

        let system_table = TableDef { name: "TOLLGATE_SESSIONS".into(), ..cards.clone() };
        Catalog { tables: vec![cards, view, system_table], ..Catalog::default() }
    }

    #[test]
    fn tables_with_remarks() {
        expect![[r#"
            TABLE_CAT | TABLE_SCHEM | TABLE_NAME | TABLE_TYPE | REMARKS | TYPE_CAT | TYPE_SCHEM | TYPE_NAME | SELF_REFERENCING_COL_NAME | REF_GENERATION
              NULL | NULL | CARDS | TABLE | {"partitionColumn":"ID"} | NULL | NULL | NULL | NULL | NULL
              NULL | NULL | NAMES | VIEW | {"sourceTable":"CARDS"} | NULL | NULL | NULL | NULL | NULL
        "#]]
        .assert_eq(&render(&tables(&catalog())));
    }

    #[test]
    fn columns_use_jdbc_types() {
        expect![[r#"
            TABLE_CAT | TABLE_SCHEM | TABLE_NAME | COLUMN_NAME | DATA_TYPE | TYPE_NAME | COLUMN_SIZE | BUFFER_LENGTH | DECIMAL_DIGITS | NUM_PREC_RADIX | NULLABLE | REMARKS | COLUMN_DEF | SQL_DATA_TYPE | SQL_DATETIME_SUB | CHAR_OCTET_LENGTH | ORDINAL_POSITION | IS_NULLABLE | SCOPE_CATALOG | SCOPE_SCHEMA | SCOPE_TABLE | SOURCE_DATA_TYPE | IS_AUTOINCREMENT
              NULL | NULL | CARDS | ID | 4 | INTEGER | 31 | NULL | NULL | 2 | 0 | PARTITION_COLUMN | NULL | NULL | NULL | NULL | 1 | NO | NULL | NULL | NULL | NULL | NO
              NULL | NULL | CARDS | NAME | 12 | VARCHAR | 25 | NULL | NULL | NULL | 1 | NULL | 'it''s' | NULL | NULL | 100 | 2 | YES | NULL | NULL | NULL | NULL | NO
              NULL | NULL | CARDS | LIMIT_ | 3 | DECIMAL | 38 | NULL | 12 | 10 | 1 | NULL | -1.500000000000 | NULL | NULL | NULL | 3 | YES | NULL | NULL | NULL | NULL | NO
              NULL | NULL | NAMES | NAME | 12 | VARCHAR | 25 | NULL | NULL | NULL | 1 | NULL | 'it''s' | NULL | NULL | 100 | 1 | YES | NULL | NULL | NULL | NULL | NO
        "#]]
        .assert_eq(&render(&columns(&catalog())));
    }

    #[test]
    fn keys_and_indexes() {
        expect![[r#"
            TABLE_CAT | TABLE_SCHEM | TABLE_NAME | NON_UNIQUE | INDEX_QUALIFIER | INDEX_NAME | TYPE | ORDINAL_POSITION | COLUMN_NAME | ASC_OR_DESC | CARDINALITY | PAGES | FILTER_CONDITION
              NULL | NULL | CARDS | 0 | NULL | PK | 3 | 1 | ID | A | NULL | NULL | NULL
              NULL | NULL | CARDS | 1 | NULL | BY_NAME | 3 | 1 | NAME | A | NULL | NULL | NULL
              NULL | NULL | CARDS | 1 | NULL | BY_NAME | 3 | 2 | ID | A | NULL | NULL | NULL
            TABLE_CAT | TABLE_SCHEM | TABLE_NAME | COLUMN_NAME | KEY_SEQ | PK_NAME
              NULL | NULL | CARDS | ID | 1 | PK
        "#]]
        .assert_eq(&render(&index_info(&catalog()).and(primary_keys(&catalog()))));
    }
}
