//! A writer for the Prometheus text exposition format.

use std::fmt::{Display, Write};

/// The output buffer for one scrape.
#[derive(Default)]
pub(super) struct Exposition {
    text: String,
}

/// A writer for the samples of one metric, whose `HELP` and `TYPE` lines are already written.
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
}

impl Exposition {
    pub(super) fn counter<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        debug_assert!(name.ends_with("_total"), "counter names must end with _total");
        self.family(name, "counter", help)
    }

    pub(super) fn gauge<'a>(&'a mut self, name: &'a str, help: &str) -> Family<'a> {
        self.family(name, "gauge", help)
    }

    fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        debug_assert!(!help.contains(['\\', '\n']), "help text must not contain backslashes or newlines");
        write_line(&mut self.text, format_args!("# HELP {name} {help}"));
        write_line(&mut self.text, format_args!("# TYPE {name} {kind}"));
        Family { text: &mut self.text, name }
    }

    /// Writes a histogram. `buckets` holds pairs of upper bound and cumulative count.
    pub(super) fn histogram(&mut self, name: &str, help: &str, buckets: &[(f64, u64)], count: u64, sum: f64) {
        let text = &mut self.text;
        write_line(text, format_args!("# HELP {name} {help}"));
        write_line(text, format_args!("# TYPE {name} histogram"));
        for (bound, below) in buckets {
            write_line(text, format_args!("{name}_bucket{{le=\"{bound}\"}} {below}"));
        }

        write_line(text, format_args!("{name}_bucket{{le=\"+Inf\"}} {count}"));
        write_line(text, format_args!("{name}_sum {sum}"));
        write_line(text, format_args!("{name}_count {count}"));
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}

impl Family<'_> {
    /// Writes a single sample without labels.
    pub(super) fn value(self, value: impl Display) {
        write_line(self.text, format_args!("{} {value}", self.name));
    }

    pub(super) fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(self.name);
        for (index, (name, label)) in labels.iter().enumerate() {
            let before = if index == 0 { '{' } else { ',' };
            let escaped = label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            write!(self.text, "{before}{name}=\"{escaped}\"").expect("writing to a String cannot fail");
        }
        write_line(self.text, format_args!("}} {value}"));
    }
}

fn write_line(text: &mut String, line: std::fmt::Arguments<'_>) {
    text.write_fmt(line).expect("writing to a String cannot fail");
    text.push('\n');
}
