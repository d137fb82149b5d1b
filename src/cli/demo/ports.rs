//! Where the demo listens: at the product's own ports, or at free ones where these are taken. A port that the
//! user names is not replaced.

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
    /// Port for VoltDB clients, on loopback; 0 picks a free one [default: 21212, or a free one]
    #[arg(long, value_name = "PORT")]
    volt_port: Option<u16>,
    /// Port for HTTP, on loopback; 0 picks a free one [default: 8080, or a free one]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Port for Kafka clients, on loopback; 0 picks a free one [default: 9092, or a free one]
    #[arg(long, value_name = "PORT")]
    kafka_port: Option<u16>,
    /// Port for PostgreSQL clients, on loopback; 0 picks a free one [default: 5432, or a free one]
    #[arg(long, value_name = "PORT")]
    postgres_port: Option<u16>,
}

impl Ports {
    /// Where to listen, and a line for each port that was replaced. `own`: the ports if nobody names others.
    pub(super) fn choose(&self, own: Listen) -> Result<(Listen, Vec<String>)> {
        let mut replaced = Vec::new();
        let mut choose = |mut address: SocketAddr, named: Option<u16>, option: &str, who: &str| {
            address.set_port(named.unwrap_or(address.port()));
            if is_taken(address) {
                ensure!(
                    named.is_none(),
                    "{address} is taken: stop what listens there, or leave {option} out for a free port"
                );
                replaced.push(format!("{address} is taken: {who} get a free port"));
                address.set_port(0);
            }
            Ok(address)
        };
        let listen = Listen {
            volt: choose(own.volt, self.volt_port, "--volt-port", "VoltDB clients")?,
            http: choose(own.http, self.http_port, "--http-port", "HTTP clients")?,
            kafka: choose(own.kafka, self.kafka_port, "--kafka-port", "Kafka clients")?,
            // The server itself replaces this one, unless it is named.
            postgres: (self.postgres_port)
                .map(|port| {
                    choose(own.postgres_address(), Some(port), "--postgres-port", "PostgreSQL clients")
                })
                .transpose()?,
            names: own.names,
        };
        Ok((listen, replaced))
    }
}

fn is_taken(address: SocketAddr) -> bool {
    TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taken_ports_are_replaced_unless_they_are_named() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = holder.local_addr().unwrap();
        let free = SocketAddr::from(([127, 0, 0, 1], 0));
        let own = Listen { volt: taken, http: free, kafka: free, ..Listen::default() };
        let (listen, replaced) = Ports::default().choose(own.clone()).unwrap();
        assert_eq!((listen.volt, listen.http), (free, free));
        assert_eq!(replaced, [format!("{taken} is taken: VoltDB clients get a free port")]);
        let named = Ports { kafka_port: Some(taken.port()), ..Ports::default() };
        let error = named.choose(Listen { volt: free, ..own }).unwrap_err().to_string();
        assert!(error.contains(&taken.to_string()) && error.contains("--kafka-port"), "{error}");
        drop(holder);
    }
}
