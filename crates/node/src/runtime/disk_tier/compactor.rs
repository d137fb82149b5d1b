//! The compaction thread, which merges data files while the snapshot thread keeps flushing.

use super::{DiskTier, require_free};
use crate::runtime::thread::spawn;
use anyhow::Result;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tollgate_engine::call::PartitionId;
use tollgate_sys::clock;

/// Interval between attempts at work that waits for disk space or for readers.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a tree is left alone after its compaction has failed.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// A request to the compaction thread, which exits when the sender is dropped.
pub(in crate::runtime) enum Request {
    /// Looks for tables to merge.
    Check,
    /// Removes all deleted and overwritten entries from the current trees.
    Purge(Sender<io::Result<()>>),
}

/// Starts the thread.
pub(in crate::runtime) fn start(tier: Arc<DiskTier>) -> Result<(Sender<Request>, JoinHandle<()>)> {
    let (sender, requests) = unbounded();
    let thread = spawn("compaction", move || {
        run(&tier, &requests);
        Ok(())
    })?;
    Ok((sender, thread))
}

fn run(tier: &DiskTier, requests: &Receiver<Request>) {
    let mut failed: BTreeMap<PartitionId, Instant> = BTreeMap::new();
    let mut purge = None;
    let mut is_busy = false;

    loop {
        match requests.recv_timeout(if is_busy { Duration::ZERO } else { CHECK_INTERVAL }) {
            Ok(Request::Purge(reply)) => purge = Some((Vec::from_iter(tier.trees().into_keys()), reply)),
            Ok(Request::Check) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }

        is_busy = false;
        failed.retain(|_, at| at.elapsed() < RETRY_DELAY);
        for (partition, tree) in tier.trees() {
            let is_backing_off = failed.contains_key(&partition);
            let outcome =
                tree.release().and_then(|()| if is_backing_off { Ok(false) } else { tier.compact(&*tree) });
            match outcome {
                Ok(has_compacted) => is_busy |= has_compacted,
                Err(_) if tier.limits.is_stopping.load(Relaxed) => return,
                Err(error) => {
                    tracing::error!(
                        partition,
                        "compaction of the disk tier failed and will be retried: {error}"
                    );
                    failed.insert(partition, clock::now());
                }
            }
        }

        // Purge one tree per pass, so that the others keep being compacted.
        if let Some((mut partitions, reply)) = purge.take() {
            match purge_next(tier, &mut partitions) {
                Ok(has_purged) if !partitions.is_empty() => {
                    is_busy |= has_purged;
                    purge = Some((partitions, reply));
                }
                // Sending fails if the scrub has started over.
                outcome => {
                    let _ = reply.send(outcome.map(drop));
                }
            }
        }
    }
}

/// Purges the last of `partitions` and removes it from the list. Returns `false` if it must wait for readers.
fn purge_next(tier: &DiskTier, partitions: &mut Vec<PartitionId>) -> io::Result<bool> {
    if let Some(tree) = partitions.last().and_then(|&partition| tier.tree(partition)) {
        // The tree is rewritten while its old files still exist.
        require_free(&tier.files.directory, tier.limits.floor_bytes() + tree.size().live_bytes)?;
        if !tree.purge()? {
            return Ok(false);
        }
    }

    partitions.pop();
    Ok(true)
}
