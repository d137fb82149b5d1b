//! Tests of control groups, and of the metrics of events whose outcome is unknown.

use super::{
    operations::{Harness, MINUTE_US, NoProgress, small_scratch},
    *,
};
use serde_json::{Value as Json, json};
use tollgate_analysis::{
    HistorySnapshot,
    backtest::Backtest,
    groups::{GroupOrder, Groups},
    report,
};
use tollgate_casework::search::{
    fields::{FieldFilter, PolicyScope},
    filter::{Filter, LATEST_US},
    merge::{Position, Probe},
    scan::DecisionSearch,
};
use tollgate_rules::runtime::labels::{EventLabel, Label};
use tollgate_schema::timestamp::MICROS_PER_DAY;

const SCHEMA: &str = "
    CREATE TABLE pays (id BIGINT NOT NULL, card BIGINT NOT NULL, units BIGINT, kind VARCHAR(8),
        at TIMESTAMP DEFAULT NOW NOT NULL, action VARCHAR(8), label VARCHAR(16));
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX pays_by_card ON pays (card, at);";

const POLICY: &str = "
    policy = 'pay'
    event = { table = 'pays', time = 'at', id = 'id', label = 'label', money = 'units', label_delay = '7d' }
    entities = { buyer = 'card' }
    lists.blocked = { of = 'kind', first = ['listed'] }
    otherwise.action = 'PASS'
    rule = [
        { name = 'risky', action = 'DENY', when = \"kind != 'plain' && kind != 'odd'\", customer = 'Declined' },
        { name = 'listed', action = 'DENY', when = 'kind in lists.blocked' },
        { name = 'embargo', action = 'DENY', precedence = 'final', when = \"kind == 'embargo'\" },
        { name = 'odd', action = 'HOLD', when = \"kind == 'odd'\" },
        { name = 'again', action = 'HOLD', when = \"buyer.pays.exists(p, p.action == 'PASS' && p.kind == 'risky')\" },
    ]";

fn pack(control: &str) -> PackDef {
    let files =
        vec![("pay.toml".into(), format!("{POLICY}\n{control}")), ("schema.sql".into(), SCHEMA.into())];
    PackDef { name: "p".into(), files }
}

struct Shop {
    database: Database,
    ids: std::ops::RangeFrom<i64>,
}

impl Shop {
    fn new(control: &str) -> Shop {
        Shop::with(&pack(control))
    }

    fn with(pack: &PackDef) -> Shop {
        let mut harness = Harness(Database::new(Registry::new().with_factory(tollgate_casework::PROCEDURES)));
        harness.deploy(pack);
        Shop { database: harness.0, ids: 1.. }
    }

    /// Returns the ID of the payment if it is accepted.
    fn pay(&mut self, card: i64, units: i64, kind: &str) -> Option<i64> {
        let id = self.ids.next().unwrap();
        let answer = self.database.call("pay", (id, card, units, kind)).unwrap();
        (answer.get::<String>("action") == "PASS").then_some(id)
    }

    fn passes(&mut self, cards: std::ops::Range<i64>, units: i64, kind: &str) -> usize {
        cards.filter_map(|card| self.pay(card, units, kind)).count()
    }

    fn charge_back(&mut self, id: i64) {
        let policy = PolicyName { pack: "p".into(), policy: "pay".into() };
        let labels = vec![EventLabel::new(id.to_string(), Some("fraud"))];
        self.database.call_system(&Label { policy, column: None, labels }).unwrap();
    }

    /// Returns the decisions grouped by `kind`, largest group first.
    fn groups(&mut self) -> Json {
        let scopes = vec![PolicyScope { pack: "p".into(), policy: "pay".into(), rulesets: None }];
        let fields = Some(FieldFilter { conditions: Vec::new(), group_by: Some("kind".into()), scopes });
        let filter = Filter { fields, ..Filter::default() };

        let mut groups = Groups::new(self.database.next_us());
        for partition in 0..4 {
            let before = Position::start_of(LATEST_US);
            let probe = Probe { filter: filter.clone(), partition, before, limit: 1 << 20, work: 1 << 20 };
            for hit in self.database.call_system_in(partition.into(), &DecisionSearch { probe }).unwrap().hits
            {
                groups.add(self.database.registry().policies(), hit).unwrap();
            }
        }

        json!(groups.top(GroupOrder::Decisions, 9))
    }

    /// Returns the report and the verification of the policy.
    fn results(&self) -> [Json; 2] {
        let snapshots = self.database.read_snapshots();
        let snapshot = HistorySnapshot::new(&snapshots, small_scratch()).taken_at(self.database.next_us());
        let active = self.database.registry().policies();
        let period = 0..i64::MAX;

        let report = report::run(&snapshot, active, "p", &period, &Default::default(), &mut NoProgress);
        let backtest = Backtest {
            pack: "p",
            active,
            candidate: None,
            reinstates: false,
            ranking: Default::default(),
            period,
        };
        let backtest = backtest.run(&snapshot, &mut NoProgress);
        [json!(report.unwrap().policies[0]), json!(backtest.unwrap().policies[0])]
    }
}

#[test]
fn unlabeled_events_are_unknown_unless_they_were_accepted_long_ago() {
    let mut shop = Shop::new("");
    let fraud = shop.pay(1, 5, "plain").unwrap();
    shop.charge_back(fraud);
    assert_eq!(
        shop.passes(2..5, 5, "plain") + shop.passes(5..205, 5, "risky") + shop.passes(1..3, 5, "odd"),
        3
    );

    shop.database.now_us += 7 * MICROS_PER_DAY + MINUTE_US;
    shop.pay(9, 5, "plain");

    let [report, backtest] = shop.results();
    for performance in [&report["all"], &backtest["after"]] {
        assert_eq!(performance["unknown"], json!({ "stopped": 200, "in_review": 2, "recent": 1 }));
        assert_eq!([&performance["frauds"], &performance["genuine"]], [1, 3]);
        assert!(
            performance["declined"]["precision"].is_null() && performance["declined"]["recall"].is_null()
        );
    }
    assert_eq!(report["idle_rules"], json!(["listed", "again"]));
}

#[test]
fn control_group_estimates_the_precision_of_declines() {
    let mut shop = Shop::new("control = { percent = 10, max_amount = 100, a_day = 10000 }");

    // Four in five declines are fraud, and so are 400 accepted payments: the recall is 0.8.
    for card in 0..2400 {
        let kind = if card < 2000 { "risky" } else { "plain" };
        if let Some(id) = shop.pay(card, 100, kind).filter(|_| card >= 400) {
            shop.charge_back(id);
        }
    }

    // This rule reads the action, so a replay must let the same events through.
    assert!((1600..1900).contains(&shop.passes(0..2000, 1, "plain")));
    shop.database.now_us += 8 * MICROS_PER_DAY;

    let [report, backtest] = shop.results();
    assert_eq!((&backtest["differing"], &backtest["changes"]), (&json!(0), &json!([])));
    assert_eq!(backtest["after"]["rules"], report["all"]["rules"]);
    assert_eq!(backtest["scores"], report["scores"]);

    let rule =
        report["all"]["rules"].as_array().unwrap().iter().find(|rule| rule["rule"] == "risky").unwrap();
    let passed = report["all"]["control_group"]["decisions"].as_u64().unwrap();
    assert!(
        (160..240).contains(&passed) && rule["hits"] == 2000 && rule["unknown"] == 2000 - passed,
        "{rule}"
    );
    for metric in ["precision", "recall"] {
        let [low, high] = [0, 1].map(|end| rule[format!("{metric}_interval")][end].as_f64().unwrap());
        assert!(low < 0.8 && 0.8 < high && high - low < 0.15, "{metric}: {rule}");
    }

    // The rule matches exactly the events of one group.
    let group = shop.groups()[1].take();
    assert_eq!(json!([group["value"], group["declined"]]), json!(["risky", 2000 - passed]));
    for (name, value) in group["accuracy"].as_object().unwrap() {
        assert_eq!(*value, rule[name], "{name}");
    }
}

#[test]
fn only_small_ordinary_declines_pass_and_only_within_the_budget() {
    let mut shop = Shop::new("control = { percent = 50, max_amount = 100, a_day = 7 }");
    for (units, kind) in [(101, "risky"), (5, "listed"), (5, "embargo"), (5, "odd")] {
        assert_eq!(shop.passes(0..60, units, kind), 0, "{units} {kind}");
    }

    assert_eq!(shop.passes(100..300, 5, "risky"), 7);
    shop.database.now_us += MICROS_PER_DAY;
    assert_eq!(shop.passes(300..500, 5, "risky"), 7);
}

#[test]
fn default_decline_is_never_bypassed() {
    let mut pack = pack("control = { percent = 50, max_amount = 100, a_day = 99, action = 'PASS' }");
    pack.files[0].1 = pack.files[0].1.replace("otherwise.action = 'PASS'", "otherwise.action = 'DENY'");
    pack.files[0].1 =
        pack.files[0].1.replace("name = 'odd', action = 'HOLD'", "name = 'odd', action = 'PASS'");

    let mut shop = Shop::with(&pack);
    assert_eq!(shop.passes(0..60, 5, "plain"), 0);
    assert!(shop.passes(0..60, 5, "risky") > 10);
}

#[test]
fn retrying_neither_repeats_the_draw_nor_a_pass() {
    let mut shop = Shop::new("control = { percent = 50, max_amount = 100, a_day = 10000 }");
    assert!((30..70).contains(&shop.passes(0..100, 5, "risky")));
    for units in 5..10 {
        assert_eq!(shop.passes(0..100, units, "risky"), 0);
    }
}

#[test]
fn unsuitable_control_group_gets_the_remedy() {
    let valid = "control = { percent = 5, max_amount = 100, a_day = 9 }";
    for (from, to, error) in [
        ("percent = 5", "percent = 0", "must be from 0.01 to 50"),
        ("max_amount = 100", "max_amount = nan", "non-negative amount"),
        (", a_day = 9", "", "a_day"),
        (", money = 'units'", "", "needs `money`"),
        ("otherwise.action = 'PASS'", "otherwise.action = 'HOLD'", "needs an `action` that accepts"),
    ] {
        let mut pack = pack(valid);
        pack.files[0].1 = pack.files[0].1.replace(from, to);
        let found = format!("{:?}", check_pack(&Registry::new(), &pack).map(drop));
        assert!(found.contains(error), "{found}");
    }
}
