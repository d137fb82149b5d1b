//! The policy workload: payments, fraud labels, and deployments that add entities and change the TTL.
//! [`crate::payments`] defines the policy and its model.

use super::{
    oracle::{Observation, Outcome},
    workload::{self, KEYS, Operation},
};
use crate::payments::{
    AUDIT_STREAM, PACK, Versions,
    model::{Call, Coverage, Decision, Model, Request, Row},
};
use rand::{RngExt as _, rngs::SmallRng};
use std::collections::BTreeMap;
use tollgate_procedures::{Abort, MultiTx, Procedure, tasks::Task as _};
use tollgate_registry::{
    Registry,
    schema_change::{
        SchemaChange,
        builds::{self, Builds},
    },
};
use tollgate_rules::{deploy::deployments, runtime::backfill};
use tollgate_schema::{
    catalog::{PackDef, TableDef, TableId},
    record::column_value,
    row::RowRef,
    value::Value,
};
use tollgate_storage::Store;

const VERSIONS: Versions = Versions { unit_seconds: 1 };

/// Every nth operation, if it is a deployment step and no deployment is pending, starts one.
const DEPLOY_EVERY: i64 = 15;

/// The size of a backfill step. It is small, so that faults interrupt most builds.
const BACKFILL_ROWS: usize = 60;

fn pack(version: i64) -> PackDef {
    PackDef { name: PACK.to_string(), files: VERSIONS.files(version) }
}

/// Returns a registry whose catalog has version 0 of the pack, including its entity copies.
pub(super) fn registry() -> Registry {
    let registry = workload::registry_with([Procedure::multi("Deploy", ["operation"], deploy)]);
    let (change, _) = SchemaChange::by_pack(&registry, &pack(0), 0).expect("valid pack");
    registry.bind(change.after().clone())
}

fn active_version(first_partition: &Store) -> i64 {
    deployments::history(first_partition, PACK).len() as i64
}

/// Takes one step toward the next version, as the server's background thread does: stages it, builds a part
/// of its copies, or activates it. Records the operation in every partition, and returns the active version.
fn deploy(tx: &mut MultiTx<'_>, operation: i64) -> Result<i64, Abort> {
    workload::everywhere(tx, operation)?;

    let now_us = tx.now_us();
    let stores = tx.stores();
    let version = active_version(stores[0]);
    let mut builds = Builds::read(stores);
    builds.inline_rows_max = 0;
    if builds.pending.is_empty() && operation % DEPLOY_EVERY != 0 {
        cut_windows(stores, version, now_us)?;
        return Ok(version);
    }

    let registry = Registry::new().bind(stores[0].catalog().clone());
    if builds.pending.iter().all(|pending| builds.is_ready(pending)) {
        let pack = pack(version + 1);
        let (mut change, _) = SchemaChange::by_pack(&registry, &pack, now_us).expect("valid pack");
        change.request(builds::Request::Deploy { pack, options: Default::default(), resumes: None });
        change.stage(&registry, &builds).expect("valid pack").run(stores)?;
    } else {
        backfill::step(registry.policies(), stores, BACKFILL_ROWS)?;
    }

    Ok(active_version(stores[0]))
}

/// Shortens the TTL as an operator would, if the version calls for it and that has yet to happen.
fn cut_windows(stores: &mut [&mut Store], version: i64, now_us: i64) -> Result<(), Abort> {
    let Some(statement) = VERSIONS.cutting_statement(version) else { return Ok(()) };
    let registry = Registry::new().bind(stores[0].catalog().clone());
    if registry.pack_faults().is_empty() {
        SchemaChange::by_ddl(&registry, statement.as_str(), now_us)
            .expect("valid statement")
            .0
            .run(stores)?;
    }

    Ok(())
}

/// Chooses the operation that will have this number.
pub(super) fn choose(rng: &mut SmallRng, number: i64, history: &BTreeMap<i64, Observation>) -> Operation {
    // A label races with its event, or finds it on disk, or about to expire. The distances are multiples of
    // three, so no event is labeled twice.
    let event = number - [6, 150, 600][number as usize % 3];
    let earlier = history.get(&event).map(|observed| observed.operation);

    match (rng.random_range(0..10), earlier) {
        (0, _) => Operation::Deploy,
        (1..4, Some(Operation::Decide { .. })) => Operation::Label { event },
        _ => Operation::Decide { keys: [4 * KEYS, 2 * KEYS, 3, KEYS].map(|last| rng.random_range(0..=last)) },
    }
}

/// Checks the client history against the final state of all partitions, whose latest time is `end_us`.
///
/// # Panics
///
/// Panics with a description of the first violation.
pub(super) fn check(history: &BTreeMap<i64, Observation>, stores: &[&Store], end_us: i64) -> Coverage {
    let catalog = stores[0].catalog();
    let stream = catalog.find(AUDIT_STREAM).expect("the stream exists");
    let mut decisions = Vec::new();
    for store in stores {
        for (_, _, row) in store.stream_read(stream, 0, usize::MAX) {
            decisions.push(Decision::read(|column| integer(catalog.table(stream), row.row(), column)));
        }
    }

    let calls = Vec::from_iter(history.iter().filter_map(|(number, observed)| call_of(*number, observed)));
    let model = Model::new(VERSIONS, &calls, decisions, active_version(stores[0]), end_us);

    let table = catalog.find("pays").expect("the table exists");
    let backfills = catalog.find(tollgate_schema::derived::BACKFILLS).expect("the table exists");
    let is_complete = |copy: &TableId| stores[0].find_int(backfills, (*copy).into()).is_none();
    let copies = Vec::from_iter(catalog.copies_of(table).filter(is_complete));
    assert!(copies.len() >= 2, "devices and merchants must have complete entity copies");

    let count = |table: TableId| stores.iter().map(|store| store.count(table)).sum::<u64>();
    assert!(copies.iter().all(|copy| count(*copy) == count(table)), "a copy has expired at its own pace");
    for table in copies.into_iter().chain([table]) {
        model.check_rows(&catalog.table(table).name, stores.iter().flat_map(|store| rows(store, table)));
    }

    model.check_decisions()
}

/// Returns whether a partition has events, entity copies, decisions, IDs or labels that have yet to expire.
pub(super) fn has_events(store: &Store) -> bool {
    (0..).zip(&store.catalog().tables).any(|(id, table)| {
        let expires =
            table.name == "PAYS" || table.derived_from().is_some() || table.decision_table().is_some();
        expires && store.count(id) > 0
    })
}

/// Converts an operation for the model, unless it was rejected or does not concern the policy.
fn call_of(number: i64, observed: &Observation) -> Option<Call> {
    let request = match observed.operation {
        Operation::Decide { keys } => Request::Pay { id: number, keys },
        Operation::Label { event } => Request::Label { id: event },
        Operation::Deploy => Request::Deploy,
        _ => return None,
    };

    let result = match observed.outcome {
        Outcome::Done(result) => Some(result),
        Outcome::Unknown => None,
        Outcome::NotApplied => return None,
        Outcome::Aborted => panic!("operation {number} was aborted: {observed:?}"),
    };

    Some(Call { request, sent_us: observed.invoked_us, reply: observed.replied_us.zip(result) })
}

fn rows(store: &Store, table: TableId) -> Vec<Row> {
    let definition = store.catalog().table(table);
    let read = |row: RowRef<'_>| Row {
        id: integer(definition, row, "id"),
        at_us: integer(definition, row, "at"),
        card: integer(definition, row, "card"),
        is_fraud: !value(definition, row, "label").is_null(),
    };

    store.scan(table).map(|row| read(row.row())).collect()
}

fn value(table: &TableDef, row: RowRef<'_>, column: &str) -> Value {
    column_value(table, row, table.column(column).expect("the column exists"))
}

fn integer(table: &TableDef, row: RowRef<'_>, column: &str) -> i64 {
    match value(table, row, column) {
        Value::BigInt(number) | Value::Timestamp(number) => number,
        other => panic!("{column} of {} is {other:?}", table.name),
    }
}
