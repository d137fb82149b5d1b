//! A model-checked fault test on real server processes and data files.
//!
//! In each round, clients pay, retry and label while one node flushes and one fault occurs. `TOLLGATE_SEED`
//! varies the requests and the choice of nodes, but the timing is not reproducible.

use super::{
    AUDIT_STREAM, PACK, Versions,
    model::{Call, Decision, Model, Request, Row},
};
use crate::support::{
    Server, Settings,
    cluster::{self, Cluster},
    http, stream, wait,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Map, Value as Json, json};
use std::{
    fs,
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, UNIX_EPOCH},
};

const CLIENTS: i64 = 6;
const SNAPSHOT_PATH: &str = "/api/v1/admin/snapshot";

/// The number of requests that each client sends in a round. It sends more than the minimum only while the
/// fault lasts.
const REQUESTS_MIN: usize = 30;
const REQUESTS_MAX: usize = 150;

#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// Kills the leader during a flush.
    Kill,
    /// Kills every node during a flush.
    KillAll,
    /// Deploys the next version, which adds or removes an entity and may change the TTL.
    Deploy,
    /// Kills the leader during a deployment.
    InterruptedDeploy,
    /// Replaces a follower's disk, and then makes that node the leader.
    Wipe,
    /// Deposes a leader that has uncommitted writes and a pending flush.
    Depose,
    Transfer,
}

/// Returns the system time, which the servers also use.
fn now_us() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_micros() as i64
}

/// Sends a request to each node in turn until the outcome is definite, and asserts that it succeeded. A
/// deployment returns 202 until it is active.
fn succeed(nodes: &[SocketAddr], path: &str, body: &Json) -> Json {
    let mut nodes = nodes.iter().cycle();
    let reply = wait::until(|| {
        http::post_json(*nodes.next()?, path, body)
            .ok()
            .filter(|reply| !matches!(reply.status, 202 | 503 | 504))
    });

    let reply = reply.unwrap_or_else(|| panic!("{path} remains unavailable"));
    assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    reply.json()
}

/// Sends a request without waiting for the response. Dropping the result closes the connection.
fn begin(node: SocketAddr, path: &str, body: &Json) -> Option<http::PersistentConnection> {
    let mut connection = http::PersistentConnection::open(node).ok()?;
    connection.send(path, &body.to_string()).ok()?;
    Some(connection)
}

struct Client {
    rng: SmallRng,
    nodes: Vec<SocketAddr>,
    last_id: i64,
    payments: Vec<Request>,
    unlabeled: Vec<i64>,
    calls: Vec<Call>,
}

impl Client {
    fn run(&mut self, is_healed: &AtomicBool) {
        for _ in (0..REQUESTS_MAX).take_while(|sent| *sent < REQUESTS_MIN || !is_healed.load(Relaxed)) {
            wait::pause(Duration::from_millis(self.rng.random_range(0..50)));
            self.nodes.rotate_left(1);

            let request = self.choose();
            let sent_us = now_us();
            let result = self.send(request).as_i64().expect("an integer result");
            self.calls.push(Call { request, sent_us, reply: Some((now_us(), result)) });
        }
    }

    fn choose(&mut self) -> Request {
        // The target of a retry or label can be in memory, on disk or expired.
        let age = 1_usize << self.rng.random_range(0..9);
        match self.rng.random_range(0..10) {
            0 if age <= self.payments.len() => self.payments[self.payments.len() - age],
            1 | 2 if age <= self.unlabeled.len() => {
                Request::Label { id: self.unlabeled.remove(self.unlabeled.len() - age) }
            }
            _ => {
                self.last_id += CLIENTS;
                let keys = [100_i64, 40, 4, 20].map(|count| self.rng.random_range(0..count));
                let payment = Request::Pay { id: self.last_id, keys };
                self.payments.push(payment);
                self.unlabeled.push(self.last_id);
                payment
            }
        }
    }

    fn send(&self, request: Request) -> Json {
        match request {
            Request::Pay { id, keys: [card, device, merchant, ip] } => {
                let note = format!("{id:08}").repeat(250);
                let body = json!({
                    "id": id, "card": card, "device": device, "merchant": merchant, "ip": ip, "note": note,
                });
                succeed(&self.nodes, "/pay", &body)["checksum"].take()
            }
            Request::Label { id } => {
                let path = format!("/api/v1/packs/{PACK}/policies/pay/labels");
                succeed(&self.nodes, &path, &json!({ "labels": [[id.to_string(), "fraud"]] }))["labelled"]
                    .take()
            }
            Request::Deploy => unreachable!("clients do not deploy"),
        }
    }
}

/// The servers under test.
struct Database {
    rng: SmallRng,
    cluster: Cluster,
    addresses: Vec<SocketAddr>,
    versions: Versions,
    version: i64,
    deployments: Vec<Call>,
}

impl Database {
    fn leader(&mut self) -> usize {
        if self.addresses.len() > 1 {
            return self.cluster.leader();
        }

        self.cluster.nodes[0].wait_until_healthy();
        0
    }

    fn sql(&self, text: &str) -> Json {
        succeed(&self.addresses, "/api/v1/sql", &json!({ "sql": text }))["results"][0]["rows"].take()
    }

    fn inject(&mut self, fault: Fault) {
        wait::pause(Duration::from_millis(self.rng.random_range(100..400)));
        succeed(&[*self.addresses.choose(&mut self.rng).unwrap()], SNAPSHOT_PATH, &json!({}));

        let leader = self.leader();
        let follower = (leader + 1) % self.addresses.len();
        match fault {
            Fault::None => {}
            Fault::Kill => self.kill_during(&[leader], SNAPSHOT_PATH, &json!({})),
            Fault::KillAll => {
                self.kill_during(&Vec::from_iter(0..self.addresses.len()), SNAPSHOT_PATH, &json!({}));
            }
            Fault::Deploy => self.deploy(self.version + 1, &[]),
            Fault::InterruptedDeploy => self.deploy(self.version + 1, &[leader]),
            Fault::Wipe => {
                let node = &mut self.cluster.nodes[follower];
                node.kill();
                fs::remove_dir_all(node.data_directory()).unwrap();
                node.spawn();
                self.transfer(follower);
            }
            Fault::Depose => self.depose(leader),
            Fault::Transfer => self.transfer(follower),
        }

        self.leader();
    }

    /// Sends a request to some nodes, kills them shortly afterward, and restarts them.
    fn kill_during(&mut self, nodes: &[usize], path: &str, body: &Json) {
        let _requests = Vec::from_iter(nodes.iter().map(|&node| begin(self.addresses[node], path, body)));
        wait::pause(Duration::from_millis(1 << self.rng.random_range(2..10)));

        for &node in nodes {
            self.cluster.nodes[node].kill();
        }
        for &node in nodes {
            self.cluster.nodes[node].spawn();
        }
    }

    /// Deploys a version, after a first attempt during which the nodes in `killed` die.
    fn deploy(&mut self, version: i64, killed: &[usize]) {
        let path = format!("/api/v1/packs/{PACK}");
        let files = Json::from_iter(self.versions.files(version));
        let body = json!({ "files": files, "allow_breaking_changes": true });
        let sent_us = now_us();

        self.kill_during(killed, &path, &body);
        succeed(&self.addresses, &path, &body);
        if let Some(sql) = self.versions.cutting_statement(version) {
            succeed(&self.addresses, "/api/v1/sql", &json!({ "sql": sql }));
        }

        self.version = version;
        self.deployments.push(Call { request: Request::Deploy, sent_us, reply: Some((now_us(), version)) });
    }

    fn transfer(&mut self, successor: usize) {
        let leader = self.leader();
        if leader != successor {
            cluster::transfer(&self.cluster.nodes[leader], &successor.to_string());
        }
    }

    fn depose(&mut self, leader: usize) {
        let followers = [1, 2].map(|offset| (leader + offset) % 3);
        for follower in followers {
            self.cluster.nodes[follower].kill();
        }

        let _flush = begin(self.addresses[leader], SNAPSHOT_PATH, &json!({}));
        wait::pause(Duration::from_millis(200));
        self.cluster.nodes[leader].pause();

        for follower in followers {
            self.cluster.nodes[follower].spawn();
        }
        self.cluster.nodes[followers[0]].wait_until_healthy();
        self.cluster.wait_for_successor(leader);
        self.cluster.nodes[leader].resume();
    }

    fn has_data_files(&self) -> bool {
        let list = |node: &Server| fs::read_dir(node.data_directory().join("snapshots")).ok();
        let mut files = self.cluster.nodes.iter().filter_map(list).flatten().flatten();
        files.any(|file| file.path().extension().is_some_and(|extension| extension == "sst"))
    }
}

struct Scenario {
    database: Database,
    clients: Vec<Client>,
}

impl Scenario {
    fn start(nodes: usize, unit_seconds: i64) -> Scenario {
        let sections = "[snapshot]\ninline_bytes = 0\n[limits]\nmemory_bytes = '128MiB'\n";
        let settings = Settings { partitions: 3, sections, ..Settings::default() };
        let cluster = match nodes {
            1 => Cluster { nodes: vec![Server::with(&settings)], peer_ports: Vec::new() },
            _ => Cluster::start(&settings),
        };
        let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.http));

        let seed = std::env::var("TOLLGATE_SEED").map_or(0, |seed| seed.parse().expect("a number"));
        let mut rng = SmallRng::seed_from_u64(seed);
        let clients = Vec::from_iter((0..CLIENTS).map(|last_id| Client {
            rng: SmallRng::from_rng(&mut rng),
            nodes: addresses.clone(),
            last_id,
            payments: Vec::new(),
            unlabeled: Vec::new(),
            calls: Vec::new(),
        }));

        let versions = Versions { unit_seconds };
        let mut database =
            Database { rng, cluster, addresses, versions, version: 0, deployments: Vec::new() };
        database.deploy(0, &[]);
        Scenario { database, clients }
    }

    fn round(&mut self, fault: Fault) {
        println!("version {}, fault {fault:?}", self.database.version);
        let is_healed = &AtomicBool::new(false);
        thread::scope(|scope| {
            for client in &mut self.clients {
                scope.spawn(move || client.run(is_healed));
            }

            self.database.inject(fault);
            is_healed.store(true, Relaxed);
        });
    }

    /// Builds the model of everything up to `end_us`. No request may be in flight.
    fn model(&mut self, end_us: i64) -> Model {
        let mut calls = self.database.deployments.clone();
        calls.extend(self.clients.iter().flat_map(|client| &client.calls));
        calls.sort_by_key(|call| call.sent_us);

        let leader = self.database.leader();
        let rows = stream::rows(&self.database.cluster.nodes[leader], AUDIT_STREAM);
        let read = |row: &Map<String, Json>| {
            Decision::read(|column| row[&column.to_uppercase()].as_i64().expect(column))
        };
        Model::new(
            self.database.versions,
            &calls,
            rows.iter().map(read).collect(),
            self.database.version,
            end_us,
        )
    }

    fn check_rows(&mut self) {
        let rows = self.database.sql("SELECT id, at, card, label FROM pays");
        let rows: Vec<(i64, i64, i64, Option<String>)> = serde_json::from_value(rows).unwrap();
        let rows = rows.into_iter().map(|(id, at_us, card, label)| Row {
            id,
            at_us,
            card,
            is_fraud: label.is_some(),
        });
        self.model(now_us()).check_rows("pays", rows);
    }

    fn run(mut self, faults: &[Fault], cycles: usize) {
        let mut has_flushed = false;
        for _ in 0..cycles {
            for &fault in faults {
                self.round(fault);
                has_flushed |= self.database.has_data_files();
            }
            self.check_rows();
        }

        let coverage = self.model(now_us()).check_decisions();
        println!("{coverage:?}");
        assert!(has_flushed && !coverage.exact_windows.contains(&0), "insufficient coverage");

        // All rows expire, and stay expired after a crash.
        let is_empty = |database: &Database| database.sql("SELECT COUNT(*) FROM pays") == json!([[0]]);
        let expired = wait::until_true(|| {
            wait::pause(Duration::from_millis(500));
            is_empty(&self.database)
        });
        expired.expect("the rows expire");
        self.database.inject(Fault::KillAll);
        assert!(is_empty(&self.database), "expired rows reappeared");
    }
}

#[test]
fn decisions_match_the_model_across_kills_and_deployments() {
    let faults =
        [Fault::Kill, Fault::InterruptedDeploy, Fault::Kill, Fault::Deploy, Fault::Kill, Fault::Deploy];
    Scenario::start(1, 1).run(&faults, 1);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn one_node_matches_the_model_in_a_long_run() {
    let faults =
        [Fault::Deploy, Fault::Kill, Fault::InterruptedDeploy, Fault::None, Fault::Deploy, Fault::Kill];
    Scenario::start(1, 3).run(&faults, 8);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn three_nodes_match_the_model_in_a_long_run() {
    let faults = [
        Fault::Deploy,
        Fault::Kill,
        Fault::Wipe,
        Fault::InterruptedDeploy,
        Fault::Depose,
        Fault::Deploy,
        Fault::KillAll,
        Fault::Transfer,
    ];
    Scenario::start(3, 5).run(&faults, 4);
}

/// Runs a round in which nothing expires, and then changes rows without the model's knowledge.
fn sabotaged(statement: &str) -> Scenario {
    let mut scenario = Scenario::start(1, 3600);
    scenario.round(Fault::None);
    scenario.database.sql(statement);
    scenario
}

#[test]
#[should_panic(expected = "wrong feature")]
fn lost_row_is_detected() {
    let mut scenario = sabotaged(&format!("DELETE FROM pays WHERE id = {CLIENTS}"));
    scenario.round(Fault::None);
    scenario.model(now_us()).check_decisions();
}

#[test]
#[should_panic(expected = "wrong row in pays")]
fn lost_labels_are_detected() {
    sabotaged("UPDATE pays SET label = NULL").check_rows();
}
