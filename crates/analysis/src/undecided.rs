//! Finds the event rows that have no stored decision, such as bulk-loaded rows. A backtest copies them,
//! because no replayed decision writes them.

use crate::{
    HistorySnapshot, Progress,
    chronology::{Chronology, EventDigest, event_fingerprint},
    spill::{Sorted, Sorter, ordered},
};
use rustc_hash::FxHashSet;
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    Policy,
    runtime::{stored_decision::DecisionHeader, unflagged::EventRows},
};
use tollgate_schema::{catalog::TableId, record::column_value, row::RowRef, value::Value};

const DECISION: u64 = 0;
const ROW: u64 = 1;

/// Returns the indexes in [`HistorySnapshot::rows`] of the rows of an event table that have no decision.
///
/// Most tables have no such rows, so this first compares a digest of the rows with a digest of the decisions.
/// If they differ, it sorts both by fingerprint.
pub(crate) fn undecided_rows(
    snapshot: &HistorySnapshot<'_>,
    id: TableId,
    policy: &Policy,
    policies: &[&Policy],
    chronology: &Chronology,
    progress: &mut dyn Progress,
) -> Result<Sorted<1>, Abort> {
    let table = snapshot.catalog().table(id);
    let column_of = |value: usize| table.column(&policy.event.names[value]);
    let (key, time) = column_of(policy.home()).zip(column_of(policy.event.time)).ok_or_else(|| {
        Abort::user(format!("past events of {} have no entity key or time column", policy.id.name))
    })?;
    let fingerprint_of = |row: RowRef<'_>| match column_value(table, row, time) {
        Value::Timestamp(at_us) => Some(event_fingerprint(policy, at_us, &column_value(table, row, key))),
        _ => None,
    };

    let has_strings = table.columns[key].column_type.fixed_width().is_none();
    let mut digest = EventDigest::default();
    snapshot.visit(id, has_strings, progress, |row| {
        if let Some(fingerprint) = fingerprint_of(row) {
            digest.add(fingerprint);
        }
        Ok(())
    })?;

    let mut events = Sorter::new(&snapshot.scratch);
    let mut undecided = Sorter::new(&snapshot.scratch);
    if chronology.digests.get(&policy.event.table) == Some(&digest) {
        return Ok(undecided.finish());
    }

    for decision in chronology.decisions() {
        progress.step()?;
        let policy = policies[decision.policy()];
        let header = DecisionHeader::read(decision.bytes())?;
        let (at_us, hash) =
            event_fingerprint(policy, header.at_us, &header.value_at(&policy.event, policy.home())?);
        events.insert([ordered(at_us), hash, DECISION, events.inserts()], &[&decision.id()]);
    }

    let rows = EventRows::new(policy, snapshot.catalog());
    let id_column = policy.event.id.and_then(column_of);
    for (index, row) in (0_u64..).zip(snapshot.rows(id)) {
        progress.step()?;
        let Some((at_us, hash)) = fingerprint_of(row.row()) else { continue };
        let event_id =
            id_column.map(|column| column_value(table, row.row(), column)).filter(|id| !id.is_null());
        let derived_id = || rows.as_ref().map(|rows| rows.decision_id(row.row()));
        let has_id = event_id.is_some();
        let decision_id = event_id.map(|id| policy.event.decision_id(&id.to_string())).or_else(derived_id);
        let parts = [&[has_id.into()], decision_id.as_slice().as_flattened()];
        events.insert([ordered(at_us), hash, ROW, !index], &parts);
    }

    let events = events.finish();
    let mut events = events.iter().peekable();
    let mut group = Vec::new();
    while let Some(&(first, _)) = events.peek() {
        progress.advance(0)?;
        group.clear();
        group.extend(std::iter::from_fn(|| events.next_if(|(key, _)| key[..2] == first[..2])));

        let (decisions, rows) = group.split_at(group.partition_point(|(key, _)| key[2] == DECISION));
        if rows.len() <= decisions.len() {
            continue;
        }

        // IDs identify the decided rows. Of those without an event ID, the newest are assumed to be decided.
        let ids = FxHashSet::from_iter(decisions.iter().map(|(_, id)| &id[..]));
        let mut rows =
            Vec::from_iter(rows.iter().map(|(key, row)| (key, ids.contains(&row[1..]), row[0] == 1)));
        rows.sort_by_key(|(_, is_decided, _)| !is_decided);

        let mut left = decisions.len();
        for (key, is_decided, has_id) in rows {
            if left > 0 && (is_decided || !has_id) {
                left -= 1;
            } else {
                undecided.insert([!key[3]], &[]);
            }
        }
    }

    Ok(undecided.finish())
}
