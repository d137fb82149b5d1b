//! Ad hoc SQL through `@AdHoc`.

use super::Server;
use expect_test::{Expect, expect};
use tollgate_schema::value::Value;
use tollgate_sys::clock;

#[expect(clippy::needless_pass_by_value, reason = "callers pass `expect!` inline")]
fn check(server: &mut Server, text: &str, expected: Expect) {
    expected.assert_eq(&server.sql(text));
}

#[test]
fn queries_span_all_partitions() {
    let mut server = Server::start();
    let rows: Vec<_> = (1..=40).map(|id| format!("({id}, 'n{}', {})", id % 2, id * 10)).collect();
    let insert = format!("INSERT INTO cards (card_id, name, cents) VALUES {}", rows.join(", "));
    check(
        &mut server,
        &insert,
        expect![[r#"
        modified_tuples
          40
    "#]],
    );
    check(
        &mut server,
        "SELECT COUNT(*), SUM(cents), MIN(card_id), MAX(card_id) FROM cards",
        expect![[r#"
        C1 | C2 | C3 | C4
          40 | 8200 | 1 | 40
    "#]],
    );
    check(
        &mut server,
        "SELECT card_id, name FROM cards WHERE card_id = 17",
        expect![[r#"
        CARD_ID | NAME
          17 | n1
    "#]],
    );
    check(
        &mut server,
        "SELECT card_id FROM cards WHERE cents > 370 ORDER BY card_id DESC LIMIT 2",
        expect![[r#"
        CARD_ID
          40
          39
    "#]],
    );

    // Each partition has a part of each group.
    check(
        &mut server,
        "SELECT * FROM by_name ORDER BY name; SELECT COUNT(*) FROM by_name",
        expect![[r#"
        NAME | CARDS | CENTS
          n0 | 20 | 4200
          n1 | 20 | 4000
        C1
          2
    "#]],
    );
}

#[test]
fn statements_are_atomic() {
    let mut server = Server::start();
    server.sql("INSERT INTO cards (card_id) VALUES (30)");
    let rows: Vec<_> = (1..=40).map(|id| format!("({id})")).collect();
    let insert = format!("INSERT INTO cards (card_id) VALUES {}", rows.join(", "));
    let rejected = server.sql(&insert);
    assert!(rejected.starts_with("GRACEFUL_FAILURE: VOLTDB ERROR: CONSTRAINT VIOLATION"), "{rejected}");

    let two = server.sql("INSERT INTO cards (card_id) VALUES (1); INSERT INTO cards (card_id) VALUES (30)");
    assert!(two.starts_with("GRACEFUL_FAILURE"), "{two}");

    check(
        &mut server,
        "SELECT COUNT(*) FROM cards",
        expect![[r#"
        C1
          1
    "#]],
    );

    // Statements on several tables, including a replicated one, also form one transaction.
    check(
        &mut server,
        "UPSERT INTO stations VALUES (1, 'Davis'), (2, 'Porter'); INSERT INTO cards (card_id) VALUES (1);
         SELECT COUNT(*) FROM stations; INSERT INTO news VALUES ('a'), ('b'); SELECT * FROM news ORDER BY text",
        expect![[r#"
            modified_tuples
              2
            modified_tuples
              1
            C1
              2
            modified_tuples
              2
            TEXT
              a
              b
        "#]],
    );

    let later = server.sql("INSERT INTO cards (card_id) VALUES (2); SELECT cents / 0 FROM cards");
    assert!(later.contains("division by zero (the preceding statement completed)"), "{later}");
}

#[test]
fn upsert_changes_only_named_columns() {
    let mut server = Server::start();
    server.sql("UPSERT INTO cards (card_id, name, since) VALUES (7, 'Ann', '2024-05-06 09:00:00')");
    server.sql("UPSERT INTO cards (card_id, cents) VALUES (7, 5), (8, 6)");
    check(
        &mut server,
        "SELECT name, cents, since FROM cards WHERE card_id = 7; SELECT name, cents FROM cards WHERE \
         card_id = 8",
        expect![[r#"
            NAME | CENTS | SINCE
              Ann | 5 | 2024-05-06 09:00:00.000000
            NAME | CENTS
              NULL | 6
        "#]],
    );
    check(
        &mut server,
        "UPSERT INTO cards (name) VALUES ('Bob')",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          line 1, column 1: UPSERT must specify a value for primary key "CARD_ID"
    "#]],
    );
}

#[test]
fn update_and_delete_span_all_partitions() {
    let mut server = Server::start();
    let rows: Vec<_> = (1..=40).map(|id| format!("({id}, 'n{}', {})", id % 2, id * 10)).collect();
    server.sql(&format!("INSERT INTO cards (card_id, name, cents) VALUES {}", rows.join(", ")));
    server.sql("INSERT INTO stations VALUES (1, 'Davis'), (2, 'Porter')");

    // Cover a single partition, all partitions, a replicated table and a multi-statement transaction.
    check(
        &mut server,
        "UPDATE cards SET cents = cents + 1 WHERE card_id = 17; SELECT cents FROM cards WHERE card_id = 17",
        expect![[r#"
            modified_tuples
              1
            CENTS
              171
        "#]],
    );
    check(
        &mut server,
        "DELETE FROM cards WHERE name = 'n0'; SELECT * FROM by_name",
        expect![[r#"
        modified_tuples
          20
        NAME | CARDS | CENTS
          n1 | 20 | 4001
    "#]],
    );
    check(
        &mut server,
        "INSERT INTO stations VALUES (3, 'Alewife'); UPDATE stations SET station_id = station_id + 1 WHERE name <> 'Davis';
         DELETE FROM stations WHERE station_id = 1; UPDATE cards SET name = 'all' WHERE name IS NOT NULL;
         SELECT * FROM stations ORDER BY station_id; SELECT * FROM by_name",
        expect![[r#"
            modified_tuples
              1
            modified_tuples
              2
            modified_tuples
              1
            modified_tuples
              20
            STATION_ID | NAME
              3 | Porter
              4 | Alewife
            NAME | CARDS | CENTS
              all | 20 | 4001
        "#]],
    );

    let text = |text: &str| Value::Varchar(text.into());
    let update = text("UPDATE cards SET name = ?, cents = ? WHERE card_id = ?");
    let response = server.call("@AdHoc", &[update, text("\\N"), text("5"), Value::Integer(3)]);
    assert_eq!(response.tables[0].rows, [[Value::BigInt(1)]]);

    check(
        &mut server,
        "SELECT name, cents FROM cards WHERE card_id = 3; TRUNCATE TABLE cards; SELECT COUNT(*) FROM cards",
        expect![[r#"
            NAME | CENTS
              NULL | 5
            modified_tuples
              20
            C1
              0
        "#]],
    );
}

#[test]
fn failed_write_is_rolled_back() {
    let mut server = Server::start();
    server.sql("INSERT INTO cards (card_id, cents) VALUES (1, 5), (2, 9), (3, 2000000000)");
    check(
        &mut server,
        "UPDATE cards SET cents = cents * 2",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          CARDS.CENTS: 4000000000 is out of range for INTEGER
    "#]],
    );
    check(
        &mut server,
        "DELETE FROM cards WHERE card_id = 1; INSERT INTO cards (card_id) VALUES (2)",
        expect![[r#"
            GRACEFUL_FAILURE: VOLTDB ERROR: CONSTRAINT VIOLATION
              duplicate key in CARDS violates unique constraint VOLTDB_AUTOGEN_IDX_PK_CARDS_CARD_ID
        "#]],
    );
    check(
        &mut server,
        "UPDATE cards SET card_id = card_id + 1",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          cannot update partitioning column CARDS.CARD_ID; delete the row and insert a new one
    "#]],
    );
    check(
        &mut server,
        "DELETE FROM news",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          line 1, column 13: NEWS is an append-only stream; its rows cannot be updated or deleted
    "#]],
    );
    check(
        &mut server,
        "SELECT SUM(cents), COUNT(*) FROM cards",
        expect![[r#"
        C1 | C2
          2000000014 | 3
    "#]],
    );
}

#[test]
fn acknowledged_writes_are_visible_to_queries() {
    let mut server = Server::start();
    let mut other = server.connect();
    for id in 1..=50 {
        assert!(other.call("STATIONS.insert", &[Value::Integer(id), Value::Null]).unwrap().is_success());

        let row = [Value::Integer(id), Value::Null, Value::Integer(0), Value::Null];
        assert!(other.call("CARDS.insert", &row).unwrap().is_success());
        assert_eq!(
            server.sql("SELECT COUNT(*) FROM cards; SELECT COUNT(*) FROM stations"),
            format!("C1\n  {id}\nC1\n  {id}\n")
        );
        assert_eq!(
            server.sql(&format!("SELECT card_id FROM cards WHERE card_id = {id}")),
            format!("CARD_ID\n  {id}\n")
        );
    }
}

#[test]
fn parameters_are_bound() {
    let mut server = Server::start();
    let text = Value::Varchar("INSERT INTO words VALUES (?)".into());
    let word = Value::Varchar("it's".into());
    assert!(server.call("@AdHoc", &[text.clone(), word.clone()]).is_success());

    let response = server.call("@AdHoc", &[text]);
    assert!(
        response.status_text.contains("wrong number of parameters: expected 1, got 0"),
        "{}",
        response.status_text
    );

    let select = Value::Varchar("SELECT word FROM words WHERE word = ?".into());
    assert_eq!(server.call("@AdHoc", &[select, word.clone()]).tables[0].rows, [[word]]);
}

#[test]
fn now_is_transaction_timestamp() {
    let mut server = Server::start();
    server.sql("INSERT INTO cards (card_id) VALUES (1), (2), (3)");
    let response = server.call_strings("@AdHoc", &["SELECT since FROM cards"]);
    let Value::Timestamp(first) = response.tables[0].rows[0][0] else { panic!("{response:?}") };
    let day_us = 86_400_000_000;
    assert!((clock::wall_us() - first).abs() < day_us, "{first}");
    assert!(response.tables[0].rows.iter().all(|row| row[0] == Value::Timestamp(first)));
}

#[test]
fn errors_describe_problem() {
    let mut server = Server::start();
    check(
        &mut server,
        "SELEKT 1",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          line 1, column 1: expected SELECT, INSERT, UPSERT, UPDATE, DELETE, TRUNCATE, EXPLAIN or DDL
    "#]],
    );
    check(
        &mut server,
        "SELECT * FROM nowhere",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          line 1, column 15: table nowhere does not exist
    "#]],
    );
    check(
        &mut server,
        "INSERT INTO cards (name) VALUES ('Ann')",
        expect![[r#"
        GRACEFUL_FAILURE: VOLTDB ERROR: SQL ERROR
          line 1, column 1: CARDS.CARD_ID must not be NULL
    "#]],
    );

    let system_table = server.sql("SELECT * FROM tollgate_sessions");
    assert!(system_table.contains("table tollgate_sessions does not exist"), "{system_table}");

    let none = server.call("@AdHoc", &[]);
    assert_eq!(none.status_text, "@AdHoc: the first parameter must be a SQL string");
}

#[test]
fn ad_hoc_ddl_is_idempotent_and_validated() {
    let mut server = Server::start();
    check(
        &mut server,
        "CREATE TABLE words (word VARCHAR(20) NOT NULL, PRIMARY KEY (word)); PARTITION TABLE words ON \
         COLUMN word;",
        expect![[r#"
            STATUS
              0
        "#]],
    );
    check(
        &mut server,
        "CREATE TABLE moon (id INTEGER)",
        expect![[r#"
            STATUS
              0
        "#]],
    );
    check(
        &mut server,
        "DROP TABLE words",
        expect![[r#"
            GRACEFUL_FAILURE: [Ad Hoc DDL Input:1]: DDL Error: "table WORDS must match the definition compiled into WordsHere: the table would be dropped"
        "#]],
    );
    check(
        &mut server,
        "CREATE TABEL moon (id INTEGER)",
        expect![[r#"
        GRACEFUL_FAILURE: [Ad Hoc DDL Input:1]: DDL Error: "line 1, column 8: expected TABLE, STREAM, VIEW, INDEX, TOPIC, PROCEDURE, TASK, ROLE or PACK, found `TABEL`"
    "#]],
    );
}

#[test]
fn query_is_canceled_on_timeout() {
    let mut server = Server::start();
    for start in [0, 10_000] {
        let rows: Vec<_> = (start..start + 10_000).map(|id| format!("({id}, 0, 1)")).collect();
        server.sql(&format!("INSERT INTO cards (card_id, cents, name) VALUES {}", rows.join(", ")));
    }

    let conditions = vec!["name LIKE '%a%b%c%d%'"; 400].join(" OR ");
    let response = server.sql_within(&format!("SELECT COUNT(*) FROM cards WHERE {conditions}"), 1);
    assert!(response.contains("after 0.001 seconds because it exceeded the query timeout"), "{response}");
}

#[test]
fn amplifying_statements_are_rejected_and_the_node_keeps_serving() {
    let mut server = Server::start();
    server.sql("INSERT INTO cards (card_id, name, cents) VALUES (1, 'A', 0)");
    let long = ["length(repeat(name, 1000000))"; 200].join(",");
    let constants = ["repeat('x', 1000000)"; 500].join(",");
    let backtracking = format!("{}1{}", "POSITION(".repeat(40), ")".repeat(40));

    for (text, error) in [
        (format!("SELECT {}'1'", "INTERVAL ".repeat(2_900)), "nested too deeply"),
        (
            format!("CREATE PROCEDURE p AS SELECT {}1 +{}", "FLOOR(".repeat(40), ")".repeat(40)),
            "an expression",
        ),
        (format!("CREATE PROCEDURE p AS SELECT '{}', {backtracking}", "x".repeat(200_000)), "too complex"),
        (
            (0..4).map(|index| format!("CREATE PROCEDURE p{index} AS SELECT {constants};")).collect(),
            "all procedures and views combined",
        ),
        (format!("UPDATE cards SET cents = greatest({long}) WHERE card_id = 1"), "2000000 rows"),
        (format!("CREATE UNIQUE INDEX i ON cards (card_id, name || '{}')", "x".repeat(200_000)), "per row"),
    ] {
        let response = server.sql(&text);
        assert!(response.contains(error), "{text:.60}: {response:.300}");
    }

    assert!(server.sql("SELECT name FROM cards WHERE card_id = 1").contains("  A"));
}
