//! Live metro statistics on standard error: a table on a terminal, otherwise one line per second.

use super::{simulators::Tallies, stats::DemoStats};
use crate::cli::{
    demo::report::Report,
    output::{Grid, bytes_text, grouped, sanitized},
};
use indicatif::{ProgressBar, ProgressStyle};
use std::time::Instant;
use tollgate_client::latency::LatencySummary;
use tollgate_loadgen::{
    simulate::tally::{CallTally, Outcome, TapTally},
    topic_reader::ReadProgress,
};
use tollgate_sys::clock;
use unicode_width::UnicodeWidthStr;

/// The live display and the statistics of its last frame.
pub(super) struct View {
    tallies: Tallies,
    began: Instant,
    /// Duration of the run, set when it ends.
    seconds: Option<f64>,
    last: Counts,
    bar: ProgressBar,
    /// Copies of the shared counters, refreshed for each frame so that a report can borrow them.
    entries: TapTally,
    exits: CallTally,
    train_events: CallTally,
    recharges: CallTally,
    fraud_read: ReadProgress,
}

/// A sample of the counters, from which the next frame computes the increase.
#[derive(Clone, Copy, Default)]
struct Counts {
    seconds: f64,
    decisions: u64,
}

/// The data for one refresh of the display.
struct Frame<'a> {
    seconds: f64,
    now_per_second: u64,
    interval: LatencySummary,
    entries: &'a TapTally,
    exits: u64,
    train_events: u64,
    recharges: u64,
    fraud_read: &'a ReadProgress,
    errors: u64,
    stats: &'a DemoStats,
}

impl View {
    pub(super) fn new(began: Instant) -> View {
        let bar = ProgressBar::new_spinner();
        bar.set_style(ProgressStyle::with_template("{msg}").expect("the progress template should be valid"));
        View {
            tallies: Tallies::default(),
            began,
            seconds: None,
            last: Counts::default(),
            bar,
            entries: TapTally::default(),
            exits: CallTally::default(),
            train_events: CallTally::default(),
            recharges: CallTally::default(),
            fraud_read: ReadProgress::default(),
        }
    }

    /// Returns the counters that the simulators update.
    pub(super) fn tallies(&self) -> &Tallies {
        &self.tallies
    }

    fn refresh(&mut self) -> LatencySummary {
        let interval = {
            let mut entries = self.tallies.rides.entries.lock();
            let interval = entries.take_interval().summary();
            self.entries.clone_from(&entries);
            interval
        };

        self.exits.clone_from(&self.tallies.rides.exits.lock());
        self.train_events.clone_from(&self.tallies.train_events.lock());
        self.recharges.clone_from(&self.tallies.recharges.lock());
        interval
    }

    pub(super) fn draw(&mut self, stats: &DemoStats, fraud_read: ReadProgress) {
        self.fraud_read = fraud_read;
        let interval = self.refresh();
        let now = Counts { seconds: self.began.elapsed().as_secs_f64(), decisions: self.entries.decisions() };
        let since = now.seconds - self.last.seconds;
        let added = now.decisions - self.last.decisions;
        self.last = now;

        let frame = Frame {
            seconds: now.seconds,
            now_per_second: if since > 0.0 { (added as f64 / since).round() as u64 } else { 0 },
            interval,
            entries: &self.entries,
            exits: self.exits.done,
            train_events: self.train_events.done,
            recharges: self.recharges.done,
            fraud_read: &self.fraud_read,
            errors: self.report().errors(),
            stats,
        };

        if self.bar.is_hidden() {
            eprintln!("{}", frame.line());
        } else {
            self.bar.set_message(frame.table());
            self.bar.tick();
        }
    }

    /// Clears the display and records the duration of the run.
    pub(super) fn end(&mut self) {
        self.bar.finish_and_clear();
        self.seconds = Some(self.began.elapsed().as_secs_f64());
    }

    /// Returns the statistics as of the last call to `draw` or `close`.
    pub(super) fn report(&self) -> Report<'_> {
        Report {
            seconds: self.seconds.unwrap_or_else(|| clock::now().duration_since(self.began).as_secs_f64()),
            entries: &self.entries,
            exits: &self.exits,
            others: vec![("train_events", &self.train_events), ("recharges", &self.recharges)],
        }
    }

    /// Refreshes the counters to include the final responses.
    pub(super) fn close(&mut self) {
        self.refresh();
    }

    /// Returns the number of entries flagged as fraud.
    pub(super) fn frauds(&self) -> u64 {
        self.entries.count(Outcome::Fraud)
    }

    pub(super) fn set_fraud_read(&mut self, fraud_read: ReadProgress) {
        self.fraud_read = fraud_read;
    }

    pub(super) fn fraud_read(&self) -> u64 {
        self.fraud_read.records
    }
}

/// Number of columns at which an alert is truncated to fit the display.
const ALERT_WIDTH_MAX: usize = 100;

impl Frame<'_> {
    fn per_second(&self) -> u64 {
        if self.seconds > 0.0 { (self.entries.decisions() as f64 / self.seconds).round() as u64 } else { 0 }
    }

    fn table(&self) -> String {
        let total = self.entries.latency.summary();
        let mut grid = Grid::new(&["", ">now", ">since the start"]);
        let mut row = |name: &str, now: String, all: String| grid.row(vec![name.to_string(), now, all]);
        row("decisions/s", grouped(self.now_per_second), grouped(self.per_second()));

        for (name, now, all) in [
            ("p50 ms", self.interval.p50_ms, total.p50_ms),
            ("p99 ms", self.interval.p99_ms, total.p99_ms),
            ("p99.9 ms", self.interval.p999_ms, total.p999_ms),
        ] {
            row(name, format!("{now:.3}"), format!("{all:.3}"));
        }

        row("decisions", String::new(), grouped(self.entries.decisions()));
        for (name, count) in self.counts() {
            row(name, String::new(), grouped(count));
        }

        let mut text = format!(
            "{}\n{:.0} s   fraud: {}\nlog      {}\nmemory   {}",
            grid.render(),
            self.seconds,
            self.stats.rules_text(),
            self.stats.node.log_text(),
            self.stats.node.memory_text()
        );

        if let Some(last) = &self.fraud_read.last {
            let alert = sanitized(last);
            let mut ends = alert.char_indices();
            let cut = ends
                .find(|(start, character)| alert[..start + character.len_utf8()].width() > ALERT_WIDTH_MAX);
            let end = cut.map_or(alert.len(), |(start, _)| start);
            text.push_str(&format!("\nalert    {}", &alert[..end]));
        }

        if let Some(exported) = &self.stats.exported {
            text.push_str(&format!("\nexport   {}", exported.text()));
        }

        text
    }

    fn counts(&self) -> Vec<(&'static str, u64)> {
        let mut counts = vec![
            ("accepted", self.entries.count(Outcome::Accepted)),
            ("rejected", self.entries.rejected()),
            ("fraud", self.entries.count(Outcome::Fraud)),
        ];

        let rejections =
            [Outcome::InsufficientBalance, Outcome::CardExpired, Outcome::CardDisabled, Outcome::CardInvalid];
        let hit = rejections.into_iter().filter(|outcome| self.entries.count(*outcome) > 0);
        counts.extend(hit.map(|outcome| (outcome.name(), self.entries.count(outcome))));
        counts.extend([
            ("exits", self.exits),
            ("train events", self.train_events),
            ("recharges", self.recharges),
            ("fraud read", self.fraud_read.records),
            ("errors", self.errors),
        ]);

        counts
    }

    fn line(&self) -> String {
        let mut line = format!(
            "{:.0} s: {} decisions/s, p50 {:.3} p99 {:.3} p99.9 {:.3} ms, accepted {}, rejected {}, fraud \
             {}, fraud read {}, errors {}, log {}, resident {}",
            self.seconds,
            grouped(self.now_per_second),
            self.interval.p50_ms,
            self.interval.p99_ms,
            self.interval.p999_ms,
            grouped(self.entries.count(Outcome::Accepted)),
            grouped(self.entries.rejected()),
            grouped(self.entries.count(Outcome::Fraud)),
            grouped(self.fraud_read.records),
            grouped(self.errors),
            bytes_text(self.stats.node.log_bytes),
            bytes_text(self.stats.node.resident_bytes)
        );
        if let Some(exported) = &self.stats.exported {
            line.push_str(&format!(", export {}", exported.text()));
        }

        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::demo::{exported::ExportProgress, node_stats::NodeStats};
    use expect_test::expect;

    #[test]
    fn renders_table_and_single_line() {
        let node = NodeStats {
            resident_bytes: 300 << 20,
            rows: 1_234,
            log_segments: 2,
            log_bytes: 65 << 20,
            syncs: 1_000,
            sync_us: 250_000,
            ..NodeStats::default()
        };

        let stats = DemoStats {
            node,
            fraud_by_rule: [("double_tap", 1), ("many_stations", 2), ("many_entries", 0)]
                .map(|(name, hits)| (name.to_string(), hits))
                .to_vec(),
            exported: Some(ExportProgress { rows: 3_000, lag_rows: 4, state: "waiting" }),
        };

        let frame = Frame {
            seconds: 10.0,
            now_per_second: 5_000,
            interval: LatencySummary { p50_ms: 0.5, p99_ms: 1.0, p999_ms: 2.0, ..LatencySummary::default() },
            entries: &TapTally::default(),
            exits: 4,
            train_events: 5,
            recharges: 6,
            fraud_read: &ReadProgress { records: 7, last: Some("17,\u{1b}[2J".to_string()) },
            errors: 0,
            stats: &stats,
        };

        expect![[r#"
                            now  since the start
            decisions/s   5,000                0
            p50 ms        0.500            0.000
            p99 ms        1.000            0.000
            p99.9 ms      2.000            0.000
            decisions                          0
            accepted                           0
            rejected                           0
            fraud                              0
            exits                              4
            train events                       5
            recharges                          6
            fraud read                         7
            errors                             0

            10 s   fraud: double tap 1, many stations 2, many entries 0
            log      65.0 MiB in 2 segments, 1,000 syncs of 0.25 ms, 0 snapshots
            memory   300.0 MiB resident, 1,234 rows
            alert    17,\u{1b}[2J
            export   3,000 rows, 4 behind, waiting"#]]
        .assert_eq(&frame.table());
        expect![[r#"10 s: 5,000 decisions/s, p50 0.500 p99 1.000 p99.9 2.000 ms, accepted 0, rejected 0, fraud 0, fraud read 7, errors 0, log 65.0 MiB, resident 300.0 MiB, export 3,000 rows, 4 behind, waiting"#]]
            .assert_eq(&frame.line());
    }
}
