//! CEL's conformance tests, whose form the language has. An expression that it takes has CEL's value;
//! conformance.txt says how many do, which don't, and why the others are left out.

use std::{collections::BTreeMap, path::PathBuf};

use base64::{Engine, prelude::BASE64_STANDARD};
use expect_test::expect_file;
use serde::Deserialize;
use serde_json::Value as Json;
use tollgate_schema::{timestamp::parse_timestamp, value::Value};

use super::support::{NOW, Policy};

/// One of CEL's tests, without what only its protocol buffers need.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Case {
    path: String,
    name: String,
    expr: String,
    /// What it gives, by its kind, as in `{"int64Value": "1"}`.
    value: Option<Json>,
    typed_result: Option<Json>,
    eval_error: Option<Json>,
    #[serde(default)]
    check_only: bool,
}

enum Outcome {
    Same,
    /// The language's error.
    LeftOut(String),
    Different(String),
}

impl Case {
    fn outcome(&self) -> Outcome {
        let policy = Policy::new("CREATE TABLE events (unused INTEGER)", "events", &[]);
        let mut compiler = policy.compiler();
        let id = match compiler.value(&self.expr) {
            Ok(id) => id,
            Err(_) if self.eval_error.is_some() => return Outcome::Same,
            Err(error) => return Outcome::LeftOut(kind_of(&error.to_string())),
        };
        let program = compiler.finish();
        let (event, world) = (policy.event(&[]), policy.world());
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

/// An error without what it quotes and its place.
fn kind_of(error: &str) -> String {
    let error = error.split_once(": ").map_or(error, |(_, error)| error);
    // A backtick may be what is quoted.
    let error = error.replace("```", "`…`");
    let mut parts = error.split('`').enumerate();
    let first = parts.next().map_or("", |(_, part)| part).to_owned();
    parts.fold(first, |text, (at, part)| text + if at % 2 == 1 { "…" } else { part })
}

/// Numbers are compared as such: what CEL has as a double is exact here.
fn is_same(value: &Value, expected: Option<&Json>) -> bool {
    let (kind, expected) = match expected.and_then(Json::as_object).and_then(|one| one.iter().next()) {
        Some((kind, expected)) => (kind.as_str(), expected),
        // A test without a value is true.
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
            let value = value.to_string().parse::<f64>().expect("a decimal is a number");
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

/// What `cargo xtask tools` has made of the package that brings the tests.
fn file() -> Option<PathBuf> {
    let binary = std::env::current_exe().expect("a test has a file");
    let files = binary.ancestors().map(|directory| directory.join("test-tools/cel/conformance.json"));
    files.into_iter().find(|file| file.is_file())
}

#[test]
#[ignore = "requires the CEL conformance suite; run by `cargo xtask compat`"]
fn expressions_have_the_values_of_cel_s_conformance_tests() {
    let file = file().expect("the CEL conformance suite is not installed; run `cargo xtask tools`");
    let cases = std::fs::read(file).expect("the file is readable");
    let cases: Vec<Case> = serde_json::from_slice(&cases).expect("the file has the tests");
    let (mut same, mut different) = (0, String::new());
    let mut left_out: BTreeMap<String, usize> = BTreeMap::new();
    for case in cases.iter().filter(|case| !case.check_only) {
        match case.outcome() {
            Outcome::Same => same += 1,
            Outcome::LeftOut(why) => *left_out.entry(why).or_default() += 1,
            Outcome::Different(how) => {
                different.push_str(&format!("{} {}: {} is {how}\n", case.path, case.name, case.expr.trim()));
            }
        }
    }
    let mut left_out: Vec<_> = left_out.into_iter().collect();
    left_out.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let left_out: String = left_out.iter().map(|(why, count)| format!("{count:5} {why}\n")).collect();
    let text = format!(
        "{same} expressions have the value, or the error, that CEL gives them.\n\n\
         Left out, and what the language says instead:\n{left_out}\n\
         Different on purpose: what has no value is unknown and fails nothing; times and durations have \
         microseconds and no\nlimits of their own; decimals are exact and have a remainder:\n{different}"
    );
    expect_file!["conformance.txt"].assert_eq(&text);
}
