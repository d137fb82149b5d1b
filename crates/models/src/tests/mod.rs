//! Compares model scores with those of the original libraries. `crates/models/tests/models/train.py`
//! generates the models and the expected scores.

mod hostile;
mod trees;
mod zoo;

use super::*;
use ring::digest::{self, SHA256};
use serde::Deserialize;
use std::{collections::BTreeMap, path::Path};

fn fixture(file: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/models").join(file)).unwrap()
}

fn text(file: &str) -> String {
    String::from_utf8(fixture(file)).unwrap()
}

/// Returns a scorer for the model's last class.
fn scorer(model: Model) -> Scorer {
    let class = model.outputs.len() - 1;
    Scorer::new(model.into(), Some(class), None).unwrap()
}

fn load(file: &str) -> Scorer {
    scorer(read(file, &fixture(file)).unwrap_or_else(|error| panic!("{file}: {error}")))
}

#[derive(Deserialize)]
struct Reference {
    inputs: Vec<[Option<f32>; 4]>,
    /// The expected score for each input row, by model file name.
    scores: BTreeMap<String, Vec<Option<f64>>>,
}

fn reference() -> Reference {
    serde_json::from_slice(&fixture("scores.json")).unwrap()
}

fn is_close(found: Option<f64>, expected: Option<f64>) -> bool {
    found.zip(expected).map_or(found == expected, |(found, expected)| (found - expected).abs() < 2e-6)
}

#[test]
fn scores_match_libraries_and_are_deterministic() {
    let Reference { inputs, scores } = reference();
    let mut hash = digest::Context::new(&SHA256);
    for (file, scores) in scores {
        let model = load(&file);
        for (row, expected) in inputs.iter().zip(scores) {
            let score = model.score(row.map(|input| input.map_or(f64::NAN, f64::from)));
            let found = score.map(|score| score as f64 / 1e6);
            assert!(is_close(found, expected), "{file}, {row:?}: {found:?} instead of {expected:?}");
            hash.update(&score.map_or(i128::MIN, |score| i128::from(score) * 1_000_000).to_le_bytes());
        }
    }

    // Update this hash only when the fixtures change. Replayed events must get their original scores.
    expect_test::expect!["f7e19dc8978c570e6ea4898925eae7256ccb6a805d1742f338fe961fcf3f53e2"]
        .assert_eq(&hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>());
}

#[test]
fn huge_score_is_clamped() {
    let scores = [1e30, -1e30, f64::NAN].map(|cents| load("linear.onnx").score([cents, 0.0, 0.0, 0.0]));
    assert_eq!(scores, [Some(10_i64.pow(18)), Some(-(10_i64.pow(18))), None]);
}
