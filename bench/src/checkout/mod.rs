//! `bench checkout`: compares the CPU cost and latency of a policy with three entities and skewed keys on
//! Tollgate, Redis and PostgreSQL. Every system receives the same requests, and every response is compared
//! with a reference model.

mod age;
mod batches;
pub(crate) mod gateway;
mod import;
mod production;
pub(crate) mod soak;
mod systems;
mod workload;

pub(crate) use age::Age;

use crate::{
    cli::CheckoutArgs,
    load::{
        callers::{self, CallersResult, Calls},
        connection::Connection,
    },
    machine,
    report::{FIXED_RATE, RATE},
    samples::Samples,
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use serde_json::Value;
use std::collections::BTreeMap;
use systems::System;
use workload::{Checkout, Workload};

const POLICY: &str = include_str!("checkouts/checkout.toml");

/// Concurrent requests can overtake each other, which changes a count that is close to its threshold. More
/// differences than this indicate a wrong implementation.
const DIFFERENT_PERCENT_MAX: f64 = 2.0;

/// The same limit for the production variant. Its checkouts are seconds to minutes apart, so concurrent
/// ones span its shortest windows.
const PRODUCTION_DIFFERENT_PERCENT_MAX: f64 = 40.0;

/// The pairs of contenders whose CPU time per decision is reported as a ratio.
const RATIOS: [(Kind, Kind); 5] = [
    (Kind::Tollgate, Kind::RedisHttp),
    (Kind::TollgateLines, Kind::RedisPipelined),
    (Kind::TollgateVolt, Kind::RedisPipelined),
    (Kind::TollgateKafka, Kind::RedisPipelined),
    (Kind::TollgateImport, Kind::TollgateKafka),
];

/// A value of `--contenders`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Kind {
    /// Tollgate over HTTP, with durability = "sync".
    Tollgate,
    /// A Lua function in Redis, with appendfsync always.
    Redis,
    /// Redis behind a minimal HTTP server.
    RedisHttp,
    /// A PL/pgSQL function in PostgreSQL, with synchronous_commit on.
    Postgres,
    /// Tollgate with batches of JSON Lines over HTTP.
    TollgateLines,
    /// Tollgate with pipelined calls on the VoltDB port.
    TollgateVolt,
    /// Tollgate with batches from a Kafka producer.
    TollgateKafka,
    /// Tollgate with the same batches, imported from Apache Kafka.
    TollgateImport,
    /// Redis with pipelined calls.
    RedisPipelined,
}

impl Kind {
    fn name(self) -> String {
        self.to_possible_value().expect("no contender is hidden").get_name().to_owned()
    }

    fn is_batched(self) -> bool {
        !matches!(self, Kind::Tollgate | Kind::Redis | Kind::RedisHttp | Kind::Postgres)
    }
}

/// A value of `--variant`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Variant {
    /// Four rules with windows of up to an hour, on an empty database.
    Small,
    /// 30 features with windows of up to 30 days and 50 rules, on a preloaded history.
    Production,
}

/// The rules and requests of a variant.
struct Scenario {
    policy: String,
    /// The rules as a Redis function.
    function: String,
    /// The rules as a PostgreSQL function.
    sql: Option<&'static str>,
    age: Age,
    /// The checkouts that are loaded first. They have no expected responses.
    history: Vec<Checkout>,
    verified: Vec<Checkout>,
    /// The checkouts of the saturated phase, followed by those of the fixed-rate phase.
    timed: Vec<Checkout>,
}

impl Scenario {
    fn new(args: &CheckoutArgs) -> Scenario {
        if args.variant == Variant::Production {
            return production::scenario(args);
        }

        let mut workload = Workload::new(args.seed);
        Scenario {
            policy: POLICY.to_owned(),
            function: include_str!("checkout.lua").to_owned(),
            sql: Some(include_str!("checkout.sql")),
            age: Age::Fresh,
            history: Vec::new(),
            verified: workload.take(&workload::VERIFIED, args.verify),
            timed: workload.take(&workload::TIMED, args.checkouts + args.paced),
        }
    }
}

pub(crate) fn run(args: &CheckoutArgs, samples: &mut Samples) -> Result<()> {
    ensure!(
        args.age == Age::Fresh || args.variant == Variant::Production,
        "--age needs --variant production"
    );

    let contenders = match (&args.contenders[..], args.variant) {
        _ if args.age != Age::Fresh => &[Kind::TollgateLines, Kind::RedisPipelined],
        ([], Variant::Small) => Kind::value_variants(),
        ([], Variant::Production) => {
            &[Kind::Tollgate, Kind::Redis, Kind::TollgateLines, Kind::RedisPipelined]
        }
        (chosen, _) => chosen,
    };
    let scenario = Scenario::new(args);
    let mut rates = BTreeMap::new();

    for &kind in contenders {
        let name = kind.name();
        eprintln!("{name}: starting with a history of {} checkouts", scenario.history.len());
        let system = System::start(kind, &scenario, &args.tollgate.options())?;

        eprintln!("{name}: {}; verifying {} responses", system.version(), scenario.verified.len());
        verify(&system, &scenario.verified).with_context(|| format!("verifying {name}"))?;

        let rate = measure(kind, &system, args, &scenario.timed, samples);
        rates.insert(kind, rate.with_context(|| format!("measuring {name}"))?);
    }

    let best_peer = [Kind::Redis, Kind::Postgres].iter().filter_map(|peer| rates.get(peer).copied());
    if let Some((tollgate, peer)) = rates.get(&Kind::Tollgate).zip(best_peer.reduce(f64::max)) {
        samples.record_values(&[("decisions per CPU-second, Tollgate / best peer", tollgate / peer)]);
    }

    for (kind, peer) in RATIOS {
        if let Some((rate, peer_rate)) = rates.get(&kind).zip(rates.get(&peer)) {
            let label = format!("CPU per decision, {} / {}", kind.name(), peer.name());
            samples.record_values(&[(&label, peer_rate / rate)]);
        }
    }

    Ok(())
}

/// Sends the checkouts one at a time, so that every response must match. Then checks that the system rejects
/// an ID that another card has used.
fn verify(system: &System, checkouts: &[Checkout]) -> Result<()> {
    let mut connections = [system.connect()?];
    let (_, different) = send(system, &mut connections, checkouts, None)?;
    if let Some((index, response)) = different.first() {
        bail!("request {index} returned {response}: {:?}", checkouts[*index]);
    }

    let reused = Checkout { card: "another".to_owned(), ..checkouts[0].clone() };
    let (result, _) = send(system, &mut connections, &[reused], None)?;
    ensure!(result.tally.counts.failed == 1, "a reused ID was accepted");
    Ok(())
}

/// Runs the timed phases and returns the decisions per CPU-second.
fn measure(
    kind: Kind,
    system: &System,
    args: &CheckoutArgs,
    timed: &[Checkout],
    samples: &mut Samples,
) -> Result<f64> {
    let name = kind.name();
    let (checkouts, paced) = timed.split_at(args.checkouts as usize);
    system.checkpoint()?;
    machine::settle()?;

    let cost = if kind.is_batched() {
        measure_batches(kind, system, args.batch.into(), checkouts, samples)?
    } else {
        measure_requests(&name, system, args, [checkouts, paced], samples)?
    };
    ensure!(cost.total_seconds > 0.0, "the CPU time is too short to measure; increase --checkouts");

    let decisions = checkouts.len() as f64;
    let rate = decisions / cost.total_seconds;
    let columns = [
        ("Decisions per CPU-second", rate),
        ("CPU µs/decision", 1e6 / rate),
        ("Of which final checkpoint", cost.checkpoint_seconds * 1e6 / decisions),
    ];
    samples.record("Server CPU", &name, &columns);

    samples.versions.insert(name, system.version());
    Ok(rate)
}

/// The server CPU time of a timed phase.
struct Cost {
    total_seconds: f64,
    checkpoint_seconds: f64,
}

/// Runs `work` and a checkpoint, and returns their cost.
fn with_cost<T>(system: &System, work: impl FnOnce() -> Result<T>) -> Result<(T, Cost)> {
    let start = system.cpu_seconds();
    let outcome = work()?;
    let responded = system.cpu_seconds();
    system.checkpoint()?;

    let end = system.cpu_seconds();
    Ok((outcome, Cost { total_seconds: end - start, checkpoint_seconds: end - responded }))
}

/// Returns the percentage of responses that differ from the model, or an error if it exceeds `limit`.
fn different_percent(different: usize, checkouts: &[Checkout], limit: f64) -> Result<f64> {
    let percent = 100.0 * different as f64 / checkouts.len() as f64;
    ensure!(percent <= limit, "{percent:.1}% of the responses differ from the model");
    Ok(percent)
}

/// Sends one request at a time on each connection: first `saturated` at full speed, then `paced` at a fixed
/// rate. Returns the cost of the first phase.
fn measure_requests(
    name: &str,
    system: &System,
    args: &CheckoutArgs,
    [saturated, paced]: [&[Checkout]; 2],
    samples: &mut Samples,
) -> Result<Cost> {
    let limit = match args.variant {
        Variant::Small => DIFFERENT_PERCENT_MAX,
        Variant::Production => PRODUCTION_DIFFERENT_PERCENT_MAX,
    };

    let count = args.connections.unwrap_or(system.connections());
    let mut connections = (0..count).map(|_| system.connect()).collect::<Result<Vec<_>>>()?;
    let mut phase = |checkouts, rate| {
        let (result, different) = send(system, &mut connections, checkouts, rate)?;
        if let Some(error) = &result.tally.first_failure {
            bail!("{} requests failed, the first with: {error}", result.tally.counts.failed);
        }
        Ok((result, different_percent(different.len(), checkouts, limit)?))
    };

    let ((result, different), cost) = with_cost(system, || phase(saturated, None))?;
    let load = [
        ("Decisions/s", result.per_second()),
        ("p99 ms", result.tally.latency_ms(0.99)),
        ("Connections", count.into()),
        ("Differ from sequential order %", different),
    ];
    samples.record("Saturated", name, &load);

    if !paced.is_empty() {
        machine::settle()?;
        let (result, _) = phase(paced, Some(args.rate.into()))?;
        samples.record(FIXED_RATE, name, &[(RATE, args.rate.into())]);
        samples.record_latency(FIXED_RATE, name, result.tally.latencies_ms());
        samples.record(FIXED_RATE, name, &[("Max generator lag ms", result.max_lag_ns as f64 / 1e6)]);
    }

    Ok(cost)
}

/// Sends batches of `size` checkouts. If the replies lack the decisions, compares the stored actions instead.
fn measure_batches(
    kind: Kind,
    system: &System,
    size: usize,
    checkouts: &[Checkout],
    samples: &mut Samples,
) -> Result<Cost> {
    let (responses, cost) = with_cost(system, || system.send_batches(kind, checkouts, size))?;
    let matching = match responses {
        Some(responses) => {
            checkouts.iter().zip(responses).filter(|(checkout, found)| checkout.expected == *found).count()
        }
        None => {
            let is_expected = |(checkout, action): &(&Checkout, String)| {
                serde_json::from_str::<Value>(&checkout.expected)
                    .is_ok_and(|model| model["action"] == *action)
            };
            checkouts.iter().zip(system.stored_actions(checkouts)?).filter(is_expected).count()
        }
    };

    let load = [
        ("Batch size", size as f64),
        (
            "Differ from sequential order %",
            different_percent(checkouts.len() - matching, checkouts, DIFFERENT_PERCENT_MAX)?,
        ),
    ];
    samples.record("Batches", &kind.name(), &load);
    Ok(cost)
}

/// Sends all checkouts, at a fixed rate if `per_second` is set. Also returns the index and text of each
/// response that differs from the model.
fn send(
    system: &System,
    connections: &mut [Connection<Vec<u8>>],
    checkouts: &[Checkout],
    per_second: Option<f64>,
) -> Result<(CallersResult, Vec<(usize, String)>)> {
    // Encode in advance, because the generator shares CPUs with the server.
    let mut requests: Vec<_> = checkouts.iter().rev().map(|checkout| system.encode(checkout)).collect();
    let calls = Calls { per_second, seconds: u32::MAX.into(), max_calls: checkouts.len() as u64 };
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
    use crate::cli::{Cli, Command, TollgateArgs};
    use clap::Parser as _;

    fn scenario(variant: &str) -> Scenario {
        let line = format!(
            "bench checkout --variant {variant} --history 10000 --verify 6000 --checkouts 1000 --paced 0"
        );
        let Command::Checkout(args) = Cli::parse_from(line.split(' ')).command else { unreachable!() };
        Scenario::new(&args)
    }

    #[test]
    fn packs_compile() {
        for variant in ["small", "production"] {
            let files =
                [("checkout.toml", scenario(variant).policy), ("schema.sql", systems::SCHEMA.to_owned())];
            let files = files.into_iter().map(|(name, text)| (name.to_owned(), text)).collect();
            let pack = tollgate_schema::catalog::PackDef { name: "checkouts".to_owned(), files };
            assert!(tollgate_registry::Registry::new().pack(&pack).unwrap().find_path("/checkout").is_some());
        }
    }

    #[test]
    fn production_variant_has_its_size_and_exercises_its_rules() {
        let Scenario { policy, verified, .. } = scenario("production");
        let policy: toml::Table = policy.parse().unwrap();
        let rules = policy["rule"].as_array().unwrap();
        assert_eq!((policy["features"].as_table().unwrap().len(), rules.len()), (30, 50));

        let hits = |text: &str| verified.iter().filter(|checkout| checkout.expected.contains(text)).count();
        let matching = rules.iter().filter(|rule| hits(&rule["name"].to_string()) > 0).count();
        assert!(matching >= 40, "only {matching} rules match");
        assert!(hits("ACCEPT") > verified.len() * 3 / 4);
    }

    #[test]
    #[ignore = "requires Redis and PostgreSQL; run by `cargo xtask nightly`"]
    fn peers_match_reference() {
        for (variant, kind) in
            [("small", Kind::Redis), ("small", Kind::Postgres), ("production", Kind::Redis)]
        {
            let scenario = scenario(variant);
            let system = System::start(kind, &scenario, &TollgateArgs::default().options()).unwrap();
            verify(&system, &scenario.verified).unwrap();
            let wrong = Checkout { expected: "{}".to_owned(), ..scenario.verified[0].clone() };
            assert!(verify(&system, &[wrong]).is_err());
        }
    }
}
