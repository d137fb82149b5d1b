//! The metadata that a node advertises to its peers: its addresses, version and data settings.

use crate::{
    ports::listeners::Addresses,
    security::token_key::WrappingKey,
    settings::{self, replicated::DataConfig},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, net::SocketAddr};
use tollgate_config::Config;
use tollgate_engine::expiry::Retention;
use tollgate_registry::Registry;
use tollgate_schema::ddl;
use tollgate_sys::clock;

/// Incremented by each release that writes log entries the previous release cannot read. See
/// `docs/operations/upgrade.md`.
const CLUSTER_VERSION: u32 = 15;

/// A node's advertised metadata, fixed for the lifetime of its process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub member: u64,
    pub name: String,
    pub version: String,
    /// The highest cluster version that the node supports.
    pub cluster_version: u32,
    /// Process start time, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    pub peers: Endpoint,
    pub volt: Endpoint,
    pub http: Endpoint,
    pub kafka: Endpoint,
    /// The address advertised to Kafka clients.
    pub kafka_advertised: Endpoint,
    pub settings: DataSettings,
    /// Logical version of the node's schema and pack files. A node that starts with changed files sets it
    /// above that of every known node.
    pub(crate) schemas_edition: u64,
    /// The time at which any known node first started with these schema and pack files, in microseconds since
    /// the Unix epoch.
    pub schemas_given_us: i64,
    /// Checksum of the [`DataConfig`] in the node's configuration file.
    pub(crate) config_checksum: u32,
}

/// A host and port. The host name is resolved on every use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Endpoint { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Profile {
    pub fn new(
        member: u64,
        config: &Config,
        registry: &Registry,
        token_key: Option<&WrappingKey>,
        ports: Addresses,
        peers: SocketAddr,
    ) -> Profile {
        let host = &config.cluster.host;
        let endpoint = |address: SocketAddr| Endpoint {
            host: if host.is_empty() { address.ip().to_string() } else { host.clone() },
            port: address.port(),
        };
        let advertised =
            config.kafka.advertised_parts().map(|(host, port)| Endpoint { host: host.to_string(), port });

        Profile {
            member,
            name: config.cluster.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_string(),
            cluster_version: CLUSTER_VERSION,
            started_ms: clock::wall_us() / 1000,
            peers: endpoint(peers),
            volt: endpoint(ports.volt),
            http: endpoint(ports.http),
            kafka: endpoint(ports.kafka),
            kafka_advertised: advertised.unwrap_or_else(|| endpoint(ports.kafka)),
            settings: DataSettings::new(config, registry, token_key),
            schemas_edition: 0,
            schemas_given_us: 0,
            config_checksum: DataConfig::from_config(config).checksum(),
        }
    }
}

/// The settings that must be identical on all nodes, except during a rolling restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSettings {
    pub retention: Retention,
    /// A checksum for each group of settings, keyed by its user-facing name. Passwords are excluded.
    checksums: BTreeMap<String, u32>,
}

const SCHEMAS: &str = "schema and packs";
pub(super) const FOUR_EYES: &str = "four_eyes";
pub(super) const TOKEN_KEY: &str = "token key";

impl DataSettings {
    pub fn new(config: &Config, registry: &Registry, token_key: Option<&WrappingKey>) -> DataSettings {
        let exports = config.export.iter().map(|export| {
            let tables = export.is_lake().then_some((&export.packs, &export.tables, export.tables_every_ms));
            (
                &export.name,
                &export.streams,
                export.mode(),
                export.format(),
                &export.topic_prefix,
                &export.topics,
                tables,
            )
        });

        let imports = config.import.iter().map(|import| {
            (&import.name, &import.topic, import.target(), import.format, import.start, &import.options)
        });

        let users: Vec<_> = config.users.iter().map(|user| (&user.name, &user.roles)).collect();
        let parts = [
            ("partitions", config.partitions.to_string()),
            (SCHEMAS, ddl::render(registry.declared())),
            (FOUR_EYES, config.four_eyes.to_string()),
            (TOKEN_KEY, token_key.map_or("", WrappingKey::fingerprint).to_string()),
            ("limits.stream_rows", config.limits.stream_rows.to_string()),
            ("limits.webhook_backlog_rows", config.limits.webhook_backlog_rows.to_string()),
            ("[sessions]", format!("{} {}", config.sessions.keep_hours, config.sessions.rows)),
            ("[cell]", format!("{:?}", config.cell)),
            ("[[import]]", format!("{:?}", imports.collect::<Vec<_>>())),
            ("[[export]]", format!("{:?}", exports.collect::<Vec<_>>())),
            ("[[kafka.topics]]", format!("{:?}", config.kafka.topics)),
            ("[[users]]", format!("{users:?} {:?}", config.kafka.sasl)),
            ("security.groups", format!("{:?}", config.security.groups)),
        ];

        let checksums = parts.map(|(name, text)| (name.to_string(), crc32c::crc32c(text.as_bytes())));
        DataSettings { retention: settings::retention(config), checksums: checksums.into() }
    }

    /// Returns the names of the settings that differ.
    pub(crate) fn differences(&self, other: &DataSettings) -> Vec<String> {
        let differs =
            |name: &&String| other.checksums.get(*name).is_some_and(|sum| *sum != self.checksums[*name]);
        self.checksums.keys().filter(differs).cloned().collect()
    }

    pub(crate) fn has_same_schemas(&self, other: &DataSettings) -> bool {
        self.checksums.get(SCHEMAS) == other.checksums.get(SCHEMAS)
    }
}
