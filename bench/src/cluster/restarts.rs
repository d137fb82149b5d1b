//! Client latency at half load while a node stops, restarts and catches up.

use super::{Run, local_cluster::LocalCluster};
use crate::{clock, contenders::tollgate::Tollgate, machine, node::history};
use std::time::Duration;

/// Ratio of the history size to the number of taps used to measure saturated throughput.
const HISTORY_PER_FULL_LOAD: u64 = 10;

type StopFn = fn(&mut Tollgate) -> anyhow::Result<()>;

impl Run<'_> {
    /// Runs each restart scenario. The cluster must already contain the tap history.
    pub(super) fn restarts(&mut self, cluster: &mut LocalCluster) -> anyhow::Result<()> {
        // Measure throughput again. More cards have run out of money by now, and each tap with such a card
        // also writes an alert, so taps are slower than during the initial load.
        let taps = self.plan.history.taps.div_ceil(HISTORY_PER_FULL_LOAD);
        let rate = self.saturate(&cluster.nodes[cluster.leader()?], taps)? / 2.0;
        cluster.take_snapshots()?;
        self.samples.record("Saturated", "three nodes, before the restarts", &[("Decisions/s", 2.0 * rate)]);
        self.baseline(cluster, rate)?;

        let leader = cluster.leader()?;
        self.restart("SIGKILL of a follower", cluster, [(leader + 1) % 3, leader], rate, Tollgate::kill)?;

        let wipe: StopFn = |node| node.kill().and_then(|()| Ok(std::fs::remove_dir_all(node.data_dir())?));
        let leader = cluster.leader()?;
        self.restart("a follower loses its disk", cluster, [(leader + 1) % 3, leader], rate, wipe)?;

        let stop: StopFn = |node| {
            node.stop();
            Ok(())
        };
        let leader = cluster.leader()?;

        for (name, offset) in [("a follower", 1), ("a follower", 2), ("the leader", 0)] {
            let node = (leader + offset) % 3;
            self.restart(&format!("rolling restart: {name}"), cluster, [node, (node + 1) % 3], rate, stop)?;
        }

        Ok(())
    }

    /// Measures latency while all nodes are healthy.
    fn baseline(&mut self, cluster: &LocalCluster, rate: f64) -> anyhow::Result<()> {
        machine::settle()?;
        let connections = history::connections(&cluster.nodes[cluster.leader()?])?;
        let seconds = self.plan.seconds;
        let wait = || {
            clock::pause(Duration::from_secs_f64(seconds));
            Ok(())
        };

        self.record_during("half load, no fault", connections, rate, wait)?;
        Ok(())
    }

    /// Restarts the node `victim` while sending taps to `client_node`.
    fn restart(
        &mut self,
        name: &str,
        cluster: &mut LocalCluster,
        [victim, client_node]: [usize; 2],
        rate: f64,
        stop_node: StopFn,
    ) -> anyhow::Result<()> {
        machine::settle()?;
        let connections = history::connections(&cluster.nodes[client_node])?;
        let restart = || {
            stop_node(&mut cluster.nodes[victim])?;
            cluster.nodes[victim].restart()?;
            cluster.leader().map(drop)
        };

        self.record_during(&format!("half load, {name}"), connections, rate, restart)?;
        Ok(())
    }
}
