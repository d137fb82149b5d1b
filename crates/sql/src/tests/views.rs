//! Differential test: an expression has the same value in a materialized view and in a query, or fails in
//! both.

use super::Database;
use crate::{Conventions, PlanContext, Script, Statement, plan};
use tollgate_schema::value::Value;
use tollgate_storage::dynamic;

/// A column type and its edge values, separated by `|`. NULL is added to them.
type Domain = (&'static str, &'static str);

const TINY: Domain = ("TINYINT", "0|-1|2|127|-127");
const BIG: Domain =
    ("BIGINT", "0|1|-1|3|-128|9000|9007199254740993|9223372036854775807|-9223372036854775807");
const DECIMAL: Domain = ("DECIMAL", "0|19.99|-2.5|0.000000000001|99999999999999999999999999.999999999999");
const FLOAT: Domain = ("FLOAT", "0|-0|19.99|-2.5|1e-300|9007199254740992|1.75e308|-1e308");
const TEXT: Domain = (
    "VARCHAR(40)",
    "|abcdef|Zoë|ßİΣ| 12 |-2.5|1e3|NaN|0aFF|\\x0a|2024-02-29|2023-02-29|2024-05-06T09:08+02|2024-05-06 07",
);
const BINARY: Domain = ("VARBINARY(9)", "|61|FF|61626364");
const TIME: Domain =
    ("TIMESTAMP", "0|-1|1706677200123456|-20000000000000000|9223372036854775807|-9223372036854775807");
const NUMBERS: [Domain; 4] = [TINY, BIG, DECIMAL, FLOAT];

fn values(domain: Domain) -> Vec<Value> {
    let value =
        |text: &str| if domain == TIME { Value::Timestamp(text.parse().unwrap()) } else { text.into() };
    domain.1.split('|').map(value).chain([Value::Null]).collect()
}

/// Checks expressions, separated by `;`, for every combination of values in the columns `a`, `b` and `c`.
fn check(domains: &[Domain], expressions: &str) {
    let columns: Vec<_> =
        domains.iter().zip('a'..).map(|(domain, name)| format!("{name} {}", domain.0)).collect();
    let table = format!("CREATE TABLE t ({})", columns.join(", "));
    let rows = domains.iter().fold(vec![Vec::new()], |rows: Vec<Vec<Value>>, domain| {
        let extend = |row: Vec<Value>| {
            values(*domain).into_iter().map(move |value| [row.clone(), vec![value]].concat())
        };
        rows.into_iter().flat_map(extend).collect()
    });

    for expr in expressions.split(';') {
        let schema =
            format!("{table}; CREATE VIEW v (k, n) AS SELECT {expr}, COUNT(*) FROM t GROUP BY {expr}");
        let view = results(&schema, "SELECT k FROM v", &rows);
        let query = results(&table, &format!("SELECT {expr} FROM t"), &rows);
        for ((row, view), query) in rows.iter().zip(view).zip(query) {
            // Both zeros form one group, which a view stores as 0.0 on every replica.
            let query = query.map(|text| text.replace("Float(-0.0)", "Float(0.0)"));
            assert_eq!(view, query, "view and query differ: {expr} for {row:?} in {table}");
        }
    }
}

/// Runs the query once per row, with only that row in the table. A result is `None` if the insert or the
/// query fails.
fn results(schema: &str, text: &str, rows: &[Vec<Value>]) -> Vec<Option<String>> {
    let mut database = Database::new(schema, 1);
    assert!(database.catalog.query_views.is_empty(), "the view is not materialized: {schema}");

    let mut plans = Script::parse(text, &Default::default())
        .and_then(|script| plan(&script.unwrap(), &PlanContext::new(&database.catalog)))
        .unwrap_or_else(|error| panic!("{text}: {error}"));
    let Statement::Query(query) = plans.statements.remove(0) else { panic!("{text}") };
    let result = |row: &Vec<Value>| {
        let mark = database.stores[0].mark();
        let is_inserted = dynamic::insert(&mut database.stores[0], 0, row, 0).is_ok();
        assert!(is_inserted || schema.contains("VIEW"), "{row:?} does not fit {schema}");

        let output = database.run_query(&query, false).ok();
        database.stores[0].rollback_to(mark);
        if is_inserted { output.map(|output| format!("{:?}", output.rows)) } else { None }
    };

    rows.iter().map(result).collect()
}

#[test]
fn casts_agree() {
    let types = "TINYINT,SMALLINT,INT,BIGINT,FLOAT,REAL,DOUBLE,DECIMAL,NUMERIC(5),TIMESTAMP,VARCHAR,TEXT,
        STRING,CHAR,CHAR(3),CHAR(3 BYTES),CHAR VARYING,VARCHAR(3),VARCHAR(3 BYTES),VARBINARY,VARBINARY(1)";
    for domain in NUMBERS.into_iter().chain([TEXT, BINARY, TIME]) {
        for to in types.split(',') {
            check(&[domain], &format!("CAST(a AS {to})"));
        }
    }
}

#[test]
fn arithmetic_agrees() {
    for left in NUMBERS {
        check(
            &[left],
            "-a; +a; ABS(a); a + NULL; a * 1.14e0; a * -0e0; a / 3.0; 1 - a * 2 % 3; CAST(-a AS TEXT)",
        );

        for right in NUMBERS {
            check(&[left, right], "a + b; a - b; a * b; a / b; a % b; MOD(a, b); COALESCE(a, 1 / b)");
        }
    }
}

#[test]
fn conditions_agree() {
    let truth = |condition| format!("CASE WHEN {condition} THEN 1 WHEN NOT ({condition}) THEN 0 END");
    let numbers = NUMBERS.into_iter().flat_map(|left| NUMBERS.map(|right| [left, right]));
    for pair in numbers.chain([[TEXT; 2], [BINARY; 2], [TIME; 2]]) {
        let conditions = "a = b; a <> b; a < b; a >= b OR b IS NULL; a IN (b, NULL); a NOT BETWEEN b AND a";
        for condition in conditions.split(';') {
            check(&pair, &truth(condition));
        }
        check(&pair, "DECODE(a, b, 1, NULL, 2, 3); CASE a WHEN b THEN a ELSE b END; NVL(NULL, a, b)");
    }

    for condition in [
        "a = 19.99",
        "a IN (19.99, 3)",
        "a IN (0, 1 / a)",
        "a IN (9007199254740992, 3e0)",
        "a IN (3e0, NULL, 9007199254740992)",
        "a <> 0 AND 1 / a > 0",
    ] {
        for domain in NUMBERS {
            check(&[domain], &truth(condition));
        }
    }
}

#[test]
fn string_functions_agree() {
    check(&[TEXT], "UPPER(a); UCASE(a); LOWER(a); LCASE(a); CONCAT(a); a || NULL");
    check(&[TEXT, TEXT], "a || b; CONCAT(a, '-', b)");
    check(&[TEXT, BIG], "SUBSTR(a, b); SUBSTRING(a FROM b); SUBSTRING(a FROM 2 FOR b)");
    check(&[TEXT, BIG, BIG], "SUBSTRING(a, b, c)");
}

#[test]
fn date_functions_agree() {
    for unit in "MICROS MILLIS SECOND MINUTE HOUR DAY WEEK MONTH QUARTER YEAR".split(' ') {
        check(&[TIME], &format!("TRUNCATE({unit}, a); DATE_TRUNC('{unit}', a); YEAR(TRUNCATE({unit}, a))"));
        check(&[TIME], &format!("TIME_WINDOW({unit}, 7, a); TIME_WINDOW({unit}, 4294967295, a, END)"));
        check(&[BIG, TIME], &format!("DATEADD({unit}, a, b)"));
    }

    for unit in ["MICROSECOND", "MILLISECOND", "SECOND"] {
        check(&[TIME], &format!("SINCE_EPOCH({unit}, a)"));
        check(&[BIG], &format!("TO_TIMESTAMP({unit}, a); FROM_UNIXTIME(a)"));
    }
}

#[test]
fn date_parts_agree() {
    let parts = "YEAR QUARTER MONTH DAY DAY_OF_MONTH DAYOFMONTH DAY_OF_WEEK DAYOFWEEK DAY_OF_YEAR DAYOFYEAR
        WEEK WEEK_OF_YEAR WEEKDAY HOUR MINUTE SECOND";
    for part in parts.split_whitespace() {
        check(&[TIME], &format!("{part}(a); EXTRACT({part} FROM a); EXTRACT({part}, a)"));
    }
}

#[test]
fn negative_substring_length_fails_only_under_postgresql_conventions() {
    let mut database = Database::new("CREATE TABLE t (a INTEGER)", 1);
    for call in ["SUBSTRING('abc', 2, -1)", "SUBSTR('abc', 2, -1)", "SUBSTRING('abc' FROM 2 FOR -1)"] {
        let query = format!("SELECT {call}");
        database.conventions = Conventions::VoltDb;
        assert!(database.run(&query, &[]).is_ok(), "{query}");

        database.conventions = Conventions::PostgreSql;
        assert!(database.run(&query, &[]).is_err(), "{query}");
        assert!(database.run(&query.replace("-1", "1"), &[]).is_ok(), "{query}");
    }
    assert!(database.run("SELECT SUBSTRING('abc' FROM 'b.')", &[]).is_ok());
}
