//! Digests of read snapshots, which verify that replicas are identical. The leader marks a block in each
//! partition in turn. Every node takes a snapshot of the partition after that block and hashes it here, on a
//! thread with lower priority than calls.

use crate::runtime::{executor::Input, executors::Executors, replication::Replication, thread::spawn};
use anyhow::Result;
use crossbeam::channel::{RecvTimeoutError, bounded};
use std::{sync::Arc, time::Duration};
use tollgate_engine::partition::{PositionedSnapshot, Publish};
use tollgate_sys::threads::lower_priority;

/// Starts the thread, which ends with the last partition that has what is returned. `every`: how often each
/// partition has its turn.
pub fn start(replication: Replication, executors: Executors, every: Duration) -> Result<Publish> {
    let (sender, views) = bounded::<PositionedSnapshot>(1);
    spawn("comparer", move || {
        lower_priority();
        // Every node sees every turn, so a new leader goes on where the last one was.
        let mut partition = 0;
        loop {
            match views.recv_timeout(every / u32::from(executors.partitions())) {
                Ok(view) => {
                    partition = (view.partition + 1) % executors.partitions();
                    let digest = view.digest();
                    replication.change(|consensus| consensus.publish_digest(digest))?;
                }
                // Only a leader does anything about it, and no executor that has stopped.
                Err(RecvTimeoutError::Timeout) => {
                    _ = executors.tell(executors.owner_of(partition), Input::Compare { partition })
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    })?;
    // A node that catches up passes over comparisons that are long done.
    Ok(Arc::new(move |view| drop(sender.try_send(view))))
}
