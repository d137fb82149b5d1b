//! Server metadata as plain values, from which the system tables are built. Lists that a response does not
//! use may be left empty.

use serde::{Deserialize, Serialize};
use tollgate_schema::types::Type;

/// The cluster's nodes and partition leaders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterInfo {
    pub cluster_id: u8,
    /// The time of the cluster's first start. It is the same on all nodes and is sent in the login response.
    pub start_ms: i64,
    /// The node that coordinates multi-partition transactions.
    pub coordinator: i32,
    /// The number of replicas of each partition, minus one.
    pub k_factor: u16,
    /// Whether clients must authenticate.
    pub is_secured: bool,
    pub nodes: Vec<NodeInfo>,
    /// Indexed by partition number.
    pub partitions: Vec<PartitionInfo>,
}

/// The placement of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The leader node.
    pub leader: i32,
    /// The nodes that hold a replica, including the leader.
    pub replicas: Vec<i32>,
}

/// The addresses, version and resources of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    pub host_id: i32,
    pub hostname: String,
    /// The address advertised to clients.
    pub ip_address: String,
    /// The interface that its ports listen on, or empty for all interfaces.
    pub client_interface: String,
    pub client_port: u16,
    pub admin_port: u16,
    pub http_port: u16,
    pub kafka_port: u16,
    pub internal_port: u16,
    /// The server version, such as `1.2.3`.
    pub version: String,
    pub build: String,
    pub start_ms: i64,
    /// `RUNNING` or `PAUSED`.
    pub state: String,
    pub cpu_threads: u32,
    pub memory_kb: u64,
    pub data_dir: String,
}

/// A procedure that clients can call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcedureInfo {
    pub name: String,
    pub read_only: bool,
    pub routing: Routing,
    pub params: Vec<ParamInfo>,
}

/// A procedure parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParamInfo {
    pub name: String,
    pub param_type: Type,
    pub array: bool,
    /// Whether the parameter is declared with a `DEFAULT` expression.
    pub has_default: bool,
    /// Whether the procedure reads strings with PostgreSQL's input functions.
    pub has_postgres_input: bool,
}

/// The way calls to a procedure are routed to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routing {
    /// Runs on the partition that owns the key in this zero-based parameter.
    Partitioned { parameter: usize },
    /// Runs on the partition that the caller specifies.
    Directed,
    /// Runs on all partitions as one transaction.
    Everywhere,
}

/// The `@Statistics` data of one node. Nodes exchange it as JSON, so field names must not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStats {
    /// The collection time, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    pub host_id: i32,
    pub hostname: String,
    pub tables: Vec<TableStats>,
    pub indexes: Vec<IndexStats>,
    pub procedures: Vec<ProcedureStats>,
    pub initiators: Vec<InitiatorStats>,
    pub memory: MemoryStats,
    pub latency: Vec<LatencyStats>,
    pub connections: Vec<ConnectionStats>,
    pub limits: LimitStats,
    pub log: LogStats,
    pub cpu_percent: i64,
    pub executors: Vec<ExecutorStats>,
    pub ttl: Vec<TtlStats>,
    pub snapshots: Vec<SnapshotStats>,
}

/// The size of a table, stream or view in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableStats {
    pub partition: u16,
    pub name: String,
    pub is_stream: bool,
    pub rows: u64,
    pub allocated_bytes: u64,
    pub fixed_bytes: u64,
    pub tail_bytes: u64,
}

/// The size of an index in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexStats {
    pub partition: u16,
    pub name: String,
    pub table: String,
    pub is_unique: bool,
    pub is_ordered: bool,
    pub entries: u64,
    pub bytes: u64,
}

/// The execution statistics of a procedure in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcedureStats {
    pub partition: u16,
    pub name: String,
    pub calls: u64,
    /// The number of calls whose duration was measured.
    pub timed_calls: u64,
    pub min_ns: u64,
    pub max_ns: u64,
    /// The total duration of the timed calls.
    pub total_ns: u64,
    pub result_bytes: SizeStats,
    pub parameter_bytes: SizeStats,
    pub aborts: u64,
    pub failures: u64,
    pub transactional: bool,
}

/// The minimum, maximum and mean size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SizeStats {
    pub min: u32,
    pub max: u32,
    pub mean: u32,
}

/// The statistics of one connection's calls to one procedure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InitiatorStats {
    pub connection_id: i64,
    pub hostname: String,
    pub procedure: String,
    pub calls: u64,
    pub mean_ms: u32,
    pub min_ms: u32,
    pub max_ms: u32,
    pub aborts: u64,
    pub failures: u64,
}

/// The memory usage of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryStats {
    pub resident_bytes: u64,
    pub fixed_bytes: u64,
    pub allocated_bytes: u64,
    pub index_bytes: u64,
    pub tail_bytes: u64,
    pub rows: u64,
    pub physical_bytes: u64,
}

/// Call latency percentiles over a completed sampling interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LatencyStats {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    pub interval_ms: u32,
    pub calls: u64,
    pub p50_us: u64,
    pub p95_us: u64,
    pub p99_us: u64,
    pub p99_9_us: u64,
    pub p99_99_us: u64,
    pub p99_999_us: u64,
    pub max_us: u64,
}

/// The traffic and backlog of a client connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectionStats {
    pub connection_id: i64,
    pub hostname: String,
    pub is_admin: bool,
    pub request_bytes_waiting: u64,
    pub responses_waiting: u64,
    pub calls_waiting: u64,
    pub bytes_read: u64,
    pub messages_read: u64,
    pub bytes_written: u64,
    pub messages_written: u64,
}

/// File descriptor and connection usage, with their limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitStats {
    pub files_max: u32,
    pub files_open: u32,
    pub connections_max: u32,
    pub connections_open: u32,
    pub connections_accepted: u32,
    pub connections_refused: u32,
}

/// Write-ahead log statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogStats {
    /// Bytes that have been appended but are not yet durable.
    pub bytes_waiting: u64,
    pub calls_waiting: u64,
    pub segments: u32,
    pub segments_in_use: u32,
    pub sync_interval_ms: u32,
}

/// The queue and idle time statistics of an executor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecutorStats {
    pub partition: u16,
    pub queue_depth: u32,
    pub polls: u64,
    pub mean_wait_us: u64,
    pub max_wait_us: u64,
    /// The number of idle periods.
    pub idle_count: u64,
    pub idle_percent: f64,
    pub mean_idle_us: u64,
    pub min_idle_us: u64,
    pub max_idle_us: u64,
    pub idle_deviation_us: u64,
}

/// The TTL expiry statistics of a table in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TtlStats {
    pub partition: u16,
    pub table: String,
    pub rows_deleted: u64,
    pub rows_deleted_last_round: u64,
    pub rows_remaining: u64,
    pub last_round_ms: i64,
}

/// A completed or in-progress snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotStats {
    pub table: String,
    pub path: String,
    pub file: String,
    pub name: String,
    pub transaction_id: i64,
    pub start_ms: i64,
    /// The completion time, or 0 while in progress.
    pub end_ms: i64,
    pub bytes: u64,
    pub succeeded: bool,
}
