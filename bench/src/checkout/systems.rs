//! The checkout policy on Tollgate, Redis and PostgreSQL. All three sync their log before they respond.

use super::{Age, Kind, Scenario, age, batches, gateway, import, workload::Checkout};
use crate::{
    contenders::{
        Contender, Options,
        postgres::Postgres,
        process::{self, free_port},
        redis::{Persistence, Redis},
        tollgate::{Purpose, Tollgate},
    },
    kafka::broker::Broker,
    load::connection::Connection,
    machine,
    wire::{
        PreEncoded,
        http::{HttpCodec, post},
        postgres::{self, PostgresCodec},
        resp::{Form, RespCodec},
    },
};
use anyhow::{Result, bail};
use serde_json::json;
use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    process::Command,
    time::Duration,
};
use tempfile::NamedTempFile;

pub(super) const SCHEMA: &str = include_str!("checkouts/schema.sql");

/// The number of checkouts per batch while the history is loaded.
const LOAD_BATCH: usize = 1_000;

/// A running server with the rules installed.
pub(super) enum System {
    /// A node, and the broker that it imports from.
    Tollgate(Tollgate, Option<Broker>),
    /// A node that is not [fresh](Age::Fresh).
    Aged(Tollgate, Age),
    Redis(Redis, Option<Gateway>),
    Postgres(Postgres),
}

/// A process that runs [`gateway::serve`].
pub(super) struct Gateway {
    server: process::Server,
    address: SocketAddr,
    _log: NamedTempFile,
}

impl Gateway {
    fn start(redis: &Redis) -> Result<Gateway> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let log = NamedTempFile::new()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["redis-gateway", &address.to_string(), &redis.address.to_string()]);

        let mut server = process::Server::start(&mut command, log.path())?;
        server.wait_for_port(address, Duration::from_secs(20))?;
        Ok(Gateway { server, address, _log: log })
    }
}

/// Returns the JSON event of a checkout.
pub(super) fn to_json(Checkout { id, card, device, merchant, cents, at_ms, .. }: &Checkout) -> String {
    let at_us = at_ms * 1000;
    json!({ "id": id, "card": card, "device": device, "merchant": merchant, "cents": cents, "at": at_us })
        .to_string()
}

impl Checkout {
    pub(super) fn redis_command(&self) -> Vec<u8> {
        gateway::command([&self.id, &self.card, &self.device, &self.merchant], self.cents, self.at_ms)
    }
}

impl System {
    /// Starts a server, installs the scenario's rules and loads its history.
    pub(super) fn start(kind: Kind, scenario: &Scenario, options: &Options) -> Result<System> {
        Ok(match kind {
            Kind::Tollgate
            | Kind::TollgateLines
            | Kind::TollgateVolt
            | Kind::TollgateKafka
            | Kind::TollgateImport => {
                let mut node = Tollgate::start(options, "sync", Purpose::Speed)?;
                let is_aged = scenario.age != Age::Fresh;
                if is_aged {
                    age::limit_memory(&mut node)?;
                }

                let directory = tempfile::tempdir()?;
                let pack = directory.path().join("checkouts");
                let policy = format!("{}\n[kafka]\ntopic = {:?}\n", scenario.policy, batches::TOPIC);
                std::fs::create_dir(&pack)?;
                std::fs::write(
                    pack.join("schema.sql"),
                    if is_aged { age::with_ttl(SCHEMA) } else { SCHEMA.to_owned() },
                )?;
                std::fs::write(pack.join("checkout.toml"), policy)?;

                node.deploy(&pack)?;
                let broker = (kind == Kind::TollgateImport).then(|| import::start(&mut node)).transpose()?;
                batches::volt(&node, &scenario.history, LOAD_BATCH)?;
                if is_aged { System::Aged(node, scenario.age) } else { System::Tollgate(node, broker) }
            }
            Kind::Redis | Kind::RedisHttp | Kind::RedisPipelined => {
                let redis = Redis::start(Persistence::Always, Form::Packed)?;
                redis.command(&[b"FUNCTION", b"LOAD", scenario.function.as_bytes()])?;
                // One rewrite of the whole history could fall into the short timed phase and dominate it.
                if !scenario.history.is_empty() {
                    redis.command(&[b"CONFIG", b"SET", b"auto-aof-rewrite-percentage", b"0"])?;
                }

                batches::redis(&redis, &scenario.history, LOAD_BATCH)?;
                let gateway = (kind == Kind::RedisHttp).then(|| Gateway::start(&redis)).transpose()?;
                System::Redis(redis, gateway)
            }
            Kind::Postgres => {
                let Some(function) = scenario.sql else { bail!("this variant has no PostgreSQL function") };
                let postgres = Postgres::start()?;
                postgres.execute(function)?;
                System::Postgres(postgres)
            }
        })
    }

    pub(super) fn version(&self) -> String {
        match self {
            System::Tollgate(node, _) | System::Aged(node, _) => node.version(),
            System::Redis(redis, gateway) => {
                let front = if gateway.is_some() { ", behind hyper" } else { "" };
                format!("Redis {}, Lua function, AOF, appendfsync always{front}", redis.version)
            }
            System::Postgres(postgres) => postgres.version(),
        }
    }

    /// Returns the CPU time that all of the system's processes have used, apart from an external broker.
    pub(super) fn cpu_seconds(&self) -> f64 {
        match self {
            System::Tollgate(node, _) | System::Aged(node, _) => machine::cpu_seconds(node.process_id()),
            System::Redis(redis, gateway) => {
                let front = gateway.as_ref().map_or(0.0, |gateway| machine::cpu_seconds(gateway.server.id()));
                machine::cpu_seconds(redis.process_id()) + front
            }
            System::Postgres(postgres) => machine::cpu_seconds(postgres.process_id()),
        }
    }

    /// Returns the default number of connections. Each PostgreSQL connection is a process.
    pub(super) fn connections(&self) -> u16 {
        if matches!(self, System::Postgres(_)) { 16 } else { 128 }
    }

    pub(super) fn connect(&self) -> Result<Connection<Vec<u8>>> {
        let http = |address| Connection::new(TcpStream::connect(address)?, Box::new(HttpCodec));
        match self {
            System::Tollgate(node, _) | System::Aged(node, _) => http(node.http()),
            System::Redis(_, Some(gateway)) => http(gateway.address),
            System::Redis(redis, None) => {
                Connection::new(redis.connect()?, Box::new(PreEncoded(RespCodec(Form::Packed))))
            }
            System::Postgres(postgres) => {
                let session = postgres.prepared_session("SELECT * FROM checkout($1, $2, $3, $4, $5, $6)")?;
                Connection::new(session, Box::new(PreEncoded(PostgresCodec::new())))
            }
        }
    }

    pub(super) fn encode(&self, checkout: &Checkout) -> Vec<u8> {
        let Checkout { id, card, device, merchant, cents, at_ms, .. } = checkout;
        match self {
            System::Tollgate(..) | System::Aged(..) | System::Redis(_, Some(_)) => {
                post("/checkout", &to_json(checkout))
            }
            System::Redis(_, None) => checkout.redis_command(),
            System::Postgres(_) => {
                let [id, card, device, merchant] = [id, card, device, merchant].map(String::as_bytes);
                postgres::execute(&[id, card, device, merchant, &cents.to_be_bytes(), &at_ms.to_be_bytes()])
            }
        }
    }

    /// Sends checkouts in batches of `size`. Returns the decisions, unless the protocol does not report them
    /// as JSON.
    pub(super) fn send_batches(
        &self,
        kind: Kind,
        checkouts: &[Checkout],
        size: usize,
    ) -> Result<Option<Vec<String>>> {
        match (self, kind) {
            (System::Tollgate(node, _), Kind::TollgateVolt) => {
                batches::volt(node, checkouts, size).map(|()| None)
            }
            (System::Tollgate(node, _), Kind::TollgateKafka) => {
                batches::kafka(node.kafka(), checkouts, size).map(|()| None)
            }
            (System::Tollgate(node, Some(broker)), _) => {
                import::send(node, broker, checkouts, size).map(|()| None)
            }
            (System::Tollgate(node, _), _) => batches::json_lines(node, checkouts, size).map(Some),
            (System::Aged(node, age), _) => age::send_batches(node, *age, checkouts, size).map(Some),
            (System::Redis(redis, _), _) => batches::redis(redis, checkouts, size).map(Some),
            (System::Postgres(_), _) => bail!("PostgreSQL is not measured with batches"),
        }
    }

    /// Returns the action that is stored for each checkout.
    pub(super) fn stored_actions(&self, checkouts: &[Checkout]) -> Result<Vec<String>> {
        let System::Tollgate(node, _) = self else { bail!("only Tollgate is queried for its decisions") };
        batches::stored_actions(node, checkouts)
    }

    /// Writes the changed rows to the data files. Redis has only its log, which it rewrites as it grows.
    pub(super) fn checkpoint(&self) -> Result<()> {
        match self {
            System::Tollgate(node, _) => node.post("/api/v1/admin/snapshot", "{}"),
            System::Aged(node, _) => {
                node.post("/api/v1/admin/snapshot", "{}")?;
                age::wait_until_idle(node)
            }
            System::Redis(..) => Ok(()),
            System::Postgres(postgres) => postgres.execute("CHECKPOINT"),
        }
    }
}
