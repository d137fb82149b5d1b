//! A thread that checks whether the node's other threads are making progress. The consensus module uses its
//! reports to determine health and to transfer leadership. It adds no overhead to calls.

use super::{executors::Executors, replication::Replication, thread::spawn, watchdog::Watchdog};
use anyhow::Result;
use std::{sync::Arc, time::Duration};
use tokio::runtime::Handle;
use tollgate_cluster::consensus::{Component, PROGRESS_CHECK_MS};
use tollgate_sys::{clock, stop::StopSignal};

/// A handle that stops the monitor when it is dropped.
pub struct ProgressMonitor(Arc<StopSignal>);

impl ProgressMonitor {
    /// Starts the monitor. `network` is the runtime that serves the client ports.
    pub fn start(
        network: Handle,
        executors: Executors,
        watchdog: Arc<Watchdog>,
        replication: Replication,
    ) -> Result<ProgressMonitor> {
        let stop = Arc::new(StopSignal::default());
        let monitor = ProgressMonitor(stop.clone());
        spawn("progress", move || {
            let mut probe = network.spawn(async {});
            while !stop.wait_until(clock::now() + Duration::from_millis(PROGRESS_CHECK_MS)) {
                let is_responsive = probe.is_finished();
                if is_responsive {
                    probe = network.spawn(async {});
                }
                let mut sources = vec![
                    (Component::Network, is_responsive),
                    (Component::Partition, !watchdog.has_canceled_call()),
                ];
                let mailboxes = executors.mailboxes().iter();
                sources.extend(mailboxes.map(|mailbox| (Component::Executor, mailbox.take_heartbeat())));
                replication.change(|consensus| consensus.check_progress(&sources));
            }
            Ok(())
        })?;
        Ok(monitor)
    }
}

impl Drop for ProgressMonitor {
    fn drop(&mut self) {
        self.0.stop();
    }
}
