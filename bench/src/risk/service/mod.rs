//! Benchmarks HTTP services that implement `POST /api/v1/risk/assess`.
//!
//! Each service is first verified against the reference model. The benchmark then measures its saturated
//! throughput and its latency at a fixed rate.

pub(super) mod fastapi;
pub(super) mod null;
pub(super) mod tollgate;
mod verification;

use std::net::{SocketAddr, TcpStream};

use anyhow::Context as _;

use crate::{
    load::{
        callers::{self, Calls},
        connection::Connection,
        tally::Tally,
    },
    machine,
    transit::random::Random,
    wire::http::{HttpCodec, post},
};
use tollgate_testkit::published_assessment::{Request, random_request};

const PATH: &str = "/api/v1/risk/assess";

/// Requests per second in the open loop, which the slowest service must sustain.
pub(crate) const FIXED_RATE: f64 = 150.0;

/// Number of pre-encoded requests that the timed phases cycle through.
const DISTINCT_REQUESTS: usize = if cfg!(test) { 10 } else { 100_000 };

/// Number of users in the timed phases, chosen so that few of them reach a daily limit.
const USERS: u32 = 50_000;

/// A running service that implements the risk assessment API.
pub(super) trait Service {
    /// Returns the system's version and relevant settings, for the report.
    fn version(&self) -> String;

    fn address(&self) -> SocketAddr;

    /// Returns the service's process IDs. CPU accounting also includes their children.
    fn process_ids(&self) -> Vec<u32>;

    /// Returns the last lines of the service's log, for error messages.
    fn log_tail(&self) -> String;

    /// Returns the number of connections at which the service reaches its highest throughput.
    fn callers(&self) -> usize;
}

/// Parameters of the service benchmark.
pub(crate) struct Plan {
    /// Duration of the saturated phase and of the fixed-rate phase.
    pub(crate) seconds: f64,
    pub(crate) seed: u64,
    /// Number of responses to verify before timing starts.
    pub(crate) verified: usize,
    pub(crate) callers: Option<usize>,
}

/// The results of one service. Latencies are measured at `FIXED_RATE` unless the name says otherwise. Fields
/// for the saturated phase are 0 if that phase was skipped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurement {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) callers: usize,
    pub(crate) verified: usize,
    pub(crate) responses_per_s: f64,
    pub(crate) saturated_p99_ms: f64,
    /// CPU time of all the service's processes in the saturated phase.
    pub(crate) cpu_us_per_response: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// Maximum scheduling delay of the load generator, which contributes to `max_ms`.
    pub(crate) generator_lag_ms: f64,
    pub(crate) errors: u64,
}

/// Runs all phases against a newly started service.
pub(super) fn run(name: &'static str, service: &dyn Service, plan: &Plan) -> anyhow::Result<Measurement> {
    measure(name, service, plan)
        .with_context(|| format!("measuring {name}; end of its log:\n{}", service.log_tail()))
}

fn measure(name: &'static str, service: &dyn Service, plan: &Plan) -> anyhow::Result<Measurement> {
    let callers = plan.callers.unwrap_or(service.callers());
    let requests = requests(plan.seed);
    eprintln!("{name}: {}; verifying {} responses", service.version(), plan.verified);
    verification::run(&mut connect(service.address(), callers)?, plan.seed, plan.verified)
        .context("verifying responses")?;

    machine::settle()?;
    let mut connections = connect(service.address(), callers)?;
    let mut next = requests.iter().cycle();
    let mut next_call = || next.next().expect("a cycle never ends").clone();
    let saturation = Calls { per_second: None, seconds: plan.seconds, max_calls: u64::MAX };

    let cpu_seconds = || service.process_ids().into_iter().map(machine::cpu_seconds).sum::<f64>();
    let before = cpu_seconds();
    let saturated = callers::run(&saturation, &mut next_call, &mut connections, &mut |_, _| {})?;
    let responses_per_s = saturated.per_second();
    let cpu_us = (cpu_seconds() - before) * 1e6;
    eprintln!("{name}: {responses_per_s:.0} responses/s saturated");

    let measurement = Measurement {
        name,
        version: service.version(),
        callers,
        verified: plan.verified,
        responses_per_s,
        saturated_p99_ms: saturated.tally.latency_ms(0.99),
        cpu_us_per_response: cpu_us / saturated.tally.counts.total() as f64,
        errors: failures(name, &saturated.tally),
        ..Measurement::default()
    };
    open_loop(measurement, plan, &mut next_call, &mut connections)
}

/// Runs an open loop at `FIXED_RATE` and adds its latencies to `measurement`.
fn open_loop(
    measurement: Measurement,
    plan: &Plan,
    next_call: &mut dyn FnMut() -> Vec<u8>,
    connections: &mut [Connection<Vec<u8>>],
) -> anyhow::Result<Measurement> {
    let calls = Calls { per_second: Some(FIXED_RATE), seconds: plan.seconds, max_calls: u64::MAX };
    let result = callers::run(&calls, next_call, connections, &mut |_, _| {})?;
    Ok(Measurement {
        p50_ms: result.tally.latency_ms(0.5),
        p99_ms: result.tally.latency_ms(0.99),
        p999_ms: result.tally.latency_ms(0.999),
        max_ms: result.tally.max_latency_ms(),
        generator_lag_ms: result.max_lag_ns as f64 / 1e6,
        errors: measurement.errors + failures(measurement.name, &result.tally),
        ..measurement
    })
}

/// Prints the first error, if any, and returns the number of failed calls.
fn failures(name: &str, tally: &Tally) -> u64 {
    if let Some(text) = &tally.first_failure {
        eprintln!("{name}: first error: {text}");
    }
    tally.counts.failed
}

/// Encodes requests with uniformly distributed users. `random_request` alone would favor the blocked user.
fn requests(seed: u64) -> Vec<Vec<u8>> {
    let mut random = Random::new(seed);
    let mut below = |bound| random.below(bound);
    let mut request = || {
        let user_id = format!("u{}", below(USERS));
        Request { user_id, ..random_request(USERS, &mut below) }
    };
    (0..DISTINCT_REQUESTS).map(|_| post(PATH, &request().body())).collect()
}

fn connect(address: SocketAddr, callers: usize) -> anyhow::Result<Vec<Connection<Vec<u8>>>> {
    let connect_one = |_| {
        let socket = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
        Connection::new(socket, Box::new(HttpCodec))
    };
    (0..callers).map(connect_one).collect()
}
