//! The server configuration (`tollgate.toml`) and the fixed [`limits`]. Unknown keys are errors, so that a
//! misspelled setting is not silently ignored.
//!
//! The configuration is plain data, which `tollgate_node::settings` converts to the types of other crates.
//! Code that runs for every request does not belong here.

mod backup;
mod cell;
mod cluster;
mod environment;
pub mod export;
pub mod import;
mod kafka;
pub mod limits;
mod load;
mod parse;
#[cfg(test)]
mod reference;
pub mod schema_registry;
mod security;
mod traces;
pub mod units;
mod validation;

pub use backup::{BackupConfig, BucketLocation, LocationError, S3Config, StorageLocation, StorageProvider};
pub use cell::CellConfig;
pub use cluster::{ClusterConfig, PeerTlsConfig};
pub use environment::{Override, VARIABLE_PREFIX};
pub use kafka::{KafkaConfig, Mechanism, TopicConfig};
pub use load::LogFormat;
pub use security::{ClientCertificateRule, OidcConfig, ProxyConfig, SecurityConfig, TlsConfig, UserConfig};
pub use traces::TracesConfig;
pub use validation::InvalidSetting;

use export::{self as export_config, ExportConfig};
use import::ImportConfig;
use schema_registry::SchemaRegistryConfig;
use serde::{Deserialize, de};
use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};
use tollgate_sys::usage;
use validation::require;

/// The point at which a transaction is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// After the write-ahead log (WAL) is flushed with `fdatasync`.
    #[default]
    Sync,
    /// After the WAL is written to the operating system. A process crash loses nothing, but a power failure
    /// or kernel crash loses up to `sync_interval_ms` of transactions.
    Async,
}

/// Whether a node serves the schemas, procedures and packs that are compiled into its binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum CompiledSchemas {
    /// The default if the key is omitted, because older configurations rely on it.
    Enabled,
    Disabled,
    /// An existing database or cluster keeps its current setting. A new database starts without the
    /// compiled-in metro example.
    Auto,
}

impl TryFrom<toml::Value> for CompiledSchemas {
    type Error = de::value::Error;

    fn try_from(value: toml::Value) -> Result<CompiledSchemas, Self::Error> {
        match value {
            toml::Value::Boolean(true) => Ok(CompiledSchemas::Enabled),
            toml::Value::Boolean(false) => Ok(CompiledSchemas::Disabled),
            toml::Value::String(text) if text == "auto" => Ok(CompiledSchemas::Auto),
            other => Err(de::Error::custom(format!("expected true, false or \"auto\", found {other}"))),
        }
    }
}

/// The contents of `tollgate.toml`. [`SAMPLE`] documents every key.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Whether the node may listen on non-loopback addresses without authentication or TLS.
    pub insecure: bool,
    #[serde(deserialize_with = "units::path")]
    pub data_dir: PathBuf,
    /// Whether to create a new database if `data_dir` is missing or empty.
    pub create_data_dir: bool,
    pub compiled_schemas: CompiledSchemas,
    /// DDL files, applied after the compiled-in schemas.
    #[serde(deserialize_with = "units::paths")]
    pub schema: Vec<PathBuf>,
    /// Rule pack directories.
    #[serde(deserialize_with = "units::paths")]
    pub packs: Vec<PathBuf>,
    /// Whether changed schemas and packs may delete or orphan stored data at startup.
    pub allow_breaking_changes: bool,
    /// Whether a rule change on a running server requires a second user's approval.
    pub four_eyes: bool,
    /// File that contains the token key. Empty if unused.
    #[serde(deserialize_with = "units::path")]
    pub token_key_file: PathBuf,
    /// Shell command that prints the token key. Empty if unused.
    pub token_key_command: String,
    #[serde(deserialize_with = "units::milliseconds")]
    pub token_key_timeout_ms: u64,
    /// The encrypted data key of another database, whose tokens this one shares. Empty if unused.
    pub token_data_key: String,
    /// Partition count, fixed when the database is created.
    pub partitions: u16,
    /// Number of executor threads. 0 selects three quarters of the CPU cores, rounded up.
    pub executors: usize,
    /// Number of network threads. 0 derives it from the number of executors.
    pub network_threads: usize,
    /// Whether to pin the first network thread to the first core. That core is then shared with the first
    /// executor, while the log thread and the other network threads and executors avoid it.
    pub net_core: bool,
    pub durability: Durability,
    #[serde(deserialize_with = "units::milliseconds")]
    pub sync_interval_ms: u64,
    pub log_format: LogFormat,
    pub listen: Listen,
    pub tls: TlsConfig,
    pub security: SecurityConfig,
    pub cluster: ClusterConfig,
    pub cell: CellConfig,
    pub http: HttpConfig,
    pub limits: Limits,
    pub sessions: SessionConfig,
    pub procedures: ProceduresConfig,
    pub snapshot: SnapshotConfig,
    pub log: LogConfig,
    pub backup: BackupConfig,
    pub traces: TracesConfig,
    pub memory: MemoryConfig,
    pub kafka: KafkaConfig,
    pub users: Vec<UserConfig>,
    pub schema_registry: SchemaRegistryConfig,
    pub import: Vec<ImportConfig>,
    pub export: Vec<ExportConfig>,
    /// Warnings about the file and the environment, which the server logs at startup.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The keys that environment variables have set.
    #[serde(skip)]
    pub overrides: Vec<Override>,
}

/// Listen addresses of the client ports.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Listen {
    #[serde(deserialize_with = "units::address")]
    pub volt: SocketAddr,
    #[serde(deserialize_with = "units::address")]
    pub http: SocketAddr,
    #[serde(deserialize_with = "units::address")]
    pub kafka: SocketAddr,
    /// PostgreSQL address. `None` selects loopback port 5432, or a free port if 5432 is in use.
    #[serde(deserialize_with = "units::some_address")]
    pub postgres: Option<SocketAddr>,
    /// Host names accepted in HTTP requests, in addition to IP addresses and `localhost`.
    pub names: Vec<String>,
}

/// HTTP port settings.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// Whether the VoltDB JSON API supports JSONP, which lets any website read its responses.
    pub jsonp: bool,
}

/// Configurable resource limits.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of connections per port.
    pub connections: usize,
    /// Maximum number of connections per port from one remote address. 0 selects half of `connections`.
    pub connections_per_address: usize,
    /// Limit on resident memory, excluding mapped files. 0 selects 80% of the machine's or cgroup's.
    #[serde(deserialize_with = "units::bytes")]
    pub memory_bytes: u64,
    /// Minimum free space on the data directory's file system.
    #[serde(deserialize_with = "units::bytes")]
    pub disk_free_bytes: u64,
    /// Rows retained per stream and partition. 0 means no limit.
    pub stream_rows: u64,
    /// Pending webhook messages per event type and partition, beyond which the oldest can be dropped. 0 means
    /// no limit.
    pub webhook_backlog_rows: u64,
    /// Limit on the total size of the stored model files.
    #[serde(deserialize_with = "units::bytes")]
    pub model_bytes: u64,
    /// The longest timeout that a client can set for an ad hoc SQL statement. 0 means no limit.
    #[serde(deserialize_with = "units::milliseconds")]
    pub sql_timeout_ms: u64,
    /// CPU time for which ad hoc SQL or DDL can keep procedure calls waiting. 0 means no limit.
    #[serde(deserialize_with = "units::milliseconds")]
    pub sql_blocking_ms: u64,
    /// Maximum rows that a schema change can read from disk while it blocks all calls. 0 means no limit.
    pub schema_change_disk_rows: u64,
    /// Maximum rows that a stored procedure or SQL write can read from disk. Each lookup counts as 8 rows.
    /// 0 means no limit.
    pub transaction_disk_rows: u64,
}

/// Retention of the responses that are stored for idempotency keys.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionConfig {
    #[serde(deserialize_with = "units::hours")]
    pub keep_hours: u32,
    /// The responses per partition that are also stored for the previous release during a rolling upgrade.
    pub rows: u64,
}

/// Time limits for procedure calls.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProceduresConfig {
    /// Time after which a call is canceled and rolled back. 0 means no limit.
    #[serde(deserialize_with = "units::milliseconds")]
    pub time_limit_ms: u64,
    /// Overrides of `time_limit_ms`, keyed by procedure name.
    pub time_limits_ms: BTreeMap<String, Milliseconds>,
}

/// A duration in milliseconds, deserialized from a number or from a string with a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Milliseconds(#[serde(deserialize_with = "units::milliseconds")] pub u64);

impl Default for ProceduresConfig {
    fn default() -> ProceduresConfig {
        ProceduresConfig { time_limit_ms: 10_000, time_limits_ms: BTreeMap::new() }
    }
}

/// Snapshot settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotConfig {
    /// WAL growth that triggers a snapshot. The WAL is retained back to the second most recent snapshot.
    #[serde(deserialize_with = "units::bytes")]
    pub log_bytes: u64,
    /// Write rate limit, which protects WAL sync latency. 0 means no limit. On-demand backups are sent at a
    /// quarter of this rate.
    #[serde(deserialize_with = "units::bytes")]
    pub bytes_per_second: u64,
    /// Size per partition below which a tiered table stays in memory and in the snapshot file.
    #[serde(deserialize_with = "units::bytes")]
    pub inline_bytes: u64,
    /// Read rate limit of the scrub, which verifies files in the background. 0 disables it.
    #[serde(deserialize_with = "units::bytes")]
    pub scrub_bytes_per_second: u64,
    /// Pause before each pass of the scrub.
    #[serde(deserialize_with = "units::milliseconds")]
    pub scrub_pause_ms: u64,
}

/// Memory allocation settings.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MemoryConfig {
    /// Heap memory to prefault at startup, in addition to the recovered data.
    #[serde(deserialize_with = "units::bytes")]
    pub ready_bytes: u64,
}

/// Write-ahead log settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    #[serde(deserialize_with = "units::bytes")]
    pub segment_bytes: u64,
    /// Number of segments to preallocate at startup. More are allocated while the node runs.
    pub ready_segments: usize,
    /// Time to wait for more transactions before each write to the log.
    #[serde(deserialize_with = "units::microseconds")]
    pub commit_delay: Duration,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            insecure: false,
            data_dir: PathBuf::from("tollgate-data"),
            create_data_dir: false,
            compiled_schemas: CompiledSchemas::Enabled,
            schema: Vec::new(),
            packs: Vec::new(),
            allow_breaking_changes: false,
            four_eyes: false,
            token_key_file: PathBuf::new(),
            token_key_command: String::new(),
            token_key_timeout_ms: 30_000,
            token_data_key: String::new(),
            partitions: 4,
            executors: 0,
            network_threads: 0,
            net_core: false,
            durability: Durability::Sync,
            sync_interval_ms: 200,
            log_format: LogFormat::Text,
            listen: Listen::default(),
            tls: TlsConfig::default(),
            security: SecurityConfig::default(),
            cluster: ClusterConfig::default(),
            cell: CellConfig::default(),
            http: HttpConfig::default(),
            limits: Limits::default(),
            sessions: SessionConfig::default(),
            procedures: ProceduresConfig::default(),
            snapshot: SnapshotConfig::default(),
            log: LogConfig::default(),
            backup: BackupConfig::default(),
            traces: TracesConfig::default(),
            memory: MemoryConfig::default(),
            kafka: KafkaConfig::default(),
            users: Vec::new(),
            schema_registry: SchemaRegistryConfig::default(),
            import: Vec::new(),
            export: Vec::new(),
            warnings: Vec::new(),
            overrides: Vec::new(),
        }
    }
}

impl Listen {
    /// Returns the configured PostgreSQL address, or the default.
    pub fn postgres_address(&self) -> SocketAddr {
        self.postgres.unwrap_or(([127, 0, 0, 1], 5432).into())
    }

    pub fn set_postgres_port(&mut self, port: u16) {
        self.postgres = Some(SocketAddr::new(self.postgres_address().ip(), port));
    }
}

impl Default for Listen {
    fn default() -> Listen {
        let local = |port| ([127, 0, 0, 1], port).into();
        Listen {
            volt: local(21212),
            http: local(8080),
            kafka: local(9092),
            postgres: None,
            names: Vec::new(),
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: crate::limits::CONNECTIONS_MAX,
            connections_per_address: 0,
            memory_bytes: 0,
            disk_free_bytes: 1 << 30,
            stream_rows: 1_000_000,
            webhook_backlog_rows: 0,
            model_bytes: 1 << 30,
            sql_timeout_ms: 600_000,
            sql_blocking_ms: 500,
            schema_change_disk_rows: 250_000,
            transaction_disk_rows: 1_000_000,
        }
    }
}

impl Default for SessionConfig {
    fn default() -> SessionConfig {
        SessionConfig { keep_hours: 24, rows: 250_000 }
    }
}

impl Default for SnapshotConfig {
    fn default() -> SnapshotConfig {
        SnapshotConfig {
            log_bytes: 2 << 30,
            bytes_per_second: 200 << 20,
            inline_bytes: 64 << 10,
            scrub_bytes_per_second: 4 << 20,
            scrub_pause_ms: 60_000,
        }
    }
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig { segment_bytes: 64 << 20, ready_segments: 1, commit_delay: Duration::ZERO }
    }
}

/// The configuration that `tollgate init` writes, with a description and default for every key. It is also
/// the source of docs/reference/configuration.md.
pub const SAMPLE: &str = include_str!("sample.toml");

impl Config {
    fn check(&self) -> Result<(), InvalidSetting> {
        let Config { partitions, log, .. } = self;
        require!(
            ["partitions"],
            (1..=256).contains(partitions),
            "partitions must be from 1 to 256, not {partitions}"
        );
        let threads = self.network_threads;
        require!(["network_threads"], threads <= 256, "network_threads must be from 0 to 256, not {threads}");
        require!(
            ["data_dir"],
            !self.data_dir.as_os_str().is_empty(),
            "data_dir is empty; specify a directory"
        );
        require!(
            ["token_key_file", "token_key_command"],
            self.token_key_file.as_os_str().is_empty() || self.token_key_command.is_empty(),
            "token_key_file and token_key_command are both set; remove one of them"
        );
        require!(
            ["limits.connections"],
            self.limits.connections > 0,
            "limits.connections must be at least 1"
        );

        for name in &self.listen.names {
            let is_name =
                name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
            require!(
                ["listen.names"],
                is_name && !name.is_empty(),
                "listen.names: {name:?} must be a host name without a scheme or port, such as \
                 \"risk-1.example\""
            );
        }

        let LogConfig { segment_bytes, ready_segments, commit_delay } = log;
        require!(
            ["log.commit_delay"],
            *commit_delay <= Duration::from_millis(100),
            "log.commit_delay must be at most \"100ms\", not {commit_delay:?}"
        );
        require!(
            ["log.ready_segments"],
            *ready_segments <= 1024,
            "log.ready_segments must be at most 1024, not {ready_segments}"
        );
        require!(
            ["log.segment_bytes"],
            *segment_bytes >= 1 << 20,
            "log.segment_bytes must be at least \"1MiB\", not {segment_bytes}"
        );

        kafka::check(&self.kafka, self.is_encrypted())?;
        self.check_security()?;
        self.schema_registry.check()?;
        self.backup.check()?;
        self.traces.check()?;
        self.cell.check()?;
        import::check(&self.import)?;
        export_config::check(&self.export)
    }

    /// Returns the WAL sync interval, or `None` if every append is synced.
    pub fn sync_every(&self) -> Option<Duration> {
        match self.durability {
            Durability::Sync => None,
            Durability::Async => Some(Duration::from_millis(self.sync_interval_ms)),
        }
    }

    /// Returns the number of network threads to start.
    pub fn network_thread_count(&self) -> usize {
        match (self.network_threads, self.executor_count()) {
            // On a small machine, a second thread would only compete with the executors and the log thread.
            (0, ..=2) => 1,
            (0, executors @ 3..=4) => executors,
            (0, executors) => (executors / 2).clamp(4, 16),
            (requested, _) => requested,
        }
    }

    /// Returns the number of file descriptors to reserve for each of the four client ports, beyond
    /// `limits.connections`. The runtime of each additional network thread uses four.
    pub fn extra_files_per_port(&self) -> usize {
        limits::EXTRA_CONNECTIONS + self.network_thread_count() - 1
    }

    /// Returns the number of executor threads to start, at most one per partition.
    pub fn executor_count(&self) -> usize {
        self.requested_executors().clamp(1, usize::from(self.partitions))
    }

    /// Returns a partition count for a new database that lets this machine's executors run in parallel.
    ///
    /// The result must be written to the configuration. The default of `partitions` is a constant, so that
    /// one file means the same on every machine.
    pub fn recommended_partitions(&self) -> u16 {
        // Empty partitions may take a quarter of the memory.
        let limit_bytes = usage::memory_max(usage::usage(&self.data_dir), self.limits.memory_bytes);
        let affordable = (limit_bytes / 4 / limits::EMPTY_PARTITION_BYTES).clamp(4, u16::MAX.into());
        partitions_for(self.requested_executors()).min(1 << affordable.ilog2())
    }

    fn requested_executors(&self) -> usize {
        // Cache the count at startup, because a later caller may be pinned to a single core.
        static CORES: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
        let cores = *CORES.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from));
        if self.executors == 0 { cores - cores / 4 } else { self.executors }
    }
}

/// Returns the smallest power of two from 4 to 128 at which `executors` threads find work.
///
/// A decision with three entities locks four random partitions: one per entity and one for its ID. While the
/// other executors are busy, they hold about `4 * (executors - 1)` of `n` partitions, so a waiting decision
/// can start with probability `(1 - 4 * (executors - 1) / n)^4`. An executor takes any waiting decision that
/// can start, so one in four suffices. That requires `n >= 4 / (1 - 0.25^0.25) * (executors - 1)`, or 14
/// partitions for each executor after the first.
///
/// Each partition also costs memory, files and scheduling time, hence the upper limit.
fn partitions_for(executors: usize) -> u16 {
    const PER_EXECUTOR: usize = 14;

    let needed = executors.saturating_sub(1).saturating_mul(PER_EXECUTOR);
    (needed.clamp(4, 128) as u16).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_count_grows_with_the_executors() {
        assert_eq!([1, 2, 3, 4, 5, 6, 10, 96].map(partitions_for), [4, 16, 32, 64, 64, 128, 128, 128]);

        for executors in 2..=10 {
            let held = 4.0 * (executors - 1) as f64;
            assert!((1.0 - held / f64::from(partitions_for(executors))).powi(4) >= 0.25);
        }
    }

    #[test]
    fn sample_matches_defaults() {
        let sample: Config = toml::from_str(SAMPLE).expect("the sample parses");
        let expected = Config { compiled_schemas: CompiledSchemas::Disabled, ..Config::default() };
        assert_eq!(format!("{sample:?}"), format!("{expected:?}"));
    }
}
