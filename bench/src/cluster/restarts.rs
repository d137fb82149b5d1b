//! What callers see at half load while a node ends and comes back, beside what they see when no node ends and
//! `bench` itself frees as much memory. A virtual machine gives freed memory back to its host, and may stand
//! still meanwhile, whoever has freed it.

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
        self.wait_after(&format!("half load, {rate:.0} a second"), trio, rate, ())?;
        let leader = trio.leader()?;
        self.restart("SIGKILL of a follower", trio, [(leader + 1) % 3, leader], rate, Tollgate::kill)?;
        let bytes = machine::resident_bytes(trio.nodes[leader].process_id());
        let name = format!("half load, no node ends, and a stranger frees {} MiB as one would", bytes >> 20);
        self.wait_after(&name, trio, rate, machine::used_memory(bytes)?)?;
        let wipe: Ending = |node| node.kill().and_then(|()| Ok(std::fs::remove_dir_all(node.data_dir())?));
        let leader = trio.leader()?;
        self.restart("a follower loses its disk", trio, [(leader + 1) % 3, leader], rate, wipe)?;
        let stop: Ending = |node| {
            node.stop();
            Ok(())
        };
        let leader = trio.leader()?;
        for (name, offset) in [("a follower", 1), ("the other", 2), ("the leader", 0)] {
            let node = (leader + offset) % 3;
            self.restart(&format!("rolling restart: {name}"), trio, [node, (node + 1) % 3], rate, stop)?;
        }
        Ok(())
    }

    /// Drops `freed` while taps go to the leader, and only waits then.
    fn wait_after(
        &mut self,
        name: &str,
        trio: &LocalCluster,
        rate: f64,
        freed: impl Send,
    ) -> anyhow::Result<()> {
        machine::settle()?;
        let (through, seconds) = (history::connections(&trio.nodes[trio.leader()?])?, self.plan.seconds);
        let wait = || {
            drop(freed);
            clock::pause(Duration::from_secs_f64(seconds));
            Ok(String::new())
        };
        self.note_during(name, through, rate, wait).map(drop)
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
            let ended_ns = clock::now_ns();
            trio.nodes[victim].restart()?;
            trio.leader()?;
            Ok(format!("caught up after {:.1} s; meanwhile ", (clock::now_ns() - ended_ns) as f64 / 1e9))
        };
        self.note_during(&format!("half load, {name}"), through, rate, restart).map(drop)
    }
}
