//! The policy workload: decisions that read the histories of a card and a device, fraud labels and
//! deployments. Each decision reports what it saw, and [`check`] compares that with the client history.

use super::{
    oracle::{Observation, Outcome},
    workload::{self, KEYS, Operation},
};
use rand::{Rng as _, rngs::SmallRng};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_procedures::{Abort, MultiTx, Procedure, tasks::Task as _};
use tollgate_registry::{Registry, schema_change::SchemaChange};
use tollgate_rules::deploy::deployments;
use tollgate_schema::{
    catalog::{PackDef, TableId},
    record::decode_row,
    value::Value,
};
use tollgate_storage::Store;

const PACK: &str = "shop";

const SCHEMA: &str = "
    CREATE TABLE pays (card BIGINT NOT NULL, id BIGINT NOT NULL, device BIGINT NOT NULL,
        at TIMESTAMP DEFAULT NOW NOT NULL, label VARCHAR(8));
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX by_card ON pays (card, at);
    CREATE INDEX by_device ON pays (device, at);";

const ID_COLUMN: usize = 1;
const LABEL_COLUMN: usize = 4;

/// A decision returns its tallies as the digits of one number in this base.
const BASE: i64 = 10_000;

/// The number of operations from a decision to its label. It is fixed, so that no event is labeled twice, and
/// small, so that some labels race with their decisions.
const LABEL_DISTANCE: i64 = 5;

/// A number of earlier operations that a decision reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tally {
    CardPayments(i64),
    DevicePayments(i64),
    DeviceFrauds(i64),
    Deployments,
}

fn pack(version: usize) -> PackDef {
    let policy = format!(
        r#"policy = 'pay'
        event = {{ table = 'pays', time = 'at', id = 'id', label = 'label' }}
        entities = {{ holder = 'card', phone = 'device' }}
        otherwise = {{ action = 'ACCEPT' }}

        [let]
        of_card = 'holder.pays.within("1d").size()'
        of_device = 'phone.pays.within("1d").size()'
        frauds = 'phone.pays.within("1d").filter(p, p.label == "fraud").size()'

        [http]
        path = '/pay'

        [http.answer]
        tallies = 'of_card + {BASE} * (of_device + {BASE} * (frauds + {BASE} * {version}))'

        [[rule]]
        name = 'known_fraud'
        when = 'frauds > 3'
        reason = 'the device was used for fraud'
        action = 'REVIEW'"#
    );

    let files = vec![("pay.toml".to_string(), policy), ("schema.sql".to_string(), SCHEMA.to_string())];
    PackDef { name: PACK.to_string(), files }
}

/// Returns a registry whose catalog has version 0 of the pack, including its entity copy.
pub(super) fn registry() -> Registry {
    let registry = workload::registry_with([Procedure::multi("Deploy", ["operation"], deploy)]);
    let (change, _) = SchemaChange::by_pack(&registry, &pack(0), 0).expect("valid pack");
    registry.bind(change.after().clone())
}

/// Deploys the next version of the pack, and records the operation in every partition.
fn deploy(tx: &mut MultiTx<'_>, operation: i64) -> Result<i64, Abort> {
    let now_us = tx.now_us();
    let stores = tx.stores();
    let version = deployments::history(stores[0], PACK).len() + 1;
    let registry = Registry::new().bind(stores[0].catalog().clone());

    let (mut change, _) = SchemaChange::by_pack(&registry, &pack(version), now_us).expect("valid pack");
    change.run(stores)?;

    workload::everywhere(tx, operation)
}

/// Chooses the operation that will have this number.
pub(super) fn choose(rng: &mut SmallRng, number: i64, history: &BTreeMap<i64, Observation>) -> Operation {
    let event = number - LABEL_DISTANCE;
    let earlier = history.get(&event).map(|observed| observed.operation);

    match (rng.random_range(0..200), earlier) {
        (0, _) => Operation::Deploy,
        (1..60, Some(Operation::Decide { device, .. })) => Operation::Label { event, device },
        _ => Operation::Decide { card: rng.random_range(0..=KEYS), device: rng.random_range(0..=KEYS) },
    }
}

/// Checks the client history against the final state of all partitions. `deployed` has the numbers of the
/// applied deployments as its keys.
///
/// # Panics
///
/// Panics with a description of the first violation.
pub(super) fn check(
    history: &BTreeMap<i64, Observation>,
    stores: &[&Store],
    deployed: &BTreeMap<i64, usize>,
) {
    assert_eq!(deployments::history(stores[0], PACK).len(), deployed.len(), "wrong deployment history");

    let catalog = stores[0].catalog();
    let table = catalog.find("pays").expect("the table exists");
    let copy = catalog.copies_of(table).next().expect("devices have an entity copy");
    let events = stored_events(stores, table);
    assert_eq!(stored_events(stores, copy), events, "the entity copy differs from its source");
    assert!(events.keys().all(|id| history.contains_key(id)), "an event was stored but never sent");

    let mut writers: BTreeMap<Tally, Vec<&Observation>> = BTreeMap::new();
    for (number, observed) in history {
        let (is_applied, tallies) = match observed.operation {
            Operation::Decide { card, device } => {
                (events.contains_key(number), vec![Tally::CardPayments(card), Tally::DevicePayments(device)])
            }
            Operation::Label { event, device } => {
                (events.get(&event).is_some_and(|label| !label.is_null()), vec![Tally::DeviceFrauds(device)])
            }
            Operation::Deploy => (deployed.contains_key(number), vec![Tally::Deployments]),
            _ => continue,
        };

        match (observed.operation, observed.outcome) {
            (Operation::Label { event, .. }, Outcome::Done(0)) => {
                assert!(!is_applied, "label {number} found no event but was applied");
                assert!(!precedes(&history[&event], observed), "label {number} missed its event");
            }
            (_, Outcome::Done(_)) => assert!(is_applied, "operation {number} is lost: {observed:?}"),
            (_, Outcome::NotApplied) => assert!(!is_applied, "operation {number} was rejected but applied"),
            (_, Outcome::Aborted) => panic!("operation {number} was aborted: {observed:?}"),
            (_, Outcome::Unknown) => {}
        }

        if is_applied {
            for tally in tallies {
                writers.entry(tally).or_default().push(observed);
            }
        }
    }

    check_tallies(history, &writers);
}

/// Returns the label of each event in a table, by event ID.
fn stored_events(stores: &[&Store], table: TableId) -> BTreeMap<i64, Value> {
    let mut events = BTreeMap::new();
    for store in stores {
        for row in store.scan(table) {
            let values = decode_row(store.catalog().table(table), row.row());
            let id = values[ID_COLUMN].as_integer().expect("an integer ID");
            assert_eq!(events.insert(id, values[LABEL_COLUMN].clone()), None, "event {id} was stored twice");
        }
    }

    events
}

/// Checks that each decision counted all writes that preceded it and none that followed it, and that the
/// decisions of each entity ran one at a time. `writers` has the applied operations that raised each tally.
fn check_tallies(history: &BTreeMap<i64, Observation>, writers: &BTreeMap<Tally, Vec<&Observation>>) {
    let mut positions = BTreeSet::new();
    for (number, decision) in history {
        let Operation::Decide { card, device } = decision.operation else { continue };
        let Outcome::Done(mut digits) = decision.outcome else { continue };

        for tally in [
            Tally::CardPayments(card),
            Tally::DevicePayments(device),
            Tally::DeviceFrauds(device),
            Tally::Deployments,
        ] {
            let seen = (digits % BASE) as usize;
            digits /= BASE;

            let writes = writers.get(&tally).map(Vec::as_slice).unwrap_or_default();
            let least = writes.iter().filter(|write| precedes(write, decision)).count();
            let mut most = writes.iter().filter(|write| !precedes(decision, write)).count();
            if matches!(tally, Tally::CardPayments(_) | Tally::DevicePayments(_)) {
                assert!(positions.insert((tally, seen)), "two decisions saw {tally:?} at {seen}");
                // A decision does not count itself.
                most -= 1;
            }

            assert!(
                (least..=most).contains(&seen),
                "decision {number} saw {tally:?} at {seen}, expected {least} to {most}"
            );
        }
    }
}

/// Returns whether `first` was acknowledged before `second` was sent.
fn precedes(first: &Observation, second: &Observation) -> bool {
    first.replied_us.is_some_and(|replied_us| replied_us < second.invoked_us)
}

#[test]
#[should_panic(expected = "saw Deployments at 0, expected 1 to 1")]
fn decision_by_replaced_rules_is_detected() {
    let mut deployment = Observation::new(Operation::Deploy, 0);
    deployment.record_reply(1, Outcome::Done(1), 10);

    let mut decision = Observation::new(Operation::Decide { card: 0, device: 0 }, 20);
    decision.record_reply(2, Outcome::Done(0), 30);

    let writers = BTreeMap::from([
        (Tally::CardPayments(0), vec![&decision]),
        (Tally::DevicePayments(0), vec![&decision]),
        (Tally::Deployments, vec![&deployment]),
    ]);
    check_tallies(&BTreeMap::from([(2, decision.clone())]), &writers);
}
