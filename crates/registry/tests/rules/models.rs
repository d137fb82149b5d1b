//! Tests of machine learning models in packs: compilation, scoring and explanations.

use expect_test::expect;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::{collections::BTreeMap, path::Path};
use tollgate_cel::models::model_text;
use tollgate_registry::{Registry, registry::check_pack, testing::Database};
use tollgate_rules::{
    casework::{decisions::StoredRuleset, explanation, masking},
    compile::{costs, pack_schema},
    runtime::stored_decision::StoredDecision,
};
use tollgate_schema::{catalog::PackDef, ddl, value::Value};

const SCHEMA: &str = "CREATE TABLE payments (customer_id BIGINT NOT NULL, cents BIGINT, drift DECIMAL,
        country VARCHAR(2), at TIMESTAMP NOT NULL, action VARCHAR(8) NOT NULL);
    PARTITION TABLE payments ON COLUMN customer_id;
    CREATE INDEX payments_of_customer ON payments (customer_id, at);";

const POLICY: &str = r#"policy = "Pay"
event = { table = "payments", time = "at" }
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
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../cel/tests/models").join(file)).unwrap()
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
    let rows = database.table("TOLLGATE_DECISIONS").column::<Vec<u8>>("DECISION");
    let mut decisions: Vec<_> = rows.iter().map(|bytes| StoredDecision::read(bytes).unwrap()).collect();
    decisions.sort_by_key(|decision| decision.decided_us);
    let pack = tollgate_rules::HistoricalPack::compile(&StoredRuleset { at_us: 0, ddl }, &decisions[0].pack)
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
    let (first, other) = (pack("xgboost_classifier.onnx", &policy), pack("forest_classifier.onnx", &policy));
    let mut database = Database::new(Registry::new().pack(&first).unwrap());
    let row = [Some(18_000.0), None, None, Some(1.0)];
    pay(&mut database, 1, row);
    let original = explanations(&database, &first).remove(0);
    expect![[r#"
        [{"text":"fraud > 0.4","holds":true,"seen":[["fraud","0.759096"]]}]
        {"name":"fraud","score":"0.759096","inputs":[["cents","18000"],["past.size()","0"],["drift","?"],["country != 'DE'","true"]]}
        {"name":"second","score":"0.457586","inputs":[["1","1"],["2","2"],["fraud","0.759096"],["true","true"]]}"#]]
        .assert_eq(&format!("{}\n{}\n{}", original["rules"][0]["parts"], original["models"][0], original["models"][1]));
    // Neither later events nor a different model may change the explanation.
    pay(&mut database, 1, row);
    let later = explanations(&database, &other).remove(0);
    assert_eq!(later.to_string(), original.to_string());
}

#[test]
fn a_personal_input_is_masked() {
    let mut pack = pack("xgboost_classifier.json", POLICY);
    pack.files.iter_mut().for_each(|(_, text)| *text = text.replace("cents BIGINT", "cents BIGINT PERSONAL"));
    let mut database = Database::new(Registry::new().pack(&pack).unwrap());
    pay(&mut database, 1, [Some(777.0); 4]);
    let registry = database.registry();
    // Without the rules, the server cannot determine which inputs are personal, so it masks all of them.
    for (registry, size) in [(registry.bind(registry.catalog().clone()), "0"), (Registry::new(), "****")] {
        let mut explained = explanations(&database, &pack).remove(0);
        assert!(masking::mask(registry.mask_context(), &[], &mut explained));
        let inputs = &explained["models"][0]["inputs"];
        assert_eq!([&inputs[0], &inputs[1]], [&json!(["cents", "****"]), &json!(["past.size()", size])]);
    }
}

#[test]
fn model_affects_the_ruleset_hash_and_cost() {
    let mut pack = pack("forest_classifier.onnx", POLICY);
    assert_eq!(tollgate_rules::model_files(&pack), ["forest_classifier.onnx"]);
    let compiled = tollgate_rules::compile(Registry::new().pack(&pack).unwrap().catalog(), &pack).unwrap();
    expect!["running totals over 30d of customer.payments; up to 29 operations of model fraud"]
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
        format!("{}\n", found[0])
    });
    expect![[r#"
        pay.toml:7:8: error: the pack has no file xgboost_named.jsno; did you mean xgboost_named.json?
        pay.toml:7:8: error: schema.sql: model must be an .onnx file or an XGBoost .json file
        pay.toml:7:8: error: xgboost_named.json was trained with 4 inputs, but `inputs` has 3
        pay.toml:8:25: error: unknown name `pasts`; did you mean past?
        pay.toml:8:45: error: `country` is a string, but a model input must be a number or a boolean; convert or compare it
        pay.toml:8:36: error: unknown name `fraud`
        pay.toml:7:8: error: `cents` is already an event field; choose another name
        pay.toml:8:26: warning: `cents` is input 2 here, but was input 1 in training
        pay.toml:55:8: error: too many models; a policy can have at most 16
    "#]]
    .assert_eq(&diagnostics.concat());
}
