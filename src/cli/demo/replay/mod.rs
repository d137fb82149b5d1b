//! `tollgate replay`: replays recorded taps against a server.

use super::{report::Report, workload};
use crate::cli::{
    node::VoltPort,
    options,
    output::{grouped, print_json, print_line},
};
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value as Json, json};
use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};
use tollgate_loadgen::{
    replay::{
        file,
        locations::Locations,
        prepare,
        replayer::{Replayer, UnknownLocations},
        survey::Survey,
        tap::LineError,
    },
    simulate::drive::{Rate, riders::RideTallies},
};
use tollgate_schema::value::timestamp::parse_timestamp;
use tollgate_sys::{clock, stop::StopSignal};

/// Replay recorded taps from a file
#[derive(Args)]
pub(crate) struct Replay {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Tfl(Tfl),
}

/// Replay Transport for London's Oyster card sample from November 2009
///
/// BEGINTRIP and BUSTRIP events become entries, and ENDTRIP events become exits.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
struct Tfl {
    /// CSV file of taps, optionally gzip-compressed
    #[arg(value_parser = options::path())]
    file: PathBuf,
    /// CSV file with station names in the first column; taps at other stations are counted and skipped
    /// [default: accept all stations]
    #[arg(long, value_name = "FILE", value_parser = options::path())]
    stations: Option<PathBuf>,
    /// Speed as a multiple of real time, or `max`
    #[arg(long, value_name = "N", default_value = "max", value_parser = workload::rate)]
    speed: Rate,
    /// Date of the Sunday on which the file starts
    #[arg(long, value_name = "YYYY-MM-DD", default_value = "2009-11-01")]
    date: String,
    /// Maximum in-flight calls
    #[arg(long, value_name = "N", default_value_t = 4096, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    window: u32,
    #[command(flatten)]
    server: VoltPort,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
The server must run the metro example (`tollgate init --example metro`).
Missing stations, bus routes and cards are created first. Season tickets become unlimited cards, and other
cards start with a balance of 100.00. Each tap uses its timestamp from the file.
Examples:
  tollgate replay tfl events-1.csv.gz
  tollgate replay tfl events-1.csv.gz --stations stations.csv --speed 600";

impl Replay {
    pub(super) fn run(self) -> Result<ExitCode> {
        let Command::Tfl(tfl) = self.command;
        let stop = StopSignal::on_signals()?;
        workload::require_metro(tfl.server.address()?)?;
        tfl.run(&stop)
    }
}

impl Tfl {
    fn run(&self, stop: &StopSignal) -> Result<ExitCode> {
        let start_us = parse_timestamp(&self.date).with_context(|| {
            format!("--date: invalid date {:?}; expected a date such as 2009-11-01", self.date)
        })?;
        let (survey, truncation) = file::survey(&self.file)?;
        let known = self.stations.as_deref().map(file::station_names).transpose()?;
        let locations = Locations::new(&survey.stations, &survey.bus_routes, known.as_ref());

        let server = self.server.address()?;
        prepare::stations(server, &locations)?;
        prepare::cards(server, self.window, &survey, start_us)?;

        let started = clock::now();
        let tallies = RideTallies::default();
        let mut replayer =
            Replayer::open(server, self.window, self.speed, start_us / 1000, locations, tallies.clone())?;
        let replayed = replayer.run(&self.file, survey.lines, stop);
        let (unknown, finished) = replayer.finish();
        let seconds = started.elapsed().as_secs_f64();

        let entries = tallies.entries.lock();
        let exits = tallies.exits.lock();
        let report = Report { seconds, entries: &entries, exits: &exits, others: Vec::new() };
        let summary = FileSummary { survey: &survey, unknown: &unknown, truncation };
        if self.json {
            let mut line = report.json();
            line.extend(summary.json());
            print_json(&Json::Object(line))?;
        } else {
            print_line(&(summary.text() + report.text().trim_end()))?;
        }

        replayed?;
        finished?;
        let succeeded = report.errors() == 0 && !stop.is_stopped();
        Ok(if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// A summary of the replayed file.
struct FileSummary<'a> {
    survey: &'a Survey,
    unknown: &'a UnknownLocations,
    truncation: Option<String>,
}

/// Maximum number of unknown station names in the report.
const NAMES_SHOWN_MAX: usize = 20;

impl FileSummary<'_> {
    fn defects(&self) -> u64 {
        self.survey.invalid_lines.values().map(|(count, _)| count).sum()
    }

    fn truncated_lines(&self) -> u64 {
        self.survey.invalid_lines.get(&LineError::Truncated).map_or(0, |(count, _)| *count)
    }

    fn json(&self) -> serde_json::Map<String, Json> {
        let Json::Object(line) = json!({
            "lines": self.survey.lines,
            "lines_cut": self.truncated_lines(),
            "lines_malformed": self.defects() - self.truncated_lines(),
            "file_cut": self.truncation,
            "unknown_station_taps": self.unknown.taps(),
            "unknown_stations": self.unknown.by_name,
            "stations": self.survey.stations.len(),
            "bus_routes": self.survey.bus_routes.len(),
            "cards": self.survey.cards().len(),
        }) else {
            unreachable!("the literal is an object")
        };

        line
    }

    fn text(&self) -> String {
        let survey = self.survey;
        let mut text = format!(
            "{} lines, {} stations, {} bus routes, {} cards\n",
            grouped(survey.lines),
            grouped(survey.stations.len() as u64),
            grouped(survey.bus_routes.len() as u64),
            grouped(survey.cards().len() as u64)
        );

        for (error, (count, first)) in &survey.invalid_lines {
            text.push_str(&format!("skipped: {} x {error}, first on line {first}\n", grouped(*count)));
        }

        if let Some(truncation) = &self.truncation {
            text.push_str(&format!("the file is truncated: {truncation}\n"));
        }

        text + &unknown_text(&self.unknown.by_name)
    }
}

fn unknown_text(by_name: &BTreeMap<String, u64>) -> String {
    if by_name.is_empty() {
        return String::new();
    }

    let mut names: Vec<_> = by_name.iter().collect();
    names.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let taps: u64 = by_name.values().sum();
    let shown: Vec<String> = names
        .iter()
        .take(NAMES_SHOWN_MAX)
        .map(|(name, count)| format!("{name} {}", grouped(**count)))
        .collect();

    let more = names.len().saturating_sub(NAMES_SHOWN_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!(
        "skipped: {} taps at {} unknown stations: {}{more}\n",
        grouped(taps),
        names.len(),
        shown.join(", ")
    )
}

#[cfg(test)]
mod tests;
