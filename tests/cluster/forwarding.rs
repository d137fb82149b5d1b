//! Clients of a follower do not notice a failover. A request that may have caused the leader to fail is not
//! resubmitted to the new leader.

use super::load;
use crate::{
    support::{
        Server, Settings,
        cluster::{Cluster, transfer},
        http, line,
        postgres_client::PostgresClient,
        wait,
    },
    system::raw::RawConnection,
};
use std::{
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
};
use tollgate_config::limits::{PEER_HANDSHAKES_MAX, RESUBMITTED_RUNTIME_MAX_MS};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_schema::{
    codec::{ParamWriter, TableHeader, TableWriter, status::Status},
    types::Type,
    value::Value,
};

fn parameters(fill: impl FnOnce(&mut ParamWriter<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    fill(&mut writer);
    writer.finish();
    bytes
}

fn add_cent(card: i32) -> String {
    format!("UPDATE cards SET balance = balance + 1 WHERE card_id = {card}")
}

/// A client that adds cents to a card and returns the amount added. It panics on any error.
type Deposit = Box<dyn FnMut() -> i64 + Send>;

/// Pipelines `depth` calls, all with the same handle. `batch_rows` is set for a batch call.
fn volt(node: &Server, name: &'static str, params: Vec<u8>, depth: i64, batch_rows: Option<i64>) -> Deposit {
    let mut connection = RawConnection::open(node.volt);
    Box::new(move || {
        let call = Invocation { batch: batch_rows.is_some(), ..Invocation::new(name, 7, &params) };
        for _ in 0..depth {
            connection.send(&call);
        }

        for _ in 0..depth {
            let (handle, response) = connection.receive();
            assert!(handle == 7 && response.is_success(), "{name}: {}", response.status_text);
            // The status of a batch row, the number of updated rows, or the result of a recharge.
            let expected = i64::from(call.batch || name == "@AdHoc");
            assert!(response.into_first_table().rows.iter().all(|row| row[0].as_integer() == Some(expected)));
        }

        depth * batch_rows.unwrap_or(1)
    })
}

fn post(address: SocketAddr, path: &'static str, body: String) -> Deposit {
    Box::new(move || {
        let reply = http::post_json(address, path, &body).unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
        1
    })
}

/// Returns a client of each kind, for consecutive cards.
fn deposits(node: &Server, card: i32) -> [Deposit; 6] {
    let header = TableHeader::new(["A", "B", "C"].map(|name| (name, Type::Integer)));
    let mut rows = Vec::new();
    let mut table = TableWriter::new(&mut rows, &header);
    for _ in 0..5 {
        table.row(|row| {
            row.put_i32(card + 1).put_i32(1).put_i32(4);
        });
    }
    table.finish();

    let recharge = parameters(|writer| {
        writer.put_i32(card).put_i32(1).put_i32(4);
    });
    let batch = parameters(|writer| {
        writer.put_table(&rows);
    });
    let update = parameters(|writer| {
        writer.put_str(&add_cent(card + 2));
    });

    let mut session = PostgresClient::connect(node.postgres);
    [
        volt(node, "RechargeCard", recharge, 25, None),
        volt(node, "RechargeCard", batch, 3, Some(5)),
        volt(node, "@AdHoc", update, 2, None),
        post(
            node.http,
            "/api/v1/procedures/RechargeCard",
            format!(r#"{{"parameters": [{}, 1, 4]}}"#, card + 3),
        ),
        post(node.http, "/api/v1/sql", format!(r#"{{"sql": "{}"}}"#, add_cent(card + 4))),
        Box::new(move || {
            let response = session.query(&add_cent(card + 5));
            assert!(response.starts_with("C UPDATE 1"), "{response}");

            session.pipeline(&[&add_cent(card + 5)[..]; 2]);
            assert_eq!(session.sync(), "1; 2; C UPDATE 1; 1; 2; C UPDATE 1; Z I");

            // Returned rows do not survive a failover, but the client learns that the write has committed.
            let response = session.query(&format!("{} RETURNING card_id", add_cent(card + 5)));
            let is_lost = response.starts_with("E 40003: the request was committed");
            assert!(is_lost || response == format!("T; D {}; C UPDATE 1; Z I", card + 5), "{response}");

            let response = session.query(&format!("CALL RechargeCard({}, 1, 4)", card + 5));
            assert!(response.ends_with("C CALL; Z I"), "{response}");
            5
        }),
    ]
}

/// Runs `fault` on the leader while both followers have busy clients, so that the next leader is certain to
/// have some. Asserts that no client sees an error and that each deposit is applied once.
fn assert_invisible(mut cluster: Cluster, fault: impl FnOnce(&mut Cluster, usize)) {
    load(&cluster.nodes[0]);
    let leader = cluster.leader();
    let stop = Arc::new(AtomicBool::new(false));
    let start = |mut deposit: Deposit| {
        let cents = Arc::new(AtomicI64::new(0));
        let stop = stop.clone();
        let total = cents.clone();
        let work = move || {
            while !stop.load(Relaxed) {
                cents.fetch_add(deposit(), Relaxed);
            }
        };

        (total, thread::spawn(work))
    };

    let all = [(1, 1), (2, 7)].map(|(offset, card)| deposits(&cluster.nodes[(leader + offset) % 3], card));
    let clients: Vec<(_, JoinHandle<()>)> = all.into_iter().flatten().map(start).collect();
    let wait_for_progress = || {
        for (cents, client) in &clients {
            let before = cents.load(Relaxed);
            wait::until_true(|| cents.load(Relaxed) > before || client.is_finished()).unwrap();
        }
    };

    wait_for_progress();
    fault(&mut cluster, leader);
    wait_for_progress();
    stop.store(true, Relaxed);

    let mut connection = cluster.nodes[(leader + 1) % 3].connect();
    for ((cents, client), card) in clients.into_iter().zip(1..) {
        client.join().expect("the client sees no error");
        assert_eq!(line::balance(&mut connection, card), 100_000 + cents.load(Relaxed), "card {card}");
    }
}

#[test]
fn forwarded_writes_apply_once_when_the_leader_is_killed() {
    assert_invisible(Cluster::start(&Settings::default()), |cluster, leader| cluster.nodes[leader].kill());
}

#[test]
fn forwarded_writes_apply_once_when_the_leader_is_paused() {
    assert_invisible(Cluster::start(&Settings::default()), |cluster, leader| {
        cluster.nodes[leader].pause();
        cluster.wait_for_successor(leader);
        cluster.nodes[(leader + 1) % 3].volt_sql("SELECT COUNT(*) FROM cards");
        cluster.nodes[leader].resume();
        cluster.leader();
    });
}

#[test]
fn forwarded_writes_apply_once_when_the_leader_hands_over() {
    assert_invisible(Cluster::start(&Settings::default()), |cluster, leader| {
        transfer(&cluster.nodes[leader], &((leader + 1) % 3).to_string());
    });
}

#[test]
fn forwarded_writes_apply_once_when_only_their_replies_are_lost() {
    let (cluster, network) = Cluster::start_with_proxies(&Settings::default());
    assert_invisible(cluster, |_, _| network.drop_next_replies());
}

#[test]
fn forwarded_batches_decide_each_event_once_when_the_leader_is_killed() {
    let pack = concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/payments");
    let mut cluster = Cluster::start(&Settings { packs: vec![pack.into()], ..Settings::default() });
    let leader = cluster.leader();
    let followers = [1, 2].map(|offset| cluster.nodes[(leader + offset) % 3].http);

    // The events have no IDs, so only the receipts keep a resubmission from repeating them.
    let event = |user: i64| {
        let fields = r#""merchant_id":"m","payment_method":"card""#;
        format!(r#"{{"user_id":"u{user}","transaction_amount":{},{fields}}}"#, user % 10)
    };
    let batch = Vec::from_iter((0..40).map(event)).join("\n");
    let decided = AtomicI64::new(0);
    let stop = AtomicBool::new(false);

    let send_batches = |address| {
        while !stop.load(Relaxed) {
            let reply = http::post(address, "/api/v1/risk/assess", "application/x-ndjson", &batch).unwrap();
            assert_eq!((reply.status, reply.body.lines().count()), (200, 40), "{}", reply.body);

            for (user, line) in reply.body.lines().enumerate() {
                let valid = format!(r#""user_id":"u{user}""#);
                assert!(line.contains(if user % 10 == 0 { r#""status":422"# } else { &valid }), "{line}");
            }
            decided.fetch_add(36, Relaxed);
        }
    };

    thread::scope(|scope| {
        let clients = followers.map(|address| scope.spawn(move || send_batches(address)));
        let wait_for_progress = || {
            let wanted = decided.load(Relaxed) + 200;
            wait::until_true(|| decided.load(Relaxed) > wanted || clients.iter().any(|it| it.is_finished()))
        };

        let before = wait_for_progress();
        cluster.nodes[leader].kill();
        let after = wait_for_progress();
        stop.store(true, Relaxed);
        before.and(after).expect("the clients make progress");
    });

    let mut session = PostgresClient::connect(cluster.nodes[(leader + 1) % 3].postgres);
    let stored = session.query("SELECT count(*) FROM risk_assessments");
    assert_eq!(stored, format!("T; D {}; C SELECT 1; Z I", decided.load(Relaxed)));
}

/// Calls `procedure` through a follower, and expects that only the first leader ever runs it.
fn assert_not_resubmitted(procedure: &'static str, reason: &str, meanwhile: impl FnOnce(&mut Server)) {
    let sections = "[procedures]\ntime_limit_ms = 3_600_000\n";
    let mut cluster = Cluster::start(&Settings { sections, ..Settings::example("every_type") });
    let leader = cluster.leader();
    let mut connection = cluster.nodes[(leader + 1) % 3].connect();
    let call = thread::spawn(move || connection.call(procedure, &[Value::Integer(1)]).unwrap());
    meanwhile(&mut cluster.nodes[leader]);
    let response = call.join().unwrap();
    assert!(
        response.status == Status::ServerUnavailable && response.status_text.contains(reason),
        "{response:?}"
    );
    line::succeed(&mut cluster.nodes[(leader + 2) % 3].connect(), "CountEverywhere", &[]);
}

#[test]
fn request_that_crashed_leader_is_not_resubmitted() {
    assert_not_resubmitted("OverflowStack", "the leader crashed", |leader| {
        leader.wait_for_exit();
        assert!(leader.log().contains("overflowed its stack"));
    });
    assert_not_resubmitted("AbortProcess", "the leader crashed", |_| ());
}

#[test]
fn long_request_is_not_resubmitted_after_leader_kill() {
    assert_not_resubmitted("Linger", "long-running", |leader| {
        let is_running = || http::get(leader.http, "/api/v1/health").unwrap().body.contains("Linger");
        wait::until_true(is_running).expect("the call runs");
        wait::pause(std::time::Duration::from_millis(RESUBMITTED_RUNTIME_MAX_MS));
        leader.kill();
    });
}

#[test]
fn forwarded_call_does_not_start_after_its_client_has_disconnected() {
    let sections = "[procedures]\ntime_limit_ms = 8_000\n";
    let mut cluster = Cluster::start(&Settings { sections, ..Settings::default() });
    let leader = cluster.leader();
    let follower = &cluster.nodes[(leader + 1) % 3];
    let leader = &cluster.nodes[leader];
    leader.volt_sql("CREATE TABLE marks (id INTEGER)");
    leader.volt_sql(
        "CREATE PROCEDURE spin() LANGUAGE plpgsql AS $$
         BEGIN INSERT INTO marks VALUES (0); LOOP PERFORM COUNT(*) FROM marks; END LOOP; END $$",
    );

    let mut blocker = leader.connect();
    let spin = thread::spawn(move || blocker.call("spin", &[]).unwrap());
    let is_running = || http::get(leader.http, "/api/v1/health").unwrap().body.contains("running_ms");
    wait::until_true(is_running).expect("the call blocks the partitions");

    let [gone, mut patient] = [1, 2].map(|id| {
        let mut client = http::PersistentConnection::open(follower.http).unwrap();
        client.send("/api/v1/procedures/MARKS.insert", &format!(r#"{{"parameters": [{id}]}}"#)).unwrap();
        client
    });
    drop(gone);

    assert!(!spin.join().unwrap().is_success());
    assert_eq!(patient.receive().unwrap().status, 200);
    assert_eq!(leader.volt_sql("SELECT SUM(id) FROM marks"), Some(Value::BigInt(2)));
}

#[test]
fn postgres_sessions_work_on_every_node_across_leader_change() {
    let mut cluster = Cluster::start(&Settings::default());
    load(&cluster.nodes[0]);
    let leader = cluster.leader();
    let mut sessions = [0, 1, 2].map(|node| PostgresClient::connect(cluster.nodes[node].postgres));
    let mut check = |text: &str, expected: &str| {
        let responses = sessions.each_mut().map(|session| session.query(text));
        assert!(
            responses.iter().all(|response| *response == responses[0] && response.contains(expected)),
            "{responses:?}"
        );
    };

    check("SET application_name = 'report'", "C SET");
    check("SET TIME ZONE 'Asia/Tokyo'", "S TimeZone Asia/Tokyo");
    check("DECLARE ids CURSOR WITH HOLD FOR SELECT card_id FROM cards ORDER BY 1", "C DECLARE");
    check("FETCH 1 FROM ids", "D 1");
    transfer(&cluster.nodes[leader], &((leader + 1) % 3).to_string());
    check("FETCH 1 FROM ids", "D 2");
    check("SELECT current_setting('application_name')", "D report");
    check("SELECT COUNT(*) FROM pg_stat_activity WHERE application_name = 'report'", "D 3");
    check("SELECT date_trunc('day', to_timestamp(0))", "D 1970-01-01 00:00:00+09");
    check("SELECT INTERVAL '1 day 25 hours'", "D 1 day 25:00:00");
    check("SELECT nothing FROM cards", "E 42703 at 8");

    let values = "NULL, true, 1.5, 2.5::float, INTERVAL '1 month', ARRAY['é', NULL], '\\x01'::bytea";
    check(
        &format!("SELECT {values}, TIMESTAMP '2024-01-02 03:04:05', * FROM cards ORDER BY card_id"),
        "SELECT 20",
    );
    sessions[0]
        .query("CREATE PROCEDURE fail() LANGUAGE plpgsql AS 'BEGIN RAISE INFO ''a''; RAISE ''b''; END'");

    for session in &mut sessions {
        assert_eq!(session.query("CALL fail()"), "N 00000: a; E P0001: b; Z I");
        let reply = session.query("BEGIN; CALL cards.select(1); CALL cards.delete(1)");
        assert!(reply.contains("C CALL; E 25006"), "{reply}");
        session.query("ROLLBACK");
    }

    sessions[0].query("CREATE TABLE loaded (id INTEGER NOT NULL PRIMARY KEY)");
    let rows = String::from_iter((0..4_000).map(|id| format!("{id}\n")));
    for session in &mut sessions {
        assert!(
            session.copy("loaded FROM STDIN", &format!("{rows}7\n")).contains("line 4001: duplicate key")
        );
        assert_eq!(session.copy("loaded FROM STDIN", &rows), "G; C COPY 4000; Z I");

        session.pipeline(&["DELETE FROM loaded"]);
        session.send("H", "");
        assert_eq!(session.replies_until("CE"), ["1", "2", "C DELETE 4000"]);
        assert_eq!(session.sync(), "Z I");
    }
}

#[test]
fn silent_connections_do_not_block_the_peer_port() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    let connect = |_| TcpStream::connect(cluster.peer_ports[leader]).unwrap();
    let _silent: Vec<_> = (0..5 * PEER_HANDSHAKES_MAX).map(connect).collect();
    post(cluster.nodes[(leader + 1) % 3].http, "/api/v1/sql", r#"{"sql": "SELECT 1"}"#.to_string())();
}
