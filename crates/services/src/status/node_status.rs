//! How the node is at one moment: plain values with their units in the names. Each part is gathered by
//! itself, for whoever wants no more, and all of them together are [`NodeStatus`]. Nothing here takes a lock
//! that an executor works under. Connections are not in it one by one, for there may be thousands:
//! [`Connections`](super::connections::Connections) lists them.
//!
//! It never knows: how it is shown.

use super::{
    calls::CallStatus,
    service::{HealthMonitor, ServiceStatus},
    storage::StorageStatus,
};
use crate::{
    backup::continuous::BackupStatus,
    export::stats::{ExportStats, PartitionExportStatus},
};
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use tollgate_config::Config;
use tollgate_engine::{high_watermarks::HighWatermarks, long_calls::ShortProcedures};
use tollgate_node::{
    calls::{latency::Latency, router::CallRouter},
    peers::{cluster::Cluster, report::ClusterReport},
    ports::port::{Port, Ports, Reason},
    runtime::{
        replication::Replication,
        status_board::{RecoveryMetrics, SnapshotMetrics, StatusBoard},
    },
    security::{Security, SecurityStatus},
    traces::{Tracer, TracesStatus},
};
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
    pub exports: Arc<ExportStats>,
    pub backup: Arc<Mutex<BackupStatus>>,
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

/// All parts of the node's status, taken one right after the other.
#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    /// Since 1970.
    pub timestamp_us: i64,
    pub version: &'static str,
    pub service: ServiceStatus,
    pub cluster: Option<ClusterReport>,
    pub calls: CallStatus,
    pub storage: StorageStatus,
    /// By export, stream and partition; only the leader exports.
    pub exports: Vec<PartitionExportStatus>,
    /// Only of a leader that has a `[backup]`.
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

#[derive(Clone, Copy, Debug, Serialize)]
pub struct LogStatus {
    /// Bytes of records.
    pub bytes: u64,
    /// Segments that hold records.
    pub segments: usize,
    /// Segments that are ready to be written.
    pub spare_segments: usize,
    /// Appended since the log began.
    pub records: u64,
    pub syncs: u64,
    /// Time in write and sync.
    pub sync_us: u64,
    /// 0: each append is synced.
    pub sync_interval_ms: u64,
}

#[derive(Clone, Debug, Serialize)]
pub struct PortsStatus {
    pub volt: PortStatus,
    pub http: PortStatus,
    pub kafka: PortStatus,
    pub postgres: PortStatus,
}

#[derive(Clone, Debug, Serialize)]
pub struct PortStatus {
    pub protocol: &'static str,
    pub connections: usize,
    /// How many there may be, without those of operators.
    pub connections_max: usize,
    /// Since the start.
    pub refused: Vec<RefusedConnections>,
}

/// Connections that were turned away or cut for one reason.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RefusedConnections {
    pub reason: &'static str,
    pub connections: u64,
}

/// What cannot be read is 0 or missing.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ProcessStatus {
    /// Since 1970.
    pub started_ms: i64,
    /// Processor time of all threads.
    pub cpu_ms: Option<u64>,
    /// Of one processor, over the last seconds.
    pub cpu_percent: u64,
    pub resident_bytes: u64,
    /// The memory that counts against the limit.
    pub memory_used_bytes: u64,
    /// Writes are refused above it.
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

/// What cannot be read is 0 or empty.
#[derive(Clone, Debug, Serialize)]
pub struct MachineStatus {
    pub hostname: String,
    /// Processors that this process may use.
    pub cpu_threads: u32,
    pub memory_bytes: u64,
    /// Where the data directory is.
    pub disk_free_bytes: u64,
}

impl NodeStatus {
    pub fn gather(source: &StatusSource) -> NodeStatus {
        NodeStatus {
            timestamp_us: clock::wall_us(),
            version: env!("CARGO_PKG_VERSION"),
            service: ServiceStatus::gather(&source.health),
            cluster: source.cluster.as_ref().map(|cluster| cluster.report()),
            calls: CallStatus::gather(
                &source.board,
                &source.router,
                &source.latency,
                &source.short_procedures,
            ),
            storage: StorageStatus::gather(&source.board, &source.router),
            exports: match source.replication.leadership().tenure {
                Some(_) => source.exports.status(&source.high_watermarks),
                None => Vec::new(),
            },
            backup: BackupStatus::gather(source),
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

impl BackupStatus {
    pub fn gather(source: &StatusSource) -> Option<BackupStatus> {
        let is_made_here =
            source.config.backup.to.is_some() && source.replication.leadership().tenure.is_some();
        is_made_here.then(|| source.backup.lock().clone())
    }
}

impl LogStatus {
    pub fn gather(board: &StatusBoard, config: &Config) -> LogStatus {
        let facts = board.log.lock().clone();
        LogStatus {
            bytes: facts.stats.bytes,
            segments: facts.stats.segments,
            spare_segments: facts.stats.spares,
            records: facts.stats.records,
            syncs: facts.syncs,
            sync_us: facts.sync_us,
            sync_interval_ms: config.sync_every().map_or(0, |every| every.as_millis() as u64),
        }
    }
}

impl PortsStatus {
    pub fn gather(ports: &Ports) -> PortsStatus {
        PortsStatus {
            volt: PortStatus::of(&ports.volt),
            http: PortStatus::of(&ports.http),
            kafka: PortStatus::of(&ports.kafka),
            postgres: PortStatus::of(&ports.postgres),
        }
    }

    pub fn all(&self) -> [&PortStatus; 4] {
        [&self.volt, &self.http, &self.kafka, &self.postgres]
    }
}

impl PortStatus {
    fn of(port: &Port) -> PortStatus {
        let refused = Reason::ALL
            .map(|reason| RefusedConnections { reason: reason.label(), connections: port.refused(reason) });
        PortStatus {
            protocol: port.protocol,
            connections: port.open(),
            connections_max: port.places(),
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
            cpu_threads: threads::processors(),
            memory_bytes: process::machine_bytes(),
            disk_free_bytes: usage::disk_free_bytes(&config.data_dir),
        }
    }
}
