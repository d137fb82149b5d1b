//! Tests with unsupported, corrupt and malicious model files.

use super::{super::steps::Step, *};
use rand::{Rng, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

#[track_caller]
fn assert_rejected(file: &str, text: &str, expected: &str) {
    let error = read(file, text).map(drop).expect_err(expected);
    assert!(error.contains(expected), "'{error}' does not contain '{expected}'");
}

#[test]
fn unsupported_models_are_rejected_with_reason() {
    for (file, expected) in [
        ("refused_svm.onnx", "operator SVMRegressor: not supported"),
        ("refused_classes.onnx", "model has 3 classes"),
        ("refused_doubles.onnx", "FloatTensorType"),
        ("refused_categories.json", "categorical splits"),
        ("scores.json", "missing field `learner`"),
        ("train.py", "an .onnx file or an XGBoost .json file"),
    ] {
        assert_rejected(file, &text(file), expected);
    }
    assert_rejected("a.onnx", "?", "base64");
    assert_rejected("a.onnx", "", "not an ONNX model");
    assert_rejected("a.onnx", &STANDARD.encode(b"\x3a\xff\xff\xff\xff\xff\xff\xff\xff\x7f"), "corrupt");
    assert_rejected("a.json", &" ".repeat(DDL_BYTES_MAX + 1), "train a smaller model");
    assert_rejected("a.json", &"{\"a\":".repeat(100_000), "save_model");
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
        ("objective/name".into(), "multi:softprob".into(), "objective multi:softprob"),
        ("gradient_booster/name".into(), "dart".into(), "booster dart"),
    ];
    for (path, value, expected) in cases {
        let mut model: serde_json::Value = text("xgboost_classifier.json").parse().unwrap();
        *model.pointer_mut(&format!("/learner/{path}")).unwrap() = value;
        assert_rejected("a.json", &model.to_string(), expected);
    }
}

#[test]
fn exponential_concat_exceeds_operation_limit() {
    let (mut model, inputs) = Model::new(4).unwrap();
    let doubled = (0..30).try_fold(inputs, |row, _| model.push(Step::Concat(vec![row, row])));
    assert!(doubled.unwrap_err().contains("250000 operations"));
}

fn mutate(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    let (at, other) = (random.random_range(0..bytes.len()), random.random_range(0..bytes.len()));
    match random.random_range(0..10) {
        0 => bytes.truncate(at + 1),
        1 => bytes.insert(at, bytes[other]),
        2 => bytes[at..].iter_mut().take(other % 10).for_each(|byte| *byte = 0xFF),
        3 => bytes.swap(at, other),
        4 | 5 => bytes[at] = random.random_range(0..16),
        // Flipping a low bit usually turns a digit into another digit, which keeps JSON valid.
        _ => bytes[at] ^= 1 << random.random_range(0..3),
    }
}

#[test]
fn mutated_files_never_panic() {
    const MUTANTS: usize = 300;
    let numbers = [None, Some(0.0), Some(-1.0), Some(7.0), Some(f32::MAX), Some(f32::NEG_INFINITY)];
    let mut random = SmallRng::seed_from_u64(8);
    for file in reference().scores.keys() {
        let (original, mut accepted) = (fixture(file), 0);
        for _ in 0..MUTANTS {
            let mut bytes = original.clone();
            (0..random.random_range(1..3)).for_each(|_| mutate(&mut bytes, &mut random));
            let is_onnx = file.ends_with(ONNX_SUFFIX);
            let model = if is_onnx { onnx::read(&bytes) } else { read(file, &model_text(file, &bytes)) };
            let Ok(model) = model else { continue };
            accepted += 1;
            for _ in 0..10 {
                model.score(std::iter::repeat_with(|| *numbers.choose(&mut random).unwrap()));
            }
        }
        assert!((10..MUTANTS - 10).contains(&accepted), "{file}: {accepted} were accepted");
    }
}
