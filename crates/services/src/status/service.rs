//! Whether the node can do its work. It never knows: what is stored, how much is called.

use serde::Serialize;
use std::{sync::Arc, time::Instant};
use tollgate_cluster::consensus::Outage;
use tollgate_node::{
    calls::router::CallRouter,
    peers::cluster::Cluster,
    runtime::{
        clock_monitor::{ClockMonitor, ClockStatus},
        replication::Replication,
        status_board::{PartitionRole, StatusBoard},
        watchdog::{LongCall, Watchdog},
    },
};
use tollgate_sys::clock;

/// The components that determine whether a node is healthy.
pub struct HealthMonitor {
    pub started: Instant,
    pub router: Arc<CallRouter>,
    pub replication: Replication,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub board: Arc<StatusBoard>,
    pub watchdog: Arc<Watchdog>,
    pub clock: Arc<ClockMonitor>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ServiceStatus {
    pub state: ServiceState,
    pub uptime_s: u64,
    /// Calls are taken: it leads, or keeps up with a leader.
    pub is_ready: bool,
    /// Why a decision requested from this node would not be made.
    pub outage: Option<String>,
    /// A stalled or starved component of this node.
    pub progress_problem: Option<&'static str>,
    pub partitions: Vec<PartitionRole>,
    /// Why, while they are.
    pub writes_refused: Option<String>,
    /// Calls that have run for a second and more: others wait for their partitions.
    pub long_calls: Vec<LongCall>,
    pub clock: ClockStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// The data is being read.
    Recovering,
    /// There is no leader yet, or the node catches up.
    Starting,
    Ok,
    /// An operator had writes refused.
    Paused,
    /// Writes are refused for another reason, a call can't be ended, or the node is cut off or behind.
    Degraded,
    Stopping,
}

/// A leader is there within this time after a start; later its absence is a fault.
const STARTING_MAX_S: u64 = 10;

impl ServiceStatus {
    pub fn gather(monitor: &HealthMonitor) -> ServiceStatus {
        let partitions = monitor.board.roles();
        let uptime_s = clock::now().duration_since(monitor.started).as_secs();
        let refused = monitor.router.writes_refused();
        let is_paused = monitor.router.is_paused();
        let cluster = monitor.cluster.as_deref();
        let (outage, progress_problem) =
            monitor.replication.read(|now| (now.outage(), now.progress_problem()));
        let leads = monitor.replication.leadership().tenure.is_some();
        let outage = outage
            .or((leads && refused.is_some()).then_some(Outage::WritesRejected))
            .or(is_paused.then_some(Outage::Paused));
        // Reads, and the commands that end these two states, must still be routed here.
        let is_ready = matches!(outage, None | Some(Outage::WritesRejected | Outage::Paused))
            && cluster.is_none_or(Cluster::is_ready);
        let long_calls = monitor.watchdog.long_calls();
        let clock = monitor.clock.status();
        let state = match is_ready {
            _ if monitor.router.is_stopping() || cluster.is_some_and(Cluster::is_drained) => {
                ServiceState::Stopping
            }
            false if uptime_s < STARTING_MAX_S && progress_problem.is_none() => ServiceState::Starting,
            false => ServiceState::Degraded,
            true if refused.is_some() || clock.warning().is_some() => ServiceState::Degraded,
            true if long_calls.iter().any(|call| call.cannot_be_ended) => ServiceState::Degraded,
            true if progress_problem.is_some() || outage == Some(Outage::WritesRejected) => {
                ServiceState::Degraded
            }
            true if is_paused => ServiceState::Paused,
            true => ServiceState::Ok,
        };
        let writes_refused = refused.or_else(|| is_paused.then(|| "an operator paused it".to_string()));
        let outage = match outage {
            Some(outage) => Some(outage.to_string()),
            None if monitor.router.is_stopping() => Some("this node is shutting down".to_string()),
            None if !is_ready => Some("this node is not ready; see `tollgate cluster status`".to_string()),
            None => None,
        };
        ServiceStatus {
            state,
            uptime_s,
            is_ready,
            outage,
            progress_problem,
            partitions,
            writes_refused,
            long_calls,
            clock,
        }
    }
}
