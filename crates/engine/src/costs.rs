//! The measured execution time of each procedure, from which admission control predicts waits.

use crate::{
    call::{Call, PayloadKind},
    engine::Stopwatch,
    ingest_batch::IngestReader,
    limits,
};
use std::{
    mem::take,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};
use tollgate_registry::registry::{ProcedureId, RegisteredProcedure};

/// The assumed time of a procedure that has not run yet.
const INITIAL_NS: u32 = 250_000;
/// An estimate follows about this many calls, or fewer if they take [`WINDOW_NS`] together.
const WINDOW_CALLS: f64 = 32.0;
const WINDOW_NS: f64 = 500e6;
/// A sample is an outlier if it exceeds the estimate by this factor.
const OUTLIER_FACTOR: u32 = 8;

/// A moving average of each procedure's time per call, shared by all threads. Concurrent updates can
/// overwrite each other, which loses only a sample.
pub struct Costs(Box<[Cost]>);

struct Cost {
    estimate_ns: AtomicU32,
    last_outlier_ns: AtomicU32,
}

impl Default for Costs {
    fn default() -> Costs {
        // Cover every possible ID, because schema changes add procedures.
        let initial = |_| Cost { estimate_ns: INITIAL_NS.into(), last_outlier_ns: 0.into() };
        Costs((0..=ProcedureId::MAX).map(initial).collect())
    }
}

impl Costs {
    /// Returns the expected time of one call. It is at least 1.
    #[inline]
    pub fn estimate_ns(&self, procedure: ProcedureId) -> u32 {
        self.0[usize::from(procedure)].estimate_ns.load(Relaxed)
    }

    /// Records that `calls` calls took `elapsed_ns` together.
    pub fn record(&self, procedure: ProcedureId, calls: u64, elapsed_ns: u64) {
        let Some(sample_ns) = elapsed_ns.checked_div(calls) else { return };
        let mut sample_ns = u32::try_from(sample_ns).unwrap_or(u32::MAX);
        let cost = &self.0[usize::from(procedure)];
        let estimate_ns = cost.estimate_ns.load(Relaxed);

        // A pause of the process looks like a slow call, and must not get the next calls rejected. An outlier
        // therefore counts only as far as the previous one confirms it.
        let usual_max_ns = estimate_ns.saturating_mul(OUTLIER_FACTOR);
        if sample_ns > usual_max_ns {
            let previous_ns = cost.last_outlier_ns.swap(sample_ns, Relaxed);
            sample_ns = previous_ns.clamp(usual_max_ns, sample_ns);
        }

        let weight_per_call = (f64::from(sample_ns.max(estimate_ns)) / WINDOW_NS).max(1.0 / WINDOW_CALLS);
        let weight = (calls as f64 * weight_per_call).min(1.0);
        let updated_ns = weight * f64::from(sample_ns) + (1.0 - weight) * f64::from(estimate_ns);
        cost.estimate_ns.store((updated_ns.ceil() as u32).max(1), Relaxed);
    }
}

/// Returns the number of ordinary calls that `call` counts as.
#[inline]
pub(crate) fn size_in_calls(registered: &RegisteredProcedure, call: &Call, parameters: &[u8]) -> u64 {
    match call.payload_kind {
        PayloadKind::Ingest => IngestReader::new(parameters).1.count().max(1) as u64,
        PayloadKind::Parameters if registered.procedure.takes_rows => {
            1 + (parameters.len() / limits::BYTES_PER_WEIGHT) as u64
        }
        PayloadKind::Parameters => 1,
    }
}

/// A timer for the calls of one job. It reads the clock only when the procedure changes.
pub(crate) struct CallTimer<'a> {
    /// `None` if the job is not timed.
    target: Option<(&'a Costs, Stopwatch)>,
    procedure: Option<ProcedureId>,
    started_ns: u64,
    /// The number of calls that have run since `started_ns`.
    pub calls: u64,
}

impl<'a> CallTimer<'a> {
    pub(crate) fn new(target: Option<(&'a Costs, Stopwatch)>) -> CallTimer<'a> {
        CallTimer { target, procedure: None, started_ns: 0, calls: 0 }
    }

    /// Attributes the time from now on to `procedure`. `None` ends the measurement.
    #[inline]
    pub(crate) fn switch_to(&mut self, procedure: Option<ProcedureId>) {
        let Some((costs, stopwatch)) = self.target.filter(|_| procedure != self.procedure) else { return };
        let now_ns = stopwatch();
        if let Some(previous) = self.procedure {
            costs.record(previous, take(&mut self.calls), now_ns.saturating_sub(self.started_ns));
        }

        self.procedure = procedure;
        self.started_ns = now_ns;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records single calls of procedure 0, and returns its estimate.
    fn observe(costs: &Costs, calls: usize, each_ns: u64) -> u32 {
        for _ in 0..calls {
            costs.record(0, 1, each_ns);
        }
        costs.estimate_ns(0)
    }

    #[test]
    fn estimate_follows_a_procedure_that_becomes_slower_or_faster() {
        let costs = Costs::default();
        costs.record(0, 100, 300_000);
        assert_eq!(costs.estimate_ns(0), 3_000);

        assert!((2_500_000..=3_000_000).contains(&observe(&costs, 64, 3_000_000)));
        assert!(observe(&costs, 3, 1_000_000_000) > 900_000_000);
        assert!(observe(&costs, 1, 3_000) < 10_000);
        assert_eq!(costs.estimate_ns(1), INITIAL_NS);
    }

    #[test]
    fn single_pause_is_ignored_but_recurring_slow_calls_count() {
        let costs = Costs::default();
        costs.record(0, 100, 1_000_000);
        assert!(observe(&costs, 1, 5_000_000_000) < 13_000);

        observe(&costs, 20, 10_000);
        assert!(observe(&costs, 1, 10_000_000) > 300_000);
    }
}
