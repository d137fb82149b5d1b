//! The limits that keep one request from delaying procedure calls, and `statement_timeout`.

use super::{HonestClient, Permit, under_attack_with};
use crate::support::{
    Server, Settings, http, line, postgres::assert_like, postgres_client::PostgresClient, wait,
};
use serde_json::json;
use tollgate_schema::value::Value;

const SCHEMA: &str = "
    CREATE TABLE plain (k int PRIMARY KEY, email text);
    PARTITION TABLE plain ON COLUMN k;
    CREATE TABLE checked (k int PRIMARY KEY, email text CHECK (email ~ '[^@]{1,64}@[^@]{1,255}'));
    PARTITION TABLE checked ON COLUMN k;
    CREATE PROCEDURE spin() LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO plain SELECT n, '' FROM generate_series(1, 20) n;
        PERFORM count(*) FROM generate_series(1, 99999) a, generate_series(1, 99999) b;
    END $$;";

/// An address for which the pattern of the CHECK constraint is slow.
const SLOW_EMAIL: &str = "repeat('a', 240) || n || '@b'";

fn connect_with_schema(server: &Server) -> PostgresClient {
    let mut client = PostgresClient::connect(server.postgres);
    assert_like(&client.query(SCHEMA), "…C CREATE PROCEDURE; Z I");
    client
}

#[track_caller]
fn assert_count(client: &mut PostgresClient, table: &str, count: usize) {
    assert_like(&client.query(&format!("SELECT count(*) FROM {table}")), &format!("T; D {count}; …"));
}

#[test]
fn slow_arguments_do_not_delay_other_calls() {
    let server = Server::start();
    let mut application = connect_with_schema(&server);

    let mut readers = [(); 3].map(|()| PostgresClient::connect(server.postgres));
    for reader in &mut readers {
        reader.query("SET statement_timeout = 0");
        reader.send("Q", "CALL \"PLAIN.select\"(regexp_count(repeat('a', 900000), 'a|a*b'))\0");
    }

    for k in 0..20 {
        assert_like(&application.query(&format!("CALL \"PLAIN.insert\"({k}, 'a')")), "…C CALL; Z I");
    }

    for reader in &mut readers {
        reader.canceler(&reader.key)();
        // The error has a position if the argument was being evaluated.
        assert_like(&reader.replies().join("; "), "E 57014…client requested it…");
    }
}

#[test]
fn constraints_count_toward_the_work_limit_of_a_write() {
    let server =
        Server::with(&Settings { sections: "[procedures]\ntime_limit_ms = 0", ..Settings::default() });
    let mut client = connect_with_schema(&server);
    client.query("SET statement_timeout = 0");

    let insert = format!("INSERT INTO checked SELECT n, {SLOW_EMAIL} FROM generate_series(1, 30000) n");
    assert_like(&client.query(&insert), "E 54000: a transaction may examine at most…");
    assert_count(&mut client, "checked", 0);
}

#[test]
fn a_write_that_blocks_calls_is_rolled_back() {
    const INSERT: &str = "INSERT INTO plain SELECT n, 'a' FROM generate_series(1, 100000) n";

    under_attack_with("[limits]\nsql_blocking_ms = 20", |server| {
        let mut client = connect_with_schema(server);
        assert_like(&client.query(INSERT), "E 54000: …blocked procedure calls…limits.sql_blocking_ms…");
        assert_count(&mut client, "plain", 0);
    });
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn bulk_loads_and_new_constraints_are_checked_without_holding_partitions() {
    under_attack_with("[limits]\nsql_blocking_ms = 200", |server| {
        let mut client = connect_with_schema(server);
        client.query("SET statement_timeout = 0");

        let data = Vec::from_iter((0..400).map(|k| format!("{k}\t{}@b\n", "a".repeat(240)))).concat();
        assert_like(&client.copy("checked FROM STDIN", &data), "G; C COPY 400; Z I");
        assert_like(&client.copy("checked FROM STDIN", "900\ta@b\n901\tab\n"), "G; E 23514: …line 2…");

        let add_check = |pattern| format!("ALTER TABLE checked ADD CHECK (email ~ '{pattern}')");
        assert_like(&client.query(&add_check("[^@]{1,63}@c")), "E 23514…");
        assert_like(&client.query(&add_check("[^@]{1,63}@b")), "C ALTER TABLE; Z I");
    });
}

#[test]
fn a_schema_change_that_blocks_calls_is_rolled_back() {
    under_attack_with("[snapshot]\ninline_bytes = 0\n[limits]\nsql_blocking_ms = 20", |server| {
        let mut client = PostgresClient::connect(server.postgres);
        client.query("SET statement_timeout = 0");
        client.query("CREATE TABLE notes (k int PRIMARY KEY, note varchar(50000 bytes)) TIERED");
        client.query("PARTITION TABLE notes ON COLUMN k");
        for k in 0..100 {
            let insert = format!("CALL \"NOTES.insert\"({k}, repeat('ä', 20000))");
            assert_like(&client.query(&insert), "…C CALL; Z I");
        }
        assert_eq!(server.post("/api/v1/admin/snapshot", "{}").status, 200);

        // The transaction adds the rows on disk to a view.
        let slow = ["upper(lower(note)) <> note"; 6].join(" AND ");
        let view = format!("CREATE VIEW v AS SELECT k, count(*) AS n FROM notes WHERE {slow} GROUP BY k");
        assert_like(&client.query(&view), "E 54000: …repeat the schema change…limits.sql_blocking_ms…");
        assert_like(&client.query("SELECT * FROM v"), "E 42P01…");
        assert_count(&mut client, "notes", 100);
    });
}

/// Repeats `request` on several threads until the server has deferred some of its calls in favor of taps.
fn repeat_until_deferred(server: &Server, request: impl Fn(usize) + Sync) {
    let deferrals = || server.log().matches("resuming deferred calls").count();
    let before = deferrals();

    let deferred = wait::until_true(|| {
        std::thread::scope(|scope| {
            for thread in 0..8 {
                let request = &request;
                scope.spawn(move || request(thread));
            }
        });
        deferrals() > before
    });
    assert!(deferred.is_some(), "the requests did not count toward the user's share");
}

#[test]
fn searches_and_list_changes_count_toward_the_share_of_their_user() {
    let _permit = Permit::acquire();
    let shell = "export RUST_LOG=info,tollgate_node::calls::request=debug";
    let packs = vec![concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/payments").into()];
    let server = Server::with(&Settings { shell, packs, ..Settings::default() });
    line::load(&server);

    // These taps are in February 2026, long after those of the honest client.
    let mut connection = server.connect();
    line::new_card(&mut connection, 2, 1_000_000);
    for number in 0..900 {
        let at_ms = Value::BigInt(1_770_000_000_000 + number * 600_000);
        let tap = [Value::Integer(2), at_ms, Value::Integer(4), Value::TinyInt(1), Value::Integer(0)];
        line::succeed(&mut connection, "ValidateEntry", &tap);
    }

    let honest = HonestClient::start(&server);

    repeat_until_deferred(&server, |_| {
        let path = "/api/v1/decisions?from=2026-01-01T00:00:00Z&limit=1000";
        let page = http::get(server.http, path).unwrap().json();
        assert_eq!(page["decisions"].as_array().unwrap().len(), 900);
    });

    repeat_until_deferred(&server, |thread| {
        let entries = Vec::from_iter((0..1000).map(|number| format!("{thread}-{number}")));
        let put = Vec::from_iter(entries.iter().map(|entry| json!({ "entry": entry })));
        server.post_ok("/api/v1/lists/blocked_users", &json!({ "put": put }));

        let change = server.post_ok("/api/v1/lists/blocked_users", &json!({ "remove": entries }));
        assert_eq!(change["removed"], 1000);
    });

    honest.finish();
}

#[test]
fn statement_timeout_ends_a_call_and_rolls_it_back() {
    let server = Server::start();
    let mut client = connect_with_schema(&server);

    client.query("SET statement_timeout = 200");
    assert_like(&client.query("CALL spin()"), "E 57014: …raise statement_timeout…");

    client.query("SET statement_timeout = 0");
    assert_count(&mut client, "plain", 0);
}

#[test]
fn statements_that_time_out_in_the_queue_never_run() {
    let server = Server::start();
    let mut blocker = connect_with_schema(&server);
    blocker.send("Q", "CALL spin()\0");
    server.wait_for_log("has run for 1s");

    let mut client = PostgresClient::connect(server.postgres);
    client.query("SET statement_timeout = 100");
    for statement in [
        "INSERT INTO plain VALUES (100, 'a')",
        "CALL \"PLAIN.insert\"(101, 'a')",
        "SELECT * FROM plain WHERE k = 1",
        "CREATE TABLE late (k int)",
    ] {
        assert_like(&client.query(statement), "E 57014: …raise statement_timeout…");
    }

    blocker.canceler(&blocker.key)();
    assert_like(&blocker.replies().join("; "), "E 57014…");

    // Schema changes run in order, so the abandoned one has ended after this one.
    assert_like(&blocker.query("CREATE TABLE later (k int)"), "C CREATE TABLE; Z I");
    assert_like(&blocker.query("SELECT * FROM late"), "E 42P01…");
    assert_count(&mut blocker, "plain", 0);
}

#[test]
fn loops_over_an_array_take_linear_time() {
    let server = Server::start();
    let mut client = PostgresClient::connect(server.postgres);
    let procedure = "
        CREATE PROCEDURE add_up(OUT total bigint, OUT first bigint) LANGUAGE plpgsql AS $$
        DECLARE amounts bigint[]; copy bigint[]; amount bigint := 1;
        BEGIN
            FOR i IN 1..100000 LOOP amounts := amounts || amount; END LOOP;
            copy := amounts;
            FOR i IN 1..cardinality(amounts) LOOP amounts[i] := amounts[i] + array_length(amounts, 1); END LOOP;
            total := 0;
            FOR i IN 1..cardinality(amounts) LOOP total := total + amounts[i]; END LOOP;
            first := copy[1];
        END $$";
    assert_like(&client.query(procedure), "C CREATE PROCEDURE; Z I");

    // Ten billion steps would exceed the time limit of a call.
    assert_like(&client.query("CALL add_up(NULL, NULL)"), "T; D 10000100000|1; …");
}
