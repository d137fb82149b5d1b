//! The release of disk space by a node that is idle or rejects writes.

use super::{NOTES, assert_rows, data_files, snapshot, succeed};
use crate::support::{
    Server, Settings,
    faults::{self, Fault},
    wait,
};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;

fn file_bytes(server: &Server) -> u64 {
    data_files(server).iter().flat_map(|path| path.metadata()).map(|metadata| metadata.len()).sum()
}

/// Writes 50 recent and 150 old rows to disk, and expects `remedy` to free most of their space.
fn check(fault: Fault, remedy: &str) -> Server {
    let mut server = Server::with(&Settings { partitions: 1, ..faults::settings() });
    assert_eq!(server.http_sql(NOTES).status, 200);

    let mut random = SmallRng::seed_from_u64(1);
    for id in 0..200 {
        let text: String = (0..19_000).map(|_| random.random_range('a'..='z')).collect();
        let at = if id < 50 { "NOW" } else { "NOW - INTERVAL '9 days'" };
        succeed(
            &server,
            "/api/v1/sql",
            &json!({ "sql": format!("INSERT INTO notes VALUES ({id}, {at}, '{text}')") }),
        );
    }
    snapshot(&server);
    snapshot(&server);
    let before_bytes = file_bytes(&server);

    faults::set(&server, fault);
    if fault == Fault::LowDiskSpace {
        server.wait_for_log("writes are rejected");
        let reply = server.http_sql("DELETE FROM notes WHERE id >= 10");
        assert!(reply.status == 503 && reply.body.contains("too full to log"), "{}", reply.body);
    }
    succeed(&server, "/api/v1/sql", &json!({ "sql": remedy }));
    wait::until_true(|| file_bytes(&server) < before_bytes / 2).unwrap();

    server.kill();
    server.restart();
    server
}

#[test]
fn shorter_ttl_frees_space() {
    for fault in [Fault::None, Fault::LowDiskSpace] {
        let server = check(fault, "ALTER TABLE notes ADD USING TTL 1 DAYS ON COLUMN at");
        assert_rows(&server, "notes", 50);
    }
}

#[test]
fn dropping_a_table_frees_space() {
    for fault in [Fault::None, Fault::LowDiskSpace] {
        check(fault, "DROP TABLE notes");
    }
}
