//! Clients of all nodes write and read while nodes are killed, paused, cut off and asked to hand over, and
//! while their disks and clocks fail. Each write notes its place, so the order of commits is known, and the
//! history can be checked for strict serializability: every read is the state after some number of writes,
//! and that order agrees with real time.
//!
//! These are the five workloads by which VoltDB tests itself, in one history. Transfers are transactions over
//! partitions (*multi*). A replicated table counts them, and each partition's copy is read (*redundant
//! register*). Registers are written and read within one partition (*single*). No read may show a write that
//! is not there in the end (*dirty read*), and a stream has exactly the writes that the table has (*export*).

use super::sql;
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

/// One call. Its two moments are ticks of a counter that all clients share.
#[derive(Debug)]
struct Call {
    /// `None`: it is about the transfers.
    register: Option<u64>,
    began: u64,
    ended: u64,
    outcome: Outcome,
}

/// A write is known by the moment at which it began.
#[derive(Debug)]
enum Outcome {
    Done,
    Refused,
    Unknown,
    /// So many transfers were in the journal, and these were the balances.
    Balances(usize, Vec<i64>),
    /// There were so many writes, and this was the last of them; 0 without any.
    LastWrite(usize, i64),
}

/// From whom and to whom; the amount is the transfer's number.
fn parties(transfer: u64) -> [u64; 2] {
    [transfer % ACCOUNTS, transfer * 7 / 3 % ACCOUNTS]
}

fn post(node: SocketAddr, path: &str, body: &Json) -> Option<http::Reply> {
    http::post(node, path, "application/json", &body.to_string()).ok()
}

fn call(node: SocketAddr, procedure: &str, parameters: &[u64]) -> Option<http::Reply> {
    post(node, &format!("/api/v1/procedures/{procedure}"), &json!({ "parameters": parameters }))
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

/// The first column of each of the queries, which see one moment.
fn columns(node: SocketAddr, queries: &str) -> Option<Vec<Vec<i64>>> {
    let answer = post(node, "/api/v1/sql", &json!({ "sql": queries })).filter(|reply| reply.status == 200)?;
    let column = |result: &Json| result["rows"].as_array()?.iter().map(|row| row[0].as_i64()).collect();
    serde_json::from_str::<Json>(&answer.body).ok()?["results"].as_array()?.iter().map(column).collect()
}

/// `turn` chooses among the reads that there are.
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
    let answer = reply.filter(|reply| reply.status == 200)?.json();
    let [place, writer] = [0, 1].map(|column| answer["results"][0]["rows"][0][column].as_i64().unwrap_or(0));
    Some(Outcome::LastWrite(place as usize, writer))
}

/// The writers of a register in the order of the stream.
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
fn calls_are_strictly_serializable_whatever_happens_to_nodes() {
    run_bank(Cluster::start(&Settings::default()), failovers(), disturb);
}

/// Clients call on both sides of each cut, and the side with the majority has to go on while it lasts.
#[test]
fn calls_are_strictly_serializable_whatever_happens_to_cables() {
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

#[test]
fn calls_are_strictly_serializable_whatever_happens_to_disks_and_clocks() {
    const FAULTS: [Fault; 4] = [Fault::StalledDisk, Fault::LittleRoom, Fault::FullDisk, Fault::ClockAhead];
    run_bank(Cluster::start(&faults::settings()), failovers().max(FAULTS.len()), |cluster, round, go_on| {
        let (leader, fault) = (cluster.leader(), FAULTS[round % FAULTS.len()]);
        faults::set(&cluster.nodes[leader], fault);
        cluster.wait_for_successor(leader);
        go_on();
        let node = &mut cluster.nodes[leader];
        if fault == Fault::FullDisk {
            assert!(!node.end().success() && node.log().contains("No space left"), "{}", node.log());
            node.restart();
        }
        faults::set(node, Fault::None);
    });
}

/// `disturb` gets the number of the round, and what waits until some more writes are done.
fn run_bank(mut cluster: Cluster, rounds: usize, disturb: impl Fn(&mut Cluster, usize, &dyn Fn())) {
    sql(&cluster.nodes[0], SCHEMA);
    (0..ACCOUNTS)
        .for_each(|id| drop(sql(&cluster.nodes[0], &format!("INSERT INTO accounts VALUES ({id}, 0)"))));
    sql(&cluster.nodes[0], "INSERT INTO tally VALUES (0, 0)");
    let (clock, done, is_over) = (AtomicU64::new(1), AtomicU64::new(0), AtomicBool::new(false));
    let client = |node: SocketAddr, reads: bool| {
        let mut calls = Vec::new();
        for turn in (0_u64..).take_while(|_| !is_over.load(SeqCst)) {
            let register = (turn % 2 == 1).then_some(turn / 2 % REGISTERS);
            let began = clock.fetch_add(1, SeqCst);
            let outcome =
                if reads { read(node, register, turn / 2) } else { Some(write(node, register, began)) };
            done.fetch_add(u64::from(matches!(outcome, Some(Outcome::Done))), SeqCst);
            calls.extend(outcome.map(|outcome| Call {
                register,
                began,
                ended: clock.fetch_add(1, SeqCst),
                outcome,
            }));
            std::thread::park_timeout(std::time::Duration::from_millis(20));
        }
        calls
    };
    let go_on = || {
        let wanted = done.load(SeqCst) + 10;
        wait::until(|| (done.load(SeqCst) >= wanted).then_some(())).expect("writes are done");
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
        let [writers, places]: [Vec<i64>; 2] =
            wait::until(|| columns(leader, &queries)?.try_into().ok()).unwrap();
        assert!(places.iter().copied().eq(1..=places.len() as i64), "two writes saw the same state");
        check(&calls.iter().filter(|call| call.register == register).collect::<Vec<_>>(), &writers);
        if let Some(register) = register {
            assert_eq!(wait::until(|| streamed_writers(leader, register)), Some(writers));
        }
    }
}

fn disturb(cluster: &mut Cluster, round: usize, go_on: &dyn Fn()) {
    let leader = cluster.leader();
    match round % 3 {
        0 => cluster.fail_over(),
        // When it wakes it still believes that it leads, and has calls waiting.
        1 => {
            cluster.nodes[leader].pause();
            cluster.wait_for_successor(leader);
            go_on();
            cluster.nodes[leader].resume();
        }
        _ => {
            cluster.nodes[leader].stop();
            cluster.nodes[leader].restart();
        }
    }
}

/// The calls about the transfers, or about one register. `journal`: their writes in the order of the commits.
fn check(calls: &[&Call], journal: &[i64]) {
    let mut states = vec![vec![0; ACCOUNTS as usize]];
    for &transfer in journal {
        let (mut balances, [from, to]) = (states[states.len() - 1].clone(), parties(transfer as u64));
        balances[from as usize] -= transfer;
        balances[to as usize] += transfer;
        states.push(balances);
    }
    // Where each call stands in the serial order: a read comes right behind the last write that it saw.
    let mut places = Vec::new();
    for call in calls {
        let found: Vec<usize> = (0..journal.len()).filter(|at| journal[*at] == call.began as i64).collect();
        match (&call.outcome, &found[..]) {
            (Outcome::Done, [at]) => places.push((call.began, call.ended, 2 * at + 2)),
            (Outcome::Unknown, [at]) => places.push((call.began, u64::MAX, 2 * at + 2)),
            (Outcome::Refused | Outcome::Unknown, []) => {}
            (Outcome::Balances(transfers, balances), []) => {
                assert_eq!(Some(balances), states.get(*transfers), "{call:?} saw no state that there was");
                places.push((call.began, call.ended, 2 * transfers + 1));
            }
            (Outcome::LastWrite(writes, writer), []) => {
                let last = writes.checked_sub(1).map_or(Some(&0), |at| journal.get(at));
                assert_eq!(Some(writer), last, "{call:?} saw a write that is not there");
                places.push((call.began, call.ended, 2 * writes + 1));
            }
            _ => panic!("{call:?} is in the journal at {found:?}"),
        }
    }
    assert!(
        calls.iter().any(|call| matches!(call.outcome, Outcome::LastWrite(1.., _))),
        "something was read"
    );
    for (_, ended, place) in &places {
        let overtaken = places.iter().find(|(began, _, other)| began > ended && other < place);
        assert_eq!(overtaken, None, "it began after the call at {place} had ended, and comes before it");
    }
}
