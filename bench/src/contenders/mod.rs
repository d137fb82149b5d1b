//! The systems under test, called contenders. Each runs as a child process in a new temporary directory, is
//! loaded with the same stations and cards, and stops when dropped.

pub(crate) mod aeron;
pub(crate) mod null;
pub(crate) mod postgres;
pub(crate) mod process;
pub(crate) mod redis;
pub(crate) mod tollgate;

use crate::{
    transit::population::Population,
    wire::{Codec, resp::Form},
};
use redis::Persistence;
use std::net::TcpStream;
use tollgate::Purpose;

/// Client concurrency settings. Each contender has tuned defaults, which the command line can override.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Concurrency {
    pub(crate) connections: usize,
    /// Total number of calls in flight during the saturated phase.
    pub(crate) window: usize,
}

/// A running system that implements `ValidateEntry`.
pub(crate) trait Contender {
    /// Returns the system's version and relevant settings, for the report.
    fn version(&self) -> String;

    /// Returns the concurrency at which the system reaches its highest throughput.
    fn concurrency(&self) -> Concurrency;

    /// Loads the stations and cards, and installs the procedure.
    fn load(&mut self, population: Population) -> anyhow::Result<()>;

    /// Opens a blocking connection that is logged in and ready for taps.
    fn connect(&self) -> anyhow::Result<TcpStream>;

    fn codec(&self) -> Box<dyn Codec>;

    /// Returns the ID of the main server process, for CPU and memory accounting.
    fn process_id(&self) -> u32;
}

/// A value of `--contenders`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Tollgate with durability = "sync".
    Tollgate,
    /// Tollgate with durability = "async".
    TollgateAsync,
    /// Redis without persistence, using the fastest (packed) form of the Lua function.
    Redis,
    /// Redis without persistence, using ValidateEntry's five arguments and two result columns.
    RedisPlain,
    /// Redis with appendfsync everysec.
    RedisEverysec,
    /// Redis with appendfsync always.
    RedisAlways,
    /// PostgreSQL with synchronous_commit on.
    Postgres,
    /// Single-node Aeron Cluster with a synced log, driven by a Java client.
    Aeron,
    /// A server that returns a fixed response, to measure the limit of the load generator.
    Null,
}

impl Kind {
    /// Returns the name used in reports and JSON output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tollgate => "tollgate",
            Self::TollgateAsync => "tollgate-async",
            Self::Redis => "redis",
            Self::RedisPlain => "redis-plain",
            Self::RedisEverysec => "redis-everysec",
            Self::RedisAlways => "redis-always",
            Self::Postgres => "postgres",
            Self::Aeron => "aeron",
            Self::Null => "null",
        }
    }

    /// Returns whether the system implements the rules, so that its responses can be verified.
    pub(crate) fn evaluates_rules(self) -> bool {
        self != Self::Null
    }

    /// Starts the system with no data.
    pub(crate) fn start(self, options: &Options) -> anyhow::Result<Box<dyn Contender>> {
        Ok(match self {
            Self::Tollgate => Box::new(tollgate::Tollgate::start(options, "sync", Purpose::Speed)?),
            Self::TollgateAsync => Box::new(tollgate::Tollgate::start(options, "async", Purpose::Speed)?),
            Self::Redis => Box::new(redis::Redis::start(Persistence::Off, Form::Packed)?),
            Self::RedisPlain => Box::new(redis::Redis::start(Persistence::Off, Form::Plain)?),
            Self::RedisEverysec => Box::new(redis::Redis::start(Persistence::EverySecond, Form::Packed)?),
            Self::RedisAlways => Box::new(redis::Redis::start(Persistence::Always, Form::Packed)?),
            Self::Postgres => Box::new(postgres::Postgres::start()?),
            Self::Aeron => anyhow::bail!("Aeron does not accept TCP connections; use `aeron::run`"),
            Self::Null => Box::new(null::Null::start()?),
        })
    }
}

/// Options for starting a Tollgate node.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) tollgate_binary: std::path::PathBuf,
    pub(crate) partitions: Option<u32>,
    /// Number of executors, or `None` for the server's default.
    pub(crate) executors: Option<u32>,
    /// Parent of each node's temporary directory.
    pub(crate) directory: std::path::PathBuf,
}
