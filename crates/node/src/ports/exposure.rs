//! Reports the node's network exposure at every startup, and rejects configurations that would let untrusted
//! clients read or modify data.

use super::listeners::Addresses;
use anyhow::{Result, bail};
use std::net::SocketAddr;
use tollgate_config::Config;

fn is_of_this_machine(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// The ports of clients that other machines can reach, as the configuration has them.
fn exposed_ports(config: &Config) -> Vec<String> {
    let listen = &config.listen;
    let ports = [
        ("volt", listen.volt),
        ("http", listen.http),
        ("kafka", listen.kafka),
        ("postgres", listen.postgres_address()),
    ];
    let exposed = ports.iter().filter(|(_, address)| !is_of_this_machine(*address));
    exposed.map(|(key, address)| format!("listen.{key} = \"{address}\"")).collect()
}

/// Whether a node that has no user may let everybody do everything.
pub(crate) fn may_be_open(config: &Config) -> bool {
    config.insecure || exposed_ports(config).is_empty()
}

/// What a node lacks that other machines can reach. `has_users`: in its configuration or in its data.
fn gaps(config: &Config, has_users: bool) -> Vec<&'static str> {
    let (cluster, is_exposed) = (&config.cluster, !exposed_ports(config).is_empty());
    let gaps = [
        (
            is_exposed && !has_users,
            "it has no user, so everybody could read and change all data: add [[users]] with name = \"admin\", a \
             password_file and roles = [\"admin\"]",
        ),
        (
            is_exposed && !config.is_encrypted(),
            "passwords and data would cross the network as they are: set certificate and key in [tls], or \
             security.behind_tls_proxy = true if something else encrypts",
        ),
        (
            cluster.is_on() && !is_of_this_machine(cluster.listen) && !cluster.tls.is_on(),
            "whoever reaches cluster.listen could join the cluster and get all data: set [cluster.tls]",
        ),
    ];
    gaps.into_iter().filter_map(|(is_gap, text)| is_gap.then_some(text)).collect()
}

/// Refuses to start a node that is open to strangers, unless that is wanted.
pub fn check(config: &Config, has_users: bool) -> Result<()> {
    let gaps = gaps(config, has_users);
    if gaps.is_empty() || config.insecure {
        return Ok(());
    }
    bail!(
        "other machines can reach this node ({}), and\n  - {}\nOr listen on 127.0.0.1; or, where a firewall decides \
         who comes in, set insecure = true at the top of the configuration (docs/operations/security.md)",
        exposed_ports(config).join(", "),
        gaps.join(";\n  - ")
    )
}

/// Says which port is open to whom. `at`: where the node listens, whose ports the system may have chosen.
pub fn declare(config: &Config, at: &Addresses, has_users: bool) {
    tracing::info!("{}", open_ports(config, at, has_users));
    for gap in gaps(config, has_users) {
        tracing::warn!("insecure = true, and {gap} (docs/operations/security.md)");
    }
    let cluster = &config.cluster;
    if has_users && cluster.is_on() && !cluster.tls.is_on() {
        tracing::warn!(
            "whoever reaches {} can speak for any user, without a login: set [cluster.tls]",
            cluster.listen
        );
    }
}

fn open_ports(config: &Config, at: &Addresses, has_users: bool) -> String {
    let login = if has_users { "with a login" } else { "without a login" };
    let tls = if config.tls.is_on() { ", over TLS" } else { "" };
    let ports = [
        ("VoltDB clients", at.volt),
        ("HTTP", at.http),
        ("Kafka clients", at.kafka),
        ("PostgreSQL clients", at.postgres),
    ];
    let ports = ports.map(|(clients, at)| {
        let who =
            if is_of_this_machine(at) { "every program on this machine" } else { "everyone who reaches it" };
        format!("{clients} at {at}: {who}, {login}{tls}")
    });
    format!("who can come in: {}", ports.join("; "))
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
    fn a_node_that_strangers_reach_needs_a_user_and_tls() {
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
            assert!(!may_be_open(&config(text)));
            check(&config(&format!("insecure = true\n{text}")), has_users).unwrap();
        }
    }

    #[test]
    fn each_port_is_named_with_who_comes_in() {
        let config = config(&format!("[listen]\nvolt = '0.0.0.0:0'\n{TLS}"));
        let listen = &config.listen;
        // The system chose the port.
        let at = Addresses {
            volt: ([0, 0, 0, 0], 1).into(),
            http: listen.http,
            kafka: listen.kafka,
            postgres: listen.postgres_address(),
        };
        assert_eq!(
            open_ports(&config, &at, true),
            "who can come in: VoltDB clients at 0.0.0.0:1: everyone who reaches it, with a login, over TLS; HTTP at \
             127.0.0.1:8080: every program on this machine, with a login, over TLS; Kafka clients at 127.0.0.1:9092: \
             every program on this machine, with a login, over TLS; PostgreSQL clients at 127.0.0.1:5432: every \
             program on this machine, with a login, over TLS"
        );
    }
}
