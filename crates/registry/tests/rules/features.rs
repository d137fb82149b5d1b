//! Tests of features, computed outputs, score formulas and dry runs.

use super::operations::Harness;
use serde_json::{Value as Json, json};
use tollgate_casework::explanation;
use tollgate_registry::{Registry, pack_tests};
use tollgate_rules::masking;
use tollgate_schema::{catalog::PackDef, value::Value};

const SCHEMA: &str = "CREATE TABLE pays (user_id BIGINT NOT NULL, id BIGINT, cents BIGINT, shop_id BIGINT,
        at TIMESTAMP NOT NULL, earlier SMALLINT DEFAULT -1);
    PARTITION TABLE pays ON COLUMN user_id;
    CREATE INDEX of_user ON pays (user_id, at);
    CREATE INDEX of_shop ON pays (shop_id, at);
    CREATE STREAM paid PARTITION ON COLUMN user_id (user_id BIGINT NOT NULL, earlier BIGINT, mean FLOAT);";

const POLICY: &str = r#"policy = "Pay"
[event]
table = "pays"
time = "at"
id = "id"
time_mode = "arrival"
columns = { earlier = "seen" }
[entities]
user = "user_id"
shop = "shop_id"
[let]
past = 'user.pays'
[features]
seen = 'past.size()'
mean = 'past.map(p, p.cents).avg()'
regular = 'seen > 1'
cents = 'cents'
[publish]
stream = "paid"
[http]
path = "/pay"
[http.answer]
action = "decision.action"
score = "decision.score"
why = "decision.reasons"
twice = "seen * 2"
[otherwise]
action = "HOLD"
"#;

const LEVELS: &str = "[[level]]\nfrom = 0\nlevel = 'LOW'\naction = 'PASS'\n\
    [[level]]\nfrom = 50\nlevel = 'HIGH'\naction = 'BLOCK'\n";

/// Returns the example pack with `more` appended to its policy, and with text replacements.
pub(super) fn pack(more: &str, changes: &[(&str, &str)]) -> PackDef {
    let mut files =
        vec![("pay.toml".to_string(), format!("{POLICY}{more}")), ("schema.sql".into(), SCHEMA.into())];
    for (from, to) in changes {
        let (_, text) = files.iter_mut().find(|(_, text)| text.contains(from)).expect(from);
        *text = text.replacen(from, to, 1);
    }
    PackDef { name: "wallet".into(), files }
}

fn call(harness: &mut Harness, procedure: &str, id: i64, cents: Option<i64>) -> Vec<Value> {
    let event = vec![Value::BigInt(1), id.into(), cents.into(), Value::BigInt(7)];
    harness.0.call(procedure, event).unwrap().tables.remove(0).rows.remove(0)
}

fn sorted(harness: &Harness, table: &str) -> Vec<i64> {
    let mut values = harness.0.table(table).column("earlier");
    values.sort_unstable();
    values
}

#[test]
fn computed_values_reach_rows_and_survive_redeployment() {
    let mut harness = Harness::new(&pack("", &[]));
    let responses = [1, 2, 3].map(|id| call(&mut harness, "Pay", id, Some(id)));
    assert_eq!(responses.each_ref().map(|row| row[3].clone()), [0, 2, 4].map(Value::BigInt));
    assert_eq!([sorted(&harness, "pays"), sorted(&harness, "paid")], [[0, 1, 2]; 2]);
    assert!(harness.0.table("paid").column::<Option<f64>>("mean").contains(&Some(1.5)));

    for (expression, retried) in [("cents + 100", Value::BigInt(4)), ("seen > 0", Value::Null)] {
        harness.deploy(&pack("", &[("seen * 2", expression)]));
        assert_eq!(call(&mut harness, "Pay", 3, Some(3))[3], retried);
    }
}

#[test]
fn computed_value_beyond_the_scan_limit_is_reported() {
    let changes = [("[event]", "scan_limit = 100\n[event]"), ("seen * 2", "past.sum(p, p.id + id)")];
    let mut harness = Harness::new(&pack("", &changes));
    for id in 0..=101 {
        let reasons = call(&mut harness, "Pay", id, None)[2].to_string();
        assert_eq!(reasons.contains("exceeded the scan limit"), id == 101, "{reasons}");
    }
}

#[test]
fn computed_column_defaults_if_missing_and_rejects_if_out_of_range() {
    let mut harness = Harness::new(&pack("", &[("\"seen\"", "'cents + 1'")]));
    call(&mut harness, "Pay", 1, None);
    for procedure in ["Pay", "Pay.dry_run"] {
        let error = harness.0.call(procedure, (1, 2, 40_000)).unwrap_err().to_string();
        assert!(error.contains("does not fit in column PAYS.EARLIER"), "{error}");
    }

    assert_eq!(sorted(&harness, "pays"), [-1]);
}

#[test]
fn dry_run_predicts_the_decision_and_changes_nothing() {
    let rule = "[review]\na_day = 5\n[[rule]]\nname = 'often'\nwhen = 'regular'\naction = 'BLOCK'";
    for history in ["user.pays", "shop.pays"] {
        let mut harness = Harness::new(&pack(rule, &[("user.pays", history)]));
        let state = |Harness(database): &Harness| {
            let rows = ["pays", "paid", "TOLLGATE_DECISIONS", "TOLLGATE_REVIEWS"]
                .map(|name| database.table(name).rows);
            (rows, database.registry().policies().get("wallet", "Pay").unwrap().stats.counters.decisions())
        };

        for id in 0..4 {
            let before = state(&harness);
            call(&mut harness, "Pay.dry_run", id, Some(999));
            let predicted = call(&mut harness, "Pay.dry_run", id, Some(5));
            assert_eq!(state(&harness), before);
            assert_eq!(call(&mut harness, "Pay", id, Some(5)), predicted[..4]);
            assert_eq!(call(&mut harness, "Pay.dry_run", id, Some(5)), predicted);

            let features =
                json!({ "seen": id, "mean": (id > 0).then_some(5.0), "regular": id > 1, "cents": 5 });
            assert_eq!(predicted[4].to_string().parse::<Json>().unwrap(), features);
        }
    }
}

#[test]
fn score_formula_handles_points_limits_and_missing_values() {
    let rule = "[[rule]]\nname = 'nine'\nwhen = 'id == 9'\npoints = 60";
    for (value, rule, id, cents, action, score) in [
        ("cents * 0.5", "", 1, Some(99), "PASS", 49),
        ("cents", "", 1, Some(5_000), "BLOCK", 100),
        ("cents", "", 1, Some(-1), "PASS", 0),
        ("cents * cents", "", 1, Some(1 << 40), "BLOCK", 100),
        ("cents", "", 1, None, "HOLD", -1),
        ("cents + points", rule, 9, Some(3), "BLOCK", 63),
        ("cents + points", rule, 9, None, "BLOCK", -1),
        ("seen + points", &rule.replace("id ==", "cents =="), 1, None, "PASS", 0),
    ] {
        let optional = ("[entities]", "optional_fields = ['cents']\n[entities]");
        let mut harness =
            Harness::new(&pack(&format!("[score]\nvalue = '{value}'\n{LEVELS}{rule}"), &[optional]));
        let why = if score < 0 { r#"["Missing: cents"]"# } else { "[]" };
        let expected = [action.into(), Value::SmallInt(score), why.into()];
        assert_eq!(call(&mut harness, "Pay", id, cents)[..3], expected, "{value} with {cents:?}");
    }
}

#[test]
fn explanation_cites_the_score_formula_if_no_rule_matched() {
    let mut harness = Harness::new(&pack(&format!("[score]\nvalue = 'cents * 2'\n{LEVELS}"), &[]));
    call(&mut harness, "Pay", 1, Some(40));

    let decision = harness.0.stored_decisions().remove(0);
    let registry = harness.0.registry();
    let policy = registry.policies().get("wallet", "Pay").unwrap();
    let explained = json!(explanation::explain(&[0; 16], &decision, policy));
    assert_eq!(explained["sentence"], "BLOCK, score 80: the score comes from cents * 2.");
}

#[test]
fn explanation_masks_only_personal_features() {
    // A delayed rule must not keep the decision from observing the features.
    let delayed = "[alerts]\nstream = 'paid'\n[[rule]]\nname = 'later'\nwhen = 'regular'\nafter = '1h'";
    let pack = pack(delayed, &[("cents BIGINT", "cents BIGINT PERSONAL")]);
    let mut harness = Harness::new(&pack);
    let catalog = harness.0.catalog().clone();
    let paid = catalog.table(catalog.find("PAID").unwrap());
    assert!(paid.columns[paid.column("MEAN").unwrap()].personal);

    for id in 1..3 {
        call(&mut harness, "Pay", id, Some(id));
    }

    let registry = harness.0.registry();
    let last = harness.0.stored_decisions().into_iter().max_by_key(|decision| decision.at_us).unwrap();
    let mut explained =
        json!(explanation::explain(&[0; 16], &last, registry.policies().get("wallet", "Pay").unwrap()));
    assert_eq!(explained["features"], json!({ "seen": 1, "mean": 1.0, "regular": false, "cents": 2 }));

    masking::mask(registry.mask_context(), &[], &mut explained);
    assert_eq!(
        explained["features"],
        json!({ "seen": 1, "mean": "****", "regular": false, "cents": "****" })
    );
}

#[test]
fn backtest_recomputes_columns_in_and_before_its_period() {
    let rule = "[[rule]]\nname = 'sum'\nwhen = 'past.map(p, p.earlier).sum() == 300'\naction = 'BLOCK'";
    let mut harness = Harness::new(&pack(rule, &[]));
    for id in 0..4 {
        harness.0.now_us += 1_000_000;
        call(&mut harness, "Pay", id, Some(1));
    }

    assert_eq!(harness.backtest(None, 0)["differing"], 0);

    let candidate = pack(rule, &[("\"seen\"", "'seen * 100'")]);
    for since_us in [0, harness.0.now_us - 1_500_000] {
        assert_eq!(harness.backtest(Some(&candidate), since_us)["differing"], 1);
    }
}

#[test]
fn test_cases_assert_features() {
    for (features, failure) in [
        ("seen = 0, mean = '?', regular = false, cents = 5.000001", None),
        ("seen = 1", Some("event 1: feature seen is 0, expected 1")),
        ("cents = 5.001", Some("event 1: feature cents is 5, expected 5.001")),
        ("sen = 0", Some("event 1: the policy has no feature or model sen; did you mean seen?")),
    ] {
        let mut pack = pack("", &[]);
        let case = format!(
            "[[case]]\nname = 'it'\n[[case.event]]\nat = '2026-03-02 10:00:00'\n\
             body = {{ user_id = 1, cents = 5 }}\nfeatures = {{ {features} }}"
        );

        pack.files.push(("pay.test.toml".into(), case));
        let outcomes = pack_tests::run(&Registry::new().pack(&pack).unwrap(), &pack).unwrap();
        assert_eq!(outcomes[0].failure.as_deref(), failure);
    }
}
