//! What a node says of itself to the others: where it is, and what its own files say about the data.

use crate::ports::listeners::Addresses;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, net::SocketAddr};
use tollgate_config::{Config, replicated::DataConfig};
use tollgate_engine::expiry::Retention;
use tollgate_registry::Registry;
use tollgate_schema::ddl;
use tollgate_sys::clock;

/// Grows with each release that can write into the log what the one before can't read (docs/operations/upgrade.md).
const CLUSTER_VERSION: u32 = 2;

/// One node. It stays the same as long as its process runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub member: u64,
    pub name: String,
    pub version: String,
    /// The newest cluster version that its program knows; 0 of programs from before there were any.
    #[serde(default)]
    pub cluster_version: u32,
    /// When its process began, in milliseconds since 1970.
    #[serde(default)]
    pub started_ms: i64,
    /// It takes the clients of other nodes at its peers' port.
    #[serde(default)]
    pub(crate) takes_relays: bool,
    pub peers: Endpoint,
    pub volt: Endpoint,
    pub http: Endpoint,
    pub kafka: Endpoint,
    /// What Kafka clients are told.
    pub kafka_advertised: Endpoint,
    pub settings: DataSettings,
    /// Grows whenever a node starts with other schemas or packs than it had, beyond that of all others
    /// that it knows of.
    pub(crate) schemas_edition: u64,
    /// When the first node that it knew of started with these schemas and packs, in microseconds since 1970.
    /// `None` if it got them under a program that did not note that.
    #[serde(default)]
    pub schemas_given_us: Option<i64>,
    /// Of its file's [`DataConfig`]; `None` of programs that replicate none.
    #[serde(default)]
    pub(crate) config_checksum: Option<u32>,
}

/// A port of a host whose name is looked up at each use.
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
        ports: Addresses,
        peers: SocketAddr,
    ) -> Profile {
        let host = &config.cluster.host;
        let at = |address: SocketAddr| Endpoint {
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
            takes_relays: true,
            peers: at(peers),
            volt: at(ports.volt),
            http: at(ports.http),
            kafka: at(ports.kafka),
            kafka_advertised: advertised.unwrap_or_else(|| at(ports.kafka)),
            settings: DataSettings::new(config, registry),
            schemas_edition: 0,
            schemas_given_us: None,
            config_checksum: Some(DataConfig::of(config).checksum()),
        }
    }
}

/// The parts of a configuration that have to be the same on all nodes, but while they are restarted one by
/// one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSettings {
    pub retention: Retention,
    /// Of each part, by what operators call it. No password is in any.
    checksums: BTreeMap<String, u32>,
}

const SCHEMAS: &str = "schema and packs";
pub(super) const FOUR_EYES: &str = "four_eyes";
pub(super) const TOKEN_KEY: &str = "token_key_file";

impl DataSettings {
    pub fn new(config: &Config, registry: &Registry) -> DataSettings {
        let exports = config
            .export
            .iter()
            .map(|e| (&e.name, &e.streams, e.mode(), e.format(), &e.topic_prefix, &e.topics));
        // It is empty without a lake, so that nodes of a version before it have the same checksum.
        let lakes = config.export.iter().filter(|e| e.is_lake());
        let lakes: String = lakes.map(|e| format!("{:?}", (&e.tables, e.tables_every_ms))).collect();
        let users: Vec<_> = config.users.iter().map(|user| (&user.name, &user.roles)).collect();
        let token_key = config.token_key().ok().flatten().map(|key| key.fingerprint());
        let parts = [
            ("partitions", config.partitions.to_string()),
            (SCHEMAS, ddl::render(registry.declared())),
            (FOUR_EYES, config.four_eyes.to_string()),
            (TOKEN_KEY, token_key.unwrap_or_default()),
            ("limits.stream_rows", config.limits.stream_rows.to_string()),
            ("[sessions]", format!("{} {}", config.sessions.keep_hours, config.sessions.rows)),
            ("[[export]]", format!("{:?}{lakes}", exports.collect::<Vec<_>>())),
            ("[[kafka.topics]]", format!("{:?}", config.kafka.topics)),
            ("[[users]]", format!("{users:?} {:?}", config.kafka.sasl)),
            ("security.groups", format!("{:?}", config.security.groups)),
        ];
        let checksums = parts.map(|(name, text)| (name.to_string(), crc32c::crc32c(text.as_bytes())));
        DataSettings { retention: config.retention(), checksums: checksums.into() }
    }

    /// The parts in which two differ.
    pub(crate) fn differences(&self, other: &DataSettings) -> Vec<String> {
        let differs =
            |name: &&String| other.checksums.get(*name).is_some_and(|sum| *sum != self.checksums[*name]);
        self.checksums.keys().filter(differs).cloned().collect()
    }

    pub(crate) fn has_schemas_of(&self, other: &DataSettings) -> bool {
        self.checksums.get(SCHEMAS) == other.checksums.get(SCHEMAS)
    }
}
