//! Live payment statistics on standard error: a table on a terminal, otherwise one line per second.

use super::stats::PaymentStats;
use crate::cli::output::{Grid, grouped};
use indicatif::{ProgressBar, ProgressStyle};
use tollgate_client::latency::LatencySummary;

/// The live display and the statistics of its last frame.
pub(super) struct View {
    bar: ProgressBar,
    last: PaymentStats,
}

/// The data for one refresh of the display.
struct Frame<'a> {
    now: &'a PaymentStats,
    /// The statistics of the previous frame.
    last: &'a PaymentStats,
    /// The latencies recorded between the two frames.
    interval: LatencySummary,
}

impl View {
    pub(super) fn new() -> View {
        let bar = ProgressBar::new_spinner();
        bar.set_style(ProgressStyle::with_template("{msg}").expect("the progress template should be valid"));
        View { bar, last: PaymentStats::default() }
    }

    /// Draws a frame. `interval` holds the latencies recorded since the previous frame.
    pub(super) fn draw(&mut self, now: PaymentStats, interval: LatencySummary) {
        let frame = Frame { now: &now, last: &self.last, interval };
        if self.bar.is_hidden() {
            eprintln!("{}", frame.line());
        } else {
            self.bar.set_message(frame.table());
            self.bar.tick();
        }
        self.last = now;
    }

    pub(super) fn end(&self) {
        self.bar.finish_and_clear();
    }
}

impl Frame<'_> {
    /// Returns each counter's label, current rate and average rate, both per second.
    fn rates(&self) -> Vec<(String, f64, f64)> {
        let last = self.last.counts();
        let per_second = |count: u64, seconds: f64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
        let rates = self.now.counts().into_iter().map(|(name, count)| {
            let before = last.iter().find(|(known, _)| *known == name).map_or(0, |(_, count)| *count);
            let now = per_second(count - before, self.now.seconds - self.last.seconds);
            (name, now, per_second(count, self.now.seconds))
        });

        rates.collect()
    }

    fn table(&self) -> String {
        let now = self.now;
        let total = self.now.assessments.latency.summary();
        let mut grid = Grid::new(&["per second", ">now", ">since the start"]);
        let rates = self.rates().into_iter();
        let mut rows: Vec<[String; 3]> =
            rates.map(|(name, now, all)| [name, rate_text(now), rate_text(all)]).collect();
        let latency =
            [("p50 ms", self.interval.p50_ms, total.p50_ms), ("p99 ms", self.interval.p99_ms, total.p99_ms)];

        // Show the latencies directly below the payments row.
        rows.splice(
            1..1,
            latency.map(|(name, now, all)| [name.to_string(), format!("{now:.3}"), format!("{all:.3}")]),
        );

        for row in rows {
            grid.row(row.into());
        }

        format!(
            "{}\nrules    {}\nHTTP     {}\nKafka    {}\nlog      {}\nmemory   {}",
            grid.render(),
            now.active_rules,
            now.http_text(),
            now.kafka_text(),
            now.node.log_text(),
            now.node.memory_text()
        )
    }

    fn line(&self) -> String {
        let rates = self.rates().into_iter().map(|(name, now, _)| format!("{name} {}", rate_text(now)));
        format!(
            "{:.0} s: {}, p50 {:.3} p99 {:.3} ms, errors {}, rules {}",
            self.now.seconds,
            rates.collect::<Vec<_>>().join(", "),
            self.interval.p50_ms,
            self.interval.p99_ms,
            grouped(self.now.errors()),
            self.now.active_rules
        )
    }
}

/// Formats a rate, with one decimal place below 10.
fn rate_text(per_second: f64) -> String {
    if per_second < 9.95 { format!("{per_second:.1}") } else { grouped(per_second.round() as u64) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::demo::node_stats::NodeStats;
    use expect_test::expect;
    use std::{collections::BTreeMap, time::Duration};
    use tollgate_client::http::HttpResponse;
    use tollgate_loadgen::simulate::assessments::Assessment;

    fn stats(seconds: f64, rejected: u64, approved: u64) -> PaymentStats {
        let mut stats = PaymentStats {
            seconds,
            decisions: BTreeMap::from([("PASS".to_string(), 100 * seconds as u64)]),
            rule_hits: vec![("amount_1".to_string(), rejected), ("rooted".to_string(), 0)],
            active_rules: "shop 1b47, deployed 1 s ago, replacing 22ca".to_string(),
            node: NodeStats { log_bytes: 65 << 20, log_segments: 2, ..NodeStats::default() },
            ..PaymentStats::default()
        };

        for (count, score, level, action) in
            [(rejected, 80, "HIGH", "REJECT"), (approved, 0, "MINIMAL", "APPROVE")]
        {
            let body = format!(r#"{{"risk_score":{score},"risk_level":"{level}","decision":"{action}"}}"#);
            let response = HttpResponse { status: 200, body: body.into_bytes() };
            for _ in 0..count {
                stats.assessments.sent += 1;
                stats.assessments.add(Assessment::from_response(&response), Duration::from_millis(2));
            }
        }

        stats
    }

    #[test]
    fn renders_table_and_single_line() {
        let last = stats(9.0, 9, 891);
        let now = stats(10.0, 39, 961);
        let interval = LatencySummary { p50_ms: 0.5, p99_ms: 1.0, ..LatencySummary::default() };
        let frame = Frame { now: &now, last: &last, interval };
        expect![[r#"
            per second         now  since the start
            payments           100              100
            p50 ms           0.500            2.000
            p99 ms           1.000            2.000
            MINIMAL APPROVE     70               96
            HIGH REJECT         30              3.9
            rule amount_1       30              3.9
            Kafka PASS         100              100

            rules    shop 1b47, deployed 1 s ago, replacing 22ca
            HTTP     1,000 payments sent, 1,000 completed, 0 failed, 0 retried
            Kafka    0 payments sent, 1,000 decisions read, 0 failed
            log      65.0 MiB in 2 segments, 0 syncs of 0.00 ms, 0 snapshots
            memory   0 bytes resident, 0 rows"#]]
        .assert_eq(&frame.table());

        expect![
            "10 s: payments 100, MINIMAL APPROVE 70, HIGH REJECT 30, rule amount_1 30, Kafka PASS 100, p50 \
             0.500 p99 1.000 ms, errors 0, rules shop 1b47, deployed 1 s ago, replacing 22ca"
        ]
        .assert_eq(&frame.line());
    }
}
