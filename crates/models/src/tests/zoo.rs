//! Compares scores and contributions with those of the training libraries, for the models that
//! `crates/models/tests/models/zoo.py` trains.

use super::*;

fn path(file: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/models").join(file)
}

pub(super) fn files(directory: &str) -> Vec<String> {
    let names = path(directory).read_dir().unwrap().map(|entry| entry.unwrap().path().display().to_string());
    let mut files = Vec::from_iter(names.filter(|name| !name.ends_with(".csv") && !name.ends_with(".shap")));
    files.sort();
    files
}

fn zoo() -> Vec<String> {
    files(&std::env::var("TOLLGATE_MODEL_ZOO").unwrap_or("zoo".into()))
}

fn samples(file: &str, scorer: &Scorer) -> Samples {
    let text = std::fs::read_to_string(path(file).with_extension("samples.csv")).unwrap();
    Samples::parse(&text, &scorer.model).unwrap()
}

#[test]
fn scores_match_the_training_library() {
    let check = |file: &str| {
        let missing = file.contains("missing_zero").then_some(0.0);
        let scorer = Scorer { missing, ..scorer(read(file, &fixture(file))?) };
        samples(file, &scorer).verify(scorer)
    };

    let files = zoo();
    // The samples check must detect the models that their converter changes.
    let failures = files.iter().filter_map(|file| match (check(file), file.contains("inexact_")) {
        (Ok(_), false) => None,
        (Err(error), true) if error.to_string().contains("rows differ") => None,
        (result, _) => Some(format!("{file}: {:?}\n", result.err())),
    });

    let failures: String = failures.collect();
    assert!(files.len() > 20 && failures.is_empty(), "{} models:\n{failures}", files.len());
}

#[test]
fn tree_shap_matches_the_training_library() {
    let mut compared = 0;
    for file in zoo() {
        let Ok(json) = std::fs::read(path(&file).with_extension("shap")) else { continue };
        let scorer = load(&file);
        let samples = samples(&file, &scorer);
        for (row, expected) in
            samples.rows.iter().zip(serde_json::from_slice::<Vec<Vec<f64>>>(&json).unwrap())
        {
            let found = scorer.contributions(&samples.encode(row, &scorer).unwrap()).unwrap();
            let is_close = found.values.iter().zip(&expected).all(|(a, b)| (a - b).abs() < 1e-5);
            assert!(found.method == "tree_shap" && is_close, "{file}: {found:?} instead of {expected:?}");
            compared += 1;
        }
    }

    assert!(compared >= 80);
}

#[test]
fn sampled_contributions_add_up_to_the_difference_from_the_mean_score() {
    for file in ["zoo/isolation.onnx", "zoo/stacking.onnx", "zoo/columns_one_hot.onnx"] {
        let samples = samples(file, &load(file));
        let scorer = samples.verify(load(file)).unwrap();
        let scores: Vec<_> = samples.rows.iter().filter_map(|row| row.score).collect();
        let expected = scores[0] - scores.iter().sum::<f64>() / scores.len() as f64;
        let found = scorer.contributions(&scorer.background[0]).unwrap();
        assert_eq!(found.method, "sampled_shapley");
        assert!((found.values.iter().sum::<f64>() - expected).abs() < 1e-5, "{file}: {found:?}");
    }
}

#[test]
fn one_hot_columns_are_attributed_to_their_input() {
    let mut scorer = load("zoo/columns_one_hot.onnx");
    for (class, merchant, sign) in [(1, 7.0, 1.0), (1, 0.0, -1.0), (0, 7.0, -1.0)] {
        scorer.class = class;
        let row = [20.0, 3.0, 0.5, 0.0, scorer.encode(4, Input::Text("DE")), merchant];
        let found = scorer.contributions(&row).unwrap();
        assert!(found.method == "tree_path" && found.values[5] * sign > 0.0, "{merchant}: {found:?}");
    }

    // The forest of a stacked model accounts for only a part of the score.
    assert!(load("zoo/stacking.onnx").contributions(&[1.0; 4]).is_none());
}

#[test]
fn unknown_category_has_no_score_if_the_encoder_rejects_it() {
    let scorer = load("zoo/columns_doubles.onnx");
    let score = |country| scorer.score([20.0, 3.0, 0.5, 0.0, scorer.encode(4, Input::Text(country)), 0.0]);
    assert!(score("DE").is_some() && score("XX").is_none());
}

#[test]
fn mismatch_suggests_the_option_that_fixes_it() {
    for (file, class, missing, remedy) in [
        ("zoo/xgb_missing_zero.json", 1, None, "set `missing = 0`"),
        ("zoo/logistic_doubles.onnx", 1, Some(0.0), "remove `missing`"),
        ("zoo/xgb_classes.json", 0, None, "set `class = 2`"),
    ] {
        let scorer = Scorer { class, missing, ..load(file) };
        let error = samples(file, &scorer).verify(scorer).unwrap_err();
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

#[test]
fn invalid_samples_and_classes_are_rejected() {
    let scorer = load("zoo/xgb_classes.json");
    for (text, expected) in [
        ("", "must be `score`"),
        ("a,b,score\n1,2,3", "found 2 columns"),
        ("a,b,c,d,score", "no rows"),
        ("a,b,c,d,score\n1,2", "invalid CSV"),
        ("a,b,c,d,score\n1,x,3,4,5", "line 2: `b` is 'x'"),
        ("a,b,c,d,score\n1,2,3,4,inf", "1 of 1 rows differ"),
    ] {
        let error = Samples::parse(text, &scorer.model)
            .and_then(|samples| samples.verify(scorer.clone()))
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }

    for class in [None, Some(3)] {
        assert!(
            Scorer::new(scorer.model.clone(), class, None).unwrap_err().to_string().contains("from 0 to 2")
        );
    }
}

#[test]
fn version_beyond_the_tested_ones_is_named() {
    let untested = |file: &str, bytes: &[u8]| read(file, bytes).unwrap().untested_version;
    for file in zoo() {
        assert_eq!(untested(&file, &fixture(&file)), None, "{file}");
    }

    let xgboost = text("zoo/xgb_dropout.json").replace("\"version\":[3,", "\"version\":[9,");
    assert_eq!(untested("a.json", xgboost.as_bytes()).unwrap(), "XGBoost 9.5");

    let lightgbm = text("zoo/lgb_zero.txt").replace("version=v4", "version=v9");
    assert_eq!(untested("a.txt", lightgbm.as_bytes()).unwrap(), "LightGBM's format v9");

    // Appending a field to a Protobuf message adds it to the list of operator sets.
    let onnx = [fixture("linear.onnx"), vec![8 << 3 | 2, 2, 2 << 3, 99]].concat();
    assert_eq!(untested("a.onnx", &onnx).unwrap(), "ONNX operator set 99");
}
