//! Live payment statistics on standard error: a table on a terminal, otherwise one line per refresh.

use super::stats::{PaymentStats, rate_text};
use crate::cli::output::{Grid, grouped};
use indicatif::{ProgressBar, ProgressStyle};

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
}

impl View {
    pub(super) fn new() -> View {
        let bar = ProgressBar::new_spinner();
        bar.set_style(ProgressStyle::with_template("{msg}").expect("the progress template should be valid"));
        View { bar, last: PaymentStats::default() }
    }

    pub(super) fn draw(&mut self, now: PaymentStats) {
        let frame = Frame { now: &now, last: &self.last };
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
    fn table(&self) -> String {
        let Frame { now, last } = self;
        let last_counts = last.counts();
        let mut grid = Grid::new(&["", ">per second", ">since the start"]);
        for (name, count) in now.counts() {
            let before = last_counts.iter().find(|(known, _)| *known == name).map_or(0, |(_, count)| *count);
            let per_second = (count - before) as f64 / (now.seconds - last.seconds);
            grid.row(vec![name, rate_text(per_second), grouped(count)]);
        }

        format!(
            "{}\nrules    {}\nHTTP     {}\nlatency  {}\nlog      {}\nmemory   {}",
            grid.render(),
            now.active_rules,
            now.http_text(),
            self.latency(),
            now.node.log_text(),
            now.node.memory_text()
        )
    }

    fn line(&self) -> String {
        let counts = self.now.counts().into_iter().map(|(name, count)| format!("{name} {}", grouped(count)));
        format!(
            "{:.0} s: {}, {}, errors {}, rules {}",
            self.now.seconds,
            counts.collect::<Vec<_>>().join(", "),
            self.latency(),
            grouped(self.now.payments.failures.count),
            self.now.active_rules
        )
    }

    fn latency(&self) -> String {
        let latency = self.now.payments.latency.summary();
        format!("p50 {:.3} p99 {:.3} ms", latency.p50_ms, latency.p99_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::demo::node_stats::NodeStats;
    use expect_test::expect;
    use std::time::Duration;
    use tollgate_loadgen::simulate::drive::payments::PaymentTally;

    fn stats(seconds: f64, declined: u64, allowed: u64) -> PaymentStats {
        let mut payments = PaymentTally {
            sent: declined + allowed,
            actions: [("ALLOW".to_string(), allowed), ("DECLINE".to_string(), declined)].into(),
            chargebacks: 4,
            ..PaymentTally::default()
        };
        payments.latency.record(Duration::from_millis(2));

        PaymentStats {
            seconds,
            payments,
            rule_hits: vec![("card_testing".to_string(), declined), ("blocked".to_string(), 0)],
            active_rules: "shop 1b47, deployed 1 s ago, replacing 22ca".to_string(),
            node: NodeStats { log_bytes: 65 << 20, log_segments: 2, ..NodeStats::default() },
            ..PaymentStats::default()
        }
    }

    #[test]
    fn renders_table_and_single_line() {
        let frame = Frame { now: &stats(10.0, 39, 961), last: &stats(8.0, 34, 766) };
        expect![[r#"
                               per second  since the start
            payments                  100            1,000
            ALLOW                      98              961
            DECLINE                   2.5               39
            rule card_testing         2.5               39
            chargebacks               0.0                4

            rules    shop 1b47, deployed 1 s ago, replacing 22ca
            HTTP     1,000 payments sent, 1,000 completed, 0 failed, 0 retried
            latency  p50 2.000 p99 2.000 ms
            log      65.0 MiB in 2 segments, 0 syncs of 0.00 ms, 0 snapshots
            memory   0 bytes resident, 0 rows"#]]
        .assert_eq(&frame.table());

        expect![
            "10 s: payments 1,000, ALLOW 961, DECLINE 39, rule card_testing 39, chargebacks 4, p50 2.000 p99 \
             2.000 ms, errors 0, rules shop 1b47, deployed 1 s ago, replacing 22ca"
        ]
        .assert_eq(&frame.line());
    }
}
