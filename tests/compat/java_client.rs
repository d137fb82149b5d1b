//! Tests two unmodified versions of VoltDB's Java library: `Client`, `Client2`, the bulk loader and the JDBC
//! driver. The programs in `tests/java` contain the assertions.

use crate::compat::tools::{self, Java};
use crate::support::{Server, Settings, cluster::Cluster, line, programs};
use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};
use tollgate_schema::value::Value;

const PARTITIONS: u16 = 8;

/// Runs each program in `tests/java/src` against a fresh server.
fn run_all(version: &str) {
    let java = Java::compile(version, &tools::java_sources("tests/java/src"));
    for class in ["ClassicClient", "NewClient", "BulkLoader", "Jdbc"] {
        let server = Server::with(&Settings { partitions: PARTITIONS, ..Settings::example("every_type") });
        let port = server.volt.port().to_string();
        let printed = programs::run(java.start(class).args([port, PARTITIONS.to_string()]));
        assert!(printed.ends_with("done\n"), "{class} did not finish: {printed}");
    }
}

#[test]
fn version_16() {
    run_all(tools::JAVA_CLIENT_VERSIONS[0]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn version_11() {
    run_all(tools::JAVA_CLIENT_VERSIONS[1]);
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn client_discovers_nodes_and_survives_rolling_restart() {
    let sources = tools::java_sources("tests/java/cluster");
    let java = Java::compile(tools::JAVA_CLIENT_VERSIONS[0], &sources);
    let mut cluster = Cluster::start(&Settings::default());
    line::load(&cluster.nodes[0]);

    for card in 1..=20 {
        line::new_card(&mut cluster.nodes[0].connect(), card, 100_000);
    }

    let mut command = java.start("RollingRestart");
    command.arg(cluster.nodes[1].volt.port().to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = command.spawn().unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines().map(Result::unwrap);

    for node in 0..3 {
        assert_eq!(lines.next().as_deref(), Some("connected to all"));
        assert!(cluster.nodes[node].stop().success());
        cluster.nodes[node].restart();
        cluster.leader();
    }

    drop(client.stdin.take());
    let last = lines.last().unwrap();
    assert!(client.wait().unwrap().success());

    let query = "SELECT COUNT(*) FROM card_events";
    let count = line::succeed(&mut cluster.nodes[0].connect(), "@AdHoc", &[query.into()]);
    let Some(Value::BigInt(rows)) = count else { panic!() };
    assert_eq!(last, format!("{rows} done, failures: []"));
}
