//! HTTP and the shell give the same answers as the PostgreSQL port.

use crate::support::{Server, postgres_client::PostgresClient};
use serde_json::{Value as Json, json};

/// Expressions whose results differ in VoltDB, or that its types cannot hold, with PostgreSQL's results.
const EXPRESSIONS: &[(&str, &str)] = &[
    ("round(2.5e0)", "3"),
    ("round(2.5::float8)::integer", "2"),
    ("CAST(2.7 AS INTEGER)", "3"),
    ("7 / 2", "3"),
    ("1.0 / 3", "0.33333333333333333333"),
    ("1.50 * 2", "3.00"),
    ("2 * 3 ^ 2 + 0.5", "18.5"),
    ("1e30 + 1", "1000000000000000000000000000001"),
    ("-2147483648", "-2147483648"),
    ("0.1::real", "0.1"),
    ("log(100)::integer", "2"),
    ("(SELECT avg(n) FROM generate_series(1, 2) AS s (n))", "1.5000000000000000"),
    ("(SELECT pg_typeof(sum(n::bigint))::text FROM generate_series(1, 2) AS s (n))", "numeric"),
    ("(SELECT n FROM (VALUES (NULL), (1)) AS v (n) ORDER BY n LIMIT 1)", "1"),
    ("concat('a', NULL, 'b')", "ab"),
    ("trim('ab' FROM 'bacab')", "c"),
    ("CAST('abcdef' AS VARCHAR(3))", "abc"),
    ("length('1f'::bytea)", "2"),
    ("extract(minute FROM TIMESTAMP '2024-03-05 10:30:00') / 60", "0.50000000000000000000"),
    ("TIME '10:30'", "10:30:00"),
    ("INTERVAL '25 hours'", "25:00:00"),
    ("'[ 1.0 ]'::jsonb", "[1.0]"),
];

/// Runs a statement. Returns its first value, which is empty if it returns no rows, or its error.
type Interface = fn(&Server, &str) -> Result<String, String>;

const INTERFACES: [(&str, Interface); 3] = [("port", over_port), ("http", over_http), ("shell", in_shell)];

fn over_port(server: &Server, sql: &str) -> Result<String, String> {
    let reply = PostgresClient::connect(server.postgres).query(sql);
    let find_message = |prefix| reply.split("; ").find_map(|message| message.strip_prefix(prefix));

    match find_message("E ") {
        Some(error) => Err(error.to_string()),
        None => Ok(find_message("D ").unwrap_or_default().to_string()),
    }
}

fn over_http(server: &Server, sql: &str) -> Result<String, String> {
    let body = json!({ "sql": sql }).to_string();
    let reply = server.post("/api/v1/sql", &body);
    if reply.status != 200 {
        return Err(reply.body);
    }

    Ok(match &reply.json()["results"][0]["rows"][0][0] {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    })
}

fn in_shell(server: &Server, sql: &str) -> Result<String, String> {
    let output = run_shell(server, &["--csv", sql]);
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }

    let csv = String::from_utf8(output.stdout).unwrap();
    Ok(csv.lines().nth(1).unwrap_or_default().to_string())
}

fn run_shell(server: &Server, arguments: &[&str]) -> std::process::Output {
    server.command(&["sql", "--volt-address", &server.volt.to_string()]).args(arguments).output().unwrap()
}

#[test]
fn queries_writes_and_ddl_follow_postgresql() {
    let server = Server::start();

    for (name, run) in INTERFACES {
        let check = |sql: &str, expected: &str| {
            assert_eq!(run(&server, sql).as_deref(), Ok(expected), "{name}: {sql}");
        };
        for (expression, expected) in EXPRESSIONS {
            check(&format!("SELECT {expression}"), expected);
        }

        let create = "CREATE TABLE fees (id integer UNIQUE, fee numeric(4, 1), paid timestamptz)";
        check(create, "");
        check("INSERT INTO fees (id, fee) VALUES (NULL, 1.25), (NULL, 1.25)", "");
        check("INSERT INTO fees (id) VALUES (2.7) RETURNING id", "3");
        check("SELECT sum(fee) FROM fees", "2.6");

        for rejected in [create, "SELECT 2147483647 + 1", "SELECT 0x1f", "UPDATE fees SET paid = 7"] {
            assert!(run(&server, rejected).is_err(), "{name}: {rejected}");
        }
        check("DROP TABLE fees", "");
    }
}

#[test]
fn shell_follows_voltdb_on_request() {
    let server = Server::start();
    let output = run_shell(&server, &["--voltdb", "--csv", "SELECT CAST(2.7 AS INTEGER)"]);

    assert_eq!(output.stdout, b"C1\n2\n", "{output:?}");
}

#[test]
fn shell_aligns_numbers_and_prints_notices() {
    let server = Server::start();
    let script = "CREATE TABLE fees (fee numeric);
        CREATE PROCEDURE greet() LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE 'hello'; END $$;
        CALL greet();
        SELECT 1.50 AS amount, DATE '2024-03-05' AS due, true AS paid";
    let output = run_shell(&server, &[script]);

    let table = String::from_utf8(output.stdout).unwrap();
    let notices = String::from_utf8(output.stderr).unwrap();
    assert!(table.contains("amount  due         paid\n  1.50  2024-03-05  true\n"), "{table}{notices}");
    assert!(notices.contains("NUMERIC column FEE") && notices.contains("NOTICE: hello"), "{notices}");
}

#[test]
fn plain_procedure_warns_about_its_conventions() {
    let server = Server::start();
    let script = "CREATE TABLE fees (fee float); CREATE PROCEDURE Rounded AS SELECT round(fee) FROM fees";
    let notices = String::from_utf8(run_shell(&server, &[script]).stderr).unwrap();

    assert!(notices.contains("procedure Rounded follows VoltDB's conventions"), "{notices}");
}
