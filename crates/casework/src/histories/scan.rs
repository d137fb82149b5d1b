//! Bounded reads of an entity's events in one partition, with or without an index.

use super::{Events, PastEvent, outcome_bits};
use crate::{
    decisions::{BY_TIME, DECISIONS_MAX},
    entities::totals::{EntityTotals, EventFacts},
    links::SCAN_ROWS_MAX,
};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Bound::Unbounded,
    ops::RangeInclusive,
};
use tollgate_procedures::{
    abort::Abort,
    system_call::{message, system_call},
    transaction::Outcome,
};
use tollgate_rules::{
    model::{ColumnSource, OutputField, PolicyName, currency_code, json_message},
    runtime::stored_decision::DecisionHeader,
};
use tollgate_schema::{
    catalog::TableId,
    decision_tables::DecisionRow,
    record::column_value,
    row::RowRef,
    types::Type,
    value::{Value, convert},
};
use tollgate_storage::{RowCow, Timeline, tier::Direction};

/// The number of rows, and of decisions, that one call reads for an entity without an index.
const UNINDEXED_ROWS_MAX: usize = 10_000;

system_call! {
    /// Summarizes the newest `rows_max` events of each key.
    EntityScan("@EntityScan") -> Vec<Activity> {
        policy: PolicyName,
        entity: String,
        keys: Vec<String>,
        rows_max: u32,
        /// The entity types to count in [`Activity::neighbors`].
        neighbors: Vec<String>,
        /// Whether to total amounts and labels, which may be personal.
        has_amounts: bool,
        has_labels: bool,
    }
}

/// A summary of an entity's events.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    pub totals: EntityTotals,
    /// The number of events shared with other entities, by type and key.
    pub neighbors: BTreeMap<String, BTreeMap<String, u64>>,
}

json_message!(Activity);

system_call! {
    /// Returns an entity's events from `start` back to `from_us`.
    TimelineRead("@EntityTimeline") -> TimelinePage {
        policy: PolicyName,
        entity: String,
        key: String,
        start: Position,
        from_us: i64,
        limit: u32,
        outcomes: u16,
    }
}

message! {
    /// The position of an event among those of its entity in one partition.
    #[derive(Copy)]
    struct Position {
        at_us: i64,
        /// The number of preceding events with the same timestamp.
        ordinal: u32,
    }
}

message! {
    /// An entity's events in one partition, newest first.
    struct TimelinePage {
        events: Vec<PastEvent>,
        /// The [`Position::ordinal`] of each event.
        ordinals: Vec<u32>,
        /// The first event that was not examined.
        next: Option<Position>,
        /// Whether events may be missing because the entity has no index.
        is_partial: bool,
    }
}

impl Events<'_> {
    fn entity(&self, name: &str) -> Result<usize, Abort> {
        let position = self.policy.sources.entities.iter().position(|entity| entity.name == name);
        position.ok_or_else(|| Abort::user(format!("{} has no entity {name}", self.policy.id.full_name)))
    }

    fn timeline<'k>(&'k self, entity: usize, key: &'k Value) -> Option<Timeline<'k>> {
        let path = self.policy.event_path(self.store.catalog(), entity)?;
        Some(Timeline { stores: self.stores, table: path.table, index: path.index, key })
    }

    fn is_indexed(&self, entity: usize) -> bool {
        self.policy.event_path(self.store.catalog(), entity).is_some()
    }

    /// Returns whether an entity has no index and its table is too large to scan.
    pub(super) fn is_partial(&self, entity: usize) -> bool {
        !self.is_indexed(entity)
            && self.store.estimated_count(self.policy.event.table) > UNINDEXED_ROWS_MAX as u64
    }

    /// Visits an entity's events within `times`, newest first, until `visit` returns false.
    pub(super) fn visit<'k>(
        &'k self,
        entity: usize,
        key: &'k Value,
        times: RangeInclusive<i64>,
        mut visit: impl FnMut(RowRef<'k>) -> bool,
    ) {
        match self.timeline(entity, key) {
            Some(timeline) => timeline.visit(times, visit),
            None => {
                let rows = self.unindexed_rows(entity, std::slice::from_ref(key)).into_iter().flatten();
                for row in rows.filter(|row| times.contains(&self.time_of(*row))) {
                    if !visit(row) {
                        break;
                    }
                }
            }
        }
    }

    /// Returns the events of each key, newest first. In a large table, it searches the histories of the
    /// customers whose recent decisions have one of the keys, because recent events matter most.
    fn unindexed_rows<'k>(&'k self, entity: usize, keys: &[Value]) -> Vec<Vec<RowRef<'k>>> {
        let table = self.policy.event.table;
        let value = self.policy.sources.entities[entity].value;
        let mut found = vec![Vec::new(); keys.len()];
        let mut examine = |row: RowRef<'k>| {
            let key = self.column(row, ColumnSource::Value(value));
            if let Some(index) = keys.iter().position(|wanted| Some(wanted) == key.as_ref()) {
                found[index].push(row);
            }
        };

        if self.is_partial(entity) && self.is_indexed(0) && self.policy.stores_decisions() {
            let customers = self.customers.get_or_init(|| self.recent_customers(value, keys));
            for timeline in customers.iter().filter_map(|customer| self.timeline(0, customer)) {
                let mut left = UNINDEXED_ROWS_MAX / customers.len();
                timeline.visit(i64::MIN..=i64::MAX, |row| {
                    examine(row);
                    left -= 1;
                    left > 0
                });
            }
        } else {
            for row in self.store.scan(table).take(UNINDEXED_ROWS_MAX) {
                // Only views have computed rows.
                if let RowCow::Stored(row) = row {
                    examine(row);
                }
            }
        }

        for rows in found.iter_mut() {
            rows.sort_by_key(|row| Reverse(self.time_of(*row)));
        }

        found
    }

    /// Returns the first entity's keys in the recent decisions whose `value` is one of `keys`.
    fn recent_customers(&self, value: usize, keys: &[Value]) -> Vec<Value> {
        const CUSTOMERS_MAX: usize = 200;

        let event = &self.policy.event;
        let mut seen = BTreeSet::new();
        let table = self.policy.sources.records.decisions;
        if table == TableId::MAX {
            return Vec::new();
        }

        let newest = self.store.reader(table).index_range(BY_TIME, Unbounded, Unbounded, Direction::Backward);
        let customers = newest.take(UNINDEXED_ROWS_MAX).filter_map(|row| {
            let row = DecisionRow(row.row());
            let header = DecisionHeader::from_row(row, self.store).ok()?;
            let key = header.value_at(event, value).ok()?;
            if keys.contains(&key) { header.value_at(event, event.home).ok() } else { None }
        });

        customers.filter(|customer| seen.insert(customer.to_string())).take(CUSTOMERS_MAX).collect()
    }

    pub(super) fn timeline_page(&self, call: &TimelineRead) -> Result<TimelinePage, Abort> {
        let entity = self.entity(&call.entity)?;
        let key = self.policy.key(entity, &call.key).unwrap_or(Value::Null);
        let limit = (call.limit as usize).clamp(1, DECISIONS_MAX);
        let takes_all = call.outcomes == outcome_bits(Outcome::ALL);

        let mut rows = Vec::new();
        let mut ordinals = Vec::new();
        let mut next = None;
        let mut scanned = 0;
        let mut previous: Option<Position> = None;
        self.visit(entity, &key, call.from_us..=call.start.at_us, |row| {
            let at_us = self.time_of(row);
            let ordinal = previous.filter(|last| last.at_us == at_us).map_or(0, |last| last.ordinal + 1);
            previous = Some(Position { at_us, ordinal });

            if at_us == call.start.at_us && ordinal < call.start.ordinal {
                return true;
            }
            if rows.len() == limit || scanned == SCAN_ROWS_MAX {
                next = previous;
                return false;
            }

            scanned += 1;
            if takes_all || call.outcomes & outcome_bits([self.action(row).1]) != 0 {
                rows.push(row);
                ordinals.push(ordinal);
            }

            true
        });

        let events = rows.into_iter().map(|row| self.event(row)).collect::<Result<_, _>>()?;
        Ok(TimelinePage { events, ordinals, next, is_partial: self.is_partial(entity) })
    }

    pub(super) fn activities(&self, call: &EntityScan) -> Result<Vec<Activity>, Abort> {
        let entity = self.entity(&call.entity)?;
        let keys: Vec<_> =
            call.keys.iter().map(|key| self.policy.key(entity, key).unwrap_or(Value::Null)).collect();
        let rows_of = |key| {
            let mut rows = Vec::new();
            self.visit(entity, key, i64::MIN..=i64::MAX, |row| {
                rows.push(row);
                rows.len() <= call.rows_max as usize
            });
            rows
        };

        let rows = if self.is_indexed(entity) {
            keys.iter().map(rows_of).collect()
        } else {
            self.unindexed_rows(entity, &keys)
        };
        Ok(rows.iter().map(|rows| self.activity(entity, rows, call)).collect())
    }

    fn activity(&self, entity: usize, rows: &[RowRef<'_>], call: &EntityScan) -> Activity {
        let mut activity = Activity::default();
        activity.totals.complete = rows.len() <= call.rows_max as usize && !self.is_partial(entity);

        let rows = &rows[..rows.len().min(call.rows_max as usize)];
        for row in rows.iter() {
            activity.totals.add(self.policy, self.facts(*row, call));
        }

        if let Some((newest, oldest)) = rows.first().zip(rows.last()) {
            activity.totals.set_times(self.time_of(*oldest), self.time_of(*newest));
        }

        for other in self.policy.sources.entities.iter().filter(|other| call.neighbors.contains(&other.name))
        {
            let keys = rows.iter().filter_map(|row| self.column(*row, ColumnSource::Value(other.value)));
            let counts = activity.neighbors.entry(other.name.clone()).or_default();
            for key in keys.map(|key| key.to_string()).filter(|key| !key.is_empty()) {
                *counts.entry(key).or_default() += 1;
            }
        }

        activity
    }

    fn facts(&self, row: RowRef<'_>, call: &EntityScan) -> EventFacts {
        let event = &self.policy.event;
        let (action, outcome) = self.action(row);
        let table = self.store.catalog().table(event.table);
        let value = |value| self.column(row, ColumnSource::Value(value)).unwrap_or(Value::Null);
        let label_column = if call.has_labels { event.label } else { None };
        let label = label_column.and_then(|column| {
            let label = column_value(table, row, column);
            (!label.is_null()).then(|| label.to_text(table.columns[column].column_type))
        });

        // A row that a procedure wrote without a decision, such as a top-up, is not a payment.
        let has_amount = call.has_amounts && (self.reader.is_none() || outcome != Outcome::None);
        let money = if has_amount { event.money } else { None };
        let amount = match money.map(|money| convert(&value(money), Type::Float)) {
            Some(Ok(Value::Float(amount))) if amount.is_finite() => Some(amount),
            _ => None,
        };
        let currency = event.currency_column().map(|column| currency_code(&value(column)));
        let currency = currency.or_else(|| event.currency_of(&[])).map(String::from);

        EventFacts { action, outcome, label, amount, currency }
    }

    /// Returns the action and outcome of an event. The action is empty if the event was not decided.
    pub(super) fn action(&self, row: RowRef<'_>) -> (String, Outcome) {
        let action = self.column(row, ColumnSource::Output(OutputField::Action));
        let action = action.map(|action| action.to_string()).unwrap_or_default();
        match self.policy.logic.outcome(&action) {
            // The table has no action column, or another policy or version made the decision.
            Outcome::None => match self.decision(row).ok().flatten() {
                Some((_, decision)) => (decision.evaluation.action.to_string(), decision.evaluation.outcome),
                None => (action, Outcome::None),
            },
            outcome => (action, outcome),
        }
    }
}
