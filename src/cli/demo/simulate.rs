//! `tollgate simulate`: sends simulated train events, recharges and taps to a running server.

use super::{
    report::{Report, failures_text, latency_text},
    workload::{self, Seconds},
};
use crate::cli::{
    node::VoltPort,
    options,
    output::{grouped, print_json, print_line},
};
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::SmallRng};
use serde_json::{Value as Json, json};
use std::{process::ExitCode, sync::Arc, time::Instant};
use tollgate_loadgen::simulate::{
    cards::{CARDS, RECHARGE_EVERY_MS},
    drive::{self, DriverContext, Rate, riders::RideTallies},
    riders::Riders,
    tally::CallTally,
};
use tollgate_sys::{clock, stop::StopSignal};

/// Send simulated metro traffic to a running server
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Simulate {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
The server must run the metro example (`tollgate init --example metro`).
Stations and trains are created first if they are missing.

Examples:
  tollgate simulate cards --seconds 10             create the cards, then recharge some
  tollgate simulate trains --rate 10               run trains at ten times real speed
  tollgate simulate trains --kafka                 produce events to the topic TRAINTOPIC
  tollgate simulate riders --rate 20000 --seconds 30
  tollgate simulate riders --rate max --json       send taps as fast as the server responds";

#[derive(Subcommand)]
enum Command {
    Trains(Trains),
    Cards(Cards),
    Riders(RidersCommand),
}

/// Simulate 8 trains on 17 stations, calling `TRAIN_EVENTS.insert` for each arrival and departure
#[derive(Args)]
struct Trains {
    #[command(flatten)]
    common: Common,
    /// Speed as a multiple of real time
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = options::positive)]
    rate: f64,
    #[command(flatten)]
    kafka: KafkaPort,
}

/// Create any missing cards, then call `RechargeCard` at a fixed rate
#[derive(Args)]
struct Cards {
    #[command(flatten)]
    common: Common,
    /// Recharges per second
    #[arg(long, value_name = "N", default_value_t = 1e3 / RECHARGE_EVERY_MS, value_parser = options::positive)]
    rate: f64,
    #[command(flatten)]
    kafka: KafkaPort,
    #[command(flatten)]
    cards: CardCount,
    /// Exit after creating the cards
    #[arg(long)]
    create_only: bool,
}

/// Call `ValidateEntry` at a fixed rate, and `ProcessExit` about a second after each accepted entry
#[derive(Args)]
struct RidersCommand {
    #[command(flatten)]
    common: Common,
    /// Entry taps per second, or `max`
    #[arg(long, value_name = "N", default_value = "5000", value_parser = workload::rate)]
    rate: Rate,
    #[command(flatten)]
    cards: CardCount,
}

#[derive(Args)]
struct Common {
    #[command(flatten)]
    server: VoltPort,
    #[command(flatten)]
    seconds: Seconds,
    /// Maximum in-flight calls
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    window: u32,
    /// Random seed [default: different for each run]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct KafkaPort {
    /// Produce records to the Kafka port instead of calling the VoltDB port; the address is discovered if
    /// omitted
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<Option<String>>,
}

impl KafkaPort {
    fn address(&self, server: &VoltPort) -> Result<Option<String>> {
        match &self.kafka {
            Some(None) => Ok(Some(server.kafka_address()?.to_string())),
            explicit => Ok(explicit.clone().flatten()),
        }
    }
}

#[derive(Args)]
struct CardCount {
    /// Number of cards; IDs start at 1
    #[arg(long, value_name = "N", default_value_t = CARDS, value_parser = clap::value_parser!(i32).range(1..))]
    cards: i32,
}

impl Simulate {
    pub(super) fn run(self) -> Result<ExitCode> {
        let stop = StopSignal::on_signals()?;
        let server = self.command.common().server.address()?;
        if let Command::Trains(Trains { kafka, .. }) | Command::Cards(Cards { kafka, .. }) = &self.command
            && kafka.kafka.is_some()
        {
            drive::kafka::credentials(server)?;
        }

        workload::require_metro(server)?;
        drive::line::create(server)?;

        let started = clock::now();
        match self.command {
            Command::Trains(command) => command.run(stop, started),
            Command::Cards(command) => command.run(stop, started),
            Command::Riders(command) => command.run(stop, started),
        }
    }
}

impl Command {
    fn common(&self) -> &Common {
        match self {
            Command::Trains(command) => &command.common,
            Command::Cards(command) => &command.common,
            Command::Riders(command) => &command.common,
        }
    }
}

impl Common {
    fn drive(&self, stop: Arc<StopSignal>) -> Result<DriverContext> {
        Ok(DriverContext {
            server: self.server.address()?.clone(),
            stop,
            end: self.seconds.end(),
            window: self.window,
        })
    }

    fn random(&self) -> SmallRng {
        SmallRng::seed_from_u64(self.seed.unwrap_or_else(clock::entropy))
    }

    /// Prints the call statistics, then propagates any error in `result`.
    fn print_report(
        &self,
        label: &str,
        tally: &CallTally,
        started: Instant,
        result: Result<()>,
    ) -> Result<ExitCode> {
        let latency = tally.latency.summary();
        if self.json {
            let line = json!({
                label.replace(' ', "_"): tally.done,
                "errors": tally.failures.count,
                "seconds": started.elapsed().as_secs_f64(),
                "p50_ms": latency.p50_ms,
                "p99_ms": latency.p99_ms,
                "p999_ms": latency.p999_ms,
            });
            print_json(&line)?;
        } else {
            let head =
                format!("{} {label} in {:.1} s\n", grouped(tally.done), started.elapsed().as_secs_f64());
            print_line((head + &latency_text(&latency) + &failures_text(&tally.failures)).trim_end())?;
        }

        result?;
        Ok(exit_code(tally.failures.count))
    }
}

fn exit_code(errors: u64) -> ExitCode {
    if errors == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Trains {
    fn run(self, stop: Arc<StopSignal>, started: Instant) -> Result<ExitCode> {
        let tally = Arc::new(Mutex::new(CallTally::default()));
        let drive = self.common.drive(stop)?;
        let result = match &self.kafka.address(&self.common.server)? {
            Some(kafka) => drive::kafka::trains(&drive, kafka, self.rate, &tally),
            None => drive::trains::trains(&drive, self.rate, &tally).map_err(Into::into),
        };
        self.common.print_report("train events", &tally.lock(), started, result)
    }
}

impl Cards {
    fn run(self, stop: Arc<StopSignal>, started: Instant) -> Result<ExitCode> {
        let count = self.cards.cards;
        let mut drive = self.common.drive(stop)?;
        create_cards(&drive, count)?;
        if self.create_only {
            return Ok(ExitCode::SUCCESS);
        }

        // `--seconds` does not include the time to create the cards.
        drive.end = self.common.seconds.end();
        let tally = Arc::new(Mutex::new(CallTally::default()));
        let random = self.common.random();
        let result = match &self.kafka.address(&self.common.server)? {
            Some(kafka) => drive::kafka::recharges(&drive, kafka, self.rate, count, random, &tally),
            None => drive::cards::recharges(&drive, self.rate, count, random, &tally).map_err(Into::into),
        };

        self.common.print_report("recharges", &tally.lock(), started, result)
    }
}

/// Creates the missing cards and shows a progress bar on standard error.
pub(super) fn create_cards(drive: &DriverContext, count: i32) -> Result<()> {
    let style = ProgressStyle::with_template("creating cards {bar:40} {pos}/{len} {per_sec} {eta}");
    let bar = ProgressBar::new(u64::from(count.unsigned_abs()));
    bar.set_style(style.expect("the progress template should be valid"));

    let created =
        drive::cards::create(drive, count, &mut |sent| bar.set_position(u64::from(sent.unsigned_abs())));
    bar.finish_and_clear();

    let text = if created? { "cards created" } else { "cards already exist" };
    eprintln!("{} {text}", grouped(u64::from(count.unsigned_abs())));
    Ok(())
}

impl RidersCommand {
    fn run(self, stop: Arc<StopSignal>, started: Instant) -> Result<ExitCode> {
        let cards = self.cards.cards;
        ensure!(
            drive::cards::all_exist(self.common.server.address()?, cards)?,
            "card {cards} does not exist; create the cards with `tollgate simulate cards --create-only \
             --cards {cards}`, or set --cards to the number of existing cards"
        );

        let tallies = RideTallies::default();
        let riders = Riders::new(cards, self.common.random());
        let result = drive::riders::riders(&self.common.drive(stop)?, self.rate, riders, &tallies);

        let entries = tallies.entries.lock();
        let exits = tallies.exits.lock();
        let seconds = started.elapsed().as_secs_f64();
        let report = Report { seconds, entries: &entries, exits: &exits, others: Vec::new() };
        if self.common.json {
            print_json(&Json::Object(report.json()))?;
        } else {
            print_line(report.text().trim_end())?;
        }

        result?;
        Ok(exit_code(report.errors()))
    }
}
