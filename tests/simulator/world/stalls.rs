//! Partial failures: one stuck thread, a starved process, or slow disks on all members.

use super::{Event, World, chance};
use rand::RngExt;
use std::collections::BTreeMap;
use tollgate_cluster::consensus::{
    Component::{self, Executor, Log, Network, Partition, Peers, Scheduler},
    PROGRESS_CHECK_MS,
};

const COMPONENTS: [Component; 6] = [Network, Executor, Partition, Peers, Log, Scheduler];
/// A starved process runs only at the start of each period.
const QUOTA_PERIOD_US: i64 = 75_000;
const SLOW_SYNC_US: i64 = 1_100_000;

#[derive(Default)]
pub(super) struct Stalls {
    /// The latest stall of each member, and when it ends.
    by_member: BTreeMap<usize, (Component, i64)>,
    slow_disks_until_us: i64,
}

impl Stalls {
    fn active(&self, member: usize, now_us: i64) -> Option<(Component, i64)> {
        self.by_member.get(&member).copied().filter(|stall| now_us < stall.1)
    }

    /// Returns when the latest fault that delays this member's replies ends.
    pub(super) fn end_us(&self, member: usize) -> i64 {
        self.by_member.get(&member).map_or(0, |stall| stall.1).max(self.slow_disks_until_us)
    }

    pub(super) fn blocks_calls(&self, member: usize, now_us: i64) -> bool {
        matches!(self.active(member, now_us), Some((Network | Executor | Partition, _)))
    }

    pub(super) fn sync_delay_us(&self, now_us: i64) -> i64 {
        (self.slow_disks_until_us - now_us).clamp(0, SLOW_SYNC_US)
    }

    /// Returns when the thread that handles the event runs again.
    pub(super) fn delayed_until_us(&self, event: &Event, now_us: i64) -> i64 {
        let (member, thread) = match *event {
            Event::Tick(member) | Event::Deliver { to: member, .. } => (member, Peers),
            Event::Log { member, .. } => (member, Log),
            _ => return 0,
        };

        match self.active(member, now_us) {
            Some((Scheduler, _)) => now_us + (-now_us).rem_euclid(QUOTA_PERIOD_US),
            Some((component, until_us)) if component == thread => until_us,
            _ => 0,
        }
    }
}

impl World {
    /// Runs the progress monitor of each member, and occasionally injects a stall.
    pub(super) fn check_progress(&mut self) {
        self.schedule(PROGRESS_CHECK_MS as i64 * 1_000, Event::CheckProgress);
        if self.chaos && chance(&mut self.rng, 15) {
            let until_us = self.now_us + self.rng.random_range(500_000..5_000_000);
            let member = self.serving_member().unwrap_or(self.rng.random_range(0..self.members.len()));
            match COMPONENTS.get(self.rng.random_range(0..=COMPONENTS.len())) {
                Some(&component) => {
                    self.stalls.by_member.insert(member, (component, until_us));
                }
                None => self.stalls.slow_disks_until_us = until_us,
            }

            self.report.stalls += 1;
        }

        for member in 0..self.members.len() {
            let stalled = self.stalls.active(member, self.now_us).map(|stall| stall.0);
            if let Some(up) = self.members[member].running_at(self.now_us) {
                up.consensus.check_progress(
                    &[Network, Executor, Partition].map(|component| (component, stalled != Some(component))),
                );
                self.pump(member);
            }
        }
    }

    fn serving_member(&self) -> Option<usize> {
        self.members
            .iter()
            .position(|member| member.up.iter().any(|up| up.consensus.leader_epoch().is_some()))
    }

    /// Injects a lasting fault into a healthy cluster, and requires another leader to serve in spite of it.
    fn assert_failover(mut self, inject: impl FnOnce(&mut World, usize)) {
        self.chaos = false;
        self.run_while("the cluster forms", |world| !world.is_healthy() || world.serving_member().is_none());
        let leader = self.serving_member().expect("the cluster has formed");
        inject(&mut self, leader);
        self.run_while("another member leads", |world| {
            world.serving_member().is_none_or(|member| member == leader)
        });

        let before = self.report.acknowledged;
        self.run_while("calls are acknowledged", |world| world.report.acknowledged < before + 10);
    }
}

const FOREVER_US: i64 = 3_600_000_000;

#[test]
fn stalled_leader_component_triggers_failover() {
    for (seed, component) in (0..24).zip(COMPONENTS.into_iter().cycle()) {
        println!("seed {seed}: {component:?}");
        World::new(if seed < 18 { 3 } else { 5 }, seed).assert_failover(|world, leader| {
            world.stalls.by_member.insert(leader, (component, FOREVER_US));
        });
    }
}

#[test]
#[ignore = "run by `cargo xtask nightly`"]
fn elections_finish_when_syncs_take_longer_than_the_election_timeout() {
    for seed in 0..12 {
        println!("seed {seed}");
        World::new(if seed < 8 { 3 } else { 5 }, seed).assert_failover(|world, leader| {
            world.stalls.slow_disks_until_us = FOREVER_US;
            world.connected[leader].fill(false);
        });
    }
}
