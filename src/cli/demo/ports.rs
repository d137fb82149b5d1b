//! Port selection for the demos. A default port that is in use is replaced with a free one. An explicitly
//! requested port is never replaced.

use anyhow::{Result, ensure};
use clap::Args;
use std::{
    io,
    net::{SocketAddr, TcpListener},
};
use tollgate_config::Listen;

/// Ports on the loopback address.
#[derive(Args, Default)]
pub(super) struct Ports {
    /// Loopback port for VoltDB clients; 0 picks a free port [default: 21212 if available]
    #[arg(long, value_name = "PORT")]
    volt_port: Option<u16>,
    /// Loopback port for HTTP; 0 picks a free port [default: 8080 if available]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Loopback port for Kafka clients; 0 picks a free port [default: 9092 if available]
    #[arg(long, value_name = "PORT")]
    kafka_port: Option<u16>,
    /// Loopback port for PostgreSQL clients; 0 picks a free port [default: 5432 if available]
    #[arg(long, value_name = "PORT")]
    postgres_port: Option<u16>,
}

impl Ports {
    /// Returns the listen addresses and a notice for each default port that was replaced.
    pub(super) fn choose(&self, defaults: Listen) -> Result<(Listen, Vec<String>)> {
        let mut replaced = Vec::new();
        let mut choose = |mut address: SocketAddr, explicit: Option<u16>, option: &str, clients: &str| {
            address.set_port(explicit.unwrap_or(address.port()));
            if is_in_use(address) {
                ensure!(
                    explicit.is_none(),
                    "{address} is in use; stop the process that listens on it, or omit {option} to use a \
                     free port"
                );

                replaced.push(format!("{address} is in use; using a free port for {clients}"));
                address.set_port(0);
            }

            Ok(address)
        };

        let listen = Listen {
            volt: choose(defaults.volt, self.volt_port, "--volt-port", "VoltDB clients")?,
            http: choose(defaults.http, self.http_port, "--http-port", "HTTP clients")?,
            kafka: choose(defaults.kafka, self.kafka_port, "--kafka-port", "Kafka clients")?,
            // The server has its own fallback for the default PostgreSQL port.
            postgres: (self.postgres_port)
                .map(|port| {
                    choose(defaults.postgres_address(), Some(port), "--postgres-port", "PostgreSQL clients")
                })
                .transpose()?,
            names: defaults.names,
        };

        Ok((listen, replaced))
    }
}

fn is_in_use(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_default_ports_are_replaced_when_in_use() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = holder.local_addr().unwrap();
        let free = SocketAddr::from(([127, 0, 0, 1], 0));
        let defaults = Listen { volt: taken, http: free, kafka: free, ..Listen::default() };
        let (listen, replaced) = Ports::default().choose(defaults.clone()).unwrap();
        assert_eq!((listen.volt, listen.http), (free, free));
        assert_eq!(replaced, [format!("{taken} is in use; using a free port for VoltDB clients")]);

        let explicit = Ports { kafka_port: Some(taken.port()), ..Ports::default() };
        let error = explicit.choose(Listen { volt: free, ..defaults }).unwrap_err().to_string();
        assert!(error.contains(&taken.to_string()) && error.contains("--kafka-port"), "{error}");
        drop(holder);
    }
}
