//! Uses the indexes of event tables to find the times of an entity's decisions.

use super::{
    filter::{EntityFilter, Filter},
    partition::{Entry, LOOKUP_WORK, Partition},
};
use std::{collections::BTreeSet, ops::Range};
use tollgate_rules::model::{ColumnSource, OutputField, Policies, Policy, parse_id};
use tollgate_schema::{
    codec::RawParam,
    decision_tables::DecisionRow,
    record::column_value,
    value::{Value, convert},
};
use tollgate_storage::Timeline;

/// The times that a scan must read regardless of the index blocks.
pub(super) struct Candidates {
    pub(super) times: BTreeSet<i64>,
    /// The range for which `times` is complete.
    pub(super) range: Range<i64>,
    pub(super) work: u32,
}

impl Candidates {
    /// Adds times in descending order. If there are `limit` of them, more may exist, so the range shrinks.
    pub(super) fn add(&mut self, times: &[i64], limit: usize) {
        self.times.extend(times);
        self.work += times.len() as u32;
        if let Some(oldest_us) = times.get(limit - 1) {
            self.range.start = self.range.start.max(*oldest_us);
        }
    }
}

/// An entity filter, resolved against the active policies.
pub(super) struct EntityPlan<'a> {
    /// Each selected policy, the index of its entity, and the key.
    keys: Vec<(&'a Policy, usize, Value)>,
    /// The policies whose decisions must all be read.
    pub(super) scanned: Vec<&'a Policy>,
}

impl<'a> EntityPlan<'a> {
    /// Adds the entity's decisions to `candidates`, reading up to `limit` events of each history.
    pub(super) fn new(
        partition: Partition<'_>,
        policies: &'a Policies,
        filter: &Filter,
        entity: &EntityFilter,
        candidates: &mut Candidates,
        limit: usize,
    ) -> EntityPlan<'a> {
        let mut plan = EntityPlan { keys: Vec::new(), scanned: Vec::new() };
        let storing = policies.iter().filter(|policy| policy.stores_decisions());
        for policy in storing.filter(|policy| filter.allows_policy(&policy.id.pack, &policy.id.name)) {
            for (index, key) in entity.keys(policy) {
                if look_up(partition, policy, index, &key, candidates, limit).is_none() {
                    plan.scanned.push(policy);
                }
                plan.keys.push((policy, index, key));
            }
        }

        plan
    }

    pub(super) fn allows(&self, entry: &Entry<'_>) -> bool {
        let Some(entry_policy) = entry.policy else { return false };
        let mut keys = self.keys.iter().filter(|(policy, ..)| std::ptr::eq(entry_policy, *policy));
        keys.any(|(policy, index, key)| {
            let entity = &policy.sources.entities[*index];
            match (entry.outline.value(&policy.event, entity.value), key) {
                (Some(RawParam::Varchar(text)), Value::Varchar(key)) => text == key,
                (value, _) => {
                    value.and_then(|raw| convert(&raw.to_value()?, entity.key_type).ok()).as_ref()
                        == Some(key)
                }
            }
        })
    }
}

/// Adds the decisions of one history to `candidates`. Returns `None` if that takes a scan.
fn look_up(
    partition: Partition<'_>,
    policy: &Policy,
    entity: usize,
    key: &Value,
    candidates: &mut Candidates,
    limit: usize,
) -> Option<()> {
    let event = &policy.event;
    let path = policy.event_path(partition.store.catalog(), entity)?;
    let timeline = Timeline { stores: &[partition.store], table: event.table, index: path.index, key };
    if !event.uses_caller_time() {
        let mut times = Vec::new();
        let limit = limit.div_ceil(LOOKUP_WORK as usize);
        timeline.visit(candidates.range.start..=candidates.range.end - 1, |row| {
            times.push(row.integer(path.time_offset, 8));
            times.len() < limit
        });
        candidates.add(&times, limit);
        return Some(());
    }

    // The caller's times do not determine the order of the decisions, so all events are needed.
    let mut rows = Vec::new();
    timeline.visit(i64::MIN..=i64::MAX, |row| {
        rows.push(row);
        rows.len() <= limit
    });
    candidates.work += rows.len() as u32;
    if rows.len() > limit {
        return None;
    }

    for row in rows {
        let text = |source| {
            let column = event.column_sources.iter().position(|known| *known == source)?;
            let value = column_value(partition.store.catalog().table(event.table), row, column);
            (!value.is_null()).then(|| value.to_string())
        };

        let id = event.id.and_then(|id| text(ColumnSource::Value(id))).map(|id| event.decision_id(&id));
        let id = id.or_else(|| parse_id(&text(ColumnSource::Output(OutputField::Id))?))?;
        for id in policy.decision_ids(id) {
            if let Some(decision) = partition.decision(&id) {
                candidates.times.insert(DecisionRow(decision.row()).at());
            }
            candidates.work += LOOKUP_WORK;
        }
    }

    Some(())
}
