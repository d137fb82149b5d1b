//! Load generator and benchmarks for Tollgate and comparable systems.
//!
//! Most benchmarks treat the server as a black box: they start its binary and call it through independent
//! protocol clients. Rule evaluation, decisions and authorization are also measured in process.

mod cards;
mod chart;
mod checkout;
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
#[cfg(test)]
mod mock;
mod node;
mod overload;
mod permissions;
mod policy_harness;
mod report;
mod risk;
mod rule_lifecycle;
mod samples;
mod suite;
mod taps;
mod transit;
mod verify;
mod windows;
mod wire;
mod workbench;

use crate::{
    cli::{Cli, ClusterArgs, Command, SchemaArgs, SnapshotArgs, TapsArgs},
    samples::Samples,
};
use clap::Parser;

// These dependencies only enable the features of the workspace's test build.
#[cfg(test)]
use {tollgate_backup as _, workspace_hack as _};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    load::poll::reduce_timer_slack();
    let Cli { command, json, runs } = Cli::parse();
    if let Command::Suite(args) = &command {
        return suite::run(args);
    }

    let mut samples = Samples::default();
    let outcome = (1..=runs).try_for_each(|run| {
        eprintln!("run {run} of {runs}");
        measure(&command, &mut samples)
    });

    // Samples collected before a failure are still printed, and the exit status reports the failure.
    println!("{}", if json { serde_json::to_string(&samples)? } else { samples.to_markdown() });
    outcome
}

/// Runs a benchmark once and adds its results to `samples`.
fn measure(command: &Command, samples: &mut Samples) -> anyhow::Result<()> {
    match command {
        Command::Taps(args) => measure_taps(args, samples)?,
        Command::Checkout(args) => checkout::run(args, samples)?,
        Command::RedisGateway { address, redis } => checkout::gateway::serve(*address, *redis)?,
        Command::Soak(args) => checkout::soak::run(args, samples)?,
        Command::Memory(args) => {
            report::memory(samples, &node::memory::run(&args.history(), &args.tollgate.options())?)
        }
        Command::Recovery(args) => {
            report::recovery(samples, &node::recovery::run(&args.history(), &args.tollgate.options())?)
        }
        Command::Backup(args) => {
            let history = args.node.history();
            let options = args.node.tollgate.options();
            report::backup(samples, &node::backup::run(&history, &args.to, args.rate.into(), &options)?);
        }
        Command::Snapshot(SnapshotArgs { seconds, node }) => report::snapshot(
            samples,
            &node::snapshot::run(&node.history(), *seconds, &node.tollgate.options())?,
        ),
        Command::Sql(SnapshotArgs { seconds, node }) => {
            report::sql(samples, &node::sql::run(&node.history(), *seconds, &node.tollgate.options())?)
        }
        Command::Consoles(SnapshotArgs { seconds, node }) => report::consoles(
            samples,
            &node::consoles::run(&node.history(), *seconds, &node.tollgate.options())?,
        ),
        Command::Schema(SchemaArgs { share, phases }) => {
            let history = phases.node.history();
            let options = phases.node.tollgate.options();
            report::schema(samples, &node::schema::run(&history, phases.seconds, *share, &options)?);
        }
        Command::Kafka(args) => report::kafka(
            samples,
            &kafka::run(&kafka::Plan { records: args.records }, &args.tollgate.options())?,
        ),
        Command::Cells { records, tollgate } => kafka::cells::run(*records, &tollgate.options(), samples)?,
        &Command::Cluster(ClusterArgs { rate, kills, stall_seconds, ref phases }) => {
            let plan = cluster::Plan {
                history: phases.node.history(),
                seconds: phases.seconds,
                rate: rate.into(),
                kills,
                stall_seconds,
            };
            cluster::run(&plan, &phases.node.tollgate.options(), samples)?;
        }
        Command::Upgrade { rate, node } => {
            cluster::upgrade::run(node.history(), f64::from(*rate), &node.tollgate.options(), samples)?
        }
        Command::Risk(args) => {
            let results = risk::run(&args.plan());
            report::risk(samples, &results);
            anyhow::ensure!(results.failed.is_empty(), "could not measure {}", results.failed.join(", "));
        }
        Command::Decisions { calls } => report::decisions(samples, &decisions::run(*calls)?),
        Command::Deployment(tollgate) => deployment::run(&tollgate.options(), samples)?,
        Command::Overload { seconds, tollgate } => overload::run(*seconds, &tollgate.options(), samples)?,
        Command::Permissions => permissions::run(samples)?,
        Command::Windows { events, calls } => report::windows(samples, &windows::run(*events, *calls)?),
        Command::Lifecycle { events, tollgate } => {
            report::rule_lifecycle(samples, &rule_lifecycle::run(*events, &tollgate.options())?)
        }
        Command::Workbench { small, large, tollgate } => {
            workbench::run([*small, *large], &tollgate.options(), samples)?
        }
        Command::Cards(args) => cards::record(samples, &cards::run(&args.data, &args.tollgate.options())?),
        Command::Limits(args) => report::limits(samples, &hardware::run(args.seconds)?),
        Command::NullServer { port } => contenders::null::serve(*port)?,
        Command::Suite(_) => unreachable!("the suite is handled in main"),
    }

    Ok(())
}

/// Measures every system, even if an earlier one fails, and then reports the failures.
fn measure_taps(args: &TapsArgs, samples: &mut Samples) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for kind in &args.contenders {
        match taps::run(*kind, &args.plan(), &args.tollgate.options()) {
            Ok(results) => report::taps(samples, &results),
            Err(error) => {
                eprintln!("{}: {error:#}", kind.name());
                failed.push(kind.name());
            }
        }
    }

    anyhow::ensure!(failed.is_empty(), "could not measure {}", failed.join(", "));
    Ok(())
}
