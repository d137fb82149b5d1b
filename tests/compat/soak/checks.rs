//! Compares the tables and the exports with the model once the workload has stopped.

use super::{
    model::{Action, DECISION_COLUMNS, Decision, Finding, Model, Totals},
    workload::rows,
};
use crate::{
    compat::{export::reader::read_committed, tools::KafkaBroker},
    support::{Server, http, lake::files_in, wait},
};
use parquet::{file::reader::SerializedFileReader, record::Field};
use rustc_hash::FxHashMap;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use std::{collections::BTreeMap, fmt::Debug, fs::File, path::Path};

/// Asserts that `found` has each item of the sorted `expected` exactly once, and no others.
#[track_caller]
fn assert_same<T: Ord + Debug>(origin: &str, mut found: Vec<T>, expected: &[T]) {
    assert!(!expected.is_empty(), "{origin}: the run was too short to check anything");

    found.sort_unstable();
    for index in 0..found.len().max(expected.len()) {
        let counts = (found.len(), expected.len());
        assert_eq!(found.get(index), expected.get(index), "{origin}: (found, expected) = {counts:?}");
    }
}

/// Asserts that `decisions` has the correct decision of each event exactly once.
fn check_decisions(origin: &str, decisions: impl IntoIterator<Item = Decision>, model: &mut Model) {
    let mut ids = Vec::new();
    for decision in decisions {
        model.observe(origin, decision);
        ids.push(decision.id);
    }

    assert_same(origin, ids, &Vec::from_iter(0..model.events.len()));
}

fn read_topic<T: DeserializeOwned>(broker: &KafkaBroker, topic: &str, count: usize) -> Vec<T> {
    let lines = Vec::from_iter(read_committed(broker, topic, count).into_iter().map(|row| row.value));
    let text = lines.join("\n");
    let reader = csv::ReaderBuilder::new().has_headers(false).from_reader(text.as_bytes());
    reader.into_deserialize().map(Result::unwrap).collect()
}

pub(super) fn check_exported_decisions(broker: &KafkaBroker, model: &mut Model) {
    check_decisions("Kafka export", read_topic(broker, "decided", model.events.len()), model);
}

pub(super) fn check_exported_findings(broker: &KafkaBroker, model: &Model) {
    let expected = model.findings();
    assert_same("findings", read_topic::<Finding>(broker, "findings", expected.len()), &expected);
}

/// Returns the integer and string columns of each row in a Parquet dataset.
fn read_dataset(directory: &Path) -> impl Iterator<Item = Map<String, Json>> + use<> {
    let files = files_in(directory).into_iter().map(|path| File::open(path).unwrap());
    let rows = files.flat_map(|file| SerializedFileReader::new(file).unwrap());
    let column = |(name, field): (String, Field)| match field {
        Field::Long(number) => Some((name, json!(number))),
        Field::Str(text) => Some((name, json!(text))),
        _ => None,
    };
    rows.map(move |row| row.unwrap().into_columns().into_iter().filter_map(column).collect())
}

pub(super) fn check_lake(lake: &Path, model: &mut Model) {
    let mut ids = FxHashMap::default();
    let decisions = read_dataset(&lake.join("pays")).map(|mut row| {
        let features: Map<String, Json> =
            serde_json::from_str(row["tollgate_features"].as_str().unwrap()).unwrap();
        row.extend(features);
        row.insert("action".to_string(), row["tollgate_action"].clone());

        let event = row["tollgate_event"].to_string();
        let decision: Decision = serde_json::from_value(row.into()).unwrap();
        ids.insert(event, decision.id);
        decision
    });
    check_decisions("Parquet export", decisions, model);

    let labels = read_dataset(&lake.join("tollgate_changes")).map(|row| {
        assert!(row["kind"] == "label" && row["value"] == "fraud", "{row:?}");
        ids[&row["tollgate_event"].to_string()]
    });
    let frauds = model.events.iter().filter(|event| event.is_fraud).map(|event| event.payment.id);
    assert_same("labels in the Parquet export", labels.collect(), &Vec::from_iter(frauds));
}

/// Runs a query on a node's own replica.
fn query_replica<T: DeserializeOwned>(node: &Server, sql: &str) -> Vec<T> {
    let headers = "Content-Type: application/json\r\nMax-Age-Ms: 60000";
    let body = json!({ "sql": sql, "timeout_ms": wait::TIMEOUT.as_millis() }).to_string();
    rows(http::post_with(node.http, "/api/v1/sql", headers, &body).unwrap().json())
}

/// Asserts that a node has every event after `cutoff_us` with its label, and the totals of all events.
pub(super) fn check_replica(origin: &str, node: &Server, cutoff_us: i64, model: &mut Model) {
    for decision in query_replica(node, &format!("SELECT {DECISION_COLUMNS} FROM pays")) {
        model.observe(origin, decision);
    }

    let retained = model.events.iter().filter(|event| event.payment.at > cutoff_us);
    let expected = Vec::from_iter(retained.map(|event| (event.payment.id, event.payment.at, event.is_fraud)));
    for sql in [
        "SELECT id, at, label IS NOT NULL FROM pays",
        "SELECT event_id::bigint, event_at, label IS NOT NULL FROM tollgate.decisions",
    ] {
        let mut found: Vec<(usize, i64, bool)> = query_replica(node, sql);
        found.retain(|(_, at_us, _)| *at_us > cutoff_us);
        assert_same(&format!("{origin}: {sql}"), found, &expected);
    }

    // Totals count labels asynchronously.
    let sql = "SELECT action, ARRAY[SUM(decisions)::bigint, SUM(amount)::bigint, SUM(fraud)::bigint]
               FROM tollgate.decision_totals GROUP BY action";
    let totals = || BTreeMap::from_iter(query_replica::<(Action, Totals)>(node, sql));
    let expected = model.totals();
    let found = wait::until_matches(totals, |found| *found == expected).unwrap_or_else(totals);
    assert_eq!(found, expected, "{origin}: totals");
}
