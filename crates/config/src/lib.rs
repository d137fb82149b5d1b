//! The server configuration (`tollgate.toml`) and the fixed [`limits`]. Unknown keys are errors, so that a
//! misspelled setting is not silently ignored.

mod backup;
mod cluster;
pub mod export;
mod kafka;
pub mod limits;
pub mod packs;
mod parse;
pub mod replicated;
pub mod schema_registry;
mod security;
mod tokens;
mod traces;
pub mod units;

pub use backup::{BackupConfig, S3Config, StorageLocation};
pub use cluster::{ClusterConfig, PeerTlsConfig};
pub use kafka::{KafkaConfig, Mechanism, TopicConfig};
pub use security::{ClientCertificateRule, OidcConfig, ProxyConfig, SecurityConfig, TlsConfig, UserConfig};
pub use traces::TracesConfig;

use export::{self as export_config, ExportConfig};
use schema_registry::SchemaRegistryConfig;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tollgate_engine::expiry::{ExportRetention, Retention};

/// When a reply may leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// After fdatasync of the log.
    #[default]
    Sync,
    /// After the log was written to the operating system. A crash of the process loses nothing; a power cut
    /// or a crash of the machine loses up to the last `sync_interval_ms`.
    Async,
}

/// Whether a node serves the schemas, procedures and packs that are compiled into its binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum CompiledSchemas {
    /// Also the value for a file without the key, because older configurations rely on it.
    Enabled,
    Disabled,
    /// An existing database or cluster keeps its setting. A new one does not get the metro example.
    Auto,
}

impl TryFrom<toml::Value> for CompiledSchemas {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<CompiledSchemas, String> {
        match value {
            toml::Value::Boolean(true) => Ok(CompiledSchemas::Enabled),
            toml::Value::Boolean(false) => Ok(CompiledSchemas::Disabled),
            toml::Value::String(text) if text == "auto" => Ok(CompiledSchemas::Auto),
            other => Err(format!("expected true, false or \"auto\", found {other}")),
        }
    }
}

/// Everything that can be set.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Listens beyond this machine although it has no user, or no TLS.
    pub insecure: bool,
    #[serde(deserialize_with = "units::path")]
    pub data_dir: PathBuf,
    /// Makes the directory if there is none, or an empty one.
    pub create_data_dir: bool,
    pub compiled_schemas: CompiledSchemas,
    /// Files of DDL with tables of the node's own, behind those that are compiled in.
    #[serde(deserialize_with = "units::paths")]
    pub schema: Vec<PathBuf>,
    /// Folders with packs of rules.
    #[serde(deserialize_with = "units::paths")]
    pub packs: Vec<PathBuf>,
    /// Rules change on a running server only when two people ask for the same.
    pub four_eyes: bool,
    /// The file with the key that tokens are made with; empty: there is none.
    #[serde(deserialize_with = "units::path")]
    pub token_key_file: PathBuf,
    /// Fixed when the data directory is made.
    pub partitions: u16,
    /// Executor threads; 0: three quarters of the cores, rounded up.
    pub executors: usize,
    /// The net thread has the first core for itself: the log thread and all executors but the first keep off
    /// it.
    pub net_core: bool,
    pub durability: Durability,
    #[serde(deserialize_with = "units::milliseconds")]
    pub sync_interval_ms: u64,
    pub listen: Listen,
    pub tls: TlsConfig,
    pub security: SecurityConfig,
    pub cluster: ClusterConfig,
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
    pub export: Vec<ExportConfig>,
    /// Warnings from parsing the file, which the server logs at startup.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// Where the front ends listen.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Listen {
    #[serde(deserialize_with = "units::address")]
    pub volt: SocketAddr,
    #[serde(deserialize_with = "units::address")]
    pub http: SocketAddr,
    #[serde(deserialize_with = "units::address")]
    pub kafka: SocketAddr,
    /// `None`: the usual port on the loopback address, or a free one if that is taken.
    #[serde(deserialize_with = "units::some_address")]
    pub postgres: Option<SocketAddr>,
    /// Names of this node by which HTTP is asked, beside its addresses and `localhost`.
    pub names: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// Pages of any site may read by `jsonp` over VoltDB's JSON interface.
    pub jsonp: bool,
}

/// Beyond these, writes are refused with a clear status.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Over each port.
    pub connections: usize,
    /// Of those, from one address beyond this machine; 0: half of them.
    pub connections_per_address: usize,
    /// Resident memory of the process, without mapped files; 0: four fifths of the machine's.
    #[serde(deserialize_with = "units::bytes")]
    pub memory_bytes: u64,
    /// Free space that is left alone in the file system of the data directory.
    #[serde(deserialize_with = "units::bytes")]
    pub disk_free_bytes: u64,
    /// Rows a stream keeps in each partition before the oldest are trimmed.
    pub stream_rows: u64,
}

/// Replies that are kept for idempotency keys.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionConfig {
    #[serde(deserialize_with = "units::hours")]
    pub keep_hours: u32,
    /// In each partition; the oldest makes room.
    pub rows: u64,
}

/// How long a call may take.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProceduresConfig {
    /// Then it is ended and undone; 0: never.
    #[serde(deserialize_with = "units::milliseconds")]
    pub time_limit_ms: u64,
    /// The same for some procedures, by their names.
    pub time_limits_ms: BTreeMap<String, Milliseconds>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Milliseconds(#[serde(deserialize_with = "units::milliseconds")] pub u64);

impl Default for ProceduresConfig {
    fn default() -> ProceduresConfig {
        ProceduresConfig { time_limit_ms: 10_000, time_limits_ms: BTreeMap::new() }
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotConfig {
    /// A snapshot is taken when the log has grown by this much since the last one. The log is kept back to
    /// the one before that.
    #[serde(deserialize_with = "units::bytes")]
    pub log_bytes: u64,
    /// Written at most this fast, so that the log's syncs stay quick; 0: no limit. Backups are sent at a
    /// quarter of it.
    #[serde(deserialize_with = "units::bytes")]
    pub bytes_per_second: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MemoryConfig {
    /// Heap memory to prefault at startup, in addition to the recovered data.
    #[serde(deserialize_with = "units::bytes")]
    pub ready_bytes: u64,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    #[serde(deserialize_with = "units::bytes")]
    pub segment_bytes: u64,
    /// Empty segments that are there before the node serves; more are made while it does.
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
            four_eyes: false,
            token_key_file: PathBuf::new(),
            partitions: 4,
            executors: 0,
            net_core: false,
            durability: Durability::Sync,
            sync_interval_ms: 200,
            listen: Listen::default(),
            tls: TlsConfig::default(),
            security: SecurityConfig::default(),
            cluster: ClusterConfig::default(),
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
            export: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

impl Listen {
    /// Where PostgreSQL's clients are expected.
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
        }
    }
}

impl Default for SessionConfig {
    fn default() -> SessionConfig {
        SessionConfig { keep_hours: 24, rows: crate::limits::SESSIONS_MAX }
    }
}

impl Default for SnapshotConfig {
    fn default() -> SnapshotConfig {
        SnapshotConfig { log_bytes: 2 << 30, bytes_per_second: 200 << 20 }
    }
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig { segment_bytes: 64 << 20, ready_segments: 1, commit_delay: Duration::ZERO }
    }
}

/// What `tollgate init` writes: every key with its default, and what it is for.
pub const SAMPLE: &str = include_str!("sample.toml");

impl Config {
    /// Reads a file; the error names the file and the place.
    pub fn read(path: &Path) -> anyhow::Result<Config> {
        let text = std::fs::read_to_string(path)
            .map_err(|e| anyhow::anyhow!("{}: {e} (`tollgate init` writes a sample)", path.display()))?;
        Config::parse(&text).map_err(|e| anyhow::anyhow!("{}: {e}", path.display()))
    }

    /// Reads a file's text; the error names the place.
    pub fn parse(text: &str) -> anyhow::Result<Config> {
        let config = parse::parse(text).map_err(|error| anyhow::anyhow!(error))?;
        config.check()?;
        Ok(config)
    }

    fn check(&self) -> anyhow::Result<()> {
        let Config { partitions, log, .. } = self;
        anyhow::ensure!((1..=256).contains(partitions), "partitions must be from 1 to 256, not {partitions}");
        anyhow::ensure!(self.limits.connections > 0, "limits.connections must be at least 1");
        for name in &self.listen.names {
            let is_name = name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
            anyhow::ensure!(
                is_name && !name.is_empty(),
                "listen.names: {name:?} must be the name of a host alone, as in \"risk-1.example\""
            );
        }
        let LogConfig { segment_bytes, ready_segments, commit_delay } = log;
        anyhow::ensure!(
            *commit_delay <= Duration::from_millis(100),
            "log.commit_delay must be at most \"100ms\", not {commit_delay:?}"
        );
        anyhow::ensure!(
            *ready_segments <= 1024,
            "log.ready_segments must be at most 1024, not {ready_segments}"
        );
        anyhow::ensure!(
            *segment_bytes >= 1 << 20,
            "log.segment_bytes must be at least \"1MiB\", not {segment_bytes}"
        );
        kafka::check(&self.kafka, self.is_encrypted())?;
        self.check_security()?;
        self.schema_registry.check()?;
        self.backup.check()?;
        self.traces.check()?;
        export_config::check(&self.export)
    }

    /// How often the log is synced if not with each append.
    pub fn sync_every(&self) -> Option<Duration> {
        match self.durability {
            Durability::Sync => None,
            Durability::Async => Some(Duration::from_millis(self.sync_interval_ms)),
        }
    }

    /// What expiry goes by.
    pub fn retention(&self) -> Retention {
        const HOUR_US: i64 = 3_600_000_000;
        let sessions_us = i64::from(self.sessions.keep_hours) * HOUR_US;
        let of_export = |export: &ExportConfig| {
            let (export, backlog_rows_max) = (export.name.clone(), export.backlog_rows_max);
            move |stream: &String| ExportRetention {
                export: export.clone(),
                stream: stream.to_uppercase(),
                backlog_rows_max,
            }
        };
        let exports = self.export.iter().flat_map(|export| export.streams.iter().map(of_export(export)));
        let stream_rows = if self.limits.stream_rows == 0 { u64::MAX } else { self.limits.stream_rows };
        Retention { stream_rows, sessions_us, exports: exports.collect() }
    }

    /// Executor threads to start.
    pub fn executor_count(&self) -> usize {
        // They are counted at the start: a thread that asks later may keep to one of them.
        static CORES: std::sync::OnceLock<usize> = std::sync::OnceLock::new();
        let cores = *CORES.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from));
        let wanted = if self.executors == 0 { cores - cores / 4 } else { self.executors };
        wanted.clamp(1, usize::from(self.partitions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_stream_rows_means_unlimited() {
        assert_eq!(Config::parse("[limits]\nstream_rows = 0").unwrap().retention().stream_rows, u64::MAX);
    }

    #[test]
    fn the_sample_is_the_default() {
        let sample: Config = toml::from_str(SAMPLE).expect("the sample parses");
        let expected = Config { compiled_schemas: CompiledSchemas::Disabled, ..Config::default() };
        assert_eq!(format!("{sample:?}"), format!("{expected:?}"));
    }

    #[test]
    fn the_examples_of_the_sample_work_when_their_comment_signs_are_taken_away() {
        // Of an example: a heading, a key, or a comment in it.
        let is_example = |line: &str| {
            let key = line.split_once(" = ").map(|(key, _)| key);
            let is_key = key.is_some_and(|key| key.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'));
            is_key || line.starts_with("[[") || line.starts_with("# ")
        };
        let uncommented =
            |line: &'static str| line.strip_prefix("# ").filter(|rest| is_example(rest)).unwrap_or(line);
        let text: Vec<&str> = SAMPLE.lines().map(uncommented).collect();
        // The registry's password needs its address and a user.
        let text = text.join("\n").replacen("\nurl = \"\"", "\nurl = \"http://registry:8081\"", 1);
        let text = text.replacen("user = \"\"", "user = \"gate\"", 1);
        let config = Config::parse(&text).unwrap();
        assert_eq!((config.kafka.topics.len(), config.users.len(), config.export.len()), (2, 1, 2));
        let export = &config.export[0];
        assert_eq!((export.streams.len(), export.topics.len(), export.properties.len()), (2, 1, 2));
        assert_eq!(config.users[0].roles, ["admin"]);
    }
}
