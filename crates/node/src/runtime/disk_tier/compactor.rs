//! The compaction thread, which merges and purges data files while the snapshot thread keeps flushing.

use super::DiskTier;
use crate::runtime::thread::spawn;
use anyhow::Result;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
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
/// Interval between purges of the expired rows that share a file with others. It follows the wall clock, so
/// that restarts do not postpone it.
const EXPIRED_PURGE_INTERVAL_US: i64 = 7 * 24 * 3_600 * 1_000_000;

/// A request to the compaction thread, which exits when the sender is dropped.
pub(in crate::runtime) enum Request {
    /// Looks for files to merge.
    Check,
    /// Removes all deleted, overwritten and expired entries from the current trees, and replies with the
    /// files that may still have some.
    Purge(Sender<io::Result<BTreeSet<PathBuf>>>),
}

/// Starts the thread.
pub(in crate::runtime) fn start(tier: Arc<DiskTier>) -> Result<(Sender<Request>, JoinHandle<()>)> {
    let (sender, requests) = unbounded();
    let thread = spawn("compaction", move || {
        Compactor { tier: &tier, failed: BTreeMap::new(), balanced_at: clock::now() }.run(&requests);
        Ok(())
    })?;
    Ok((sender, thread))
}

struct Compactor<'a> {
    tier: &'a DiskTier,
    failed: BTreeMap<(PartitionId, TreeId), Instant>,
    /// The time at which the memory of Bloom filters was last redistributed.
    balanced_at: Instant,
}

impl Compactor<'_> {
    fn run(&mut self, requests: &Receiver<Request>) {
        let mut period = clock::wall_us() / EXPIRED_PURGE_INTERVAL_US;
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

            let previous = std::mem::replace(&mut period, clock::wall_us() / EXPIRED_PURGE_INTERVAL_US);
            if previous != period
                && let Err(error) = self.purge(Purge::Expired)
            {
                tracing::warn!("cannot purge expired rows from the data files: {error}");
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
                    tracing::error!(
                        partition,
                        "compaction of the disk tier failed and will be retried: {error}"
                    );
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
