//! Client-visible behavior when the leader is killed, paused, stopped or isolated.

use super::{load, tap, verify, wait_for_decisions};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, failovers, report, run_cli, transfer},
    http,
    kafka_client::KafkaClient,
    line,
    postgres_client::PostgresClient,
    wait,
};
use tollgate_schema::{codec::status::Status, value::Value};

#[test]
fn acknowledged_decisions_survive_failovers_exactly_once() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[1]);
    let audit = tap(&cluster);
    for _ in 0..failovers() {
        wait_for_decisions(&audit);
        cluster.fail_over();
    }

    let leader = cluster.leader();
    cluster.nodes[leader].pause();
    cluster.wait_for_successor(leader);
    wait_for_decisions(&audit);
    cluster.nodes[leader].resume();

    let elections = run_cli(&cluster.nodes[(leader + 1) % 3], &["cluster", "elections"]);
    assert!(elections.contains("stopped responding"), "{elections}");

    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.spawn();
    }
    wait_for_decisions(&audit);
    verify(audit, &mut cluster);

    let are_compared = || cluster.nodes.iter().all(|node| report(node).compared_index > 0);
    wait::until_true(are_compared).expect("the replicas pass the consistency check");
}

#[test]
fn idempotent_retries_survive_failover_and_minority_rejects_calls() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let enter = |node: &Server, key: &str| {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}");
        let body = r#"{"parameters": [1, 1700000000000, 4, 1, 0]}"#;
        http::post_with(node.http, "/api/v1/procedures/ValidateEntry", &headers, body).unwrap()
    };
    let response = |node: &Server, key| {
        wait::until_matches(|| enter(node, key), |reply| reply.status == 200).unwrap().body
    };

    let leader = cluster.leader();
    let second = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    let first_response = response(&cluster.nodes[second], "a");

    // The next call is forwarded to the paused leader, which never responds.
    cluster.nodes[leader].pause();
    assert_ne!(response(&cluster.nodes[second], "b"), first_response);
    assert_eq!(response(&cluster.nodes[third], "a"), first_response);

    cluster.nodes[leader].resume();
    let leader = cluster.leader();
    assert_eq!(cluster.nodes[leader].volt_sql("SELECT COUNT(*) FROM card_events"), Some(Value::BigInt(2)));

    for offset in 1..3 {
        cluster.nodes[(leader + offset) % 3].kill();
    }
    let isolated = &cluster.nodes[leader];
    let read = isolated.connect().call("CARDS.select", &[Value::Integer(1)]).unwrap();

    // The read must fail because it could be stale. Its outcome is reported as unknown if it shares a block
    // with a replica consistency check.
    assert!(matches!(read.status, Status::ServerUnavailable | Status::ResponseUnknown), "{:?}", read.status);

    let rejected = enter(isolated, "c");
    assert_eq!((rejected.status, &rejected.json()["error"]["code"]), (503, &"no_leader".into()));
    assert_eq!(http::get(isolated.http, "/api/v1/health").unwrap().status, 503);
    assert_eq!(isolated.post("/api/v1/admin/backup", "{}").status, 503);
    run_cli(isolated, &["backup", "copy", "--without-leader"]);
}

#[test]
fn leadership_transfer_acknowledges_all_applied_records() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let mut cents = 100_000;

    // Produce to the leader first, then through a follower.
    for distance in [0, 1] {
        let leader = cluster.leader();
        let hand_over = || {
            transfer(&cluster.nodes[leader], &((leader + 2) % 3).to_string());
        };
        cents += KafkaClient::connect(&cluster.nodes[(leader + distance) % 3]).recharge_during(hand_over);
    }

    assert_eq!(line::balance(&mut cluster.nodes[0].connect(), 1), cents);
}

/// A machine stall during shutdown can drop the last responses, so only one of three attempts has to succeed.
#[test]
fn stopping_follower_forwards_pending_responses() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let are_all_answered = |_| {
        let leader = cluster.leader();
        let before = line::balance(&mut cluster.nodes[leader].connect(), 1);
        let follower = &mut cluster.nodes[(leader + 1) % 3];
        let cents = KafkaClient::connect(follower).recharge_during(|| assert!(follower.stop().success()));
        follower.restart();
        line::balance(&mut follower.connect(), 1) == before + cents
    };
    assert!((0..3).any(are_all_answered));
}

#[test]
fn isolated_leader_does_not_serve_cached_metadata() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let node = &cluster.nodes[leader];
    let sessions = [(); 2].map(|()| PostgresClient::connect(node.postgres));
    let mut connection = node.connect();

    // The leader cannot rule out that the followers have elected a new leader and changed the schema.
    for offset in 1..3 {
        cluster.nodes[(leader + offset) % 3].pause();
    }

    let post = |path, body| http::post_json(node.http, path, body);
    std::thread::scope(|scope| {
        let replies = [
            scope.spawn(|| http::get(node.http, "/api/v1/packs")),
            scope.spawn(|| post("/api/v1/procedures/NEW.select", "{}")),
            scope.spawn(|| post("/api/v1/sql", r#"{"sql": "SELECT * FROM later"}"#)),
        ];

        for (mut session, table) in sessions.into_iter().zip(["later", "pg_catalog.pg_class"]) {
            scope.spawn(move || {
                assert!(session.query(&format!("SELECT * FROM {table}")).starts_with("E 57P01"))
            });
        }

        assert_eq!(connection.call("NEW.select", &[]).unwrap().status, Status::ServerUnavailable);
        assert_eq!(replies.map(|reply| reply.join().unwrap().unwrap().status), [503; 3]);
    });
}

/// Starts an endless call on the leader and transfers leadership to the next node. Returns the cluster and
/// the index of the former leader.
fn hand_over_during(procedure: &'static str) -> (Cluster, usize) {
    let sections = "[procedures]\ntime_limit_ms = 3_600_000\n";
    let mut cluster = Cluster::start(&Settings { sections, ..Settings::example("every_type") });
    let former = cluster.leader();
    let node = &cluster.nodes[former];
    let mut connection = cluster.nodes[former].connect();

    std::thread::spawn(move || connection.call(procedure, &[Value::Integer(1)]));
    wait::until_true(|| is_running(node, procedure)).expect("the call is reported as long-running");
    transfer(node, &((former + 1) % 3).to_string());
    (cluster, former)
}

/// Returns whether the procedure has been running for at least a second.
fn is_running(node: &Server, procedure: &str) -> bool {
    http::get(node.http, "/api/v1/health").unwrap().body.contains(procedure)
}

#[test]
fn former_leader_cancels_long_call() {
    let (cluster, former) = hand_over_during("Linger");
    let has_ended = wait::until_true(|| !is_running(&cluster.nodes[former], "Linger"));
    has_ended.expect("the call is canceled before its time limit");
}

#[test]
fn node_with_uncancelable_call_gives_up_leadership() {
    let (cluster, stuck) = hand_over_during("Hang");
    let other = &cluster.nodes[(stuck + 1) % 3];
    let is_blocked = || report(&cluster.nodes[stuck]).nodes[0].view.warnings.concat().contains("is blocked");
    wait::until_true(is_blocked).expect("the stall is reported");

    let back = ["cluster", "transfer", &stuck.to_string(), "--url", &other.http.to_string()];
    // The blocked node is either rejected as a successor or transfers leadership again.
    other.command(&back).output().unwrap();
    let count = || other.connect().call("CountEverywhere", &[]).ok().filter(|response| response.is_success());
    assert!(wait::until(count).is_some(), "{:#?}", report(other));
}
