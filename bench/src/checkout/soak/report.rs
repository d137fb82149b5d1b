//! The progress lines, tables and chart of a soak run.

use crate::{
    chart::{self, Panel},
    load::tally::Tally,
    samples::Samples,
};

pub(super) const READINGS_PER_PERIOD: usize = 20;

const MIB: f64 = 1_048_576.0;

/// The state of the node at one time. The first three fields are counters with an arbitrary origin.
#[derive(Default)]
pub(super) struct Reading {
    pub(super) seconds: f64,
    pub(super) decisions: f64,
    pub(super) cpu_seconds: f64,
    pub(super) resident_bytes: f64,
    /// The memory that counts against the limit.
    pub(super) used_bytes: f64,
    /// The uncompressed size of the unexpired rows on disk, in all tables.
    pub(super) row_bytes: f64,
    /// The size of the current data files.
    pub(super) file_bytes: f64,
    /// The size of the data directory, including the log and the files of the previous snapshot.
    pub(super) directory_bytes: f64,
    /// The number of unexpired checkouts, and of those on disk.
    pub(super) checkouts: f64,
    pub(super) disk_checkouts: f64,
}

type Field = fn(&Reading) -> f64;

/// Consecutive readings. The first is only the baseline of the counters.
#[derive(Clone, Copy)]
struct Interval<'a>(&'a [Reading]);

impl Interval<'_> {
    fn increase(self, counter: Field) -> f64 {
        counter(&self.0[self.0.len() - 1]) - counter(&self.0[0])
    }

    fn mean(self, gauge: Field) -> f64 {
        self.0[1..].iter().map(gauge).sum::<f64>() / (self.0.len() - 1) as f64
    }

    fn peak_mib(self, gauge: Field) -> f64 {
        self.0[1..].iter().map(gauge).fold(0.0, f64::max) / MIB
    }

    fn rate(self) -> f64 {
        ratio(self.increase(|reading| reading.decisions), self.increase(|reading| reading.seconds))
    }

    fn cpu_us_per_decision(self) -> f64 {
        ratio(1e6 * self.increase(|reading| reading.cpu_seconds), self.increase(|reading| reading.decisions))
    }

    fn percent_on_disk(self) -> f64 {
        100.0 * ratio(self.mean(|reading| reading.disk_checkouts), self.mean(|reading| reading.checkouts))
    }

    fn file_bytes_per_checkout(self) -> f64 {
        ratio(self.mean(|reading| reading.file_bytes), self.mean(|reading| reading.disk_checkouts))
    }
}

/// Divides, or returns 0 if the divisor is 0, as it is during a stall or before the first flush.
fn ratio(dividend: f64, divisor: f64) -> f64 {
    if divisor > 0.0 { dividend / divisor } else { 0.0 }
}

fn periods(readings: &[Reading]) -> Vec<Interval<'_>> {
    readings.windows(READINGS_PER_PERIOD + 1).step_by(READINGS_PER_PERIOD).map(Interval).collect()
}

/// Describes the interval between two readings.
pub(super) fn progress(readings: &[Reading]) -> String {
    let interval = Interval(readings);
    format!(
        "{:.0} decisions/s, {:.0} CPU µs each, {:.0} MiB of memory, {:.0} MiB of data files",
        interval.rate(),
        interval.cpu_us_per_decision(),
        interval.peak_mib(|reading| reading.used_bytes),
        interval.peak_mib(|reading| reading.file_bytes),
    )
}

/// Records one row per TTL period, and a summary of the last period. `tallies` has one element per period.
pub(super) fn record(samples: &mut Samples, readings: &[Reading], tallies: &[Tally], limit_mib: f64) {
    let periods = periods(readings);
    for (index, (period, tally)) in periods.iter().zip(tallies).enumerate() {
        let columns = [
            ("Decisions/s", period.rate()),
            ("CPU µs/decision", period.cpu_us_per_decision()),
            ("p99 ms", tally.latency_ms(0.99)),
            ("Max ms", tally.max_latency_ms()),
            ("On disk %", period.percent_on_disk()),
            ("Max memory MiB", period.peak_mib(|reading| reading.used_bytes)),
            ("Max data files MiB", period.peak_mib(|reading| reading.file_bytes)),
            ("Max directory MiB", period.peak_mib(|reading| reading.directory_bytes)),
            ("File bytes/checkout", period.file_bytes_per_checkout()),
        ];
        samples.record("TTL period", &(index + 1).to_string(), &columns);
    }

    let first = periods[0];
    let last = periods[periods.len() - 1];
    samples.record_values(&[
        (
            "CPU per decision, last period / first",
            ratio(last.cpu_us_per_decision(), first.cpu_us_per_decision()),
        ),
        ("file bytes per checkout", last.file_bytes_per_checkout()),
        ("retained data / memory limit", last.mean(|reading| reading.row_bytes) / MIB / limit_mib),
        ("data files / memory limit", last.mean(|reading| reading.file_bytes) / MIB / limit_mib),
    ]);
}

/// Draws CPU time, memory and disk space over time, as SVG.
pub(super) fn plot(readings: &[Reading], limit_mib: f64) -> String {
    let periods = periods(readings);
    let seconds = Vec::from_iter(readings[1..].iter().map(|reading| reading.seconds - readings[0].seconds));
    let mib = |gauge: Field| Vec::from_iter(readings[1..].iter().map(|reading| gauge(reading) / MIB));
    let cpu = readings.windows(2).map(|pair| Interval(pair).cpu_us_per_decision());
    let mean_cpu = periods.iter().flat_map(|period| [period.cpu_us_per_decision(); READINGS_PER_PERIOD]);

    let panels = [
        Panel {
            title: "CPU µs per decision",
            lines: vec![("sample", cpu.collect()), ("mean of the period", mean_cpu.collect())],
        },
        Panel {
            title: "Memory, MiB",
            lines: vec![
                ("used", mib(|reading| reading.used_bytes)),
                ("resident", mib(|reading| reading.resident_bytes)),
                ("limit", vec![limit_mib; seconds.len()]),
            ],
        },
        Panel {
            title: "Disk, MiB",
            lines: vec![
                ("data files", mib(|reading| reading.file_bytes)),
                ("data directory", mib(|reading| reading.directory_bytes)),
                ("uncompressed rows", mib(|reading| reading.row_bytes)),
            ],
        },
    ];

    let title = format!("Checkouts at a constant rate for {} TTL periods", periods.len());
    chart::time_series(&title, &seconds, periods.len(), &panels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowdown_in_the_last_period_is_reported() {
        let readings = Vec::from_iter((0..=3 * READINGS_PER_PERIOD).map(|number| Reading {
            seconds: number as f64,
            // Every other interval has no decisions.
            decisions: (number / 2 * 1000) as f64,
            cpu_seconds: (number + number.saturating_sub(2 * READINGS_PER_PERIOD)) as f64,
            row_bytes: 640.0 * MIB,
            file_bytes: 200_000.0,
            checkouts: 1250.0,
            disk_checkouts: 1000.0,
            ..Reading::default()
        }));

        let mut samples = Samples::default();
        record(&mut samples, &readings, &[Tally::new(), Tally::new(), Tally::new()], 64.0);
        assert_eq!(samples.summary("TTL period", "3", "On disk %").unwrap().median, 80.0);

        let value = |row| samples.summary("Measure", row, "Value").unwrap().median;
        assert_eq!(value("CPU per decision, last period / first"), 2.0);
        assert_eq!(value("file bytes per checkout"), 200.0);
        assert_eq!(value("retained data / memory limit"), 10.0);

        let svg = plot(&readings, 64.0);
        assert_eq!(svg.matches("<polyline").count(), 8);
        assert!(svg.contains("3 TTL periods") && !svg.contains("NaN"), "{svg}");
    }
}
