//! `[cluster]`: what makes a node one of several (docs/operations/cluster.md).

use crate::{Config, Durability, units};
use anyhow::{Result, ensure};
use serde::Deserialize;
use std::{net::SocketAddr, path::PathBuf};
use tollgate_cluster::consensus::DEFAULT_ELECTION_TIMEOUT_MS;

/// This node in its cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// What operators call this node; empty for a node alone.
    pub name: String,
    /// Where the other nodes come in.
    #[serde(deserialize_with = "units::address")]
    pub listen: SocketAddr,
    /// The name or address by which nodes and clients reach all ports of this node; empty: those that it
    /// listens on.
    pub host: String,
    /// `host:port` of some nodes, looked up again at each attempt.
    pub seeds: Vec<String>,
    /// The copies of each partition are compared this often.
    #[serde(deserialize_with = "units::milliseconds")]
    pub compare_every_ms: u64,
    /// A follower starts an election after one to two times this long without a leader.
    #[serde(deserialize_with = "units::milliseconds")]
    pub election_timeout_ms: u64,
    pub tls: PeerTlsConfig,
}

/// PEM files by which nodes prove to each other who they are; all three or none.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PeerTlsConfig {
    #[serde(deserialize_with = "units::path")]
    pub certificate: PathBuf,
    #[serde(deserialize_with = "units::path")]
    pub key: PathBuf,
    /// Whoever has a certificate of these authorities may join.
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
            election_timeout_ms: DEFAULT_ELECTION_TIMEOUT_MS,
            tls: PeerTlsConfig::default(),
        }
    }
}

impl ClusterConfig {
    pub fn is_on(&self) -> bool {
        !self.name.is_empty()
    }
}

impl PeerTlsConfig {
    pub fn is_on(&self) -> bool {
        !self.certificate.as_os_str().is_empty()
    }
}

impl Config {
    /// Checks `[cluster]`, once the command line has had its say.
    pub fn check_cluster(&self) -> Result<()> {
        let ClusterConfig { name, listen, host, seeds, compare_every_ms, election_timeout_ms, tls } =
            &self.cluster;
        ensure!(
            (300..=60_000).contains(election_timeout_ms),
            "cluster.election_timeout_ms is {election_timeout_ms}; set it between \"300ms\" and \"60s\""
        );
        if !self.cluster.is_on() {
            ensure!(
                seeds.is_empty(),
                "cluster.seeds is set and cluster.name is not: give each node a name of its own"
            );
            return Ok(());
        }
        let is_plain = |text: &str| text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
        ensure!(
            is_plain(name) && name.len() <= 63,
            "cluster.name has up to 63 letters, digits and - _ . , not {name:?}"
        );
        ensure!(
            is_plain(host) || host.parse::<std::net::IpAddr>().is_ok(),
            "cluster.host is a name or an address without a port, as in \"risk-1.example\", not {host:?}"
        );
        ensure!(
            self.durability == Durability::Sync,
            "a cluster needs durability = \"sync\": a node that forgets what it has acknowledged can make a majority \
             forget it"
        );
        let ports = [*listen, self.listen.volt, self.listen.http, self.listen.kafka];
        ensure!(
            !host.is_empty() || !ports.iter().any(|port| port.ip().is_unspecified()),
            "cluster.host must say by which name or address others reach this node, for it listens on all of them"
        );
        ensure!(
            listen.ip().is_loopback() || !ports.iter().any(|port| port.ip().is_loopback()),
            "cluster.listen is open to other machines, so [listen] has to be: clients are told the ports of all \
             nodes"
        );
        for seed in seeds {
            let has_port = seed.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            ensure!(
                has_port,
                "cluster.seeds: {seed:?} must be a host and a port, as in \"risk-1.example:3021\""
            );
        }
        ensure!(*compare_every_ms >= 1_000, "cluster.compare_every_ms must be at least \"1s\"");
        let is_whole = [&tls.key, &tls.ca].iter().all(|file| file.as_os_str().is_empty() != tls.is_on());
        ensure!(is_whole, "[cluster.tls] needs certificate, key and ca together");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_not_work_is_refused_by_its_key() {
        let check = |text: &str| Config::parse(text).unwrap().check_cluster();
        check("[cluster]\nname = 'a'\nseeds = ['b:3021', '[::1]:3021']").unwrap();
        for (text, part) in [
            ("[cluster]\nseeds = ['b:1']", "cluster.name is not"),
            ("[cluster]\nname = 'a b'", "cluster.name has"),
            ("[cluster]\nname = 'a'\nelection_timeout_ms = 100", "election_timeout_ms is 100"),
            ("durability = 'async'\n[cluster]\nname = 'a'", "durability"),
            ("[cluster]\nname = 'a'\nlisten = '0.0.0.0:1'", "cluster.host must"),
            ("[cluster]\nname = 'a'\nhost = 'a:1'", "without a port"),
            ("[cluster]\nname = 'a'\nlisten = '10.0.0.1:1'", "[listen] has to be"),
            ("[cluster]\nname = 'a'\nseeds = ['b']", "cluster.seeds"),
            ("[cluster]\nname = 'a'\ntls.key = 'k'", "together"),
        ] {
            let error = check(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}\n{error}");
        }
    }
}
