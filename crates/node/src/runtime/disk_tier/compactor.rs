//! The compaction thread, which merges and purges data files while the snapshot thread keeps flushing.

use super::DiskTier;
use crate::{
    background::{Supervisor, Work, WorkKind},
    runtime::thread::spawn,
};
use anyhow::Result;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_engine::call::PartitionId;
use tollgate_lsm::Purge;
use tollgate_storage::tier::TreeId;
use tollgate_sys::clock;

/// Interval between checks of the trees while the thread is idle or purging.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a tree is left alone after its compaction has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Interval between purges of the expired rows that share a file with others.
const EXPIRED_PURGE_INTERVAL_US: i64 = 7 * 24 * 3_600 * 1_000_000;

/// Delay before a failed purge of expired rows is retried.
const EXPIRED_PURGE_RETRY_US: i64 = 3_600 * 1_000_000;

/// The schedule of the purge of expired rows. It is stored, so that a purge that falls into an outage or is
/// interrupted runs after the restart.
struct PurgeSchedule {
    file: PathBuf,
    due_us: Option<i64>,
}

impl PurgeSchedule {
    fn load(data_dir: &Path) -> PurgeSchedule {
        let file = data_dir.join("next-purge");
        let due_us = fs::read_to_string(&file).ok().map(|text| text.parse().unwrap_or(0));
        PurgeSchedule { file, due_us }
    }

    fn run_if_due(&mut self, now_us: i64, purge: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if let Some(due_us) = self.due_us {
            // A time far ahead comes from a wrong clock.
            if (now_us + 1..now_us + 2 * EXPIRED_PURGE_INTERVAL_US).contains(&due_us) {
                return Ok(());
            }

            self.due_us = Some(now_us + EXPIRED_PURGE_RETRY_US);
            purge()?;
        }

        let due_us = self.due_us.insert(now_us + EXPIRED_PURGE_INTERVAL_US);
        fs::write(&self.file, due_us.to_string())
    }
}

/// A request to the compaction thread, which exits when the sender is dropped.
pub(in crate::runtime) enum Request {
    /// Looks for files to merge.
    Check,
    /// Removes all deleted, overwritten and expired entries from the current trees, and replies with the
    /// files that may still have some.
    Purge(Sender<io::Result<BTreeSet<PathBuf>>>),
}

/// Starts the thread.
pub(in crate::runtime) fn start(
    tier: Arc<DiskTier>,
    data_dir: &Path,
    supervisor: &Supervisor,
) -> Result<(Sender<Request>, JoinHandle<()>)> {
    let (sender, requests) = unbounded();
    let schedule = PurgeSchedule::load(data_dir);
    let work = supervisor.register(WorkKind::Storage, "compaction");
    let thread = spawn("compaction", move || {
        Compactor { tier: &tier, work, failed: BTreeMap::new(), balanced_at: clock::now() }
            .run(&requests, schedule);
        Ok(())
    })?;
    Ok((sender, thread))
}

struct Compactor<'a> {
    tier: &'a DiskTier,
    work: Work,
    failed: BTreeMap<(PartitionId, TreeId), Instant>,
    /// The time at which the memory of Bloom filters was last redistributed.
    balanced_at: Instant,
}

impl Compactor<'_> {
    fn run(&mut self, requests: &Receiver<Request>, mut schedule: PurgeSchedule) {
        let mut is_busy = false;

        loop {
            match requests.recv_timeout(if is_busy { Duration::ZERO } else { CHECK_INTERVAL }) {
                Ok(Request::Purge(reply)) => {
                    // Sending fails if the purge has started over.
                    let _ = reply.send(self.purge(Purge::All).and_then(|()| self.tier.obsolete_files()));
                }
                Ok(Request::Check) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }

            if !self.tier.trees().is_empty()
                && let Err(error) = schedule.run_if_due(clock::wall_us(), || self.purge(Purge::Expired))
            {
                self.work.interrupted(format_args!("cannot purge expired rows from the data files: {error}"));
            }

            is_busy = self.compact();
        }
    }

    /// Runs one step of compaction on each tree. Returns whether any has changed.
    fn compact(&mut self) -> bool {
        self.failed.retain(|_, at| at.elapsed() < RETRY_DELAY);
        let mut has_compacted = false;

        for (partition, id, tree) in self.tier.trees() {
            if self.balanced_at.elapsed() >= CHECK_INTERVAL {
                self.tier.engine.balance_filters();
                self.balanced_at = clock::now();
            }
            if self.failed.contains_key(&(partition, id)) {
                continue;
            }

            match self.tier.compact(&tree) {
                Ok(has_changed) => has_compacted |= has_changed,
                Err(_) if self.tier.is_stopping.load(Relaxed) => return false,
                Err(error) => {
                    self.work.interrupted(format_args!("partition {partition}: {error}"));
                    self.failed.insert((partition, id), clock::now());
                }
            }
        }
        has_compacted
    }

    /// Purges the trees one at a time, and keeps compacting the others.
    fn purge(&mut self, purge: Purge) -> io::Result<()> {
        let tier = self.tier;
        let mut compacted_at = clock::now();
        tier.engine.request_purge(purge);

        while let Some(tree) = tier.unpurged_tree(purge) {
            tree.purge(purge, &mut |_| {
                if compacted_at.elapsed() >= CHECK_INTERVAL {
                    self.compact();
                    compacted_at = clock::now();
                }

                // Only an erasure is urgent enough to make the node reject writes.
                tier.check_compaction(if purge == Purge::All {
                    tier.space.floor_bytes()
                } else {
                    tier.headroom_bytes()
                })
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a purge starts at `hour`.
    fn purges(schedule: &mut PurgeSchedule, hour: i64, outcome: io::Result<()>) -> bool {
        let mut has_run = false;
        let _ = schedule.run_if_due(hour * 3_600_000_000, || {
            has_run = true;
            outcome
        });
        has_run
    }

    #[test]
    fn weekly_purge_survives_outages_failures_and_a_wrong_clock() {
        let directory = tempfile::tempdir().unwrap();
        let restart = || PurgeSchedule::load(directory.path());
        for (hour, is_due) in
            [(0, false), (167, false), (200, true), (201, false), (9_000, true), (202, true)]
        {
            assert_eq!(purges(&mut restart(), hour, Ok(())), is_due, "hour {hour}");
        }

        let mut schedule = restart();
        for (hour, is_due) in [(400, true), (400, false), (401, true)] {
            assert_eq!(purges(&mut schedule, hour, Err(io::ErrorKind::StorageFull.into())), is_due);
        }
        assert!(purges(&mut restart(), 401, Ok(())));
    }
}
