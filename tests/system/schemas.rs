//! Schemas as people bring them, served: written for sqlcmd, wide, with views that compute and procedures in
//! SQL.

use super::Server;
use expect_test::expect;
use tollgate_registry::Registry;
use tollgate_schema::value::Value;

fn serve(ddl: &str) -> Server {
    Server::with(Registry::new().schema("test", ddl, []).expect("the schema is valid"))
}

#[test]
fn views_compute_what_their_expressions_say() {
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
    let refused = server.sql("INSERT INTO move VALUES (3, 0, 7, '2024-05-06 07:08:10')");
    assert!(refused.contains("view TOTALS can't count the row: division by zero"), "{refused}");
    expect![[r#"
        N | MOST
          3 | 5
    "#]]
    .assert_eq(&server.sql("SELECT * FROM totals"));
}

#[test]
fn a_table_of_many_columns_is_served() {
    let columns: String = (0..1000).map(|n| format!(", c{n} DECIMAL")).collect();
    let mut server = serve(&format!(
        "CREATE TABLE wide (id INTEGER NOT NULL{columns}, PRIMARY KEY (id)); PARTITION TABLE wide ON COLUMN id;"
    ));
    server.sql("INSERT INTO wide (id, c0, c999) VALUES (1, 2.5, 7)");
    expect![[r#"
        ID | C0 | C1 | C999
          1 | 2.500000000000 | NULL | 7.000000000000
    "#]]
    .assert_eq(&server.sql("SELECT id, c0, c1, c999 FROM wide"));
}

#[test]
fn a_declared_procedure_that_is_not_there_says_why() {
    let mut server = serve(
        "CREATE TABLE shelf (nr INTEGER NOT NULL, books INTEGER, PRIMARY KEY (nr));
         CREATE PROCEDURE CountShelves AS SELECT COUNT(*) FROM shelves;",
    );
    let answer = server.call("countshelves", &[]);
    expect!["the SQL of procedure CountShelves can't run: line 1, column 22: there is no table shelves"]
        .assert_eq(&answer.status_text);
    assert_eq!(server.call("Books", &[Value::Integer(1)]).status_text, "Procedure Books was not found");
}
