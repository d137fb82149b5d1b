//! Cluster membership: joining, disk loss, node replacement and removal, and rejected joins.

use super::{load, tap, verify, wait_for_decisions};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, report, run_cli, transfer},
    http, programs, wait,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::Value as Json;
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tollgate_schema::value::Value;

fn wait_for_log(node: &Server, text: &str) {
    wait::until_true(|| node.log().contains(text)).unwrap_or_else(|| panic!("no {text:?}"));
}

/// Runs a command that must fail and returns its standard error.
fn run_failing(node: &Server, arguments: &[&str]) -> String {
    let errors = tempfile::NamedTempFile::new().unwrap();
    let mut command = node.command(arguments);
    let mut child = command.stdout(Stdio::null()).stderr(errors.reopen().unwrap()).spawn().unwrap();

    // Wait with a timeout, because a server that starts by mistake never exits.
    let status = wait::until(|| child.try_wait().unwrap());
    child.kill().unwrap();
    child.wait().unwrap();

    let errors = fs::read_to_string(errors.path()).unwrap();
    assert!(status.is_some_and(|status| !status.success()), "{arguments:?}: {errors}");
    errors
}

/// Returns the output of `cluster status`. Ignores the exit code, which is nonzero while any member lags.
fn status_of(node: &Server) -> String {
    let output = node.command(&["cluster", "status", "--url", &node.http.to_string()]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn scale_out_disk_loss_and_node_replacement_under_load() {
    let mut standalone = Server::start();
    load(&standalone);
    assert!(standalone.stop().success());
    let mut cluster = Cluster::prepare(4, &Settings::default());
    let audit = tap(&cluster);
    let mut fourth = cluster.nodes.pop().unwrap();

    fs::rename(standalone.data_directory(), cluster.nodes[0].data_directory()).unwrap();
    cluster.nodes[0].restart();
    wait_for_decisions(&audit);

    for node in &mut cluster.nodes[1..] {
        node.spawn();
    }
    wait_for_log(&cluster.nodes[1], "is not in a cluster");
    assert!(
        run_failing(&cluster.nodes[1], &["cluster", "init"])
            .contains("run `tollgate cluster init` on that node")
    );

    programs::run(&mut cluster.nodes[0].command(&["cluster", "init"]));
    assert_eq!(run_cli(&cluster.nodes[0], &["cluster", "add", "2"]), "2 has caught up and is now a voter\n");

    cluster.leader();
    assert!(run_failing(&fourth, &["cluster", "init"]).contains("already belongs to a cluster"));

    // Reuse the name of the first seed node. That node handles the join and always considers itself alive, so
    // the name is certain to be reported as taken.
    assert!(run_failing(&fourth, &["serve", "--name", "0"]).contains("a running node is already named 0"));

    let founder = report(&cluster.nodes[0]).nodes[0].view.member;
    cluster.nodes[0].kill();
    fs::rename(cluster.nodes[0].data_directory(), standalone.data_directory()).unwrap();
    assert!(run_failing(&standalone, &["serve"]).contains("belongs to cluster node \"0\""));
    cluster.nodes[0].restart();
    assert_ne!(report(&cluster.nodes[0]).nodes[0].view.member, founder);

    let leader = cluster.leader();
    fourth.spawn();
    run_cli(&cluster.nodes[(leader + 1) % 3], &["cluster", "replace", &leader.to_string(), "3"]);
    wait_for_log(&cluster.nodes[leader], "this node was removed");
    run_failing(&fourth, &["cluster", "status", "--url", &cluster.nodes[leader].http.to_string()]);
    cluster.nodes[leader] = fourth;
    cluster.leader();
    assert_eq!(transfer(&cluster.nodes[0], "3"), "3 is now the leader\n");

    wait_for_decisions(&audit);
    verify(audit, &mut cluster);
}

#[test]
fn ddl_and_deployments_wait_for_all_members_to_upgrade() {
    const DDL: &str = "CREATE TABLE t (id INTEGER)";
    const PACK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/bonus");

    let mut cluster = Cluster::start(&Settings::default());
    let rosters = [0, 1].map(|node| cluster.nodes[node].data_directory().join("nodes.json"));
    let read = |path| serde_json::from_slice::<serde_json::Map<String, Json>>(&fs::read(path).ok()?).ok();
    let are_written = || rosters.iter().all(|path| read(path).is_some_and(|nodes| nodes.len() == 3));
    wait::until_true(are_written).expect("each node has recorded its peers");

    for node in &mut cluster.nodes {
        node.kill();
    }
    // Make the other nodes record node 2 as running a release with a lower cluster version.
    for path in &rosters {
        let mut nodes = read(path).unwrap();
        let last = nodes.values_mut().find(|node| node["name"] == "2").unwrap();
        last["cluster_version"] = 9.into();
        fs::write(path, Json::Object(nodes).to_string()).unwrap();
    }
    for node in &mut cluster.nodes[..2] {
        node.spawn();
    }
    for node in &mut cluster.nodes[..2] {
        node.wait_until_healthy();
    }

    let node = &cluster.nodes[0];
    let upgrade_notice = "is not active until these nodes are upgraded or removed: 2";
    let http = node.http.to_string();
    let volt = node.volt.to_string();
    assert!(run_failing(node, &["rules", "deploy", PACK, "--url", &http]).contains(upgrade_notice));
    assert!(run_failing(node, &["call", "--volt-address", &volt, "@AdHoc", DDL]).contains(upgrade_notice));

    let status = status_of(node);
    assert!(status.contains(", cluster version 9):") && status.contains(upgrade_notice), "{status}");
    load(node);

    cluster.nodes[2].restart();
    cluster.leader();
    cluster.nodes[0].volt_sql(DDL);
    assert!(status_of(&cluster.nodes[0]).contains(", cluster version 15):"));
}

#[test]
fn advice_after_quorum_loss_preserves_last_replica() {
    let mut cluster = Cluster::start(&Settings::default());
    let survivor = cluster.leader();
    let wiped = (survivor + 1) % 3;
    let dead = (survivor + 2) % 3;
    let survivor_http = cluster.nodes[survivor].http.to_string();

    cluster.nodes[dead].kill();
    let is_detected = || report(&cluster.nodes[survivor]).nodes.iter().any(|node| !node.view.is_alive);
    wait::until_true(is_detected).expect("the dead node is detected");
    let leader =
        report(&cluster.nodes[survivor]).leader().expect("two nodes form a quorum").view.name.clone();
    let rejected =
        run_failing(&cluster.nodes[survivor], &["cluster", "remove", &leader, "--url", &survivor_http]);
    assert!(
        rejected.contains("without a quorum") && !rejected.contains("transferred leadership"),
        "{rejected}"
    );

    cluster.nodes[wiped].kill();
    fs::remove_dir_all(cluster.nodes[wiped].data_directory()).unwrap();
    cluster.nodes[wiped].spawn();
    let status = wait::until(|| {
        let status = status_of(&cluster.nodes[wiped]);
        (status.contains(&survivor_http) && status.contains("query a node that has data")).then_some(status)
    });
    let status = status.expect("the empty node reaches the survivor");
    assert!(status.contains("waiting for a leader") && !status.contains("removed"), "{status}");
}

#[test]
fn stale_copy_of_member_directory_is_detected() {
    let mut cluster = Cluster::start(&Settings::default());
    let scratch = tempfile::tempdir().unwrap();
    if fs::metadata(scratch.path()).unwrap().created().is_err() {
        // The test harness would capture and hide the output of `eprintln!`.
        let notice = b"skipped: the stale member copy test requires a file system with creation times\n";
        std::io::Write::write_all(&mut std::io::stderr(), notice).unwrap();
        return;
    }

    cluster.nodes[0].volt_sql("CREATE TABLE t (id INTEGER)");
    let leader = cluster.leader();
    let absent = (leader + 1) % 3;
    let copied = (leader + 2) % 3;
    let directory = cluster.nodes[copied].data_directory();
    let old = scratch.path().join("old");
    let copy =
        |from: &Path, to: &Path| programs::run(Command::new("cp").arg("-pR").arg(from.join(".")).arg(to));

    cluster.nodes[copied].kill();
    copy(&directory, &old);
    cluster.nodes[copied].restart();
    cluster.nodes[absent].kill();
    for id in 0..20 {
        cluster.nodes[leader].volt_sql(&format!("INSERT INTO t VALUES ({id})"));
    }
    for node in [leader, copied] {
        cluster.nodes[node].kill();
    }

    // Files that exist in both directories are overwritten in place.
    fs::remove_dir_all(directory.join("log")).unwrap();
    copy(&old, &directory);
    assert!(run_failing(&cluster.nodes[copied], &["serve"]).contains("is a copy of a member's directory"));

    // A node cannot detect that its whole volume was restored from a snapshot.
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(&old, &directory).unwrap();
    // A real volume snapshot would preserve this file's creation time, but the test's copy does not. Remove
    // the file so that the node cannot use it to detect the copy.
    fs::remove_file(directory.join("birth")).unwrap();

    for node in [absent, copied] {
        cluster.nodes[node].spawn();
    }
    for node in [absent, copied] {
        cluster.nodes[node].wait_until_healthy();
    }
    assert!(run_failing(&cluster.nodes[leader], &["serve"]).contains("the leader has replaced entry"));
}

#[test]
fn member_with_truncated_log_does_not_start() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    cluster.nodes[leader].volt_sql("CREATE TABLE t (text VARCHAR(99))");
    cluster.nodes[leader].volt_sql("INSERT INTO t VALUES ('the last decision')");

    let committed = report(&cluster.nodes[leader]).nodes[0].view.committed_index;
    let node = &mut cluster.nodes[(leader + 1) % 3];
    let recorded_index =
        || fs::read_to_string(node.data_directory().join("log-end")).ok()?.trim().parse::<u64>().ok();
    wait::until(|| recorded_index().filter(|recorded_index| *recorded_index >= committed))
        .expect("the follower records the commit index");
    node.kill();
    programs::run(&mut node.command(&["log", "verify", "data"]));

    let (path, offset) = last_decision(node).expect("the record is in the log");
    fs::File::options().write(true).open(&path).unwrap().set_len(offset as u64).unwrap();
    let commands: [&[&str]; 3] = [&["serve"], &["log", "verify", "data"], &["log", "verify", "data/log"]];
    for arguments in commands {
        assert!(run_failing(node, arguments).contains("the end of the log is corrupt"), "{arguments:?}");
    }

    let mut from_log = node.command(&["log", "verify", "."]);
    let verified = from_log.current_dir(path.parent().unwrap()).output().unwrap();
    assert!(String::from_utf8_lossy(&verified.stderr).contains("the end of the log is"), "{verified:?}");

    let remaining_bytes = fs::metadata(path).unwrap().len();
    assert_eq!(remaining_bytes, offset as u64, "the rest of the record is kept for manual recovery");
}

/// Returns the path of the log segment that contains the last decision, and the byte offset in it.
fn last_decision(node: &Server) -> Option<(PathBuf, usize)> {
    const ROW: &[u8] = b"the last decision";
    fs::read_dir(node.data_directory().join("log")).ok()?.flatten().find_map(|file| {
        let offset = fs::read(file.path()).ok()?.windows(ROW.len()).position(|bytes| bytes == ROW)?;
        Some((file.path(), offset))
    })
}

#[test]
fn node_with_separate_data_does_not_start_while_seed_serves() {
    let mut cluster = Cluster::prepare(2, &Settings::default());
    for node in &cluster.nodes {
        init(node);
    }
    let [founder, stray] = &mut cluster.nodes[..] else { panic!("expected two nodes") };
    founder.restart();
    assert!(run_failing(stray, &["serve"]).contains("the seed 0 is already serving"));

    fs::remove_file(stray.data_directory().join("cluster.toml")).unwrap();
    assert!(run_failing(stray, &["serve"]).contains("the seed 0 is already serving"));
    assert_eq!(http::get(founder.http, "/api/v1/packs").unwrap().status, 200);
}

fn init(node: &Server) {
    programs::run(&mut node.command(&["cluster", "init"]));
}

/// Replaces a node's data with a backup of that data.
fn restore(node: &mut Server) {
    run_cli(node, &["backup", "copy", "--without-leader"]);
    node.kill();
    fs::remove_dir_all(node.data_directory()).unwrap();
    programs::run(node.command(&["restore", "copy", "--data-dir"]).arg(node.data_directory()));
}

#[test]
fn restored_member_requires_init_and_supersedes_old_members() {
    const SUPERSEDED: &str = "was superseded by cluster epoch";

    let mut cluster = Cluster::start(&Settings::default());
    cluster.nodes[0].volt_sql("CREATE TABLE t (id INTEGER)");
    transfer(&cluster.nodes[0], "0");
    let [running, returning, restored] = &mut cluster.nodes[..] else { panic!("expected three nodes") };
    restore(restored);
    restored.spawn();
    wait_for_log(restored, "until you run `tollgate cluster init`");
    assert!(run_failing(restored, &["cluster", "init"]).contains("may still be serving"));
    assert!(http::get(restored.http, "/api/v1/packs").is_err());

    returning.kill();
    wait::until_true(|| report(running).leader().is_none()).expect("the quorum is lost");
    init(restored);
    restored.wait_until_healthy();
    wait_for_log(running, SUPERSEDED);
    assert!(run_failing(returning, &["serve"]).contains(SUPERSEDED));

    restored.kill();
    assert!(!running.wait_for_exit().success());

    for old in [running, returning] {
        assert!(
            run_failing(old, &["serve"]).contains(SUPERSEDED),
            "the old member stays stopped while the new cluster is down"
        );
        fs::remove_dir_all(old.data_directory()).unwrap();
    }

    for node in &mut cluster.nodes {
        node.spawn();
    }
    cluster.leader();
    cluster.nodes[0].volt_sql("INSERT INTO t VALUES (1)");
}

/// Returns a stopped standalone node with a flipped bit in a log record. `snapshots` is the number of
/// snapshots taken after that record was written.
fn node_with_corrupt_record(snapshots: i64) -> Server {
    let mut node = Server::with(&Settings {
        dynamic_sections: "[log]\nsegment_bytes = \"1MiB\"\n".into(),
        ..Settings::default()
    });
    node.volt_sql("CREATE TABLE t (text VARCHAR(99))");
    node.volt_sql("INSERT INTO t VALUES ('the last decision')");

    for _ in 0..snapshots {
        assert_eq!(node.post("/api/v1/admin/snapshot", "{}").status, 200);
        node.volt_sql("INSERT INTO t VALUES ('later')");
    }

    assert!(node.stop().success());

    let (path, offset) = last_decision(&node).expect("the record is in the log");
    let mut bytes = fs::read(&path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
    node
}

#[test]
fn corrupt_log_record_is_tolerated_only_if_snapshot_covers_it() {
    assert!(run_failing(&node_with_corrupt_record(0), &["serve"]).contains("the log is corrupt: "));
    for snapshots in [1, 3] {
        let mut node = node_with_corrupt_record(snapshots);
        node.restart();
        wait_for_log(&node, "discarding corrupt log records");
        restore(&mut node);
        node.restart();
        assert_eq!(node.volt_sql("SELECT COUNT(*) FROM t"), Some(Value::BigInt(snapshots + 1)));
    }
}

#[test]
fn removal_is_rejected_right_after_another_node_fails() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    cluster.nodes[(leader + 1) % 3].pause();

    let removal = format!(r#"{{"node": "{}"}}"#, (leader + 2) % 3);
    let reply = http::post_json(cluster.nodes[leader].http, "/api/v1/cluster/remove", &removal);
    let body = reply.unwrap().body;
    assert!(body.contains("without a quorum"), "{body}");
}

/// Writes a CA and a loopback certificate to `directory`, and returns the matching TLS configuration.
fn certificates(directory: &Path) -> String {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate =
        CertificateParams::new(["127.0.0.1".to_string()]).unwrap().signed_by(&key, &authority).unwrap();
    let files = [("certificate", certificate.pem()), ("key", key.serialize_pem()), ("ca", authority.pem())];

    for (name, pem) in files.iter() {
        fs::write(directory.join(name), pem).unwrap();
    }

    files.map(|(name, _)| format!("tls.{name} = {:?}\n", directory.join(name))).concat()
}

#[test]
fn joining_requires_trusted_certificate_and_matching_settings() {
    let trusted = tempfile::tempdir().unwrap();
    let untrusted = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::prepare(
        3,
        &Settings { dynamic_sections: certificates(trusted.path()), ..Settings::default() },
    );
    let mut outsider = cluster.nodes.pop().unwrap();

    cluster.bootstrap();
    load(&cluster.nodes[1]);
    outsider.change_config("partitions = 4", "partitions = 5");
    assert!(run_failing(&outsider, &["serve"]).contains("in partitions"));

    // The node trusts the cluster's certificates, but the cluster does not trust the node's.
    certificates(untrusted.path());
    fs::copy(trusted.path().join("ca"), untrusted.path().join("ca")).unwrap();
    outsider.change_config(trusted.path().to_str().unwrap(), untrusted.path().to_str().unwrap());
    outsider.spawn();
    wait_for_log(&outsider, "waiting for a cluster");
    assert!(outsider.stop().success() && !outsider.data_directory().exists());
}
