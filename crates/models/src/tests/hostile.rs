//! Tests with unsupported, corrupt and malicious model files.

use super::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

#[track_caller]
fn assert_rejected(file: &str, bytes: impl AsRef<[u8]>, expected: &str) {
    let error = read(file, bytes.as_ref()).map(drop).expect_err(expected).to_string();
    assert!(error.contains(expected), "'{error}' does not contain '{expected}'");
}

#[test]
fn unsupported_models_are_rejected_with_reason() {
    for (file, expected) in [
        ("refused_svm.onnx", "operator SVMRegressor: not supported"),
        ("scores.json", "missing field `learner`"),
        ("train.py", "unknown model format"),
    ] {
        assert_rejected(file, fixture(file), expected);
    }

    assert_rejected("a.json", text("zoo/xgb_categories.json").replace("[66,82", "[-61,-76"), "non-ASCII");
    assert_rejected("a.cbm", "CBM1", "format=\"onnx\"");
    assert_rejected("a.txt", &text("zoo/lgb_zero.txt")[..900], "truncated");
    assert_rejected("a.onnx", "", "not an ONNX model");
    assert_rejected("a.onnx", b"\x3a\xff\xff\xff\xff\xff\xff\xff\xff\x7f", "corrupt");
    assert_rejected("a.json", " ".repeat(BYTES_MAX + 1), "train a smaller model");
    assert_rejected("a.json", "{\"a\":".repeat(100_000), "save_model");
}

#[test]
fn invalid_trees_are_rejected() {
    let tree = |member| format!("gradient_booster/model/trees/0/{member}");
    let parameter = |member| format!("learner_model_param/{member}");
    let cases: [(String, serde_json::Value, &str); 10] = [
        (tree("left_children/1"), 0.into(), "contains a cycle"),
        (tree("right_children/0"), 15.into(), "tree 0: node 15 does not exist"),
        (tree("split_indices/0"), 4.into(), "input 4, but the model has only 4"),
        (tree("split_conditions/14"), 1e30.into(), "larger unit"),
        (tree("default_left"), [0].into(), "differ in length"),
        (parameter("num_feature"), "4000000000".into(), "1 to 1024"),
        (parameter("num_target"), "2".into(), "num_target is 2"),
        (parameter("base_score"), "NaN".into(), "base_score is NaN"),
        ("objective/name".into(), "reg:other".into(), "objective reg:other"),
        ("gradient_booster/name".into(), "dart".into(), "weight_drop"),
    ];

    for (path, value, expected) in cases {
        let mut model: serde_json::Value = text("xgboost_classifier.json").parse().unwrap();
        *model.pointer_mut(&format!("/learner/{path}")).unwrap() = value;
        assert_rejected("a.json", model.to_string(), expected);
    }
}

/// Encodes a length-delimited Protocol Buffers field.
fn field(tag: u8, payload: impl AsRef<[u8]>) -> Vec<u8> {
    let length = [0, 7, 14, 21].map(|shift| (payload.as_ref().len() >> shift) as u8 | 0x80);
    [&[(tag << 3) | 2][..], &length, &[0], payload.as_ref()].concat()
}

/// Returns a graph that applies each operator to two copies of the previous result.
fn chain(operators: &[&str]) -> Vec<u8> {
    let shape = field(2, field(1, [8, 1]).repeat(2));
    let mut graph = field(11, [field(1, "x"), field(2, field(1, [vec![8, 1], shape].concat()))].concat());
    for kind in operators {
        graph.extend(field(1, [field(1, "x").repeat(2), field(2, "x"), field(4, kind)].concat()));
    }

    field(7, [graph, field(12, field(1, "x"))].concat())
}

#[test]
fn amplification_is_rejected() {
    assert_rejected("a.onnx", chain(&["Concat"; 40]), "8000000 elements");
    assert_rejected("a.onnx", chain(&[&["Concat"; 18][..], &["Abs"]].concat()), "250000 operations");
    assert_rejected("a.onnx", field(7, [10, 0].repeat(100_001)), "100000 operators");

    let trees = format!("\"trees\":[{}", "{},".repeat(100_001));
    assert_rejected("a.json", text("xgboost_named.json").replace("\"trees\":[", &trees), "100000 elements");
    assert_rejected("a.ubj", b"{i\x01a[$Z#L\x7f\0\0\0\0\0\0\0", "UBJSON");
    assert_rejected("a.ubj", b"{i\x01a".repeat(100_000), "UBJSON");
    assert_rejected(
        "a.txt",
        text("zoo/lgb_zero.txt").replace("num_leaves=", "num_leaves=99999999"),
        "2500000 nodes",
    );
}

fn mutate(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    let offset = random.random_range(0..bytes.len());
    let other = random.random_range(0..bytes.len());
    match random.random_range(0..10) {
        0 => bytes.truncate(offset + 1),
        1 => bytes.insert(offset, bytes[other]),
        2 => {
            let end = bytes.len().min(offset + other % 10);
            bytes[offset..end].fill(0xFF);
        }
        3 => bytes.swap(offset, other),
        4 | 5 => bytes[offset] = random.random_range(0..16),
        // Flipping a low bit usually turns a digit into another digit, which keeps JSON valid.
        _ => bytes[offset] ^= 1 << random.random_range(0..3),
    }
}

#[test]
fn mutated_files_never_panic() {
    let mutants = std::env::var("TOLLGATE_SEEDS").map_or(100, |count| count.parse().unwrap());
    let numbers = [f64::NAN, 0.0, -1.0, 7.0, f64::MAX, f64::NEG_INFINITY];
    let mut random = SmallRng::seed_from_u64(8);
    for file in reference().scores.into_keys().chain(zoo::files("zoo")) {
        let original = fixture(&file);
        let mut accepted = 0;
        for _ in 0..mutants {
            let mut bytes = original.clone();
            for _ in 0..random.random_range(1..3) {
                mutate(&mut bytes, &mut random);
            }

            let Ok(scorer) = read(&file, &bytes).map(scorer) else { continue };
            accepted += 1;
            let row: Vec<_> =
                scorer.model.inputs.iter().map(|_| *numbers.choose(&mut random).unwrap()).collect();
            scorer.contributions(&row);
            scorer.score(row);
        }

        assert!((1..mutants).contains(&accepted), "{file}: {accepted} were accepted");
    }
}
