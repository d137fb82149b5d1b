//! Transactions over partitions, by clients of all nodes, while nodes are killed, paused, cut off and asked
//! to hand over. Each transfer writes its number, so the order of commits is known, and the history can be
//! checked for strict serializability: every read is the state after some number of transfers, and that order
//! agrees with real time.

use super::sql;
use crate::support::{
    Settings,
    cluster::{Cluster, failovers, report},
    http, wait,
};
use serde_json::{Value as Json, json};
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};

const ACCOUNTS: u64 = 8;

const SCHEMA: &str = "
    CREATE TABLE accounts (id BIGINT NOT NULL, balance BIGINT NOT NULL, PRIMARY KEY (id));
    PARTITION TABLE accounts ON COLUMN id;
    CREATE TABLE journal (transfer BIGINT NOT NULL, place BIGINT NOT NULL);
    PARTITION TABLE journal ON COLUMN transfer;
    CREATE PROCEDURE Transfer AS BEGIN
        UPDATE accounts SET balance = balance - ? WHERE id = ?;
        UPDATE accounts SET balance = balance + ? WHERE id = ?;
        INSERT INTO journal SELECT CAST(? AS BIGINT), COUNT(*) + 1 FROM journal;
    END";

/// One call. Its two moments are ticks of a counter that all clients share.
#[derive(Debug)]
struct Call {
    began: u64,
    ended: u64,
    outcome: Outcome,
}

/// A transfer is known by the moment at which it began.
#[derive(Debug)]
enum Outcome {
    Done,
    Refused,
    Unknown,
    /// So many transfers were in the journal, and these were the balances.
    Read(usize, Vec<i64>),
}

/// From whom and to whom; the amount is the transfer's number.
fn parties(transfer: u64) -> [u64; 2] {
    [transfer % ACCOUNTS, transfer * 7 / 3 % ACCOUNTS]
}

fn post(node: SocketAddr, path: &str, body: &Json) -> Option<http::Reply> {
    http::post(node, path, "application/json", &body.to_string()).ok()
}

fn transfer(node: SocketAddr, number: u64) -> Outcome {
    let [from, to] = parties(number);
    let parameters = json!({ "parameters": [number, from, number, to, number] });
    match post(node, "/api/v1/procedures/Transfer", &parameters).map(|reply| reply.status) {
        Some(200) => Outcome::Done,
        Some(503) => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}

/// The first column of each of the queries, which see one moment.
fn columns(node: SocketAddr, queries: &str) -> Option<Vec<Vec<i64>>> {
    let answer = post(node, "/api/v1/sql", &json!({ "sql": queries })).filter(|reply| reply.status == 200)?;
    let column = |result: &Json| result["rows"].as_array()?.iter().map(|row| row[0].as_i64()).collect();
    serde_json::from_str::<Json>(&answer.body).ok()?["results"].as_array()?.iter().map(column).collect()
}

fn read(node: SocketAddr) -> Option<Outcome> {
    let mut found = columns(node, "SELECT COUNT(*) FROM journal; SELECT balance FROM accounts ORDER BY id")?;
    Some(Outcome::Read(found[0][0] as usize, found.pop()?))
}

#[test]
fn transfers_between_partitions_are_strictly_serializable_whatever_happens_to_nodes() {
    run_bank(Cluster::start(&Settings::default()), failovers(), disturb);
}

/// Clients call on both sides of each cut, and the side with the majority has to go on while it lasts.
#[test]
fn transfers_between_partitions_are_strictly_serializable_whatever_happens_to_cables() {
    let (cluster, cables) = Cluster::start_with_cables(&Settings::default());
    run_bank(cluster, failovers().max(5), |cluster, round, go_on| {
        let leader = cluster.leader();
        let [one, other] = [1, 2].map(|offset| (leader + offset) % 3);
        let (mute, deaf) = ([(leader, one), (leader, other)], [(one, leader), (other, leader)]);
        let (cuts, is_deposed) = match round % 5 {
            0 => ([mute, deaf].concat(), true),
            1 => (mute.to_vec(), true),
            2 => (deaf.to_vec(), true),
            3 => (vec![(leader, one), (one, leader)], false),
            _ => (vec![(leader, one), (one, leader), (one, other), (other, one)], false),
        };
        cables.cut(&cuts);
        if is_deposed {
            cluster.wait_for_successor(leader);
        } else {
            let is_missed = || report(&cluster.nodes[leader]).caught_up() < 3;
            wait::until(|| is_missed().then_some(())).expect("the leader misses a follower");
        }
        go_on();
        cables.cut(&[]);
    });
}

/// `disturb` gets the number of the round, and what waits until some more transfers are done.
fn run_bank(mut cluster: Cluster, rounds: usize, disturb: impl Fn(&mut Cluster, usize, &dyn Fn())) {
    sql(&cluster.nodes[0], SCHEMA);
    (0..ACCOUNTS)
        .for_each(|id| drop(sql(&cluster.nodes[0], &format!("INSERT INTO accounts VALUES ({id}, 0)"))));
    let (clock, done, is_over) = (AtomicU64::new(1), AtomicU64::new(0), AtomicBool::new(false));
    let client = |node: SocketAddr, reads: bool| {
        let mut calls = Vec::new();
        while !is_over.load(SeqCst) {
            let began = clock.fetch_add(1, SeqCst);
            let outcome = if reads { read(node) } else { Some(transfer(node, began)) };
            done.fetch_add(u64::from(matches!(outcome, Some(Outcome::Done))), SeqCst);
            calls.extend(outcome.map(|outcome| Call { began, ended: clock.fetch_add(1, SeqCst), outcome }));
            std::thread::park_timeout(std::time::Duration::from_millis(20));
        }
        calls
    };
    let go_on = || {
        let wanted = done.load(SeqCst) + 10;
        wait::until(|| (done.load(SeqCst) >= wanted).then_some(())).expect("transfers are done");
    };
    let calls: Vec<Call> = std::thread::scope(|scope| {
        let ports = cluster.nodes.iter().flat_map(|node| [(node.http, false), (node.http, true)]);
        let clients: Vec<_> = ports.map(|(node, reads)| scope.spawn(move || client(node, reads))).collect();
        let faults = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for round in 0..rounds {
                go_on();
                disturb(&mut cluster, round, &go_on);
            }
            go_on();
        }));
        is_over.store(true, SeqCst);
        faults.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    let leader = cluster.leader();
    let queries = "SELECT transfer FROM journal ORDER BY place; SELECT place FROM journal ORDER BY place";
    let journal = wait::until(|| columns(cluster.nodes[leader].http, queries)).unwrap();
    assert!(journal[1].iter().copied().eq(1..=journal[1].len() as i64), "two transfers saw the same journal");
    check(&calls, &journal[0]);
}

fn disturb(cluster: &mut Cluster, round: usize, go_on: &dyn Fn()) {
    let leader = cluster.leader();
    match round % 3 {
        0 => cluster.fail_over(),
        // When it wakes it still believes that it leads, and has calls waiting.
        1 => {
            cluster.nodes[leader].signal("-STOP");
            cluster.wait_for_successor(leader);
            go_on();
            cluster.nodes[leader].signal("-CONT");
        }
        _ => {
            cluster.nodes[leader].stop();
            cluster.nodes[leader].restart();
        }
    }
}

/// `journal`: the transfers in the order of their commits.
fn check(calls: &[Call], journal: &[i64]) {
    let mut states = vec![vec![0; ACCOUNTS as usize]];
    for &transfer in journal {
        let (mut balances, [from, to]) = (states[states.len() - 1].clone(), parties(transfer as u64));
        balances[from as usize] -= transfer;
        balances[to as usize] += transfer;
        states.push(balances);
    }
    // Where each call stands in the serial order: a read comes right behind the last transfer that it saw.
    let mut places = Vec::new();
    for call in calls {
        let found: Vec<usize> = (0..journal.len()).filter(|at| journal[*at] == call.began as i64).collect();
        match (&call.outcome, &found[..]) {
            (Outcome::Done, [at]) => places.push((call.began, call.ended, 2 * at + 2)),
            (Outcome::Unknown, [at]) => places.push((call.began, u64::MAX, 2 * at + 2)),
            (Outcome::Refused | Outcome::Unknown, []) => {}
            (Outcome::Read(transfers, balances), []) => {
                assert_eq!(Some(balances), states.get(*transfers), "{call:?} saw no state that there was");
                places.push((call.began, call.ended, 2 * transfers + 1));
            }
            _ => panic!("{call:?} is in the journal at {found:?}"),
        }
    }
    assert!(calls.iter().any(|call| matches!(call.outcome, Outcome::Read(1.., _))), "something was read");
    for (_, ended, place) in &places {
        let overtaken = places.iter().find(|(began, _, other)| began > ended && other < place);
        assert_eq!(overtaken, None, "it began after the call at {place} had ended, and comes before it");
    }
}
