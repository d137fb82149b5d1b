//! Opens the released banks, compares their responses with those of the release, and continues their work.

use super::{
    CELL, FIRST_RELEASE, VISITS, get, home, observe, order, prepare_cluster, prepare_node, set_boot_time,
    settings, sql, transfer, withdraw,
};
use crate::{
    golden::releases::check::releases,
    support::{Server, http, programs, wait},
};
use serde_json::{Value as Json, json};
use std::{fs, path::Path, process::Command, slice};
use tollgate_cluster::FORMAT_VERSION;

/// The age of the databases in these tests. Idempotency keys are still retained, and the hourly tasks are
/// overdue but halfway between two runs.
const AGE_MINUTES: i64 = 390;

fn extract(archive: &Path, server: &Server) {
    programs::run(Command::new("tar").arg("-xzf").arg(archive).current_dir(home(server)));
}

fn start(server: &mut Server) {
    set_boot_time(slice::from_ref(server), AGE_MINUTES);
    server.restart();
}

/// Returns the `version` of an identity or a manifest.
fn version_in(path: &Path) -> u32 {
    let text = fs::read_to_string(path).unwrap();
    text.lines().find_map(|line| line.strip_prefix("version = ")?.parse().ok()).expect("a version")
}

/// Returns whether the node's directory has a format version that earlier releases reject.
fn is_upgraded(server: &Server) -> bool {
    version_in(&server.data_directory().join("identity.toml")) == FORMAT_VERSION
}

#[test]
fn released_standalone_nodes_open() {
    for release in releases() {
        let stored = release.join("bank/standalone");
        let mut server = prepare_node(settings(2), "");
        extract(&stored.join("data.tar.gz"), &server);
        start(&mut server);
        assert!(is_upgraded(&server), "the version is raised before the first call");
        compare_responses(&server, &stored);

        programs::run(&mut server.command(&["backup", "copy", "--url", &format!("http://{}", server.http)]));
        let manifest = fs::read_dir(home(&server).join("copy/backups")).unwrap().next().unwrap().unwrap();
        assert_eq!(version_in(&manifest.path()), FORMAT_VERSION);

        // The second start reads files that the current version has written.
        server.post_ok("/api/v1/admin/snapshot", &json!({}));
        server.kill();
        server.restart();
        check(&server, &release, &stored);
    }
}

#[test]
fn released_cluster_members_open() {
    for release in releases() {
        let stored = release.join("bank/cluster");
        let mut cluster = prepare_cluster(settings(2), "");
        for (name, node) in cluster.nodes.iter().enumerate() {
            extract(&stored.join(format!("{name}/data.tar.gz")), node);
        }

        set_boot_time(&cluster.nodes, AGE_MINUTES);
        cluster.nodes.iter_mut().for_each(Server::spawn);
        let leader = cluster.leader();
        compare_responses(&cluster.nodes[leader], &stored);
        wait::until_true(|| cluster.nodes.iter().all(is_upgraded)).expect("every member raises its version");

        cluster.fail_over();
        let leader = cluster.leader();
        check(&cluster.nodes[leader], &release, &stored);
    }
}

#[test]
fn released_continuous_backups_restore() {
    for release in releases() {
        for name in ["standalone", "cluster"] {
            let stored = release.join("bank").join(name);
            let mut server = prepare_node(settings(2), "");
            extract(&stored.join("backup.tar.gz"), &server);
            programs::run(&mut server.command(&["restore", "backup", "--data-dir", "data"]));

            start(&mut server);
            check(&server, &release, &stored);
        }
    }
}

#[test]
fn released_cells_open() {
    for release in releases() {
        let mut server = prepare_node(settings(2), CELL);
        extract(&release.join("bank/cell/data.tar.gz"), &server);
        start(&mut server);

        let mut owned = Vec::new();
        for account in 0..8 {
            let (status, retry) = withdraw(&server, account, &format!("{account}-1"));
            if status == 421 {
                assert_eq!(retry["error"]["cell"]["name"], "b");
                continue;
            }

            assert_eq!(retry, json!({ "action": "APPROVE", "spent": 100 }));
            let new = withdraw(&server, account, &format!("{account}-new"));
            assert_eq!(new, (200, json!({ "action": "REJECT", "spent": 200 })));
            owned.push([account, 3]);
        }

        assert!((1..8).contains(&owned.len()), "{owned:?}");
        let rows =
            sql(&server, "SELECT account, COUNT(*) FROM withdrawals GROUP BY account ORDER BY account");
        assert_eq!(rows, json!(owned));

        // The database remembers its share of the keys.
        server.kill();
        server.change_config("murmur2", "crc32");
        server.spawn();
        assert!(!server.wait_for_exit().success());
        server.wait_for_log("murmur2");
    }
}

fn check(server: &Server, release: &Path, stored: &Path) {
    compare_responses(server, stored);
    check_erasure(server);
    check_new_transfers(server);
    check_tasks(server);
    check_backfill(server);
    if release.ends_with(FIRST_RELEASE) {
        check_legacy_pack(server);
    }
}

fn compare_responses(server: &Server, stored: &Path) {
    let observed = observe(server);
    let lines = fs::read_to_string(stored.join("responses.jsonl")).unwrap();
    assert_eq!(lines.lines().count(), observed.as_object().unwrap().len());

    for line in lines.lines() {
        let (request, released): (String, Json) = serde_json::from_str(line).unwrap();
        let current = &observed[&request];
        assert!(includes(current, &released), "{request}\nreleased: {released}\ncurrent:  {current}");
    }
}

/// Returns whether `current` equals `released`, apart from additional fields in its objects.
fn includes(current: &Json, released: &Json) -> bool {
    match (current, released) {
        (Json::Object(_), Json::Object(fields)) => {
            fields.iter().all(|(name, value)| includes(&current[name], value))
        }
        (Json::Array(current), Json::Array(released)) => {
            current.len() == released.len() && current.iter().zip(released).all(|(a, b)| includes(a, b))
        }
        _ => current == released,
    }
}

fn check_erasure(server: &Server) {
    assert_eq!(http::get(server.http, "/api/v1/decisions/erased").unwrap().status, 404);
    assert_eq!(sql(server, "SELECT id FROM transfers WHERE account = 'mallory'"), json!([]));
}

/// Checks that new decisions use the model, the shadow, the entity copy, label times and changes made with
/// SQL.
fn check_new_transfers(server: &Server) {
    let histories =
        [("alice", 300, 3), ("bob", 3000, 0), ("carol", 450, 3), ("dave", 3, 0), ("frank", 21, 3)];
    for (earlier, (customer, spent, frauds)) in histories.into_iter().enumerate() {
        let id = format!("{customer}-new");
        let decision = transfer(customer, &id, &format!("2020-01-01T17:0{earlier}:00Z"), 1).send(server);
        let expected =
            json!({ "action": "APPROVE", "spent": spent, "frauds": frauds, "device_uses": 18 + earlier });
        assert!(includes(&decision, &expected), "{customer}: {decision}");

        let explanation = get(server, &format!("decisions/{id}"));
        assert_eq!(explanation["shadow"]["action"], "REJECT", "{explanation}");
    }

    assert_eq!(transfer("alice", "large", "2020-01-01T17:30:00Z", 1000).send(server)["action"], "REJECT");
    assert_eq!(
        sql(server, "SELECT action, remark FROM decided WHERE id = 'large'"),
        json!([["REJECT", null]])
    );
}

/// Checks that the tasks continue their stored schedules: those that are overdue run once.
fn check_tasks(server: &Server) {
    let has_run = || {
        sql(server, "SELECT id FROM leftovers") == json!([])
            && sql(server, "SELECT task FROM task_runs") != json!([])
    };

    wait::until_true(has_run).expect("the overdue tasks run");
    assert_eq!(sql(server, "SELECT task FROM task_runs"), json!([["hourly"]]));
}

/// Checks that the pending deployment is activated, and that its entity copy has each visit once.
fn check_backfill(server: &Server) {
    let pending = || get(server, "packs/visits/pending")["pending"].take();
    assert!(wait::until_matches(pending, Json::is_null).is_some(), "{}", pending());

    assert_eq!(server.post_ok("/visit", &json!({ "account": 7, "shop": 1 }))["earlier"], VISITS);
}

/// Checks that a pack keeps deciding although it could no longer be deployed.
fn check_legacy_pack(server: &Server) {
    assert_eq!(order(server, "/checkout", "bought", 600), "APPROVE");
    assert_eq!(order(server, "/payout", "paid", 100), "REVIEW");
    assert_eq!(sql(server, "SELECT COUNT(*) FROM orders"), json!([[2]]));

    assert_eq!(order(server, "/checkout", "within-limit", 300), "APPROVE");
    assert_eq!(order(server, "/checkout", "over-limit", 1), "REJECT");
    assert_eq!(order(server, "/payout", "new-payout", 51), "REVIEW");
}
