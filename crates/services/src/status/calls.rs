//! Outcome counts and latency of client calls across all front ends.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use tollgate_engine::{
    counters::{Counters, ProcedureCounters},
    long_calls::ShortProcedures,
};
use tollgate_node::{
    calls::{
        latency::{Interval, Latency},
        router::CallRouter,
    },
    runtime::status_board::StatusBoard,
};
use tollgate_procedures::transaction::RULES_MAX;
use tollgate_registry::{Registry, registry::RegisteredProcedure};
use tollgate_rules::Policy;
use tollgate_sys::clock;

/// Call statistics since the node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CallStatus {
    /// Per-procedure statistics, in registration order.
    pub procedures: Vec<ProcedureStatus>,
    pub decisions: DecisionStatus,
    pub latency: LatencyStatus,
    /// Calls that were rolled back and restarted because they needed more partitions.
    pub restarted: u64,
    /// Calls that waited, without locks, for rows to be read from disk.
    pub parked: u64,
    /// The time spent on work that locks all partitions, in microseconds.
    pub all_partitions_us: u64,
}

/// One procedure's calls, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ProcedureStatus {
    pub name: String,
    pub committed: u64,
    /// Calls that the procedure aborted.
    pub aborted: u64,
    /// Calls that failed, for example because of invalid parameters, a constraint violation or a panic.
    pub failed: u64,
    /// Duplicate calls that received a stored response.
    pub repeated: u64,
    /// Whether the procedure is considered short enough to run inline on the executor.
    pub is_short: bool,
    /// The mean execution time of the sampled calls, in nanoseconds.
    pub mean_ns: Option<u64>,
    /// Hit counts of all named rules, and of unnamed rules that have matched.
    pub rules: Vec<RuleStatus>,
}

/// The hit count of one rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = RuleHitCount)]
pub struct RuleStatus {
    /// The rule's name, or its number if it has none.
    pub rule: String,
    /// The number of decisions that list this rule as a reason.
    pub hits: u64,
}

/// Decisions of committed calls, by outcome.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = DecisionCounters)]
pub struct DecisionStatus {
    pub accepted: u64,
    /// Decisions flagged for manual review.
    pub to_review: u64,
    pub rejected: u64,
    pub blocked: u64,
}

/// A histogram of call latency, measured from socket read to reply.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LatencyStatus {
    pub calls: u64,
    pub sum_us: u64,
    pub buckets: Vec<LatencyBucket>,
    pub recent: RecentLatency,
}

/// A cumulative histogram bucket: the number of calls that took at most `up_to_us`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct LatencyBucket {
    pub up_to_us: u64,
    pub calls: u64,
}

/// Latency percentiles of the last completed interval.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RecentLatency {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub end_ms: i64,
    pub length_ms: u32,
    pub calls: u64,
    pub p50_us: u64,
    pub p95_us: u64,
    pub p99_us: u64,
    pub p99_9_us: u64,
    pub p99_99_us: u64,
    pub p99_999_us: u64,
    pub max_us: u64,
}

/// Upper bounds of the histogram buckets, in microseconds.
const BUCKETS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_000, 3_000, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 10_000_000,
];

impl CallStatus {
    pub fn gather(
        board: &StatusBoard,
        router: &CallRouter,
        latency: &Latency,
        short_procedures: &ShortProcedures,
    ) -> CallStatus {
        let counters = board.counters();
        let histogram = latency.total();

        // Read the registry last, so that it includes every procedure in the counters.
        let registry = router.registry();
        CallStatus {
            procedures: procedures(&registry, &counters, short_procedures),
            restarted: counters.restarts,
            parked: counters.parked,
            all_partitions_us: counters.all_partitions_ns / 1000,
            decisions: DecisionStatus {
                accepted: counters.accepted,
                to_review: counters.to_review,
                rejected: counters.rejected,
                blocked: counters.blocked,
            },
            latency: LatencyStatus {
                calls: histogram.len(),
                sum_us: latency.sum_us(),
                buckets: buckets(&histogram),
                recent: RecentLatency::gather(latency, clock::wall_us() / 1000),
            },
        }
    }
}

/// Returns the status of each procedure that has calls or rules. Versions of a procedure from before and
/// after a schema change are merged by name.
fn procedures(registry: &Registry, counters: &Counters, short: &ShortProcedures) -> Vec<ProcedureStatus> {
    let all = (0..).zip(registry.procedures()).zip(&counters.procedures);
    let all = all.map(|((id, registered), counted)| procedure(registered, counted, short.is_short(id)));
    let mut statuses: Vec<ProcedureStatus> = Vec::new();
    for status in all.filter(|status| status.calls() > 0 || !status.rules.is_empty()) {
        match statuses.iter_mut().find(|known| known.name == status.name) {
            Some(known) => known.add(&status),
            None => statuses.push(status),
        }
    }

    statuses
}

fn procedure(
    registered: &RegisteredProcedure,
    counted: &ProcedureCounters,
    is_short: bool,
) -> ProcedureStatus {
    let ProcedureCounters { invocations, aborts, failures, repeats, .. } = *counted;
    ProcedureStatus {
        name: registered.procedure.name.clone(),
        committed: invocations - aborts - failures - repeats,
        aborted: aborts,
        failed: failures,
        repeated: repeats,
        is_short,
        mean_ns: counted.timed.execution_ns.sum.checked_div(counted.timed.calls),
        rules: match registered.decision_policy() {
            Some(policy) => rules_of_policy(policy),
            None => rules_by_number(&registered.rules(), counted),
        },
    }
}

/// Returns a policy's own hit counts. The executors' counters are not usable here, because a deployment can
/// renumber the rules.
fn rules_of_policy(policy: &Policy) -> Vec<RuleStatus> {
    let rules = policy.logic.rules.iter().zip(policy.stats.counters.hits());
    rules.map(|(rule, hits)| RuleStatus { rule: rule.name.clone(), hits }).collect()
}

fn rules_by_number(names: &[&str], counted: &ProcedureCounters) -> Vec<RuleStatus> {
    let rules = (0..RULES_MAX).filter_map(|rule| {
        let hits = counted.rules.as_ref().map_or(0, |hits| hits[rule]);
        let name = names.get(rule).map(ToString::to_string).or_else(|| (hits > 0).then(|| rule.to_string()));
        Some(RuleStatus { rule: name?, hits })
    });
    rules.collect()
}

impl ProcedureStatus {
    fn add(&mut self, other: &ProcedureStatus) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.failed += other.failed;
        self.repeated += other.repeated;
        self.mean_ns = other.mean_ns.or(self.mean_ns);

        // The later registration has the active rules.
        if !other.rules.is_empty() {
            self.rules.clone_from(&other.rules);
        }
    }

    pub fn calls(&self) -> u64 {
        self.committed + self.aborted + self.failed + self.repeated
    }
}

fn buckets(histogram: &Histogram<u64>) -> Vec<LatencyBucket> {
    let mut recorded = histogram.iter_recorded().peekable();
    let mut calls = 0;
    let bounds = BUCKETS_US.iter().map(|&up_to_us| {
        while let Some(step) = recorded.next_if(|step| step.value_iterated_to() <= up_to_us) {
            calls += step.count_at_value();
        }
        LatencyBucket { up_to_us, calls }
    });

    bounds.collect()
}

impl RecentLatency {
    pub fn gather(latency: &Latency, now_ms: i64) -> RecentLatency {
        let Interval { end_ms, length_ms, histogram } = latency.last_interval(now_ms);
        let percentile = |percent| histogram.value_at_percentile(percent);
        RecentLatency {
            end_ms,
            length_ms,
            calls: histogram.len(),
            p50_us: percentile(50.0),
            p95_us: percentile(95.0),
            p99_us: percentile(99.0),
            p99_9_us: percentile(99.9),
            p99_99_us: percentile(99.99),
            p99_999_us: percentile(99.999),
            max_us: histogram.max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_rules::bundled::PAYMENTS;
    use tollgate_schema::catalog::PackDef;

    #[test]
    fn buckets_are_cumulative_and_inclusive() {
        let mut histogram = Histogram::new_with_bounds(1, 60_000_000, 3).expect("valid bounds");
        for us in [1, 100, 101, 999, 1_000, 4_000, 59_000_000] {
            histogram.record(us).expect("the value is in range");
        }

        let buckets = buckets(&histogram);
        let calls = |us: u64| buckets.iter().find(|bucket| bucket.up_to_us == us).expect("a bound").calls;
        assert_eq!([calls(100), calls(250), calls(1_000), calls(5_000), calls(10_000_000)], [2, 3, 5, 6, 6]);
        assert!(
            buckets
                .windows(2)
                .all(|pair| pair[0].up_to_us < pair[1].up_to_us && pair[0].calls <= pair[1].calls)
        );
    }

    #[test]
    fn named_rules_are_listed_before_they_match() {
        let registry = tollgate_metro::registry();
        let nothing = Counters::new(registry.procedures().len());
        let found = procedures(&registry, &nothing, &ShortProcedures::new(&registry));
        let [entry, _] = &found[..] else { panic!("the policy and its caller have rules: {found:?}") };
        let rules: Vec<&str> = entry.rules.iter().map(|rule| rule.rule.as_str()).collect();
        assert_eq!(rules, ["double_tap", "many_stations", "many_entries"]);
        assert_eq!((entry.name.as_str(), entry.calls()), ("ValidateEntry", 0));
    }

    #[test]
    fn hit_counts_belong_to_the_active_rules() {
        let pack = |omitted: &str| {
            let files = PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.replace(omitted, "")));
            let pack = PackDef { name: "payments".to_string(), files: files.collect() };
            Registry::new().pack(&pack).expect("a pack")
        };

        let before = pack("> 50000,30,Very large amount,Manual review\n");
        let registry = before.bind(pack("no such text").catalog().clone());
        let id = registry.find("AssessPayment").expect("the pack defines the procedure");
        assert_eq!(before.find("AssessPayment"), Some(id), "the procedure ID is stable");

        let mut counters = Counters::new(registry.procedures().len());
        // These hits were counted under the previous ruleset's numbering and must be ignored.
        counters.procedures[usize::from(id)].rules.get_or_insert_default()[2] = 5;
        let policy = registry.get(id).policy.as_ref().expect("the procedure has a policy");
        for _ in 0..7 {
            policy.stats.counters.add(tollgate_procedures::transaction::Outcome::Accept, &[3]);
        }

        let found = procedures(&registry, &counters, &ShortProcedures::new(&registry));
        let found =
            found.iter().find(|status| status.name == "AssessPayment").expect("the procedure is listed");
        let hits = found.rules.iter().filter(|rule| rule.hits > 0);
        let hits: Vec<_> = hits.map(|rule| (rule.rule.as_str(), rule.hits)).collect();
        assert_eq!(hits, [("day_count", 7)]);
    }
}
