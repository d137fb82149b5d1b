//! `bench upgrade`: what callers see while three nodes are replaced by the steps of the Helm chart. It never
//! knows Kubernetes: it takes the steps itself, and moves its callers as the chart's Service would.

use std::time::Duration;

use anyhow::ensure;

use super::trio::Trio;
use super::{Figure, Plan, Run, quantiles, table};
use crate::clock;
use crate::contenders::Options;
use crate::node::history::{self, History};
use crate::transit::stream::TapStream;

/// The chart's `drainSeconds` and `minReadySeconds`.
const DRAIN: &str = "5s";
const READY_FOR: Duration = Duration::from_secs(5);

pub(crate) fn run(history: History, rate: f64, options: &Options) -> anyhow::Result<Vec<Figure>> {
    let stream = TapStream::new(history.seed, history.population);
    let plan = Plan { history, seconds: READY_FOR.as_secs_f64(), kills: 0, stall_seconds: 0.0 };
    let mut run = Run { plan: &plan, stream, figures: Vec::new() };
    let mut trio = Trio::start(options)?;
    let leader = trio.leader()?;
    run.fill("before", &mut trio.nodes, leader)?;
    // docs/UPGRADE.md advises it.
    trio.nodes.iter().try_for_each(|node| node.post("/api/v1/admin/snapshot", "{}"))?;
    let calm = run.during(history::connections(&trio.nodes[trio.leader()?])?, rate, || {
        clock::pause(READY_FOR);
        Ok(())
    })?;
    run.note(&format!("before: {rate} taps a second"), quantiles(&calm));
    let mut decisions = plan.history.taps + calm.tally.counts.total();
    let (mut slowest_ms, mut failed) = (0.0_f64, 0);
    for number in (0..3).rev() {
        let role = if trio.leader()? == number { "the leader" } else { "a follower" };
        // Its callers stay with it for as long as it is drained.
        let node = &trio.nodes[number];
        let drained = run.during(history::connections(node)?, rate, || node.drain(DRAIN))?;
        let replaced = run.during(history::connections(&trio.nodes[(number + 1) % 3])?, rate, || {
            trio.nodes[number].stop();
            trio.nodes[number].restart()?;
            trio.leader().map(|_| clock::pause(READY_FOR))
        })?;
        for (step, result) in [("is drained", drained), ("is replaced and catches up", replaced)] {
            run.note(&format!("node {number}, {role}, {step}"), quantiles(&result));
            slowest_ms = slowest_ms.max(result.tally.max_latency_ms());
            failed += result.tally.counts.failed;
            decisions += result.tally.counts.total() - result.tally.counts.failed;
        }
    }
    ensure!(calm.tally.counts.failed == 0, "calls failed before anything was done");
    history::tables_with(&trio.nodes[trio.leader()?], decisions)?;
    run.note("the whole upgrade", format!("slowest {slowest_ms:.0} ms, {failed} failed"));
    Ok(run.figures)
}

pub(crate) fn text(figures: &[Figure]) -> String {
    format!(
        "{}\nAll nodes and the generator share the machine and its disk. Latencies are p50 / p99 / p99.9, open loop. \
         Every tap that was answered was there at the end.\n",
        table(figures)
    )
}
