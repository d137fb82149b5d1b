//! Tests that erasures and analyses read only the disk rows that they need, and still find all of them.

use super::operations::{DAY_US, Harness, NoProgress, small_scratch};
use tollgate_analysis::{HistorySnapshot, backtest::Backtest, report};
use tollgate_casework::{
    comments::{CommentAdd, Subject},
    search::{
        cells::{self, Measure},
        indexer::{CountStep, IndexStep, STEP_WORK},
    },
};
use tollgate_procedures::builtin::tables::TollgateRollupsRef;
use tollgate_registry::schema_change::SchemaChange;
use tollgate_rules::runtime::retention;
use tollgate_schema::{catalog::PackDef, value::Value};
use tollgate_storage::tier::{FlushOptions, MemoryDisk, SegmentCache};

const EVENTS: i64 = 300;

const SCHEMA: &str = "
    CREATE TABLE pays (card BIGINT NOT NULL, shop BIGINT NOT NULL, id BIGINT, at TIMESTAMP NOT NULL,
        label VARCHAR(8)) USING TTL 400 DAYS ON COLUMN at;
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX of_card ON pays (card, at);
    CREATE INDEX of_shop ON pays (shop, at);
    CREATE PROCEDURE Move AS UPDATE pays SET at = ? WHERE card = ?;
    CREATE PROCEDURE Remove AS DELETE FROM pays WHERE card = ?;
    CREATE PROCEDURE Anonymize AS UPDATE pays SET shop = -1 WHERE shop = ?;";

const POLICY: &str = r#"
    policy = 'pay'
    event = { table = 'pays', time = 'at', id = 'id', label = 'label', time_mode = 'replay' }
    entities = { buyer = 'card', seller = 'shop' }
    otherwise.action = 'PASS'
    [[rule]]
    name = 'busy'
    when = 'seller.pays.within("3d").size() >= 2'
    action = 'STOP'"#;

struct Fixture {
    harness: Harness,
    pack: PackDef,
    disk: MemoryDisk,
}

impl Fixture {
    /// Creates one payment per day, each with its own card. Ten consecutive payments share a shop.
    fn new() -> Fixture {
        let files = [("pay.toml", POLICY), ("schema.sql", SCHEMA)];
        let files = files.map(|(name, text)| (name.to_string(), text.to_string())).into();
        let pack = PackDef { name: "p".to_string(), files };

        let mut fixture = Fixture { harness: Harness::new(&pack), pack, disk: MemoryDisk::default() };
        for card in 0..EVENTS {
            fixture.harness.0.now_us += DAY_US;
            fixture.pay(card, card / 10, 0);
        }
        fixture
    }

    fn pay(&mut self, card: i64, shop: i64, age_us: i64) {
        let at = Value::Timestamp(self.harness.0.now_us - age_us);
        self.harness.0.call("pay", (card, shop, card, at)).unwrap();
    }

    /// Runs the indexer, and returns the number of decisions and of frauds in the daily totals.
    fn totals(&mut self) -> [i64; 2] {
        // Small steps fill several key blocks.
        let database = &mut self.harness.0;
        database.now_us += 1_000_000;
        for partition in 0..database.stores_mut().len() {
            while database.call_system_in(partition, &IndexStep { work: 64 }).unwrap() {}
        }

        let table = database.catalog().find("TOLLGATE_ROLLUPS").unwrap();
        let mut totals = [0; 2];
        for row in database.stores_mut().iter().flat_map(|store| store.scan(table)) {
            let row = TollgateRollupsRef::from(row.row());
            for cell in cells::decode(row.cells()).unwrap().iter() {
                if row.width_us() == DAY_US && cell.measure == Measure::Decisions {
                    totals[0] += cell.count;
                    totals[1] += cell.count * i64::from(cell.is_fraud == Some(true));
                }
            }
        }
        totals
    }

    fn flush(&mut self) {
        let catalog = self.harness.0.catalog();
        let tables = (0..).zip(&catalog.tables).filter(|(_, table)| {
            ["PAYS", "KEY_BLOCKS", "COMMENT"].iter().any(|part| table.name.contains(part))
        });
        let tables = &tables.map(|(id, _)| id).collect();
        for store in self.harness.0.stores_mut() {
            let options = FlushOptions { tables, bytes_min: 0, cache: &SegmentCache::new(0) };
            store.release_to(store.mark());
            assert!(store.install(store.freeze().flush(options, &mut self.disk).unwrap()));
        }
    }

    /// Erases a subject from disk, checks the number of erased decisions, and returns the number of reads.
    fn erase(&mut self, subject: (&str, &str), decisions: usize) -> u64 {
        self.flush();
        let count = self.harness.0.table("TOLLGATE_DECISIONS").rows.len();

        let before = self.disk.reads();
        self.harness.erase(&self.pack, subject);
        let reads = self.disk.reads() - before;

        assert_eq!(count - self.harness.0.table("TOLLGATE_DECISIONS").rows.len(), decisions, "{subject:?}");
        reads
    }
}

#[test]
fn erasure_reads_only_the_rows_of_its_subject() {
    let mut fixture = Fixture::new();
    fixture.pay(1000, 1000, 0);
    fixture.harness.0.call("pay.label", (7, "fraud")).unwrap();
    fixture.totals();

    for subject in [("buyer", "7"), ("seller", "1000")] {
        let reads = fixture.erase(subject, 1);
        assert!(reads < EVENTS as u64 / 2, "{subject:?}: {reads} reads");
    }
    assert!(fixture.harness.0.table("TOLLGATE_LABELS").rows.is_empty());
    assert_eq!(fixture.harness.0.table("PAYS").rows.len(), EVENTS as usize - 1);
}

#[test]
fn erasure_of_a_large_subject_spans_several_transactions() {
    let mut fixture = Fixture::new();
    for card in 1000..1200 {
        fixture.pay(card, 1000, 0);
    }
    fixture.erase(("seller", "1000"), 200);
}

#[test]
fn erasure_finds_decisions_whose_rows_were_edited() {
    for (procedure, entity, decisions) in [("Remove", "buyer", 1), ("Anonymize", "seller", 10)] {
        let mut fixture = Fixture::new();
        fixture.harness.0.call(procedure, (7,)).unwrap();
        fixture.totals();

        let reads = fixture.erase(("buyer", "200"), 1);
        assert!(reads < EVENTS as u64 / 2, "{reads} reads");
        fixture.erase((entity, "7"), decisions);
    }
}

#[test]
fn erasure_finds_decisions_from_before_a_change_of_the_event_id() {
    let mut fixture = Fixture::new();
    fixture.pay(1000, 1000, DAY_US);

    fixture.pack.files[0].1 =
        POLICY.replace("id = 'id', label = 'label', time_mode = 'replay'", "time_mode = 'arrival'");
    fixture.harness.deploy(&fixture.pack);
    fixture.totals();
    fixture.erase(("buyer", "1000"), 1);
}

#[test]
fn erasure_finds_decisions_whose_rows_have_expired() {
    let mut fixture = Fixture::new();
    fixture.pay(1000, 1000, 500 * DAY_US);

    let cutoff_us = fixture.harness.0.now_us - 400 * DAY_US;
    for store in fixture.harness.0.stores_mut() {
        let table = store.catalog().find("PAYS").unwrap();
        assert!(store.expire(table, cutoff_us, 100).is_complete);
    }

    fixture.totals();
    assert!(fixture.erase(("buyer", "1000"), 1) < EVENTS as u64 / 2);
}

#[test]
fn analyses_read_only_their_period_and_its_windows() {
    let analyze = |Fixture { harness: Harness(database), pack, .. }: &Fixture| {
        let snapshots = database.read_snapshots();
        let history = HistorySnapshot::new(&snapshots, small_scratch());
        let active = database.registry().policies();
        let period = database.now_us - 105 * DAY_US..database.now_us - 102 * DAY_US;
        let (change, _) = SchemaChange::by_pack(database.registry(), pack, 0).unwrap();

        let backtests = [None, Some(change.after())].map(|candidate| {
            let backtest = Backtest {
                pack: "p",
                active,
                candidate,
                reinstates: false,
                period: period.clone(),
                ranking: Default::default(),
            };
            backtest.run(&history, &mut NoProgress).unwrap()
        });
        let report =
            report::run(&history, active, "p", &period, &Default::default(), &mut NoProgress).unwrap();
        serde_json::json!([backtests, report])
    };

    let mut fixture = Fixture::new();
    let expected = analyze(&fixture);
    fixture.flush();

    let before = fixture.disk.reads();
    assert_eq!(analyze(&fixture), expected);
    assert!(fixture.disk.reads() - before < EVENTS as u64, "{} reads", fixture.disk.reads() - before);
}

#[test]
fn erasure_counts_decisions_and_labels_that_the_indexer_has_not_reached() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.totals(), [EVENTS, 0]);

    fixture.pay(1000, 0, 0);
    fixture.pay(1001, 0, 0);
    for id in [7, 1000] {
        fixture.harness.0.call("pay.label", (id, "fraud")).unwrap();
    }

    fixture.erase(("seller", "0"), 12);
    assert_eq!(fixture.totals(), [EVENTS + 2, 2]);
}

#[test]
fn expiry_spares_decisions_that_the_indexer_has_not_reached() {
    let mut fixture = Fixture::new();
    fixture.totals();
    fixture.pay(1000, 0, 500 * DAY_US);

    let table = fixture.harness.0.catalog().find("TOLLGATE_DECISIONS_OF_PAYS").unwrap();
    let now_us = fixture.harness.0.now_us;
    for store in fixture.harness.0.stores_mut() {
        let cutoff_us = retention::uncounted_cutoff(store, table).unwrap_or(now_us);
        assert!(store.expire(table, cutoff_us, 1000).is_complete);
    }

    assert_eq!(fixture.totals(), [EVENTS + 1, 0]);
    assert!(
        fixture
            .harness
            .0
            .stores_mut()
            .iter()
            .all(|store| retention::uncounted_cutoff(store, table).is_none())
    );
}

#[test]
fn expiry_waits_for_the_first_count_but_not_for_a_full_step() {
    let mut fixture = Fixture::new();
    let database = &mut fixture.harness.0;
    let table = database.catalog().find("TOLLGATE_DECISIONS_OF_PAYS").unwrap();

    for partition in 0..database.stores_mut().len() {
        assert!(retention::uncounted_cutoff(&database.stores_mut()[partition], table).is_some());
        database.call_system_in(partition, &CountStep { work: STEP_WORK }).unwrap();
        assert!(retention::uncounted_cutoff(&database.stores_mut()[partition], table).is_none());
    }
    assert_eq!(fixture.totals(), [EVENTS, 0]);
}

#[test]
fn erasure_finds_decisions_from_before_their_entity_was_declared() {
    let mut fixture = Fixture::new();
    fixture.totals();
    fixture.pack.files[0].1 = POLICY.replace("seller = 'shop'", "seller = 'shop', receipt = 'id'");
    fixture.harness.deploy(&fixture.pack);
    let unindexed = fixture.erase(("receipt", "7"), 1);

    fixture.totals();
    let indexed = fixture.erase(("receipt", "8"), 1);
    assert!(indexed + EVENTS as u64 / 2 < unindexed, "{indexed} and {unindexed} reads");
}

#[test]
fn erasure_reads_only_the_comments_that_may_mention_its_subject() {
    let mut fixture = Fixture::new();
    fixture.totals();
    for card in 50_000..50_000 + EVENTS {
        let subject = Subject::entity("buyer", &card.to_string());
        let text = format!("knows {}.", card + 1);
        let add = CommentAdd { subject, author: "ann".into(), text, is_masked: false };
        fixture.harness.0.call_system(&add).unwrap();
    }

    let counts = |fixture: &Fixture| {
        ["TOLLGATE_COMMENTS", "TOLLGATE_COMMENT_WORDS"]
            .map(|table| fixture.harness.0.table(table).rows.len() as i64)
    };
    let reads = fixture.erase(("buyer", "50007"), 0);
    assert!(reads < EVENTS as u64 / 2, "{reads} reads");
    assert_eq!(counts(&fixture), [EVENTS - 2, 2 * (EVENTS - 2)]);

    // Comments that are older than the word index are scanned.
    fixture.harness.0.now_us += 500 * DAY_US;
    fixture.erase(("buyer", "50100"), 0);
    assert_eq!(counts(&fixture), [EVENTS - 4, 2 * (EVENTS - 4)]);
}

#[test]
fn label_of_a_moved_row_in_a_large_history_needs_an_index() {
    let Harness(mut database) = Fixture::new().harness;
    database.call("Move", (Value::Timestamp(database.now_us), 7)).unwrap();
    for id in EVENTS..EVENTS + 2_000 {
        database.call("PAYS.insert", (7, 0, id, Value::Timestamp(database.next_us()), Value::Null)).unwrap();
    }

    let error = database.call("pay.label", (7, "fraud")).map(drop).unwrap_err().to_string();
    let (_, remedy) = error.split_once("; add ").expect(&error);
    database.change(SchemaChange::by_ddl(database.registry(), remedy, database.now_us).unwrap().0);
    assert_eq!(database.call("pay.label", (7, "fraud")).unwrap().get::<i64>("modified_tuples"), 1);
}
