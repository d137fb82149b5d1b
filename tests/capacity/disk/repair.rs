//! Detection of corruption by reads, the scrub and recovery, and repair from other members.

use super::{NOTES, assert_rows, data_files, deploy, pay, settings, snapshot, succeed};
use crate::support::{
    Server, Settings,
    cluster::{self, Cluster},
    http, wait,
};
use serde_json::json;
use std::{fs, os::unix::fs::FileExt};

const SCRUBBING: &str = "[snapshot]\ninline_bytes = 0\nscrub_pause_ms = 1\n";
const NOT_SCRUBBING: &str = "[snapshot]\ninline_bytes = 0\nscrub_bytes_per_second = 0\n";

/// Flips the first bit of each data file of a partition.
fn flip(server: &Server, partition: usize) {
    let mut paths = data_files(server);
    paths.retain(|path| path.to_string_lossy().contains(&format!("/{partition:08x}-")));
    assert!(!paths.is_empty());

    for path in paths {
        let Ok(file) = fs::File::options().read(true).write(true).open(path) else { continue };
        let mut byte = [0_u8];
        file.read_exact_at(&mut byte, 0).unwrap();
        file.write_all_at(&[byte[0] ^ 1], 0).unwrap();
    }
}

/// Starts a cluster whose members each have 40 payments on disk, but no longer in the log.
fn flushed_cluster(partitions: u16, sections: &'static str) -> Cluster {
    let mut cluster = Cluster::start(&Settings { partitions, sections, ..settings() });
    deploy(&cluster.nodes[0]);
    for id in 0..40 {
        succeed(&cluster.nodes[0], "/pay", &json!({ "account": format!("holder-{id}"), "id": id }));
    }

    for index in 0..3 {
        lead(&mut cluster, index);
        for _ in 0..3 {
            snapshot(&cluster.nodes[index]);
        }
    }

    cluster
}

fn lead(cluster: &mut Cluster, index: usize) {
    let leader = cluster.leader();
    if leader != index {
        cluster::transfer(&cluster.nodes[leader], &index.to_string());
    }
}

fn wait_for_repair(server: &Server) {
    server.wait_for_log("repaired a partition from another member");
    server.wait_for_log("data is intact again");
}

/// Checks each member's own copy of the rows.
fn assert_replicas(cluster: &mut Cluster, count: u64) {
    for index in 0..3 {
        lead(cluster, index);
        assert_rows(&cluster.nodes[index], "pays", count);
    }
}

#[test]
fn leader_steps_down_and_is_repaired_after_a_failed_read() {
    let mut cluster = flushed_cluster(1, NOT_SCRUBBING);
    let leader = cluster.leader();
    flip(&cluster.nodes[leader], 0);

    pay(&cluster.nodes[leader], 40..50);
    assert_rows(&cluster.nodes[leader], "pays", 50);
    wait_for_repair(&cluster.nodes[leader]);

    cluster.nodes[leader].kill();
    cluster.nodes[leader].restart();
    assert_replicas(&mut cluster, 50);
}

#[test]
fn follower_that_cannot_apply_the_log_is_repaired() {
    let mut cluster = flushed_cluster(1, NOT_SCRUBBING);
    let follower = (cluster.leader() + 1) % 3;

    // The restart empties the caches.
    cluster.nodes[follower].kill();
    cluster.nodes[follower].restart();
    cluster.leader();
    flip(&cluster.nodes[follower], 0);

    succeed(&cluster.nodes[0], "/api/v1/sql", &json!({ "sql": "DELETE FROM pays WHERE id >= 30" }));
    cluster.nodes[follower].wait_for_log("cannot apply the log");

    wait_for_repair(&cluster.nodes[follower]);
    assert_replicas(&mut cluster, 30);
}

#[test]
fn members_that_are_corrupt_in_different_partitions_converge() {
    for is_found_at_startup in [false, true] {
        let mut cluster = flushed_cluster(3, SCRUBBING);
        for (partition, node) in cluster.nodes.iter_mut().enumerate() {
            if is_found_at_startup {
                node.kill();
            }
            flip(node, partition);
        }
        if is_found_at_startup {
            for node in &mut cluster.nodes {
                node.spawn();
            }
        }

        cluster.nodes.iter().for_each(wait_for_repair);
        assert_replicas(&mut cluster, 40);
    }
}

#[test]
fn leader_without_an_intact_successor_is_repaired() {
    let mut cluster = flushed_cluster(2, SCRUBBING);
    for node in &mut cluster.nodes {
        node.kill();

        // No member can repair partition 1. The small files hold totals, which recovery may need to update.
        let mut paths = data_files(node);
        paths.retain(|path| path.to_string_lossy().contains("/00000001-"));
        let largest = paths.iter().max_by_key(|path| fs::metadata(path).unwrap().len());
        fs::remove_file(largest.unwrap()).unwrap();
    }
    for node in &mut cluster.nodes {
        node.spawn();
    }

    let leader = cluster.leader();
    let leader = &cluster.nodes[leader];
    flip(leader, 0);
    leader.wait_for_log("repaired a partition from another member");
    succeed(leader, "/api/v1/sql", &json!({ "sql": "CREATE TABLE other (id INTEGER)" }));
}

#[test]
fn standalone_node_reports_corruption_and_keeps_serving() {
    let server = Server::with(&Settings { partitions: 1, sections: SCRUBBING, ..settings() });
    deploy(&server);
    pay(&server, 0..10);
    snapshot(&server);
    flip(&server, 0);

    let health = || http::get(server.http, "/api/v1/health").unwrap().json();
    wait::until_true(|| health()["corruption"].to_string().contains("restore a backup")).unwrap();
    assert_eq!(health()["status"], "degraded");
    assert!(http::get(server.http, "/metrics").unwrap().body.contains("tollgate_corrupt_partitions 1"));
    assert_eq!(server.http_sql("CREATE TABLE other (id INTEGER)").status, 200);
}

#[test]
fn standalone_node_starts_without_a_lost_file_until_it_expires() {
    let mut server = Server::with(&Settings { partitions: 1, ..settings() });
    let sql = |server: &Server, text: &str| succeed(server, "/api/v1/sql", &json!({ "sql": text }));
    sql(&server, NOTES);
    sql(&server, "CREATE VIEW texts AS SELECT text, COUNT(*) AS n FROM notes GROUP BY text");
    sql(&server, "INSERT INTO notes VALUES (7, NOW - INTERVAL '2 days', 'lost')");
    snapshot(&server);
    let lost = data_files(&server);
    snapshot(&server);
    snapshot(&server);

    server.kill();
    for path in lost.intersection(&data_files(&server)) {
        fs::remove_file(path).unwrap();
    }
    server.restart();
    server.wait_for_log("whose rows are over 48 h old, is corrupt or missing");
    assert_ne!(server.http_sql("SELECT text FROM notes").status, 200);

    sql(&server, "INSERT INTO notes VALUES (0, NOW, 'new')");
    sql(&server, "CREATE INDEX notes_by_text ON notes (text)");
    sql(&server, "ALTER TABLE notes ADD USING TTL 1 DAYS ON COLUMN at");
    snapshot(&server);

    sql(&server, "DROP VIEW texts");
    wait::until_true(|| server.http_sql("SELECT text FROM notes").status == 200).unwrap();
    snapshot(&server);
    server.wait_for_log("data is intact again");
    assert_rows(&server, "notes", 1);
}

#[test]
fn scrub_replaces_a_corrupt_log_segment_before_recovery_needs_it() {
    let mut server = Server::with(&Settings { sections: SCRUBBING, ..settings() });
    deploy(&server);
    pay(&server, 0..10);

    let path = server.data_directory().join("log").join(tollgate_cluster::log::segment_file_name(1));
    fs::File::options().write(true).open(&path).unwrap().write_all_at(b"corrupt", 100).unwrap();
    server.wait_for_log("is being replaced by a snapshot");
    server.wait_for_log("data is intact again");
    assert!(!path.exists());

    server.kill();
    server.restart();
    assert_rows(&server, "pays", 10);
}
