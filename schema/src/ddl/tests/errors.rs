//! Tests the messages and positions of DDL errors.

use expect_test::{Expect, expect};

use super::check_error;
use crate::{catalog::Catalog, ddl::parse};

#[test]
fn syntax_errors() {
    check_error(
        "CREATE TABEL t (a INTEGER)",
        expect![
            "line 1, column 8: expected TABLE, STREAM, VIEW, INDEX, TOPIC, PROCEDURE, TASK, ROLE or PACK, \
             found `TABEL`"
        ],
    );
    check_error(
        "CREATE TABLE t (a INTEGER\n  b INTEGER)",
        expect![
            "line 2, column 3: expected NOT NULL, DEFAULT, PRIMARY KEY, UNIQUE, ASSUMEUNIQUE, `,` or `)`, \
             found `b`"
        ],
    );
    check_error(
        "CREATE TABLE t (a NUMBER)",
        expect![
            "line 1, column 19: expected a type (TINYINT, SMALLINT, INTEGER, BIGINT, FLOAT, DECIMAL, \
             VARCHAR, TEXT, VARBINARY, TIMESTAMP, BOOLEAN, UUID or TOKEN), found `NUMBER`"
        ],
    );
    check_error(
        "CREATE TABLE t (a VARCHAR(0))",
        expect!["line 1, column 27: expected a length from 1 to 1048576, found `0`"],
    );
    check_error(
        "CREATE TABLE t (a INTEGER DEFAULT now)",
        expect!["line 1, column 35: DEFAULT NOW requires a TIMESTAMP column, but A is INTEGER"],
    );
    check_error(
        "CREATE TABLE t (a TINYINT DEFAULT 200)",
        expect!["line 1, column 35: 200 is out of range for TINYINT"],
    );
    check_error(
        "CREATE TABLE t (a INTEGER) CREATE TABLE u (a INTEGER)",
        expect!["line 1, column 28: expected `;`, found `CREATE`"],
    );
    check_error(
        "CREATE TABLE t (a VARCHAR DEFAULT 'never ends)",
        expect!["line 1, column 35: unterminated string literal"],
    );
    check_error(
        "CREATE TABLE \"a b\" (a INTEGER)",
        expect![[
            r#"line 1, column 14: expected a table name, found `"a b"`; a name must consist of at most 128 letters, digits and underscores, and cannot start with a digit"#
        ]],
    );
    check_error(
        "CREATE TABLE t (a INTEGER) USING TTL 5 FORTNIGHTS ON COLUMN a",
        expect!["line 1, column 40: expected SECONDS, MINUTES, HOURS, DAYS or ON, found `FORTNIGHTS`"],
    );
    check_error("ALTER TABLE t ADD COLUMN b INTEGER", expect!["line 1, column 13: table T does not exist"]);
    check_error(
        "CREATE ROLE admin WITH",
        expect!["line 1, column 23: expected a permission, found end of input"],
    );
    check_error("CREATE TABLE", expect!["line 1, column 13: expected a table name, found end of input"]);
}

#[test]
fn table_errors() {
    const T: &str = "CREATE TABLE t (a INTEGER NOT NULL, b INTEGER, c FLOAT NOT NULL, PRIMARY KEY (a)); ";

    let check = |text: &str, expect: Expect| check_error(&format!("{T}{text}"), expect);
    check("CREATE TABLE T (a INTEGER)", expect!["line 1, column 97: table T already exists"]);
    check(
        "CREATE TABLE u (a INTEGER, A INTEGER)",
        expect!["line 1, column 111: U already has a column named A"],
    );
    check("CREATE TABLE u (a INTEGER, PRIMARY KEY (b))", expect!["line 1, column 124: U has no column B"]);
    check(
        "CREATE TABLE u (a INTEGER PRIMARY KEY, PRIMARY KEY (a))",
        expect!["line 1, column 123: U already has a primary key"],
    );
    check(
        "CREATE TABLE u (a INTEGER NOT NULL DEFAULT NULL)",
        expect!["line 1, column 127: NOT NULL column A cannot have DEFAULT NULL"],
    );
    check(
        "PARTITION TABLE t ON COLUMN b",
        expect!["line 1, column 112: the partitioning column B must be NOT NULL"],
    );
    check(
        "PARTITION TABLE t ON COLUMN c",
        expect![
            "line 1, column 112: the partitioning column C is FLOAT; expected an integer type, UUID, \
             VARCHAR or VARBINARY"
        ],
    );
    check("PARTITION TABLE v ON COLUMN b", expect!["line 1, column 100: table V does not exist"]);
    check(
        "CREATE TABLE u (a INTEGER NOT NULL, b INTEGER UNIQUE); PARTITION TABLE u ON COLUMN a",
        expect![
            "line 1, column 167: the unique key VOLTDB_AUTOGEN_IDX_CT_U_B of U must contain its \
             partitioning column A, or be ASSUMEUNIQUE"
        ],
    );
    check(
        "PARTITION TABLE t ON COLUMN a; CREATE UNIQUE INDEX i ON t (b)",
        expect![
            "line 1, column 135: the unique index I of T must contain its partitioning column A, or be \
             ASSUMEUNIQUE"
        ],
    );
    check(
        "CREATE INDEX i ON t (b); CREATE INDEX i ON t (a)",
        expect!["line 1, column 122: index or key I already exists"],
    );
    check(
        "CREATE TABLE u (a VARCHAR) USING TTL 5 ON COLUMN a",
        expect![
            "line 1, column 133: the TTL column A is VARCHAR(2048); expected TIMESTAMP or an integer type"
        ],
    );
    check(
        "CREATE TABLE u (a BIGINT) USING TTL 9223372036854775807 DAYS ON COLUMN a",
        expect!["line 1, column 120: TTL must be between 1 second and 292,000 years"],
    );
}

const S: &str = "CREATE STREAM s PARTITION ON COLUMN a (a INTEGER NOT NULL, b VARCHAR, c TIMESTAMP);\n";

#[test]
fn view_errors() {
    let check =
        |text: &str, expect: Expect| check_error(&format!("{S}CREATE VIEW v AS SELECT {text}"), expect);
    check(
        "COUNT(*), a FROM s GROUP BY a",
        expect![
            "line 2, column 25: a materialized view must select all GROUP BY expressions in order, \
             followed by its aggregates"
        ],
    );
    check(
        "a FROM s GROUP BY a, b",
        expect![
            "line 2, column 46: a materialized view must select all GROUP BY expressions in order, \
             followed by its aggregates"
        ],
    );
    check(
        "a FROM s",
        expect![
            "line 2, column 25: a materialized view must select all GROUP BY expressions in order, \
             followed by its aggregates"
        ],
    );
    check(
        "a + 1 FROM s GROUP BY a",
        expect![
            "line 2, column 27: a materialized view must select all GROUP BY expressions in order, \
             followed by its aggregates"
        ],
    );
    check(
        "a, SUM(b) FROM s GROUP BY a",
        expect!["line 2, column 32: expected a number, found column B, which is VARCHAR(2048)"],
    );
    check(
        "a, TRUNCATE(SECOND, b) FROM s GROUP BY a, TRUNCATE(SECOND, b)",
        expect!["line 2, column 84: expected TIMESTAMP, found column B, which is VARCHAR(2048)"],
    );
    check(
        "a, TRUNCATE(EPOCH, c) FROM s GROUP BY a",
        expect!["line 2, column 37: expected a unit of time (MICROSECOND to YEAR), found `EPOCH`"],
    );
    check(
        "a FROM s, u GROUP BY a",
        expect!["line 2, column 33: a materialized view over more than one table is not supported"],
    );
    check(
        "a FROM s GROUP BY a HAVING a > 1",
        expect!["line 2, column 45: `HAVING` in a materialized view is not supported"],
    );

    check_error(
        &format!("{S}CREATE VIEW v (x, y) AS SELECT a FROM s GROUP BY a"),
        expect!["line 2, column 13: the view specifies 2 column names, but its query returns 1 columns"],
    );
}

#[test]
fn expression_errors() {
    let check =
        |text: &str, expect: Expect| check_error(&format!("{S}CREATE VIEW v AS SELECT {text}"), expect);
    check(
        "a, SUM(a) + 1 FROM s GROUP BY a",
        expect![
            "line 2, column 28: an aggregate inside an expression is not supported in a materialized view"
        ],
    );
    check(
        "a, AVG(a) FROM s GROUP BY a",
        expect!["line 2, column 28: function `AVG` in a materialized view or unique index is not supported"],
    );
    check(
        "a, COUNT(NULL) FROM s GROUP BY a",
        expect!["line 2, column 34: cannot determine the type of NULL; use CAST(NULL AS type)"],
    );
    check(
        "a, SUM(a > 1) FROM s GROUP BY a",
        expect!["line 2, column 34: expected a value, found a condition"],
    );
    check(
        "a, MAX(DECODE(a, 1, b, 2)) FROM s GROUP BY a",
        expect!["line 2, column 48: result types VARCHAR and BIGINT are incompatible"],
    );
    check(
        "a, MAX(DECODE(a, 1)) FROM s GROUP BY a",
        expect![
            "line 2, column 43: expected at least three arguments: DECODE(value, search, result), found `)`"
        ],
    );
    check(
        "a, MAX(CASE WHEN a = b THEN 1 END) FROM s GROUP BY a",
        expect!["line 2, column 46: cannot compare INTEGER with VARCHAR"],
    );
    check(
        "a, MAX(COALESCE(c, 'soon')) FROM s GROUP BY a",
        expect![
            "line 2, column 44: cannot convert 'soon' to TIMESTAMP: expected YYYY-MM-DD[ hh:mm:ss[.ffffff]]"
        ],
    );
    check(
        "a, MAX(a || b) FROM s GROUP BY a",
        expect!["line 2, column 32: expected VARCHAR, found column A, which is INTEGER"],
    );
    check("a FROM s WHERE a GROUP BY a", expect!["line 2, column 40: expected a condition, found a value"]);
    check(
        "a FROM s WHERE a IN (SELECT a FROM s) GROUP BY a",
        expect!["line 2, column 45: a subquery in a materialized view or unique index is not supported"],
    );

    let many = |count: usize, operator: &str| {
        format!("a, SUM({}) FROM s GROUP BY a", vec!["a"; count].join(operator))
    };
    check(&many(200, " + "), expect!["line 2, column 630: expression is too complex: more than 300 nodes"]);
    let deep = format!("a, SUM({}a{}) FROM s GROUP BY a", "(".repeat(100), ")".repeat(100));
    check(&deep, expect!["line 2, column 52: the expression is nested too deeply"]);
}

#[test]
fn stream_topic_and_procedure_errors() {
    let check = |text: &str, expect: Expect| check_error(&format!("{S}{text}"), expect);
    check(
        "CREATE STREAM r (a INTEGER PRIMARY KEY)",
        expect!["line 2, column 28: a stream cannot have a primary key or unique constraint"],
    );
    check("CREATE INDEX i ON s (a)", expect!["line 2, column 19: cannot create an index on stream S"]);
    check(
        "CREATE TOPIC USING STREAM s PROPERTIES (consumer.keys=nothing)",
        expect!["line 2, column 41: S has no column NOTHING"],
    );
    check(
        "CREATE TOPIC USING STREAM s; CREATE TOPIC USING STREAM s",
        expect!["line 2, column 56: S is already published as topic s"],
    );
    check(
        "CREATE TABLE IF NOT EXISTS u (a TEXT)",
        expect![
            "line 2, column 8: IF NOT EXISTS is not supported; omit it, because creating an object \
             identical to an existing one succeeds and has no effect"
        ],
    );
    check(
        "CREATE TABLE u (a TEXT); CREATE INDEX ON u (a)",
        expect!["line 2, column 33: an index name is required before ON"],
    );
    check("CREATE TOPIC t", expect!["line 2, column 14: expected USING STREAM, EXECUTE PROCEDURE or OPAQUE"]);
    check("CREATE TOPIC t EXECUTE PROCEDURE u.insert", expect!["line 2, column 34: table U does not exist"]);
    check(
        "CREATE PROCEDURE p PARTITION ON TABLE s COLUMN b",
        expect!["line 2, column 48: S is partitioned on A"],
    );
    check(
        "CREATE DIRECTED PROCEDURE p PARTITION ON TABLE s COLUMN a",
        expect!["line 2, column 27: a DIRECTED procedure cannot have a PARTITION ON clause"],
    );
    check(
        "CREATE PROCEDURE p AS BEGIN SELECT 1;",
        expect!["line 2, column 38: expected END, found end of input"],
    );
    check(
        "CREATE PROCEDURE ALLOW admin",
        expect!["line 2, column 18: expected a procedure name; it can be omitted only with FROM CLASS"],
    );
}

#[test]
fn rejects_excessively_expensive_ddl() {
    let error = |more: &str| {
        let text = format!("CREATE TABLE t (s VARCHAR(9)); {more}");
        crate::ddl::change(&mut Default::default(), &text).unwrap_err().message
    };
    let literal = "x".repeat(500_000);
    let list = ["s"; 90].join(",");
    assert!(
        error(&format!("CREATE UNIQUE INDEX i ON t (s) WHERE '{literal}' IN ({list})")).contains("expand to")
    );
    assert!(error(&"ALTER TABLE t ALTER COLUMN s SET NULL;".repeat(20_000)).contains("20000 ALTER"));

    let chain: String = (0..1_000)
        .map(|number| format!("CREATE VIRTUAL VIEW v{number} AS SELECT * FROM v{};", (number + 1) % 1_000))
        .collect();
    assert_eq!(error(&chain), "view V999 would depend on itself");
}

#[test]
fn independent_errors_are_all_reported() {
    let text = "CREATE TABLE a (x JSONB, y DECIMAL(9, 2), z MONEY, PRIMARY KEY (x, y));
CREATE INDEX follows_from_a ON a (x);
CREATE TABLE b (x BOOL DEFAULT 2, y TEXT DEFAULT TRUE);
CREATE TABLE c (x INT);
CREATE PROCEDURE 1 AS BEGIN SELECT 1; SELECT 2; END;
PARTITION TABLE c ON COLUMN x;
CREATE INDEX i ON c (y)";

    let errors = crate::ddl::errors(&Catalog::default(), text);
    assert_eq!(errors[0], parse(text).unwrap_err());

    let positions: Vec<_> = errors.iter().map(|error| (error.line, error.column)).collect();
    assert_eq!(positions, [(1, 19), (1, 45), (3, 32), (3, 50), (5, 18), (6, 29), (7, 22)], "{errors:#?}");
    assert_eq!(crate::ddl::errors(&Catalog::default(), &"CREATE TABLE;".repeat(99)).len(), 50);
}
