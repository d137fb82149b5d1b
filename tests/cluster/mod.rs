//! Tests of multi-process clusters: failover, membership changes, follower reads, request forwarding and
//! strict serializability under faults.

mod bank;
mod clocks;
mod drain;
mod failover;
mod followers;
mod forwarding;
mod leader_state;
mod members;
mod stalls;
mod upgrade;

use crate::support::{Server, cluster::Cluster, line, wait};
use tollgate_loadgen::audit::Audit;

const CARDS: i32 = 20;

fn load(node: &Server) {
    line::load(node);
    let mut connection = node.connect();
    for card in 1..=CARDS {
        line::new_card(&mut connection, card, 100_000);
    }
}

/// Starts a tap workload through all nodes that records each acknowledged decision.
fn tap(cluster: &Cluster) -> Audit {
    let ports: Vec<_> = cluster.nodes.iter().map(|node| node.volt.into()).collect();
    Audit::start(&ports, 300.0, CARDS)
}

fn wait_for_decisions(audit: &Audit) {
    let wanted = audit.seen().acknowledged + 30;
    wait::until_true(|| audit.seen().acknowledged >= wanted).expect("taps are acknowledged");
}

fn verify(mut audit: Audit, cluster: &mut Cluster) {
    let leader = cluster.leader();
    let findings = audit.verify(&cluster.nodes[leader].volt.into()).unwrap();
    assert!(findings.is_consistent() && findings.found > 0, "{findings:?}");
}
