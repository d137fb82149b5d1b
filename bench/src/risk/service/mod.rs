//! `POST /api/v1/risk/assess` of a running service: its answers compared with the published logic, then how
//! many it gives when saturated, and how soon at half of that rate.
//!
//! - [`tollgate`]: Tollgate with a pack of rules; [`fastapi`]: the published service, rebuilt;
//! - [`null`]: what the machine alone makes of the latencies;
//! - [`verification`]: the comparison.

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

/// Requests of the timed phases are written beforehand, and come again after so many.
const DISTINCT_REQUESTS: usize = if cfg!(test) { 10 } else { 100_000 };

/// Of the timed phases: few of them have paid much today.
const USERS: u32 = 50_000;

/// A service that answers as the published one does.
pub(super) trait Service {
    /// The system and the settings that matter, for the report.
    fn version(&self) -> String;

    fn address(&self) -> SocketAddr;

    /// All of its processes; their children count, too.
    fn process_ids(&self) -> Vec<u32>;

    /// The end of what it has written to its log: why it failed.
    fn last_words(&self) -> String;

    /// With how many callers it answers the most; chosen by measuring.
    fn callers(&self) -> usize;
}

/// What is measured of each service.
pub(crate) struct Plan {
    /// Length of the saturated phase and of that at half its rate.
    pub(crate) seconds: f64,
    pub(crate) seed: u64,
    /// Requests whose answers are compared before anything is timed.
    pub(crate) verified: usize,
    pub(crate) callers: Option<usize>,
}

/// One service's figures. Latencies are those of the open loop at half the saturated rate. Those of
/// the saturated phase are 0 for a service that had none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) callers: usize,
    pub(crate) verified: usize,
    pub(crate) answers_per_s: f64,
    pub(crate) saturated_p99_ms: f64,
    /// Processor time of all the service's processes, saturated.
    pub(crate) processor_us_per_answer: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// How late the generator itself woke up at worst: the part of `max_ms` that is the machine's.
    pub(crate) generator_late_ms: f64,
    pub(crate) errors: u64,
}

/// Takes a service that has just started through all phases.
pub(super) fn run(name: &'static str, service: &dyn Service, plan: &Plan) -> anyhow::Result<Figures> {
    measure(name, service, plan)
        .with_context(|| format!("{name}, whose log ends so:\n{}", service.last_words()))
}

fn measure(name: &'static str, service: &dyn Service, plan: &Plan) -> anyhow::Result<Figures> {
    let callers = plan.callers.unwrap_or(service.callers());
    let requests = requests(plan.seed);
    eprintln!("{name}: {}; comparing {} answers", service.version(), plan.verified);
    verification::run(&mut connect(service.address(), callers)?, plan.seed, plan.verified)
        .context("comparing answers")?;

    machine::settle()?;
    let mut connections = connect(service.address(), callers)?;
    let mut next = requests.iter().cycle();
    let mut next_call = || next.next().expect("a cycle never ends").clone();
    let saturation = Calls { per_second: None, seconds: plan.seconds, max_calls: u64::MAX };
    let processor_seconds = || service.process_ids().into_iter().map(machine::processor_seconds).sum::<f64>();
    let before = processor_seconds();
    let saturated = callers::run(&saturation, &mut next_call, &mut connections, &mut |_, _| {})?;
    let answers_per_s = saturated.per_second();
    let processor_us = (processor_seconds() - before) * 1e6;
    eprintln!("{name}: {answers_per_s:.0} answers/s saturated");
    let figures = Figures {
        name,
        version: service.version(),
        callers,
        verified: plan.verified,
        answers_per_s,
        saturated_p99_ms: saturated.tally.latency_ms(0.99),
        processor_us_per_answer: processor_us / saturated.tally.counts.total() as f64,
        errors: failures(name, &saturated.tally),
        ..Figures::default()
    };
    open_loop(figures, answers_per_s / 2.0, plan, &mut next_call, &mut connections)
}

/// Adds the latencies at that rate to a service's figures.
fn open_loop(
    figures: Figures,
    per_second: f64,
    plan: &Plan,
    next_call: &mut dyn FnMut() -> Vec<u8>,
    connections: &mut [Connection<Vec<u8>>],
) -> anyhow::Result<Figures> {
    let calls = Calls { per_second: Some(per_second), seconds: plan.seconds, max_calls: u64::MAX };
    let result = callers::run(&calls, next_call, connections, &mut |_, _| {})?;
    Ok(Figures {
        p50_ms: result.tally.latency_ms(0.5),
        p99_ms: result.tally.latency_ms(0.99),
        p999_ms: result.tally.latency_ms(0.999),
        max_ms: result.tally.max_latency_ms(),
        generator_late_ms: result.latest_wake_ns as f64 / 1e6,
        errors: figures.errors + failures(figures.name, &result.tally),
        ..figures
    })
}

/// How many there are. The first is told.
fn failures(name: &str, tally: &Tally) -> u64 {
    tally.first_failure.iter().for_each(|text| eprintln!("{name}: the first failure: {text}"));
    tally.counts.failed
}

/// Users are equally busy; who is on a blacklist would be busier than anybody.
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
    let one = |_| {
        let socket = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
        Connection::new(socket, Box::new(HttpCodec))
    };
    (0..callers).map(one).collect()
}
