//! COPY FROM and atomic batches, at the protocol level.

use crate::support::{
    postgres::{assert_like, start},
    postgres_client::PostgresClient,
};

fn insert(id: u32) -> String {
    format!("INSERT INTO notes (id) VALUES ({id})")
}

/// Deletes all notes and returns them.
fn take_notes(client: &mut PostgresClient) -> String {
    client.send("Q", "DELETE FROM notes RETURNING id, words\0");
    let mut rows = client.replies();
    rows.retain(|line| line.starts_with(['D', 'E']));
    rows.sort();
    rows.join("; ")
}

fn flush(client: &mut PostgresClient) -> String {
    client.send("H", "");
    client.replies_until("CE").join("; ")
}

#[test]
fn copy_loads_all_rows_or_none() {
    let (_server, mut client) = start();
    let long = format!("1,a\n2,{}\n", "x".repeat(101));
    for (options, data, response, rows) in [
        ("", "1\t\\x41\\101\\t\\\\N\r\n2\t\\N\r\n\\.\r\n", "C COPY 2", "D 1|AA\t\\N; D 2|NULL"),
        ("CSV HEADER", "a,b\n1,\"x,\n\"\"\"\n2,\n3,\"\"", "C COPY 3", "D 1|x,\n\"; D 2|NULL; D 3|"),
        (
            "(FORMAT csv, FORCE_NULL (words), FORCE_NOT_NULL (words))",
            "1,\n2,\"\"",
            "C COPY 2",
            "D 1|; D 2|NULL",
        ),
        ("", "1\ta\\\r\n2\ta\\\\\r\n", "C COPY 2", "D 1|a\r; D 2|a\\"),
        ("", "1\t\\0\n", "E 22021: COPY notes: line 1, column words: …", ""),
        ("", "", "C COPY 0", ""),
        ("CSV", "1,\"a\nb\"\nx,c\n", "E 22P02: COPY notes: line 3, column id: …; no rows were loaded", ""),
        ("CSV HEADER", "id,words\n1,a\n2,b\n1,c\n", "E 23505: COPY notes: line 4: duplicate key…", ""),
        ("CSV", &long, "E 22001: COPY notes: line 2, column words: …", ""),
        ("CSV", "1,a\n,b\n", "E 23502: COPY notes: line 2: …", ""),
        ("CSV", "1,a\n2\n", "E 22P04: …line 2: missing data for column words…", ""),
        ("CSV", "1,a,b\n", "E 22P04: …line 1: extra data…", ""),
        ("CSV", "1,a\n2,\"b\n", "E 22P04: …line 2: unterminated…", ""),
        ("CSV", "1,a\n\\.\n2,b\n", "E 22P04: …line 3: data follows the end-of-data marker…", ""),
        ("CSV HEADER", "id,words\r1,a\r", "E 22P04: …carriage return…", ""),
        ("(FORMAT csv, HEADER match)", "words,id\n", "E 22P04: …expected id in the header…", ""),
        ("BINARY", "1\tthis is not binary\n", "E 22P04: …signature…", ""),
    ] {
        assert_like(
            &client.copy(&format!("notes (id, words) FROM STDIN {options}"), data),
            &format!("G; {response}; Z I"),
        );
        assert_eq!(take_notes(&mut client), rows);
    }

    for (text, response) in [
        ("notes FROM '/etc/passwd'", "E 0A000…"),
        ("notes FROM STDIN WHERE id > 1", "E 0A000…"),
        ("notes FROM STDIN; SELECT 1 / 0", "E 0A000: no statements were run…"),
        ("notes (nothing) FROM STDIN", "E 42703…"),
        ("tiers FROM STDIN", "E 42…is a view…"),
        ("notices (id) FROM STDIN", "G; C COPY 3; Z I"),
        ("accounts (id) FROM STDIN", "G; C COPY 3; Z I"),
    ] {
        assert_like(&client.copy(text, "7\n8\n9\n"), response);
    }

    assert_like(&client.query("SELECT name FROM accounts WHERE id = 8"), "T; D nobody; …");
    client.query("SET tollgate.copy_batch_rows = 2");
    let response = client.copy("notes (id) FROM STDIN", "1\n2\n3\n1\n5\n");
    assert_like(&response, "G; E 23505: …line 4…NOT ROLLED BACK: the first 2 rows were committed; Z I");
    assert_eq!(take_notes(&mut client), "D 1|NULL; D 2|NULL");

    client.query("BEGIN");
    assert_like(&client.copy("notes (id) FROM STDIN", "1\n"), "E 25006…; Z E");
}

#[test]
fn unfinished_copy_holds_no_partition() {
    let (server, mut client) = start();
    let mut other = PostgresClient::connect(server.postgres);
    for (end, response, rows) in [("f", "E 57014…; Z I", ""), ("c", "C COPY 1; Z I", "D 12|NULL")] {
        client.pipeline(&["COPY notes (id) FROM STDIN"]);
        client.send("S", "");
        assert_eq!(client.replies_until("GE"), ["1", "2", "G"]);

        for data in ["1", "2\n"].iter() {
            client.send("d", data);
        }

        assert_eq!(take_notes(&mut other), "");
        client.send(end, "");
        assert_like(&client.sync(), response);
        assert_eq!(take_notes(&mut other), rows);
    }
}

#[test]
fn copy_may_exceed_the_row_and_message_limits() {
    let (_server, mut client) = start();
    let rows = 100_001;
    let data = String::from_iter((0..rows).map(|id| format!("{id}\t{id:040}\n")));
    assert!(data.len() > tollgate_config::limits::POSTGRES_MESSAGE_BYTES_MAX);
    assert_eq!(client.copy("notes (id, words) FROM STDIN", &data), format!("G; C COPY {rows}; Z I"));

    // The default value makes each stored row far larger than its input.
    let columns = format!("id INTEGER, filler TEXT DEFAULT '{}'", "x".repeat(100_000));
    client.query(&format!("CREATE TABLE wide ({columns})"));
    let response = client.copy("wide (id) FROM STDIN", &"1\n".repeat(3_000));
    assert_like(&response, "G; E 54000: …no rows were loaded…SET tollgate.copy_batch_rows…; Z I");
    assert_like(&client.query("SELECT COUNT(*) FROM wide"), "T; D 0; …");
}

#[test]
fn statements_up_to_sync_are_one_transaction() {
    let (_server, mut client) = start();
    let write = &insert(1)[..];
    let count = "SELECT COUNT(*) FROM notes";
    let update = "UPDATE notes SET words = 'a' RETURNING id";

    for (statements, response, rows) in [
        (
            &[count, write, count, update][..],
            "D 0; C SELECT 1; C INSERT 0 1; D 1; C SELECT 1; D 1; C UPDATE 1; Z I",
            "D 1|a",
        ),
        (&[write, "SELECT 1 / (id - 1) FROM notes"], "E 22012: statement 2 of the batch…; Z I", ""),
        (&[write, "SELECT nothing"], "E 42703…; Z I", ""),
        (
            &["BEGIN", write, update, "COMMIT"],
            "C BEGIN; C INSERT 0 1; D 1; C UPDATE 1; C COMMIT; Z I",
            "D 1|a",
        ),
        (&["BEGIN", write, "ROLLBACK", count], "C BEGIN; C INSERT 0 1; C ROLLBACK; D 0; C SELECT 1; Z I", ""),
        (&["BEGIN", write, write, "COMMIT"], "C BEGIN; E 23505…; Z E", ""),
        (&["BEGIN", write], "C BEGIN; C INSERT 0 1; Z T", ""),
        (&["BEGIN", write, update], "C BEGIN; E 25006…autocommit…; Z E", ""),
        (&["BEGIN READ ONLY", write, "COMMIT"], "C BEGIN; E 25006…; Z E", ""),
        (&["BEGIN", "SET TRANSACTION READ ONLY", write, "COMMIT"], "C BEGIN; C SET; E 25006…; Z E", ""),
        (&[write, "DROP TABLE notes"], "E 0A000: this batch cannot be atomic…; Z I", ""),
        (&["DROP TABLE notes", write], "E 0A000: this batch cannot be atomic…; Z I", ""),
        (&[write, "CALL RechargeCard(1, 1, 1)"], "E 0A000: this batch cannot be atomic…; Z I", ""),
        (&[write, "COPY notes FROM STDIN"], "E 0A000: this batch cannot be atomic…; Z I", ""),
        (&["DROP TABLE notes", "DROP TABLE nothing"], "E 42…; Z I", ""),
        (
            &["CREATE TABLE t (a INTEGER)", "CREATE INDEX i ON t (a)"],
            "C CREATE TABLE; C CREATE INDEX; Z I",
            "",
        ),
    ] {
        client.pipeline(statements);
        assert_like(&client.sync().replace("1; 2; ", ""), response);
        client.query("ROLLBACK");
        assert_eq!(take_notes(&mut client), rows, "{statements:?}");
    }

    // To the client, this Parse was skipped, so the name must remain available.
    for (statements, response) in [(&[write, write][..], "1; 2; E 23505…; Z I"), (&[], "1; Z I")] {
        client.pipeline(statements);
        client.send("P", "named\0SELECT 1\0\0\0");
        assert_like(&client.sync(), response);
    }
}

#[test]
fn plain_inserts_of_a_block_are_stored_at_commit_in_both_protocols() {
    let (server, mut client) = start();
    let mut other = PostgresClient::connect(server.postgres);
    let two_rows = "INSERT INTO notes (id, words) VALUES (2, 'a'), (3, lower('B'))";
    let duplicate = &insert(1)[..];

    for is_simple in [true, false] {
        for (next, response, end, rows) in [
            (two_rows, "C INSERT 0 2; Z T", ("COMMIT", "C COMMIT"), "D 1|NULL; D 2|a; D 3|b"),
            (two_rows, "C INSERT 0 2; Z T", ("ROLLBACK", "C ROLLBACK"), ""),
            (duplicate, "C INSERT 0 1; Z T", ("COMMIT", "E 23505…rolled back"), ""),
            ("INSERT INTO notes (nothing) VALUES (1)", "E 42703…; Z E", ("COMMIT", "C ROLLBACK"), ""),
            // These could reveal that the first insert has not run.
            ("SELECT COUNT(*) FROM notes", "E 25006…; Z E", ("COMMIT", "C ROLLBACK"), ""),
            ("INSERT INTO notes (id) VALUES (2) RETURNING id", "E 25006…; Z E", ("COMMIT", "C ROLLBACK"), ""),
            ("SAVEPOINT s", "E 25006…; Z E", ("COMMIT", "C ROLLBACK"), ""),
        ] {
            let mut run = |text: &str| {
                if is_simple {
                    return client.query(text);
                }
                client.pipeline(&[text]);
                client.sync().replace("1; 2; ", "")
            };

            run("BEGIN");
            assert_eq!(run(&insert(1)), "C INSERT 0 1; Z T");
            assert_like(&run(next), response);
            assert_eq!(take_notes(&mut other), "");

            assert_like(&run(end.0), &format!("{}; Z I", end.1));
            assert_eq!(take_notes(&mut other), rows, "{next}");
        }
    }
}

#[test]
fn buffered_inserts_keep_the_declared_type_of_each_value() {
    const OIDS: [u32; 4] = [21, 23, 701, 25];

    let (_server, mut client) = start();
    client.query("BEGIN");
    for (id, (oid, value)) in OIDS.iter().zip([None, Some("70000"), Some("1.50"), Some("01")]).enumerate() {
        let text = "s\0INSERT INTO notes (words, id) VALUES ($1, $2)\0\0\x01";
        client.send("C", "Ss\0");
        client.send("P", [text.as_bytes(), &oid.to_be_bytes()].concat());
        assert_like(&client.run_prepared(&[value, Some(&id.to_string())]), "…C INSERT 0 1; Z T");
    }

    assert_eq!(client.query("COMMIT"), "C COMMIT; Z I");
    assert_eq!(take_notes(&mut client), "D 0|NULL; D 1|70000; D 2|1.5; D 3|01");
}

#[test]
fn buffered_inserts_may_exceed_the_row_limit_of_a_transaction() {
    let (_server, mut client) = start();
    client.prepare("INSERT INTO notes (words, id) VALUES ('loaded', $1 + 1)");

    for (ids, response) in [
        (Vec::from_iter((0..1_500).chain([7])), "E 23505: line 1501: duplicate key…; Z I"),
        (Vec::from_iter(0..100_001), "C COMMIT; Z I"),
    ] {
        client.query("BEGIN");
        for ids in ids.chunks(500) {
            let mut messages = Vec::new();
            for id in ids {
                messages.extend(b"B\0\0\0\x17\0s\0\0\0\0\x01\0\0\0\x06");
                messages.extend(format!("{id:06}\0\0E\0\0\0\x09\0\0\0\0\0").as_bytes());
            }

            client.send_bytes(&messages);
            assert_eq!(client.sync(), "2; C INSERT 0 1; ".repeat(ids.len()) + "Z T");
        }
        assert_like(&client.query("COMMIT"), response);
    }

    let totals = "SELECT COUNT(*), MAX(id) FROM notes WHERE words = 'loaded'";
    assert_like(&client.query(totals), "T; D 100001|100001; …");
}

#[test]
fn results_before_sync_commit_only_if_they_still_hold() {
    let (server, mut client) = start();
    let mut other = PostgresClient::connect(server.postgres);
    let stamped = "INSERT INTO notes VALUES (1, 'a', now()) RETURNING written, gen_random_uuid()";
    for (id, response, rows) in [(1, "E 23505…rolled back", ""), (2, "C INSERT 0 1", "D 1|a; D 2|NULL")] {
        client.pipeline(&[stamped]);
        assert_like(&flush(&mut client), "1; 2; D …; C INSERT 0 1");
        assert_eq!(take_notes(&mut other), "");

        client.pipeline(&[&insert(id)]);
        assert_like(&client.sync(), &format!("1; 2; {response}; Z I"));
        assert_eq!(take_notes(&mut other), rows);
    }

    let increment = "UPDATE accounts SET tier = tier + 1 WHERE id = 1 RETURNING tier";
    client.pipeline(&[increment]);
    assert_eq!(flush(&mut client), "1; 2; D 3; C UPDATE 1");
    assert_eq!(other.query(increment), "T; D 3; C UPDATE 1; Z I");
    assert_like(&client.sync(), "E 40001…rolled back; Z I");
    assert_eq!(other.query(increment), "T; D 4; C UPDATE 1; Z I");

    client.query("BEGIN");
    client.pipeline(&[increment]);
    assert_like(&flush(&mut client), "1; 2; E 25006…");
}

#[test]
fn write_does_not_commit_if_its_result_cannot_be_sent() {
    let (_server, mut client) = start();
    client.send("P", format!("stale\0{} RETURNING *\0\0\0", insert(1)));
    assert_eq!(client.sync(), "1; Z I");

    client.query("ALTER TABLE notes ADD COLUMN extra BIGINT");
    client.send("B", "\0stale\0\0\0\0\0\0\0");
    client.execute("", 0);
    assert_like(&client.sync(), "2; E 0A000: the result columns have changed…; Z I");

    let large =
        "INSERT INTO notes (id) SELECT generate_series(1, 50) RETURNING (SELECT repeat('x', 1000000))";
    assert_like(&client.query(large), "E 54000: …cannot return more than…; Z I");
    assert_eq!(take_notes(&mut client), "");
}
