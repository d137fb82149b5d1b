//! `bench checkout`: compares the CPU cost of a policy with three entities and skewed keys on Tollgate, Redis
//! and PostgreSQL. Every system receives the same requests, and every response is compared with a reference
//! model.

pub(crate) mod soak;
mod systems;
mod workload;

use crate::{
    cli::CheckoutArgs,
    load::{
        callers::{self, CallersResult, Calls},
        connection::Connection,
    },
    machine,
    samples::Samples,
};
use anyhow::{Context as _, Result, bail, ensure};
use systems::System;
use workload::{Checkout, Workload};

/// Concurrent requests can overtake each other, which changes a count that is close to its threshold. More
/// differences than this indicate a wrong implementation.
const DIFFERENT_PERCENT_MAX: f64 = 2.0;

/// A value of `--contenders`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Tollgate over HTTP, with durability = "sync".
    Tollgate,
    /// A Lua function in Redis, with appendfsync always.
    Redis,
    /// A PL/pgSQL function in PostgreSQL, with synchronous_commit on.
    Postgres,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Tollgate => "tollgate",
            Kind::Redis => "redis",
            Kind::Postgres => "postgres",
        }
    }
}

pub(crate) fn run(args: &CheckoutArgs, samples: &mut Samples) -> Result<()> {
    let mut workload = Workload::new(args.seed);
    let verified = workload.take(&workload::VERIFIED, args.verify);
    let timed = workload.take(&workload::TIMED, args.checkouts);
    let mut tollgate = None;
    let mut peers = Vec::new();

    for &kind in &args.contenders {
        let name = kind.name();
        let system = System::start(kind, &args.tollgate.options())?;
        eprintln!("{name}: {}; verifying {} responses", system.version(), verified.len());
        verify(&system, &verified).with_context(|| format!("verifying {name}"))?;

        let connections = args.connections.unwrap_or(system.connections());
        let rate = measure(name, &system, connections, &timed, samples)
            .with_context(|| format!("measuring {name}"))?;
        match kind {
            Kind::Tollgate => tollgate = Some(rate),
            _ => peers.push(rate),
        }
    }

    if let Some(tollgate) = tollgate
        && let Some(peer) = peers.into_iter().reduce(f64::max)
    {
        samples.record_values(&[("decisions per CPU-second, Tollgate / best peer", tollgate / peer)]);
    }

    Ok(())
}

/// Sends the checkouts one at a time, so that every response must match. Then checks that the system rejects
/// an ID that another card has used.
fn verify(system: &System, checkouts: &[Checkout]) -> Result<()> {
    let mut connections = [system.connect()?];
    let (_, different) = send(system, &mut connections, checkouts)?;
    if let Some((index, response)) = different.first() {
        bail!("request {index} returned {response}: {:?}", checkouts[*index]);
    }

    let reused = Checkout { card: "another".to_owned(), ..checkouts[0].clone() };
    let (result, _) = send(system, &mut connections, &[reused])?;
    ensure!(result.tally.counts.failed == 1, "a reused ID was accepted");
    Ok(())
}

/// Runs the timed phase and returns the decisions per CPU-second.
fn measure(
    name: &str,
    system: &System,
    count: u16,
    checkouts: &[Checkout],
    samples: &mut Samples,
) -> Result<f64> {
    system.checkpoint()?;
    machine::settle()?;
    let mut connections = (0..count).map(|_| system.connect()).collect::<Result<Vec<_>>>()?;

    let cpu_seconds = || machine::cpu_seconds(system.process_id());
    let start = cpu_seconds();
    let (result, different) = send(system, &mut connections, checkouts)?;
    let responded = cpu_seconds();
    system.checkpoint()?;
    let end = cpu_seconds();

    let decisions = checkouts.len() as f64;
    if let Some(error) = &result.tally.first_failure {
        bail!("{} requests failed, the first with: {error}", result.tally.counts.failed);
    }

    let different_percent = 100.0 * different.len() as f64 / decisions;
    ensure!(
        different_percent <= DIFFERENT_PERCENT_MAX,
        "{different_percent:.1}% of the responses differ from the model"
    );
    ensure!(end > start, "the CPU time is too short to measure; increase --checkouts");

    let rate = decisions / (end - start);
    let cost = [
        ("Decisions per CPU-second", rate),
        ("CPU µs/decision", 1e6 / rate),
        ("Of which final checkpoint", (end - responded) * 1e6 / decisions),
    ];
    samples.record("Server CPU", name, &cost);

    let load = [
        ("Decisions/s", result.per_second()),
        ("p99 ms", result.tally.latency_ms(0.99)),
        ("Connections", count.into()),
        ("Differ from sequential order %", different_percent),
    ];
    samples.record("Saturated", name, &load);

    samples.versions.insert(name.to_owned(), system.version());
    Ok(rate)
}

/// Sends all checkouts. Also returns the index and text of each response that differs from the model.
fn send(
    system: &System,
    connections: &mut [Connection<Vec<u8>>],
    checkouts: &[Checkout],
) -> Result<(CallersResult, Vec<(usize, String)>)> {
    // Encode in advance, because the generator shares CPUs with the server.
    let mut requests: Vec<_> = checkouts.iter().rev().map(|checkout| system.encode(checkout)).collect();
    let calls = Calls { per_second: None, seconds: u32::MAX.into(), max_calls: checkouts.len() as u64 };
    let mut next = || requests.pop().expect("there is a request per call");
    let mut different = Vec::new();
    let result = callers::run(&calls, &mut next, connections, &mut |index, reply| {
        if reply.message.trim_ascii() != checkouts[index as usize].expected.as_bytes() {
            different.push((index as usize, String::from_utf8_lossy(reply.message).into_owned()));
        }
    })?;

    Ok((result, different))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::TollgateArgs;

    #[test]
    fn pack_compiles() {
        let files = [
            ("checkout.toml", include_str!("checkouts/checkout.toml")),
            ("schema.sql", include_str!("checkouts/schema.sql")),
        ];
        let files = files.into_iter().map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        let pack = tollgate_schema::catalog::PackDef { name: "checkouts".to_owned(), files };
        assert!(tollgate_registry::Registry::new().pack(&pack).unwrap().find_path("/checkout").is_some());
    }

    #[test]
    #[ignore = "requires Redis and PostgreSQL; run by `cargo xtask nightly`"]
    fn peers_match_reference() {
        let checkouts = Workload::new(1).take(&workload::VERIFIED, 2_500);
        for kind in [Kind::Redis, Kind::Postgres] {
            let system = System::start(kind, &TollgateArgs::default().options()).unwrap();
            verify(&system, &checkouts).unwrap();
            let wrong = Checkout { expected: "{}".to_owned(), ..checkouts[0].clone() };
            assert!(verify(&system, &[wrong]).is_err());
        }
    }
}
