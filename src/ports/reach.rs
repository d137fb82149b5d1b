//! Who can reach the node: said at every start, and refused where it may not be meant. Only Kafka clients can
//! be asked to log in so far.

use super::listeners::Addresses;
use crate::config::{ClientCertificateRule, Config};
use anyhow::{Result, bail};
use std::net::SocketAddr;

/// Refuses to start a node that is more open than its configuration may make believe.
pub(crate) fn check(config: &Config) -> Result<()> {
    match surprise(config) {
        Some(surprise) if !config.insecure => bail!(
            "{surprise}. If that is what you want, set insecure = true at the top of the configuration, and let a \
             firewall decide who comes in (docs/OPERATIONS.md: Who can reach the node)"
        ),
        _ => Ok(()),
    }
}

/// Says which port is open to whom. `at`: where the node listens, whose ports the system may have chosen.
pub(crate) fn declare(config: &Config, at: &Addresses) {
    match surprise(config) {
        Some(_) => tracing::warn!("insecure = true: {}", open_ports(config, at)),
        None => tracing::info!("{}", open_ports(config, at)),
    }
    let cluster = &config.cluster;
    if cluster.is_on() && !is_of_this_machine(cluster.listen) && !cluster.tls.is_on() {
        tracing::warn!(
            "whoever reaches {} can join the cluster and gets all data: set [cluster.tls]",
            cluster.listen
        );
    }
}

fn is_of_this_machine(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// What the configuration may hide from whoever wrote it, and how to do without.
fn surprise(config: &Config) -> Option<String> {
    let listen = &config.listen;
    let ports = [("volt", listen.volt), ("http", listen.http), ("kafka", listen.kafka)];
    let beyond = ports.iter().filter(|(_, address)| !is_of_this_machine(*address));
    let beyond: Vec<String> = beyond.map(|(key, address)| format!("listen.{key} = \"{address}\"")).collect();
    if !beyond.is_empty() {
        return Some(format!(
            "{}: other machines can reach this node, and whoever comes in by a port without a login can read and \
             change all data; VoltDB clients and HTTP have none yet. Listen on 127.0.0.1 to keep others out",
            beyond.join(", ")
        ));
    }
    let also = if config.kafka.sasl.is_empty() { ", and as kafka.sasl is empty, not even there" } else { "" };
    (!config.users.is_empty()).then(|| {
        format!(
            "[[users]] log in over the Kafka port only{also}: every program on this machine can read and change all \
             data over the ports for VoltDB clients and HTTP, without a password. Remove [[users]] if they are not \
             for Kafka clients"
        )
    })
}

/// Each port, and who comes in there.
fn open_ports(config: &Config, at: &Addresses) -> String {
    let who = |address| match is_of_this_machine(address) {
        true => "every program on this machine",
        false => "everyone who reaches it",
    };
    let kafka = &config.kafka;
    let has_certificates = kafka.tls.client_certificates == ClientCertificateRule::Required;
    let kafka_clients = match (kafka.sasl.is_empty(), has_certificates) {
        (true, false) => "without a login",
        (true, true) => "with a certificate",
        (false, false) => "with a login",
        (false, true) => "with a certificate and a login",
    };
    let ports = [
        ("VoltDB clients", at.volt, "without a login"),
        ("HTTP", at.http, "without a login"),
        ("Kafka clients", at.kafka, kafka_clients),
    ];
    let ports = ports.map(|(clients, at, login)| format!("{clients} at {at}: {}, {login}", who(at)));
    format!("who can come in: {}", ports.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> Config {
        Config::parse(text).expect("a valid configuration")
    }

    const USER: &str = "[[users]]\nname = 'ann'\npassword = 'x'\n";

    #[test]
    fn what_may_not_be_meant_needs_a_word() {
        check(&Config::default()).unwrap();
        for (text, part) in [
            ("[listen]\nhttp = '0.0.0.0:8080'", "listen.http = \"0.0.0.0:8080\""),
            ("[listen]\nkafka = '[::]:9092'", "listen.kafka"),
            ("[listen]\nvolt = '10.0.0.1:21212'", "Listen on 127.0.0.1"),
            (USER, "not even there"),
            (&format!("{USER}[kafka]\nsasl = ['SCRAM-SHA-256']"), "over the Kafka port only:"),
        ] {
            let error = check(&config(text)).unwrap_err().to_string();
            assert!(error.contains(part) && error.contains("insecure = true"), "{text}\n{error}");
            check(&config(&format!("insecure = true\n{text}"))).unwrap();
        }
    }

    #[test]
    fn each_port_is_named_with_who_comes_in() {
        let text = format!("[listen]\nvolt = '0.0.0.0:0'\n[kafka]\nsasl = ['SCRAM-SHA-256']\n{USER}");
        let config = config(&text);
        let listen = &config.listen;
        // The system chose the port.
        let at = Addresses { volt: ([0, 0, 0, 0], 1).into(), http: listen.http, kafka: listen.kafka };
        assert_eq!(
            open_ports(&config, &at),
            "who can come in: VoltDB clients at 0.0.0.0:1: everyone who reaches it, without a login; HTTP at \
             127.0.0.1:8080: every program on this machine, without a login; Kafka clients at 127.0.0.1:9092: every \
             program on this machine, with a login"
        );
    }
}
