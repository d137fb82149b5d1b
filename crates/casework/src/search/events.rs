//! Searches the events of a custom procedure, which stores no decisions. The time axis is the event time.

use super::{
    merge::{Hit, Matches, Position, Probe},
    partition::LOOKUP_WORK,
};
use crate::histories::{Events, action_of};
use std::collections::BinaryHeap;
use tollgate_procedures::{abort::Abort, system_call::system_call, transaction::Outcome};
use tollgate_rules::{
    event_reader::EventReader,
    model::{ColumnSource, PolicyName, decision_id},
    runtime::stored_decision::{DecisionHeader, DecisionOutline},
};
use tollgate_schema::{row::RowRef, value::Value};
use tollgate_storage::Timeline;

system_call! {
    /// Returns the next matches among a partition's events of a custom procedure.
    EventSearch("@SearchEvents") -> Matches {
        policy: PolicyName,
        probe: Probe,
    }
}

pub(crate) fn search(events: &Events<'_>, probe: &Probe, now_us: i64) -> Result<Matches, Abort> {
    let policy = events.policy;
    let times = probe.times(now_us);
    let mut found = Matches { read_us: now_us, ..Matches::default() };
    let Some(search) = Search::new(events, probe) else { return Ok(found) };
    let (index, keys) = search.timelines()?;
    let stores = &[events.store];
    let policy_hash = u128::from_be_bytes(decision_id(&policy.id.full_name, ""));

    // Each timeline is queued under an upper bound on the time of its next event.
    let mut queue = BinaryHeap::from_iter((0..keys.len()).map(|number| (times.end - 1, number)));
    while let Some((at_us, number)) = queue.pop().filter(|(at_us, _)| *at_us >= times.start) {
        let mut ties = Vec::new();
        Timeline { stores, table: policy.event.table, index, key: &keys[number] }.visit(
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
            let id = (policy_hash << 64 | (number as u128) << 32 | ordinal as u128).to_be_bytes();
            let position = Position { at_us, id, partition: probe.partition };
            if position >= probe.before {
                continue;
            }

            search.check(position, row, &mut found)?;
            if found.hits.len() >= probe.limit as usize
                || found.work >= probe.work
                || !events.can_reevaluate()
            {
                if !events.can_reevaluate() {
                    found.work += probe.work;
                }
                return Ok(Matches { frontier: Some(position), ..found });
            }
        }
    }

    Ok(found)
}

struct Search<'a> {
    events: &'a Events<'a>,
    reader: &'a dyn EventReader,
    probe: &'a Probe,
    outcomes: Vec<Outcome>,
    /// The entities and keys of the entity filter.
    keys: Option<Vec<(usize, Value)>>,
}

impl<'a> Search<'a> {
    /// Returns `None` if no event can match. These events have no score or label, and rules only if declined.
    fn new(events: &'a Events<'a>, probe: &'a Probe) -> Option<Search<'a>> {
        let filter = &probe.filter;
        let rules = &events.policy.logic.rules;
        let mut outcomes = Outcome::ALL.to_vec();
        outcomes.retain(|outcome| {
            *outcome != Outcome::None && filter.allows_action(action_of(*outcome), *outcome)
        });
        outcomes.retain(|outcome| *outcome != Outcome::Accept || filter.rule.is_none());

        let keys = filter.entity.as_ref().map(|entity| entity.keys(events.policy));
        let can_match = !outcomes.is_empty()
            && events.store.may_have_rows(events.policy.event.table)
            && keys.as_ref().is_none_or(|keys| !keys.is_empty())
            && filter.scores().is_none()
            && filter.label_states()?.contains(&None)
            && filter.rule.as_ref().is_none_or(|name| rules.iter().any(|rule| rule.name == *name));

        can_match.then_some(Search { events, reader: events.reader?, probe, outcomes, keys })
    }

    /// Returns the index and the keys whose timelines contain all matches.
    fn timelines(&self) -> Result<(Option<usize>, Vec<Value>), Abort> {
        let Events { store, policy, .. } = *self.events;
        if let Some([(entity, key)]) = self.keys.as_deref()
            && let Some(path) = policy.event_path(store.catalog(), *entity)
        {
            return Ok((path.index, vec![key.clone()]));
        }

        let (name, mut keys) = self.reader.sources(store);
        keys.sort_by_cached_key(Value::to_string);
        let mut indexes = store.catalog().table(policy.event.table).indexes.iter();
        let index = indexes.position(|index| index.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
            let policy = &policy.id.full_name;
            Abort::user(format!(
                "cannot search {policy} without the index {name}; create it, or filter by policy"
            ))
        })?;

        Ok((Some(index), keys))
    }

    fn check(&self, position: Position, row: RowRef<'_>, found: &mut Matches) -> Result<(), Abort> {
        let has_key = |(entity, key): &(usize, Value)| {
            let source = ColumnSource::Value(self.events.policy.sources.entities[*entity].value);
            self.events.column(row, source).as_ref() == Some(key)
        };
        found.work += 2;

        if !self.outcomes.contains(&self.reader.outcome(row))
            || self.keys.as_ref().is_some_and(|keys| !keys.iter().any(has_key))
        {
            return Ok(());
        }

        found.work += LOOKUP_WORK;
        let event = self.events.recorded(self.reader, row, false);
        if let Some(decision) = event.decision
            && self.probe.filter.allows_outline(&DecisionOutline::new(&DecisionHeader::read(&decision)?)?)
        {
            let event_id = event.id;
            let description = event.record.map(|record| record.summary);
            found.hits.push(Hit { position, decision, label: None, is_fraud: None, event_id, description });
        }

        Ok(())
    }
}
