//! A node that has run out of memory or disk space recovers without a restart.

use crate::support::{
    Server, Settings,
    http::{self, Reply},
    wait,
};
use serde_json::json;
use std::time::Duration;

const BALLAST: &str = "
    CREATE TABLE ballast (id INT NOT NULL, at TIMESTAMP NOT NULL, text VARCHAR(30000 BYTES), PRIMARY KEY (id))
        USING TTL 9 DAYS ON COLUMN at;
    PARTITION TABLE ballast ON COLUMN id;
    CREATE TABLE notes (id INT NOT NULL, PRIMARY KEY (id));
    PARTITION TABLE notes ON COLUMN id";

fn add_ballast(server: &Server, step: u32) -> Reply {
    let series = format!("GENERATE_SERIES({}, {}) AS s(g)", step * 250, step * 250 + 249);
    server.http_sql(&format!("INSERT INTO ballast SELECT g, NOW, REPEAT('x', 4000) FROM {series}"))
}

/// Calls a procedure of `notes` with an idempotency key, and returns the HTTP status.
fn note(server: &Server, verb: &str, id: u32) -> u16 {
    let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {id}");
    let path = format!("/api/v1/procedures/NOTES.{verb}");
    let body = json!({ "parameters": [id] });
    http::post_with(server.http, &path, &headers, &body.to_string()).unwrap().status
}

/// Fills the memory with bulk writes, and then with small calls of one procedure. Returns the number of rows.
fn fill(server: &Server) -> u32 {
    let steps = (0..).take_while(|step| add_ballast(server, *step).status == 200).count() as u32;

    let create = "CREATE PROCEDURE Fill PARTITION ON TABLE ballast COLUMN id
        AS INSERT INTO ballast VALUES (?, NOW, REPEAT('x', 30000))";
    assert_eq!(server.http_sql(create).status, 200);

    // Calls can resume after each measurement of the memory, so only a lasting rejection ends them.
    let mut rows = steps * 250;
    let mut rejections = 0;
    while rejections < 15 {
        let reply = server.post("/api/v1/procedures/Fill", &json!({ "parameters": [rows] }));
        if reply.status == 200 {
            rows += 1;
            rejections = 0;
        } else {
            assert!(reply.body.contains("reserved for decisions"), "{}", reply.body);
            rejections += 1;
            wait::pause(Duration::from_millis(100));
        }
    }

    assert_eq!(server.http_sql("DROP PROCEDURE Fill").status, 200);
    rows
}

#[test]
fn neither_a_loop_of_calls_nor_a_large_delete_stops_other_procedures() {
    let server =
        Server::with(&Settings { sections: "[limits]\nmemory_bytes = '160MiB'", ..Settings::default() });
    let procedures =
        "CREATE PROCEDURE Pay PARTITION ON TABLE notes COLUMN id AS INSERT INTO notes VALUES (?);
        CREATE PROCEDURE Clear AS DELETE FROM ballast LIMIT ?";
    assert_eq!([BALLAST, procedures].map(|sql| server.http_sql(sql).status), [200; 2]);
    let call = |name: &str, parameter: u32| {
        server.post(&format!("/api/v1/procedures/{name}"), &json!({ "parameters": [parameter] }))
    };

    fill(&server);
    std::thread::scope(|scope| {
        let deletion = scope.spawn(|| {
            let refusal = call("Clear", 100_000).body;
            assert!(refusal.contains("while memory is short"), "{refusal}");
            assert_eq!(call("Clear", 3000).status, 200);
            wait::pause(Duration::from_secs(1));
        });

        for id in (0..).take_while(|_| !deletion.is_finished()) {
            let reply = call("Pay", id);
            assert_eq!(reply.status, 200, "{}", reply.body);
        }
    });

    assert!(!server.log().contains("writes are rejected"), "{}", server.log());
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn out_of_memory_node_serves_retries_and_recovers() {
    for remedy in [
        "DELETE FROM ballast WHERE MOD(id, 3) > 0 LIMIT 2000",
        "UPDATE ballast SET text = NULL WHERE id < 4000",
        "ALTER TABLE ballast ALTER USING TTL 1 SECONDS ON COLUMN at",
        "ALTER TABLE ballast SET TIERED",
        "DROP TABLE ballast",
    ] {
        let mut server =
            Server::with(&Settings { sections: "[limits]\nmemory_bytes = '160MiB'", ..Settings::default() });
        assert_eq!((server.http_sql(BALLAST).status, note(&server, "insert", 1)), (200, 200));

        // Only decisions can fill a node, which would take too long.
        let rows = fill(&server);
        server.kill();
        server.change_config("160MiB", "120MiB");
        server.restart();
        wait::until_true(|| server.log().contains("writes are rejected")).expect("the node is full");
        assert_eq!(note(&server, "insert", 2), 503);
        assert_eq!(note(&server, "insert", 1), 200, "a retry returns the stored reply");

        // The size of a transaction is limited, so rows are deleted in batches.
        let batches = if remedy.starts_with("DELETE") { rows.div_ceil(2000) } else { 1 };
        for _ in 0..batches {
            let reply = server.http_sql(remedy);
            assert_eq!(reply.status, 200, "{remedy}: {}", reply.body);
        }

        wait::until_true(|| note(&server, "insert", 2) == 200).expect(remedy);
    }
}

#[test]
fn table_too_large_to_copy_still_gets_a_ttl() {
    let server =
        Server::with(&Settings { sections: "[limits]\nmemory_bytes = '160MiB'", ..Settings::default() });
    let create = "CREATE TABLE big (id INT NOT NULL, at TIMESTAMP NOT NULL, text VARCHAR(999 BYTES));
        PARTITION TABLE big ON COLUMN id";
    assert_eq!(server.http_sql(create).status, 200);

    let insert = "INSERT INTO big SELECT g, NOW, REPEAT('x', 900) FROM GENERATE_SERIES(1, 2000) AS s(g)";
    let is_refused = |sql| server.http_sql(sql).body.contains("reserved for decisions");
    let is_low = || http::get(server.http, "/api/v1/health").unwrap().json()["memory_warning"].is_string();
    wait::until_true(|| is_refused(insert) && is_low()).expect("the reserve is reached");
    assert!(is_refused("CREATE INDEX by_id ON big (id)"));

    let reply = server.http_sql("ALTER TABLE big ADD USING TTL 1 SECONDS ON COLUMN at");
    assert_eq!(reply.status, 200, "{}", reply.body);
    wait::until_true(|| server.http_sql(insert).status == 200).expect("the rows expire");
}

#[test]
fn low_disk_node_accepts_only_deletes_and_compacts() {
    let mut server =
        Server::with(&Settings { sections: "[limits]\ndisk_free_bytes = 1", ..Settings::default() });
    assert_eq!((server.http_sql(BALLAST).status, note(&server, "insert", 1)), (200, 200));

    for step in 0..5 {
        assert_eq!(add_ballast(&server, step).status, 200);
    }

    server.kill();
    server.change_config("disk_free_bytes = 1", "disk_free_bytes = '1000000GiB'");
    server.restart();

    let wait_until_small = |directory: &str| {
        let files = || std::fs::read_dir(server.data_directory().join(directory)).unwrap().flatten();
        let bytes = || files().filter_map(|file| Some(file.metadata().ok()?.len())).sum::<u64>();
        wait::until_true(|| bytes() < 1 << 20).expect(directory);
    };

    wait_until_small("log");
    for write in [
        "DELETE FROM notes; INSERT INTO notes VALUES (5)",
        "UPDATE ballast SET at = NOW WHERE id = 1",
        "CREATE INDEX by_time ON ballast (at, id)",
        "CREATE TABLE other (id INT)",
    ] {
        assert_eq!(server.http_sql(write).status, 503, "{write}");
    }

    assert_eq!(
        [("insert", 1), ("insert", 2), ("delete", 1)].map(|(verb, id)| note(&server, verb, id)),
        [200, 503, 200]
    );
    assert_eq!(server.http_sql("ALTER TABLE notes ADD USING TTL 1 SECONDS ON COLUMN id").status, 200);
    assert_eq!(server.http_sql("TRUNCATE TABLE ballast").status, 200);
    wait_until_small("snapshots");
}
