//! The release of disk space by a node that is idle or rejects writes.

use super::{NOTES, assert_rows, data_files, snapshot, succeed};
use crate::support::{
    Server, Settings,
    cluster::{self, Cluster},
    faults::{self, Fault},
    wait,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;

fn file_bytes(server: &Server) -> u64 {
    data_files(server).iter().flat_map(|path| path.metadata()).map(|metadata| metadata.len()).sum()
}

const SHORTER_TTL: &str = "ALTER TABLE notes ADD USING TTL 1 DAYS ON COLUMN at";

/// Writes 50 recent and 150 old rows to disk.
fn fill(server: &Server) {
    assert_eq!(server.http_sql(NOTES).status, 200);

    let mut random = SmallRng::seed_from_u64(1);
    for id in 0..200 {
        let text: String = (0..19_000).map(|_| random.random_range('a'..='z')).collect();
        let at = if id < 50 { "NOW" } else { "NOW - INTERVAL '9 days'" };
        succeed(
            server,
            "/api/v1/sql",
            &json!({ "sql": format!("INSERT INTO notes VALUES ({id}, {at}, '{text}')") }),
        );
    }
    snapshot(server);
    snapshot(server);
}

/// Expects `remedy` to free most of the space of the rows.
fn check(fault: Fault, remedy: &str) -> Server {
    let mut server = Server::with(&Settings { partitions: 1, ..faults::settings() });
    fill(&server);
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
        let server = check(fault, SHORTER_TTL);
        assert_rows(&server, "notes", 50);
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn dropping_a_table_frees_space() {
    for fault in [Fault::None, Fault::LowDiskSpace] {
        check(fault, "DROP TABLE notes");
    }
}

#[test]
fn full_follower_discards_outdated_files_and_recovers_from_a_crash_without_them() {
    let mut cluster = Cluster::start(&Settings { partitions: 1, ..faults::settings() });
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let name = follower.to_string();
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, follower]).unwrap();
    fill(leader);

    faults::set(follower, Fault::LowDiskSpace);
    follower.wait_for_log("writes are rejected");
    follower.wait_for_log("snapshot taken");
    succeed(leader, "/api/v1/sql", &json!({ "sql": SHORTER_TTL }));
    wait::until_true(|| file_bytes(follower) == 0).unwrap();

    follower.kill();
    follower.restart();
    follower.wait_for_log("received data files");
    cluster::transfer(leader, &name);
    assert_rows(follower, "notes", 50);
}

#[test]
fn follower_with_a_stuck_log_discards_a_partition_and_is_repaired() {
    let mut cluster = Cluster::start(&Settings { partitions: 1, ..faults::settings() });
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let name = follower.to_string();
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, follower]).unwrap();
    fill(leader);
    snapshot(follower);
    let transfers = |follower: &Server| follower.log().matches("received data files").count();
    let earlier_transfers = transfers(follower);

    faults::set(follower, Fault::FullDisk);
    succeed(leader, "/api/v1/sql", &json!({ "sql": SHORTER_TTL }));
    follower.wait_for_log("discarding outdated data files");

    faults::set(follower, Fault::None);
    wait::until_true(|| transfers(follower) > earlier_transfers).unwrap();
    cluster::transfer(leader, &name);
    assert_rows(follower, "notes", 50);
}
