//! `bench taps`: runs the same transit tap workload against each contender.
//!
//! After verification, there are three phases: an open loop at a fixed rate, a saturated closed loop, and one
//! call at a time.

use anyhow::Context;

use crate::contenders::{Concurrency, Contender, Kind, Options, aeron};
use crate::load::closed_loop::{self, ClosedLoop};
use crate::load::connection::Connection;
use crate::load::open_loop::{self, OpenLoop};
use crate::load::single::{self, Caller};
use crate::transit::population::Population;
use crate::transit::stream::{TapStream, VerificationStream};
use crate::{clock, machine, verify};

/// Maximum number of calls in the one-at-a-time phase, enough for a stable median.
pub(crate) const MAX_SINGLE_CALLS: u64 = 20_000;

/// Number of untimed calls before the open loop.
const WARM_UP_CALLS: u64 = 5_000;

/// Parameters of the tap benchmark.
pub(crate) struct Plan {
    pub(crate) population: Population,
    pub(crate) seconds: f64,
    pub(crate) seed: u64,
    pub(crate) verification_taps: usize,
    pub(crate) connections: Option<usize>,
    pub(crate) window: Option<usize>,
    /// Maximum number of taps in the saturated and open-loop phases. Cards run out of money as the stream
    /// advances, so without a limit, faster contenders would get a different workload.
    pub(crate) max_taps: u64,
    /// Open-loop calls per second.
    pub(crate) rate: f64,
}

/// The results of one contender. Latencies are from the open loop, except for the `single_` fields.
#[derive(Debug, Default)]
pub(crate) struct Measurement {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) connections: usize,
    pub(crate) window: usize,
    pub(crate) decisions_per_s: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// The rate of the open loop.
    pub(crate) paced_per_s: f64,
    pub(crate) paced_max_in_flight: u64,
    /// Maximum scheduling delay of the load generator, which contributes to `max_ms`.
    pub(crate) generator_lag_ms: f64,
    pub(crate) single_p50_ms: f64,
    pub(crate) single_p99_ms: f64,
    /// Accepted taps. This and the next two counts cover the saturated phase only.
    pub(crate) accepted: u64,
    pub(crate) rejected: u64,
    pub(crate) fraud: u64,
    /// Failed calls across all phases.
    pub(crate) errors: u64,
    /// CPU time per call in the saturated phase.
    pub(crate) generator_ns_per_call: f64,
    pub(crate) contender_ns_per_call: f64,
    /// CPU time per call in the open loop.
    pub(crate) paced_generator_ns_per_call: f64,
    pub(crate) paced_contender_ns_per_call: f64,
    pub(crate) load_seconds: f64,
    pub(crate) resident_mib: u64,
}

/// Starts a contender, runs all phases, and stops it.
pub(crate) fn run(kind: Kind, plan: &Plan, options: &Options) -> anyhow::Result<Measurement> {
    if kind == Kind::Aeron {
        return aeron::run(plan);
    }
    measure(kind, plan, options).with_context(|| format!("measuring {}", kind.name()))
}

/// Starts, loads and verifies a contender. Also returns the load time in seconds.
fn prepare(kind: Kind, plan: &Plan, options: &Options) -> anyhow::Result<(Box<dyn Contender>, f64)> {
    let name = kind.name();
    let mut contender = kind.start(options).with_context(|| format!("starting {name}"))?;
    eprintln!("{name}: {}; loading {} cards", contender.version(), plan.population.len());

    let start_ns = clock::now_ns();
    contender.load(plan.population).with_context(|| format!("loading {name}"))?;
    let load_seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
    eprintln!("{name}: loaded in {load_seconds:.1} s");

    if kind.evaluates_rules() {
        eprintln!("{name}: verifying {} responses", plan.verification_taps);
        verify::run(&*contender, plan.population, plan.seed, plan.verification_taps)
            .with_context(|| format!("verifying {name}"))?;
    }

    machine::settle()?;
    Ok((contender, load_seconds))
}

fn connect(contender: &dyn Contender, concurrency: &Concurrency) -> anyhow::Result<Vec<Connection>> {
    (0..concurrency.connections).map(|_| Connection::new(contender.connect()?, contender.codec())).collect()
}

/// Returns the CPU time used so far by the generator and by the contender.
fn cpu_seconds(contender: &dyn Contender) -> (f64, f64) {
    (machine::generator_cpu_seconds(), machine::cpu_seconds(contender.process_id()))
}

fn measure(kind: Kind, plan: &Plan, options: &Options) -> anyhow::Result<Measurement> {
    let name = kind.name();
    let (contender, load_seconds) = prepare(kind, plan, options)?;
    let preferred = contender.concurrency();
    let concurrency = Concurrency {
        connections: plan.connections.unwrap_or(preferred.connections),
        window: plan.window.unwrap_or(preferred.window),
    };

    let mut stream = TapStream::new(plan.seed, plan.population);
    let mut connections = connect(&*contender, &concurrency)?;
    let closed = ClosedLoop { window: concurrency.window, seconds: plan.seconds, max_calls: plan.max_taps };

    // New connections can be slow, notably in PostgreSQL. Warm them up with the verification cards.
    let mut others = VerificationStream::new(plan.seed, plan.population);
    let warm_up = ClosedLoop { max_calls: WARM_UP_CALLS.min(plan.max_taps), ..closed };
    closed_loop::run(&warm_up, &mut || others.next_tap(), &mut connections, &mut |_, _| {})?;

    // The open loop comes first, so that it sends the same taps to every contender.
    let seconds = plan.seconds.min(plan.max_taps as f64 / plan.rate);
    let open = OpenLoop { calls_per_s: plan.rate, seconds };
    let paced_before = cpu_seconds(&*contender);
    let paced = open_loop::run(&open, &mut || stream.next_tap(), &mut connections)?;
    let paced_after = cpu_seconds(&*contender);
    let paced_calls = paced.tally.counts.total() as f64;

    let before = cpu_seconds(&*contender);
    let saturated = closed_loop::run(&closed, &mut || stream.next_tap(), &mut connections, &mut |_, _| {})?;
    let calls = saturated.tally.counts.total() as f64;
    let after = cpu_seconds(&*contender);
    let per_second = saturated.per_second();
    eprintln!("{name}: {per_second:.0} decisions/s saturated");
    drop(connections);

    machine::settle()?;
    let mut caller = Caller::new(contender.connect()?, contender.codec())?;
    let single =
        single::run(&mut caller, &mut || stream.next_tap(), plan.seconds.min(5.0), MAX_SINGLE_CALLS)?;

    let tallies = [&saturated.tally, &paced.tally, &single];
    let errors = tallies.iter().map(|tally| tally.counts.failed).sum();
    if let Some(text) = tallies.iter().find_map(|tally| tally.first_failure.as_ref()) {
        eprintln!("{name}: {errors} calls failed; first error: {text}");
    }

    Ok(Measurement {
        name,
        version: contender.version(),
        connections: concurrency.connections,
        window: concurrency.window,
        decisions_per_s: per_second.round(),
        p50_ms: paced.tally.latency_ms(0.5),
        p99_ms: paced.tally.latency_ms(0.99),
        p999_ms: paced.tally.latency_ms(0.999),
        max_ms: paced.tally.max_latency_ms(),
        paced_per_s: open.calls_per_s.round(),
        paced_max_in_flight: paced.max_in_flight,
        generator_lag_ms: paced.max_lag_ns as f64 / 1e6,
        single_p50_ms: single.latency_ms(0.5),
        single_p99_ms: single.latency_ms(0.99),
        accepted: saturated.tally.counts.accepted,
        rejected: saturated.tally.counts.rejected,
        fraud: saturated.tally.counts.fraud,
        errors,
        generator_ns_per_call: (after.0 - before.0) * 1e9 / calls,
        contender_ns_per_call: (after.1 - before.1) * 1e9 / calls,
        paced_generator_ns_per_call: (paced_after.0 - paced_before.0) * 1e9 / paced_calls,
        paced_contender_ns_per_call: (paced_after.1 - paced_before.1) * 1e9 / paced_calls,
        load_seconds,
        resident_mib: machine::resident_bytes(contender.process_id()) >> 20,
    })
}
