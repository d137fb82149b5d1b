//! `tollgate demo`: runs the metro simulators against an in-process server and shows live statistics.
//!
//! `payments` is an alternative demo with editable rules, and `cluster` runs several nodes. `simulate` and
//! `replay` send load to a server that is already running.

mod cluster;
mod exported;
mod node_stats;
mod payments;
mod ports;
mod replay;
mod report;
mod simulate;
mod simulators;
mod stats;
mod view;
mod workload;

use super::{
    logging::start_logging,
    options,
    output::{grouped, print_json, print_line},
};
use crate::server::Node;
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use node_stats::NodeStats;
use ports::Ports;
use serde_json::{Value as Json, json};
use simulate::create_cards;
use simulators::Simulators;
use stats::DemoStats;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};
use tollgate_config::{Config, Listen};
use tollgate_loadgen::{
    simulate::{
        cards::CARDS,
        drive::{self, DriverContext, Rate, riders::CLONED_CARD},
    },
    topic_reader::TopicReader,
};
use tollgate_sys::{
    clock,
    stop::{self, StopSignal},
};
use view::View;
use workload::Seconds;

// The commands of the Cargo feature `demo`.
#[derive(Subcommand)]
pub(super) enum DemoCommand {
    Demo(Demo),
    Simulate(simulate::Simulate),
    Replay(replay::Replay),
}

impl DemoCommand {
    pub(super) fn run(self) -> Result<ExitCode> {
        match self {
            DemoCommand::Demo(demo) => demo.run(),
            DemoCommand::Simulate(simulate) => simulate.run(),
            DemoCommand::Replay(replay) => replay.run(),
        }
    }
}

/// Run the metro example with simulated traffic and live statistics
#[derive(Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(super) struct Demo {
    #[command(subcommand)]
    other: Option<OtherDemo>,
    /// Run a temporary cluster of 3 to 7 nodes; press k, p or s to kill, pause or slow the leader
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(3..=7), conflicts_with_all = ["kafka", "window"])]
    nodes: Option<u8>,
    /// Inject a leader fault automatically every few seconds
    #[arg(long, requires = "nodes")]
    chaos: bool,
    /// Entry taps per second, or `max`
    #[arg(long, value_name = "N", default_value = "5000", value_parser = workload::rate)]
    rate: Rate,
    /// Number of cards
    #[arg(long, value_name = "N", default_value_t = CARDS, value_parser = clap::value_parser!(i32).range(1..))]
    cards: i32,
    /// Data directory; existing data is reused
    #[arg(long, value_name = "DIR", default_value = "tollgate-demo", value_parser = options::path())]
    data_dir: PathBuf,
    #[command(flatten)]
    seconds: Seconds,
    #[command(flatten)]
    ports: Ports,
    /// Also export the FRAUD, TRIPS and CARD_ALERT_EXPORT streams to this Kafka cluster
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
    /// Maximum in-flight calls per simulator
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    window: u32,
    /// Print only the summary to standard output, as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Alternatives to the metro demo.
#[derive(Subcommand)]
enum OtherDemo {
    Payments(payments::PaymentsDemo),
}

const EXAMPLES: &str = "\
Ctrl-C or SIGTERM stops the demo and prints a summary. --seconds does not include the setup time.
Examples:
  tollgate demo
  tollgate demo payments
  tollgate demo --nodes 3
  tollgate demo --kafka kafka-1:9092
  tollgate demo --rate 50000 --seconds 30 --json
  tollgate demo --data-dir /tmp/metro --volt-port 0 --http-port 0 --kafka-port 0 --cards 10000";

const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

impl Demo {
    fn run(self) -> Result<ExitCode> {
        if let Some(nodes) = self.nodes {
            let Demo { rate, cards, data_dir, seconds, ports, chaos, json, .. } = self;
            return cluster::ClusterDemo { nodes, rate, cards, data_dir, seconds, ports, chaos, json }.run();
        }

        drive::kafka::credentials(&"localhost".parse()?)?;
        if let Some(OtherDemo::Payments(payments)) = self.other {
            return payments.run();
        }

        // The live table already shows a stalled export, so suppress those warnings.
        start_logging("warn,tollgate_export::stats=error", tollgate_config::LogFormat::Text)?;

        let stop = StopSignal::on_signals()?;
        let is_new = !self.data_dir.exists();
        let (listen, replaced) = self.ports.choose(Listen::default())?;
        for line in replaced {
            eprintln!("{line}");
        }

        let node = Node::start(self.config(listen), Arc::new(tollgate_metro::registry()))?;
        announce(&node, &self.data_dir, is_new);
        let outcome = self.simulate(&node, &stop);

        // Shut the node down cleanly even if the simulation failed.
        let stats = DemoStats::from_status(&node.status());
        eprintln!("stopping the server");
        node.stop();

        let (view, run_result) = outcome?;
        if self.json {
            let mut line = view.report().json();
            line.extend(stats.json());
            line.insert("fraud_read".to_string(), json!(view.fraud_read()));
            line.insert("cards".to_string(), json!(self.cards));
            print_json(&Json::Object(line))?;
        } else {
            let read = format!("fraud read over Kafka: {}\n", grouped(view.fraud_read()));
            print_line((view.report().text() + &read + &stats.text()).trim_end())?;
        }

        run_result?;
        Ok(ExitCode::SUCCESS)
    }

    fn config(&self, listen: Listen) -> Config {
        let mut config =
            Config { data_dir: self.data_dir.clone(), create_data_dir: true, listen, ..Config::default() };
        config.security.admits_simulators = true;
        config.export.extend(self.kafka.as_deref().map(exported::config));
        config
    }

    /// Runs the simulators. Returns the statistics and the error that ended the run, if any.
    fn simulate(&self, node: &Node, stop: &Arc<StopSignal>) -> Result<(View, Result<()>)> {
        let server = node.volt_address.into();
        drive::line::create(&server).context("cannot create stations and trains")?;
        let mut drive = DriverContext { server, stop: stop.clone(), end: None, window: self.window };
        let created = create_cards(&drive, self.cards);
        if stop.is_stopped() {
            return Ok((View::new(clock::now()), Ok(())));
        }

        created?;
        let kafka = node.kafka_address.to_string();
        let reader = TopicReader::start(&kafka, "FRAUD", "tollgate-demo")?;
        let began = clock::now();
        drive.end = self.seconds.end();

        let mut view = View::new(began);
        let mut console = format!("the console is at http://{}/", node.http_address);
        if self.cards >= CLONED_CARD {
            drive::riders::misused_cards(&drive, &view.tallies().rides)?;
            console += &format!(" (look up card {CLONED_CARD} to see why it was declined)");
        }

        eprintln!("{console}");
        let simulators = Simulators::start(&drive, &kafka, self.rate, self.cards, view.tallies())?;
        let mut next = began;
        loop {
            next += REDRAW_INTERVAL;
            let stopped = stop.wait_until(stop::earlier(next, drive.end));
            if stopped || stop::has_passed(drive.end) {
                break;
            }

            view.draw(&DemoStats::from_status(&node.status()), reader.read());
        }

        view.end();
        stop.stop();
        let run_result = simulators.join();
        view.close();
        view.set_fraud_read(reader.finish(view.frauds()));
        Ok((view, run_result))
    }
}

/// Prints the node's addresses and recovery statistics.
fn announce(node: &Node, data_dir: &Path, is_new: bool) {
    eprintln!(
        "serving VoltDB clients at {}, HTTP at {}, Kafka clients at {}, PostgreSQL clients at {}; data in \
         {}, {}",
        node.volt_address,
        node.http_address,
        node.kafka_address,
        node.postgres_address,
        data_dir.display(),
        if is_new {
            "newly created".to_string()
        } else {
            NodeStats::from_status(&node.status()).recovery_text()
        }
    );
}
