//! Runs the CEL conformance suite. `conformance.txt` records the number of passing cases, the unsupported
//! cases and the intentional differences.

use std::{collections::BTreeMap, path::PathBuf};

use base64::{Engine, prelude::BASE64_STANDARD};
use expect_test::expect_file;
use serde::Deserialize;
use serde_json::Value as Json;
use tollgate_schema::{timestamp::parse_timestamp, value::Value};

use super::support::{NOW, Policy};

/// A conformance case, without the fields that are specific to Protocol Buffers.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Case {
    path: String,
    name: String,
    expr: String,
    /// The expected value, keyed by type, as in `{"int64Value": "1"}`.
    value: Option<Json>,
    typed_result: Option<Json>,
    eval_error: Option<Json>,
    #[serde(default)]
    check_only: bool,
}

enum Outcome {
    Same,
    /// The expression does not compile, with this error.
    Unsupported(String),
    Different(String),
}

impl Case {
    fn outcome(&self) -> Outcome {
        let policy = Policy::new("CREATE TABLE events (unused INTEGER)", "events", &[]);
        let mut compiler = policy.compiler();
        let id = match compiler.value(&self.expr) {
            Ok(id) => id,
            Err(_) if self.eval_error.is_some() => return Outcome::Same,
            Err(error) => return Outcome::Unsupported(error_category(&error.to_string())),
        };

        let program = compiler.finish();
        let event = policy.event(&[]);
        let world = policy.world();
        let value = program.value(id, &event, NOW, &program.observe(&event, NOW, &world));

        let typed = || self.typed_result.as_ref()?.get("result");
        let expected = self.value.as_ref().or_else(typed);
        let is_same = match (&value, &self.eval_error) {
            (Ok(value), None) => is_same(value, expected),
            (value, error) => value.is_err() == error.is_some(),
        };
        let value = value.map_or("unknown".to_owned(), |value| format!("{value:?}"));
        let expected = expected.map_or("an error".to_owned(), Json::to_string);

        if is_same { Outcome::Same } else { Outcome::Different(format!("{value}, not {expected}")) }
    }
}

/// Strips the offset and quoted source from an error, so that similar errors can be grouped.
fn error_category(error: &str) -> String {
    let error = error.split_once(": ").map_or(error, |(_, error)| error);
    // The quoted source may itself be a backtick.
    let error = error.replace("```", "`…`");
    let mut parts = error.split('`').enumerate();
    let first = parts.next().map_or("", |(_, part)| part).to_owned();
    parts.fold(first, |text, (index, part)| text + if index % 2 == 1 { "…" } else { part })
}

/// Compares a result with the expected value. A CEL double may correspond to a DECIMAL or a FLOAT.
fn is_same(value: &Value, expected: Option<&Json>) -> bool {
    let (kind, expected) = match expected.and_then(Json::as_object).and_then(|object| object.iter().next()) {
        Some((kind, expected)) => (kind.as_str(), expected),
        // The expected value defaults to true.
        None => ("boolValue", &Json::Bool(true)),
    };

    let text = expected.as_str().map_or_else(|| expected.to_string(), str::to_owned);
    match (value, kind) {
        (Value::Varchar(value), "stringValue") => *value == text,
        (Value::Varbinary(value), "bytesValue") => {
            BASE64_STANDARD.decode(text).is_ok_and(|expected| expected == *value)
        }
        (Value::TinyInt(value), "boolValue") => (*value == 1).to_string() == text,
        (Value::BigInt(value), "int64Value") => value.to_string() == text,
        (Value::Float(value), "doubleValue") => text.parse::<f64>().is_ok_and(|text| text == *value),
        (Value::Decimal(value), "doubleValue") => {
            let value = value.to_string().parse::<f64>().expect("a decimal parses as f64");
            text.parse::<f64>().is_ok_and(|text| text == value)
        }
        (value, "objectValue") => {
            let text = expected["value"].as_str().unwrap_or_default();
            match value {
                Value::Timestamp(value) => parse_timestamp(text).is_some_and(|text| text == *value),
                Value::BigInt(value) => {
                    let seconds = text.strip_suffix('s').and_then(|text| text.parse::<f64>().ok());
                    seconds.is_some_and(|seconds| seconds * 1e6 == *value as f64)
                }
                _ => false,
            }
        }
        _ => false,
    }
}

/// Finds the suite installed by `cargo xtask tools`.
fn file() -> Option<PathBuf> {
    let binary = std::env::current_exe().expect("the test executable has a path");
    let files = binary.ancestors().map(|directory| directory.join("test-tools/cel/conformance.json"));
    files.into_iter().find(|file| file.is_file())
}

#[test]
#[ignore = "requires the CEL conformance suite; run by `cargo xtask compat`"]
fn cel_conformance_suite() {
    let file = file().expect("the CEL conformance suite is not installed; run `cargo xtask tools`");
    let cases = std::fs::read(file).expect("the file is readable");
    let cases: Vec<Case> = serde_json::from_slice(&cases).expect("the suite is valid JSON");

    let mut same = 0;
    let mut different = String::new();
    let mut unsupported: BTreeMap<String, usize> = BTreeMap::new();

    for case in cases.iter().filter(|case| !case.check_only) {
        match case.outcome() {
            Outcome::Same => same += 1,
            Outcome::Unsupported(reason) => *unsupported.entry(reason).or_default() += 1,
            Outcome::Different(difference) => {
                different.push_str(&format!(
                    "{} {}: {} is {difference}\n",
                    case.path,
                    case.name,
                    case.expr.trim()
                ));
            }
        }
    }

    let mut unsupported: Vec<_> = unsupported.into_iter().collect();
    unsupported.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let unsupported: String =
        unsupported.iter().map(|(reason, count)| format!("{count:5} {reason}\n")).collect();
    let text = format!(
        "{same} expressions produce the value or error that CEL specifies.\n\n\
         Unsupported expressions, counted by compile error:\n{unsupported}\n\
         Intentional differences: undefined results are unknown; timestamps and durations have microsecond\n\
         precision and a wider range; decimals are exact and support %:\n{different}"
    );
    expect_file!["conformance.txt"].assert_eq(&text);
}
