//! `bench deployment`: how long a thousand rules take to compile, and what payments feel when they are put in
//! force.

use crate::{
    clock,
    contenders::{
        Options,
        tollgate::{Purpose, Tollgate},
    },
    load::{
        callers::{self, Calls},
        connection::Connection,
    },
    machine,
    samples::Samples,
    transit::random::Random,
    wire::http::{HttpCodec, post},
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{collections::BTreeMap, fmt::Write as _, net::TcpStream};
use tollgate_registry::Registry;
use tollgate_rules::CompiledCatalog;
use tollgate_testkit::many_rules;

const RULES: usize = 1_000;
const ROUNDS: usize = 3;
const CALLERS: usize = 128;
/// The load is offered for so long at a time, until a deployment is done.
const SLICE_SECONDS: f64 = 0.5;

pub(crate) fn run(options: &Options, samples: &mut Samples) -> Result<()> {
    let registry = Registry::new().pack(&many_rules::pack(RULES))?;
    for _ in 0..ROUNDS {
        let (_, ms) = timed(|| CompiledCatalog::from(registry.catalog().clone()));
        samples.record_values(&[("in-process compilation, ms", ms)]);
    }
    let node = Tollgate::start(options, "sync", Purpose::State)?;
    deploy(&node)?;
    let connect = |_| Connection::new(TcpStream::connect(node.http())?, Box::new(HttpCodec));
    let mut connections = (0..CALLERS).map(connect).collect::<Result<Vec<_>>>()?;
    let mut random = Random::new(1);
    machine::settle()?;
    for (load, per_second) in [("5,000 payments/s", Some(5_000.0)), ("Saturated", None)] {
        let calls = Calls { per_second, seconds: SLICE_SECONDS, max_calls: u64::MAX };
        let mut slowest_ms = || {
            let tally =
                callers::run(&calls, &mut || payment(&mut random), &mut connections, &mut |_, _| {})?.tally;
            ensure!(tally.counts.failed == 0, "a payment failed: {:?}", tally.first_failure);
            Ok(tally.max_latency_ms())
        };
        for _ in 0..ROUNDS {
            for (measure, ms) in MEASURES.into_iter().zip(round(&node, &mut slowest_ms)?) {
                samples.record("Milliseconds", measure, &[(load, ms)]);
            }
        }
    }
    Ok(())
}

const MEASURES: [&str; 4] = [
    "deployment request",
    "partitions blocked",
    "maximum latency during a deployment",
    "maximum latency without a deployment",
];

/// The [`MEASURES`] of one deployment. `slowest_ms` offers a slice of the load.
fn round(node: &Tollgate, slowest_ms: &mut impl FnMut() -> Result<f64>) -> Result<[f64; 4]> {
    std::thread::scope(|scope| {
        let deployment = scope.spawn(|| deploy(node));
        let mut beside = vec![slowest_ms()?];
        while !deployment.is_finished() {
            beside.push(slowest_ms()?);
        }
        let quiet = beside.iter().map(|_| slowest_ms()).collect::<Result<_>>()?;
        let [beside, quiet] = [beside, quiet].map(|slices| slices.into_iter().fold(0.0, f64::max));
        Ok([deployment.join().expect("it does not panic")?, node.schema_hold_ms()?, beside, quiet])
    })
}

/// Puts a ruleset in force that the node has never seen, and answers how many milliseconds that took.
fn deploy(node: &Tollgate) -> Result<f64> {
    let mut files = BTreeMap::from_iter(many_rules::pack(RULES).files);
    let policy = files.get_mut("payments.toml").expect("it has the rules");
    writeln!(policy, "[http]\npath = '/pay'\n# {}", clock::now_ns())?;
    let body = json!({ "files": files }).to_string();
    let (outcome, ms) = timed(|| node.post("/api/v1/packs/payments", &body));
    outcome.map(|()| ms)
}

fn payment(random: &mut Random) -> Vec<u8> {
    let [user, amount, risk] = [100_000, 10_000, 10_000].map(|bound| random.below(bound));
    let risks = format_args!(r#""merchant_risk":{risk},"country_risk":{risk}"#);
    post("/pay", &format!(r#"{{"user_id":{user},"amount":{amount},{risks}}}"#))
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let began_ns = clock::now_ns();
    (work(), (clock::now_ns() - began_ns) as f64 / 1e6)
}
