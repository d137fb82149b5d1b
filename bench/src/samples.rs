//! Raw benchmark samples, and their summary as Markdown tables of medians and ranges.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The samples of one benchmark. Tables, rows and columns appear in the order they were first recorded.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Samples {
    cells: Vec<Cell>,
    /// Version and configuration of each measured system, by name.
    pub(crate) versions: BTreeMap<String, String>,
}

#[derive(Deserialize, Serialize)]
struct Cell {
    table: String,
    row: String,
    column: String,
    values: Vec<f64>,
}

/// The median and range of a cell's samples.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Samples {
    /// Adds one sample to each of the given columns. `table` is the heading of the row labels.
    pub(crate) fn record(&mut self, table: &str, row: &str, columns: &[(&str, f64)]) {
        for &(column, value) in columns {
            let index = self.position(table, row, column).unwrap_or_else(|| {
                self.cells.push(Cell {
                    table: table.to_owned(),
                    row: row.to_owned(),
                    column: column.to_owned(),
                    values: Vec::new(),
                });
                self.cells.len() - 1
            });
            self.cells[index].values.push(value);
        }
    }

    /// Adds the p50, p99, p99.9 and maximum latency, in milliseconds.
    pub(crate) fn record_latency(&mut self, table: &str, row: &str, [p50, p99, p999, max]: [f64; 4]) {
        self.record(table, row, &[("p50 ms", p50), ("p99 ms", p99), ("p99.9 ms", p999), ("Max ms", max)]);
    }

    /// Adds one sample to each row of a table that has a single value column.
    pub(crate) fn record_values(&mut self, rows: &[(&str, f64)]) {
        for &(row, value) in rows {
            self.record("Measure", row, &[("Value", value)]);
        }
    }

    fn position(&self, table: &str, row: &str, column: &str) -> Option<usize> {
        self.cells.iter().position(|cell| cell.table == table && cell.row == row && cell.column == column)
    }

    /// Summarizes one cell, or returns `None` if it has no samples.
    pub(crate) fn summary(&self, table: &str, row: &str, column: &str) -> Option<Summary> {
        let mut values = self.cells[self.position(table, row, column)?].values.clone();
        values.sort_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;
        let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
        Some(Summary { median, min, max })
    }

    /// Returns the row labels of a table.
    pub(crate) fn rows(&self, table: &str) -> Vec<&str> {
        distinct(self.cells.iter().filter(|cell| cell.table == table).map(|cell| cell.row.as_str()))
    }

    /// Renders every table, followed by the list of versions.
    pub(crate) fn to_markdown(&self) -> String {
        let tables = distinct(self.cells.iter().map(|cell| cell.table.as_str()));
        let mut blocks: Vec<String> = tables.into_iter().map(|table| self.render_table(table)).collect();
        if !self.versions.is_empty() {
            blocks.push(
                self.versions.iter().map(|(name, version)| format!("- `{name}`: {version}\n")).collect(),
            );
        }

        blocks.join("\n")
    }

    /// Pads the columns so that the table is also readable in a terminal.
    fn render_table(&self, table: &str) -> String {
        let cells = self.cells.iter().filter(|cell| cell.table == table);
        let columns = distinct(cells.map(|cell| cell.column.as_str()));
        let mut lines = vec![Vec::from_iter([table].iter().chain(&columns).map(ToString::to_string))];
        for row in self.rows(table) {
            let summaries = columns.iter().map(|column| self.summary(table, row, column));
            let values =
                summaries.map(|summary| summary.map_or("-".to_owned(), |summary| summary.to_string()));
            lines.push([row.to_owned()].into_iter().chain(values).collect());
        }

        let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..=columns.len()).map(width).collect();
        lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());

        let render = |line: &Vec<String>| {
            let padded = line.iter().zip(&widths).map(|(cell, width)| format!("| {cell:<width$} "));
            padded.collect::<String>() + "|\n"
        };
        lines.iter().map(render).collect()
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [median, min, max] = [self.median, self.min, self.max].map(format_number);
        if min == max { write!(formatter, "{median}") } else { write!(formatter, "{median} ({min}–{max})") }
    }
}

fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = std::collections::BTreeSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

/// Formats a number like [`format_number`], but with at most three significant digits.
pub(crate) fn format_rounded(number: f64) -> String {
    if number < 1_000.0 {
        return format_number(number);
    }

    let unit = 10_f64.powi(number.log10() as i32 - 2);
    format_number((number / unit).round() * unit)
}

/// Formats a number with thousands separators, or with up to two decimals if it is below 100.
pub(crate) fn format_number(number: f64) -> String {
    if number < 100.0 {
        let decimals = if number.fract() == 0.0 {
            0
        } else if number < 10.0 {
            2
        } else {
            1
        };
        return format!("{number:.decimals$}");
    }

    let mut digits = format!("{number:.0}");
    for position in (1..digits.len() - 2).rev().step_by(3) {
        digits.insert(position, ',');
    }

    digits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_show_median_range_and_missing_cells() {
        let mut samples = Samples::default();
        for (rate, errors) in [(3.0, 0.0), (1.0, 2.0), (2.0, 0.0)] {
            samples.record("T", "b", &[("Rate", rate), ("Errors", errors)]);
        }

        samples.record("T", "a", &[("Rate", 7.0)]);
        let expected = [
            "| T | Rate    | Errors  |",
            "| - | ------- | ------- |",
            "| b | 2 (1–3) | 0 (0–2) |",
            "| a | 7       | -       |",
        ];
        assert_eq!(Vec::from_iter(samples.to_markdown().lines()), expected);

        samples.record("T", "a", &[("Rate", 8.0)]);
        assert_eq!(samples.summary("T", "a", "Rate").unwrap().median, 7.5);
    }

    #[test]
    fn numbers_have_separators_or_decimals() {
        let formatted = [0.256, 12.34, 999.0, 123_456.0, 1_234_567.4].map(format_number);
        assert_eq!(formatted, ["0.26", "12.3", "999", "123,456", "1,234,567"]);

        let rounded = [12.34, 999.0, 3_206.0, 99_960.0, 583_468.0].map(format_rounded);
        assert_eq!(rounded, ["12.3", "999", "3,210", "100,000", "583,000"]);
    }
}
