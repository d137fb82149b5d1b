//! What clients' calls came to, over every front end, and how long they took.

use hdrhistogram::Histogram;
use serde::Serialize;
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

/// Since the start.
#[derive(Clone, Debug, Serialize)]
pub struct CallStatus {
    /// In the order in which they were registered.
    pub procedures: Vec<ProcedureStatus>,
    pub decisions: DecisionStatus,
    pub latency: LatencyStatus,
}

/// One procedure's calls, by outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ProcedureStatus {
    pub name: String,
    pub committed: u64,
    /// The procedure refused.
    pub aborted: u64,
    /// Bad parameters, constraint violations, panics.
    pub failed: u64,
    /// They had been done before and got their stored reply.
    pub repeated: u64,
    /// Its calls are short so far, so they run among others.
    pub is_short: bool,
    /// Rules that have a name, and others once they hit.
    pub rules: Vec<RuleStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RuleStatus {
    /// Its name, or its number.
    pub rule: String,
    /// Decisions that it was among the reasons of.
    pub hits: u64,
}

/// Decisions of committed calls, by outcome.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct DecisionStatus {
    pub accepted: u64,
    /// Somebody is to look at them.
    pub to_review: u64,
    pub rejected: u64,
    pub blocked: u64,
}

/// From the socket read of a call to its reply.
#[derive(Clone, Debug, Serialize)]
pub struct LatencyStatus {
    pub calls: u64,
    pub sum_us: u64,
    pub buckets: Vec<LatencyBucket>,
}

/// Calls that took no longer; those of the buckets before it are among them.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct LatencyBucket {
    pub up_to_us: u64,
    pub calls: u64,
}

/// The last stretch of time that has ended.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RecentLatency {
    /// Since 1970.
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

/// Upper bounds, in microseconds.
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
        let mut counters = Counters::default();
        board.counters().iter().for_each(|of_executor| counters.add(of_executor));
        let histogram = latency.total();
        // Asked last, it knows every procedure that was counted.
        let registry = router.registry();
        CallStatus {
            procedures: procedures(&registry, &counters, short_procedures),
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
            },
        }
    }
}

/// Those that were called or have rules. Procedures of a table that was changed meanwhile are one.
fn procedures(registry: &Registry, counters: &Counters, short: &ShortProcedures) -> Vec<ProcedureStatus> {
    let all = (0..).zip(registry.procedures()).zip(&counters.procedures);
    let all = all.map(|((id, registered), counted)| procedure(registered, counted, short.is_short(id)));
    let mut shown: Vec<ProcedureStatus> = Vec::new();
    for status in all.filter(|status| status.calls() > 0 || !status.rules.is_empty()) {
        match shown.iter_mut().find(|known| known.name == status.name) {
            Some(known) => known.add(&status),
            None => shown.push(status),
        }
    }
    shown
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
        rules: match &registered.policy {
            Some(policy) => rules_of_policy(policy),
            None => rules_by_number(&registered.rules(), counted),
        },
    }
}

/// A policy counts for itself: in the next one that is deployed, another rule may have the same number.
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
        // The later one is the one that decides now.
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
        let at = |percent| histogram.value_at_percentile(percent);
        RecentLatency {
            end_ms,
            length_ms,
            calls: histogram.len(),
            p50_us: at(50.0),
            p95_us: at(95.0),
            p99_us: at(99.0),
            p99_9_us: at(99.9),
            p99_99_us: at(99.99),
            p99_999_us: at(99.999),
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
    fn buckets_count_what_is_at_most_their_bound() {
        let mut histogram = Histogram::new_with_bounds(1, 60_000_000, 3).expect("sound bounds");
        for us in [1, 100, 101, 999, 1_000, 4_000, 59_000_000] {
            histogram.record(us).expect("it is within them");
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
    fn rules_are_there_by_name_before_they_hit() {
        let registry = tollgate_metro::registry();
        let nothing = Counters::new(registry.procedures().len());
        let found = procedures(&registry, &nothing, &ShortProcedures::new(&registry));
        let [entry] = &found[..] else { panic!("one procedure has rules: {found:?}") };
        let rules: Vec<&str> = entry.rules.iter().map(|rule| rule.rule.as_str()).collect();
        assert_eq!(rules, ["double_tap", "many_stations", "many_entries"]);
        assert_eq!((entry.name.as_str(), entry.calls()), ("ValidateEntry", 0));
    }

    #[test]
    fn hits_belong_to_the_rules_that_are_in_force() {
        let pack = |left_out: &str| {
            let files = PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.replace(left_out, "")));
            let pack = PackDef { name: "payments".to_string(), files: files.collect() };
            Registry::new().pack(&pack).expect("a pack")
        };
        let before = pack("> 50000,30,Very large amount,Manual review\n");
        let registry = before.over(pack("no such text").catalog().clone());
        let id = registry.find("AssessPayment").expect("the pack has it");
        assert_eq!(before.find("AssessPayment"), Some(id), "calls go on");
        let mut counters = Counters::new(registry.procedures().len());
        // The first rule hit while another one was the first.
        counters.procedures[usize::from(id)].rules.get_or_insert_default()[2] = 5;
        let policy = registry.get(id).policy.as_ref().expect("it is a policy's");
        (0..7)
            .for_each(|_| policy.stats.counters.add(tollgate_procedures::transaction::Outcome::Accept, &[3]));
        let found = procedures(&registry, &counters, &ShortProcedures::new(&registry));
        let found = found.iter().find(|status| status.name == "AssessPayment").expect("it has rules");
        let hits = found.rules.iter().filter(|rule| rule.hits > 0);
        let hits: Vec<_> = hits.map(|rule| (rule.rule.as_str(), rule.hits)).collect();
        assert_eq!(hits, [("day_count", 7)]);
    }
}
