//! Merges an entity's events from several tables and partitions into one paged timeline.

use crate::{
    histories::{PastEvent, Position, TimelinePage},
    responses::{HistoryEvent, Numeric},
};
use serde::Serialize;
use serde_json::Value as Json;
use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeMap,
    fmt,
};
use tollgate_rules::model::{Policy, currency_code};
use tollgate_schema::value::Value;
use utoipa::ToSchema;

/// A position in the merged timeline. A *stream* is the events of one table in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    at_us: Reverse<i64>,
    stream: usize,
    ordinal: u32,
}

impl Cursor {
    /// Returns the position of the newest event before `to_us`.
    pub fn before(to_us: i64) -> Cursor {
        Cursor { at_us: Reverse(to_us - 1), stream: 0, ordinal: 0 }
    }

    pub fn parse(text: &str) -> Option<Cursor> {
        let (at_us, rest) = text.split_once('_')?;
        let (stream, ordinal) = rest.split_once('_')?;
        let at_us = at_us.parse().ok().filter(|at_us| *at_us > -i64::MAX)?;
        Some(Cursor { at_us: Reverse(at_us), stream: stream.parse().ok()?, ordinal: ordinal.parse().ok()? })
    }

    /// Returns the position from which to read a stream.
    pub fn start(self, stream: usize) -> Position {
        match stream.cmp(&self.stream) {
            Ordering::Less => Position { at_us: self.at_us.0 - 1, ordinal: 0 },
            Ordering::Equal => Position { at_us: self.at_us.0, ordinal: self.ordinal },
            Ordering::Greater => Position { at_us: self.at_us.0, ordinal: 0 },
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}", self.at_us.0, self.stream, self.ordinal)
    }
}

/// Merges one page of each stream. Returns the first events with their streams, and the next position.
pub fn merge(pages: Vec<TimelinePage>, limit: usize) -> (Vec<(usize, PastEvent)>, Option<Cursor>) {
    let mut entries = BTreeMap::new();
    for (stream, page) in pages.into_iter().enumerate() {
        let cursor = |at_us, ordinal| Cursor { at_us: Reverse(at_us), stream, ordinal };
        if let Some(next) = page.next {
            entries.insert(cursor(next.at_us, next.ordinal), None);
        }
        for (event, ordinal) in page.events.into_iter().zip(page.ordinals) {
            entries.insert(cursor(event.at_us, ordinal), Some(event));
        }
    }

    let mut events = Vec::new();
    for (cursor, event) in entries {
        // The merged page must end where the page of any stream ends.
        match event {
            Some(event) if events.len() < limit => events.push((cursor.stream, event)),
            _ => return (events, Some(cursor)),
        }
    }

    (events, None)
}

/// An event in an entity's timeline.
#[derive(Debug, Serialize, ToSchema)]
pub struct EntityEvent {
    #[serde(flatten)]
    pub event: HistoryEvent,
    pub event_id: Option<String>,
    /// The event's entity keys, by type.
    pub entities: BTreeMap<String, String>,
    /// The amount, in the units of the event column.
    pub amount: Option<Numeric>,
    pub currency: Option<String>,
    pub label: Option<String>,
    /// Whether the label counts as fraud.
    pub fraud: bool,
}

impl EntityEvent {
    /// Derives the other fields from `event`, which must already be masked.
    pub fn new(policy: &Policy, mut event: HistoryEvent) -> EntityEvent {
        event.pack.get_or_insert_with(|| policy.id.pack.clone());
        event.policy.get_or_insert_with(|| policy.id.name.clone());

        let table = &policy.event;
        let text = |name: &String| match &event.values[name] {
            Json::Null => None,
            Json::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        };

        let value = |value: usize| text(&table.names[value]);
        let label = table.label.and_then(|column| text(&table.column_names[column]));
        let currency = table
            .currency_column()
            .map(|column| currency_code(&value(column).map_or(Value::Null, Value::Varchar)));
        let entities = policy.sources.entities.iter();

        EntityEvent {
            event_id: table.id.and_then(value),
            entities: entities
                .filter_map(|entity| Some((entity.name.clone(), value(entity.value)?)))
                .collect(),
            amount: table
                .money
                .and_then(|money| serde_json::from_value(event.values[&table.names[money]].clone()).ok()),
            currency: currency.or_else(|| table.currency_of(&[])).map(String::from),
            fraud: table.is_fraud(label.as_deref()),
            label,
            event,
        }
    }
}
