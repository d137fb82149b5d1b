//! Single-threaded, in-process comparison of rule engines.
//!
//! Every engine gets the same payments and the same rules, translated into its rule language. A checksum
//! verifies that all engines produce the same results.

pub(super) mod drools;
pub(super) mod esper;
mod java;
mod payments;
mod rules;
pub(super) mod tollgate;
mod workload;

use anyhow::{Context as _, ensure};
use payments::Payment;
use rules::Rule;
use workload::Workload;

/// Mean number of payments per user. This spans ten days, so payments expire from even the longest window.
const PAYMENTS_PER_USER: usize = 40;

/// A rule engine that evaluates payments on one thread.
pub(super) trait Engine {
    fn version(&self) -> &str;

    /// Returns the workloads to measure on this engine.
    fn workloads(&self) -> &[Workload];

    /// Evaluates all payments repeatedly for at least `seconds`. Each pass starts with empty state.
    fn evaluate(&self, workload: Workload, task: &Task, seconds: f64) -> anyhow::Result<Vec<Pass>>;
}

/// The input of a workload.
pub(super) struct Task {
    payments: Vec<Payment>,
    rules: Vec<Rule>,
}

/// The result of one pass over all payments.
pub(super) struct Pass {
    payments_per_s: f64,
    checksum: i64,
}

pub(crate) struct Plan {
    pub(crate) payments: usize,
    /// Minimum duration of each workload.
    pub(crate) seconds: f64,
    pub(crate) seed: u64,
}

/// The result of one workload on one engine.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    pub(crate) workload: String,
    /// Throughput of the fastest pass.
    pub(crate) payments_per_s: f64,
}

/// Runs each of the engine's workloads and appends the results to `measurements`.
///
/// # Errors
///
/// Stops at the first workload that fails or produces the wrong checksum.
pub(super) fn run(
    name: &'static str,
    engine: &dyn Engine,
    plan: &Plan,
    measurements: &mut Vec<Measurement>,
) -> anyhow::Result<()> {
    let users = plan.payments.div_ceil(PAYMENTS_PER_USER) as u32;
    let mut task = Task { payments: payments::stream(plan.seed, plan.payments, users), rules: Vec::new() };
    for workload in engine.workloads() {
        task.rules = rules::rules(plan.seed, workload.rules(), &task.payments);
        let expected = workload.checksum(&task.payments, &task.rules);
        let passes = engine.evaluate(*workload, &task, plan.seconds).with_context(|| workload.to_string())?;
        for pass in &passes {
            let found = pass.checksum;
            ensure!(found == expected, "{workload}: found checksum {found}, expected {expected}");
        }

        let payments_per_s = passes.iter().map(|pass| pass.payments_per_s).fold(0.0, f64::max);
        eprintln!(
            "{name}: {workload}: {payments_per_s:.0} payments/s, the fastest of {} passes",
            passes.len()
        );

        measurements.push(Measurement {
            name,
            version: engine.version().to_owned(),
            workload: workload.to_string(),
            payments_per_s,
        });
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the engine's checksums on a small input. Callers use few rules to keep compilation fast.
    fn assert_matches_reference(engine: &dyn Engine, workloads: &[Workload]) {
        let payments = payments::stream(1, 2_000, 50);
        for workload in workloads {
            let task =
                Task { rules: rules::rules(1, workload.rules(), &payments), payments: payments.clone() };
            let expected = workload.checksum(&task.payments, &task.rules);
            assert!(expected > 0, "{workload}: the workload must produce results");

            let passes = engine.evaluate(*workload, &task, 0.0).unwrap();
            assert!(!passes.is_empty() && passes.iter().all(|pass| pass.checksum == expected), "{workload}");
        }
    }

    #[test]
    fn tollgate_matches_reference() {
        let workloads = [Workload::Windows, Workload::Rules(9), Workload::Decisions(9)];
        assert_matches_reference(&tollgate::Tollgate::start().unwrap(), &workloads);
    }

    #[test]
    #[ignore = "requires Java; run by `cargo xtask nightly`"]
    fn drools_matches_reference() {
        assert_matches_reference(&drools::Drools::start().unwrap(), &[Workload::Rules(9)]);
    }

    #[test]
    #[ignore = "requires Java; run by `cargo xtask nightly`"]
    fn esper_matches_reference() {
        let workloads = [Workload::Windows, Workload::Rules(9), Workload::Decisions(9)];
        assert_matches_reference(&esper::Esper::start().unwrap(), &workloads);
    }
}
