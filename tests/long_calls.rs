//! One call does not stop the others: while it runs, other partitions answer, and so do health and shutdown;
//! it is ended at its limit, and what it did is undone.

use crate::support::{http, wait};
use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tollgate::server::Node;
use tollgate_client::{CallResponse, Connection};
use tollgate_config::Config;
use tollgate_procedures::{Abort, MultiTx, Procedure, Tx};
use tollgate_registry::Registry;
use tollgate_schema::{ring::Ring, value::Value};

tollgate_schema_macros::schema! {
    pub mod shop {
        "CREATE TABLE visits (id INTEGER NOT NULL, n INTEGER DEFAULT 0 NOT NULL, PRIMARY KEY (id));
         PARTITION TABLE visits ON COLUMN id;
         CREATE TABLE photos (id INTEGER NOT NULL, pixels VARBINARY(1048576) NOT NULL);
         PARTITION TABLE photos ON COLUMN id;"
    }
}

use shop::{Photos, Tables as _, Visits};

const PARTITIONS: u16 = 3;

/// Writes a row, then asks for the time for ever, unless it has no reason to.
fn spin(tx: &mut Tx<'_>, id: i32, for_ever: i8) -> Result<i64, Abort> {
    tx.visits().insert(Visits { id, n: 1 })?;
    if for_ever == 0 {
        return Ok(0);
    }
    loop {
        std::hint::black_box(tx.now_us());
    }
}

/// Takes so long that it never counts as short.
fn nap(_: &mut Tx<'_>, _id: i32) -> Result<i64, Abort> {
    std::thread::park_timeout(Duration::from_millis(50));
    Ok(0)
}

fn spin_everywhere(tx: &mut MultiTx<'_>) -> Result<i64, Abort> {
    for id in 0..100 {
        tx.partition_of(id).visits().insert(Visits { id, n: 1 })?;
    }
    loop {
        std::hint::black_box(tx.now_us());
    }
}

/// Writes a visit, and a little more than so many MiB.
fn flood(tx: &mut Tx<'_>, id: i32, mebibytes: i32) -> Result<i64, Abort> {
    tx.visits().insert(Visits { id, n: 1 })?;
    let pixels = &vec![1; 1 << 20];
    (0..mebibytes).try_for_each(|_| tx.photos().insert(Photos { id, pixels }))?;
    Ok(0)
}

fn flood_everywhere(tx: &mut MultiTx<'_>) -> Result<i64, Abort> {
    (0..16).map(|id| flood(&mut tx.partition_of(id), id, 32)).sum()
}

/// A node with a procedure that waits for `release` and never looks.
struct Server {
    node: Option<Node>,
    release: Arc<AtomicBool>,
    _directory: tempfile::TempDir,
}

impl Server {
    /// Its partitions have one executor together.
    fn start() -> Server {
        Server::with_executors(1)
    }

    fn with_executors(executors: usize) -> Server {
        let directory = tempfile::tempdir().expect("a directory for a test");
        let text = format!(
            "data_dir = {:?}\ncreate_data_dir = true\npartitions = {PARTITIONS}\nexecutors = {executors}\n[listen]\n\
             volt = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nkafka = \"127.0.0.1:0\"\n[limits]\ndisk_free_bytes = 0\n\
             [log]\nsegment_bytes = 1048576\n[procedures]\ntime_limit_ms = 600000\n\
             time_limits_ms = {{ Spin = 50, SpinEverywhere = 50 }}\n",
            directory.path().join("data")
        );
        let release = Arc::new(AtomicBool::new(false));
        let released = release.clone();
        let hold = move |tx: &mut Tx<'_>, id: i32| -> Result<i64, Abort> {
            tx.visits().insert(Visits { id, n: 1 })?;
            while !released.load(Ordering::Acquire) {
                std::thread::yield_now();
            }
            Ok(1)
        };
        let procedures = vec![
            Procedure::single("Hold", ["id"], hold),
            Procedure::single("Nap", ["id"], nap),
            Procedure::single("Spin", ["id", "for_ever"], spin),
            Procedure::multi("SpinEverywhere", [], spin_everywhere),
            Procedure::single("Flood", ["id", "mebibytes"], flood),
            Procedure::multi("FloodEverywhere", [], flood_everywhere),
        ];
        let registry = Registry::new().schema("shop", shop::DDL, procedures).expect("the schema is valid");
        let config = Config::parse(&text).expect("a configuration");
        let node = Node::start(config, Arc::new(registry)).expect("the node starts");
        Server { node: Some(node), release, _directory: directory }
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("it runs")
    }

    fn connect(&self) -> Connection {
        Connection::open(&self.node().volt_address.into()).expect("it takes connections")
    }

    fn call(&self, procedure: &str, parameters: &[i32]) -> CallResponse {
        let values: Vec<_> = parameters.iter().map(|&n| Value::Integer(n)).collect();
        let mut connection = self.connect();
        connection.call(procedure, &values).expect("the server answers")
    }

    fn rows(&self) -> i64 {
        let query = [Value::Varchar("SELECT COUNT(*) FROM visits".to_string())];
        let mut connection = self.connect();
        let table = connection.call("@AdHoc", &query).expect("an answer").into_first_table();
        table.rows[0][0].to_string().parse().expect("a number")
    }

    /// Does that while in every partition the next long call always waits already.
    fn beside_long_calls<T>(&self, work: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            for key in keys().repeat(3) {
                let mut connection = self.connect();
                let mut nap = move || connection.call("Nap", &[Value::Integer(key)]).is_ok();
                assert!(nap());
                scope.spawn(move || while !self.release.load(Ordering::Acquire) && nap() {});
            }
            let outcome = catch_unwind(AssertUnwindSafe(work));
            self.release.store(true, Ordering::Release);
            outcome.unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    fn health(&self) -> serde_json::Value {
        http::get(self.node().http_address, "/api/v1/health").expect("it answers").json()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.release.store(true, Ordering::Release);
        if let Some(node) = self.node.take() {
            node.stop();
        }
    }
}

/// A key in each partition.
fn keys() -> Vec<i32> {
    let ring = Ring::new(PARTITIONS);
    let key = |partition| (0..).find(|&id| ring.partition_of_int(i64::from(id)) == partition);
    (0..PARTITIONS).map(|partition| key(partition).expect("the ring leaves out no partition")).collect()
}

#[test]
fn others_go_on_while_a_call_runs() {
    let server = Server::start();
    let keys = keys();
    std::thread::scope(|scope| {
        let held = scope.spawn(|| server.call("Hold", &[keys[0]]));
        // It is there for everybody to see after a second.
        let long =
            wait::until(|| server.health()["long_calls"].as_array().and_then(|calls| calls.first().cloned()));
        let long = long.expect("somebody says whose call it is");
        assert_eq!((&long["procedure"], &long["partition"]), (&"Hold".into(), &0.into()), "{long}");
        assert!(long["caller"].as_str().is_some_and(|caller| caller.starts_with("127.0.0.1:")), "{long}");
        for &key in &keys[1..] {
            assert!(
                server.call("VISITS.insert", &[key, 7]).is_success(),
                "another partition of that executor"
            );
        }
        let behind = scope.spawn(|| server.call("VISITS.update", &[keys[0], 7, keys[0]]));
        let over_all = scope.spawn(|| server.rows());
        assert_eq!(server.health()["status"], "ok");
        server.release.store(true, Ordering::Release);
        assert!(held.join().expect("an answer").is_success());
        assert!(behind.join().expect("an answer").is_success(), "it waited and found the row");
        assert_eq!(over_all.join().expect("an answer"), 3, "so did a query over all partitions");
    });
}

/// The accounts are rows of partition 0, which long calls take away from its executor again and again.
#[test]
fn the_first_user_closes_the_node_when_that_is_answered() {
    let server = Server::start();
    let http = server.node().http_address;
    server.beside_long_calls(|| {
        let ann = r#"{"password": "twelve letters or more", "roles": ["admin"]}"#;
        assert_eq!(http::post(http, "/api/v1/users/ann", "application/json", ann).unwrap().status, 200);
        assert_eq!(http::get(http, "/api/v1/status").unwrap().status, 401);
    });
}

#[test]
fn what_needs_all_partitions_gets_them_between_long_calls() {
    let server = Server::with_executors(2);
    server.beside_long_calls(|| {
        let sql = |text: &str| server.connect().call("@AdHoc", &[Value::from(text)]).expect("an answer");
        for statement in ["INSERT INTO visits VALUES (1000, 1)", "UPDATE visits SET n = 2"] {
            assert!(sql(statement).is_success(), "{statement}");
        }
        assert_eq!(server.rows(), 1);
        let long = server.call("SpinEverywhere", &[]);
        assert!(long.status_text.contains("was ended"), "{}", long.status_text);
        assert!(server.call("Nap", &[1]).is_success(), "long calls go on");
    });
}

#[test]
fn a_call_is_ended_at_its_limit_and_undone() {
    let server = Server::start();
    let ended = |answer: &CallResponse| {
        assert!(!answer.is_success());
        assert!(answer.status_text.contains("ran for 50ms and was ended"), "{}", answer.status_text);
    };
    ended(&server.call("Spin", &[1, 1]));
    assert_eq!(server.rows(), 0);
    // Known to be short now, it begins among others, and has to make way for them.
    let is_short = || {
        let procedures = server.node().status().calls.procedures;
        procedures.iter().any(|procedure| procedure.name == "Spin" && procedure.is_short)
    };
    while !is_short() {
        assert!(server.call("Spin", &[1, 0]).is_success());
        assert!(server.call("VISITS.delete", &[1]).is_success());
    }
    ended(&server.call("Spin", &[1, 1]));
    ended(&server.call("SpinEverywhere", &[]));
    assert_eq!(server.rows(), 0);
    assert!(server.call("Spin", &[1, 0]).is_success(), "everything goes on");
    assert_eq!(server.rows(), 1);
}

#[test]
fn a_call_that_changes_more_than_the_log_takes_is_refused() {
    let server = Server::start();
    for answer in [server.call("Flood", &[1, 512]), server.call("FloodEverywhere", &[])] {
        assert!(answer.status_text.contains("more than 512 MiB"), "{}", answer.status_text);
    }
    assert!(server.call("Flood", &[1, 2]).is_success());
    assert_eq!(server.rows(), 1);
}

#[test]
fn a_node_stops_though_a_call_can_not_be_ended() {
    let mut server = Server::start();
    std::thread::scope(|scope| {
        let mut connection = server.connect();
        // Its connection is cut.
        scope.spawn(move || connection.call("Hold", &[Value::Integer(1)]).is_err());
        wait::until(|| server.node().status().service.long_calls.first().cloned()).expect("it runs");
        server.node.take().expect("it runs").stop();
    });
}
