//! Command-line arguments of `bench`.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::checkout;
use crate::contenders::{Kind, Options};
use crate::node::history::History;
use crate::risk;
use crate::taps::Plan;
use crate::transit::population::Population;

#[derive(Parser)]
#[command(name = "bench", about = "Benchmark Tollgate and comparable systems on this machine")]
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
    /// Regenerate the published pages and the chart from bench/results.json without measuring
    #[arg(long, conflicts_with = "resume")]
    pub(crate) render_only: bool,
    /// Measure only this benchmark, such as `checkout`, and keep the other samples
    #[arg(long, value_name = "BENCHMARK", conflicts_with_all = ["resume", "render_only"])]
    pub(crate) only: Option<String>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run the benchmarks in bench/suite.toml and publish the results
    Suite(SuiteArgs),
    /// Compare systems on transit taps: at a fixed rate, saturated, and one call at a time
    Taps(TapsArgs),
    /// Compare systems on a policy with three entities and skewed keys
    Checkout(CheckoutArgs),
    /// Serve HTTP in front of Redis, for `checkout --contenders redis-http`
    #[command(hide = true)]
    RedisGateway { address: std::net::SocketAddr, redis: std::net::SocketAddr },
    /// Plot CPU time, memory and disk space under constant load for several TTL periods
    Soak(SoakArgs),
    /// Measure memory use per card and per stored tap
    Memory(NodeArgs),
    /// Measure crash recovery time from the write-ahead log and from a snapshot
    Recovery(NodeArgs),
    /// Measure continuous backup lag under load, and restore time
    Backup(BackupArgs),
    /// Measure tail latency during a snapshot
    Snapshot(SnapshotArgs),
    /// Compare throughput with and without ten open consoles
    Consoles(SnapshotArgs),
    /// Measure SQL stored procedures, analytical queries, and the effect of a dashboard on tap latency
    Sql(SnapshotArgs),
    /// Measure tail latency during online schema changes
    Schema(SchemaArgs),
    /// Compare the Kafka port with Apache Kafka, and measure exports
    Kafka(KafkaArgs),
    /// Compare the rows and CPU time of four cells with those of one server, on a backlog in Apache Kafka
    Cells {
        /// Number of payments
        #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1_000..))]
        records: u64,
        #[command(flatten)]
        tollgate: TollgateArgs,
    },
    /// Measure replication overhead and failover time on a three-node cluster
    Cluster(ClusterArgs),
    /// Measure tail latency during a rolling upgrade that follows the Helm chart's steps
    Upgrade {
        /// Taps per second
        #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..))]
        rate: u32,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Compare Tollgate with an HTTP risk service and with in-process rule engines
    Risk(RiskArgs),
    /// Measure in-process decision throughput on one core, including storage and encoding
    Decisions {
        /// Number of timed calls; the same number of untimed calls fills the windows first
        #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
        calls: u32,
    },
    /// Measure the in-process cost of an authorization check
    Permissions,
    /// Measure how decision time grows with the number of events in an entity's windows
    Windows {
        /// Number of events in the longest window of the largest entity
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(10..=10_000_000))]
        events: u32,
        /// Number of timed calls after the windows are filled
        #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..=500_000))]
        calls: u32,
    },
    /// Measure compiling and deploying 1,000 rules under load
    Deployment(TollgateArgs),
    /// Measure decisions, latency and recovery at twice a node's capacity
    Overload {
        /// Duration of the overload
        #[arg(long, default_value_t = 15.0)]
        seconds: f64,
        #[command(flatten)]
        tollgate: TollgateArgs,
    },
    /// Measure latency during backtests and bulk imports, and the delay of asynchronous rules
    #[command(alias = "noon")]
    Lifecycle {
        /// Number of historical payments to load
        #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(i32).range(1_000..=100_000_000))]
        events: i32,
        #[command(flatten)]
        tollgate: TollgateArgs,
    },
    /// Compare the server CPU time of decision searches and totals at two database sizes
    Workbench {
        /// Number of decisions in the small database
        #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(5_000..))]
        small: u32,
        /// Number of decisions in the large database
        #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u32).range(5_000..))]
        large: u32,
        #[command(flatten)]
        tollgate: TollgateArgs,
    },
    /// Replay a public dataset through the `cards` pack and check the hit counts
    Cards(CardsArgs),
    /// Measure raw disk and loopback performance
    Limits(LimitsArgs),
    /// Run the server for the `null` contender
    #[command(hide = true)]
    NullServer {
        /// Loopback port to listen on
        port: u16,
    },
}

#[derive(Args)]
pub(crate) struct TapsArgs {
    /// Maximum duration of the saturated phase and of the open-loop phase
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Number of cards
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(i32).range(100..=20_000_000))]
    cards: i32,
    /// Systems to measure, in order
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "tollgate,redis,redis-everysec,redis-always,postgres"
    )]
    pub(crate) contenders: Vec<Kind>,
    /// Seed of the tap stream
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of responses to check against the reference model before timing starts
    #[arg(long, default_value_t = 200_000)]
    verify: usize,
    /// Maximum number of taps in the saturated phase and in the open-loop phase
    ///
    /// Cards run out of money as the stream advances, which changes the workload. To give every system the
    /// same taps, choose a number that the slowest system can reach.
    #[arg(long, default_value_t = 1_500_000)]
    max_taps: u64,
    /// Open-loop calls per second, which every system must be able to sustain
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Number of connections [default: tuned per system]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=90))]
    connections: Option<u16>,
    /// Number of calls in flight in the saturated phase [default: tuned per system]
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
            rate: self.rate.into(),
        }
    }
}

#[derive(Args)]
pub(crate) struct CheckoutArgs {
    /// Systems to measure, in order [default: all; for the production variant, tollgate, redis,
    /// tollgate-lines and redis-pipelined]
    #[arg(long, value_delimiter = ',')]
    pub(crate) contenders: Vec<checkout::Kind>,
    /// Size of the policy
    #[arg(long, default_value = "small")]
    pub(crate) variant: checkout::Variant,
    /// State of Tollgate's node in the production variant. Unless it is fresh, only batches are measured
    #[arg(long, default_value = "fresh", conflicts_with = "contenders")]
    pub(crate) age: checkout::Age,
    /// Number of checkouts that the production variant loads first, spread over 35 days
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u32).range(10_000..=100_000_000))]
    pub(crate) history: u32,
    /// Number of checkouts per batch, for the contenders that receive batches
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) batch: u16,
    /// Number of timed requests for each system
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub(crate) checkouts: u32,
    /// Number of further requests to send at a fixed rate, except to the contenders that receive batches
    #[arg(long, default_value_t = 5_000)]
    pub(crate) paced: u32,
    /// Requests per second at that rate, which every system must be able to sustain
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    /// Number of requests to send one at a time, and check exactly, before timing starts
    #[arg(long, default_value_t = 3_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) verify: u32,
    /// Number of connections [default: 16 for PostgreSQL, otherwise 128]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) connections: Option<u16>,
    /// Seed for the generated checkouts
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

#[derive(Args, Clone)]
pub(crate) struct SoakArgs {
    /// Checkouts per second
    #[arg(long, default_value_t = 4_000, value_parser = clap::value_parser!(u32).range(100..=500_000))]
    pub(crate) rate: u32,
    /// TTL of the checkouts
    #[arg(long, default_value_t = 900, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) ttl_seconds: u32,
    /// Duration of the run, in TTL periods
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) periods: u16,
    /// Memory limit of the node
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) memory_mib: u32,
    /// Length of a random text to store with each checkout, so that a short run retains more data
    #[arg(long, default_value_t = 0)]
    pub(crate) note_bytes: u16,
    /// Export the checkouts to Parquet files
    #[arg(long)]
    pub(crate) lake: bool,
    /// File to write the chart to
    #[arg(long, value_name = "PATH", default_value = "target/soak.svg")]
    pub(crate) chart: PathBuf,
    /// Seed for the generated checkouts
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

#[derive(Args, Clone, Default)]
pub(crate) struct TollgateArgs {
    /// Tollgate binary [default: `tollgate` in the same directory as `bench`]
    #[arg(long = "tollgate", value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Value of the `executors` setting [default: the server's default]
    #[arg(long)]
    executors: Option<u32>,
    /// Value of the `partitions` setting [default: the server's default]
    #[arg(long)]
    partitions: Option<u32>,
}

impl TollgateArgs {
    pub(crate) fn options(&self) -> Options {
        let sibling_binary = || std::env::current_exe().unwrap_or_default().with_file_name("tollgate");
        Options {
            tollgate_binary: self.binary.clone().unwrap_or_else(sibling_binary),
            partitions: self.partitions,
            executors: self.executors,
            directory: std::env::temp_dir(),
        }
    }
}

#[derive(Args)]
pub(crate) struct NodeArgs {
    /// Number of historical taps to load
    #[arg(long, default_value_t = 10_000_000)]
    taps: u64,
    /// Number of cards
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
    /// Taps per second while nodes restart
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    /// Number of times to kill the leader; it is paused and isolated one fifth as many times
    #[arg(long, default_value_t = 50)]
    pub(crate) kills: usize,
    /// Duration of the disk stall injected on the leader
    #[arg(long, default_value_t = 30.0)]
    pub(crate) stall_seconds: f64,
    #[command(flatten)]
    pub(crate) phases: SnapshotArgs,
}

#[derive(Args)]
pub(crate) struct SnapshotArgs {
    /// Duration of each phase; a schema change phase lasts until the change completes
    #[arg(long, default_value_t = 10.0)]
    pub(crate) seconds: f64,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct BackupArgs {
    /// Backup destination: a directory or `s3://BUCKET`
    ///
    /// S3 access uses the AWS environment variables. The backup is not deleted afterward.
    #[arg(long)]
    pub(crate) to: String,
    /// Taps per second
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct SchemaArgs {
    /// Load as a fraction of the node's saturated throughput
    #[arg(long, default_value_t = 0.5)]
    pub(crate) share: f64,
    #[command(flatten)]
    pub(crate) phases: SnapshotArgs,
}

#[derive(Args)]
pub(crate) struct KafkaArgs {
    /// Number of records per throughput workload; latency and export workloads have fixed sizes
    #[arg(long, default_value_t = 3_000_000)]
    pub(crate) records: u64,
    #[command(flatten)]
    pub(crate) tollgate: TollgateArgs,
}

#[derive(Args)]
pub(crate) struct RiskArgs {
    /// Systems to measure, in order
    #[arg(long, value_delimiter = ',', default_value = "tollgate,fastapi,drools,esper")]
    contenders: Vec<risk::Kind>,
    /// Duration of each HTTP phase, and minimum duration of each rule engine workload
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Number of HTTP responses to check against the reference model before timing starts
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    verify: u32,
    /// Number of HTTP connections [default: tuned per service]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    callers: Option<u16>,
    /// Number of payments in each rule engine pass
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    payments: u32,
    /// Seed for the generated requests, payments and rules
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    tollgate: TollgateArgs,
}

impl RiskArgs {
    pub(crate) fn plan(&self) -> risk::Plan {
        let seconds = self.seconds;
        let seed = self.seed;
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
    /// Total duration of all measurements
    #[arg(long, default_value_t = 12.0)]
    pub(crate) seconds: f64,
}
