//! Load generator and comparisons: the same taps judged by Tollgate and by its peers, in one run.
//!
//! bench knows the server from the outside only: it starts the binary and speaks the VoltDB protocol to it
//! through an encoder of its own. Only rules and whole decisions are measured in process, too.

mod cards;
mod cli;
mod clock;
mod cluster;
mod contenders;
mod decisions;
mod deployment;
mod hardware;
mod installation;
mod java;
mod kafka;
mod load;
mod machine;
mod median;
#[cfg(test)]
mod mock;
mod node;
mod permissions;
mod policy_harness;
mod report;
mod risk;
mod rule_lifecycle;
mod taps;
mod transit;
mod verify;
mod windows;
mod wire;

use std::collections::BTreeSet;
use std::path::Path;

use clap::Parser;
use serde::Serialize;

use crate::cli::{Cli, ClusterArgs, Command, Output, RESULTS_PATH, SchemaArgs, SnapshotArgs, TapsArgs};
use crate::transit::stream::TapStream;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    load::poll::fine_timer();
    let Cli { command, output } = Cli::parse();
    match command {
        Command::Taps(args) => run_taps(&args, &output),
        Command::Memory(args) => {
            let memory = node::memory::run(&args.history(), &args.tollgate.options())?;
            publish(&output, "memory", &[&memory], &report::memory(&memory))
        }
        Command::Recovery(args) => {
            let recovery = node::recovery::run(&args.history(), &args.tollgate.options())?;
            publish(&output, "recovery", &[&recovery], &report::recovery(&recovery))
        }
        Command::Backup(args) => {
            let (history, options) = (args.node.history(), args.node.tollgate.options());
            let backup = node::backup::run(&history, &args.to, args.rate.into(), &options)?;
            publish(&output, "backup", &[&backup], &report::backup(&backup))
        }
        Command::Snapshot(args) => {
            let history = args.node.history();
            let snapshot = node::snapshot::run(&history, args.seconds, &args.node.tollgate.options())?;
            publish(&output, "snapshot", &[&snapshot], &report::snapshot(&snapshot))
        }
        Command::Sql(SnapshotArgs { seconds, node }) => {
            let sql = node::sql::run(&node.history(), seconds, &node.tollgate.options())?;
            publish(&output, "sql", &[&sql], &report::sql(&sql))
        }
        Command::Consoles(SnapshotArgs { seconds, node }) => {
            let consoles = node::consoles::run(&node.history(), seconds, &node.tollgate.options())?;
            publish(&output, "consoles", &[&consoles], &report::consoles(&consoles))
        }
        Command::Schema(SchemaArgs { share, phases }) => {
            let options = phases.node.tollgate.options();
            let schema = node::schema::run(&phases.node.history(), phases.seconds, share, &options)?;
            publish(&output, "schema", &[&schema], &report::schema(&schema))
        }
        Command::Kafka(args) => {
            let plan = kafka::Plan { records: args.records, runs: args.runs };
            let figures = kafka::run(&plan, &args.tollgate.options())?;
            let lines: Vec<&kafka::Figure> = figures.iter().collect();
            publish(&output, "kafka", &lines, &report::kafka(&figures))
        }
        Command::Cluster(args) => run_cluster(args, &output),
        Command::Upgrade { rate, node } => {
            let figures = cluster::upgrade::run(node.history(), rate.into(), &node.tollgate.options())?;
            publish(&output, "upgrade", &Vec::from_iter(&figures), &cluster::upgrade::text(&figures))
        }
        Command::Risk(args) => run_risk(&args.plan(), &output),
        Command::Decisions { calls } => {
            let figures = decisions::run(calls)?;
            publish(&output, "decisions", &Vec::from_iter(&figures), &report::decisions(&figures))
        }
        Command::Deployment(tollgate) => {
            let figures = deployment::run(&tollgate.options())?;
            publish(&output, "deployment", &Vec::from_iter(&figures), &deployment::report(&figures))
        }
        Command::Permissions => {
            let figures = permissions::run()?;
            publish(&output, "permissions", &Vec::from_iter(&figures), &permissions::report(&figures))
        }
        Command::Windows { events, calls } => {
            let figures = windows::run(events, calls)?;
            publish(&output, "windows", &figures.iter().collect::<Vec<_>>(), &report::windows(&figures))
        }
        Command::Noon { events, tollgate } => {
            let phases = rule_lifecycle::run(events, &tollgate.options())?;
            publish(&output, "noon", &phases.iter().collect::<Vec<_>>(), &report::noon(&phases))
        }
        Command::Cards(args) => {
            let runs = cards::run(&args.data()?, &args.tollgate.options())?;
            let lines: Vec<&cards::Run> = runs.iter().collect();
            let output = Output { write_results: false, ..output };
            publish(&output, "cards", &lines, &cards::text(&runs))
        }
        Command::NullServer { port } => contenders::null::serve(port),
        Command::Limits(args) => {
            let limits = hardware::run(args.seconds)?;
            publish(&output, "limits", &[&limits], &report::limits(&limits))
        }
    }
}

fn run_cluster(args: ClusterArgs, output: &Output) -> anyhow::Result<()> {
    let ClusterArgs { kills, stall_seconds, phases } = args;
    let plan =
        cluster::Plan { history: phases.node.history(), seconds: phases.seconds, kills, stall_seconds };
    let figures = cluster::run(&plan, &phases.node.tollgate.options())?;
    publish(output, "cluster", &figures.iter().collect::<Vec<_>>(), &cluster::text(&figures))
}

/// A contender that cannot be measured does not cost the others their figures, but bench then ends with an
/// error.
fn run_taps(args: &TapsArgs, output: &Output) -> anyhow::Result<()> {
    let plan = args.plan();
    let mut runs: Vec<Vec<taps::Figures>> = args.contenders.iter().map(|_| Vec::new()).collect();
    let mut failed = BTreeSet::new();
    for _ in 0..args.runs {
        for (kind, runs) in args.contenders.iter().zip(&mut runs) {
            match taps::run(*kind, &plan, &args.tollgate.options()) {
                Ok(one) => runs.push(one),
                Err(error) => {
                    eprintln!("{}: {error:#}", kind.name());
                    failed.insert(kind.name());
                }
            }
        }
    }
    let measured = runs.iter().filter(|runs| !runs.is_empty());
    let figures: Vec<taps::Figures> = measured.map(|runs| median::of(runs)).collect();
    let simulated_rate = TapStream::new(plan.seed, plan.population).simulated_rate();
    anyhow::ensure!(!figures.is_empty(), "nothing was measured");
    let text = report::taps(&figures, simulated_rate, plan.population.cards, plan.rate);
    let lines: Vec<&taps::Figures> = figures.iter().collect();
    publish(output, "taps", &lines, &text)?;
    anyhow::ensure!(failed.is_empty(), "not measured: {}", failed.into_iter().collect::<Vec<_>>().join(", "));
    Ok(())
}

/// As with taps: a contender that cannot be measured does not cost the others their figures.
fn run_risk(plan: &risk::Plan, output: &Output) -> anyhow::Result<()> {
    let figures = risk::run(plan);
    let is_empty = figures.services.is_empty() && figures.engines.is_empty();
    anyhow::ensure!(!is_empty, "nothing was measured");
    publish(output, "risk", &[&figures], &report::risk(&figures))?;
    let failed: Vec<&str> = figures.failed.into_iter().collect();
    anyhow::ensure!(failed.is_empty(), "not measured: {}", failed.join(", "));
    Ok(())
}

/// Prints the figures as asked for, and puts them into the results file when that was asked for too.
fn publish(output: &Output, section: &str, figures: &[&impl Serialize], text: &str) -> anyhow::Result<()> {
    if output.json {
        for one in figures {
            println!("{}", serde_json::to_string(one)?);
        }
    } else {
        println!("{text}");
    }
    if output.write_results {
        report::write_section(Path::new(RESULTS_PATH), section, text)?;
    }
    Ok(())
}
