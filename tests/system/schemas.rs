//! Realistic user schemas: sqlcmd scripts, wide tables, views with expressions and SQL procedures.

use super::Server;
use expect_test::expect;
use tollgate_registry::Registry;
use tollgate_schema::value::Value;

fn serve(ddl: &str) -> Server {
    Server::with(Registry::new().schema("test", ddl, []).expect("the schema is valid"))
}

#[test]
fn views_evaluate_expressions() {
    let mut server = serve(
        "LOAD CLASSES moves.jar;
         file -inlinebatch END_OF_BATCH
         CREATE TABLE move (nr INTEGER NOT NULL, kind TINYINT, cents INTEGER, at TIMESTAMP, PRIMARY KEY (nr));
         PARTITION TABLE move ON COLUMN nr;
         CREATE VIEW minutes AS SELECT TRUNCATE(MINUTE, at) m, COUNT(*) n, SUM(DECODE(kind, 1, cents, 0)) paid,
            SUM(cents * -1) owed FROM move GROUP BY TRUNCATE(MINUTE, at);
         CREATE VIEW totals AS SELECT COUNT(*) n, MAX(cents / kind) most FROM move;
         END_OF_BATCH
         INSERT INTO move VALUES (0, 1, 1, NOW);",
    );

    server.sql("INSERT INTO move VALUES (1, 1, 5, '2024-05-06 07:08:09')");
    server.sql("INSERT INTO move VALUES (2, 2, 7, '2024-05-06 07:08:10')");
    expect![[r#"
        N | PAID | OWED
          2 | 5 | -12
          1 | 1 | -1
    "#]]
    .assert_eq(&server.sql("SELECT n, paid, owed FROM minutes ORDER BY m"));

    let rejected = server.sql("INSERT INTO move VALUES (3, 0, 7, '2024-05-06 07:08:10')");
    assert!(rejected.contains("cannot update view TOTALS: division by zero"), "{rejected}");

    expect![[r#"
        N | MOST
          3 | 5
    "#]]
    .assert_eq(&server.sql("SELECT * FROM totals"));
}

#[test]
fn wide_table_is_supported() {
    let columns: String = (0..1000).map(|index| format!(", c{index} DECIMAL")).collect();
    let mut server = serve(&format!(
        "CREATE TABLE wide (id INTEGER NOT NULL{columns}, PRIMARY KEY (id)); PARTITION TABLE wide ON \
         COLUMN id;"
    ));

    server.sql("INSERT INTO wide (id, c0, c999) VALUES (1, 2.5, 7)");
    expect![[r#"
        ID | C0 | C1 | C999
          1 | 2.500000000000 | NULL | 7.000000000000
    "#]]
    .assert_eq(&server.sql("SELECT id, c0, c1, c999 FROM wide"));
}

#[test]
fn procedure_with_invalid_sql_reports_reason() {
    let mut server = serve(
        "CREATE TABLE shelf (nr INTEGER NOT NULL, books INTEGER, PRIMARY KEY (nr));
         CREATE PROCEDURE CountShelves AS SELECT COUNT(*) FROM shelves;",
    );
    let response = server.call("countshelves", &[]);

    expect!["procedure CountShelves has invalid SQL: line 1, column 22: table shelves does not exist"]
        .assert_eq(&response.status_text);
    assert_eq!(server.call("Books", &[Value::Integer(1)]).status_text, "Procedure Books was not found");
}
