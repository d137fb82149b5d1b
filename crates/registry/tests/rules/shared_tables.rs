//! Tests of policies that store their events in the same table.

use super::{
    operations::{DAY_US, Harness, NoProgress, small_scratch},
    *,
};
use tollgate_analysis::{HistorySnapshot, backtest::Backtest};
use tollgate_rules::runtime::labels::{EventLabel, Label};
use tollgate_storage::typed::Access;

const SCHEMA: &str = "CREATE TABLE pays (who BIGINT NOT NULL, id VARCHAR(9) NOT NULL, cents BIGINT,
        at TIMESTAMP NOT NULL, action VARCHAR(9), label VARCHAR(9),
        tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN, tollgate_result INTEGER HIDDEN)
        USING TTL 30 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN who;
    CREATE INDEX pays_in_order ON pays (who, at);
    CREATE INDEX pays_by_id ON pays (id);";

/// The settings of `[event]` that change how decisions are found.
const SETTINGS: [&str; 3] = ["", "global_ids = true", "store = 'flagged'"];

/// Returns a pack with one policy of the same name, which blocks amounts above `limit`.
fn limit(name: &str, limit: i64, settings: &str) -> PackDef {
    let policy = format!(
        "policy = '{name}'
        entities = {{ payer = 'who' }}
        otherwise = {{ action = 'PASS' }}
        rule = [{{ name = 'large', when = 'cents > {limit}', action = 'BLOCK' }}]
        [event]
        table = 'pays'
        time = 'at'
        id = 'id'
        label = 'label'
        {settings}"
    );
    PackDef { name: name.into(), files: vec![("p.toml".into(), policy)] }
}

/// A database in which `orders` passes the amount that `payouts` blocks.
struct Shop {
    harness: Harness,
    at_us: i64,
}

impl Shop {
    /// Returns a shop without `payouts`.
    fn new(settings: &str, ddl: &str) -> Shop {
        let mut orders = limit("orders", 1000, settings);
        orders.files.push(("schema.sql".into(), format!("{SCHEMA}{ddl}")));
        let harness = Harness::new(&orders);
        Shop { at_us: harness.0.now_us, harness }
    }

    fn with_payouts(settings: &str, ddl: &str) -> Shop {
        let mut shop = Shop::new(settings, ddl);
        shop.harness.deploy(&limit("payouts", 500, settings));
        shop
    }

    /// Returns the action, or else the error.
    fn send(&mut self, policy: &str, who: i64, id: &str, cents: i64) -> String {
        let answer = self.harness.0.call(policy, (who, id, cents, Value::Timestamp(self.at_us)));
        answer.map_or_else(|error| error.to_string(), |answer| answer.get("action"))
    }

    fn alter(&mut self, ddl: &str) {
        let database = &mut self.harness.0;
        database.change(SchemaChange::by_ddl(database.registry(), ddl, database.now_us).unwrap().0);
    }

    /// Returns the actions of the rows that have a label.
    fn labeled(&self) -> Vec<String> {
        let table = self.harness.0.table("pays");
        let rows = table.column::<String>("action").into_iter().zip(table.column::<Option<String>>("label"));
        rows.filter_map(|(action, label)| label.and(Some(action))).collect()
    }

    fn label(&mut self, policy: &str, label: EventLabel) {
        let policy = PolicyName { pack: policy.into(), policy: policy.into() };
        let report =
            self.harness.0.call_system(&Label { policy, column: None, labels: vec![label] }).unwrap();
        assert!(report.unknown.is_empty() && report.ambiguous.is_empty());
    }
}

#[test]
fn each_policy_decides_an_id_once() {
    for settings in SETTINGS {
        // The first decision precedes the second policy.
        let mut shop = Shop::new(settings, "");
        assert_eq!(shop.send("orders", 1, "a", 900), "PASS");
        shop.harness.deploy(&limit("payouts", 500, settings));

        for _ in 0..2 {
            assert_eq!(shop.send("payouts", 1, "a", 900), "BLOCK", "{settings}");
            assert_eq!(shop.send("orders", 1, "a", 900), "PASS", "{settings}");
            assert_eq!(shop.send("payouts", 1, "b", 5), "PASS", "{settings}");
            assert_eq!(shop.send("orders", 1, "b", 6), "PASS", "{settings}");
            assert_eq!(shop.harness.0.table("pays").rows.len(), 4, "{settings}");
        }
        assert!(shop.send("payouts", 1, "a", 901).contains("already decided with a different cents"));

        shop.alter("DROP PACK orders");
        assert_eq!(shop.send("payouts", 1, "a", 900), "BLOCK", "{settings}");
        assert_eq!(shop.harness.0.table("pays").rows.len(), 4, "{settings}");
    }
}

#[test]
fn retry_is_recognized_after_the_first_decision_is_gone() {
    let mut shop = Shop::with_payouts("", "");
    shop.send("orders", 1, "a", 900);
    shop.send("payouts", 1, "a", 900);

    let database = &mut shop.harness.0;
    let decisions = database.registry().policies().get("orders", "orders").unwrap().sources.records.decisions;
    let first = [Value::Varbinary(decision_id("PAYS", "a").to_vec())];
    tollgate_storage::dynamic::delete(database.partition_of(1).store_mut(), decisions, &first).unwrap();
    assert_eq!(database.stored_decisions().len(), 1);

    assert_eq!(shop.send("payouts", 1, "a", 900), "BLOCK");
    assert_eq!(shop.harness.0.table("pays").rows.len(), 2);
}

#[test]
fn renamed_policy_answers_the_retries_of_its_table() {
    let mut shop = Shop::new("", "");
    shop.send("orders", 1, "a", 900);
    shop.alter("DROP PACK orders");
    shop.harness.deploy(&limit("sales", 500, ""));

    assert_eq!(shop.send("sales", 1, "a", 900), "PASS");
    assert_eq!(shop.harness.0.table("pays").rows.len(), 1);
}

#[test]
fn unique_key_refuses_the_event_of_the_second_policy() {
    let mut shop = Shop::with_payouts("", "ALTER TABLE pays ADD PRIMARY KEY (who, id);");
    assert_eq!(shop.send("orders", 1, "a", 900), "PASS");
    assert!(shop.send("payouts", 1, "a", 900).contains("a unique key of PAYS allows no second row"));
    assert_eq!(shop.send("payouts", 1, "b", 900), "BLOCK");
}

#[test]
fn label_reaches_every_row_of_the_event_and_no_other_customer() {
    for (settings, delay_us) in SETTINGS.into_iter().zip([None, Some(DAY_US), None]) {
        let mut shop = Shop::with_payouts(settings, "");
        let fraud = |id| EventLabel { delay_us, ..EventLabel::new(id, Some("fraud")) };
        for (policy, who, id) in
            [("orders", 1, "a"), ("payouts", 1, "a"), ("orders", 1, "b"), ("payouts", 2, "b")]
        {
            shop.send(policy, who, id, 900);
        }

        shop.label("payouts", fraud("b"));
        assert_eq!(shop.labeled(), ["BLOCK"], "{settings}");
        shop.label("payouts", fraud("a"));
        assert_eq!(shop.labeled(), ["BLOCK", "PASS", "BLOCK"], "{settings}");
        shop.label("orders", EventLabel::new("a", None));
        assert_eq!(shop.labeled(), ["BLOCK"], "{settings}");
    }
}

#[test]
fn backtest_replays_the_second_decision_with_its_label() {
    let mut shop = Shop::with_payouts("", "");
    shop.send("orders", 1, "a", 900);
    shop.send("payouts", 1, "a", 900);
    shop.label("orders", EventLabel::new("a", Some("fraud")));

    let database = &shop.harness.0;
    let backtest = Backtest {
        pack: "payouts",
        active: database.registry().policies(),
        candidate: None,
        reinstates: false,
        ranking: Default::default(),
        period: 0..i64::MAX,
    };
    let result =
        backtest.run(&HistorySnapshot::new(&database.read_snapshots(), small_scratch()), &mut NoProgress);

    let result = serde_json::json!(result.unwrap().policies[0]);
    let counts = [&result["differing"], &result["after"]["decisions"], &result["after"]["frauds"]];
    assert_eq!(counts, [0, 1, 1], "{result}");
}
