//! The current status of a node, as plain values with units in their names.
//!
//! Each section can be gathered separately, and [`NodeStatus`] combines them all. Gathering never takes a
//! lock that an executor holds while running calls. Individual connections are omitted because there may be
//! thousands; [`Connections`](super::connections::Connections) lists them.

use super::{
    calls::CallStatus,
    capacity::{CapacityStatus, Growth},
    cell::CellStatus,
    exports::{ExportStatusSource, PartitionExportStatus},
    imports::{ImportStatus, ImportStatusSource},
    service::{HealthMonitor, ServiceStatus},
    storage::StorageStatus,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tollgate_config::Config;
use tollgate_engine::{high_watermarks::HighWatermarks, long_calls::ShortProcedures};
use tollgate_node::{
    background::{WorkStatus, promotion},
    calls::{latency::Latency, router::CallRouter},
    peers::{cluster::Cluster, report::ClusterReport},
    ports::port::{Port, Ports, Reason},
    runtime::{
        disk_tier::DiskTierStats,
        replication::Replication,
        status_board::{BackupStatus, RecoveryMetrics, SnapshotMetrics, StatusBoard},
    },
    security::{Security, SecurityStatus},
    traces::{Tracer, TracesStatus},
};
use tollgate_rules::deploy::deployments::DeploymentProgress;
use tollgate_sys::{
    clock, logging,
    memory_pool::MemoryPool,
    process::{self, CpuLoad},
    threads, usage,
};

/// The counters and components that [`NodeStatus`] is collected from.
pub struct StatusSource {
    pub health: HealthMonitor,
    pub process: Arc<ProcessMonitor>,
    pub config: Arc<Config>,
    pub router: Arc<CallRouter>,
    pub replication: Replication,
    /// `None` on a single node.
    pub cluster: Option<Arc<Cluster>>,
    pub board: Arc<StatusBoard>,
    pub latency: Arc<Latency>,
    pub short_procedures: Arc<ShortProcedures>,
    pub high_watermarks: Arc<HighWatermarks>,
    pub imports: Arc<dyn ImportStatusSource>,
    pub exports: Arc<dyn ExportStatusSource>,
    /// `None` if tracing is off.
    pub tracer: Option<Arc<Tracer>>,
    pub ports: Arc<Ports>,
    pub security: Arc<Security>,
}

/// The source of CPU, memory and disk usage.
pub struct ProcessMonitor {
    pub config: Arc<Config>,
    pub board: Arc<StatusBoard>,
    pub memory_pool: MemoryPool,
    pub cpu_load: CpuLoad,
    pub growth: Mutex<Growth>,
    /// Process start time in milliseconds since the Unix epoch.
    pub started_ms: i64,
}

impl ProcessMonitor {
    /// Measures memory and disk usage. Free slots inside tables do not count as live data.
    pub fn usage(&self) -> usage::Usage {
        let mut usage = usage::usage(&self.config.data_dir);
        usage.live_bytes =
            usage.live_bytes.saturating_sub(self.board.sum_tables(|table| table.reusable_bytes));
        usage
    }
}

/// The complete status of a node. Its sections are gathered sequentially, not atomically.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct NodeStatus {
    /// Microseconds since the Unix epoch.
    pub timestamp_us: i64,
    pub version: &'static str,
    pub service: ServiceStatus,
    pub cluster: Option<ClusterReport>,
    /// Null unless the cluster is a cell. All other sections then cover only that cell.
    pub cell: Option<CellStatus>,
    pub calls: CallStatus,
    pub storage: StorageStatus,
    pub disk_tier: DiskTierStats,
    pub capacity: CapacityStatus,
    /// The deployments that wait for indexes or entity copies. Empty on followers.
    pub deployments: Vec<DeploymentProgress>,
    /// The background work that this node runs in its current role.
    pub background: Vec<WorkStatus>,
    /// One entry per import. Empty on followers.
    pub imports: Vec<ImportStatus>,
    /// One entry per export, stream and partition. Empty on followers.
    pub exports: Vec<PartitionExportStatus>,
    /// The continuous backup status. Present only on a leader with `[backup]` configured.
    pub backup: Option<BackupStatus>,
    pub traces: Option<TracesStatus>,
    pub log: LogStatus,
    pub snapshots: SnapshotMetrics,
    pub recovery: RecoveryMetrics,
    pub ports: PortsStatus,
    pub security: SecurityStatus,
    pub process: ProcessStatus,
    pub machine: MachineStatus,
}

/// Write-ahead log statistics.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LogStatus {
    /// Total size of the records.
    pub bytes: u64,
    /// Segments that hold records.
    pub segments: usize,
    /// Preallocated segments that are ready for writing.
    pub spare_segments: usize,
    /// Records appended since the log was created.
    pub records: u64,
    pub syncs: u64,
    /// Total time spent writing and syncing.
    pub sync_us: u64,
    /// The sync interval, or 0 if every append is synced.
    pub sync_interval_ms: u64,
}

/// Connection statistics of all client ports.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PortsStatus {
    pub volt: PortStatus,
    pub http: PortStatus,
    pub kafka: PortStatus,
    pub postgres: PortStatus,
}

/// Connection statistics of one port.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PortStatus {
    pub protocol: String,
    pub connections: usize,
    /// The connection limit, excluding the slots reserved for operators.
    pub connections_max: usize,
    /// Rejected connections since startup, by reason.
    pub refused: Vec<RefusedConnections>,
}

/// The number of connections that were rejected or closed for one reason.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RefusedConnections {
    pub reason: String,
    pub connections: u64,
}

/// Resource usage of the process. Unavailable values are 0 or `None`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProcessStatus {
    /// Start time in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// CPU time of all threads.
    pub cpu_ms: Option<u64>,
    /// CPU usage over the last few seconds, as a percentage of one CPU.
    pub cpu_percent: u64,
    pub resident_bytes: u64,
    /// The memory that counts against the limit.
    pub memory_used_bytes: u64,
    /// The memory usage above which writes are rejected.
    pub memory_limit_bytes: u64,
    /// Memory reserved by requests and responses.
    pub request_memory_bytes: usize,
    pub request_memory_limit_bytes: usize,
    pub request_memory_rejections: u64,
    pub open_files: Option<u32>,
    pub open_files_max: u32,
    /// Diagnostic lines that could not be written to stderr.
    pub dropped_log_lines: u64,
}

/// Resources of the host. Unavailable values are 0 or empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct MachineStatus {
    pub hostname: String,
    /// Number of CPUs available to this process.
    pub cpu_threads: u32,
    pub memory_bytes: u64,
    /// Free space on the data directory's file system.
    pub disk_free_bytes: u64,
}

impl NodeStatus {
    pub fn gather(source: &StatusSource) -> NodeStatus {
        let disk_tier = *source.board.disk_tier.lock();
        let leadership = source.replication.leadership();
        let deployments =
            if leadership.is_serving { source.board.deployments.lock().clone() } else { Vec::new() };

        NodeStatus {
            timestamp_us: clock::wall_us(),
            deployments,
            version: env!("CARGO_PKG_VERSION"),
            service: ServiceStatus::gather(&source.health),
            cluster: source.cluster.as_ref().map(|cluster| cluster.report()),
            cell: CellStatus::gather(&source.router),
            calls: CallStatus::gather(
                &source.board,
                &source.router,
                &source.latency,
                &source.short_procedures,
            ),
            storage: StorageStatus::gather(&source.board, &source.router),
            disk_tier,
            capacity: CapacityStatus::gather(&source.process, &disk_tier),
            background: source.board.supervisor.status(leadership.leader_epoch.is_some()),
            imports: source.imports.status(),
            exports: match leadership.leader_epoch {
                Some(_) => source.exports.status(&source.high_watermarks),
                None => Vec::new(),
            },
            backup: source.backup(),
            traces: source.tracer.as_ref().map(|tracer| tracer.status()),
            log: LogStatus::gather(&source.board, &source.config),
            snapshots: source.board.snapshots.lock().clone(),
            recovery: source.board.recovery.lock().clone(),
            ports: PortsStatus::gather(&source.ports),
            security: source.security.status(),
            process: ProcessStatus::gather(&source.process),
            machine: MachineStatus::gather(&source.config),
        }
    }
}

impl StatusSource {
    /// Returns the status of continuous backup, if it is configured and this node is the leader.
    pub fn backup(&self) -> Option<BackupStatus> {
        let is_active =
            self.config.backup.to.is_some() && self.replication.leadership().leader_epoch.is_some();
        let mut status = is_active.then(|| self.board.backup.lock().clone())?;
        if self.board.supervisor.awaits_promotion() {
            status.error = Some(promotion::AWAITED.to_string());
        }
        Some(status)
    }
}

impl LogStatus {
    pub fn gather(board: &StatusBoard, config: &Config) -> LogStatus {
        let metrics = board.log.lock().clone();
        LogStatus {
            bytes: metrics.stats.bytes,
            segments: metrics.stats.segments,
            spare_segments: metrics.stats.spares,
            records: metrics.stats.records,
            syncs: metrics.syncs,
            sync_us: metrics.sync_us,
            sync_interval_ms: config.sync_every().map_or(0, |every| every.as_millis() as u64),
        }
    }
}

impl PortsStatus {
    pub fn gather(ports: &Ports) -> PortsStatus {
        PortsStatus {
            volt: PortStatus::new(&ports.volt),
            http: PortStatus::new(&ports.http),
            kafka: PortStatus::new(&ports.kafka),
            postgres: PortStatus::new(&ports.postgres),
        }
    }

    pub fn all(&self) -> [&PortStatus; 4] {
        [&self.volt, &self.http, &self.kafka, &self.postgres]
    }
}

impl PortStatus {
    fn new(port: &Port) -> PortStatus {
        let refused = Reason::ALL.map(|reason| RefusedConnections {
            reason: reason.label().to_string(),
            connections: port.refused(reason),
        });

        PortStatus {
            protocol: port.protocol.to_string(),
            connections: port.connection_count(),
            connections_max: port.capacity(),
            refused: refused.to_vec(),
        }
    }
}

impl ProcessStatus {
    pub fn gather(monitor: &ProcessMonitor) -> ProcessStatus {
        ProcessStatus {
            started_ms: monitor.started_ms,
            cpu_ms: process::cpu_ms(),
            cpu_percent: monitor.cpu_load.percent(),
            resident_bytes: process::memory().resident_bytes,
            memory_used_bytes: monitor.usage().used_bytes(monitor.config.limits.memory_bytes),
            memory_limit_bytes: usage::memory_max(
                usage::usage(&monitor.config.data_dir),
                monitor.config.limits.memory_bytes,
            ),
            request_memory_bytes: monitor.memory_pool.used(),
            request_memory_limit_bytes: monitor.memory_pool.capacity(),
            request_memory_rejections: monitor.memory_pool.rejections(),
            open_files: process::open_files(),
            open_files_max: process::open_files_max(),
            dropped_log_lines: logging::dropped_lines(),
        }
    }
}

impl MachineStatus {
    pub fn gather(config: &Config) -> MachineStatus {
        MachineStatus {
            hostname: process::hostname(),
            cpu_threads: threads::cpu_count(),
            memory_bytes: process::machine_bytes(),
            disk_free_bytes: ["", "log", "snapshots"]
                .into_iter()
                .map(|name| usage::disk_free_bytes(&config.data_dir.join(name)))
                .fold(u64::MAX, u64::min),
        }
    }
}
