//! Client latency at half load while a node stops, restarts and catches up.

use super::{Run, local_cluster::LocalCluster};
use crate::{
    clock,
    contenders::{Contender, tollgate::Tollgate},
    machine,
    node::history,
};
use std::time::Duration;

/// Full load is measured over this fraction of the history.
const HISTORY_PER_FULL_LOAD: u64 = 10;

type Ending = fn(&mut Tollgate) -> anyhow::Result<()>;

impl Run<'_> {
    /// `trio` has just been given its history.
    pub(super) fn restarts(&mut self, trio: &mut LocalCluster) -> anyhow::Result<()> {
        // More and more cards are empty, and their alerts cost time. So the nodes can't keep the rate at
        // which they were filled, and half of that would be more than half load.
        let taps = self.plan.history.taps.div_ceil(HISTORY_PER_FULL_LOAD);
        let rate = self.saturate(&trio.nodes[trio.leader()?], taps)? / 2.0;
        trio.take_snapshots()?;
        self.samples.record("Saturated", "three nodes, before the restarts", &[("Decisions/s", 2.0 * rate)]);
        self.baseline(trio, rate)?;
        let leader = trio.leader()?;
        self.restart("SIGKILL of a follower", trio, [(leader + 1) % 3, leader], rate, Tollgate::kill)?;
        let wipe: Ending = |node| node.kill().and_then(|()| Ok(std::fs::remove_dir_all(node.data_dir())?));
        let leader = trio.leader()?;
        self.restart("a follower loses its disk", trio, [(leader + 1) % 3, leader], rate, wipe)?;
        let stop: Ending = |node| {
            node.stop();
            Ok(())
        };
        let leader = trio.leader()?;
        for (name, offset) in [("a follower", 1), ("a follower", 2), ("the leader", 0)] {
            let node = (leader + offset) % 3;
            self.restart(&format!("rolling restart: {name}"), trio, [node, (node + 1) % 3], rate, stop)?;
        }
        Ok(())
    }

    /// Measures latency while all nodes are healthy.
    fn baseline(&mut self, trio: &LocalCluster, rate: f64) -> anyhow::Result<()> {
        machine::settle()?;
        let (through, seconds) = (history::connections(&trio.nodes[trio.leader()?])?, self.plan.seconds);
        let wait = || {
            clock::pause(Duration::from_secs_f64(seconds));
            Ok(())
        };
        self.record_during("half load, no fault", through, rate, wait).map(drop)
    }

    /// One node ends and starts again while another is called.
    fn restart(
        &mut self,
        name: &str,
        trio: &mut LocalCluster,
        [victim, called]: [usize; 2],
        rate: f64,
        end: Ending,
    ) -> anyhow::Result<()> {
        machine::settle()?;
        let through = history::connections(&trio.nodes[called])?;
        let restart = || {
            end(&mut trio.nodes[victim])?;
            trio.nodes[victim].restart()?;
            trio.leader().map(drop)
        };
        self.record_during(&format!("half load, {name}"), through, rate, restart).map(drop)
    }
}
