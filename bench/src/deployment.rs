//! `bench deployment`: measures the compile time of 1,000 rules, and payment latency while they are deployed.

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
/// Duration of one slice of load. Slices repeat until the deployment completes.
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

/// Deploys once and returns a value for each of `MEASURES`. `slowest_ms` runs one slice of load and returns
/// its maximum latency.
fn round(node: &Tollgate, slowest_ms: &mut impl FnMut() -> Result<f64>) -> Result<[f64; 4]> {
    std::thread::scope(|scope| {
        let deployment = scope.spawn(|| deploy(node));
        let mut during = vec![slowest_ms()?];
        while !deployment.is_finished() {
            during.push(slowest_ms()?);
        }

        let baseline = during.iter().map(|_| slowest_ms()).collect::<Result<Vec<_>>>()?;
        Ok([
            deployment.join().expect("deployment thread panicked")?,
            node.schema_hold_ms()?,
            during.into_iter().fold(0.0, f64::max),
            baseline.into_iter().fold(0.0, f64::max),
        ])
    })
}

/// Deploys a unique version of the pack and returns the elapsed milliseconds.
fn deploy(node: &Tollgate) -> Result<f64> {
    let mut files = BTreeMap::from_iter(many_rules::pack(RULES).files);
    let policy = files.get_mut("payments.toml").expect("the pack contains payments.toml");
    writeln!(policy, "[http]\npath = '/pay'\n# {}", clock::now_ns())?;

    let body = json!({ "files": files }).to_string();
    let (outcome, ms) = timed(|| node.post("/api/v1/packs/payments", &body));
    outcome.map(|()| ms)
}

fn payment(random: &mut Random) -> Vec<u8> {
    let user = random.below(100_000);
    let amount = random.below(10_000);
    let risk = random.below(10_000);
    let risks = format_args!(r#""merchant_risk":{risk},"country_risk":{risk}"#);
    post("/pay", &format!(r#"{{"user_id":{user},"amount":{amount},{risks}}}"#))
}

fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let start_ns = clock::now_ns();
    (work(), (clock::now_ns() - start_ns) as f64 / 1e6)
}
