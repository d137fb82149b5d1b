//! Nodes that join, lose their disks and leave; and those that may not join.

use super::{load, sql, tap, verify, wait_for_decisions};
use crate::support::{
    Server, Settings,
    cluster::{Cluster, ask, report, transfer},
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

fn wait_for_words(node: &Server, words: &str) {
    wait::until(|| node.log().contains(words).then_some(())).unwrap_or_else(|| panic!("no {words:?}"));
}

fn refusal(node: &Server, arguments: &[&str]) -> String {
    let errors = tempfile::NamedTempFile::new().unwrap();
    let mut command = node.command(arguments);
    let mut child = command.stdout(Stdio::null()).stderr(errors.reopen().unwrap()).spawn().unwrap();
    // A server that is not refused would never end.
    let status = wait::until(|| child.try_wait().unwrap());
    child.kill().and_then(|()| child.wait()).unwrap();
    let errors = fs::read_to_string(errors.path()).unwrap();
    assert!(status.is_some_and(|status| !status.success()), "{arguments:?}: {errors}");
    errors
}

/// What `cluster status` prints. It fails while any member is behind, which is not looked at here.
fn status_of(node: &Server) -> String {
    let output = node.command(&["cluster", "status", "--http", &node.http.to_string()]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn one_node_grows_to_three_loses_a_disk_and_has_one_replaced_under_load() {
    let mut alone = Server::start();
    load(&alone);
    assert!(alone.stop().success());
    let mut cluster = Cluster::prepare(4, &Settings::default());
    let audit = tap(&cluster);
    let mut fourth = cluster.nodes.pop().unwrap();
    fs::rename(alone.data_directory(), cluster.nodes[0].data_directory()).unwrap();
    cluster.nodes[0].restart();
    wait_for_decisions(&audit);
    cluster.nodes[1..].iter_mut().for_each(Server::start_unwatched);
    wait_for_words(&cluster.nodes[1], "belongs to none");
    assert!(refusal(&cluster.nodes[1], &["cluster", "init"]).contains("found the cluster there"));
    programs::run(&mut cluster.nodes[0].command(&["cluster", "init"]));
    assert_eq!(ask(&cluster.nodes[0], &["cluster", "add", "2"]), "2 has caught up and votes\n");
    cluster.leader();
    assert!(refusal(&fourth, &["cluster", "init"]).contains("belongs to a cluster already"));
    // The first seed answers, and only of itself is it sure that it is alive.
    assert!(refusal(&fourth, &["serve", "--name", "0"]).contains("another node is called 0"));

    let founder = report(&cluster.nodes[0]).nodes[0].view.member;
    cluster.nodes[0].kill();
    fs::rename(cluster.nodes[0].data_directory(), alone.data_directory()).unwrap();
    assert!(refusal(&alone, &["serve"]).contains("is that of the node \"0\" of a cluster"));
    cluster.nodes[0].restart();
    assert_ne!(report(&cluster.nodes[0]).nodes[0].view.member, founder);

    let leader = cluster.leader();
    fourth.start_unwatched();
    ask(&cluster.nodes[(leader + 1) % 3], &["cluster", "replace", &leader.to_string(), "3"]);
    wait_for_words(&cluster.nodes[leader], "this node was removed");
    refusal(&fourth, &["cluster", "status", "--http", &cluster.nodes[leader].http.to_string()]);
    cluster.nodes[leader] = fourth;
    cluster.leader();
    assert_eq!(transfer(&cluster.nodes[0], "3"), "3 leads\n");
    wait_for_decisions(&audit);
    verify(audit, &mut cluster);
}

#[test]
fn new_ddl_and_new_rules_wait_until_the_last_member_is_upgraded() {
    const DDL: &str = "CREATE TABLE t (id INTEGER)";
    const PACK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/bonus");
    let mut cluster = Cluster::start(&Settings::default());
    let rosters = [0, 1].map(|node| cluster.nodes[node].data_directory().join("nodes.json"));
    let read = |path| serde_json::from_slice::<serde_json::Map<String, Json>>(&fs::read(path).ok()?).ok();
    let are_written = || rosters.iter().all(|path| read(path).is_some_and(|nodes| nodes.len() == 3));
    wait::until(|| are_written().then_some(())).expect("each node has noted the others");
    cluster.nodes.iter_mut().for_each(Server::kill);
    // The others last heard of it when it ran a program from before there were cluster versions.
    for path in &rosters {
        let mut nodes = read(path).unwrap();
        let last = nodes.values_mut().find(|node| node["name"] == "2").unwrap();
        last.as_object_mut().unwrap().remove("cluster_version").unwrap();
        fs::write(path, Json::Object(nodes).to_string()).unwrap();
    }
    cluster.nodes[..2].iter_mut().for_each(Server::start_unwatched);
    cluster.nodes[..2].iter_mut().for_each(Server::wait_until_well);
    let (node, hindrance) =
        (&cluster.nodes[0], "comes into force when these nodes are upgraded or removed: 2");
    let (http, volt) = (node.http.to_string(), node.volt.to_string());
    assert!(refusal(node, &["rules", "deploy", PACK, "--http", &http]).contains(hindrance));
    assert!(refusal(node, &["call", "--server", &volt, "@AdHoc", DDL]).contains(hindrance));
    let status = status_of(node);
    assert!(status.contains("and cluster version 0:") && status.contains(hindrance), "{status}");
    load(node);

    cluster.nodes[2].restart();
    cluster.leader();
    sql(&cluster.nodes[0], DDL);
    assert!(status_of(&cluster.nodes[0]).contains("and cluster version 2:"));
}

#[test]
fn whoever_has_lost_a_majority_is_not_told_to_give_up_the_last_copy() {
    let mut cluster = Cluster::start(&Settings::default());
    let survivor = cluster.leader();
    let [wiped, dead] = [1, 2].map(|offset| (survivor + offset) % 3);
    let survivor_http = cluster.nodes[survivor].http.to_string();
    cluster.nodes[dead].kill();
    let is_missed = || report(&cluster.nodes[survivor]).nodes.iter().any(|node| !node.view.is_alive);
    wait::until(|| is_missed().then_some(())).expect("its silence is noticed");
    let leader = report(&cluster.nodes[survivor]).leader().expect("two are a majority").view.name.clone();
    let refused =
        refusal(&cluster.nodes[survivor], &["cluster", "remove", &leader, "--http", &survivor_http]);
    assert!(refused.contains("no majority") && !refused.contains("hands over"), "{refused}");

    cluster.nodes[wiped].kill();
    fs::remove_dir_all(cluster.nodes[wiped].data_directory()).unwrap();
    cluster.nodes[wiped].start_unwatched();
    let status = wait::until(|| {
        let status = status_of(&cluster.nodes[wiped]);
        (status.contains(&survivor_http) && status.contains("ask a node that has data")).then_some(status)
    });
    let status = status.expect("the empty node hears the one with the data");
    assert!(status.contains("waits for a leader") && !status.contains("removed"), "{status}");
}

#[test]
fn an_old_copy_of_a_member_is_refused_and_whoever_knows_better_ends() {
    let mut cluster = Cluster::start(&Settings::default());
    let aside = tempfile::tempdir().unwrap();
    if fs::metadata(aside.path()).unwrap().created().is_err() {
        // The test harness would capture and hide the output of `eprintln!`.
        let notice = b"skipped: the stale member copy test requires a file system with creation times\n";
        return std::io::Write::write_all(&mut std::io::stderr(), notice).unwrap();
    }
    sql(&cluster.nodes[0], "CREATE TABLE t (id INTEGER)");
    let leader = cluster.leader();
    let [absent, copied] = [1, 2].map(|offset| (leader + offset) % 3);
    let (directory, old) = (cluster.nodes[copied].data_directory(), aside.path().join("old"));
    let copy =
        |from: &Path, to: &Path| programs::run(Command::new("cp").arg("-pR").arg(from.join(".")).arg(to));
    cluster.nodes[copied].kill();
    copy(&directory, &old);
    cluster.nodes[copied].restart();
    cluster.nodes[absent].kill();
    (0..20).for_each(|id| drop(sql(&cluster.nodes[leader], &format!("INSERT INTO t VALUES ({id})"))));
    [leader, copied].into_iter().for_each(|node| cluster.nodes[node].kill());

    // The files that both have are overwritten where they are.
    fs::remove_dir_all(directory.join("log")).unwrap();
    copy(&old, &directory);
    assert!(refusal(&cluster.nodes[copied], &["serve"]).contains("is a copy of a member's directory"));

    // No node can tell a snapshot of the whole volume.
    fs::remove_dir_all(&directory).unwrap();
    fs::rename(&old, &directory).unwrap();
    // The original of this file would have come back with the volume.
    fs::remove_file(directory.join("birth")).unwrap();
    [absent, copied].into_iter().for_each(|node| cluster.nodes[node].start_unwatched());
    [absent, copied].into_iter().for_each(|node| cluster.nodes[node].wait_until_well());
    assert!(refusal(&cluster.nodes[leader], &["serve"]).contains("the leader has replaced entry"));
}

#[test]
fn a_member_whose_log_has_lost_its_end_does_not_start() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    sql(&cluster.nodes[leader], "CREATE TABLE t (text VARCHAR(99))");
    sql(&cluster.nodes[leader], "INSERT INTO t VALUES ('the last decision')");
    let committed = report(&cluster.nodes[leader]).nodes[0].view.committed_index;
    let node = &mut cluster.nodes[(leader + 1) % 3];
    let noted = || fs::read_to_string(node.data_directory().join("log-end")).ok()?.trim().parse::<u64>().ok();
    wait::until(|| noted().filter(|noted| *noted >= committed)).expect("it learns what is committed");
    node.kill();
    let (path, at) = last_decision(node).expect("its log has it");
    fs::File::options().write(true).open(path).unwrap().set_len(at as u64).unwrap();
    assert!(refusal(node, &["serve"]).contains("its end is damaged"));
}

/// The segment of a node's log that has the last decision, and where.
fn last_decision(node: &Server) -> Option<(PathBuf, usize)> {
    const ROW: &[u8] = b"the last decision";
    fs::read_dir(node.data_directory().join("log")).ok()?.flatten().find_map(|file| {
        let at = fs::read(file.path()).ok()?.windows(ROW.len()).position(|bytes| bytes == ROW)?;
        Some((file.path(), at))
    })
}

#[test]
fn a_node_with_separate_data_does_not_serve_beside_its_seed() {
    let mut cluster = Cluster::prepare(2, &Settings::default());
    cluster.nodes.iter().for_each(init);
    let [founder, stray] = &mut cluster.nodes[..] else { panic!("there are two") };
    founder.restart();
    assert!(refusal(stray, &["serve"]).contains("the seed 0 is already serving"));
    fs::remove_file(stray.data_directory().join("cluster.toml")).unwrap();
    assert!(refusal(stray, &["serve"]).contains("the seed 0 is already serving"));
    assert_eq!(http::get(founder.http, "/api/v1/packs").unwrap().status, 200);
}

fn init(node: &Server) {
    programs::run(&mut node.command(&["cluster", "init"]));
}

/// Replaces a node's data with a backup of that data.
fn restore(node: &mut Server) {
    ask(node, &["backup", "copy", "--without-leader"]);
    node.kill();
    fs::remove_dir_all(node.data_directory()).unwrap();
    programs::run(node.command(&["restore", "copy", "--data-dir"]).arg(node.data_directory()));
}

#[test]
fn a_restored_member_waits_for_init_and_its_epoch_stops_old_members_permanently() {
    const SUPERSEDED: &str = "was superseded by cluster epoch";
    let mut cluster = Cluster::start(&Settings::default());
    sql(&cluster.nodes[0], "CREATE TABLE t (id INTEGER)");
    transfer(&cluster.nodes[0], "0");
    let [running, returning, restored] = &mut cluster.nodes[..] else { panic!("there are three") };
    restore(restored);
    restored.start_unwatched();
    wait_for_words(restored, "until you run `tollgate cluster init`");
    assert!(refusal(restored, &["cluster", "init"]).contains("may still be serving"));
    assert!(http::get(restored.http, "/api/v1/packs").is_err());

    returning.kill();
    wait::until(|| report(running).leader().is_none().then_some(())).expect("the quorum is lost");
    init(restored);
    restored.wait_until_well();
    wait_for_words(running, SUPERSEDED);
    assert!(refusal(returning, &["serve"]).contains(SUPERSEDED));
    restored.kill();
    assert!(!running.end().success());
    for old in [running, returning] {
        assert!(refusal(old, &["serve"]).contains(SUPERSEDED), "it stays stopped without the new cluster");
        fs::remove_dir_all(old.data_directory()).unwrap();
    }
    cluster.nodes.iter_mut().for_each(Server::start_unwatched);
    cluster.leader();
    sql(&cluster.nodes[0], "INSERT INTO t VALUES (1)");
}

/// Returns a stopped single node with a flipped bit in its last decision, taken before that many snapshots.
fn node_with_corrupt_record(snapshots: i64) -> Server {
    let mut node =
        Server::with(&Settings { made: "[log]\nsegment_bytes = \"1MiB\"\n".into(), ..Settings::default() });
    sql(&node, "CREATE TABLE t (text VARCHAR(99))");
    sql(&node, "INSERT INTO t VALUES ('the last decision')");
    for _ in 0..snapshots {
        assert_eq!(
            http::post(node.http, "/api/v1/admin/snapshot", "application/json", "{}").unwrap().status,
            200
        );
        sql(&node, "INSERT INTO t VALUES ('later')");
    }
    assert!(node.stop().success());
    let (path, at) = last_decision(&node).expect("its log has it");
    let mut bytes = fs::read(&path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
    node
}

#[test]
fn a_single_node_survives_a_corrupt_record_only_if_a_snapshot_covers_it() {
    assert!(refusal(&node_with_corrupt_record(0), &["serve"]).contains("is damaged"));
    for snapshots in [1, 3] {
        let mut node = node_with_corrupt_record(snapshots);
        node.restart();
        wait_for_words(&node, "discarding corrupt log records");
        restore(&mut node);
        node.restart();
        assert_eq!(sql(&node, "SELECT COUNT(*) FROM t"), Some(Value::BigInt(snapshots + 1)));
    }
}

#[test]
fn no_node_is_removed_when_another_has_just_fallen_silent() {
    let mut cluster = Cluster::start(&Settings::default());
    let leader = cluster.leader();
    cluster.nodes[(leader + 1) % 3].pause();
    let removal = format!(r#"{{"node": "{}"}}"#, (leader + 2) % 3);
    let reply =
        http::post(cluster.nodes[leader].http, "/api/v1/cluster/remove", "application/json", &removal);
    let refusal = reply.unwrap().body;
    assert!(refusal.contains("no majority"), "{refusal}");
}

/// A certificate for the loopback address and its authority, in a directory; the configuration for them.
fn certificates(directory: &Path) -> String {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate =
        CertificateParams::new(["127.0.0.1".to_string()]).unwrap().signed_by(&key, &authority).unwrap();
    let files = [("certificate", certificate.pem()), ("key", key.serialize_pem()), ("ca", authority.pem())];
    files.iter().for_each(|(name, pem)| fs::write(directory.join(name), pem).unwrap());
    files.map(|(name, _)| format!("tls.{name} = {:?}\n", directory.join(name))).concat()
}

#[test]
fn only_a_node_with_a_certificate_and_the_same_settings_joins() {
    let [own, foreign] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut cluster =
        Cluster::prepare(3, &Settings { made: certificates(own.path()), ..Settings::default() });
    let mut stranger = cluster.nodes.pop().unwrap();
    cluster.found();
    load(&cluster.nodes[1]);
    stranger.change_config("partitions = 4", "partitions = 5");
    assert!(refusal(&stranger, &["serve"]).contains("in partitions"));
    // It believes the cluster's certificates; the cluster does not believe its own.
    certificates(foreign.path());
    fs::copy(own.path().join("ca"), foreign.path().join("ca")).unwrap();
    stranger.change_config(own.path().to_str().unwrap(), foreign.path().to_str().unwrap());
    stranger.start_unwatched();
    wait_for_words(&stranger, "waiting for a cluster");
    assert!(stranger.stop().success() && !stranger.data_directory().exists());
}
