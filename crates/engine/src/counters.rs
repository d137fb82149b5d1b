//! Call statistics, which are published periodically. Counting is on the hot path and must stay
//! cheap.

use crate::partition::CallOutcome;
use tollgate_procedures::transaction::{Outcome, RULES_MAX};
use tollgate_registry::registry::ProcedureId;

/// Call counts and outcomes of one procedure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcedureCounters {
    pub invocations: u64,
    /// Calls that the procedure aborted.
    pub aborts: u64,
    /// Duplicate calls that received a stored reply.
    pub repeats: u64,
    /// Calls that failed because of invalid parameters, constraint violations, panics or other errors.
    pub failures: u64,
    /// Committed calls, indexed by [`Outcome`].
    pub outcomes: [u64; Outcome::ALL.len()],
    pub timed: SampledStats,
    /// Hit counts, indexed by rule. Allocated when a rule first matches.
    pub rules: Option<Box<[u64; RULES_MAX]>>,
}

/// Measurements of sampled calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SampledStats {
    pub calls: u64,
    pub execution_ns: Range,
    pub result_bytes: Range,
    pub parameter_bytes: Range,
}

/// The minimum, maximum and sum of a series of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Range {
    pub min: u64,
    pub max: u64,
    pub sum: u64,
}

/// The measurements of one call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub execution_ns: u64,
    pub result_bytes: u64,
    pub parameter_bytes: u64,
}

/// Sampling interval per procedure, starting with the first call. Timing every call would be too expensive.
const CALLS_PER_SAMPLE: u64 = 64;

impl SampledStats {
    fn record(&mut self, sample: Sample) {
        let first = self.calls == 0;
        self.calls += 1;
        self.execution_ns.record(sample.execution_ns, first);
        self.result_bytes.record(sample.result_bytes, first);
        self.parameter_bytes.record(sample.parameter_bytes, first);
    }

    fn add(&mut self, other: &SampledStats) {
        // Without samples, the minimum is a placeholder of 0 that must not be merged.
        if self.calls == 0 {
            *self = *other;
        } else if other.calls > 0 {
            self.calls += other.calls;
            self.execution_ns.add(&other.execution_ns);
            self.result_bytes.add(&other.result_bytes);
            self.parameter_bytes.add(&other.parameter_bytes);
        }
    }
}

impl Range {
    fn record(&mut self, value: u64, first: bool) {
        self.min = if first { value } else { self.min.min(value) };
        self.max = self.max.max(value);
        self.sum = self.sum.saturating_add(value);
    }

    fn add(&mut self, other: &Range) {
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        self.sum = self.sum.saturating_add(other.sum);
    }
}

/// A node's cumulative statistics since startup.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    pub procedures: Vec<ProcedureCounters>,
    pub accepted: u64,
    pub to_review: u64,
    pub rejected: u64,
    pub blocked: u64,
    /// Calls that were restarted with more partitions.
    pub restarts: u64,
    /// Calls that were parked while their rows were read from disk.
    pub parked: u64,
    /// The time spent on work that locks all partitions.
    pub all_partitions_ns: u64,
}

impl Counters {
    pub fn new(procedures: usize) -> Counters {
        Counters { procedures: vec![ProcedureCounters::default(); procedures], ..Counters::default() }
    }

    /// Extends the counters to cover at least `procedures` procedures.
    pub(crate) fn grow(&mut self, procedures: usize) {
        if procedures > self.procedures.len() {
            self.procedures.resize(procedures, ProcedureCounters::default());
        }
    }

    #[inline]
    pub(crate) fn count(&mut self, procedure: ProcedureId, outcome: CallOutcome) {
        let counters = &mut self.procedures[usize::from(procedure)];
        counters.invocations += 1;
        match outcome {
            CallOutcome::Aborted => counters.aborts += 1,
            CallOutcome::Failed => counters.failures += 1,
            CallOutcome::Duplicate => counters.repeats += 1,
            CallOutcome::Committed(decision) => {
                counters.outcomes[decision.outcome as usize] += 1;
                match decision.outcome {
                    Outcome::None => {}
                    Outcome::Accept => self.accepted += 1,
                    Outcome::Review => self.to_review += 1,
                    Outcome::Reject => self.rejected += 1,
                    Outcome::Block => self.blocked += 1,
                }

                let mut hits = decision.hits;
                while hits != 0 {
                    let rule = hits.trailing_zeros() as usize;
                    counters.rules.get_or_insert_default()[rule] += 1;
                    hits &= !(1 << rule);
                }
            }
        }
    }

    /// Records the measurements of a sampled call.
    #[cold]
    pub(crate) fn sample(&mut self, procedure: ProcedureId, sample: Sample) {
        self.procedures[usize::from(procedure)].timed.record(sample);
    }

    /// Returns the per-procedure call counts and sample sums since `earlier`. Minimums, maximums, outcomes
    /// and hit counts remain cumulative.
    pub fn since(&self, earlier: &Counters) -> Counters {
        let mut since = self.clone();
        for (current, previous) in since.procedures.iter_mut().zip(&earlier.procedures) {
            current.invocations -= previous.invocations;
            current.aborts -= previous.aborts;
            current.repeats -= previous.repeats;
            current.failures -= previous.failures;
            current.timed.calls -= previous.timed.calls;
            current.timed.execution_ns.sum -= previous.timed.execution_ns.sum;
            current.timed.result_bytes.sum -= previous.timed.result_bytes.sum;
            current.timed.parameter_bytes.sum -= previous.timed.parameter_bytes.sum;
        }

        since
    }

    /// Adds other counters to these.
    pub fn add(&mut self, other: &Counters) {
        self.grow(other.procedures.len());
        for (total, added) in self.procedures.iter_mut().zip(&other.procedures) {
            total.add(added);
        }

        self.accepted += other.accepted;
        self.to_review += other.to_review;
        self.rejected += other.rejected;
        self.blocked += other.blocked;
        self.restarts += other.restarts;
        self.parked += other.parked;
        self.all_partitions_ns += other.all_partitions_ns;
    }
}

impl ProcedureCounters {
    fn add(&mut self, added: &ProcedureCounters) {
        self.invocations += added.invocations;
        self.aborts += added.aborts;
        self.repeats += added.repeats;
        self.failures += added.failures;

        for (total, added) in self.outcomes.iter_mut().zip(added.outcomes) {
            *total += added;
        }

        self.timed.add(&added.timed);
        if let Some(added) = &added.rules {
            let total = self.rules.get_or_insert_default();
            for (total, added) in total.iter_mut().zip(added.iter()) {
                *total += added;
            }
        }
    }
}

/// The counters of one job. The cost of collecting them depends only on the procedures that it called.
#[derive(Default)]
pub(crate) struct JobCounters {
    pub new: Counters,
    called: Vec<ProcedureId>,
    /// The number of invocations of each procedure that have been collected.
    collected: Vec<u64>,
}

impl JobCounters {
    pub(crate) fn grow(&mut self, procedures: usize) {
        self.new.grow(procedures);
        self.collected.resize(self.new.procedures.len(), 0);
    }

    #[inline]
    pub(crate) fn count(&mut self, procedure: ProcedureId, outcome: CallOutcome) {
        if self.new.procedures[usize::from(procedure)].invocations == 0 {
            self.called.push(procedure);
        }
        self.new.count(procedure, outcome);
    }

    /// Returns whether the next call of the procedure should be sampled.
    #[inline]
    pub(crate) fn wants_sample(&self, procedure: ProcedureId) -> bool {
        let index = usize::from(procedure);
        (self.collected[index] + self.new.procedures[index].invocations).is_multiple_of(CALLS_PER_SAMPLE)
    }

    pub(crate) fn drain_into(&mut self, total: &mut Counters) {
        let mut procedures = std::mem::take(&mut self.new.procedures);
        total.grow(procedures.len());
        for index in self.called.drain(..).map(usize::from) {
            self.collected[index] += procedures[index].invocations;
            total.procedures[index].add(&std::mem::take(&mut procedures[index]));
        }

        // With the procedures taken out, this adds only the node-wide counters.
        total.add(&self.new);
        self.new = Counters { procedures, ..Counters::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_procedures::transaction::Decision;

    #[test]
    fn calls_are_sampled_periodically_starting_with_first() {
        let mut counters = Counters::default();
        let mut job = JobCounters::default();
        job.grow(2);
        for call in 0..200 {
            if job.wants_sample(1) {
                let sample = Sample { execution_ns: 100 + call, result_bytes: 10, parameter_bytes: 5 };
                job.new.sample(1, sample);
            }

            job.count(1, CallOutcome::Aborted);
            if call % 10 == 9 {
                job.drain_into(&mut counters);
            }
        }

        let timed = counters.procedures[1].timed;
        assert_eq!(timed.calls, 4, "0, 64, 128, 192");
        assert_eq!(timed.execution_ns, Range { min: 100, max: 292, sum: 784 });
        assert_eq!(timed.parameter_bytes, Range { min: 5, max: 5, sum: 20 });

        let since = counters.since(&counters);
        assert_eq!((since.procedures[1].invocations, since.procedures[1].timed.calls), (0, 0));
        assert_eq!(counters.since(&Counters::default()).procedures, counters.procedures);

        let mut sum = Counters::new(2);
        sum.add(&counters);
        sum.add(&counters);
        sum.add(&Counters::new(2));
        assert_eq!(sum.procedures[1].timed.execution_ns, Range { min: 100, max: 292, sum: 1568 });
        assert_eq!(sum.procedures[0].timed, SampledStats::default());
    }

    #[test]
    fn rule_hits_are_counted_per_procedure() {
        let hit = |hits| CallOutcome::Committed(Decision { hits, ..Outcome::Block.into() });
        let mut counters = Counters::new(2);
        for hits in [0b1, 0b101, 1 << 31] {
            counters.count(0, hit(hits));
        }

        counters.count(1, hit(0));
        let mut sum = Counters::new(2);
        sum.add(&counters);
        sum.add(&counters);

        let hits = sum.procedures[0].rules.as_deref().expect("some rules matched");
        assert_eq!((hits[0], hits[1], hits[2], hits[31], hits.iter().sum::<u64>()), (4, 0, 2, 2, 8));
        assert_eq!(sum.procedures[1].rules, None);
        assert_eq!(sum.blocked, 8);
    }
}
