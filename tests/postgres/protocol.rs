//! Responses to valid and invalid PostgreSQL protocol messages.

use super::*;
use crate::support::wait;
use std::net::TcpListener;

#[track_caller]
fn run_script(client: &mut PostgresClient, script: &[(&str, &str)]) {
    for (text, pattern) in script {
        assert_like(&format!("{text} -> {}", client.query(text)), &format!("{text} -> {pattern}"));
    }
}

#[test]
fn ddl_sqlstate_does_not_depend_on_quoted_text() {
    let (_server, mut client) = start();
    run_script(
        &mut client,
        &[
            ("CREATE TABLE t (a int DEFAULT 'already exists')", "E 22P02…; Z I"),
            ("CREATE TABLE t (a int DEFAULT 'not supported')", "E 22P02…; Z I"),
            ("CREATE TABLE 'violates check constraint' (a int)", "E 42601…; Z I"),
            ("ALTER TABLE notes ADD CHECK (\"already exists\" > 0)", "E 42703…; Z I"),
            ("CREATE TABLE notes (a int)", "E 42P07…; Z I"),
            ("CREATE TABLE t (a int, a int)", "E 42701…; Z I"),
            ("DROP TABLE missing", "E 42P01…; Z I"),
            ("DROP INDEX missing", "E 42704…; Z I"),
            ("DROP TABLE accounts", "E 2BP01…; Z I"),
            ("INSERT INTO notes (id) VALUES (1)", "C INSERT 0 1; Z I"),
            ("ALTER TABLE notes ADD CHECK (id > 1)", "E 23514…; Z I"),
            ("ALTER TABLE notes ALTER words SET NOT NULL", "E 23502…; Z I"),
        ],
    );
}

#[test]
fn rollback_never_appears_to_undo_committed_write() {
    let (_server, mut client) = start();
    let count = "SELECT COUNT(*) FROM notes";
    run_script(
        &mut client,
        &[
            ("INSERT INTO notes (id) VALUES (NULL)", "E 23502…; Z I"),
            ("BEGIN", "C BEGIN; Z T"),
            ("DELETE FROM notes", "E 25006: cannot write inside…nothing was written…autocommit…; Z E"),
            (count, "E 25P02…; Z E"),
            ("COMMIT", "C ROLLBACK; Z I"),
            ("BEGIN; DROP TABLE notes", "E 0A000: no statements were run…; Z I"),
            ("BEGIN; INSERT INTO notes (id) VALUES (1); ROLLBACK", "E 0A000: no statements were run…; Z I"),
            ("BEGIN READ ONLY; INSERT INTO notes (id) VALUES (1); COMMIT", "E 0A000…; Z I"),
            ("INSERT INTO notes (id) VALUES (1); INSERT INTO notes (id) VALUES (1)", "E 23505…; Z I"),
            ("INSERT INTO notes (id) VALUES (1); SELECT 1 / 0", "E 0A000: no statements were run…; Z I"),
            ("COPY (DELETE FROM accounts) TO STDOUT", "E 0A000…; Z I"),
            ("SET default_transaction_read_only = on", "C SET; S default_transaction_read_only on; Z I"),
            ("INSERT INTO notes (id) VALUES (1)", "E 25006…; Z I"),
            ("RESET ALL", "C RESET; S default_transaction_read_only off; Z I"),
            (count, "T; D 0; C SELECT 1; Z I"),
            ("BEGIN ISOLATION LEVEL SERIALIZABLE", "E 0A000: only the READ COMMITTED isolation level…; Z I"),
            (
                "BEGIN; INSERT INTO notes (id) VALUES (1); UPDATE notes SET words = 'a'; COMMIT",
                "C BEGIN; C INSERT 0 1; C UPDATE 1; C COMMIT; Z I",
            ),
            ("ROLLBACK", "N 25P01: there is no transaction in progress…; C ROLLBACK; Z I"),
            (count, "T; D 1; C SELECT 1; Z I"),
        ],
    );

    for id in [2, 1, 3] {
        client.bind("", &format!("INSERT INTO notes (id) VALUES ({id})"));
        client.execute("", 0);
    }

    assert_like(&client.sync(), "1; 2; E 23505: statement 2 of the batch…whole batch was rolled back; Z I");
    run_script(&mut client, &[("SELECT id FROM notes ORDER BY id", "T; D 1; C SELECT 1; Z I")]);
}

#[test]
fn session_supports_settings_savepoints_cursors_and_portals() {
    let (_server, mut client) = start();
    run_script(
        &mut client,
        &[
            (" ; -- nothing", "I; Z I"),
            ("SELECT 'ä';\nSELECT 'ö',\n  nothing FROM notes", "T; D ä; C SELECT 1; E 42703 at 27:…; Z I"),
            ("SHOW nothing", "E 42704…; Z I"),
            ("SET TIME ZONE 'Europe/Vienna'", "C SET; S TimeZone Europe/Vienna; Z I"),
            ("SET client_encoding TO latin1", "E 0A000…; Z I"),
            ("BEGIN; SET statement_timeout = '9s'; SAVEPOINT a; SET statement_timeout = 8000", "…; Z T"),
            ("SELECT 1 / 0", "E 22012…; Z E"),
            ("ROLLBACK TO b", "E 3B001…; Z E"),
            ("ROLLBACK TO a; SET LOCAL jit = on; SHOW statement_timeout", "…; D 9s; C SHOW; Z T"),
            ("DECLARE a CURSOR WITH HOLD FOR SELECT * FROM generate_series(1, 5)", "C DECLARE CURSOR; Z T"),
            ("DECLARE b BINARY CURSOR FOR SELECT id FROM accounts ORDER BY id", "C DECLARE CURSOR; Z T"),
            ("FETCH b", "T; D \0\0\0\0\0\0\0\x01; C FETCH 1; Z T"),
            ("COMMIT; SELECT current_setting('jit')", "C COMMIT; T; D off; C SELECT 1; Z I"),
            ("FETCH b", "E 34000…; Z I"),
            ("MOVE 2 IN a; FETCH 2 a", "C MOVE 2; T; D 3; D 4; C FETCH 2; Z I"),
            ("FETCH PRIOR FROM a", "E 0A000…; Z I"),
            ("FETCH ALL FROM a", "T; D 5; C FETCH 1; Z I"),
            (
                "DISCARD ALL; SHOW statement_timeout; CLOSE a",
                "C DISCARD ALL; T; D 10000ms; C SHOW; E 34000…; Z I",
            ),
            (
                "COPY (SELECT name, photo FROM accounts ORDER BY id) TO STDOUT",
                "H; d Ann\t\\\\x00ff\n; d B\\to,\"b\"\t\\N\n; c; C COPY 2; Z I",
            ),
            (
                "COPY public.notes (id, words) TO STDOUT (FORMAT csv, HEADER)",
                "H; d id,words\n; c; C COPY 0; Z I",
            ),
            ("COPY notes TO STDOUT (QUOTE 'x')", "E 0A000…require FORMAT csv; Z I"),
        ],
    );

    client.bind("p", "SELECT * FROM generate_series(1, 3)");
    client.execute("p", 2);
    client.execute("p", 2);
    assert_eq!(client.sync(), "1; 2; D 1; D 2; s; D 3; C SELECT 1; Z I");
    client.execute("p", 0);
    client.bind("", "SELECT 1");
    assert_like(&client.sync(), "E 34000: cursor or portal \"p\" does not exist; Z I");

    client.send("P", "kept\0SELECT * FROM notes\0\0\0");
    assert_eq!(client.sync(), "1; Z I");
    run_script(&mut client, &[("ALTER TABLE notes ADD COLUMN extra BIGINT", "C ALTER TABLE; Z I")]);
    client.send("B", "\0kept\0\0\0\0\0\0\0");
    client.execute("", 0);
    assert_like(&client.sync(), "2; E 0A000: the result columns have changed…; Z I");
    run_script(&mut client, &[("DEALLOCATE kept; DEALLOCATE kept", "C DEALLOCATE; E 26000…; Z I")]);
}

#[test]
fn query_stops_on_cancel_or_timeout() {
    const ENDLESS: &str = "SELECT COUNT(*) FROM generate_series(1, 9000000000000000000)";

    let (server, mut client) = start();
    let mut watcher = PostgresClient::connect(server.postgres);
    let mut active = || watcher.query("SELECT COUNT(*) FROM pg_stat_activity WHERE state = 'active'");
    client.send("Q", format!("{ENDLESS}\0"));
    wait::until_true(|| active().contains("D 2")).expect("the query runs");

    let mut wrong_key = client.key.clone();
    wrong_key[7] ^= 1;
    client.canceler(&wrong_key)();
    assert_like(&active(), "T; D 2; …");

    client.canceler(&client.key)();
    assert_like(&client.replies().join("; "), "E 57014…the client requested it…; Z I");

    // Canceling an idle session does not affect its next statement.
    client.canceler(&client.key)();
    run_script(
        &mut client,
        &[("SELECT 1", "T; D 1; …"), ("SET statement_timeout = 20", "…"), (ENDLESS, "E 57014…; Z I")],
    );
}

#[test]
fn statement_timeout_replaces_the_default_limit() {
    let (_server, mut client) = start();
    run_script(
        &mut client,
        &[
            ("SET statement_timeout = '1.5 min'; SHOW statement_timeout", "…; D 90s; …"),
            ("SET statement_timeout = -1", "E 22023…"),
            ("BEGIN; SET LOCAL statement_timeout = 20; SELECT pg_sleep(1000)", "…E 57014…; Z E"),
            ("ROLLBACK; SET statement_timeout = 0; SELECT pg_sleep(10.1)", "…; C SELECT 1; Z I"),
        ],
    );
}

#[test]
fn shutdown_notifies_clients() {
    let (mut server, _) = start();
    // If the machine stalls during shutdown, the last responses are lost, so one successful attempt is
    // enough.
    let are_all_notified = |_| {
        let mut idle = PostgresClient::connect(server.postgres);
        let mut busy = PostgresClient::connect(server.postgres);
        let rejection = std::thread::scope(|scope| {
            scope.spawn(|| assert!(server.stop().success()));
            let mut responses =
                std::iter::repeat_with(|| busy.query("UPDATE accounts SET name = 'A' WHERE id = 1"));
            responses.find(|response| !response.starts_with("C UPDATE 1")).expect("the iterator is infinite")
        });

        server.restart();
        rejection.starts_with("E 57P01")
            && idle.replies().concat().starts_with("E 57P01: the server is shutting down")
    };
    assert!((0..3).any(are_all_notified));
}

#[test]
fn malformed_or_oversized_messages_are_rejected() {
    let (server, mut client) = start();
    for (bytes, pattern) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "E 08P01: invalid message length 1195725856;…"),
        (b"\0\0\0\x08\0\x02\0\0", "E 0A000: unsupported frontend protocol version 2…"),
        (b"\0\0\0\x0c\0\x03\0\0user", "E 08P01…"),
        (b"\0\0\0\x09\0\x03\0\x02\0", "v; R; K; …; Z I"),
    ] {
        let mut new_client = PostgresClient::open(server.postgres);
        new_client.send_bytes(&bytes[..if bytes[0] == 0 { bytes.len() } else { 4 }]);
        assert_like(&new_client.replies().join("; "), pattern);
    }

    client.send("Q", b"SELECT '\xff'\0");
    assert_like(&client.replies().join("; "), "E 22021…; Z I");

    client.send("B", "\0\0\0\0\x7f\x7f");
    assert_like(&client.sync(), "E 08P01…; Z I");

    for number in 0..=tollgate_config::limits::POSTGRES_PORTALS_MAX {
        client.bind(&number.to_string(), "");
    }

    assert_like(&client.sync(), "…; E 54000: limit of 64 cursors…; Z I");
    client.send_bytes(b"Q\x7f\0\0\0");
    assert_like(&client.replies().join("; "), "E 08P01: invalid message length 2130706432;…bytes");

    let metrics = server.request(&server.credentials, "GET", "/metrics", "").unwrap().body;
    assert!(metrics.contains("refused_total{protocol=\"postgres\",reason=\"unreadable\"} 4"), "{metrics}");
}

#[test]
fn port_in_use_fails_startup_only_if_configured() {
    // If this fails, the port is already in use, which is all the test needs.
    let _default_port = TcpListener::bind("127.0.0.1:5432");
    let directory = tempfile::tempdir().unwrap();
    let named = TcpListener::bind("127.0.0.1:0").unwrap();
    let start = |postgres| {
        let mut config = crate::support::node::config(directory.path(), 1);
        config.listen.postgres = postgres;
        tollgate::server::Node::start(config, tollgate::product_registry().into())
    };

    let rejection = start(Some(named.local_addr().unwrap())).err().unwrap();
    assert!(rejection.to_string().contains("set listen.postgres"), "{rejection}");

    let node = start(None).unwrap();
    assert_like(&PostgresClient::connect(node.postgres_address).query("SELECT 1"), "T; D 1; …");
    node.stop();
}

#[test]
fn settings_that_change_results_are_honored_or_rejected() {
    let (server, _) = start();
    let connect = |parameter: &str| {
        let mut client = PostgresClient::open(server.postgres);
        client.send("", format!("\0\x03\0\0user\0ann\0{parameter}\0\0"));
        (client.replies().join("; "), client)
    };
    assert_like(&connect("TimeZone\0GMT-01:00").0, "…S TimeZone GMT-01:00…Z I");
    assert_like(&connect("TimeZone\0Nowhere").0, "…E 22023…");

    let (greeting, mut client) = connect("options\0-c timezone=asia/tokyo --DateStyle=ISO,\\ MDY");
    assert_like(&greeting, "…S TimeZone Asia/Tokyo…Z I");

    client.bind("", "SELECT to_timestamp(0)");
    client.execute("", 0);
    assert_like(&client.sync(), "…D 1970-01-01 09:00:00+09; C SELECT 1; Z I");

    run_script(
        &mut client,
        &[
            ("BEGIN; SET LOCAL timezone = -7", "…S TimeZone <-07>+07; Z T"),
            ("COPY (SELECT to_timestamp(0)) TO STDOUT", "H; d 1969-12-31 17:00:00-07\n…"),
            ("COMMIT", "C COMMIT; S TimeZone Asia/Tokyo; Z I"),
            ("SELECT hour(timestamp '2024-03-05 10:00'), hour(to_timestamp(0))", "T; D 10|0;…"),
            ("SELECT dateadd(HOUR, 1, date '2024-03-05')", "T; D 2024-03-05 01:00:00;…"),
            ("SET DateStyle = ISO, DMY", "E 0A000…"),
            ("SET IntervalStyle = sql_standard", "E 0A000…"),
            ("SET IntervalStyle = iso_8601", "N 01000: IntervalStyle remains postgres…; C SET; Z I"),
            ("SET extra_float_digits = 0", "E 0A000…"),
            ("SET bytea_output = escape", "E 0A000…"),
            ("SET search_path = other", "E 0A000…"),
            ("SET search_path = other, public; SET extra_float_digits = 3", "C SET; C SET; Z I"),
        ],
    );
}
