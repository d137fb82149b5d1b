//! `bench upgrade`: what callers see while three nodes are replaced by the steps of the Helm chart. It never
//! knows Kubernetes: it takes the steps itself, and moves its callers as the chart's Service would.

use super::{Figure, Plan, Run, local_cluster::LocalCluster, table};
use crate::{
    clock,
    contenders::Options,
    node::history::{self, History},
    transit::stream::TapStream,
};
use std::{path::Path, time::Duration};

/// The chart's `drainSeconds` and `minReadySeconds`.
const DRAIN: &str = "5s";
const READY_FOR: Duration = Duration::from_secs(5);

/// Linux keeps the files there in memory.
const MEMORY_DIRECTORY: &str = "/dev/shm";

/// Three machines have three disks, and one that stalls holds nobody up. Here all nodes share one, and that
/// of a virtual machine may stall whenever a large process ends. So the upgrade is made twice: on the disk,
/// and with the data in memory, where only the nodes' own pauses are left.
pub(crate) fn run(history: History, rate: f64, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let mut figures = upgrade("on one disk", history, rate, options)?;
    if Path::new(MEMORY_DIRECTORY).is_dir() {
        let options = Options { directory: MEMORY_DIRECTORY.into(), ..options.clone() };
        figures.extend(upgrade("in memory", history, rate, &options)?);
    }
    Ok(figures)
}

fn upgrade(place: &str, history: History, rate: f64, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let stream = TapStream::new(history.seed, history.population);
    let plan = Plan { history, seconds: READY_FOR.as_secs_f64(), kills: 0, stall_seconds: 0.0 };
    let mut run = Run { plan: &plan, stream, figures: Vec::new() };
    let mut trio = LocalCluster::start(options)?;
    let leader = trio.leader()?;
    run.fill(place, &mut trio.nodes, leader)?;
    // docs/operations/upgrade.md advises it.
    trio.take_snapshots()?;
    let (mut slowest_ms, mut failed, mut decisions) = (0.0_f64, 0, plan.history.taps);
    let mut step = |name: String, through, work: &mut (dyn FnMut() -> anyhow::Result<()> + Send)| {
        let work = || work().map(|()| String::new());
        let result = run.note_during(&format!("{place}: {name}"), through, rate, work)?;
        slowest_ms = slowest_ms.max(result.tally.max_latency_ms());
        failed += result.tally.counts.failed;
        decisions += result.tally.counts.total() - result.tally.counts.failed;
        anyhow::Ok(())
    };
    step(
        format!("{rate} taps a second, before"),
        history::connections(&trio.nodes[trio.leader()?])?,
        &mut || {
            clock::pause(READY_FOR);
            Ok(())
        },
    )?;
    for number in (0..3).rev() {
        let role = if trio.leader()? == number { "the leader" } else { "a follower" };
        // Its callers stay with it for as long as it is drained.
        let node = &trio.nodes[number];
        step(format!("node {number}, {role}, is drained"), history::connections(node)?, &mut || {
            node.drain(DRAIN)
        })?;
        let through = history::connections(&trio.nodes[(number + 1) % 3])?;
        step(format!("node {number} is replaced and catches up"), through, &mut || {
            trio.nodes[number].stop();
            trio.nodes[number].restart()?;
            trio.leader().map(|_| clock::pause(READY_FOR))
        })?;
    }
    history::tables_with(&trio.nodes[trio.leader()?], decisions)?;
    run.note(&format!("{place}: the whole upgrade"), format!("slowest {slowest_ms:.0} ms, {failed} failed"));
    Ok(run.figures)
}

pub(crate) fn text(figures: &[Figure]) -> String {
    format!(
        "{}\nAll nodes and the generator share the machine. Microseconds are processor time for a decision, the leader's first. \
         Latencies are p50 / p99 / p99.9, open loop. \"disk\" is the \
         slowest sync of a file that is nobody's, on the machine's disk, also while the data is in memory. Every tap \
         that was answered was there at the end.\n",
        table(figures)
    )
}
