//! Tests of the cost of window frames and OR conditions, of volatile functions, and of EXPLAIN ANALYZE.

use super::{Database, environment};
use crate::*;

fn database() -> Database {
    let schema = "CREATE TABLE t (id INTEGER NOT NULL PRIMARY KEY, kind INTEGER, other INTEGER);
        PARTITION TABLE t ON COLUMN id";
    let mut database = Database { conventions: Conventions::PostgreSql, ..Database::new(schema, 1) };
    database.run("INSERT INTO t SELECT i, i % 3, i / 2 * 2 FROM generate_series(1, 1000) i", &[]).unwrap();
    database
}

/// Runs a query on a read snapshot. Returns its values and the work done, in rows.
fn measure(database: &Database, text: &str) -> (String, usize) {
    let conventions = Conventions::PostgreSql;
    let script = Script::parse_as(text, conventions, &PlanBudget::default()).unwrap().unwrap();
    let context = PlanContext { conventions, has_indexes: false, ..PlanContext::new(&database.catalog) };
    let Statement::Query(query) = plan(&script, &context).unwrap().statements.remove(0) else {
        panic!("{text}")
    };

    let snapshot = database.stores[0].freeze();
    let mut rows = 0;
    let mut watch = |usage: Usage| {
        rows += usage.rows;
        Ok(())
    };
    let result = query.execute(
        Partitions::Snapshots(&[&snapshot]),
        &mut environment(&database.ring, &mut watch),
        1_000,
    );
    (result.unwrap().rows.iter().flatten().map(Datum::to_string).collect::<Vec<_>>().join("\n"), rows)
}

#[test]
fn sliding_frames_take_linear_time() {
    let database = database();
    for function in ["MIN(id)", "SUM(id::float8)", "STDDEV(id)", "COUNT(*) FILTER (WHERE kind = 1)"] {
        for frame in [
            "ROWS 400 PRECEDING",
            "RANGE BETWEEN 300 PRECEDING AND 300 FOLLOWING EXCLUDE TIES",
            "GROUPS BETWEEN 1 FOLLOWING AND UNBOUNDED FOLLOWING",
        ] {
            let (_, rows) =
                measure(&database, &format!("SELECT {function} OVER (ORDER BY other {frame}) FROM t"));
            assert!(rows < 30_000, "{function} over {frame} cost {rows} rows");
        }
    }
}

#[test]
fn conditions_inside_or_avoid_a_cross_join() {
    let database = database();
    for (tables, count) in [
        ("t a, t b WHERE a.id = b.other AND a.kind = 0 OR b.other = a.id AND a.kind > 0", "999"),
        (
            "t a LEFT JOIN t b ON a.id = b.id AND a.kind = 0 OR b.kind = 1 AND (b.id = a.id OR a.id = b.id)",
            "1000",
        ),
        ("t a JOIN t b ON a.id = b.id OR a.id = b.other", "1499"),
        ("t a JOIN t b ON a.id IN (b.id, b.other)", "1499"),
        ("t a, t b WHERE a.id < 3 AND b.id < 4 OR a.id > 999 AND b.id > 998", "8"),
    ] {
        let (result, rows) = measure(&database, &format!("SELECT COUNT(*) FROM {tables}"));
        assert_eq!(result, count, "{tables}");
        assert!(rows < 30_000, "{tables} cost {rows} rows");
    }
}

#[test]
fn volatile_calls_are_evaluated_once_per_row() {
    let database = database();
    for text in [
        "SELECT COUNT(DISTINCT gen_random_uuid()) = 1000 AND SUM(random()) <> SUM(random()) FROM t",
        "SELECT COUNT(*) BETWEEN 400 AND 600 FROM t WHERE random() < 0.5",
        "SELECT COUNT(*) BETWEEN 50 AND 150 FROM t TABLESAMPLE BERNOULLI (10)",
        "SELECT COUNT(CASE random() < 0.5 WHEN true THEN 1 WHEN false THEN 2 END) = 1000 FROM t",
        "SELECT COUNT(DISTINCT (SELECT random() WHERE kind = 0)) = 333 FROM t WHERE kind = 0",
        "SELECT COUNT(DISTINCT r) = 1 FROM t, (SELECT random() r) s",
        "WITH s AS (SELECT id, random() FROM t) SELECT COUNT(*) = 1000 FROM s NATURAL JOIN s again",
        "SELECT COUNT(*) = 1000 FROM (SELECT id FROM t WHERE random() < 0.5) s FULL JOIN t USING (id)",
        "SELECT COUNT(*) = 4 FROM (SELECT random() < 0.5 a, random() < 0.5 b FROM t GROUP BY 1, 2) s",
        "SELECT MAX(r) < 0.1 FROM (SELECT random() r FROM t ORDER BY random() LIMIT 9) s",
    ] {
        assert_eq!(measure(&database, text).0, "true", "{text}");
    }
}

#[test]
fn explain_analyze_counts_rows_and_loops() {
    let mut database = database();
    let query = "SELECT COALESCE(a.id, (SELECT 1)) FROM t a JOIN t b ON a.id = b.other WHERE a.id <= 10";
    let expected = "\
Inner join (actual rows=10 loops=1)
  Full scan on T, in every partition, with filter (actual rows=10 loops=1)
  Hash lookup (actual rows=1 loops=10)
    Full scan on T, in every partition (actual rows=1000 loops=1)
Subquery, run once
  Values scan (never executed)";

    for options in ["ANALYZE", "(COSTS OFF, ANALYZE true, FORMAT text)"] {
        assert_eq!(measure(&database, &format!("EXPLAIN {options} {query}")).0, expected);
    }

    assert!(!measure(&database, &format!("EXPLAIN (ANALYZE off) {query}")).0.contains("actual"));
    assert_eq!(database.run("EXPLAIN ANALYZE DELETE FROM t", &[]).unwrap_err().kind, ErrorKind::Unsupported);
}
