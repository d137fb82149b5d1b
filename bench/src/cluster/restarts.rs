//! Client latency at a fixed rate while a node stops, restarts and catches up.
//!
//! The rate must leave spare CPU time, because recovery, catch-up and forwarding all use the cores of the one
//! machine. Otherwise calls queue up for as long as the restart lasts, and their latency measures that queue.

use super::{Run, local_cluster::LocalCluster};
use crate::{clock, contenders::tollgate::Tollgate, machine, node::history};
use std::time::Duration;

type StopFn = fn(&mut Tollgate) -> anyhow::Result<()>;

impl Run<'_> {
    /// Runs each restart scenario. The cluster must already contain the tap history.
    pub(super) fn restarts(&mut self, cluster: &mut LocalCluster) -> anyhow::Result<()> {
        cluster.take_snapshots()?;
        self.baseline("no fault", cluster, 0)?;
        self.baseline("no fault, through a follower", cluster, 1)?;

        let leader = cluster.leader()?;
        self.restart("SIGKILL of a follower", cluster, [(leader + 1) % 3, leader], Tollgate::kill)?;

        let wipe: StopFn = |node| node.kill().and_then(|()| Ok(std::fs::remove_dir_all(node.data_dir())?));
        let leader = cluster.leader()?;
        self.restart("a follower loses its disk", cluster, [(leader + 1) % 3, leader], wipe)?;

        let stop: StopFn = |node| {
            node.stop();
            Ok(())
        };
        let leader = cluster.leader()?;

        for (name, offset) in [("a follower", 1), ("a follower", 2), ("the leader", 0)] {
            let node = (leader + offset) % 3;
            self.restart(&format!("rolling restart: {name}"), cluster, [node, (node + 1) % 3], stop)?;
        }

        Ok(())
    }

    /// Measures latency while all nodes are healthy. Clients use the node `offset` places after the leader.
    fn baseline(&mut self, name: &str, cluster: &LocalCluster, offset: usize) -> anyhow::Result<()> {
        machine::settle()?;
        let connections = history::connections(&cluster.nodes[(cluster.leader()? + offset) % 3])?;
        let seconds = self.plan.seconds;
        let wait = || {
            clock::pause(Duration::from_secs_f64(seconds));
            Ok(())
        };

        self.record_during(name, connections, wait)?;
        Ok(())
    }

    /// Restarts the node `victim` while sending taps to `client_node`.
    fn restart(
        &mut self,
        name: &str,
        cluster: &mut LocalCluster,
        [victim, client_node]: [usize; 2],
        stop_node: StopFn,
    ) -> anyhow::Result<()> {
        machine::settle()?;
        let connections = history::connections(&cluster.nodes[client_node])?;
        let restart = || {
            stop_node(&mut cluster.nodes[victim])?;
            cluster.nodes[victim].restart()?;
            cluster.leader().map(drop)
        };

        self.record_during(name, connections, restart)?;
        Ok(())
    }
}
