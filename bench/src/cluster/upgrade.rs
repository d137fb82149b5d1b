//! `bench upgrade`: what callers see while three nodes are replaced by the steps of the Helm chart. It never
//! knows Kubernetes: it takes the steps itself, and moves its callers as the chart's Service would.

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

pub(crate) fn run(
    history: History,
    rate: f64,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let stream = TapStream::new(history.seed, history.population);
    let plan = Plan { history, seconds: READY_FOR.as_secs_f64(), kills: 0, stall_seconds: 0.0 };
    let mut run = Run { plan: &plan, stream, samples };
    let mut trio = LocalCluster::start(options)?;
    let leader = trio.leader()?;
    run.fill("three nodes", &mut trio.nodes, leader)?;
    // docs/operations/upgrade.md advises it.
    trio.take_snapshots()?;
    let mut decisions = plan.history.taps;
    let mut step = |name: String, through, work: &mut (dyn FnMut() -> anyhow::Result<()> + Send)| {
        let result = run.record_during(&name, through, rate, work)?;
        decisions += result.tally.counts.total() - result.tally.counts.failed;
        anyhow::Ok(())
    };
    step("before the upgrade".to_owned(), history::connections(&trio.nodes[trio.leader()?])?, &mut || {
        clock::pause(READY_FOR);
        Ok(())
    })?;
    for number in (0..3).rev() {
        let role = if trio.leader()? == number { "the leader" } else { "a follower" };
        // Its callers stay with it for as long as it is drained.
        let node = &trio.nodes[number];
        step(format!("drain {role}"), history::connections(node)?, &mut || node.drain(DRAIN))?;
        let through = history::connections(&trio.nodes[(number + 1) % 3])?;
        step("restart a node and wait for readiness".to_owned(), through, &mut || {
            trio.nodes[number].stop();
            trio.nodes[number].restart()?;
            trio.leader().map(|_| clock::pause(READY_FOR))
        })?;
    }
    history::tables_with(&trio.nodes[trio.leader()?], decisions)?;
    Ok(())
}
