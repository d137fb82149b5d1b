//! Tests of machine learning models in packs: compilation, scoring and explanations.

use expect_test::expect;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::{collections::BTreeMap, path::Path};
use tollgate_casework::explanation;
use tollgate_registry::{Registry, registry::check_pack, testing::Database};
use tollgate_rules::{
    compile::{costs, pack_schema},
    deploy::deployments::StoredRuleset,
    masking, model_text,
};
use tollgate_schema::{catalog::PackDef, ddl, value::Value};

const SCHEMA: &str = "CREATE TABLE payments (customer_id BIGINT NOT NULL, cents BIGINT, drift DECIMAL,
        country VARCHAR(2), at TIMESTAMP NOT NULL, action VARCHAR(8) NOT NULL);
    PARTITION TABLE payments ON COLUMN customer_id;
    CREATE INDEX payments_of_customer ON payments (customer_id, at);";

const POLICY: &str = r#"policy = "Pay"
event = { table = "payments", time = "at", optional_fields = ['drift', 'cents', 'country'] }
entities = { customer = "customer_id" }
otherwise = { action = "PASS" }
let = { past = 'customer.payments.within("30d")' }
[models.fraud]
file = "FILE"
inputs = ["cents", "past.size()", "drift", "country != 'DE'"]
[[rule]]
name = "likely"
when = "fraud > 0.4"
action = "REVIEW"
"#;

fn fixture(file: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../models/tests/models").join(file)).unwrap()
}

fn text(file: &str) -> String {
    model_text(file, &fixture(file))
}

#[derive(Deserialize)]
struct Reference {
    inputs: Vec<[Option<f32>; 4]>,
    /// The expected scores by model file, one for each row of `inputs`.
    scores: BTreeMap<String, Vec<Option<f64>>>,
}

fn reference() -> Reference {
    serde_json::from_slice(&fixture("scores.json")).unwrap()
}

fn is_close(found: Option<f64>, expected: Option<f64>) -> bool {
    found.zip(expected).map_or(found == expected, |(found, expected)| (found - expected).abs() < 2e-6)
}

fn pack(file: &str, policy: &str) -> PackDef {
    let files =
        [(file, text(file)), ("pay.toml", policy.replace("FILE", file)), ("schema.sql", SCHEMA.into())];
    let mut files = files.map(|(name, text)| (name.to_string(), text));
    files.sort();
    PackDef { name: "shop".into(), files: files.into() }
}

fn pay(database: &mut Database, customer: i64, [cents, _, drift, abroad]: [Option<f32>; 4]) -> String {
    database.now_us += 1_000_000;
    let event = vec![
        Value::from(customer),
        cents.map_or(Value::Null, |cents| Value::BigInt(cents as i64)),
        drift.map_or(Value::Null, |drift| Value::Decimal(drift.to_string().parse().unwrap())),
        abroad.map_or(Value::Null, |abroad| Value::from(if abroad == 1.0 { "FR" } else { "DE" })),
    ];

    database.call("Pay", event).unwrap().get("action")
}

/// Explains every stored decision, oldest first, using the given version of the pack.
fn explanations(database: &Database, pack: &PackDef) -> Vec<Json> {
    let ddl = ddl::render(&pack_schema::declare(pack).unwrap().0);
    let decisions = database.stored_decisions();

    let pack =
        tollgate_casework::HistoricalPack::compile(&StoredRuleset { at_us: 0, ddl }, &decisions[0].pack)
            .unwrap();
    let policy = &pack.into_policy_of(&decisions[0], &database.catalog()).unwrap().into();
    decisions.iter().map(|decision| json!(explanation::explain(&[0; 16], decision, policy))).collect()
}

#[test]
fn model_scores_use_the_event_and_its_history() {
    let Reference { inputs, scores } = reference();
    for file in ["xgboost_classifier.json", "lightgbm_classifier.onnx", "network_classifier.onnx"] {
        let pack = pack(file, POLICY);
        let mut database = Database::new(Registry::new().pack(&pack).unwrap());
        let mut expected = Vec::new();
        for (customer, (row, score)) in (0..).zip(inputs.iter().zip(&scores[file])) {
            let Some(earlier) = row[1] else { continue };
            for _ in 0..earlier as usize {
                pay(&mut database, customer, [None; 4]);
                expected.push(None);
            }

            let action = if *score > Some(0.4) { "REVIEW" } else { "PASS" };
            assert_eq!(pay(&mut database, customer, *row), action, "{file}, {row:?}");
            expected.push(Some(*score));
        }

        let explanations = explanations(&database, &pack);
        assert_eq!(explanations.len(), expected.len());

        for (explanation, expected) in explanations.iter().zip(expected) {
            let Some(expected) = expected else { continue };
            let found = explanation["models"][0]["score"].as_str().unwrap().parse().ok();
            assert!(is_close(found, expected), "{file}: {expected:?}, {explanation}");
            assert_eq!(explanation["rules"][0]["hit"], json!(expected.map(|score| score > 0.4)));
        }
    }
}

#[test]
fn explanation_shows_the_stored_scores() {
    let policy = format!("{POLICY}[models.second]\nfile = 'FILE'\ninputs = ['1', '2', 'fraud', 'true']");
    let first = pack("xgboost_classifier.onnx", &policy);
    let other = pack("forest_classifier.onnx", &policy);
    let mut database = Database::new(Registry::new().pack(&first).unwrap());
    let row = [Some(18_000.0), None, None, Some(1.0)];

    pay(&mut database, 1, row);
    let mut original = explanations(&database, &first).remove(0);
    for model in original["models"].as_array_mut().unwrap() {
        assert_eq!(model["method"], "tree_path");
        model.as_object_mut().unwrap().retain(|name, _| name != "method" && name != "contributions");
    }

    expect![[r#"
        [{"text":"fraud > 0.4","holds":true,"seen":[["fraud","0.759096"]]}]
        {"name":"fraud","score":"0.759096","inputs":[["cents","18000"],["past.size()","0"],["drift","?"],["country != 'DE'","true"]]}
        {"name":"second","score":"0.457586","inputs":[["1","1"],["2","2"],["fraud","0.759096"],["true","true"]]}"#]]
        .assert_eq(&format!("{}\n{}\n{}", original["rules"][0]["parts"], original["models"][0], original["models"][1]));

    // Neither later events nor a different model may change the score, and that model cannot attribute it.
    pay(&mut database, 1, row);
    let later = explanations(&database, &other).remove(0);
    assert_eq!(later.to_string(), original.to_string());
}

#[test]
fn a_personal_input_is_masked() {
    let mut pack = pack("xgboost_classifier.json", POLICY);
    for (_, text) in pack.files.iter_mut() {
        *text = text.replace("cents BIGINT", "cents BIGINT PERSONAL");
    }

    let mut database = Database::new(Registry::new().pack(&pack).unwrap());
    pay(&mut database, 1, [Some(777.0); 4]);
    let registry = database.registry();

    // Without the rules, the server cannot determine which inputs are personal, so it masks all of them.
    for (registry, size) in [(registry.bind(registry.catalog().clone()), "0"), (Registry::new(), "****")] {
        let mut explained = explanations(&database, &pack).remove(0);
        assert!(masking::mask(registry.mask_context(), &[], &mut explained));
        assert!(!explained["models"].to_string().contains("contributions"));
        let inputs = &explained["models"][0]["inputs"];
        assert_eq!([&inputs[0], &inputs[1]], [&json!(["cents", "****"]), &json!(["past.size()", size])]);
    }
}

#[test]
fn model_affects_the_ruleset_hash_and_cost() {
    let mut pack = pack("forest_classifier.onnx", POLICY);
    assert_eq!(tollgate_rules::model_files(&pack), ["forest_classifier.onnx"]);

    let compiled = tollgate_rules::compile(Registry::new().pack(&pack).unwrap().catalog(), &pack).unwrap();
    expect!["running totals over 30d of customer.payments; up to 25 operations of model fraud"]
        .assert_eq(&costs::rule_costs(&compiled.policies[0])[0].text);

    pack.files[0].1 = text("logistic.onnx");
    assert_ne!(tollgate_rules::ruleset(&pack), compiled.ruleset);
}

#[test]
fn model_errors_include_their_location() {
    let model = |number| format!("[models.m{number}]\nfile = 'FILE'\ninputs = ['1', '2', '3', '4']\n");
    let many = (0..16).map(model).collect::<String>() + "[[rule]]";
    let changes = [
        ("FILE", "xgboost_named.jsno"),
        ("FILE", "schema.sql"),
        ("\"drift\", ", ""),
        ("past.size()", "1 + pasts.size()"),
        (" != 'DE'", ""),
        ("\"drift\"", "'fraud'"),
        ("models.fraud", "models.cents"),
        ("\"cents\", \"past.size()\"", "'past.size()', 'cents'"),
        ("[[rule]]", &many),
    ];

    let diagnostics = changes.map(|(from, to)| {
        let pack = pack("xgboost_named.json", &POLICY.replace(from, to));
        let (Ok((_, found)) | Err(found)) = check_pack(&Registry::new(), &pack);
        found
            .iter()
            .map(|diagnostic| format!("{diagnostic}\n"))
            .find(|line| !line.contains("has no samples"))
            .unwrap()
    });

    expect![[r#"
        pay.toml:7:8: error: the pack has no file xgboost_named.jsno; did you mean xgboost_named.json?
        pay.toml:7:8: error: schema.sql: unknown model format; use .json or .ubj (XGBoost), .txt (LightGBM) or .onnx
        pay.toml:7:8: error: xgboost_named.json was trained with 4 inputs, but `inputs` has 3
        pay.toml:8:25: error: unknown name `pasts`; did you mean past?
        pay.toml:8:45: error: `country` is a string, but the model was trained with numbers for this input; convert or compare it
        pay.toml:8:36: error: unknown name `fraud`
        pay.toml:7:8: error: `cents` is already an event field; choose another name
        pay.toml:8:26: error: `cents` is input 2 here, but was input 1 in training; reorder `inputs`
        pay.toml:55:8: error: too many models; a policy can have at most 16
    "#]]
    .assert_eq(&diagnostics.concat());
}

/// Returns a pack whose model has default inputs and samples, and the given options.
fn zoo_pack(file: &str, options: &str) -> PackDef {
    let schema = "CREATE TABLE payments (customer_id BIGINT NOT NULL, paid DECIMAL PERSONAL, earlier FLOAT,
            drift FLOAT, abroad FLOAT, country VARCHAR(16), merchant FLOAT, at TIMESTAMP NOT NULL,
            action VARCHAR(8) NOT NULL);
        PARTITION TABLE payments ON COLUMN customer_id;
        CREATE INDEX payments_of_customer ON payments (customer_id, at);";

    // With a delayed rule, only the definitions that a rule needs are compiled.
    let policy = format!(
        "{}let.amount = 'paid'\n[models.fraud]\nfile = '{file}'\n{options}\n{}\
         [[rule]]\nname = 'later'\nafter = '1h'\nwhen = 'paid > 9'\ntag = ['watched']\n\
         [tags.watched]\nof = 'customer'\nlasts = '1d'",
        POLICY[..POLICY.find("let =").unwrap()].replace("'cents'", "'paid'"),
        &POLICY[POLICY.find("[[rule]]").unwrap()..]
    );

    let samples = format!("{}.samples.csv", file.split_once('.').unwrap().0);
    let mut files = vec![
        (file.into(), tollgate_rules::model_store::add_local(file, fixture(&format!("zoo/{file}")))),
        (samples.clone(), String::from_utf8(fixture(&format!("zoo/{samples}"))).unwrap()),
        ("pay.toml".into(), policy),
        ("schema.sql".into(), schema.into()),
    ];

    files.sort();
    PackDef { name: "shop".into(), files }
}

#[test]
fn default_inputs_reproduce_the_samples_and_are_explained() {
    for (file, options, method) in [
        ("xgb_categories.json", "", "tree_shap"),
        ("xgb_missing_zero.json", "missing = 0", "tree_shap"),
        ("lgb_categories.txt", "", "tree_shap"),
        ("columns_one_hot.onnx", "", "sampled_shapley"),
        ("catboost.onnx", "", "sampled_shapley"),
        ("isolation.onnx", "", "sampled_shapley"),
        ("forest_classes.onnx", "class = 2", "sampled_shapley"),
    ] {
        let pack = zoo_pack(file, options);
        let mut database = Database::new(Registry::new().pack(&pack).unwrap());
        let mut scores = Vec::new();
        for line in pack.files.iter().find(|(name, _)| name.ends_with(".csv")).unwrap().1.lines().skip(1) {
            let (cells, score) = line.rsplit_once(',').unwrap();
            let cells = cells.split(',').chain(["", ""]).take(6).enumerate().map(|cell| match cell {
                (_, "") => Value::Null,
                (0, amount) => Value::Decimal(amount.parse().unwrap()),
                (4, country) => Value::from(country),
                (_, number) => Value::Float(number.parse().unwrap()),
            });

            database.now_us += 1;
            database.call("Pay", [Value::BigInt(1)].into_iter().chain(cells).collect::<Vec<_>>()).unwrap();
            scores.push(score.parse().ok());
        }

        let registry = database.registry();
        let explained = explanations(&database, &pack);
        let registry = registry.bind(registry.catalog().clone());
        assert_eq!(explained.len(), scores.len());

        for (mut explained, expected) in explained.into_iter().zip(scores) {
            let model = &explained["models"][0];
            assert!(is_close(model["score"].as_str().unwrap().parse().ok(), expected), "{file}: {model}");

            let effect = |rank: usize| model["contributions"][rank]["contribution"].as_f64().unwrap().abs();
            assert!(model["method"] == method && effect(0) >= effect(1), "{file}: {model}");

            masking::mask(registry.mask_context(), &[], &mut explained);
            assert_eq!(explained["models"][0]["contributions"], Json::Null);
        }
    }
}

#[test]
fn problems_with_samples_and_default_inputs_name_the_remedy() {
    let unnamed = POLICY.replace("inputs =", "# ");
    for (pack, expected) in [
        (zoo_pack("xgb_missing_zero.json", ""), "set `missing = 0`"),
        (zoo_pack("xgb_classes.json", ""), "set `class`"),
        (zoo_pack("catboost.onnx", "samples = 'other.csv'"), "error: the pack has no file other.csv"),
        (zoo_pack("catboost.onnx", "inputs = ['drift', '1', '1', '1']"), "was input 3 in training"),
        (zoo_pack("lgb_categories.txt", "inputs = ['1', '1', '1', '1', '1', '1']"), "not its code"),
        (pack("linear.onnx", POLICY), "warning: linear.onnx has no samples"),
        (pack("linear.onnx", &unnamed), "error: linear.onnx does not name its 4 inputs"),
        (pack("xgboost_named.json", &unnamed), "error: xgboost_named.json needs a feature `earlier`"),
    ] {
        let (Ok((_, found)) | Err(found)) = check_pack(&Registry::new(), &pack);
        assert!(
            found.iter().any(|diagnostic| diagnostic.to_string().contains(expected)),
            "{expected}: {found:?}"
        );
    }
}

#[test]
fn model_from_a_newer_library_needs_matching_samples() {
    let diagnostics = |file: &str, samples: Option<&str>| {
        let mut pack = zoo_pack("xgb_dropout.json", "");
        let model = String::from_utf8(fixture(file)).unwrap().replace("\"version\":[3,", "\"version\":[9,");
        pack.files.retain(|(name, _)| !name.starts_with("xgb_"));
        pack.files.push(("xgb_dropout.json".into(), model));
        let samples = samples.map(|samples| String::from_utf8(fixture(samples)).unwrap());
        pack.files.extend(samples.map(|samples| ("xgb_dropout.samples.csv".into(), samples)));

        let (Ok((_, found)) | Err(found)) = check_pack(&Registry::new(), &pack);
        String::from_iter(found.iter().map(ToString::to_string).filter(|line| line.contains("error")))
    };

    let model = "zoo/xgb_dropout.json";
    assert_eq!(diagnostics(model, Some("zoo/xgb_dropout.samples.csv")), "");
    assert!(diagnostics(model, None).contains("is from XGBoost 9.5, which is newer"));
    assert!(diagnostics(model, Some("zoo/xgb_gamma.samples.csv")).contains("may not read correctly"));
}

#[test]
fn overflowing_input_is_not_scored_as_missing() {
    let policy = POLICY.replace("[\"cents\"", "[\"cents * cents\"").replace("> 0.4", "> 1");
    let mut database =
        Database::new(Registry::new().pack(&pack("xgboost_classifier.json", &policy)).unwrap());
    let actions = [None, Some(4.0), Some(4e9)].map(|cents| pay(&mut database, 1, [cents, None, None, None]));
    assert_eq!(actions, ["PASS", "PASS", "REVIEW"]);
}
