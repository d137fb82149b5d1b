//! Isolation of long-running calls. A long call must not block other partitions, health checks or shutdown,
//! and is rolled back when it exceeds its time limit.

use crate::support::{ad_hoc, http, wait};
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

/// Inserts a row and, unless `for_ever` is zero, loops until it is canceled.
fn spin(tx: &mut Tx<'_>, id: i32, for_ever: i8) -> Result<i64, Abort> {
    tx.visits().insert(Visits { id, n: 1 })?;
    if for_ever == 0 {
        return Ok(0);
    }

    loop {
        std::hint::black_box(tx.now_us());
    }
}

/// Sleeps long enough to always be classified as a long call.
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

/// Inserts a visit and slightly more than `mebibytes` MiB of photos.
fn flood(tx: &mut Tx<'_>, id: i32, mebibytes: i32) -> Result<i64, Abort> {
    tx.visits().insert(Visits { id, n: 1 })?;
    let pixels = &vec![1; 1 << 20];
    for _ in 0..mebibytes {
        tx.photos().insert(Photos { id, pixels })?;
    }
    Ok(0)
}

fn flood_everywhere(tx: &mut MultiTx<'_>) -> Result<i64, Abort> {
    (0..16).map(|id| flood(&mut tx.partition_of(id), id, 32)).sum()
}

/// A node whose `Hold` procedure blocks until `release` is set and never checks for cancellation.
struct Server {
    node: Option<Node>,
    release: Arc<AtomicBool>,
    _directory: tempfile::TempDir,
}

impl Server {
    /// Starts a node whose partitions share one executor.
    fn start() -> Server {
        Server::with_executors(1)
    }

    fn with_executors(executors: usize) -> Server {
        let directory = tempfile::tempdir().expect("temporary directory");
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
        let config = Config::parse(&text).expect("valid configuration");
        let node = Node::start(config, Arc::new(registry)).expect("the node starts");
        Server { node: Some(node), release, _directory: directory }
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("the node is running")
    }

    fn connect(&self) -> Connection {
        Connection::open(&self.node().volt_address.into()).expect("the server accepts connections")
    }

    fn call(&self, procedure: &str, parameters: &[i32]) -> CallResponse {
        let values: Vec<_> = parameters.iter().map(|&number| Value::Integer(number)).collect();
        let mut connection = self.connect();
        connection.call(procedure, &values).expect("the server responds")
    }

    fn rows(&self) -> i64 {
        let query = [Value::Varchar("SELECT COUNT(*) FROM visits".to_string())];
        let mut connection = self.connect();
        let table = connection.call("@AdHoc", &query).expect("the server responds").into_first_table();
        table.rows[0][0].to_string().parse().expect("valid number")
    }

    /// Runs `work` while every partition continuously has long calls queued.
    fn during_long_calls<T>(&self, work: impl FnOnce() -> T) -> T {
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
        http::get(self.node().http_address, "/api/v1/health").expect("the server responds").json()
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

/// Returns one key for each partition.
fn keys() -> Vec<i32> {
    let ring = Ring::new(PARTITIONS);
    let key = |partition| (0..).find(|&id| ring.partition_of_int(i64::from(id)) == partition);
    (0..PARTITIONS).map(|partition| key(partition).expect("every partition has a key")).collect()
}

#[test]
fn long_call_does_not_block_other_partitions() {
    let server = Server::start();
    let keys = keys();
    std::thread::scope(|scope| {
        let held = scope.spawn(|| server.call("Hold", &[keys[0]]));
        // The health endpoint lists the call after one second.
        let long =
            wait::until(|| server.health()["long_calls"].as_array().and_then(|calls| calls.first().cloned()));
        let long = long.expect("the health endpoint reports the long call");
        assert_eq!((&long["procedure"], &long["partition"]), (&"Hold".into(), &0.into()), "{long}");
        assert!(long["caller"].as_str().is_some_and(|caller| caller.starts_with("127.0.0.1:")), "{long}");

        for &key in &keys[1..] {
            assert!(
                server.call("VISITS.insert", &[key, 7]).is_success(),
                "other partitions on the same executor must stay available"
            );
        }

        let queued = scope.spawn(|| server.call("VISITS.update", &[keys[0], 7, keys[0]]));
        let multi_partition = scope.spawn(|| server.rows());
        assert_eq!(server.health()["status"], "ok");

        server.release.store(true, Ordering::Release);
        assert!(held.join().expect("the server responds").is_success());
        assert!(queued.join().expect("the server responds").is_success(), "the queued update must succeed");
        assert_eq!(
            multi_partition.join().expect("the server responds"),
            3,
            "the multi-partition query must wait for the long call"
        );
    });
}

/// User accounts are stored in partition 0, which long calls repeatedly detach from its executor.
#[test]
fn first_user_enables_authentication_during_long_calls() {
    let server = Server::start();
    let http = server.node().http_address;
    server.during_long_calls(|| {
        let ann = r#"{"password": "twelve letters or more", "roles": ["admin"]}"#;
        assert_eq!(http::post_json(http, "/api/v1/users/ann", ann).unwrap().status, 200);
        assert_eq!(http::get(http, "/api/v1/status").unwrap().status, 401);
    });
}

#[test]
fn multi_partition_calls_are_not_starved_by_long_calls() {
    let server = Server::with_executors(2);
    server.during_long_calls(|| {
        let sql = |text: &str| ad_hoc::response(&mut server.connect(), text);
        for statement in ["INSERT INTO visits VALUES (1000, 1)", "UPDATE visits SET n = 2"] {
            assert!(sql(statement).is_success(), "{statement}");
        }

        assert_eq!(server.rows(), 1);

        let long = server.call("SpinEverywhere", &[]);
        assert!(long.status_text.contains("exceeded its time limit"), "{}", long.status_text);
        assert!(server.call("Nap", &[1]).is_success(), "long calls must still run");
    });
}

#[test]
fn call_exceeding_time_limit_is_rolled_back() {
    let server = Server::start();
    let assert_timed_out = |response: &CallResponse| {
        assert!(!response.is_success());
        assert!(
            response.status_text.contains("exceeded its time limit of 50ms and was rolled back"),
            "{}",
            response.status_text
        );
    };
    assert_timed_out(&server.call("Spin", &[1, 1]));
    assert_eq!(server.rows(), 0);

    // Once classified as short, the procedure starts on the shared executor and must yield when it runs long.
    let is_short = || {
        let procedures = server.node().status().calls.procedures;
        procedures.iter().any(|procedure| procedure.name == "Spin" && procedure.is_short)
    };

    while !is_short() {
        assert!(server.call("Spin", &[1, 0]).is_success());
        assert!(server.call("VISITS.delete", &[1]).is_success());
    }

    assert_timed_out(&server.call("Spin", &[1, 1]));
    assert_timed_out(&server.call("SpinEverywhere", &[]));
    assert_eq!(server.rows(), 0);
    assert!(server.call("Spin", &[1, 0]).is_success(), "calls must succeed after a timeout");
    assert_eq!(server.rows(), 1);
}

#[test]
fn call_exceeding_log_record_size_is_rejected() {
    let server = Server::start();
    for response in [server.call("Flood", &[1, 512]), server.call("FloodEverywhere", &[])] {
        assert!(response.status_text.contains("more than 512 MiB"), "{}", response.status_text);
    }

    assert!(server.call("Flood", &[1, 2]).is_success());
    assert_eq!(server.rows(), 1);
}

#[test]
fn shutdown_does_not_wait_for_stuck_call() {
    let mut server = Server::start();
    std::thread::scope(|scope| {
        let mut connection = server.connect();
        // Shutdown closes this connection.
        scope.spawn(move || connection.call("Hold", &[Value::Integer(1)]).is_err());
        wait::until(|| server.node().status().service.long_calls.first().cloned())
            .expect("the call is running");
        server.node.take().expect("the node is running").stop();
    });
}
