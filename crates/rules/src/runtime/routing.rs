//! Computes the partitions and rows that a decision needs from its parameters, before it runs.

use super::buffers::{Buffers, with_key};
use crate::{
    formats::event_parameters::{self, Event},
    model::{DecisionId, EntityPath, Policy},
};
use smallvec::SmallVec;
use std::ops::RangeInclusive;
use tollgate_procedures::{
    Footprint,
    partitions::{Lookup, RoutedEvent},
};
use tollgate_schema::{catalog::TableId, ring::Ring, value::Value};
use tollgate_storage::{KeyTag, key};

/// A lookup that a decision is expected to make.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyRead<'a> {
    pub partition: u16,
    pub table: TableId,
    /// The key of a history, or a primary key.
    pub key: &'a Value,
    /// The timestamps of the history rows, in microseconds since the Unix epoch.
    pub times: RangeInclusive<i64>,
}

impl Policy {
    /// Returns the keys and partitions of a decision, or `None` if it needs all partitions.
    pub fn footprint(&self, ring: &Ring, parameters: &[u8]) -> Option<Footprint> {
        let routing = &self.trigger.routing;
        let mut footprint = Footprint::default();
        if routing.needs_all {
            return None;
        }

        // The footprint depends only on keys, so any time will do.
        self.with_event(ring, parameters, None, 0, |event, home| {
            // A timestamp may default to the time of the transaction, which is not known yet.
            let is_final = self.event.id.is_some_and(|id| !matches!(event.values[id], Value::Timestamp(_)));
            let mut lookups = SmallVec::new();
            for &position in &routing.keys {
                let value = &event.values[position];
                let Some(partition) = footprint.add(ring, value) else { continue };
                let key = key_tag(value);
                let histories = routing.histories.iter().filter(|history| history.key == position);
                lookups.extend(histories.map(|history| Lookup { partition, table: history.table, key }));
            }

            // The ID is looked up in its own partition if there is an ID table, and otherwise at home.
            if let Some(id) = event.id {
                let key = bytes_tag(&id);
                lookups.push(Lookup { partition: home, table: self.sources.records.decisions, key });
                match routing.decision_ids {
                    Some(table) => {
                        let partition = ring.partition_of_bytes(&id);
                        footprint.add_in(partition, &id[..]);
                        lookups.push(Lookup { partition, table, key });
                    }
                    None => footprint.add_in(home, id),
                }

                if self.shares_event_ids() && routing.decision_ids.is_some() {
                    footprint.add_bytes(ring, &self.further_decision_id(&id));
                }
            }

            footprint.event = Some(RoutedEvent { home, decision_id: event.id.filter(|_| is_final), lookups });
        });

        if footprint.partitions.is_empty() {
            // The call is invalid, and only has to report that.
            footprint.partitions.insert(self.partition_of(ring, parameters).unwrap_or(0));
        }

        Some(footprint)
    }

    /// Adds the keys of an event whose rows the policy reads or writes.
    pub fn add_keys(&self, ring: &Ring, event: &[Value], footprint: &mut Footprint) {
        for key in &self.trigger.routing.keys {
            footprint.add(ring, &event[*key]);
        }
    }

    /// Visits the lookups of a decision at `now_us` that may have to read from disk. `visit` returns whether
    /// a lookup does. `decision_id` is that of the footprint, if it is available.
    pub fn visit_reads(
        &self,
        ring: &Ring,
        parameters: &[u8],
        decision_id: Option<DecisionId>,
        now_us: i64,
        mut visit: impl FnMut(KeyRead<'_>) -> bool,
    ) {
        let routing = &self.trigger.routing;
        self.with_event(ring, parameters, decision_id, now_us, |event, home| {
            // The windows of a late event also cover the rows that overtook it.
            let until_us =
                if self.event.time_bounds.is_replay() { event.at_us } else { event.at_us.max(now_us) };
            for history in &routing.histories {
                let key = &event.values[history.key];
                let from_us =
                    history.reach_us.map_or(i64::MIN, |reach_us| event.at_us.saturating_sub(reach_us));
                if let Some(partition) = ring.partition_of_value(key) {
                    visit(KeyRead { partition, table: history.table, key, times: from_us..=until_us });
                }
            }

            let Some(id) = event.id else { return };
            let key = &Value::Varbinary(id.to_vec());
            let mut probe =
                |partition, table| visit(KeyRead { partition, table, key, times: i64::MIN..=i64::MAX });

            // Only a known ID has a decision. A local policy's ID table may still be incomplete.
            let may_be_known =
                routing.decision_ids.is_none_or(|table| probe(ring.partition_of_bytes(&id), table));
            if may_be_known || !self.checks_ids_globally() {
                probe(home, self.sources.records.decisions);
            }
        });
    }

    /// Calls `work` with the event and its partition, unless the parameters are invalid.
    fn with_event(
        &self,
        ring: &Ring,
        parameters: &[u8],
        decision_id: Option<DecisionId>,
        now_us: i64,
        work: impl FnOnce(&Event, u16),
    ) {
        Buffers::with(|buffers| {
            let values = std::mem::take(&mut buffers.event);
            if let Ok(event) = event_parameters::read_routed_event(
                &self.event,
                &self.trigger,
                parameters,
                decision_id,
                now_us,
                values,
            ) && let Some(home) = ring.partition_of_value(&event.values[self.event.home])
            {
                work(&event, home);
                buffers.event = event.values;
            }
        });
    }
}

/// Hashes a partitioning key as a table does.
fn key_tag(value: &Value) -> KeyTag {
    match value {
        Value::Varchar(text) => bytes_tag(text.as_bytes()),
        Value::Varbinary(bytes) => bytes_tag(bytes),
        other => KeyTag::from_integer(other.as_integer().unwrap_or_default()),
    }
}

pub(super) fn bytes_tag(bytes: &[u8]) -> KeyTag {
    with_key(|encoded| {
        key::push_text(Some(bytes), encoded);
        KeyTag::from_encoded(encoded)
    })
}

/// Returns the footprint of a call about one entity, whose key a user has entered.
pub(crate) fn key_footprint(entity: &EntityPath, ring: &Ring, key: &str) -> Option<Footprint> {
    let mut footprint = Footprint::default();
    footprint.add(ring, &entity.key(key).ok()?);
    Some(footprint)
}
