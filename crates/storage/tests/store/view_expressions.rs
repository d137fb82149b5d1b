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
fn rows_accepted_by_earlier_versions_are_still_accepted() {
    let view = "CREATE TABLE t (f FLOAT, n INTEGER);
        CREATE VIEW v AS SELECT SUM(CASE WHEN f = 19.99 THEN 1 / n ELSE 7 END) FROM t";
    assert_eq!(rows_after(view, &[&[Value::Float(19.99), Value::Integer(0)]]), [[Value::BigInt(7)]]);
    let index = "CREATE TABLE t (s VARCHAR(30)); CREATE UNIQUE INDEX i ON t (CAST(s AS TIMESTAMP))";
    assert_eq!(rows_after(index, &[&["2024-01-01".into()], &["2024-01-01T01:00+01".into()]]).len(), 2);
}

#[test]
fn views_over_streams_keep_the_groups_of_earlier_versions() {
    let view = "CREATE VIEW v AS SELECT k, COUNT(*) FROM t WHERE f <> k GROUP BY k";
    let row = [Value::BigInt(9_007_199_254_740_993), Value::Float(9_007_199_254_740_992.0)];
    for (source, groups) in [("TABLE t", 0), ("STREAM t PARTITION ON COLUMN k", 1)] {
        let schema = format!("CREATE {source} (k BIGINT NOT NULL, f FLOAT); {view}");
        assert_eq!(rows_after(&schema, &[&row]).len(), groups, "{source}");
    }
}
