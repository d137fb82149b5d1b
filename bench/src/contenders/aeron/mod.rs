//! Runs the phases of `bench taps` against Aeron Cluster. A Java client sends and times the taps, because a
//! TCP bridge would add overhead to the measurement.

mod cluster;
mod messages;

use super::Kind;
use crate::{
    clock, machine,
    taps::{MAX_SINGLE_CALLS, Measurement, Plan},
    transit::{
        population::{Population, STATIONS},
        stream::TapStream,
    },
    verify,
};
use anyhow::Context;
use cluster::{Cluster, Pace, Phase};

/// Number of calls in flight, the same as for Tollgate.
const WINDOW: usize = 16_384;

/// Pace without a time limit, for loading and verification.
const UNTIMED: Pace = Pace::Closed { window: WINDOW, seconds: f64::MAX };

/// Starts Aeron, runs all phases, and stops it.
pub(crate) fn run(plan: &Plan) -> anyhow::Result<Measurement> {
    let mut cluster = Cluster::start().context("starting aeron")?;
    eprintln!("aeron: {}; loading {} cards", cluster.version, plan.population.len());
    let start_ns = clock::now_ns();
    load(&mut cluster, plan.population)?;
    let load_seconds = (clock::now_ns() - start_ns) as f64 / 1e9;

    eprintln!("aeron: verifying {} responses", plan.verification_taps);
    verify::compare(plan.population, plan.seed, plan.verification_taps, |taps, on_reply| {
        Ok(cluster.send(taps.iter().map(messages::tap), UNTIMED, on_reply)?.tally.counts)
    })
    .context("verifying aeron")?;

    // Run all phases once to warm up the JIT compiler. Reloading the cards then resets their state.
    let warm_up = measure(&mut cluster, plan, load_seconds).context("warming aeron up")?;
    eprintln!("aeron: {} decisions/s while warming up", warm_up.decisions_per_s);
    load(&mut cluster, plan.population)?;
    machine::settle()?;
    measure(&mut cluster, plan, load_seconds).context("measuring aeron")
}

fn load(cluster: &mut Cluster, population: Population) -> anyhow::Result<()> {
    let cards = population.all_cards().map(|card| messages::card(&card));
    let rows = STATIONS.iter().map(messages::station).chain(cards);
    cluster.send(rows, UNTIMED, &mut |_, _| {}).context("loading aeron")?;
    Ok(())
}

fn measure(cluster: &mut Cluster, plan: &Plan, load_seconds: f64) -> anyhow::Result<Measurement> {
    let run_phase = |cluster: &mut Cluster, first_call: u64, max_calls: u64, pace| -> anyhow::Result<Phase> {
        let mut stream = TapStream::new(plan.seed, plan.population);
        let taps = std::iter::repeat_with(|| stream.next_tap()).skip(first_call as usize);
        cluster.send(taps.take(max_calls as usize).map(|tap| messages::tap(&tap)), pace, &mut |_, _| {})
    };

    let window = plan.window.unwrap_or(WINDOW);
    let saturated = run_phase(cluster, 0, plan.max_taps, Pace::Closed { window, seconds: plan.seconds })?;
    let counts = saturated.tally.counts;
    let per_second = (counts.total() - counts.failed) as f64 * 1e9 / saturated.elapsed_ns;
    let calls_per_s = plan.rate;
    let paced_calls = plan.max_taps.min((calls_per_s * plan.seconds) as u64);

    // Reload the cards so that the open loop sends the same taps as for the other contenders.
    load(cluster, plan.population)?;
    machine::settle()?;
    let paced = run_phase(cluster, 0, paced_calls, Pace::Open { calls_per_s })?;
    let single_calls = MAX_SINGLE_CALLS.min(plan.max_taps);
    let single = run_phase(
        cluster,
        paced.calls,
        single_calls,
        Pace::Closed { window: 1, seconds: plan.seconds.min(5.0) },
    )?;

    Ok(Measurement {
        name: Kind::Aeron.name(),
        version: cluster.version.clone(),
        connections: 1,
        window,
        decisions_per_s: per_second.round(),
        p50_ms: paced.tally.latency_ms(0.5),
        p99_ms: paced.tally.latency_ms(0.99),
        p999_ms: paced.tally.latency_ms(0.999),
        max_ms: paced.tally.max_latency_ms(),
        paced_per_s: calls_per_s.round(),
        paced_max_in_flight: paced.max_in_flight,
        generator_lag_ms: paced.late_ns / 1e6,
        single_p50_ms: single.tally.latency_ms(0.5),
        single_p99_ms: single.tally.latency_ms(0.99),
        accepted: counts.accepted,
        rejected: counts.rejected,
        fraud: counts.fraud,
        errors: counts.failed + paced.tally.counts.failed + single.tally.counts.failed,
        generator_ns_per_call: saturated.client_ns / saturated.calls as f64,
        contender_ns_per_call: saturated.node_ns / saturated.calls as f64,
        paced_generator_ns_per_call: paced.client_ns / paced.calls as f64,
        paced_contender_ns_per_call: paced.node_ns / paced.calls as f64,
        load_seconds,
        resident_mib: machine::resident_bytes(cluster.node_id()) >> 20,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{load::tally::Counts, transit::reference::ReferenceModel};

    #[test]
    #[ignore = "requires Java; run by `cargo xtask nightly`"]
    fn aeron_matches_reference_before_and_after_warm_up() {
        let population = Population { cards: 100 };
        let plan = Plan {
            population,
            seconds: 0.5,
            seed: 1,
            verification_taps: 5_000,
            connections: None,
            window: None,
            max_taps: 3_000,
            rate: 6_000.0,
        };

        let results = run(&plan).unwrap();
        let Measurement { accepted, rejected, fraud, errors: failed, .. } = results;
        let counts = Counts { accepted, rejected, fraud, failed };
        let mut stream = TapStream::new(plan.seed, population);
        let mut model = ReferenceModel::new(population);
        let mut expected = Counts::default();

        for _ in 0..counts.total() {
            expected.add(model.evaluate(&stream.next_tap()).0);
        }

        assert!(accepted > 0, "{results:?}");
        assert_eq!(counts, expected);
    }
}
