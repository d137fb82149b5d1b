//! The README's tables and chart. Rows and columns without samples are omitted.

use super::Results;
use crate::{
    chart,
    report::{FIXED_RATE, RATE},
    samples::{Samples, Summary, format_number, format_rounded},
};

/// The titles of the tap, checkout and soak benchmarks in `suite.toml`.
pub(super) const TITLES: [&str; 4] =
    ["Transit taps", "Checkouts with three entities", "Fresh node", "Mature node"];

/// The label of each system, and its contender in the tap and checkout benchmarks.
const SYSTEMS: [(&str, [Option<&str>; 2]); 6] = [
    ("Tollgate", [Some("tollgate"), Some("tollgate")]),
    ("Aeron Cluster", [Some("aeron"), None]),
    ("Redis, not durable", [Some("redis"), None]),
    ("Redis, fsync", [Some("redis-always"), Some("redis")]),
    ("Redis, fsync, HTTP", [None, Some("redis-http")]),
    ("PostgreSQL", [Some("postgres"), Some("postgres")]),
];

/// The layout of the chart, in pixels.
const LABEL_WIDTH: usize = 170;
const PANEL_WIDTH: usize = 265;
const BAR_WIDTH_MAX: f64 = 180.0;
const ROW_HEIGHT: usize = 26;

/// The headline results.
pub(super) struct Overview {
    /// The comparison of the systems, and that of a fresh and a mature node.
    tables: Vec<Table>,
    /// Further sentences that depend on the results.
    notes: Vec<String>,
}

struct Table {
    heading: String,
    labels: Vec<String>,
    columns: Vec<Column>,
}

struct Column {
    title: String,
    /// One element per label.
    cells: Vec<Option<Summary>>,
}

impl Overview {
    pub(super) fn new(results: &Results) -> Overview {
        let measured = TITLES.map(|title| results.benchmarks.get(title));
        let [taps, checkouts, fresh, mature] =
            measured.map(|measured| measured.map(|measured| &measured.samples));
        let ages = fresh.zip(mature).and_then(|(fresh, mature)| maturity(fresh, mature));
        let tables = [Some(systems([taps, checkouts])), ages];

        let mut notes = Vec::from_iter(checkouts.and_then(cpu_note));
        let environments = Vec::from_iter(measured.iter().flatten().map(|measured| &measured.environment));
        if environments.iter().any(|environment| *environment != environments[0]) {
            notes.push("The workloads ran on different machines or builds.".to_owned());
        }

        Overview { tables: tables.into_iter().flatten().collect(), notes }
    }

    pub(super) fn to_markdown(&self) -> String {
        let mut blocks = Vec::from_iter(self.tables.iter().map(Table::to_markdown));
        blocks.extend(self.notes.iter().map(|note| format!("{note}\n")));
        blocks.join("\n")
    }

    /// Draws one panel per column, two next to each other. A bar is a median, and a line is a range.
    pub(super) fn to_svg(&self) -> String {
        let mut body = String::new();
        let mut top = 66;
        for table in &self.tables {
            for pair in table.columns.chunks(2) {
                body += &format!("<g transform='translate(0 {top})'>\n{}</g>\n", table.draw(pair));
                top += (table.labels.len() + 2) * ROW_HEIGHT;
            }
        }

        chart::document("Benchmark results (median and range)", top - ROW_HEIGHT, &body)
    }
}

/// Compares the throughput of the systems, and their latency at the same rate.
fn systems(benchmarks: [Option<&Samples>; 2]) -> Table {
    let cells = |workload: usize, table, column| {
        let cell = |contender: Option<&str>| benchmarks[workload]?.summary(table, contender?, column);
        Vec::from_iter(SYSTEMS.map(|(_, contenders)| cell(contenders[workload])))
    };

    let mut columns = Vec::new();
    for (workload, title) in ["Taps/s", "Checkouts/s"].into_iter().enumerate() {
        columns.push(Column { title: title.to_owned(), cells: cells(workload, "Saturated", "Decisions/s") });
    }
    for (workload, unit) in ["taps", "checkouts"].into_iter().enumerate() {
        if let Some(rate) = cells(workload, FIXED_RATE, RATE)[0] {
            let title = format!("p99 ms, {} {unit}/s", format_number(rate.median));
            columns.push(Column { title, cells: cells(workload, FIXED_RATE, "p99 ms") });
        }
    }

    columns.retain(|column| column.cells.iter().any(Option::is_some));
    Table { heading: "System".to_owned(), labels: SYSTEMS.map(|(label, _)| label.to_owned()).into(), columns }
}

/// Compares the last TTL periods of two soak runs at the same rate.
fn maturity(fresh: &Samples, mature: &Samples) -> Option<Table> {
    const TABLE: &str = "TTL period";

    let last = |run: &Samples, column| run.summary(TABLE, run.rows(TABLE).last()?, column);
    let rate = format_rounded(last(mature, "Decisions/s")?.median);
    let compared = [("Fresh", fresh), ("Mature", mature)];

    let label = |(age, run)| Some(format!("{age}, {:.0}% on disk", last(run, "On disk %")?.median));
    let column = |title, column| Column {
        title: format!("{title}, {rate} checkouts/s"),
        cells: compared.map(|(_, run)| last(run, column)).into(),
    };
    Some(Table {
        heading: "Tollgate node".to_owned(),
        labels: compared.into_iter().map(label).collect::<Option<_>>()?,
        columns: vec![column("CPU µs", "CPU µs/decision"), column("p99 ms", "p99 ms")],
    })
}

/// States the CPU cost of a checkout, because Redis reaches its throughput on fewer cores.
fn cpu_note(checkouts: &Samples) -> Option<String> {
    let cost = |contender| Some(checkouts.summary("Server CPU", contender, "CPU µs/decision")?.median);
    Some(format!("CPU per checkout: Tollgate {:.0} µs, Redis {:.0} µs.", cost("tollgate")?, cost("redis")?))
}

impl Table {
    fn to_markdown(&self) -> String {
        let line = |label: &str, cell: &dyn Fn(&Column) -> String| {
            let cells = self.columns.iter().map(|column| format!(" {} |", cell(column)));
            format!("| {label} |{}\n", String::from_iter(cells))
        };

        let mut text = line(&self.heading, &|column| column.title.clone());
        text += &format!("|---|{}\n", "--:|".repeat(self.columns.len()));
        for (row, label) in self.labels.iter().enumerate() {
            let median = |summary: Summary| format_rounded(summary.median);
            text += &line(label, &|column| column.cells[row].map(median).unwrap_or_default());
        }

        text
    }

    /// Draws the labels and the given columns. Each column has its own scale, which starts at zero.
    fn draw(&self, columns: &[Column]) -> String {
        let mut svg = String::new();
        for (row, label) in self.labels.iter().enumerate() {
            let y = (row + 1) * ROW_HEIGHT;
            svg += &format!("<text x='{LABEL_WIDTH}' dx='-10' y='{y}' text-anchor='end'>{label}</text>\n");
        }

        for (index, Column { title, cells }) in columns.iter().enumerate() {
            let left = LABEL_WIDTH + index * PANEL_WIDTH;
            let scale = BAR_WIDTH_MAX / cells.iter().flatten().map(|cell| cell.max).fold(1e-9, f64::max);
            svg += &format!("<text x='{left}' font-weight='bold'>{title}</text>\n");

            for (row, cell) in cells.iter().enumerate() {
                let is_tollgate = self.heading.starts_with("Tollgate") || self.labels[row] == "Tollgate";
                let color = if is_tollgate { chart::PRIMARY_COLOR } else { "#b6c0cf" };
                let y = (row + 1) * ROW_HEIGHT;
                svg += &format!("<g transform='translate({left} {y})'>{}</g>\n", bar(*cell, scale, color));
            }
        }

        svg
    }
}

fn bar(cell: Option<Summary>, scale: f64, color: &str) -> String {
    let Some(summary) = cell else { return "<text fill='#64748b'>not measured</text>".to_owned() };
    let [median, min, max] = [summary.median, summary.min, summary.max].map(|value| value * scale);
    format!(
        "<rect y='-14' width='{median:.1}' height='18' fill='{color}'/>\
         <path d='M{min:.1} -5H{max:.1}' stroke='black'/><text x='{max:.0}' dx='6'>{}</text>",
        format_rounded(summary.median)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::Measured;

    /// Returns synthetic results. A contender's values are multiples of its position.
    fn results() -> Results {
        let compare = |contenders: &[&str], unit: f64| {
            let mut samples = Samples::default();
            for (contender, position) in contenders.iter().zip(1..) {
                let value = f64::from(position) * unit;
                samples.record("Saturated", contender, &[("Decisions/s", 1_001.0 * value)]);
                samples.record("Server CPU", contender, &[("CPU µs/decision", 10.0 * value)]);
                samples.record(FIXED_RATE, contender, &[(RATE, 500.0), ("p99 ms", value)]);
            }
            samples
        };

        let soak = |periods: &[f64]| {
            let mut samples = Samples::default();
            for (index, &value) in periods.iter().enumerate() {
                let columns = [
                    ("Decisions/s", 3_999.0),
                    ("CPU µs/decision", value),
                    ("p99 ms", value / 10.0),
                    ("On disk %", value + 1.0),
                ];
                samples.record("TTL period", &index.to_string(), &columns);
            }
            samples
        };

        let taps = compare(&["tollgate", "aeron", "redis", "redis-always", "postgres"], 10.0);
        let checkouts = compare(&["tollgate", "redis", "redis-http", "postgres"], 1.0);
        let measured = [taps, checkouts, soak(&[10.0]), soak(&[20.0, 50.0, 90.0])].map(|samples| Measured {
            command: String::new(),
            environment: String::new(),
            samples,
        });
        Results {
            benchmarks: TITLES.map(String::from).into_iter().zip(measured).collect(),
            ..Results::default()
        }
    }

    #[test]
    fn workloads_and_node_ages_appear_side_by_side() {
        let overview = Overview::new(&results());
        let expected = [
            "| System | Taps/s | Checkouts/s | p99 ms, 500 taps/s | p99 ms, 500 checkouts/s |",
            "|---|--:|--:|--:|--:|",
            "| Tollgate | 10,000 | 1,000 | 10 | 1 |",
            "| Aeron Cluster | 20,000 |  | 20 |  |",
            "| Redis, not durable | 30,000 |  | 30 |  |",
            "| Redis, fsync | 40,000 | 2,000 | 40 | 2 |",
            "| Redis, fsync, HTTP |  | 3,000 |  | 3 |",
            "| PostgreSQL | 50,100 | 4,000 | 50 | 4 |",
            "",
            "| Tollgate node | CPU µs, 4,000 checkouts/s | p99 ms, 4,000 checkouts/s |",
            "|---|--:|--:|",
            "| Fresh, 11% on disk | 10 | 1 |",
            "| Mature, 91% on disk | 90 | 9 |",
            "",
            "CPU per checkout: Tollgate 10 µs, Redis 20 µs.",
        ];
        assert_eq!(Vec::from_iter(overview.to_markdown().lines()), expected);

        // There is a bar for each figure, and the longest one in each of the six panels has the full width.
        let svg = overview.to_svg();
        assert_eq!(svg.matches("<rect y=").count(), 22);
        assert_eq!(svg.matches("width='180.0'").count(), 6);
    }

    #[test]
    fn missing_samples_are_omitted_and_mixed_environments_are_disclosed() {
        let [_, checkouts, _, mature] = TITLES;
        let mut results = results();
        results.benchmarks.remove(mature);
        let measured = results.benchmarks.get_mut(checkouts).unwrap();
        measured.samples = Samples::default();
        measured.environment = "elsewhere".to_owned();

        let text = Overview::new(&results).to_markdown();
        assert!(text.starts_with("| System | Taps/s | p99 ms, 500 taps/s |\n"), "{text}");
        assert!(text.ends_with("| 50 |\n\nThe workloads ran on different machines or builds.\n"), "{text}");
    }
}
