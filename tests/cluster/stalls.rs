//! Stalled partitions, disks and log readers in real processes, and how health and status report them.

use crate::support::{
    Server, Settings,
    cluster::{Cluster, run_cli},
    faults::{self, Fault},
    http, wait,
};
use tollgate_schema::value::Value;

fn wait_for_problem(node: &Server, problem: &str) {
    let health = || http::get(node.http, "/api/v1/health").ok().filter(|reply| reply.body.contains(problem));
    let health = wait::until(health).expect("health reports the problem");
    assert_eq!((health.status, health.json()["deciding"].as_bool()), (503, Some(false)));

    let status = node.command(&["status", "--url", &node.http.to_string()]).output().unwrap();
    assert!(
        !status.status.success() && String::from_utf8_lossy(&status.stdout).contains(problem),
        "{status:?}"
    );
}

fn write_in_background(node: &Server) {
    let mut connection = node.connect();
    let ddl = Value::Varchar("CREATE TABLE added (id INTEGER)".to_string());
    std::thread::spawn(move || connection.call("@AdHoc", &[ddl]));
}

#[test]
fn leader_with_a_blocked_partition_is_replaced() {
    let sections = "[procedures.time_limits_ms]\nHang = 100\n";
    let mut cluster = Cluster::start(&Settings { sections, ..Settings::example("every_type") });
    let leader = cluster.leader();
    let mut connection = cluster.nodes[leader].connect();
    std::thread::spawn(move || connection.call("Hang", &[Value::Integer(1)]));
    cluster.wait_for_successor(leader);

    let other = &cluster.nodes[(leader + 1) % 3];
    let count = || other.connect().call("CountEverywhere", &[]).ok().filter(|response| response.is_success());
    wait::until(count).expect("all partitions serve");
    wait_for_problem(&cluster.nodes[leader], "partitions is blocked");
    assert!(run_cli(other, &["cluster", "elections"]).contains("partitions is blocked"));
}

#[test]
fn standalone_node_reports_a_stalled_log() {
    let mut server = Server::with(&faults::settings());
    faults::set(&server, Fault::StalledDisk);
    write_in_background(&server);
    wait_for_problem(&server, "log is stalled");
    faults::set(&server, Fault::None);
    server.wait_until_healthy();
}

#[test]
fn full_output_pipe_blocks_neither_calls_nor_panics_nor_exits() {
    let fill_pipe = "rm -f pipe; mkfifo pipe; exec 3<>pipe; dd if=/dev/zero of=pipe bs=4096 oflag=nonblock; \
                     exec >&3 2>&3";
    let shell = format!("{}; {fill_pipe}", faults::settings().shell).leak();
    let mut server = Server::with(&Settings { shell, ..Settings::example("every_type") });
    assert!(!server.connect().call("InsertAndPanic", &[Value::Integer(1)]).unwrap().is_success());
    assert!(server.stop().success());

    server.restart();
    let mut connection = server.connect();
    faults::set(&server, Fault::FailingDisk);
    assert!(connection.call("EVERYWHERE.insert", &[Value::Integer(1), Value::Varchar("a".into())]).is_err());
    assert_eq!(server.wait_for_exit().code(), Some(70));
}

#[test]
fn status_reports_only_the_named_node() {
    let named = Server::start();
    let other = Server::start();
    let http = named.http.to_string();
    let volt = named.volt.to_string();
    let other_volt = other.volt.to_string();
    for option in [["--url", http.as_str()], ["--volt-address", volt.as_str()]] {
        let output = named.command(&["status"]).args(option).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.starts_with(&format!("{http}  ok")) && text.contains("CARDS"), "{output:?}");
    }

    let mixed = named.command(&["status", "--url", &http, "--volt-address", &other_volt]).output().unwrap();
    assert!(!mixed.status.success() && String::from_utf8_lossy(&mixed.stderr).contains("different nodes"));
}
