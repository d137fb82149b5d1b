//! Jumps of the system clock affect neither transaction times nor expiry until they are accepted, and a node
//! that cannot know the time makes no decisions.

use crate::support::{
    Server,
    cluster::{Cluster, report, transfer},
    faults::{self, Fault},
    http,
    postgres_client::PostgresClient,
    wait,
};
use std::fs;
use tollgate_schema::value::Value;
use tollgate_sys::clock;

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
fn cluster_wide_clock_jump_stops_decisions_until_accepted() {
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

    // The machines may have been paused, in which case node time is two days old.
    for node in &cluster.nodes {
        node.wait_for_log("before its downtime");
    }
    assert_refuses(leader, "before its downtime", 1);

    accept(second);
    let is_warned = || report(third).nodes[0].view.warnings.concat().contains("is ahead of this node's");
    wait::until_true(is_warned).expect("the difference is reported");
    assert!(http::get(third.http, "/metrics").unwrap().body.contains("\ntollgate_cluster_warnings 1\n"));

    // One node does not move the cluster's time.
    assert_refuses(leader, "before its downtime", 1);

    accept(leader);
    wait_for_jump(third, 0);
    let leader_index = cluster.leader();
    let leader = &cluster.nodes[leader_index];
    wait::until_true(|| has_rows(leader, 0)).expect("expiry resumes");
    wait::until_true(|| leader.http_sql("INSERT INTO events VALUES (1, NOW())").status == 200)
        .expect("writes resume");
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

/// Shifts the system clock of the node's next run.
fn set_offset(node: &Server, seconds: i64) {
    fs::write(node.data_directory().with_file_name("clock-offset"), seconds.to_string()).unwrap();
}

/// Asserts that the node rejects writes for the given reason, and still serves its `rows`.
fn assert_refuses(node: &Server, reason: &str, rows: i64) {
    let health = || http::get(node.http, "/api/v1/health").unwrap().json();
    let health = wait::until_matches(health, |health| health["clock_warning"].to_string().contains(reason));
    let health = health.expect(reason);
    assert!(health["status"] == "degraded" && health["deciding"] == false, "{health}");

    for reply in [
        node.http_sql("INSERT INTO events VALUES (1, NOW())"),
        node.post("/api/v1/procedures/events.insert", r#"{"parameters": [1, 0]}"#),
    ] {
        assert!(reply.status == 503 && reply.body.contains(reason), "{}", reply.body);
    }
    assert!(has_rows(node, rows));
}

/// Waits until the node stores a row, and asserts that its time is the real one.
fn assert_decides_now(node: &Server) {
    let before_us = clock::system_us();
    wait::until_true(|| node.http_sql("INSERT INTO events VALUES (1, NOW())").status == 200)
        .expect("writes resume");

    let latest = node.volt_sql("SELECT SINCE_EPOCH(MICROS, MAX(at)) FROM events");
    let at_us = latest.unwrap().as_integer().unwrap();
    assert!((before_us..=clock::system_us()).contains(&at_us), "{} µs late", before_us - at_us);
}

#[test]
fn long_downtime_stops_decisions_until_the_clock_is_accepted() {
    let mut node = Server::prepare(&faults::settings());
    set_offset(&node, -15 * 86_400);
    node.restart();
    node.volt_sql(SCHEMA);
    insert(&node);

    // A second reboot does not make the clock more credible.
    set_offset(&node, 0);
    for _ in 0..2 {
        node.kill();
        faults::simulate_reboot(&node);
        node.restart();
        assert_refuses(&node, "before its downtime", 1);
    }

    node.post_ok("/api/v1/admin/accept-clock", "");
    assert_decides_now(&node);
}

#[test]
fn dry_runs_are_refused_while_the_time_is_in_doubt() {
    const TABLE: &str = "CREATE TABLE pays (who BIGINT NOT NULL, at TIMESTAMP NOT NULL);
        PARTITION TABLE pays ON COLUMN who;
        CREATE INDEX pays_by_payer ON pays (who, at);";
    const POLICY: &str = "policy = 'pay'
        event = { table = 'pays', time = 'at' }
        entities = { payer = 'who' }
        http = { path = '/pay' }
        otherwise = { action = 'APPROVE' }
        rule = [{ name = 'again', when = 'payer.pays.size() > 0', action = 'REJECT' }]";

    let mut node = Server::prepare(&faults::settings());
    set_offset(&node, -15 * 86_400);
    node.restart();
    let pack = serde_json::json!({ "files": { "schema.sql": TABLE, "pay.toml": POLICY } });
    node.post_ok("/api/v1/packs/shop", &pack);

    node.kill();
    set_offset(&node, 0);
    faults::simulate_reboot(&node);
    node.restart();
    let dry_run = || node.post("/pay?dry_run=true", r#"{"who": 1}"#);
    let reply = dry_run();
    assert!(reply.status == 503 && reply.body.contains("before its downtime"), "{}", reply.body);

    node.post_ok("/api/v1/admin/accept-clock", "");
    wait::until_true(|| dry_run().status == 200).expect("dry runs resume");
}

#[test]
fn clock_behind_the_data_stops_decisions() {
    let mut node = Server::with(&faults::settings());
    node.volt_sql(SCHEMA);
    insert(&node);
    node.kill();

    set_offset(&node, -3_600);
    faults::simulate_reboot(&node);
    node.restart();
    assert_refuses(&node, "before its downtime", 1);

    node.post_ok("/api/v1/admin/accept-clock", "");
    assert_refuses(&node, "ahead of the node's clock", 1);

    node.kill();
    set_offset(&node, 0);
    node.restart();
    node.post_ok("/api/v1/admin/accept-clock", "");
    assert_decides_now(&node);
}

#[test]
fn cluster_decides_after_a_long_downtime_once_a_majority_accepts_the_clock() {
    let mut cluster = Cluster::prepare(3, &faults::settings());
    cluster.nodes.iter().for_each(|node| set_offset(node, -15 * 86_400));
    cluster.bootstrap();
    cluster.nodes[0].volt_sql(SCHEMA);
    insert(&cluster.nodes[0]);

    cluster.nodes.iter_mut().for_each(Server::kill);
    for node in &mut cluster.nodes {
        set_offset(node, 0);
        faults::simulate_reboot(node);
        node.spawn();
    }
    let leader = cluster.leader();
    assert_refuses(&cluster.nodes[(leader + 1) % 3], "before its downtime", 1);

    for node in &cluster.nodes[..2] {
        node.post_ok("/api/v1/admin/accept-clock", "");
    }
    assert_decides_now(&cluster.nodes[2]);
}

#[test]
fn slow_follower_does_not_hold_back_a_restarted_leader() {
    let mut cluster = Cluster::prepare(3, &faults::settings());
    set_offset(&cluster.nodes[2], -600);
    cluster.bootstrap();
    if cluster.leader() != 0 {
        transfer(&cluster.nodes[0], "0");
    }
    cluster.nodes[0].volt_sql(SCHEMA);
    insert(&cluster.nodes[0]);

    // The slow node's clients are served by the leader's clock.
    let slow = &cluster.nodes[2];
    slow.wait_for_log("makes no decisions");
    insert(slow);
    slow.post_ok("/api/v1/procedures/events.insert", r#"{"parameters": [1, "2100-01-01"]}"#);
    assert!(PostgresClient::connect(slow.postgres).query("DELETE FROM events").starts_with("C DELETE 3"));
    assert_decides_now(slow);

    // After its restart, the slow node no longer knows that the others overruled its clock.
    cluster.nodes[1].kill();
    for restarted in [0, 2] {
        cluster.nodes[restarted].kill();
        cluster.nodes[restarted].restart();
        assert_decides_now(&cluster.nodes[0]);
    }
}
