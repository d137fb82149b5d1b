//! Node health and readiness.

use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Instant};
use tollgate_cluster::consensus::Outage;
use tollgate_node::{
    background::WorkStatus,
    calls::{admission::AdmissionStatus, router::CallRouter},
    peers::cluster::Cluster,
    runtime::{
        clock_monitor::{ClockMonitor, ClockStatus},
        replication::Replication,
        scrub::ScrubStatus,
        status_board::{PartitionRole, StatusBoard},
        watchdog::{LongCall, Watchdog},
    },
};
use tollgate_rules::deploy::mistakes::PackFault;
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

/// The health of a node.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct ServiceStatus {
    pub state: ServiceState,
    pub uptime_s: u64,
    /// Whether the node accepts calls, as the leader or as an up-to-date follower.
    pub is_ready: bool,
    /// The reason this node cannot currently serve decisions, if any.
    pub outage: Option<String>,
    /// A stalled or starved component of this node.
    pub progress_problem: Option<&'static str>,
    pub partitions: Vec<PartitionRole>,
    /// The reason writes are currently rejected, if any.
    pub writes_refused: Option<String>,
    /// The memory that bulk writes may still take. The rest is reserved for decisions.
    pub bulk_write_bytes: u64,
    /// Set if bulk writes are rejected for lack of memory, or soon will be.
    pub memory_warning: Option<String>,
    /// Calls that have blocked their partitions for at least a second.
    pub long_calls: Vec<LongCall>,
    pub admission: AdmissionStatus,
    pub clock: ClockStatus,
    pub scrub: ScrubStatus,
    /// Whether the database is a restored copy that sends nothing to the outside yet.
    pub awaits_promotion: bool,
    /// The background work that is failing or has stopped, without its errors.
    pub failing_work: Vec<WorkStatus>,
    /// The errors in deployed packs. They do not affect `state`, because every node has the same ones.
    pub pack_errors: Vec<PackFault>,
}

/// The overall state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum ServiceState {
    /// The node is loading its snapshots and log.
    Recovering,
    /// There is no leader yet, or the node is catching up.
    Starting,
    Ok,
    /// An operator has paused writes.
    Paused,
    /// The node has a fault: for example, it rejects writes, cannot interrupt a call, is overloaded,
    /// disconnected or lagging, has failing background work, or awaits promotion.
    Degraded,
    Stopping,
}

/// Time after startup during which a node that is not ready is reported as starting rather than degraded.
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
        let is_leader = monitor.replication.leadership().leader_epoch.is_some();
        let outage = match outage {
            None if is_leader && refused.is_some() => Some(Outage::WritesRejected),
            None if is_paused => Some(Outage::Paused),
            outage => outage,
        };

        // A node that only rejects writes stays ready, so that it still receives reads and the commands that
        // resume writes.
        let is_ready =
            matches!(outage, None | Some(Outage::WritesRejected | Outage::WrongTime | Outage::Paused))
                && cluster.is_none_or(Cluster::is_ready);
        let long_calls = monitor.watchdog.long_calls();
        let admission = monitor.router.admission.status();
        let clock = monitor.clock.status();
        let scrub = monitor.board.scrub.lock().status.clone();

        let awaits_promotion = monitor.board.supervisor.awaits_promotion();
        let failing = monitor.board.supervisor.status(is_leader).into_iter().filter(WorkStatus::has_failed);
        let failing_work = Vec::from_iter(failing.map(|work| WorkStatus { error: None, ..work }));

        let state = if monitor.router.is_stopping() || cluster.is_some_and(Cluster::is_drained) {
            ServiceState::Stopping
        } else if !is_ready && uptime_s < STARTING_MAX_S && progress_problem.is_none() {
            ServiceState::Starting
        } else if !is_ready
            || refused.is_some()
            || clock.warning().is_some()
            || long_calls.iter().any(|call| call.cannot_be_ended)
            || admission.overload.is_some()
            || progress_problem.is_some()
            || scrub.corruption.is_some()
            || matches!(outage, Some(Outage::WritesRejected | Outage::WrongTime))
        {
            ServiceState::Degraded
        } else if is_paused {
            // A pause explains the work that fails because of it.
            ServiceState::Paused
        } else if awaits_promotion || !failing_work.is_empty() {
            ServiceState::Degraded
        } else {
            ServiceState::Ok
        };

        let writes_refused = refused.or_else(|| is_paused.then(|| "paused by an operator".to_string()));
        let outage = match outage {
            Some(outage) => Some(outage.to_string()),
            None if monitor.router.is_stopping() => Some("this node is shutting down".to_string()),
            None if !is_ready => Some("this node is not ready; see `tollgate cluster status`".to_string()),
            None => None,
        };

        let budget = monitor.router.memory_budget();
        let memory_warning = budget.is_low().then(|| {
            let left_mib = budget.bulk_bytes() >> 20;
            format!(
                "memory is low: bulk writes can add {left_mib} MiB, and the rest is reserved for decisions"
            )
        });

        ServiceStatus {
            state,
            uptime_s,
            is_ready,
            outage,
            progress_problem,
            partitions,
            writes_refused,
            bulk_write_bytes: budget.bulk_bytes(),
            memory_warning,
            long_calls,
            admission,
            clock,
            scrub,
            awaits_promotion,
            failing_work,
            pack_errors: monitor.router.registry().pack_faults().to_vec(),
        }
    }
}
