//! What callers are told while the leader is killed, paused, stopped or left alone.

use super::{load, sql, tap, verify, wait_for_decisions};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, ask, failovers, report, transfer},
    http,
    kafka_client::KafkaClient,
    line,
    postgres_client::PostgresClient,
    wait,
};
use tollgate_schema::{codec::status::Status, value::Value};

#[test]
fn no_acknowledged_decision_is_lost_changed_or_made_twice() {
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
    let explained = ask(&cluster.nodes[(leader + 1) % 3], &["cluster", "explain"]);
    assert!(explained.contains("fell silent"), "{explained}");
    cluster.nodes.iter_mut().for_each(Server::kill);
    cluster.nodes.iter_mut().for_each(Server::start_unwatched);
    wait_for_decisions(&audit);
    verify(audit, &mut cluster);
    let are_compared = || cluster.nodes.iter().all(|node| report(node).compared_index > 0);
    wait::until(|| are_compared().then_some(())).expect("the copies are found equal");
}

#[test]
fn a_call_with_a_key_has_one_answer_and_a_minority_gives_none() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let enter = |node: &Server, key: &str| {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}");
        let body = r#"{"parameters": [1, 1700000000000, 4, 1, 0]}"#;
        http::post_with(node.http, "/api/v1/procedures/ValidateEntry", &headers, body).unwrap()
    };
    let answer = |node: &Server, key| {
        wait::until(|| Some(enter(node, key)).filter(|reply| reply.status == 200)).unwrap().body
    };
    let leader = cluster.leader();
    let [second, third] = [1, 2].map(|offset| (leader + offset) % 3);
    let first_answer = answer(&cluster.nodes[second], "a");
    // The next call is sent to it, and it never answers.
    cluster.nodes[leader].pause();
    assert_ne!(answer(&cluster.nodes[second], "b"), first_answer);
    assert_eq!(answer(&cluster.nodes[third], "a"), first_answer);
    cluster.nodes[leader].resume();
    let leader = cluster.leader();
    assert_eq!(sql(&cluster.nodes[leader], "SELECT COUNT(*) FROM card_events"), Some(Value::BigInt(2)));

    (1..3).for_each(|offset| cluster.nodes[(leader + offset) % 3].kill());
    let alone = &cluster.nodes[leader];
    let read = alone.connect().call("CARDS.select", &[Value::Integer(1)]).unwrap();
    // It might be out of date. A read that runs in one block with a comparison of the copies shares its fate.
    assert!(matches!(read.status, Status::ServerUnavailable | Status::ResponseUnknown), "{:?}", read.status);
    let refused = enter(alone, "c");
    assert_eq!((refused.status, &refused.json()["error"]["code"]), (503, &"no_leader".into()));
    assert_eq!(http::get(alone.http, "/api/v1/health").unwrap().status, 503);
    assert_eq!(http::post(alone.http, "/api/v1/admin/backup", "application/json", "{}").unwrap().status, 503);
    ask(alone, &["backup", "copy", "--without-leader"]);
}

#[test]
fn a_handover_answers_every_record_that_it_has_taken() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let mut cents = 100_000;
    // At the leader, and through a follower.
    for distance in [0, 1] {
        let leader = cluster.leader();
        let hand_over = || drop(transfer(&cluster.nodes[leader], &((leader + 2) % 3).to_string()));
        cents += KafkaClient::connect(&cluster.nodes[(leader + distance) % 3]).recharge_during(hand_over);
    }
    assert_eq!(line::balance(&mut cluster.nodes[0].connect(), 1), cents);
}

/// A machine that stands still while the node stops costs the last answers, so one attempt has to succeed.
#[test]
fn a_follower_that_stops_passes_its_last_answers_on() {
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
fn a_leader_without_followers_answers_nothing_from_its_memory() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let node = &cluster.nodes[leader];
    let sessions = [(); 2].map(|()| PostgresClient::connect(node.postgres));
    let mut connection = node.connect();
    // They may have elected another one and changed everything, for all that it knows.
    (1..3).for_each(|offset| cluster.nodes[(leader + offset) % 3].pause());
    let post = |path, body| http::post(node.http, path, "application/json", body);
    std::thread::scope(|scope| {
        let replies = [
            scope.spawn(|| http::get(node.http, "/api/v1/packs")),
            scope.spawn(|| post("/api/v1/procedures/NEW.select", "{}")),
            scope.spawn(|| post("/api/v1/sql", r#"{"sql": "SELECT * FROM later"}"#)),
        ];
        for (mut session, table) in sessions.into_iter().zip(["later", "pg_catalog.pg_class"]) {
            scope.spawn(move || {
                assert!(session.ask(&format!("SELECT * FROM {table}")).starts_with("E 57P01"))
            });
        }
        assert_eq!(connection.call("NEW.select", &[]).unwrap().status, Status::ServerUnavailable);
        assert_eq!(replies.map(|reply| reply.join().unwrap().unwrap().status), [503; 3]);
    });
}

/// Has the leader begin a call without an end, and hand over to the next node. Answers the cluster, and which
/// node has led.
fn hand_over_during(procedure: &'static str) -> (Cluster, usize) {
    let more = "[procedures]\ntime_limit_ms = 3_600_000\n";
    let mut cluster = Cluster::start(&Settings { more, ..Settings::example("every_type") });
    let former = cluster.leader();
    let (node, mut connection) = (&cluster.nodes[former], cluster.nodes[former].connect());
    std::thread::spawn(move || connection.call(procedure, &[Value::Integer(1)]));
    wait::until(|| is_running(node, procedure).then_some(())).expect("it runs alone");
    transfer(node, &((former + 1) % 3).to_string());
    (cluster, former)
}

/// Whether it has run for a second.
fn is_running(node: &Server, procedure: &str) -> bool {
    http::get(node.http, "/api/v1/health").unwrap().body.contains(procedure)
}

#[test]
fn a_node_that_no_longer_leads_ends_its_long_call() {
    let (cluster, former) = hand_over_during("Linger");
    let has_ended = wait::until(|| (!is_running(&cluster.nodes[former], "Linger")).then_some(()));
    has_ended.expect("it ends long before its time limit");
}

#[test]
fn a_node_with_a_call_that_cannot_be_ended_lets_another_one_lead() {
    let (cluster, stuck) = hand_over_during("Hang");
    let other = &cluster.nodes[(stuck + 1) % 3];
    let is_blocked = || report(&cluster.nodes[stuck]).nodes[0].view.warnings.concat().contains("is blocked");
    wait::until(|| is_blocked().then_some(())).expect("the stall is reported");
    let back = ["cluster", "transfer", &stuck.to_string(), "--http", &other.http.to_string()];
    // It is either rejected as a successor or hands over again.
    other.command(&back).output().unwrap();
    let count = || other.connect().call("CountEverywhere", &[]).ok().filter(|answer| answer.is_success());
    assert!(wait::until(count).is_some(), "{:#?}", report(other));
}
