//! Tests of imported events, label times and reused event IDs.

use super::{
    operations::{DAY_US, NoProgress, small_scratch},
    *,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use tollgate_analysis::{
    HistorySnapshot,
    backtest::Backtest,
    import::{
        ImportEvents, ImportedEvent,
        RowStatus::{self, *},
    },
    mapping::PastEvent,
};
use tollgate_procedures::abort::Abort;
use tollgate_rules::runtime::labels::{EventLabel, Label, LabelReport};

/// Returns a pack whose rule matches unless `column` is the number of frauds known for `entity`.
fn counting(entity: &str, column: &str, settings: &str) -> PackDef {
    let schema = "CREATE TABLE e (k BIGINT NOT NULL, at TIMESTAMP NOT NULL, id BIGINT NOT NULL, live BIGINT,
            replayed BIGINT, shop BIGINT DEFAULT 0, action VARCHAR(8), label VARCHAR(8))
            USING TTL 500 DAYS ON COLUMN at;
        PARTITION TABLE e ON COLUMN k; CREATE INDEX of_k ON e (k, at); CREATE INDEX of_shop ON e (shop, at);";
    let policy = format!(
        "policy = 'p'\nentities = {{ u = 'k', s = 'shop' }}\notherwise = {{ action = 'PASS' }}
         [event]\ntable = 'e'\ntime = 'at'\ntime_mode = 'replay'\nid = 'id'\nlabel = 'label'\n{settings}
         [[rule]]\nname = 'r'\naction = 'BLOCK'
         when = \"{entity}.e.within('400d').filter(e, e.label == 'fraud').size() != {column}\""
    );

    PackDef { name: "p".into(), files: vec![("p.toml".into(), policy), ("schema.sql".into(), schema.into())] }
}

#[derive(Clone, Copy, Default)]
struct Payment {
    id: i64,
    customer: i64,
    day: i64,
    /// The number of frauds that the live decision and a backtest should see.
    live: i64,
    replayed: i64,
}

/// A database in which today is day 200.
struct Shop {
    database: Database,
    start_us: i64,
    policy: PolicyName,
}

impl Shop {
    fn new(pack: &PackDef) -> Shop {
        let database = operations::Harness::new(pack).0;
        let policy = PolicyName { pack: "p".into(), policy: "p".into() };
        Shop { start_us: database.now_us - 200 * DAY_US, database, policy }
    }

    fn time(&self, day: i64) -> i64 {
        self.start_us + day * DAY_US
    }

    fn import(&mut self, Payment { id, customer, day, live, replayed }: Payment, fraud_on: i64) -> RowStatus {
        let at_us = self.time(day);
        let label_known_us = Some(self.time(fraud_on));
        let mut values = [customer, id, live, replayed, 0].map(Value::BigInt).to_vec();
        values.insert(1, Value::Timestamp(at_us));

        let event = PastEvent {
            values,
            at_us,
            label: Some("fraud".into()),
            label_known_us,
            action: None,
            is_refusal: false,
            arrival: Default::default(),
        };
        let events = vec![
            ImportedEvent::new(self.database.registry().policies().get("p", "p").unwrap(), event).unwrap(),
        ];
        self.database.call_system(&ImportEvents { policy: self.policy.clone(), events }).unwrap().unwrap()[0]
            .status
    }

    fn decide(&mut self, Payment { id, customer, day, live, replayed }: Payment) -> Result<String, Abort> {
        Ok(self
            .database
            .call("p", (customer, Value::Timestamp(self.time(day)), id, live, replayed, 0))?
            .get("action"))
    }

    /// Checks the number of frauds that a new payment of customer 0 sees.
    #[track_caller]
    fn expect(&mut self, day: i64, live: i64) {
        self.database.now_us += 1000;
        let id = self.database.now_us;
        assert_eq!(self.decide(Payment { id, day, live, ..Payment::default() }).unwrap(), "PASS");
    }

    fn label(&mut self, id: i64, label: &str, day: Option<i64>) -> Result<LabelReport, Abort> {
        self.send(EventLabel {
            known_us: day.map(|day| self.time(day)),
            ..EventLabel::new(id.to_string(), Some(label))
        })
    }

    fn send(&mut self, label: EventLabel) -> Result<LabelReport, Abort> {
        self.database.call_system(&Label { policy: self.policy.clone(), column: None, labels: vec![label] })
    }

    fn backtest(&self, candidate: Option<&PackDef>) -> Result<Json, Abort> {
        let registry = self.database.registry();
        let change = candidate.map(|pack| SchemaChange::by_pack(registry, pack, 0).unwrap().0);
        let active = registry.policies();
        let candidate = change.as_ref().map(SchemaChange::after);
        let backtest = Backtest {
            pack: "p",
            active,
            candidate,
            reinstates: false,
            ranking: Default::default(),
            period: 0..i64::MAX,
        };

        Ok(json!(
            backtest.run(
                &HistorySnapshot::new(&self.database.read_snapshots(), small_scratch()),
                &mut NoProgress
            )?
        ))
    }
}

#[test]
fn label_can_leave_an_existing_one_unchanged() {
    let mut shop = Shop::new(&counting("u", "live", ""));
    shop.decide(Payment { id: 1, day: 199, ..Payment::default() }).unwrap();
    let mut send = |label, keeps_existing| {
        shop.send(EventLabel { keeps_existing, ..EventLabel::new("1", Some(label)) }).unwrap().kept
    };

    assert_eq!([send("fraud", true), send("genuine", true)], [0, 1]);
    shop.expect(200, 1);
}

#[test]
fn import_locks_only_the_partitions_of_its_events() {
    let mut shop = Shop::new(&counting("s", "live", ""));
    let at_us = shop.time(1);
    let ring = tollgate_schema::ring::Ring::new(4);
    let mut import = |customer: i64, id: i64| {
        let mut values = [customer, id, 0, 0, customer].map(Value::BigInt).to_vec();
        values.insert(1, Value::Timestamp(at_us));
        let event = PastEvent {
            values,
            at_us,
            label: None,
            label_known_us: None,
            action: None,
            is_refusal: false,
            arrival: Default::default(),
        };
        let event =
            ImportedEvent::new(shop.database.registry().policies().get("p", "p").unwrap(), event).unwrap();
        let expected = [ring.partition_of_int(customer), ring.partition_of_bytes(&event.id)];

        let call = ImportEvents { policy: shop.policy.clone(), events: vec![event] };
        let status = shop.database.call_system(&call).unwrap().unwrap()[0].status;
        (status, shop.database.last_held() == expected.into_iter().collect())
    };

    for id in 0..8 {
        assert_eq!(import(id, id), (Imported, true));
        assert_eq!(import(id, id), (Duplicate, true));
        assert_eq!(import(id + 1, id).0, Rejected, "the ID belongs to another customer");
    }
}

#[test]
fn import_computes_the_columns_that_read_only_the_event() {
    let settings = "columns = { twice = 'doubled', seen = 'u.e.size()' }\n[features]\ndoubled = 'id * 2'";
    let mut pack = counting("u", "live", settings);
    pack.files[1].1 = pack.files[1].1.replace("action", "twice BIGINT, seen BIGINT DEFAULT -1, action");

    let mut shop = Shop::new(&pack);
    assert_eq!(shop.import(Payment { id: 21, ..Payment::default() }, 1), Imported);
    assert_eq!(["twice", "seen"].map(|name| shop.database.table("e").column::<i64>(name)[0]), [42, -1]);
}

#[test]
fn decisions_and_backtests_see_the_labels_known_at_the_event_time() {
    const STEPS: usize = 240;

    for (seed, entity) in [(0, "u"), (1, "s"), (2, "u")] {
        let mut random = StdRng::seed_from_u64(seed);
        let mut shop = Shop::new(&counting(entity, "live", ""));
        let events = [(); STEPS].map(|()| (random.random_range(0..4), random.random_range(0..50_i64)));
        let is_imported = |step: usize| step.is_multiple_of(2);

        // An import labels its own event. A live decision is followed by a label for any event so far.
        let labels: Vec<_> = (0..STEPS)
            .map(|step| {
                let event = if is_imported(step) { step } else { random.random_range(0..=step) };
                (event, events[event].1 + random.random_range(0..12), is_imported(step) || random.random())
            })
            .collect();

        let order = |step: usize| (if is_imported(step) { events[step].1 } else { i64::MAX }, step);
        for (step, &(customer, day)) in events.iter().enumerate() {
            let counts = |other: usize, labels: &[(usize, i64, bool)]| {
                let latest = labels
                    .iter()
                    .filter(|label| label.0 == other && label.1 <= day)
                    .max_by_key(|label| label.1);
                (entity == "s" || events[other].0 == customer) && latest.is_some_and(|label| label.2)
            };
            let live = (0..step).filter(|other| counts(*other, &labels[..step])).count() as i64;
            let replayed = (0..STEPS)
                .filter(|other| order(*other) < order(step) && counts(*other, &labels))
                .count() as i64;
            let payment = Payment { id: step as i64, customer, day, live, replayed };
            let (event, known, is_fraud) = labels[step];

            if is_imported(step) {
                assert_eq!([(); 2].map(|()| shop.import(payment, known)), [Imported, Duplicate]);
            } else {
                assert_eq!(shop.decide(payment).unwrap(), "PASS", "seed {seed}, step {step}");
                shop.label(event as i64, if is_fraud { "fraud" } else { "ok" }, Some(known)).unwrap();
            }
        }

        for (candidate, decisions) in [(None, STEPS / 2), (Some(counting(entity, "replayed", "")), STEPS)] {
            let after = &shop.backtest(candidate.as_ref()).unwrap()["policies"][0]["after"];
            assert_eq!(json!([after["decisions"], after["declined"]["hits"]]), json!([decisions, 0]));
        }

        let wrong = shop.backtest(Some(&counting(entity, "replayed + 1", ""))).unwrap();
        assert_eq!(wrong["policies"][0]["after"]["declined"]["hits"], STEPS);
    }
}

#[test]
fn corrections_apply_and_survive_a_repeated_import() {
    let mut shop = Shop::new(&counting("u", "live", ""));
    let payment = Payment::default();
    shop.import(payment, 7);
    shop.expect(10, 1);

    shop.import(payment, 14);
    shop.expect(10, 0);
    shop.expect(14, 1);

    shop.label(0, "ok", None).unwrap();
    shop.import(payment, 14);
    shop.expect(20, 0);

    shop.label(0, "fraud", None).unwrap();
    shop.expect(1, 1);

    shop.label(0, "fraud", Some(201)).unwrap();
    shop.expect(200, 0);
    shop.database.now_us += DAY_US;
    shop.expect(201, 1);

    for (day, problem) in [(-1, "before the event"), (900, "in the future")] {
        assert!(shop.label(0, "fraud", Some(day)).unwrap_err().to_string().contains(problem));
    }

    assert_eq!(shop.backtest(None).unwrap()["policies"][0]["differing"], 0);
}

#[test]
fn loaded_rows_are_reported_until_an_import_adopts_them() {
    let pack = counting("u", "live", "");
    let payment = Payment::default();
    let mut shop = Shop::new(&pack);
    shop.database.call("E.insert", (0, Value::Timestamp(shop.time(0)), 0, 0, 0, 0, "PASS", "fraud")).unwrap();
    assert!(shop.backtest(Some(&pack)).unwrap_err().to_string().contains("rules import"));

    shop.expect(1, 1);
    assert!(shop.backtest(Some(&pack)).unwrap()["warnings"].to_string().contains("without a decision: 1"));
    assert_eq!(shop.import(Payment { live: 9, ..payment }, 7), Rejected);
    assert_eq!(shop.import(payment, 7), Adopted);
    assert_eq!(shop.import(Payment { id: 1, day: -301, ..payment }, 7), Expired);
    assert!((1..9).all(|customer| shop.import(Payment { customer, ..payment }, 7) == Rejected));
    assert!(shop.decide(payment).unwrap_err().to_string().contains("imported"));

    shop.expect(6, 0);
    shop.expect(7, 1);
    let verified = shop.backtest(None).unwrap();
    assert_eq!(json!([verified["policies"][0]["differing"], verified["warnings"]]), json!([0, []]));
}

#[test]
fn reused_id_is_rejected_or_resolved_by_the_customer_key() {
    for (entity, settings, is_unique) in [("s", "", true), ("u", "global_ids = true", true), ("u", "", false)]
    {
        let mut shop = Shop::new(&counting(entity, "live", settings));
        let accepted =
            (0..12).filter(|&customer| shop.decide(Payment { customer, ..Payment::default() }).is_ok());
        assert_eq!(accepted.count() == 1, is_unique);
        assert_eq!(shop.label(0, "fraud", None).unwrap().ambiguous.is_empty(), is_unique);

        let label = |key: &str| EventLabel { key: Some(key.into()), ..EventLabel::new("0", Some("fraud")) };
        assert_eq!(["0", "99"].map(|key| shop.send(label(key)).unwrap().unknown.len()), [0, 1]);

        shop.expect(1, 1);
        assert_eq!(shop.database.table("e").column::<Option<String>>("label").iter().flatten().count(), 1);
    }
}
