//! A policy that stores only its flagged decisions must behave like one that stores all, whoever calls it.

use super::{
    operations::{Harness, MINUTE_US, NoProgress, small_scratch},
    *,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use tollgate_analysis::{HistorySnapshot, backtest::Backtest, report};
use tollgate_casework::{
    histories::EventFind,
    search::{
        EventSearch, cells,
        filter::{EntityFilter, Filter, LATEST_US},
        indexer::IndexStep,
        merge::{Position, Probe},
        totals::{TotalsQuery, TotalsRead},
    },
};
use tollgate_procedures::{Abort, MultiTx, Procedure, callee::Fields, parameter::Timestamp};
use tollgate_rules::runtime::labels::{EventLabel, Label};
use tollgate_schema::record::decode_row;

const SCHEMA: &str = "
    CREATE TABLE pays (id BIGINT NOT NULL, card BIGINT NOT NULL, shop BIGINT, at TIMESTAMP NOT NULL,
        cents BIGINT, action VARCHAR(8), label VARCHAR(16),
        tollgate_arrival TIMESTAMP DEFAULT NOW HIDDEN, tollgate_result INTEGER HIDDEN);
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX pays_by_card ON pays (card, at);
    CREATE INDEX pays_by_shop ON pays (shop, at);
    CREATE INDEX pays_by_id ON pays (id);";

fn pays(store: &str, entity: &str, limit: u32) -> PackDef {
    let burst = format!("{entity}.pays.around('20m').filter(p, p.action == 'PASS').size() >= {limit}");
    let policy = format!(
        "policy = 'pay'
        event = {{ table = 'pays', time = 'at', id = 'id', label = 'label', store = '{store}' }}
        entities = {{ buyer = 'card', seller = 'shop' }}
        otherwise.action = 'PASS'
        rule = [
            {{ name = 'burst', action = 'BLOCK', when = \"{burst}\" }},
            {{ name = 'known', action = 'HOLD', when = \"buyer.pays.within('1h').exists(p, p.label == 'fraud')\" }},
        ]"
    );

    let files = vec![("pay.toml".into(), policy), ("schema.sql".into(), SCHEMA.into())];
    PackDef { name: "p".into(), files }
}

/// Refuses small amounts, and has the policy decide the others.
fn pay_in_rust(
    tx: &mut MultiTx<'_>,
    id: i64,
    card: i64,
    shop: i64,
    at: Timestamp,
    cents: Option<i64>,
) -> Result<String, Abort> {
    let event = Fields(&[id.into(), card.into(), shop.into(), Value::Timestamp(at.0), cents.into()]);
    if cents == Some(1) {
        tx.refuse("p.pay", event, "Too small")?;
        return Ok("REFUSE".into());
    }
    Ok(tx.decide("p.pay", event)?.action.into())
}

fn start(pack: &PackDef) -> Harness {
    let procedure = Procedure::multi("InRust", ["id", "card", "shop", "at", "cents"], pay_in_rust);
    let registry = Registry::new().schema("rust", "", [procedure.calling(["p.pay"])]).unwrap();
    let mut harness = Harness(Database::new(registry.with_factory(tollgate_casework::PROCEDURES)));
    harness.deploy(pack);
    harness
}

fn policy_name() -> PolicyName {
    PolicyName { pack: "p".into(), policy: "pay".into() }
}

/// Sends late events, retries, direct inserts and labels, and returns the result of each call.
fn simulate(database: &mut Database, seed: u64, ids: std::ops::Range<i64>) -> Vec<String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut sent = Vec::new();
    let mut results = Vec::new();

    for id in ids {
        database.now_us += MINUTE_US;
        let at = Value::Timestamp(database.now_us - random.random_range(0..15) * MINUTE_US);
        let cents = [Value::Null, 1_i64.into(), 250_i64.into(), id.into()][random.random_range(0..4)].clone();
        let mut event = vec![id.into(), random.random_range(0..9_i64).into(), (id % 7).into(), at, cents];
        sent.push(event.clone());

        let earlier = sent[random.random_range(0..sent.len())].clone();
        if random.random_ratio(1, 8) {
            event = earlier.clone();
        }

        let result = match random.random_range(0..20) {
            0 => {
                event[0] = (-id).into();
                event.push("PASS".into());
                database.call("PAYS.insert", event).map(|_| String::new())
            }
            1 | 2 => {
                let labels = vec![EventLabel::new(earlier[0].to_string(), Some("fraud"))];
                let report = database.call_system(&Label { policy: policy_name(), column: None, labels });
                report.map(|report| format!("{report:?}"))
            }
            3 => database.call_system_in(id as usize % 4, &IndexStep { work: 64 }).map(|_| String::new()),
            4..12 => database.call("InRust", event).map(|answer| answer.scalar()),
            _ => database.call("pay", event).map(|answer| answer.get("action")),
        };

        // An error ends with the decision ID, which has another form if the decision is not stored.
        results.push(result.unwrap_or_else(|error| error.to_string().chars().take(60).collect()));
    }

    results
}

fn totals(database: &mut Database) -> BTreeMap<String, (i64, i128)> {
    let to_us = cells::floor(database.now_us, MINUTE_US) + MINUTE_US;
    let filter = Filter { from_us: to_us - 1000 * MINUTE_US, to_us, ..Filter::default() };
    let query =
        TotalsQuery { filter, interval_us: MINUTE_US, by_action: true, by_outcome: true, by_rule: false };

    let mut sums = BTreeMap::<_, (i64, i128)>::new();
    for partition in 0..4 {
        let call = TotalsRead { from_us: query.filter.from_us, query: query.clone(), work: 1 << 20 };
        for cell in cells::decode(&database.call_system_in(partition, &call).unwrap().cells).unwrap() {
            let sum = sums.entry(format!("{:?}", cells::Cell { count: 0, amount: 0, ..cell })).or_default();
            sum.0 += cell.count;
            sum.1 += cell.amount;
        }
    }

    sums
}

fn backtest(database: &Database, pack: &str, candidate: Option<&PackDef>) -> Json {
    let change = candidate.map(|pack| SchemaChange::by_pack(database.registry(), pack, 0).unwrap().0);
    let backtest = Backtest {
        pack,
        active: database.registry().policies(),
        candidate: change.as_ref().map(SchemaChange::after),
        reinstates: false,
        ranking: Default::default(),
        period: 0..i64::MAX,
    };

    let snapshots = database.read_snapshots();
    json!(backtest.run(&HistorySnapshot::new(&snapshots, small_scratch()), &mut NoProgress).unwrap())
}

fn performance(database: &Database) -> Json {
    let snapshots = database.read_snapshots();
    let snapshot = HistorySnapshot::new(&snapshots, small_scratch());
    let policies = database.registry().policies();
    let result = report::run(&snapshot, policies, "p", &(0..i64::MAX), &Default::default(), &mut NoProgress);

    let policy = json!(result.unwrap().policies[0]);
    json!([policy["all"], policy["shadows"][0]["changes"], policy["shadows"][0]["after"]])
}

#[test]
fn storing_only_flagged_decisions_changes_no_result() {
    for (seed, entity) in [(0, "buyer"), (1, "seller"), (2, "buyer"), (3, "seller")] {
        let [all, flagged] = ["all", "flagged"].map(|store| {
            let active = pays(store, entity, 3);
            let mut harness = start(&active);
            let mut results = simulate(&mut harness.0, seed, 1..200);
            harness.deploy(&shadow::with_shadow(&active, &pays(store, entity, 2).files));
            results.extend(simulate(&mut harness.0, seed + 10, 200..400));

            let database = &mut harness.0;
            let observed = json!({
                "results": results,
                "rows": format!("{:?}", database.table("pays").column::<Option<String>>("label")),
                "totals": format!("{:?}", totals(database)),
                "performance": performance(database),
            });
            (harness, observed)
        });

        for (name, expected) in all.1.as_object().unwrap() {
            assert_eq!(flagged.1[name], *expected, "{name} with seed {seed}");
        }

        let Harness(mut database) = flagged.0;
        assert!(database.stored_decisions().len() + 40 < all.0.0.stored_decisions().len());
        for candidate in [None, Some(&pays("flagged", entity, 3))] {
            let result = &backtest(&database, "p", candidate)["policies"][0];
            assert!(
                result["differing"] == 0 && result["before"]["decisions"].as_u64() > Some(200),
                "{result}"
            );
        }

        // A replay does not see later rows, so no rule matches an unflagged event. It does see later labels.
        let mut without_labels = pays("flagged", entity, 3);
        without_labels.files[0].1 = without_labels.files[0].1.replace("'fraud'", "'other'");
        database
            .change(SchemaChange::by_pack(database.registry(), &without_labels, database.now_us).unwrap().0);

        let finds = (1..400).map(|id| EventFind { policy: policy_name(), id: id.to_string() });
        let events = Vec::from_iter(finds.flat_map(|find| database.call_system(&find).unwrap()));
        let differing = events.iter().filter(|event| event.has_different_outcome).count();
        assert!(events.len() > 40 && differing == 0, "{differing} of {} with seed {seed}", events.len());
    }
}

#[test]
fn search_finds_an_unflagged_event_once_by_any_of_its_entities() {
    let Harness(mut database) = start(&pays("flagged", "buyer", 9));
    for (id, card, shop, minutes) in
        [(1, 7, 1, -3), (2, 1, 7, -2), (3, 7, 7, -1), (4, 2, 2, -1), (5, 7, 2, 2)]
    {
        let at = Value::Timestamp(database.now_us + minutes * MINUTE_US);
        database.call("pay", (id, card, shop, at, 5)).unwrap();
    }

    let entities = vec!["p.pay.buyer".into(), "p.pay.seller".into()];
    let filter = Filter { entity: Some(EntityFilter { key: "7".into(), entities }), ..Filter::default() };
    let mut count = |filter: &Filter| -> usize {
        let hits = (0..4).map(|partition| {
            let before = Position::start_of(LATEST_US);
            let probe = Probe { filter: filter.clone(), partition, before, limit: 9, work: 1 << 20 };
            let search = EventSearch { policy: policy_name(), probe };
            database.call_system_in(partition.into(), &search).unwrap().hits.len()
        });
        hits.sum()
    };

    assert_eq!(count(&filter), 4);
    assert_eq!(count(&Filter { from_us: 0, ..filter }), 3, "a poll omits the event in the future");
}

/// Runs random taps and exits, of which many are late, and returns the number of fraudulent taps.
fn ride(rules: &PackDef) -> (Database, u64) {
    let mut harness = Harness(Database::new(tollgate_metro::registry()));

    // Unlike a server, the test database stores a ruleset only when a deployment changes it.
    let mut earlier = rules.clone();
    earlier.files[0].1.push('#');
    harness.deploy(&earlier);
    harness.deploy(rules);

    let Harness(mut database) = harness;
    for id in 1..=9 {
        database.call("STATIONS.insert", (id, "S", 250, 1)).unwrap();
        // Some cards are disabled half of the time, and their refused taps count too.
        database.call("CARDS.insert", (id, 1, 0, 1_000_000, Value::Null, "", "", "", 0)).unwrap();
    }

    let mut random = StdRng::seed_from_u64(7);
    let mut frauds = 0;
    for step in 0..900_i64 {
        let card = random.random_range(1..=9);
        if random.random_ratio(1, 10) {
            database
                .call("CARDS.update", (card, step % 2, 0, 1_000_000, Value::Null, "", "", "", 0, card))
                .unwrap();
        }

        let at_ms = 1_700_000_000_000 + (step - random.random_range(0..40)) / 4 * 300_000;
        let name = if random.random_ratio(1, 4) { "ProcessExit" } else { "ValidateEntry" };
        let answer = database.call(name, (card, at_ms, random.random_range(1..=9), 1, 0)).unwrap();
        frauds += u64::from(answer.get::<String>("message") == "Fraudulent transaction");
    }

    (database, frauds)
}

#[test]
fn metro_backtest_predicts_the_effect_of_other_rules() {
    let edited = |from: &str, to: &str| {
        let mut pack = tollgate_metro::pack();
        assert!(pack.files[0].1.contains(from), "{from}");
        pack.files[0].1 = pack.files[0].1.replace(from, to);
        pack
    };

    let (database, frauds) = ride(&tollgate_metro::pack());
    assert_eq!(database.stored_decisions().len() as u64, frauds);
    assert_eq!(backtest(&database, "transit", None)["policies"][0]["differing"], 0);

    for candidate in [edited(">= 5", ">= 4"), edited("tap.activity_code == 1", "tap.accept == 1")] {
        let result = backtest(&database, "transit", Some(&candidate));
        let expected = ride(&candidate).1;
        assert_ne!(expected, frauds);
        assert_eq!(result["policies"][0]["after"]["declined"]["hits"], expected, "{result}");
        assert_eq!(result["warnings"], json!([]));
    }

    // The procedure marks a fraudulent tap even if the rules do not.
    let (unmarked, _) = ride(&edited("[event.declined]\naccept = -1\namount = 0", ""));
    let sorted = |database: &Database| {
        let mut rows =
            Vec::from_iter(database.table("card_events").rows.iter().map(|row| format!("{:?}", &row[..6])));
        rows.sort();
        rows
    };
    assert_eq!(sorted(&unmarked), sorted(&database));
}

#[test]
fn fast_path_writes_what_the_general_path_does() {
    // Features are computed for every event, which rules out the fast path.
    let mut general = tollgate_metro::pack();
    general.files[0].1.push_str("[features]\nrecent = 'entries.within(\"1h\").size()'\n");

    let [fast, general] = [tollgate_metro::pack(), general].map(|pack| {
        let (mut database, _) = ride(&pack);
        let catalog = database.catalog();
        let table = catalog.find("card_events").unwrap();
        let stored = database.stores_mut().iter().flat_map(|store| store.scan(table));
        let taps = Vec::from_iter(stored.map(|row| decode_row(catalog.table(table), row.row())));

        // The IDs of results and tallies depend on the ruleset.
        let taps = taps.into_iter().map(|mut row| {
            assert_eq!(row.len(), 10, "the last column is the result");
            let is_flagged = row.pop().unwrap().is_null();
            format!("{row:?} {is_flagged}")
        });
        let tallies =
            database.table("tollgate_tallies").rows.into_iter().map(|row| format!("{:?}", &row[1..]));

        let mut rows = Vec::from_iter(taps.chain(tallies));
        rows.sort();
        (
            rows,
            database.registry().policies().get("transit", "entry_fraud").unwrap().stats.counters.outcomes(),
        )
    });

    assert!(fast.1.iter().filter(|count| **count > 20).count() >= 2, "{:?}", fast.1);
    assert_eq!(fast, general);
}

#[test]
fn deployment_must_not_break_a_compiled_caller() {
    let Harness(database) = {
        let mut harness = Harness(Database::new(tollgate_metro::registry()));
        harness.deploy(&tollgate_metro::pack());
        harness
    };

    let by_station = "[entities]\ncard = 'card_id'\nstation = 'station_id'\n[[rule]]\nname = 'busy'\n\
                      action = 'FRAUD'\nwhen = 'station.taps.within(\"1m\").size() > 9'\n";
    for (from, to, error) in [
        ("\"entry_fraud\"", "'other'", "must stay deployed"),
        (
            "[entities]\ncard = { column = \"card_id\", row = \"cards\" }\n",
            by_station,
            "must stay in one partition",
        ),
    ] {
        let mut pack = tollgate_metro::pack();
        pack.files[0].1 = pack.files[0].1.replace(from, to);
        let found = SchemaChange::by_pack(database.registry(), &pack, 0).map(drop).unwrap_err().to_string();
        assert!(
            found.contains("ValidateEntry calls policy transit.entry_fraud") && found.contains(error),
            "{found}"
        );
    }

    assert!(SchemaChange::by_ddl(database.registry(), "DROP PACK transit", 0).is_err());
}

#[test]
fn unsuitable_policy_gets_the_remedy() {
    for (from, to, error) in [
        (", tollgate_result INTEGER HIDDEN", "", "needs two more columns at the end of pays"),
        ("CREATE INDEX pays_by_id ON pays (id);", "", "add CREATE INDEX pays_by_id ON pays (id)"),
        ("action = 'HOLD'", "after = '1h', action = 'HOLD'", "cannot be combined with delayed rules"),
        ("label = 'label'", "declined = { card = 1 }", "card identifies the event"),
        ("label = 'label'", "declined = { cent = 0 }", "cent is not a column that callers supply"),
    ] {
        let mut pack = pays("flagged", "buyer", 3);
        for (_, text) in &mut pack.files {
            *text = text.replace(from, to);
        }

        let found = format!("{:?}", check_pack(&Registry::new(), &pack).map(drop));
        assert!(found.contains(error), "{found}");
    }
}
