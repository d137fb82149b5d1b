//! How the node is at one moment: plain values with their units in the names. Each part is gathered by
//! itself, for whoever wants no more, and all of them together are [`NodeStatus`]. Nothing here takes a lock
//! that an executor works under. Connections are not in it one by one, for there may be thousands:
//! [`Connections`](super::connections::Connections) lists them.
//!
//! It never knows: how it is shown.

use super::{calls::CallStatus, node::Shared, service::ServiceStatus, storage::StorageStatus};
use crate::{
    backup::continuous::BackupStatus,
    export::facts::PartitionExportStatus,
    node::status_board::{RecoveryFacts, SnapshotFacts},
    os::{clock, logging, process, threads, usage},
    peers::report::ClusterReport,
    ports::port::{Port, Reason},
    security::SecurityStatus,
    traces::TracesStatus,
};
use serde::Serialize;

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
    pub snapshots: SnapshotFacts,
    pub recovery: RecoveryFacts,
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
    pub fn gather(shared: &Shared) -> NodeStatus {
        NodeStatus {
            timestamp_us: clock::wall_us(),
            version: env!("CARGO_PKG_VERSION"),
            service: ServiceStatus::gather(shared),
            cluster: shared.cluster.as_ref().map(|cluster| cluster.report()),
            calls: CallStatus::gather(shared),
            storage: StorageStatus::gather(shared),
            exports: match shared.replication.leadership().tenure {
                Some(_) => shared.exports.status(&shared.high_watermarks),
                None => Vec::new(),
            },
            backup: BackupStatus::gather(shared),
            traces: shared.tracer.as_ref().map(|tracer| tracer.status()),
            log: LogStatus::gather(shared),
            snapshots: shared.board.snapshots.lock().clone(),
            recovery: shared.board.recovery.lock().clone(),
            ports: PortsStatus::gather(shared),
            security: shared.security.status(),
            process: ProcessStatus::gather(shared),
            machine: MachineStatus::gather(shared),
        }
    }
}

impl BackupStatus {
    pub fn gather(shared: &Shared) -> Option<BackupStatus> {
        let is_made_here =
            shared.config.backup.to.is_some() && shared.replication.leadership().tenure.is_some();
        is_made_here.then(|| shared.backup.lock().clone())
    }
}

impl LogStatus {
    pub fn gather(shared: &Shared) -> LogStatus {
        let facts = shared.board.log.lock().clone();
        LogStatus {
            bytes: facts.stats.bytes,
            segments: facts.stats.segments,
            spare_segments: facts.stats.spares,
            records: facts.stats.records,
            syncs: facts.syncs,
            sync_us: facts.sync_us,
            sync_interval_ms: shared.config.sync_every().map_or(0, |every| every.as_millis() as u64),
        }
    }
}

impl PortsStatus {
    pub fn gather(shared: &Shared) -> PortsStatus {
        let ports = &shared.ports;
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
    pub fn gather(shared: &Shared) -> ProcessStatus {
        ProcessStatus {
            started_ms: shared.started_ms,
            cpu_ms: process::cpu_ms(),
            cpu_percent: shared.cpu_load.percent(),
            resident_bytes: process::memory().resident_bytes,
            memory_used_bytes: shared.usage().used_bytes(shared.config.limits.memory_bytes),
            memory_limit_bytes: usage::memory_max(
                usage::usage(&shared.config.data_dir),
                shared.config.limits.memory_bytes,
            ),
            request_memory_bytes: shared.memory_pool.used(),
            request_memory_limit_bytes: shared.memory_pool.capacity(),
            request_memory_rejections: shared.memory_pool.rejections(),
            open_files: process::open_files(),
            open_files_max: process::open_files_max(),
            dropped_log_lines: logging::dropped_lines(),
        }
    }
}

impl MachineStatus {
    pub fn gather(shared: &Shared) -> MachineStatus {
        MachineStatus {
            hostname: process::hostname(),
            cpu_threads: threads::processors(),
            memory_bytes: process::machine_bytes(),
            disk_free_bytes: usage::disk_free_bytes(&shared.config.data_dir),
        }
    }
}
