//! End-to-end tests written as text scripts. To add a case, create a file in `tests/scripts` and list it
//! below.
//!
//! A script consists of comments (`# …`) and steps separated by blank lines:
//!
//! - `given PROCEDURE ARGUMENTS…` must succeed. Its result is ignored.
//! - `call PROCEDURE ARGUMENTS…` or `sql STATEMENT` is followed by the expected column names and rows, with
//!   `|` between cells. `…` matches any text.
//! - `stream NAME CARD COLUMNS…` is followed by the expected stream rows for that card, oldest first.
//!
//! Arguments are integers, `'text'`, `NULL` or timestamps. `t` is a fixed time in milliseconds, and accepts
//! offsets such as `t+1h-1ms`. The suffix `:us` converts to microseconds. `$1` to `$9` are card IDs unique to
//! the script.

use crate::support::{Server, line, stream};
use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicI64, Ordering},
    },
};
use tollgate_client::CallResponse;
use tollgate_schema::value::Value;

macro_rules! scripts {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                run(stringify!($name));
            }
        )*
        const NAMES: &[&str] = &[$(stringify!($name)),*];
    };
}

scripts! {
    abort
    defect_01_double_tap_across_second_boundary
    defect_02_ten_entries_anywhere
    defect_03_every_attempt_counts
    defect_04_recharge_is_credited_once
    defect_05_exact_fare_is_enough
    defect_06_trip_starts_at_latest_entry
    defect_07_times_are_milliseconds
    defect_09_disabled_card_tap_is_recorded
    defect_10_retried_tap_is_not_charged_twice
    defect_11_future_taps_do_not_affect_earlier_taps
    entry
    fraud
    late_taps
    recharge
    trips
    unlimited
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts")
}

#[test]
fn every_script_is_listed() {
    let entries = fs::read_dir(directory()).unwrap();
    let mut files: Vec<String> = entries
        .map(|entry| entry.unwrap().path().file_stem().unwrap().to_string_lossy().into_owned())
        .collect();
    files.sort();
    assert_eq!(files, NAMES, "this file must list every file in tests/scripts, in alphabetical order");
}

/// Returns the server shared by all running scripts. It stops when the last script drops it.
fn shared_server() -> Arc<Server> {
    static SHARED: Mutex<Weak<Server>> = Mutex::new(Weak::new());

    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(server) = shared.upgrade() {
        return server;
    }

    let server = Arc::new(Server::start());
    line::load(&server);
    *shared = Arc::downgrade(&server);
    server
}

fn run(name: &str) {
    static NEXT_CARD: AtomicI64 = AtomicI64::new(1000);

    let first_card = NEXT_CARD.fetch_add(1000, Ordering::Relaxed);
    let text = fs::read_to_string(directory().join(name).with_extension("txt")).unwrap();
    let server = shared_server();
    let mut connection = server.connect();

    for step in steps(&with_cards(&text, first_card)) {
        let actual = match &step.action {
            Action::Given { procedure, arguments } => {
                let response = connection.call(procedure, arguments).unwrap();
                assert!(response.is_success(), "{name}.txt:{}: {}", step.line, response.status_text);
                continue;
            }
            Action::Call { procedure, arguments } => {
                format_response(&connection.call(procedure, arguments).unwrap())
            }
            Action::Stream { stream, card, columns } => stream_rows(&server, stream, *card, columns),
        };

        let expected = &step.expected;
        let same = expected.len() == actual.len()
            && expected.iter().zip(&actual).all(|(expected, actual)| matches(expected, actual));
        let expected = expected.join("\n");
        let actual = actual.join("\n");
        assert!(
            same,
            "{name}.txt:{}: {}\n--- expected\n{expected}\n--- actual\n{actual}",
            step.line, step.text
        );
    }
}

struct Step {
    line: usize,
    text: String,
    action: Action,
    expected: Vec<String>,
}

enum Action {
    Given { procedure: String, arguments: Vec<Value> },
    Call { procedure: String, arguments: Vec<Value> },
    Stream { stream: String, card: i64, columns: Vec<String> },
}

/// Replaces `$1` to `$9` with the script's card IDs.
fn with_cards(text: &str, first: i64) -> String {
    (1..=9).fold(text.to_string(), |text, number| {
        text.replace(&format!("${number}"), &(first + number).to_string())
    })
}

fn steps(script: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut lines = script.lines().enumerate().map(|(index, text)| (index + 1, text)).peekable();
    while let Some((line, text)) = lines.next() {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }

        let (kind, rest) = text
            .split_once(' ')
            .unwrap_or_else(|| panic!("line {line}: expected a command and its arguments"));
        let mut words = words(rest).into_iter();
        let mut word = || words.next().unwrap_or_else(|| panic!("line {line}: missing argument"));
        let action = match kind {
            "sql" => Action::Call {
                procedure: "@AdHoc".to_string(),
                arguments: vec![Value::Varchar(rest.to_string())],
            },
            "stream" => {
                let stream = word();
                let card = word().parse().expect("valid card ID");
                Action::Stream { stream, card, columns: words.collect() }
            }
            "given" => Action::Given {
                procedure: word(),
                arguments: words.map(|argument| value(&argument)).collect(),
            },
            "call" => Action::Call {
                procedure: word(),
                arguments: words.map(|argument| value(&argument)).collect(),
            },
            other => panic!("line {line}: unknown command {other}; expected given, call, sql or stream"),
        };

        let mut expected = Vec::new();
        if !matches!(action, Action::Given { .. }) {
            while let Some((_, text)) = lines.next_if(|(_, text)| !text.is_empty()) {
                expected.push(text.to_string());
            }
        }

        steps.push(Step { line, text: text.to_string(), action, expected });
    }

    steps
}

/// Splits at spaces outside quotes. A quoted word keeps its opening quote to mark it as a string.
fn words(text: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut quoted = false;
    let mut between_words = true;
    for character in text.chars() {
        match character {
            '\'' => {
                quoted = !quoted;
                if quoted {
                    words.push("'".to_string());
                }
                between_words = !quoted;
            }
            ' ' if !quoted => between_words = true,
            _ => {
                if between_words {
                    words.push(String::new());
                    between_words = false;
                }
                words.last_mut().expect("a word was just pushed").push(character);
            }
        }
    }

    words
}

fn value(word: &str) -> Value {
    if let Some(text) = word.strip_prefix('\'') {
        return Value::Varchar(text.to_string());
    }
    if word == "NULL" {
        return Value::Null;
    }

    if word.starts_with('t') {
        return match word.strip_suffix(":us") {
            Some(time) => Value::BigInt(time_ms(time) * 1000),
            None => Value::BigInt(time_ms(word)),
        };
    }

    Value::BigInt(word.parse().unwrap_or_else(|error| panic!("{word}: {error}")))
}

/// Parses `t` followed by any number of offsets, such as `+1h`, `-59m`, `+30s` or `-1ms`.
fn time_ms(word: &str) -> i64 {
    let mut time = line::MORNING_MS;
    let mut rest = word.strip_prefix('t').expect("a time begins with t");
    while !rest.is_empty() {
        let sign = if rest.starts_with('-') { -1 } else { 1 };
        let amount_end =
            rest[1..].find(|character: char| !character.is_ascii_digit()).expect("an amount has a unit") + 1;
        let unit_end = rest[amount_end..].find(['+', '-']).map_or(rest.len(), |offset| offset + amount_end);
        let amount: i64 = rest[1..amount_end].parse().expect("digits");
        let unit_ms = match &rest[amount_end..unit_end] {
            "ms" => 1,
            "s" => 1000,
            "m" => 60_000,
            "h" => 3_600_000,
            other => panic!("{word}: unknown unit {other}"),
        };

        time += sign * amount * unit_ms;
        rest = &rest[unit_end..];
    }

    time
}

/// Formats a response as lines in script notation.
fn format_response(response: &CallResponse) -> Vec<String> {
    if !response.is_success() {
        let text = response.status_text.split_whitespace().collect::<Vec<_>>().join(" ");
        return vec![format!("{:?}: {text}", response.status)];
    }

    let mut lines = Vec::new();
    for table in &response.tables {
        let names = table.columns.iter().map(|(name, _)| if name.is_empty() { "(no name)" } else { name });
        lines.push(names.collect::<Vec<_>>().join(" | "));
        for row in &table.rows {
            let mut line = String::new();
            for (index, cell) in row.iter().enumerate() {
                write!(line, "{}{cell}", if index == 0 { "" } else { " | " })
                    .expect("writing to a String cannot fail");
            }
            lines.push(line.trim_end().to_string());
        }
    }

    lines
}

/// Formats a card's stream rows in script notation.
fn stream_rows(server: &Server, stream: &str, card: i64, columns: &[String]) -> Vec<String> {
    let mut lines = vec![columns.join(" | ")];
    let rows = stream::rows(server, stream);
    for row in rows.iter().filter(|row| row["CARD_ID"] == card) {
        let cells = columns.iter().map(|column| match &row[column] {
            serde_json::Value::String(text) => text.clone(),
            other => other.to_string(),
        });
        lines.push(cells.collect::<Vec<_>>().join(" | "));
    }

    lines
}

/// Returns whether `text` matches the pattern `expected`, in which `…` is a wildcard.
fn matches(expected: &str, text: &str) -> bool {
    let Some((start, rest)) = expected.split_once('…') else { return expected == text };
    let Some(text) = text.strip_prefix(start) else { return false };
    if rest.is_empty() {
        return true;
    }

    text.char_indices().any(|(start, _)| matches(rest, &text[start..])) || matches(rest, "")
}

#[test]
fn parses_script_notation() {
    assert_eq!(words("P 1 'two words' NULL t+1h '' x"), ["P", "1", "'two words", "NULL", "t+1h", "'", "x"]);
    assert_eq!(time_ms("t+1h-1ms"), line::MORNING_MS + 3_599_999);
    assert_eq!(value("t:us"), Value::BigInt(line::MORNING_MS * 1000));
    assert!(matches("a…c", "abc") && matches("a…", "a") && matches("…c…", "abcd") && !matches("a…c", "abd"));
    assert_eq!(with_cards("$1_1 $2", 1000), "1001_1 1002");

    let steps = steps("# why\ngiven P 1\n\nsql SELECT 1\nC1\n1\n\ncall Q\n");
    assert_eq!(steps.len(), 3);
    assert_eq!(steps[1].expected, ["C1", "1"]);
    assert!(steps[2].expected.is_empty());
}
