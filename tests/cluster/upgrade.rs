//! A rolling upgrade and a rollback between two builds, under load.

use super::{load, tap, verify, wait_for_decisions};
use crate::support::{
    Settings,
    cluster::{Cluster, report, transfer},
    wait,
};
use std::{
    fs,
    io::{self, Write as _},
    path::Path,
};
use tollgate_loadgen::audit::Audit;
use tollgate_schema::value::Value;

/// A cluster whose nodes all receive taps.
struct Upgrade {
    cluster: Cluster,
    audit: Audit,
}

impl Upgrade {
    /// Restarts a node with another build, which must recover from the snapshots, data files and log of the
    /// first.
    fn replace(&mut self, index: usize, program: &Path) {
        let node = &mut self.cluster.nodes[index];
        node.post_ok("/api/v1/admin/snapshot", "{}");
        wait_for_decisions(&self.audit);
        assert!(node.stop().success());
        wait_for_decisions(&self.audit);

        node.program = program.into();
        node.restart();
        self.wait_for_agreement();
    }

    /// Transfers leadership to a node, and lets it decide taps.
    fn lead(&mut self, index: usize) {
        let leader = self.cluster.leader();
        if leader != index {
            transfer(&self.cluster.nodes[leader], &index.to_string());
        }
        self.wait_for_agreement();
    }

    /// Waits until the nodes have compared replicas that contain new decisions. A node that diverges exits.
    fn wait_for_agreement(&mut self) {
        self.cluster.leader();
        wait_for_decisions(&self.audit);

        let compared = || self.cluster.nodes.iter().map(|node| report(node).compared_index);
        let before = compared().max().unwrap();
        wait::until_true(|| compared().all(|index| index > before)).expect("the replicas are compared");
    }

    fn cluster_version(&self) -> u32 {
        report(&self.cluster.nodes[0]).cluster_version()
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn acknowledged_decisions_survive_rolling_upgrade_and_rollback() {
    let Some(old) = std::env::var_os("PREVIOUS_TOLLGATE") else {
        // Write directly, to bypass output capture.
        let message = "SKIPPED: the rolling upgrade requires an older server in PREVIOUS_TOLLGATE\n";
        io::stderr().write_all(message.as_bytes()).unwrap();
        return;
    };

    let old = fs::canonicalize(old).expect("PREVIOUS_TOLLGATE names a file");
    let new = Settings::default().program;
    assert!(fs::read(&old).unwrap() != fs::read(&new).unwrap(), "the two builds are identical");

    let sections = "[snapshot]\ninline_bytes = 0\n";
    let cluster = Cluster::start(&Settings { program: old.clone(), sections, ..Settings::default() });
    load(&cluster.nodes[0]);
    let mut upgrade = Upgrade { audit: tap(&cluster), cluster };
    let old_version = upgrade.cluster_version();

    // The new build follows an old leader, leads old followers, and is then rolled back.
    upgrade.lead(0);
    upgrade.replace(1, &new);
    upgrade.lead(1);
    upgrade.replace(1, &old);
    upgrade.lead(1);

    // The last old node leads two new ones, and then crashes.
    upgrade.replace(0, &new);
    upgrade.replace(2, &new);
    upgrade.lead(1);
    upgrade.cluster.fail_over();
    upgrade.wait_for_agreement();

    // A leader rejects schema changes until every member supports its cluster version.
    upgrade.replace(1, &new);
    upgrade.cluster.nodes[0].volt_sql("CREATE TABLE upgraded (id INTEGER NOT NULL PRIMARY KEY)");
    upgrade.cluster.nodes[0].volt_sql("INSERT INTO upgraded VALUES (7)");

    // A complete upgrade can be rolled back unless it has raised the cluster version.
    if upgrade.cluster_version() == old_version {
        for index in 0..3 {
            upgrade.replace(index, &old);
        }
    }

    assert_eq!(upgrade.cluster.nodes[0].volt_sql("SELECT id FROM upgraded"), Some(Value::Integer(7)));
    let has_new_version = upgrade.cluster_version() > old_version;
    verify(upgrade.audit, &mut upgrade.cluster);

    if has_new_version {
        for node in &mut upgrade.cluster.nodes {
            node.kill();
            node.program.clone_from(&old);
            node.spawn();
            assert!(!node.wait_for_exit().success());
            node.wait_for_log("cannot open the data directory");
        }
    }
}
