//! Reports the node's network exposure at every startup, and rejects configurations that would let untrusted
//! clients read or modify data.

use super::listeners::Addresses;
use anyhow::{Result, bail};
use std::net::SocketAddr;
use tollgate_config::Config;

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// Returns the configuration entries of the client ports that other machines can reach.
fn exposed_ports(config: &Config) -> Vec<String> {
    let listen = &config.listen;
    let ports = [
        ("volt", listen.volt),
        ("http", listen.http),
        ("kafka", listen.kafka),
        ("postgres", listen.postgres_address()),
    ];

    let exposed = ports.iter().filter(|(_, address)| !is_loopback(*address));
    exposed.map(|(key, address)| format!("listen.{key} = \"{address}\"")).collect()
}

/// Returns whether a node without users may run with authentication disabled.
pub(crate) fn may_disable_auth(config: &Config) -> bool {
    config.insecure || exposed_ports(config).is_empty()
}

/// Describes each security measure that an exposed node lacks. `has_users` covers both configured and stored
/// users.
fn gaps(config: &Config, has_users: bool) -> Vec<&'static str> {
    let cluster = &config.cluster;
    let is_exposed = !exposed_ports(config).is_empty();
    let gaps = [
        (
            is_exposed && !has_users,
            "no users are defined, so anyone can read and modify all data: add [[users]] with name = \
             \"admin\", a password_file and roles = [\"admin\"]",
        ),
        (
            is_exposed && !config.is_encrypted(),
            "passwords and data are sent unencrypted: set certificate and key in [tls], or set \
             security.behind_tls_proxy = true if a proxy terminates TLS",
        ),
        (
            cluster.is_enabled() && !is_loopback(cluster.listen) && !cluster.tls.is_enabled(),
            "anyone who can reach cluster.listen can join the cluster and read all data: set [cluster.tls]",
        ),
    ];

    gaps.into_iter().filter_map(|(is_gap, text)| is_gap.then_some(text)).collect()
}

/// Checks that the node is safe to start.
///
/// # Errors
///
/// Fails if the node is exposed without authentication or encryption, unless `insecure` is set.
pub fn check(config: &Config, has_users: bool) -> Result<()> {
    let gaps = gaps(config, has_users);
    if gaps.is_empty() || config.insecure {
        return Ok(());
    }

    bail!(
        "other machines can reach this node ({}), but it is not secured:\n  - {}\nAlternatively, listen \
         on 127.0.0.1. If a firewall restricts access, you can set insecure = true at the top of the \
         configuration (see docs/operations/security.md)",
        exposed_ports(config).join(", "),
        gaps.join(";\n  - ")
    )
}

/// Logs who can access each port, and warns about missing security measures. `addresses` are the bound
/// addresses, including ports assigned by the OS.
pub fn log_exposure(config: &Config, addresses: &Addresses, has_users: bool) {
    tracing::info!("{}", describe_ports(config, addresses, has_users));
    for gap in gaps(config, has_users) {
        tracing::warn!("running with insecure = true; {gap} (see docs/operations/security.md)");
    }

    let cluster = &config.cluster;
    if has_users && cluster.is_enabled() && !cluster.tls.is_enabled() {
        tracing::warn!("anyone who can reach {} can impersonate any user; set [cluster.tls]", cluster.listen);
    }
}

fn describe_ports(config: &Config, addresses: &Addresses, has_users: bool) -> String {
    let login = if has_users { "authentication enabled" } else { "authentication disabled" };
    let tls = if config.tls.is_enabled() { ", over TLS" } else { "" };
    let ports = [
        ("VoltDB clients", addresses.volt),
        ("HTTP", addresses.http),
        ("Kafka clients", addresses.kafka),
        ("PostgreSQL clients", addresses.postgres),
    ];

    let ports = ports.map(|(clients, address)| {
        let scope = if is_loopback(address) { "local access only" } else { "remote access allowed" };
        format!("{clients} at {address}: {scope}, {login}{tls}")
    });
    format!("client ports: {}", ports.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> Config {
        Config::parse(text).expect("a valid configuration")
    }

    const TLS: &str = "[tls]\ncertificate = 'c'\nkey = 'k'\n";
    const EXPOSED: &str = "[listen]\nhttp = '0.0.0.0:8080'\n";

    #[test]
    fn exposed_node_requires_user_and_tls() {
        check(&Config::default(), false).unwrap();
        check(&config(&format!("{EXPOSED}{TLS}")), true).unwrap();
        check(&config(&format!("{EXPOSED}[security]\nbehind_tls_proxy = true")), true).unwrap();

        for (text, has_users, part) in [
            (EXPOSED, false, "listen.http = \"0.0.0.0:8080\""),
            (&format!("{EXPOSED}{TLS}"), false, "add [[users]]"),
            ("[listen]\nkafka = '[::]:9092'", true, "set certificate and key in [tls]"),
            ("[listen]\npostgres = '0.0.0.0:5432'", false, "listen.postgres"),
            ("[listen]\nvolt = '10.0.0.1:21212'", true, "listen on 127.0.0.1"),
            (
                &format!("{EXPOSED}{TLS}[cluster]\nname = 'a'\nlisten = '10.0.0.1:1'"),
                true,
                "set [cluster.tls]",
            ),
        ] {
            let error = check(&config(text), has_users).unwrap_err().to_string();
            assert!(error.contains(part) && error.contains("insecure = true"), "{text}\n{error}");
            assert!(!may_disable_auth(&config(text)));
            check(&config(&format!("insecure = true\n{text}")), has_users).unwrap();
        }
    }

    #[test]
    fn summary_describes_access_to_each_port() {
        let config = config(&format!("[listen]\nvolt = '0.0.0.0:0'\n{TLS}"));
        let listen = &config.listen;

        // Simulate a port assigned by the OS.
        let addresses = Addresses {
            volt: ([0, 0, 0, 0], 1).into(),
            http: listen.http,
            kafka: listen.kafka,
            postgres: listen.postgres_address(),
        };
        assert_eq!(
            describe_ports(&config, &addresses, true),
            "client ports: VoltDB clients at 0.0.0.0:1: remote access allowed, authentication enabled, \
             over TLS; HTTP at 127.0.0.1:8080: local access only, authentication enabled, over TLS; Kafka \
             clients at 127.0.0.1:9092: local access only, authentication enabled, over TLS; PostgreSQL \
             clients at 127.0.0.1:5432: local access only, authentication enabled, over TLS"
        );
    }
}
