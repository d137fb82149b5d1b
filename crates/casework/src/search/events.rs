//! Searches the decisions that are recorded in event rows instead of being stored. The time axis is the event
//! time.

use super::{
    fields::{Candidate, FieldPlan},
    filter::{EARLIEST_US, Filter, LATEST_US},
    merge::{Hit, Matches, Position, Probe},
    partition::LOOKUP_WORK,
    scan::BYTES_PER_WORK,
};
use crate::histories::{Events, outcome_bits};
use std::{collections::BinaryHeap, ops::Bound};
use tollgate_procedures::{abort::Abort, system_call::system_call, transaction::Outcome};
use tollgate_rules::{
    model::{ColumnSource, Policy, PolicyName, decision_id},
    runtime::{
        stored_decision::{DecisionHeader, DecisionOutline},
        unflagged::EventRows,
    },
};
use tollgate_schema::{catalog::Catalog, record::column_value, row::RowRef, types::Type, value::Value};
use tollgate_storage::{Timeline, dynamic};

system_call! {
    /// Returns the next matches among a partition's unflagged decisions of a policy.
    EventSearch("@SearchEvents") -> Matches {
        policy: PolicyName,
        probe: Probe,
    }
}

impl Filter {
    /// Returns whether the filter can match unflagged decisions of a policy, which have no rules or labels.
    pub fn includes_unflagged(&self, policy: &Policy) -> bool {
        policy.event.result_columns.is_some()
            && self.outcomes & outcome_bits([Outcome::Accept, Outcome::Reject]) != 0
            && self.rule.is_none()
            && self.label_states().is_some_and(|states| states.contains(&None))
    }

    /// Returns whether an index leads to the unflagged decisions that match.
    pub fn can_search_unflagged(&self, policy: &Policy, catalog: &Catalog) -> bool {
        let keys = self.entity.as_ref().map(|entity| entity.keys(policy));
        keys.is_some_and(|keys| entity_timelines(policy, catalog, &keys).is_some())
            || time_index(policy, catalog).is_some()
    }

    /// Returns whether a search finds events that are dated in the future. A poll for recent decisions would
    /// return them again and again.
    fn includes_future(&self) -> bool {
        self.to_us < LATEST_US || self.entity.is_some() && self.from_us == EARLIEST_US
    }
}

/// An index, or `None` for the primary key, and a value of its first column.
type TimelineKey = (Option<usize>, Value);

/// Returns the timeline of each entity's key, or `None` if an entity has no index.
fn entity_timelines(policy: &Policy, catalog: &Catalog, keys: &[(usize, Value)]) -> Option<Vec<TimelineKey>> {
    keys.iter().map(|(entity, key)| Some((policy.event_path(catalog, *entity)?.index, key.clone()))).collect()
}

/// Returns an index on a column with few values and the event time, which yields all events in time order.
fn time_index(policy: &Policy, catalog: &Catalog) -> Option<usize> {
    let event = &policy.event;
    let table = catalog.table(event.table);
    table.indexes.iter().position(|index| {
        matches!(table.columns[index.columns[0]].column_type, Type::TinyInt | Type::SmallInt)
            && !table.columns[index.columns[0]].nullable
            && index.columns.get(1) == event.column_of(event.time).as_ref()
    })
}

pub(crate) fn search(events: &Events<'_>, probe: &Probe, now_us: i64) -> Result<Matches, Abort> {
    let policy = events.policy;
    let times = probe.times(if probe.filter.includes_future() { LATEST_US } else { now_us });
    let mut found = Matches { read_us: now_us, ..Matches::default() };
    let Some(search) = Search::new(events, probe)? else { return Ok(found) };
    let by_entity =
        search.keys.as_ref().and_then(|keys| entity_timelines(policy, events.store.catalog(), keys));
    let is_by_entity = by_entity.is_some();
    let Some(timelines) = by_entity.or_else(|| search.all_timelines()) else { return Ok(found) };
    let stores = &[events.store];
    let policy_hash = u128::from_be_bytes(decision_id(&policy.id.full_name, ""));

    // Each timeline is queued under an upper bound on the time of its next event.
    let mut queue = BinaryHeap::from_iter((0..timelines.len()).map(|number| (times.end - 1, number)));
    while let Some((at_us, number)) = queue.pop().filter(|(at_us, _)| *at_us >= times.start) {
        let (index, key) = &timelines[number];
        let mut ties = Vec::new();
        Timeline { stores, table: policy.event.table, index: *index, key }.visit(
            times.start..=at_us,
            |row| {
                let time_us = events.time_of(row);
                if time_us == at_us {
                    ties.push(row)
                } else {
                    queue.push((time_us, number))
                }
                time_us == at_us
            },
        );

        for (ordinal, row) in ties.into_iter().rev().enumerate().rev() {
            // Cursors are not masked, so a position must not derive from the event's key.
            let source = key.as_integer().filter(|_| search.keys.is_none()).unwrap_or(number as i64);
            let id = (policy_hash << 64 | u128::from(source as u32) << 32 | ordinal as u128).to_be_bytes();
            let position = Position { at_us, id, partition: probe.partition };
            if position >= probe.before {
                continue;
            }

            // An event with the key in several entities is in several timelines, and counts in the first.
            let matched = search.keys.as_ref().map(|keys| search.first_match(keys, row));
            found.work += 2;
            if matched.is_none_or(|first| first.is_some_and(|first| !is_by_entity || first == number)) {
                search.check(position, row, &mut found)?;
            }

            if found.hits.len() >= probe.limit as usize || found.work >= probe.work {
                return Ok(Matches { frontier: Some(position), ..found });
            }
        }
    }

    Ok(found)
}

struct Search<'a> {
    events: &'a Events<'a>,
    rows: &'a EventRows<'a>,
    probe: &'a Probe,
    /// The entities and keys of the entity filter.
    keys: Option<Vec<(usize, Value)>>,
    fields: Option<FieldPlan<'a>>,
}

impl<'a> Search<'a> {
    /// Returns `None` if no event can match.
    fn new(events: &'a Events<'a>, probe: &'a Probe) -> Result<Option<Search<'a>>, Abort> {
        let keys = probe.filter.entity.as_ref().map(|entity| entity.keys(events.policy));
        let plan = |fields| FieldPlan::new(fields, events.policy, events.store.catalog());
        let fields = probe.filter.fields.as_ref().map(plan).transpose()?.flatten();

        let can_match = probe.filter.includes_unflagged(events.policy)
            && events.store.may_have_rows(events.policy.event.table)
            && keys.as_ref().is_none_or(|keys| !keys.is_empty());

        let rows = events.rows.as_ref().filter(|_| can_match);
        Ok(rows.map(|rows| Search { events, rows, probe, keys, fields }))
    }

    /// Returns timelines that contain all events.
    fn all_timelines(&self) -> Option<Vec<TimelineKey>> {
        let Events { store, policy, .. } = *self.events;
        let index = time_index(policy, store.catalog())?;
        let table = store.catalog().table(policy.event.table);
        let column = table.indexes[index].columns[0];

        // Skip from each value of the first column to the next, in the order of the positions' IDs.
        let mut keys: Vec<Value> = Vec::new();
        loop {
            let mut last = Vec::new();
            if let Some(key) = keys.last() {
                dynamic::push_value(key, table.columns[column].column_type, &mut last);
            }

            let from = if keys.is_empty() { Bound::Unbounded } else { Bound::Excluded(&last[..]) };
            let Some(row) = store.index_range(policy.event.table, index, from, Bound::Unbounded).next()
            else {
                keys.sort_by_key(|key| key.as_integer().map(|number| number as u32));
                return Some(keys.into_iter().map(|key| (Some(index), key)).collect());
            };
            keys.push(column_value(table, row, column));
        }
    }

    /// Returns the position of the first of `keys` that an event has.
    fn first_match(&self, keys: &[(usize, Value)], row: RowRef<'_>) -> Option<usize> {
        keys.iter().position(|(entity, key)| {
            let source = ColumnSource::Value(self.events.policy.sources.entities[*entity].value);
            self.events.column(row, source).as_ref() == Some(key)
        })
    }

    fn check(&self, position: Position, row: RowRef<'_>, found: &mut Matches) -> Result<(), Abort> {
        let Events { policy, store, reader, .. } = *self.events;
        let Some(decision) = self.rows.decision(row, store)? else { return Ok(()) };
        if decision.pack != policy.id.pack || decision.policy != policy.id.name {
            return Ok(());
        }

        let mut bytes = Vec::new();
        decision.write(&mut bytes);
        found.work += (bytes.len() / BYTES_PER_WORK) as u32;

        let filter = &self.probe.filter;
        let group = {
            let header = DecisionHeader::read(&bytes)?;
            let outline = DecisionOutline::new(&header)?;
            let candidate = Candidate { header: &header, outline: &outline, row: Some(row) };

            match &self.fields {
                _ if !filter.allows_outline(&outline) => return Ok(()),
                Some(plan) if !plan.allows(&candidate)? => return Ok(()),
                Some(plan) => plan.group(&candidate)?,
                None => None,
            }
        };

        let reader = reader.filter(|_| !filter.is_grouped());
        let description = reader.map(|reader| reader.record(store, row).summary);
        let decision = bytes.into();

        found.work += LOOKUP_WORK;
        found.hits.push(Hit { position, decision, label: None, is_fraud: None, description, group });
        Ok(())
    }
}
