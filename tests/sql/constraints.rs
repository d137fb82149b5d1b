//! CHECK constraints and PostgreSQL column types outside SQL: procedures, schema files and restarts.

use crate::support::{Server, Settings, ad_hoc, postgres_client::PostgresClient};
use serde_json::{Value as Json, json};
use std::fs;
use tollgate_registry::Registry;
use tollgate_schema::value::Value;

fn sql(server: &Server, text: &str) -> Json {
    server.post_ok("/api/v1/sql", &json!({ "sql": text }))["results"][0].take()
}

/// Calls a procedure on the VoltDB port and returns its error, which is empty on success.
fn call(server: &Server, procedure: &str, values: &[&str]) -> String {
    let values: Vec<_> = values.iter().map(|value| Value::from(*value)).collect();
    let response = server.connect().call(procedure, &values).unwrap();
    if response.is_success() { String::new() } else { response.status_text }
}

#[test]
fn numeric_without_a_scale_rejects_excess_digits_on_every_path() {
    let server = Server::with(&Settings::default());
    let mut client = PostgresClient::connect(server.postgres);
    client.query("CREATE TABLE ledger (id int PRIMARY KEY, balance numeric, fee numeric(4, 2))");
    client.query(
        "CREATE PROCEDURE debit(amount numeric) LANGUAGE plpgsql AS $$ BEGIN
         UPDATE ledger SET balance = balance - amount; END $$",
    );
    client.query("INSERT INTO ledger VALUES (1, 10.0 / 4, 1.0049999999999999)");

    for statement in [
        "INSERT INTO ledger VALUES (2, 0.0000000000005)",
        "INSERT INTO ledger SELECT 2, 5e-13::float8",
        "INSERT INTO ledger VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET balance = ledger.balance / 3",
        "UPDATE ledger SET balance = balance / 3",
        "CALL debit(0.0000000000005)",
        "ALTER TABLE ledger ADD COLUMN dust numeric DEFAULT 0.0000000000005",
    ] {
        let reply = client.query(statement);
        assert!(reply.contains("more than the 12 decimal places"), "{statement}: {reply}");
    }

    for balance in ["0.0000000000005", "5e-13", "\"0.0000000000005\""] {
        let body = format!(r#"{{"parameters": [2, {balance}, null]}}"#);
        let reply = server.post("/api/v1/procedures/LEDGER.insert", &body);
        assert!(reply.body.contains("more than the 12 decimal places"), "{}", reply.body);
    }

    client.query("UPDATE ledger SET balance = round(balance / 3, 12)");
    let stored = client.query("SELECT count(*) OVER (), balance::text, fee::text FROM ledger");
    assert!(stored.contains("1|0.833333333333|1.00"), "{stored}");
}

#[test]
fn procedures_obey_types_and_constraints_after_restart() {
    let mut server = Server::with(&Settings::default());
    let created = PostgresClient::connect(server.postgres).query(
        "CREATE TABLE fees (id int PRIMARY KEY, fee numeric(4, 2) CHECK (fee > 0), due date, extra jsonb);
         CREATE VIEW thirds AS SELECT sum(id::bigint) / 3 AS third, sum(fee) AS fee FROM fees",
    );
    assert!(created.contains("not materialized"), "{created}");

    server.kill();
    server.restart();
    for (fee, extra, expected) in [
        ("0.004", "{}", "violates check constraint \"fees_fee_check\""),
        ("99.995", "{}", "out of range for NUMERIC(4, 2)"),
        ("1", "{", "FEES.EXTRA requires a valid"),
    ] {
        let error = call(&server, "FEES.upsert", &["1", fee, "2026-03-02", extra]);
        assert!(error.contains(expected), "{error}");
    }

    assert_eq!(call(&server, "FEES.insert", &["1", "1.095", "2026-03-02 10:00:00", r#"{"b":1,"a":2}"#]), "");

    let stored = PostgresClient::connect(server.postgres)
        .query("SELECT fee::text, due::timestamp::text, extra::text FROM fees");
    assert!(stored.contains(r#"1.10|2026-03-02 00:00:00|{"a": 2, "b": 1}"#), "{stored}");

    let thirds = ad_hoc::response(&mut server.connect(), "SELECT third FROM thirds");
    assert_eq!(thirds.into_first_table().rows[0][0].to_string(), "0.333333333333");
}

#[test]
fn schema_file_check_that_cannot_be_enforced_prevents_startup() {
    let shell = "test -e shop.sql || echo 'CREATE TABLE w (n INTEGER);' > shop.sql";
    let mut server =
        Server::with(&Settings { keys: "schema = [\"shop.sql\"]\n", shell, ..Settings::default() });
    sql(&server, "INSERT INTO w VALUES (-1)");
    server.kill();

    let path = server.data_directory().with_file_name("shop.sql");
    let declare = |checks: &str| fs::write(&path, format!("CREATE TABLE w (n INTEGER {checks});")).unwrap();
    for (check, expected) in [
        ("CHECK (misspelled > 0)", "misspelled"),
        ("CHECK (unknown_function(n))", "unknown_function"),
        ("CONSTRAINT violated_by_rows CHECK (n > 0)", "violated_by_rows"),
    ] {
        declare(check);
        server.spawn();
        assert!(!server.wait_for_exit().success(), "{check}");
        assert!(server.log().to_lowercase().contains(expected), "{}", server.log());
    }

    declare("CHECK (n < 9)");
    server.restart();
    assert!(call(&server, "W.insert", &["9"]).contains("\"w_n_check\""));
    sql(&server, "DELETE FROM w");
    server.kill();

    declare("CHECK (n > 0)");
    server.restart();
    assert!(call(&server, "W.insert", &["-2"]).contains("\"w_n_check\""));
}

/// The server and all commands load schema files through the registry.
#[test]
fn invalid_check_in_a_schema_is_an_error() {
    let load = |text: &str| {
        Registry::new()
            .schema("first", "CREATE TABLE v (n INTEGER)", [])?
            .schema("second", text, [])
            .map(drop)
    };

    load("CREATE TABLE w (n INTEGER CHECK (n > 0) NOT NULL)").unwrap();
    for text in [
        "CREATE TABLE w (n INTEGER CHECK (m > 0))",
        "CREATE TABLE w (n INTEGER CHECK (n >))",
        "CREATE TABLE w (n INTEGER CHECK n > 0)",
        "CREATE TABLE w (n INTEGER CHECK (n > 0) AND (n < 9))",
        "CREATE TABLE w (n INTEGER, CHECK (n > 0) NOT VALID)",
        "CREATE TABLE w (n INTEGER, CONSTRAINT c CHECK (n > 0), CONSTRAINT c CHECK (n < 9))",
        "ALTER TABLE v ADD CHECK (m > 0)",
    ] {
        let error = load(text).expect_err(text).to_string();
        assert!(error.starts_with("schema second: "), "{error}");
    }
}

#[test]
fn expensive_index_in_a_schema_is_an_error() {
    let literal = "x".repeat(200_000);
    let text = format!("CREATE TABLE t (s VARCHAR(9)); CREATE UNIQUE INDEX i ON t (s || '{literal}')");
    let error = Registry::new().schema("costly", &text, []).map(drop).unwrap_err().to_string();
    assert!(error.starts_with("schema costly: ") && error.contains("bytes per row"), "{error}");
}
