//! Stored procedures written in SQL.

use super::{Server, render};
use expect_test::expect;
use tollgate_registry::Registry;
use tollgate_schema::{codec::ParamWriter, value::Value};

const DDL: &str = "
    CREATE TABLE accounts (id INTEGER NOT NULL, cents BIGINT NOT NULL, country VARCHAR(2), PRIMARY KEY (id));
    PARTITION TABLE accounts ON COLUMN id;
    CREATE TABLE limits (country VARCHAR(2) NOT NULL, most INTEGER, PRIMARY KEY (country));
    CREATE STREAM alerts PARTITION ON COLUMN id (id INTEGER NOT NULL, cents BIGINT, at TIMESTAMP DEFAULT NOW);
    CREATE PROCEDURE Pay PARTITION ON TABLE accounts COLUMN id PARAMETER 1 AS BEGIN
        UPDATE accounts SET cents = cents - $1 WHERE id = $2;
        INSERT INTO alerts (id, cents) SELECT id, $1 FROM accounts JOIN limits USING (country)
            WHERE id = $2 AND $1 > most;
        SELECT cents, 100 / cents AS share FROM accounts WHERE id = $2;
    END;
    CREATE PROCEDURE Open PARTITION ON TABLE accounts COLUMN id AS INSERT INTO accounts VALUES (?, ?, ?);
    CREATE PROCEDURE Stray PARTITION ON TABLE accounts COLUMN id AS INSERT INTO accounts VALUES (? + 1, 0, NULL);
    CREATE PROCEDURE SetLimit AS UPSERT INTO limits VALUES (?, ?);
    CREATE PROCEDURE Limits AS SELECT * FROM limits;
    CREATE PROCEDURE Total AS SELECT SUM(cents) AS cents FROM accounts WHERE id IN ?;
    CREATE DIRECTED PROCEDURE Broken AS DELETE FROM limits WHERE most = ?;";

fn call(server: &mut Server, procedure: &str, parameters: &[&str]) -> String {
    render(&server.call_strings(procedure, parameters))
}

#[test]
fn sql_procedure_is_atomic_and_returns_result_per_statement() {
    let mut server = Server::with(Registry::new().schema("test", DDL, []).unwrap());
    for id in 1..=20 {
        assert_eq!(call(&mut server, "Open", &[&id.to_string(), "60", "AT"]), "modified_tuples\n  1\n");
    }
    call(&mut server, "SetLimit", &["AT", "20"]);
    assert_eq!(call(&mut server, "limits", &[]), "COUNTRY | MOST\n  AT | 20\n");
    expect![[r#"
        modified_tuples
          1
        modified_tuples
          1
        CENTS | SHARE
          35 | 2
    "#]]
    .assert_eq(&call(&mut server, "Pay", &["25", "7"]));

    // The last statement fails, so the first two are rolled back.
    let failure = call(&mut server, "Pay", &["35", "7"]);
    assert!(failure.contains("SQL ERROR") && failure.contains("division by zero"), "{failure}");
    assert_eq!(server.sql("SELECT id, cents FROM alerts"), "ID | CENTS\n  7 | 25\n");

    let mut params = Vec::new();
    let mut writer = ParamWriter::new(&mut params);
    writer.put_i64_array(&[6, 7, 8, 99]);
    writer.finish();
    let mut raw = super::RawConnection::open(server.node.as_ref().unwrap().volt_address);
    assert_eq!(render(&raw.call(&super::Invocation::new("Total", 1, &params))), "CENTS\n  155\n");

    for id in 100..120 {
        assert_eq!(call(&mut server, "Stray", &[&id.to_string()]), "modified_tuples\n  1\n");
    }
    assert!(call(&mut server, "Open", &["1", "0", "AT"]).contains("CONSTRAINT VIOLATION"));
    assert!(call(&mut server, "Open", &["30", "much", "AT"]).contains("parameter cents (position 1)"));
    assert!(call(&mut server, "Pay", &["1"]).contains("takes 2 parameters, got 1"));

    let broken = call(&mut server, "Broken", &["1"]);
    assert!(
        broken.contains(
            "has invalid SQL: LIMITS is replicated: only multi-partition procedures can write to it"
        ),
        "{broken}"
    );

    let plan = call(&mut server, "@ExplainProc", &["Total"]);
    assert!(plan.contains("Primary key lookup on ACCOUNTS, in every partition"), "{plan}");
}

#[test]
fn schema_changes_keep_procedures_and_views_valid() {
    let mut server = Server::start();
    server.sql(
        "INSERT INTO cards (card_id, name) VALUES (1, 'Davis'); INSERT INTO stations VALUES (5, 'Davis')",
    );

    let changes = "CREATE TABLE notes (id INTEGER NOT NULL, text VARCHAR(9), PRIMARY KEY (id));
        CREATE PROCEDURE Notes AS SELECT * FROM notes WHERE text <> ?;
        CREATE VIEW homes AS SELECT card_id, id FROM cards JOIN notes ON text = name;";
    assert_eq!(server.sql(changes), "STATUS\n  0\n");

    server.sql("INSERT INTO notes VALUES (3, 'Davis')");
    assert_eq!(server.sql("ALTER TABLE notes ADD COLUMN nr INTEGER DEFAULT 4 BEFORE text"), "STATUS\n  0\n");
    assert_eq!(call(&mut server, "Notes", &[""]), "ID | NR | TEXT\n  3 | 4 | Davis\n");
    assert_eq!(server.sql("SELECT * FROM homes WHERE card_id = 1"), "CARD_ID | ID\n  1 | 3\n");

    for (change, reason) in [
        (
            "ALTER TABLE notes DROP COLUMN text",
            "procedure Notes would be invalid: line 1, column 27: NOTES has no column text",
        ),
        ("CREATE PROCEDURE Typo AS SELECT nmae FROM cards", "did you mean NAME?"),
        ("CREATE PROCEDURE WordsHere AS SELECT 1", "duplicate procedure name WordsHere"),
        ("ALTER TABLE notes ADD COLUMN name INTEGER", "view HOMES: column name is ambiguous"),
    ] {
        let rejection = server.sql(change);
        assert!(rejection.contains(reason), "{change}: {rejection}");
    }

    server.sql("DROP PROCEDURE Notes");
    assert_eq!(server.call("Notes", &[Value::Null]).status_text, "Procedure Notes was not found");
}

#[test]
fn long_lookup_falls_back_to_read_snapshot() {
    let mut server = Server::start();
    assert_eq!(
        server.sql("INSERT INTO stations SELECT n, 'x' FROM generate_series(1, 300) n"),
        "modified_tuples\n  300\n"
    );
    assert_eq!(server.sql("SELECT COUNT(*) FROM stations a, stations b"), "C1\n  90000\n");

    let rejection = server.sql(
        "DELETE FROM stations WHERE station_id < (SELECT COUNT(*) FROM stations a, stations b, stations c)",
    );
    assert!(rejection.contains("a transaction may examine at most 2000000 rows"), "{rejection}");
}

#[test]
fn returning_works_in_procedures_and_ad_hoc() {
    let ddl = "CREATE TABLE hits (id INTEGER NOT NULL PRIMARY KEY, n BIGINT);
        PARTITION TABLE hits ON COLUMN id;
        CREATE PROCEDURE Hit PARTITION ON TABLE hits COLUMN id AS
            INSERT INTO hits VALUES (?, ?)
            ON CONFLICT (id) DO UPDATE SET n = hits.n + excluded.n RETURNING n;";

    let mut server = Server::with(Registry::new().schema("test", ddl, []).unwrap());
    assert_eq!(["2", "3"].map(|count| call(&mut server, "Hit", &["7", count])), ["N\n  2\n", "N\n  5\n"]);
    assert_eq!(server.sql("DELETE FROM hits RETURNING *"), "ID | N\n  7 | 5\n");
}
