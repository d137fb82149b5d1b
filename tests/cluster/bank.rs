//! Checks strict serializability under faults. Clients read and write through all nodes while nodes are
//! killed, paused, partitioned and stopped, and while their disks and clocks fail. Each write records its
//! position in the commit order. Every read must see the state after some prefix of the writes, and the order
//! must be consistent with real time.
//!
//! One history combines the five workloads of VoltDB's consistency tests:
//!
//! - *Multi*: transfers are multi-partition transactions.
//! - *Redundant register*: a replicated table counts the transfers, and each partition's copy is read.
//! - *Single*: registers are written and read within one partition.
//! - *Dirty read*: no read may return a write that is missing from the final state.
//! - *Export*: a stream contains exactly the same writes as the table.

use crate::support::{
    Settings,
    cluster::{Cluster, failovers, report},
    faults::{self, Fault},
    http, wait,
};
use serde_json::{Value as Json, json};
use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};

const ACCOUNTS: u64 = 8;
const REGISTERS: u64 = 3;

const SCHEMA: &str = "
    CREATE TABLE accounts (id BIGINT NOT NULL, balance BIGINT NOT NULL, PRIMARY KEY (id));
    PARTITION TABLE accounts ON COLUMN id;
    CREATE TABLE journal (transfer BIGINT NOT NULL, place BIGINT NOT NULL);
    PARTITION TABLE journal ON COLUMN transfer;
    CREATE TABLE tally (place BIGINT NOT NULL, transfer BIGINT NOT NULL);
    CREATE TABLE versions (register BIGINT NOT NULL, place BIGINT NOT NULL, writer BIGINT NOT NULL);
    PARTITION TABLE versions ON COLUMN register;
    CREATE STREAM writes PARTITION ON COLUMN register (register BIGINT NOT NULL, writer BIGINT NOT NULL);
    CREATE PROCEDURE WriteRegister PARTITION ON TABLE versions COLUMN register AS BEGIN
        INSERT INTO versions SELECT CAST($1 AS BIGINT), COUNT(*) + 1, CAST($2 AS BIGINT) FROM versions WHERE register = $1;
        INSERT INTO writes VALUES ($1, $2);
    END;
    CREATE PROCEDURE ReadRegister PARTITION ON TABLE versions COLUMN register AS
        SELECT place, writer FROM versions WHERE register = ? ORDER BY place DESC LIMIT 1;
    CREATE PROCEDURE ReadTally PARTITION ON TABLE accounts COLUMN id AS
        SELECT place, transfer FROM accounts, tally WHERE id = ?;
    CREATE PROCEDURE Transfer AS BEGIN
        UPDATE accounts SET balance = balance - $1 WHERE id = $2;
        UPDATE accounts SET balance = balance + $1 WHERE id = $3;
        INSERT INTO journal SELECT CAST($1 AS BIGINT), COUNT(*) + 1 FROM journal;
        UPDATE tally SET place = place + 1, transfer = $1;
    END";

/// A call in the history. `began` and `ended` are ticks of a logical clock shared by all clients.
#[derive(Debug)]
struct Call {
    /// The register that the call accesses, or `None` for the transfer workload.
    register: Option<u64>,
    began: u64,
    ended: u64,
    outcome: Outcome,
}

/// The outcome of a call. A write is identified by its `began` tick.
#[derive(Debug)]
enum Outcome {
    Done,
    Refused,
    Unknown,
    /// The number of transfers in the journal, and the account balances.
    Balances(usize, Vec<i64>),
    /// The number of writes, and the ID of the last one (0 if there are none).
    LastWrite(usize, i64),
}

/// Returns the source and destination accounts. The transfer's ID is also its amount.
fn parties(transfer: u64) -> [u64; 2] {
    [transfer % ACCOUNTS, transfer * 7 / 3 % ACCOUNTS]
}

fn call(node: SocketAddr, procedure: &str, parameters: &[u64]) -> Option<http::Reply> {
    http::post_json(node, &format!("/api/v1/procedures/{procedure}"), &json!({ "parameters": parameters }))
        .ok()
}

fn write(node: SocketAddr, register: Option<u64>, number: u64) -> Outcome {
    let [from, to] = parties(number);
    let reply = match register {
        Some(register) => call(node, "WriteRegister", &[register, number]),
        None => call(node, "Transfer", &[number, from, to]),
    };

    match reply.map(|reply| reply.status) {
        Some(200) => Outcome::Done,
        Some(503) => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}

/// Runs the queries on one read snapshot and returns the first column of each result.
fn columns(node: SocketAddr, queries: &str) -> Option<Vec<Vec<i64>>> {
    let response = http::post_json(node, "/api/v1/sql", &json!({ "sql": queries }))
        .ok()
        .filter(|reply| reply.status == 200)?;
    let column = |result: &Json| result["rows"].as_array()?.iter().map(|row| row[0].as_i64()).collect();
    serde_json::from_str::<Json>(&response.body).ok()?["results"].as_array()?.iter().map(column).collect()
}

/// Performs a read. In the transfer workload, `turn` selects the kind of read.
fn read(node: SocketAddr, register: Option<u64>, turn: u64) -> Option<Outcome> {
    let reply = match register {
        Some(register) => call(node, "ReadRegister", &[register]),
        None if turn.is_multiple_of(2) => call(node, "ReadTally", &[turn / 2 % ACCOUNTS]),
        None => {
            let mut found =
                columns(node, "SELECT COUNT(*) FROM journal; SELECT balance FROM accounts ORDER BY id")?;
            return Some(Outcome::Balances(found[0][0] as usize, found.pop()?));
        }
    };

    let response = reply.filter(|reply| reply.status == 200)?.json();
    let row = &response["results"][0]["rows"][0];
    let position = row[0].as_i64().unwrap_or(0);
    let writer = row[1].as_i64().unwrap_or(0);
    Some(Outcome::LastWrite(position as usize, writer))
}

/// Returns the IDs of a register's writes in stream order.
fn streamed_writers(node: SocketAddr, register: u64) -> Option<Vec<i64>> {
    let mut writers = Vec::new();
    for partition in 0..Settings::default().partitions {
        let path = format!("/api/v1/streams/writes?partition={partition}&limit=10000");
        let page = http::get(node, &path).ok()?.json();
        let rows = page["rows"].as_array()?.iter().map(|row| &row["values"]);
        writers
            .extend(rows.filter(|row| row["REGISTER"] == register).filter_map(|row| row["WRITER"].as_i64()));
    }

    Some(writers)
}

#[test]
fn strictly_serializable_under_node_faults() {
    run_bank(Cluster::start(&Settings::default()), failovers(), inject_fault);
}

/// Clients call on both sides of each network partition, and the side with the quorum must make progress.
#[test]
fn strictly_serializable_under_network_faults() {
    let (cluster, network) = Cluster::start_with_proxies(&Settings::default());
    run_bank(cluster, failovers().max(5), |cluster, round, wait_for_writes| {
        let leader = cluster.leader();
        let first = (leader + 1) % 3;
        let second = (leader + 2) % 3;
        let outbound = [(leader, first), (leader, second)];
        let inbound = [(first, leader), (second, leader)];
        let (cuts, is_deposed) = match round % 5 {
            0 => ([outbound, inbound].concat(), true),
            1 => (outbound.to_vec(), true),
            2 => (inbound.to_vec(), true),
            3 => (vec![(leader, first), (first, leader)], false),
            _ => (vec![(leader, first), (first, leader), (first, second), (second, first)], false),
        };

        network.cut(&cuts);
        if is_deposed {
            cluster.wait_for_successor(leader);
        } else {
            let is_detected = || report(&cluster.nodes[leader]).caught_up() < 3;
            wait::until_true(is_detected).expect("the leader detects an unreachable follower");
        }

        wait_for_writes();
        network.cut(&[]);
    });
}

#[test]
fn strictly_serializable_under_disk_and_clock_faults() {
    const FAULTS: [Fault; 5] =
        [Fault::StalledDisk, Fault::LowDiskSpace, Fault::FullDisk, Fault::FailingDisk, Fault::ClockAhead];

    run_bank(
        Cluster::start(&faults::settings()),
        failovers().max(FAULTS.len()),
        |cluster, round, wait_for_writes| {
            let leader = cluster.leader();
            let fault = FAULTS[round % FAULTS.len()];
            faults::set(&cluster.nodes[leader], fault);
            cluster.wait_for_successor(leader);
            wait_for_writes();

            let node = &mut cluster.nodes[leader];
            if fault == Fault::FullDisk {
                node.wait_for_log("stalled until this condition ends: No space left");
            } else if fault == Fault::FailingDisk {
                assert_eq!(node.wait_for_exit().code(), Some(70), "{}", node.log());
                node.restart();
            }

            faults::set(node, Fault::None);
        },
    );
}

/// Runs the workload and checks its history. `inject_fault` receives the round number and a function that
/// waits for more writes to commit.
fn run_bank(mut cluster: Cluster, rounds: usize, inject_fault: impl Fn(&mut Cluster, usize, &dyn Fn())) {
    cluster.nodes[0].volt_sql(SCHEMA);
    for id in 0..ACCOUNTS {
        cluster.nodes[0].volt_sql(&format!("INSERT INTO accounts VALUES ({id}, 0)"));
    }
    cluster.nodes[0].volt_sql("INSERT INTO tally VALUES (0, 0)");

    let clock = AtomicU64::new(1);
    let done = AtomicU64::new(0);
    let should_stop = AtomicBool::new(false);

    let client = |node: SocketAddr, reads: bool| {
        let mut calls = Vec::new();
        for turn in (0_u64..).take_while(|_| !should_stop.load(SeqCst)) {
            let register = (turn % 2 == 1).then_some(turn / 2 % REGISTERS);
            let began = clock.fetch_add(1, SeqCst);
            let outcome =
                if reads { read(node, register, turn / 2) } else { Some(write(node, register, began)) };
            done.fetch_add(u64::from(matches!(outcome, Some(Outcome::Done))), SeqCst);
            if let Some(outcome) = outcome {
                calls.push(Call { register, began, ended: clock.fetch_add(1, SeqCst), outcome });
            }
            std::thread::park_timeout(std::time::Duration::from_millis(20));
        }

        calls
    };

    let wait_for_writes = || {
        let wanted = done.load(SeqCst) + 10;
        wait::until_true(|| done.load(SeqCst) >= wanted).expect("writes make progress");
    };

    let calls: Vec<Call> = std::thread::scope(|scope| {
        let ports = cluster.nodes.iter().flat_map(|node| [(node.http, false), (node.http, true)]);
        let clients: Vec<_> = ports.map(|(node, reads)| scope.spawn(move || client(node, reads))).collect();
        let faults = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for round in 0..rounds {
                wait_for_writes();
                inject_fault(&mut cluster, round, &wait_for_writes);
            }
            wait_for_writes();
        }));

        should_stop.store(true, SeqCst);
        if let Err(panic) = faults {
            std::panic::resume_unwind(panic);
        }
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    assert!(calls.iter().any(|call| matches!(call.outcome, Outcome::Balances(1.., _))), "balances were read");

    let leader = cluster.leader();
    let leader = cluster.nodes[leader].http;
    for register in (0..REGISTERS).map(Some).chain([None]) {
        let (writer, rows) = match register {
            Some(register) => ("writer", format!("versions WHERE register = {register}")),
            None => ("transfer", "journal".to_string()),
        };
        let queries =
            format!("SELECT {writer} FROM {rows} ORDER BY place; SELECT place FROM {rows} ORDER BY place");
        let [writers, positions]: [Vec<i64>; 2] =
            wait::until(|| columns(leader, &queries)?.try_into().ok()).unwrap();
        assert!(positions.iter().copied().eq(1..=positions.len() as i64), "two writes saw the same state");

        check(&calls.iter().filter(|call| call.register == register).collect::<Vec<_>>(), &writers);
        if let Some(register) = register {
            assert_eq!(wait::until(|| streamed_writers(leader, register)), Some(writers));
        }
    }
}

fn inject_fault(cluster: &mut Cluster, round: usize, wait_for_writes: &dyn Fn()) {
    let leader = cluster.leader();
    match round % 3 {
        0 => cluster.fail_over(),
        // The resumed node still considers itself the leader and has calls queued.
        1 => {
            cluster.nodes[leader].pause();
            cluster.wait_for_successor(leader);
            wait_for_writes();
            cluster.nodes[leader].resume();
        }
        _ => {
            cluster.nodes[leader].stop();
            cluster.nodes[leader].restart();
        }
    }
}

/// Checks the history of one register or of the transfers. `journal` lists the writes in commit order.
fn check(calls: &[&Call], journal: &[i64]) {
    let mut states = vec![vec![0; ACCOUNTS as usize]];
    for &transfer in journal {
        let mut balances = states[states.len() - 1].clone();
        let [from, to] = parties(transfer as u64);
        balances[from as usize] -= transfer;
        balances[to as usize] += transfer;
        states.push(balances);
    }

    // Assign each call a position in the serial order. A read directly follows the last write it saw.
    let mut positions = Vec::new();
    for call in calls {
        let found: Vec<usize> =
            (0..journal.len()).filter(|index| journal[*index] == call.began as i64).collect();
        match (&call.outcome, &found[..]) {
            (Outcome::Done, [index]) => positions.push((call.began, call.ended, 2 * index + 2)),
            (Outcome::Unknown, [index]) => positions.push((call.began, u64::MAX, 2 * index + 2)),
            (Outcome::Refused | Outcome::Unknown, []) => {}
            (Outcome::Balances(transfers, balances), []) => {
                assert_eq!(Some(balances), states.get(*transfers), "{call:?} saw a state that never existed");
                positions.push((call.began, call.ended, 2 * transfers + 1));
            }
            (Outcome::LastWrite(writes, writer), []) => {
                let last = writes.checked_sub(1).map_or(Some(&0), |index| journal.get(index));
                assert_eq!(Some(writer), last, "{call:?} saw an uncommitted write");
                positions.push((call.began, call.ended, 2 * writes + 1));
            }
            _ => panic!("{call:?} is in the journal at {found:?}"),
        }
    }

    assert!(
        calls.iter().any(|call| matches!(call.outcome, Outcome::LastWrite(1.., _))),
        "no read observed a write"
    );

    for (_, ended, position) in &positions {
        let overtaken = positions.iter().find(|(began, _, other)| began > ended && other < position);
        assert_eq!(
            overtaken, None,
            "a call is ordered before position {position}, but began after that call ended"
        );
    }
}
