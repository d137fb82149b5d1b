//! Statistics of a payments run, for the live table and for the final text and JSON reports.

use crate::cli::{
    demo::{
        node_stats::NodeStats,
        report::{failures_text, latency_text, rounded},
    },
    output::{Grid, grouped},
};
use serde_json::{Map, Value as Json, json};
use std::collections::BTreeMap;
use tollgate_loadgen::simulate::{assessments::AssessmentTally, tally::CallTally};

/// Decisions that were read from their topic, by action.
pub(super) type Decisions = BTreeMap<String, u64>;

/// A sample of the run's statistics.
#[derive(Clone, Debug, Default)]
pub(super) struct PaymentStats {
    pub(super) seconds: f64,
    /// Payments over HTTP.
    pub(super) assessments: AssessmentTally,
    /// Payments over Kafka that the server has accepted.
    pub(super) transactions: CallTally,
    pub(super) decisions: Decisions,
    pub(super) rule_hits: Vec<(String, u64)>,
    /// The rulesets that have been active, oldest first.
    pub(super) rulesets: Vec<String>,
    /// A description of the active rules and their activation time.
    pub(super) active_rules: String,
    pub(super) node: NodeStats,
}

impl PaymentStats {
    pub(super) fn errors(&self) -> u64 {
        self.assessments.failures.count + self.transactions.failures.count
    }

    /// Returns all counters with their display labels.
    pub(super) fn counts(&self) -> Vec<(String, u64)> {
        let mut counts = vec![("payments".to_string(), self.assessments.answered)];
        let verdicts = self.assessments.verdicts().into_iter();
        counts
            .extend(verdicts.map(|verdict| (format!("{} {}", verdict.level, verdict.action), verdict.count)));

        let hit = self.rule_hits.iter().filter(|(_, hits)| *hits > 0);
        counts.extend(hit.map(|(rule, hits)| (format!("rule {rule}"), *hits)));
        counts.extend(self.decisions.iter().map(|(action, count)| (format!("Kafka {action}"), *count)));
        counts
    }

    pub(super) fn decisions_read(&self) -> u64 {
        self.decisions.values().sum()
    }

    pub(super) fn http_text(&self) -> String {
        let AssessmentTally { sent, answered, retries, failures, .. } = &self.assessments;
        format!(
            "{} payments sent, {} completed, {} failed, {} retried",
            grouped(*sent),
            grouped(*answered),
            grouped(failures.count),
            grouped(*retries)
        )
    }

    pub(super) fn kafka_text(&self) -> String {
        format!(
            "{} payments sent, {} decisions read, {} failed",
            grouped(self.transactions.done),
            grouped(self.decisions_read()),
            grouped(self.transactions.failures.count)
        )
    }

    fn per_second(&self) -> f64 {
        if self.seconds > 0.0 { self.assessments.answered as f64 / self.seconds } else { 0.0 }
    }

    /// Formats the human-readable summary.
    pub(super) fn text(&self) -> String {
        let mut grid = Grid::new(&["", ">since the start"]);
        for (name, count) in self.counts() {
            grid.row(vec![name, grouped(count)]);
        }

        let lost = if self.errors() == 0 { "no call was lost" } else { "calls failed" };
        [
            format!("{:.1} s, {} payments per second\n", self.seconds, grouped(self.per_second() as u64)),
            latency_text(&self.assessments.latency.summary()),
            grid.render(),
            format!("over HTTP: {}\nover Kafka: {}\n", self.http_text(), self.kafka_text()),
            format!("rules: {}; {lost}\n", self.rulesets.join(", then ")),
            failures_text(&self.assessments.failures),
            failures_text(&self.transactions.failures),
            self.node.text(),
        ]
        .concat()
    }

    /// Returns the summary as a JSON object.
    pub(super) fn json(&self) -> Map<String, Json> {
        let latency = self.assessments.latency.summary();
        let verdicts = self.assessments.verdicts().into_iter();
        let verdicts = verdicts.map(
            |verdict| json!({ "level": verdict.level, "action": verdict.action, "payments": verdict.count }),
        );
        let rules: Map<String, Json> =
            self.rule_hits.iter().map(|(rule, hits)| (rule.clone(), json!(hits))).collect();

        let Json::Object(mut line) = json!({
            "seconds": rounded(self.seconds),
            "payments_per_s": rounded(self.per_second()),
            "sent": self.assessments.sent,
            "answered": self.assessments.answered,
            "failed": self.assessments.failures.count,
            "sent_again": self.assessments.retries,
            "p50_ms": latency.p50_ms,
            "p99_ms": latency.p99_ms,
            "p999_ms": latency.p999_ms,
            "max_ms": latency.max_ms,
            "verdicts": verdicts.collect::<Vec<_>>(),
            "rules": rules,
            "kafka_sent": self.transactions.done,
            "kafka_failed": self.transactions.failures.count,
            "kafka_decisions": self.decisions_read(),
            "kafka_actions": self.decisions,
            "rulesets": self.rulesets,
        }) else {
            unreachable!("the literal is an object")
        };

        line.extend(self.node.json());
        line
    }
}
