//! The `[cluster]` section: node identity, peer discovery and peer TLS (docs/operations/cluster.md).

use crate::{
    Config, Durability, units,
    validation::{InvalidSetting, require},
};
use serde::Deserialize;
use std::{net::SocketAddr, path::PathBuf};

/// Cluster membership settings of this node.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// Unique node name. Empty for a standalone node.
    pub name: String,
    /// Listen address for connections from other nodes.
    #[serde(deserialize_with = "units::address")]
    pub listen: SocketAddr,
    /// Host name or IP address advertised to peers and clients. If empty, the listen addresses are used.
    pub host: String,
    /// Seed nodes as `host:port`. Names are resolved on every connection attempt.
    pub seeds: Vec<String>,
    /// Interval between consistency checks of each partition's replicas.
    #[serde(deserialize_with = "units::milliseconds")]
    pub compare_every_ms: u64,
    /// Election timeout. Each follower waits between one and two times this value for the leader.
    #[serde(deserialize_with = "units::milliseconds")]
    pub election_timeout_ms: u64,
    pub tls: PeerTlsConfig,
}

/// PEM files for mutual TLS between nodes. Either all three are set or none is.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PeerTlsConfig {
    #[serde(deserialize_with = "units::path")]
    pub certificate: PathBuf,
    #[serde(deserialize_with = "units::path")]
    pub key: PathBuf,
    /// CA certificates. Any node with a certificate issued by one of them can join.
    #[serde(deserialize_with = "units::path")]
    pub ca: PathBuf,
}

impl Default for ClusterConfig {
    fn default() -> ClusterConfig {
        ClusterConfig {
            name: String::new(),
            listen: ([127, 0, 0, 1], 3021).into(),
            host: String::new(),
            seeds: Vec::new(),
            compare_every_ms: 600_000,
            election_timeout_ms: 500,
            tls: PeerTlsConfig::default(),
        }
    }
}

impl ClusterConfig {
    pub fn is_enabled(&self) -> bool {
        !self.name.is_empty()
    }
}

impl PeerTlsConfig {
    pub fn is_enabled(&self) -> bool {
        !self.certificate.as_os_str().is_empty()
    }
}

impl Config {
    /// Validates `[cluster]`. Call it after applying command-line overrides.
    ///
    /// # Errors
    ///
    /// Returns an error that names the invalid key.
    pub fn check_cluster(&self) -> Result<(), InvalidSetting> {
        let ClusterConfig { name, listen, host, seeds, compare_every_ms, election_timeout_ms, tls } =
            &self.cluster;
        require!(
            ["cluster.election_timeout_ms"],
            (300..=60_000).contains(election_timeout_ms),
            "cluster.election_timeout_ms is {election_timeout_ms}; set it between \"300ms\" and \"60s\""
        );

        if !self.cluster.is_enabled() {
            require!(
                ["cluster.seeds", "cluster.name"],
                seeds.is_empty(),
                "cluster.seeds requires cluster.name; give each node a unique name"
            );
            return Ok(());
        }

        let is_valid_name =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        require!(
            ["cluster.name"],
            is_valid_name(name) && name.len() <= 63,
            "invalid cluster.name {name:?}; use at most 63 letters, digits, '-', '_' and '.'"
        );
        require!(
            ["cluster.host"],
            is_valid_name(host) || host.parse::<std::net::IpAddr>().is_ok(),
            "cluster.host must be a host name or IP address without a port, such as \"risk-1.example\", \
             not {host:?}"
        );
        require!(
            ["durability", "cluster"],
            self.durability == Durability::Sync,
            "a cluster requires durability = \"sync\"; otherwise a crash of one node could lose committed \
             transactions"
        );

        let ports = [*listen, self.listen.volt, self.listen.http, self.listen.kafka];
        require!(
            ["cluster.host"],
            !host.is_empty() || !ports.iter().any(|port| port.ip().to_canonical().is_unspecified()),
            "cluster.host must be set when listening on all interfaces; use the name or address at which \
             peers and clients reach this node"
        );
        require!(
            ["cluster.listen", "listen"],
            listen.ip().to_canonical().is_loopback()
                || !ports.iter().any(|port| port.ip().to_canonical().is_loopback()),
            "[listen] cannot use loopback addresses unless cluster.listen does, because clients must be \
             able to reach every node"
        );

        for seed in seeds {
            let has_port = seed.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            require!(
                ["cluster.seeds"],
                has_port,
                "cluster.seeds: {seed:?} must be host:port, such as \"risk-1.example:3021\""
            );
        }

        require!(
            ["cluster.compare_every_ms"],
            *compare_every_ms >= 1_000,
            "cluster.compare_every_ms must be at least \"1s\""
        );

        let is_consistent =
            [&tls.key, &tls.ca].iter().all(|file| file.as_os_str().is_empty() != tls.is_enabled());
        require!(
            ["cluster.tls"],
            is_consistent,
            "[cluster.tls] requires certificate, key and ca to be set together"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_errors_name_the_key() {
        let check = |text: &str| Config::parse(text).unwrap().check_cluster();
        check("[cluster]\nname = 'a'\nseeds = ['b:3021', '[::1]:3021']").unwrap();
        for (text, part) in [
            ("[cluster]\nseeds = ['b:1']", "requires cluster.name"),
            ("[cluster]\nname = 'a b'", "invalid cluster.name"),
            ("[cluster]\nname = 'a'\nelection_timeout_ms = 100", "election_timeout_ms is 100"),
            ("durability = 'async'\n[cluster]\nname = 'a'", "durability"),
            ("[cluster]\nname = 'a'\nlisten = '0.0.0.0:1'", "cluster.host must"),
            ("[cluster]\nname = 'a'\nhost = 'a:1'", "without a port"),
            ("[cluster]\nname = 'a'\nlisten = '10.0.0.1:1'", "[listen] cannot use loopback"),
            ("[cluster]\nname = 'a'\nseeds = ['b']", "cluster.seeds"),
            ("[cluster]\nname = 'a'\ntls.key = 'k'", "together"),
        ] {
            let error = check(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}\n{error}");
        }
    }
}
