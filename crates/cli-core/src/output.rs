//! Output helpers for lines, tables, JSON, errors and log fields.
//!
//! Untrusted strings can contain characters that move the cursor, overwrite earlier output or reverse the
//! text direction. Every output function in this module escapes such characters.

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::{Map, Value as Json, json};
use std::{
    borrow::Cow,
    fmt::Write as _,
    io::{self, Write},
};
use tollgate_client::ResultTable;
use tollgate_procedures::json::{JsonValue, Style};
use tollgate_schema::{
    codec::code,
    value::{Value, timestamp},
};
use tollgate_sql::SqlType;
use tollgate_sys::logging;
use tracing_subscriber::{
    field::MakeExt as _,
    fmt::{FormatFields, format},
};
use unicode_width::UnicodeWidthStr;

/// Returns the name this program was invoked with, which differs for custom binaries.
pub fn program() -> String {
    std::env::args_os().next().map_or("tollgate".to_string(), |name| name.to_string_lossy().into_owned())
}

/// A failure to write to standard output.
#[derive(Debug, thiserror::Error)]
#[error("standard output could not be written: {0}")]
pub struct OutputError(pub io::Error);

/// Prints one or more lines, followed by a newline.
pub fn print_line(text: &str) -> Result<()> {
    write_line(&escaped(text, |character| character != '\n' && is_hidden(character)))
}

/// Prints one line of JSON. Invisible characters are written as JSON escapes, which preserves the value.
pub fn print_json(value: &impl Serialize) -> Result<()> {
    write_line(&escape_json(&serde_json::to_string(value)?))
}

/// Escapes the invisible characters in one line of JSON.
pub fn escape_json(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if is_hidden(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(line, "\\u{unit:04x}");
            }
        } else {
            line.push(character);
        }
    }

    line
}

fn write_line(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush()).map_err(OutputError)?;
    Ok(())
}

/// Prints an error to standard error. Continuation lines are indented so that they cannot fake a new error.
pub fn print_error(error: &str) {
    let lines: Vec<Cow<'_, str>> = error.lines().map(|line| sanitized(line.trim())).collect();
    // There is nowhere to report a failure of stderr.
    let _ = logging::Stderr.write_all(format!("error: {}\n", lines.join("\n  ")).as_bytes());
}

/// Prints the notices of a procedure to standard error.
pub fn print_notices(notices: &[String]) {
    for notice in notices {
        eprintln!("{}", sanitized(notice));
    }
}

/// Prints a warning to standard error.
pub fn print_warning(warning: &str) {
    eprintln!("warning: {}", sanitized(warning));
}

/// Returns a formatter that escapes the fields of log lines.
pub fn log_fields() -> impl for<'w> FormatFields<'w> {
    let field = |out: &mut format::Writer<'_>, field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
        let value = format!("{value:?}");
        match field.name() {
            "message" => out.write_str(&sanitized(&value)),
            name => write!(out, "{name}={}", sanitized(&value)),
        }
    };

    format::debug_fn(field).delimited(" ")
}

/// Escapes control and invisible characters so that an untrusted string is safe to print on one line.
pub fn sanitized(text: &str) -> Cow<'_, str> {
    escaped(text, is_hidden)
}

fn escaped(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        if is_escaped(character) { out.extend(character.escape_default()) } else { out.push(character) }
    }

    Cow::Owned(out)
}

/// Returns whether this is a control, bidirectional or zero-width character. Joiners are allowed because some
/// scripts need them.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}')
        || matches!(character, '\u{e0000}'..='\u{e007f}')
}

/// Returns a progress bar that is shown only on a terminal and is cleared when dropped.
pub fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {percent:>3} %  {msg}");
    ProgressBar::no_length().with_style(style.expect("the progress template should be valid"))
}

/// A text table with aligned columns.
pub struct Grid {
    headings: Vec<String>,
    right: Vec<bool>,
    rows: Vec<Vec<String>>,
}

impl Grid {
    /// Creates an empty table. A `>` prefix on a heading right-aligns its column.
    pub fn new(headings: &[&str]) -> Grid {
        Grid {
            headings: headings
                .iter()
                .map(|heading| sanitized(heading.strip_prefix('>').unwrap_or(heading)).into_owned())
                .collect(),
            right: headings.iter().map(|heading| heading.starts_with('>')).collect(),
            rows: Vec::new(),
        }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.headings.len(), "a row has one cell for each column");
        // Escape newlines so that each row stays on one line.
        self.rows.push(cells.iter().map(|cell| sanitized(cell).into_owned()).collect());
    }

    pub fn render(&self) -> String {
        let lines = || std::iter::once(&self.headings).chain(&self.rows);
        let width = |column: usize| lines().map(|line| line[column].width()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..self.headings.len()).map(width).collect();
        let mut out = String::new();

        for line in lines() {
            let mut text = String::new();
            for ((cell, width), right) in line.iter().zip(&widths).zip(&self.right) {
                let padding = " ".repeat(width - cell.width());
                let parts = if *right { [&padding, cell.as_str()] } else { [cell.as_str(), &padding] };
                text.push_str(parts[0]);
                text.push_str(parts[1]);
                text.push_str("  ");
            }

            out.push_str(text.trim_end());
            out.push('\n');
        }

        out
    }
}

/// Formats a result table in aligned columns.
pub fn table_text(table: &ResultTable) -> String {
    let heading = |(position, (name, type_code)): (usize, &(String, i8))| {
        let right = text_type(table, position).is_some_and(SqlType::is_number)
            || !matches!(*type_code, code::STRING | code::TIMESTAMP | code::VARBINARY);
        format!("{}{name}", if right { ">" } else { "" })
    };

    let headings: Vec<String> = table.columns.iter().enumerate().map(heading).collect();
    let mut grid = Grid::new(&headings.iter().map(String::as_str).collect::<Vec<_>>());
    for row in &table.rows {
        grid.row(row.iter().zip(&table.columns).map(|(value, (_, code))| cell_text(value, *code)).collect());
    }

    format!("{}({})\n", grid.render(), counted(table.rows.len(), "row"))
}

/// Returns the type of a column whose values are in PostgreSQL's text format.
pub fn text_type(table: &ResultTable, position: usize) -> Option<SqlType> {
    SqlType::postgres_named(table.text_types.get(&position)?)
}

/// Formats a value of a result column with the given type code.
pub fn cell_text(value: &Value, type_code: i8) -> String {
    boolean(value, type_code).map_or_else(|| value_text(value), |truth| truth.to_string())
}

fn boolean(value: &Value, type_code: i8) -> Option<bool> {
    value.as_boolean(code::to_type(type_code)?)
}

pub fn value_text(value: &Value) -> String {
    match value {
        Value::Timestamp(micros) => time_text(*micros),
        other => other.to_string(),
    }
}

/// Formats Unix microseconds as an RFC 3339 timestamp in UTC, a format that `call` and `load` also accept.
pub fn time_text(timestamp_us: i64) -> String {
    format!("{}Z", timestamp::Display(timestamp_us)).replacen(' ', "T", 1)
}

/// Converts a result table to `{"columns": […], "rows": [{…}]}`.
pub fn table_json(table: &ResultTable) -> Json {
    let columns =
        table.columns.iter().map(|(name, type_code)| json!({ "name": name, "type": code::name(*type_code) }));
    let rows = table.rows.iter().map(|row| {
        let cells = table
            .columns
            .iter()
            .zip(row)
            .map(|((name, type_code), value)| (name.clone(), value_json(value, *type_code)));
        Json::Object(cells.collect::<Map<_, _>>())
    });

    json!({ "columns": columns.collect::<Vec<_>>(), "rows": rows.collect::<Vec<_>>() })
}

/// Converts a value to JSON. Decimals and timestamps become strings, and binary data becomes hexadecimal.
fn value_json(value: &Value, type_code: i8) -> Json {
    let style = if matches!(value, Value::Timestamp(_)) { Style::Policy } else { Style::Procedure };
    json!(JsonValue::new(value, boolean(value, type_code).is_some(), style))
}

/// Groups digits by thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }

    out
}

/// Formats a count with a noun that has a regular plural, such as "1 row" or "2 rows".
pub fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Formats a duration using its two largest units.
pub fn duration_text(seconds: u64) -> String {
    match (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds} s"),
        (0, 0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (0, hours, minutes, _) => format!("{hours} h {minutes} min"),
        (days, hours, ..) => format!("{days} d {hours} h"),
    }
}

/// Formats a byte count with a binary unit such as MiB.
pub fn bytes_text(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["bytes", "KiB", "MiB", "GiB", "TiB"];

    let mut number = bytes as f64;
    let mut unit = 0;
    while number >= 1024.0 && unit + 1 < UNITS.len() {
        number /= 1024.0;
        unit += 1;
    }

    if unit == 0 { format!("{bytes} bytes") } else { format!("{number:.1} {}", UNITS[unit]) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use tollgate_schema::value::Decimal;

    fn sample_table() -> ResultTable {
        let column = |name: &str, code| (name.to_string(), code);
        let columns = vec![
            column("NAME", code::STRING),
            column("FARE", code::SMALLINT),
            column("RATE", code::DECIMAL),
            column("TIME", code::TIMESTAMP),
        ];

        let rows = vec![
            vec![
                Value::Varchar("Davis\nSquare".to_string()),
                Value::SmallInt(250),
                Value::Decimal(Decimal(1_500_000_000_000)),
                Value::Timestamp(0),
            ],
            vec![Value::Null, Value::Null, Value::Null, Value::Null],
        ];

        ResultTable { columns, rows, ..ResultTable::default() }
    }

    #[test]
    fn tables_are_aligned() {
        expect![[r#"
            NAME           FARE            RATE  TIME
            Davis\nSquare   250  1.500000000000  1970-01-01T00:00:00.000000Z
            NULL           NULL            NULL  NULL
            (2 rows)
        "#]]
        .assert_eq(&table_text(&sample_table()));
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        let mut grid = Grid::new(&["駅", ">n"]);
        for name in ["東京駅", "Zoe\u{308}", "👩\u{200d}🚀"] {
            grid.row(vec![name.to_string(), "円".to_string()]);
        }
        assert_eq!(grid.render(), "駅       n\n東京駅  円\nZoe\u{308}     円\n👩\u{200d}🚀      円\n");
    }

    #[test]
    fn tables_as_json() {
        let json = table_json(&sample_table());
        assert_eq!(json["columns"][1], json!({ "name": "FARE", "type": "SMALLINT" }));
        assert_eq!(json["rows"][0]["FARE"], json!(250));
        assert_eq!(json["rows"][0]["RATE"], json!("1.500000000000"));
        assert_eq!(json["rows"][0]["NAME"], json!("Davis\nSquare"));
        assert_eq!(json["rows"][1]["TIME"], Json::Null);
    }

    /// Two clear-screen sequences, a carriage return and a right-to-left override.
    const HOSTILE: &str = "a\u{1b}[2J\u{9b}2J\r\u{202e}b";

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(sanitized(HOSTILE), "a\\u{1b}[2J\\u{9b}2J\\r\\u{202e}b");

        let plain = "Zoë \"the gate\" \\ 改札 👩\u{200d}🚀";
        assert_eq!(sanitized(plain), plain);

        let columns = vec![(HOSTILE.to_string(), code::STRING)];
        let table = ResultTable {
            columns,
            rows: vec![vec![Value::Varchar(HOSTILE.to_string())]],
            ..ResultTable::default()
        };
        assert!(!table_text(&table).contains(|character| character != '\n' && is_hidden(character)));

        let line = escape_json(&table_json(&table).to_string());
        assert!(!line.contains(is_hidden) && line.contains("\\u009b2J"), "{line}");
        assert_eq!(serde_json::from_str::<Json>(&line).unwrap(), table_json(&table));
    }

    #[test]
    fn log_fields_are_escaped() {
        #[derive(Clone, Default)]
        struct Lines(std::sync::Arc<parking_lot::Mutex<Vec<u8>>>);
        impl Write for Lines {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0.lock().write(bytes)
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }

        let lines = Lines::default();
        let writer = lines.clone();
        let logging = tracing_subscriber::fmt().without_time().with_ansi(false).fmt_fields(log_fields());
        let logging = logging.with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(logging, || {
            tracing::info!(topic = %HOSTILE, count = 2, "from {}", "x\n2026 ERROR y");
        });

        let written = String::from_utf8(lines.0.lock().clone()).unwrap();
        let expected = format!("from x\\n2026 ERROR y topic={} count=2\n", sanitized(HOSTILE));
        assert!(written.ends_with(&expected), "{written}");
    }

    #[test]
    fn formats_numbers_durations_and_sizes() {
        for (number, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(grouped(number), text);
        }

        for (seconds, text) in [(59, "59 s"), (61, "1 min 1 s"), (7_265, "2 h 1 min"), (90_000, "1 d 1 h")] {
            assert_eq!(duration_text(seconds), text);
        }

        for (bytes, text) in [(0, "0 bytes"), (1023, "1023 bytes"), (1536, "1.5 KiB"), (3 << 40, "3.0 TiB")] {
            assert_eq!(bytes_text(bytes), text);
        }
    }
}
