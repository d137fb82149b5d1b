//! Statistics of a payments run, for the live table and for the final text and JSON reports.

use crate::cli::{
    demo::{
        node_stats::NodeStats,
        report::{failures_text, latency_text, rounded},
    },
    output::{Grid, grouped},
};
use serde_json::{Map, Value as Json, json};
use tollgate_loadgen::simulate::drive::payments::PaymentTally;

/// A sample of the run's statistics.
#[derive(Clone, Debug, Default)]
pub(super) struct PaymentStats {
    pub(super) seconds: f64,
    pub(super) payments: PaymentTally,
    pub(super) rule_hits: Vec<(String, u64)>,
    /// The rulesets that have been active, oldest first.
    pub(super) rulesets: Vec<String>,
    /// A description of the active rules and their activation time.
    pub(super) active_rules: String,
    pub(super) node: NodeStats,
}

impl PaymentStats {
    /// Returns all counters with their display labels.
    pub(super) fn counts(&self) -> Vec<(String, u64)> {
        let mut counts = vec![("payments".to_string(), self.payments.answered())];
        counts.extend(self.payments.actions.clone());

        let hit = self.rule_hits.iter().filter(|(_, hits)| *hits > 0);
        counts.extend(hit.map(|(rule, hits)| (format!("rule {rule}"), *hits)));
        counts.push(("chargebacks".to_string(), self.payments.chargebacks));
        counts
    }

    pub(super) fn http_text(&self) -> String {
        let PaymentTally { sent, retries, failures, .. } = &self.payments;
        format!(
            "{} payments sent, {} completed, {} failed, {} retried",
            grouped(*sent),
            grouped(self.payments.answered()),
            grouped(failures.count),
            grouped(*retries)
        )
    }

    fn per_second(&self) -> f64 {
        if self.seconds > 0.0 { self.payments.answered() as f64 / self.seconds } else { 0.0 }
    }

    /// Formats the human-readable summary.
    pub(super) fn text(&self) -> String {
        let mut grid = Grid::new(&["", ">since the start"]);
        for (name, count) in self.counts() {
            grid.row(vec![name, grouped(count)]);
        }

        let lost = if self.payments.failures.count == 0 { "no call was lost" } else { "calls failed" };
        [
            format!("{:.1} s, {} payments per second\n", self.seconds, rate_text(self.per_second())),
            latency_text(&self.payments.latency.summary()),
            grid.render(),
            format!("{}\n", self.http_text()),
            format!("rules: {}; {lost}\n", self.rulesets.join(", then ")),
            failures_text(&self.payments.failures),
            self.node.text(),
        ]
        .concat()
    }

    /// Returns the summary as a JSON object.
    pub(super) fn json(&self) -> Map<String, Json> {
        let latency = self.payments.latency.summary();
        let rules: Map<String, Json> =
            self.rule_hits.iter().map(|(rule, hits)| (rule.clone(), json!(hits))).collect();

        let Json::Object(mut line) = json!({
            "seconds": rounded(self.seconds),
            "payments_per_s": rounded(self.per_second()),
            "sent": self.payments.sent,
            "answered": self.payments.answered(),
            "failed": self.payments.failures.count,
            "sent_again": self.payments.retries,
            "p50_ms": latency.p50_ms,
            "p99_ms": latency.p99_ms,
            "p999_ms": latency.p999_ms,
            "max_ms": latency.max_ms,
            "actions": self.payments.actions,
            "chargebacks": self.payments.chargebacks,
            "rules": rules,
            "rulesets": self.rulesets,
        }) else {
            unreachable!("the literal is an object")
        };

        line.extend(self.node.json());
        line
    }
}

/// Formats a rate, with one decimal place below 10.
pub(super) fn rate_text(per_second: f64) -> String {
    if per_second < 9.95 { format!("{per_second:.1}") } else { grouped(per_second.round() as u64) }
}
