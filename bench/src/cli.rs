//! The command line of bench.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::contenders::{Kind, Options};
use crate::node::history::History;
use crate::risk;
use crate::taps::Plan;
use crate::transit::population::Population;

#[derive(Parser)]
#[command(name = "bench", about = "Measures Tollgate beside its peers on this machine")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print the raw samples as JSON instead of tables
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Number of runs; tables show the median and range
    #[arg(long, global = true, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub(crate) runs: u8,
}

#[derive(Args)]
pub(crate) struct SuiteArgs {
    /// Run only the benchmarks that have no samples in bench/results.json
    #[arg(long)]
    pub(crate) resume: bool,
    /// Regenerate the page and the chart from bench/results.json without measuring
    #[arg(long, conflicts_with = "resume")]
    pub(crate) render_only: bool,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run the benchmarks in bench/suite.toml and generate bench/RESULTS.md
    Suite(SuiteArgs),
    /// The same taps judged by each contender: saturated, at half that rate, and one call at a time
    Taps(TapsArgs),
    /// Bytes of state per card and per stored tap
    Memory(NodeArgs),
    /// Time from a crash to the first answer, from the log alone and with a snapshot
    Recovery(NodeArgs),
    /// How far a continuous backup is behind under load, and the time to restore it
    Backup(BackupArgs),
    /// Slowest replies while a snapshot is taken under load
    Snapshot(SnapshotArgs),
    /// Decisions a second with ten consoles open, beside none
    Consoles(SnapshotArgs),
    /// Procedures in SQL beside the same in Rust, queries over all taps, and taps while a dashboard asks
    Sql(SnapshotArgs),
    /// Slowest replies while the schema is changed under load
    Schema(SchemaArgs),
    /// Records through the Kafka port beside Apache Kafka: appended, carried out, read, soon and in bulk;
    /// exported
    Kafka(KafkaArgs),
    /// Three nodes beside one: what they cost, and what clients see when one fails
    Cluster(ClusterArgs),
    /// Slowest replies while three nodes are replaced, one after the other, by the steps of the Helm chart
    Upgrade {
        /// Taps a second
        #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..))]
        rate: u32,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Payments judged by the systems that Tollgate's rules replace: a service over HTTP, engines in process
    Risk(RiskArgs),
    /// Whole decisions in process on one core, with all that they store, log and answer
    Decisions {
        /// Calls that are timed, after as many that fill the windows
        #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
        calls: u32,
    },
    /// The check whether a user may make a call, in process
    Permissions,
    /// Whole decisions about an entity with many events in its windows, beside one with ten
    Windows {
        /// Events in the longest window of the largest entity
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(10..=10_000_000))]
        events: u32,
        /// Calls that are timed, after those that fill the windows
        #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..=500_000))]
        calls: u32,
    },
    /// A thousand rules are compiled, and put in force beside live payments
    Deployment(TollgateArgs),
    /// A back-test, a chargeback file and a long list beside live payments, and how soon a finding is in
    /// force
    #[command(alias = "noon")]
    Lifecycle {
        /// Payments of the past
        #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(i32).range(1_000..=100_000_000))]
        events: i32,
        #[command(flatten)]
        tollgate: TollgateArgs,
    },
    /// Published card payments through the rules of the pack `cards`, compared with a count without any
    /// engine
    Cards(CardsArgs),
    /// What the disk and the loopback device allow
    Limits(LimitsArgs),
    /// The process behind the contender "null"
    #[command(hide = true)]
    NullServer {
        /// Loopback port to listen on
        port: u16,
    },
}

#[derive(Args)]
pub(crate) struct TapsArgs {
    /// Length of the saturated and of the half-rate phase
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Cards that tap
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(i32).range(100..=20_000_000))]
    cards: i32,
    /// Which systems to compare, in this order
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "tollgate,redis,redis-everysec,redis-always,postgres"
    )]
    pub(crate) contenders: Vec<Kind>,
    /// Seed of the tap stream
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Answers compared with the rules before anything is timed
    #[arg(long, default_value_t = 200_000)]
    verify: usize,
    /// End the saturated phase, and the open loop, after this many taps: the further, the more cards are
    /// empty. About as many as the slowest of the contenders that are compared judges, so that all of them
    /// judge the same
    #[arg(long, default_value_t = 1_500_000)]
    max_taps: u64,
    /// Calls per second of the open loop [default: half of what the contender did saturated]
    #[arg(long)]
    rate: Option<f64>,
    /// Connections [default: each contender's best number]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=90))]
    connections: Option<u16>,
    /// Calls in flight when saturated [default: each contender's best number]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    window: Option<u32>,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

impl TapsArgs {
    pub(crate) fn plan(&self) -> Plan {
        Plan {
            population: Population { cards: self.cards },
            seconds: self.seconds,
            seed: self.seed,
            verification_taps: self.verify,
            connections: self.connections.map(usize::from),
            window: self.window.map(|window| window as usize),
            max_taps: self.max_taps,
            rate: self.rate,
        }
    }
}

#[derive(Args)]
pub(crate) struct TollgateArgs {
    /// The Tollgate binary [default: the one beside bench's own]
    #[arg(long = "tollgate", value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Tollgate's `executors` [default: its own default]
    #[arg(long)]
    executors: Option<u32>,
    /// Tollgate's `partitions` [default: its own default]
    #[arg(long)]
    partitions: Option<u32>,
}

impl TollgateArgs {
    pub(crate) fn options(&self) -> Options {
        let beside = || std::env::current_exe().unwrap_or_default().with_file_name("tollgate");
        Options {
            tollgate_binary: self.binary.clone().unwrap_or_else(beside),
            partitions: self.partitions,
            executors: self.executors,
            directory: std::env::temp_dir(),
        }
    }
}

#[derive(Args)]
pub(crate) struct NodeArgs {
    /// Taps of history
    #[arg(long, default_value_t = 10_000_000)]
    taps: u64,
    /// Cards that tap
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(i32).range(100..=20_000_000))]
    cards: i32,
    /// Seed of the tap stream
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

impl NodeArgs {
    pub(crate) fn history(&self) -> History {
        History { population: Population { cards: self.cards }, seed: self.seed, taps: self.taps }
    }
}

#[derive(Args)]
pub(crate) struct ClusterArgs {
    /// How often the leader is killed; it is paused a fifth as often
    #[arg(long, default_value_t = 50)]
    pub(crate) kills: usize,
    /// How long the leader's disk stands still
    #[arg(long, default_value_t = 30.0)]
    pub(crate) stall_seconds: f64,
    #[command(flatten)]
    pub(crate) phases: SnapshotArgs,
}

#[derive(Args)]
pub(crate) struct SnapshotArgs {
    /// Length of each phase; one with a change of the schema takes as long as the change
    #[arg(long, default_value_t = 10.0)]
    pub(crate) seconds: f64,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct BackupArgs {
    /// s3://BUCKET, which AWS's environment variables lead to, or a directory. What is written there stays
    #[arg(long)]
    pub(crate) to: String,
    /// Taps a second
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct SchemaArgs {
    /// Load, as a share of what the node can do. Bench takes its part of the processors, too
    #[arg(long, default_value_t = 0.5)]
    pub(crate) share: f64,
    #[command(flatten)]
    pub(crate) phases: SnapshotArgs,
}

#[derive(Args)]
pub(crate) struct KafkaArgs {
    /// Records of each kind of work in bulk; latencies and exports have numbers of their own
    #[arg(long, default_value_t = 3_000_000)]
    pub(crate) records: u64,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

#[derive(Args)]
pub(crate) struct RiskArgs {
    /// Which systems to compare, in this order
    #[arg(long, value_delimiter = ',', default_value = "tollgate,fastapi,drools,esper")]
    contenders: Vec<risk::Kind>,
    /// Length of each phase of a service, and of each work of an engine if one pass is not longer
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Random requests whose answers are compared with the published logic before a service is timed
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    verify: u32,
    /// Callers of a service, each with a connection of its own [default: the service's best number]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    callers: Option<u16>,
    /// Payments that an engine judges in one pass
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    payments: u32,
    /// Seed of the requests, the payments and the rules
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    tollgate: TollgateArgs,
}

impl RiskArgs {
    pub(crate) fn plan(&self) -> risk::Plan {
        let (seconds, seed) = (self.seconds, self.seed);
        risk::Plan {
            contenders: self.contenders.clone(),
            options: self.tollgate.options(),
            service: risk::service::Plan {
                seconds,
                seed,
                verified: self.verify as usize,
                callers: self.callers.map(usize::from),
            },
            engines: risk::engines::Plan { payments: self.payments as usize, seconds, seed },
        }
    }
}

#[derive(Args)]
pub(crate) struct CardsArgs {
    /// The Fraud Detection Handbook dataset, fdh-2018.csv.gz
    #[arg(long, value_name = "PATH")]
    pub(crate) data: PathBuf,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

#[derive(Args)]
pub(crate) struct LimitsArgs {
    /// Length of all measurements together
    #[arg(long, default_value_t = 12.0)]
    pub(crate) seconds: f64,
}
