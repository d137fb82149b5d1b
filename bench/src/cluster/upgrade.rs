//! `bench upgrade`: measures client latency during a rolling restart of three nodes.
//!
//! The benchmark does not need Kubernetes. It performs the Helm chart's steps itself and moves clients
//! between nodes as the chart's Service would.

use super::{Plan, Run, local_cluster::LocalCluster};
use crate::{
    clock,
    contenders::Options,
    node::history::{self, History},
    samples::Samples,
    transit::stream::TapStream,
};
use std::time::Duration;

/// The chart's `drainSeconds` and `minReadySeconds`.
const DRAIN: &str = "5s";
const READY_FOR: Duration = Duration::from_secs(5);

/// Drains and restarts each node under `rate` taps per second, then checks that no acknowledged tap was lost.
pub(crate) fn run(
    history: History,
    rate: f64,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let stream = TapStream::new(history.seed, history.population);
    let plan = Plan { history, seconds: READY_FOR.as_secs_f64(), rate, kills: 0, stall_seconds: 0.0 };
    let mut run = Run { plan: &plan, stream, samples };
    let mut cluster = LocalCluster::start(options)?;
    let leader = cluster.leader()?;

    run.fill("three nodes", &mut cluster.nodes, leader)?;
    // docs/operations/upgrade.md recommends a snapshot before an upgrade.
    cluster.take_snapshots()?;

    let mut decisions = plan.history.taps;
    let mut step = |name: String, connections, work: &mut (dyn FnMut() -> anyhow::Result<()> + Send)| {
        let result = run.record_during(&name, connections, work)?;
        decisions += result.tally.counts.total() - result.tally.counts.failed;
        anyhow::Ok(())
    };

    step(
        "before the upgrade".to_owned(),
        history::connections(&cluster.nodes[cluster.leader()?])?,
        &mut || {
            clock::pause(READY_FOR);
            Ok(())
        },
    )?;

    for number in (0..3).rev() {
        let role = if cluster.leader()? == number { "the leader" } else { "a follower" };
        // Clients stay connected to a node while it drains.
        let node = &cluster.nodes[number];
        step(format!("drain {role}"), history::connections(node)?, &mut || node.drain(DRAIN))?;

        let connections = history::connections(&cluster.nodes[(number + 1) % 3])?;
        step("restart a node and wait for readiness".to_owned(), connections, &mut || {
            cluster.nodes[number].stop();
            cluster.nodes[number].restart()?;
            cluster.leader()?;
            clock::pause(READY_FOR);
            Ok(())
        })?;
    }

    history::wait_for_taps(&cluster.nodes[cluster.leader()?], decisions)?;
    Ok(())
}
