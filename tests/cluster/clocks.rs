//! Jumps of the system clock affect neither transaction times nor expiry until they are accepted.

use crate::support::{
    Server,
    cluster::{Cluster, report},
    faults::{self, Fault},
    http, wait,
};
use tollgate_schema::value::Value;

const SCHEMA: &str =
    "CREATE TABLE events (id INT NOT NULL, at TIMESTAMP NOT NULL) USING TTL 1 DAYS ON COLUMN at;
    PARTITION TABLE events ON COLUMN id";
const DAY_US: i64 = 86_400_000_000;

/// Inserts a row and returns its time.
fn insert(node: &Server) -> i64 {
    node.volt_sql("INSERT INTO events VALUES (1, NOW)");
    node.volt_sql("SELECT SINCE_EPOCH(MICROS, MAX(at)) FROM events").unwrap().as_integer().unwrap()
}

fn has_rows(node: &Server, count: i64) -> bool {
    node.volt_sql("SELECT COUNT(*) FROM events") == Some(Value::BigInt(count))
}

fn wait_for_jump(node: &Server, seconds: i64) {
    let line = format!("\ntollgate_clock_jump_seconds {seconds}\n");
    wait::until_true(|| http::get(node.http, "/metrics").is_ok_and(|reply| reply.body.contains(&line)))
        .expect(&line);
}

fn accept(node: &Server) {
    let reply = node.post("/api/v1/admin/accept-clock", "");
    assert_eq!(reply.json()["step_seconds"], 172_800, "{}", reply.body);
}

#[test]
fn cluster_wide_clock_jump_is_ignored_until_accepted() {
    let mut cluster = Cluster::start(&faults::settings());
    cluster.nodes[0].volt_sql(SCHEMA);
    let tomorrow_us = insert(&cluster.nodes[0]) + DAY_US;
    for node in &cluster.nodes {
        faults::set(node, Fault::ClockAhead);
        wait_for_jump(node, 172_800);
    }

    let leader_index = cluster.leader();
    let leader = &cluster.nodes[leader_index];
    let second = &cluster.nodes[(leader_index + 1) % 3];
    let third = &cluster.nodes[(leader_index + 2) % 3];
    assert!(insert(leader) < tomorrow_us && has_rows(leader, 2));

    accept(second);
    let is_warned = || report(third).nodes[0].view.warnings.concat().contains("is ahead of this node's");
    wait::until_true(is_warned).expect("the difference is reported");
    assert!(http::get(third.http, "/metrics").unwrap().body.contains("\ntollgate_cluster_warnings 1\n"));
    assert!(insert(leader) < tomorrow_us, "one node does not move the cluster's time");

    accept(leader);
    wait_for_jump(third, 0);
    let leader_index = cluster.leader();
    let leader = &cluster.nodes[leader_index];
    wait::until_true(|| has_rows(leader, 0)).expect("expiry resumes");
    assert!(insert(leader) > tomorrow_us);
}

#[test]
fn restart_does_not_accept_clock_jump() {
    let mut node = Server::with(&faults::settings());
    node.volt_sql(SCHEMA);
    faults::set(&node, Fault::ClockAhead);
    accept(&node);

    let before_us = insert(&node);
    node.kill();

    // The restart clears the fault, so the clock is now two days behind the accepted time.
    node.restart();
    wait_for_jump(&node, -172_800);
    assert_eq!(http::get(node.http, "/api/v1/health").unwrap().json()["status"], "degraded");
    assert!(insert(&node) > before_us);

    node.wait_for_log("jumped by -172800 s");
    faults::set(&node, Fault::ClockAhead);
    wait_for_jump(&node, 0);
}
