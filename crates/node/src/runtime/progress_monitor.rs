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
    /// Starts the monitor. `network` holds the runtime of each network thread.
    pub fn start(
        network: Vec<Handle>,
        executors: Executors,
        watchdog: Arc<Watchdog>,
        replication: Replication,
    ) -> Result<ProgressMonitor> {
        let stop = Arc::new(StopSignal::default());
        let monitor = ProgressMonitor(stop.clone());
        spawn("progress", move || {
            // An empty task finishes as soon as its thread polls it.
            let mut probes: Vec<_> = network.iter().map(|runtime| runtime.spawn(async {})).collect();
            while !stop.wait_until(clock::now() + Duration::from_millis(PROGRESS_CHECK_MS)) {
                let mut sources = vec![(Component::Partition, !watchdog.has_canceled_call())];
                for (probe, runtime) in probes.iter_mut().zip(&network) {
                    let is_responsive = probe.is_finished();
                    // Keep an unfinished probe, so that tasks do not pile up on a stalled thread.
                    if is_responsive {
                        *probe = runtime.spawn(async {});
                    }
                    sources.push((Component::Network, is_responsive));
                }

                sources.push((Component::Executor, executors.take_heartbeat()));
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
