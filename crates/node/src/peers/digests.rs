//! Digests of read snapshots, which verify that replicas are identical. The leader marks a block in each
//! partition in turn. Every node takes a snapshot of the partition after that block and hashes it here, on a
//! thread with lower priority than calls.

use crate::runtime::{executors::Executors, replication::Replication, thread::spawn};
use anyhow::Result;
use crossbeam::channel::{RecvTimeoutError, bounded};
use std::{sync::Arc, time::Duration};
use tollgate_engine::partition::{PositionedSnapshot, Publish};
use tollgate_storage::tier::DiskError;
use tollgate_sys::threads::lower_priority;

/// Starts the digest thread, which exits once all clones of the returned callback are dropped. Each partition
/// is compared once per `interval`.
pub fn start(replication: Replication, executors: Executors, interval: Duration) -> Result<Publish> {
    let (sender, views) = bounded::<PositionedSnapshot>(1);
    spawn("comparer", move || {
        lower_priority();
        // Every node tracks the rotation, so a new leader continues where the previous one stopped.
        let mut partition = 0;
        loop {
            match views.recv_timeout(interval / u32::from(executors.partitions())) {
                Ok(view) => {
                    partition = (view.partition + 1) % executors.partitions();
                    // A failed read skips this comparison. The disk tier reports any corruption.
                    let Ok(digest) = DiskError::catch(|| view.digest()) else { continue };
                    replication.change(|consensus| consensus.publish_digest(digest))?;
                }
                // Followers and stopped executors ignore this request.
                Err(RecvTimeoutError::Timeout) => {
                    let _ = executors.visit(partition, |partition| partition.request_digest());
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    })?;

    // Drop snapshots while the thread is busy, so a node that is catching up skips old comparisons.
    Ok(Arc::new(move |view| {
        let _ = sender.try_send(view);
    }))
}
