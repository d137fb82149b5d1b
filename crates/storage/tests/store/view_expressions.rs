//! Expressions in materialized views and unique indexes.

use std::sync::Arc;
use tollgate_schema::{ddl, record::decode_row, timestamp::parse_timestamp, value::Value};
use tollgate_storage::{Store, dynamic};

/// Inserts rows into the first table of a schema, and returns the rows of its last table or view.
fn rows_after(schema: &str, rows: &[&[Value]]) -> Vec<Vec<Value>> {
    let catalog = Arc::new(ddl::parse(schema).unwrap());
    let mut store = Store::new(catalog.clone());
    for row in rows {
        dynamic::insert(&mut store, 0, row, 0).unwrap();
    }

    let last = catalog.tables.len() as u16 - 1;
    store.scan(last).map(|row| decode_row(catalog.table(last), row.row())).collect()
}

#[test]
fn views_evaluate_string_and_date_functions() {
    let schema = "CREATE TABLE shops (id INTEGER NOT NULL PRIMARY KEY, city VARCHAR(9), since TIMESTAMP);
        CREATE VIEW v AS SELECT UPPER(city) || SUBSTRING(LOWER(city) FROM 0 FOR 3) word,
        MAX(DATEADD(MONTH, id, since)) FROM shops GROUP BY word";
    let time = |text| Value::Timestamp(parse_timestamp(text).unwrap());
    let rows = rows_after(schema, &[&[Value::Integer(1), "Übach".into(), time("2024-01-31 05:00:00")]]);
    assert_eq!(rows, [["ÜBACHüb".into(), time("2024-02-29 05:00:00")]]);
}

#[test]
fn views_and_unique_indexes_reject_rows_by_the_rules_of_queries() {
    let store_of = |schema| Store::new(Arc::new(ddl::parse(schema).unwrap()));

    let mut store = store_of(
        "CREATE TABLE t (f FLOAT, n INTEGER);
         CREATE VIEW v AS SELECT SUM(CASE WHEN f = 19.99 THEN 1 / n ELSE 7 END) FROM t",
    );
    dynamic::insert(&mut store, 0, &[Value::Float(19.99), Value::Integer(0)], 0)
        .expect_err("division by zero");

    let mut store =
        store_of("CREATE TABLE t (s VARCHAR(30)); CREATE UNIQUE INDEX i ON t (CAST(s AS TIMESTAMP))");
    dynamic::insert(&mut store, 0, &[Value::from("2024-01-01")], 0).unwrap();
    dynamic::insert(&mut store, 0, &[Value::from("2024-01-01T01:00+01")], 0)
        .expect_err("the times are equal");
}

#[test]
fn views_over_streams_and_tables_agree() {
    let columns = "k BIGINT NOT NULL, f FLOAT, a FLOAT, lim DECIMAL, s VARCHAR(30)";
    let row = [
        Value::BigInt(9_007_199_254_740_993),
        Value::Float(9_007_199_254_740_992.0),
        Value::Float(19.99),
        Value::Decimal("19.99".parse().unwrap()),
        "2024-01-01T01:00+01".into(),
    ];

    for (filter, groups) in [
        ("a >= lim", 1),
        ("a < lim", 0),
        ("a = 19.99", 1),
        ("f <> k", 0),
        ("DECODE(a, lim, 1, 0) = 1", 1),
        ("CAST(s AS TIMESTAMP) IS NOT NULL", 1),
    ] {
        for source in ["TABLE t", "STREAM t PARTITION ON COLUMN k"] {
            let view = format!("CREATE VIEW v AS SELECT k, COUNT(*) FROM t WHERE {filter} GROUP BY k");
            let schema = format!("CREATE {source} ({columns}); {view}");
            assert_eq!(rows_after(&schema, &[&row]).len(), groups, "{schema}");
        }
    }
}

#[test]
fn view_filters_compare_columns_with_literals_and_null() {
    let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
    let cases = [
        ("SMALLINT", "2", [-300, 2, 256].map(Value::SmallInt)),
        ("DECIMAL", "1.5", ["-2.5", "1.5", "1.500000000001"].map(decimal)),
        ("VARBINARY(4)", "x'0100'", [vec![1], vec![1, 0], vec![1, 0, 0]].map(Value::Varbinary)),
    ];

    for (column_type, literal, [less, equal, greater]) in cases {
        for (filter, matching) in [
            (format!("< {literal}"), 0),
            (format!("= {literal}"), 1),
            (format!("> {literal}"), 2),
            ("IS NULL".to_owned(), 3),
        ] {
            let schema = format!(
                "CREATE TABLE t (k INTEGER, c {column_type});
                 CREATE VIEW v AS SELECT k, COUNT(*) FROM t WHERE c {filter} GROUP BY k"
            );
            let values = (0..).zip([&less, &equal, &greater, &Value::Null]);
            let rows = Vec::from_iter(values.map(|(key, value)| [Value::Integer(key), value.clone()]));

            let groups = rows_after(&schema, &Vec::from_iter(rows.iter().map(|row| &row[..])));
            assert_eq!(groups, [[Value::Integer(matching), Value::BigInt(1)]], "{schema}");
        }
    }
}
