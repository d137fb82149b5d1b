//! The events of an offline run, stored compactly in memory.

use crate::mapping::PastEvent;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;
use tollgate_rules::{
    Policy,
    compile::past_action,
    model::{OutputField, text_of},
};
use tollgate_schema::{
    record::{value_at, write},
    row::{Layout, RowRef, Slot},
    types::Type,
    value::Value,
};

/// The location of an event in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The index of the file.
    pub file: u32,
    pub line: u32,
}

/// An event that a live call would have rejected, with the reason.
pub type Rejection = (Location, String);

/// The label time of an event whose label rules never see.
pub(super) const NEVER_US: i64 = i64::MAX;

#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) at_us: i64,
    pub(super) known_us: i64,
    /// The offset of the encoded values.
    offset: usize,
    pub(super) location: Location,
    pub(super) policy: u32,
    pub(super) label: u32,
    pub(super) action: u32,
}

/// A set of strings with small numbers. Number 0 means no string.
#[derive(Default)]
pub(super) struct Dictionary {
    numbers: FxHashMap<String, u32>,
    pub(super) texts: Vec<String>,
}

impl Dictionary {
    pub(super) fn add(&mut self, text: Option<&str>) -> u32 {
        let Some(text) = text else { return 0 };
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }

        self.texts.push(text.to_string());
        let number = self.texts.len() as u32;
        self.numbers.insert(text.to_string(), number);
        number
    }

    pub(super) fn get(&self, number: u32) -> Option<&str> {
        Some(&self.texts[number.checked_sub(1)? as usize])
    }
}

/// The events of one or more policies of a pack.
#[derive(Default)]
pub struct EventLog<'p> {
    /// Overrides the label delay of the policies.
    pub label_delay_us: Option<i64>,
    /// Whether some times count from an arbitrary start.
    pub has_made_up_dates: bool,
    pub(super) policies: Vec<&'p Policy>,
    /// The encoding of each policy's events.
    layouts: Vec<(Layout, Vec<Type>)>,
    pub(super) entries: Vec<Entry>,
    pub(super) labels: Dictionary,
    pub(super) actions: Dictionary,
    bytes: Vec<u8>,
    tail: Vec<u8>,
}

impl<'p> EventLog<'p> {
    /// Creates a log with capacity for millions of events. Untouched pages use no memory, whereas growing
    /// would copy repeatedly.
    pub fn new() -> EventLog<'p> {
        let entries = Vec::with_capacity(4 << 20);
        let bytes = Vec::with_capacity(256 << 20);
        EventLog { entries, bytes, ..EventLog::default() }
    }

    /// Adds an event. Events can be added in any order; those with equal timestamps keep theirs.
    pub fn add(&mut self, policy: &'p Policy, event: &PastEvent<'_>, location: Location) {
        let number =
            self.policies.iter().position(|known| std::ptr::eq(*known, policy)).unwrap_or_else(|| {
                let values = (0..policy.event.names.len()).map(OutputField::Value);
                let types = Vec::from_iter(values.map(|value| policy.event.type_of(value)));
                self.layouts.push((Layout::new(types.iter().copied()), types));
                self.policies.push(policy);
                self.policies.len() - 1
            });

        self.entries.push(Entry {
            at_us: event.at_us,
            known_us: event.label_known_us.unwrap_or(NEVER_US),
            offset: self.bytes.len(),
            location,
            policy: number as u32,
            label: self.labels.add(event.label.as_deref()),
            action: self.actions.add(event.action.map(|action| past_action(&policy.logic, action).0)),
        });

        for (value, value_type) in event.values.iter().zip(&self.layouts[number].1) {
            write(value, *value_type, &mut self.bytes, &mut self.tail);
        }

        self.bytes.append(&mut self.tail);
    }

    pub(super) fn policy(&self, entry: &Entry) -> &'p Policy {
        self.policies[entry.policy as usize]
    }

    #[inline]
    fn cell(&self, entry: &Entry, position: usize) -> (RowRef<'_>, Slot, Type) {
        let (layout, types) = &self.layouts[entry.policy as usize];
        let (fixed, tail) = self.bytes[entry.offset..].split_at(layout.fixed_width);
        (RowRef { fixed, tail }, layout.slots[position], types[position])
    }

    #[inline]
    pub(super) fn value(&self, entry: &Entry, position: usize) -> Value {
        let (row, slot, value_type) = self.cell(entry, position);
        value_at(row, slot, value_type)
    }

    /// Returns a value in row encoding, or `None` for a NULL string.
    #[inline]
    pub(super) fn encoded(&self, entry: &Entry, position: usize) -> Option<&[u8]> {
        match self.cell(entry, position) {
            (row, Slot::Tail { ordinal }, _) => row.tail_value(ordinal as usize),
            (row, Slot::Fixed { offset }, value_type) => {
                Some(&row.fixed[offset as usize..][..value_type.fixed_width()?])
            }
        }
    }

    /// Replaces `values` with those of an event.
    pub(super) fn read(&self, entry: &Entry, values: &mut Vec<Value>) {
        values.clear();
        values.extend((0..self.policy(entry).event.names.len()).map(|position| self.value(entry, position)));
    }

    /// Sorts the events by time and removes those that repeat the ID of an earlier one.
    /// Returns the number of retries. The other removed events are added to `rejected`.
    pub(super) fn sort(&mut self, rejected: &mut Vec<Rejection>) -> usize {
        if !self.entries.is_sorted_by_key(|entry| entry.at_us) {
            self.entries.sort_unstable_by_key(|entry| (entry.at_us, entry.offset));
        }

        // Integer IDs are not hashed, because they are often sorted already.
        let hash = |entry: &Entry| {
            let id = self.value(entry, self.policy(entry).event.id?);
            id.as_integer().or_else(|| Some(FxBuildHasher.hash_one(text_of(&id)?) as i64))
        };

        let mut ids = Vec::with_capacity(self.entries.len());
        ids.extend(self.entries.iter().enumerate().filter_map(|(index, entry)| Some((hash(entry)?, index))));
        ids.sort_unstable();

        let mut is_removed = vec![false; self.entries.len()];
        let mut retries = 0;
        for similar in ids.chunk_by(|left, right| left.0 == right.0).filter(|similar| similar.len() > 1) {
            let mut firsts = FxHashMap::default();
            for &(_, index) in similar {
                let entry = self.entries[index];
                let Policy { event, trigger, .. } = self.policy(&entry);

                // A single-partition policy accepts the same ID for customers in different partitions.
                let home = trigger.is_local.then_some(event.home);
                let key = [event.id, home].map(|position| Some(self.value(&entry, position?).to_string()));
                let first = *firsts.entry((event.table, key)).or_insert(index);
                if first != index {
                    is_removed[index] = true;
                    match self.merge(first, entry) {
                        Ok(()) => retries += 1,
                        Err(reason) => rejected.push((entry.location, reason)),
                    }
                }
            }
        }

        let mut is_removed = is_removed.into_iter();
        self.entries.retain(|_| is_removed.next() == Some(false));
        retries
    }

    /// Checks that `retry` equals the event at index `first`, which takes over its label if it has none.
    fn merge(&mut self, first: usize, retry: Entry) -> Result<(), String> {
        let original = self.entries[first];
        let event = &self.policy(&retry).event;
        let differs = |position: &usize| {
            let is_clock =
                !event.uses_caller_time() && self.value(&retry, *position) == Value::Timestamp(retry.at_us);
            !is_clock && self.value(&original, *position) != self.value(&retry, *position)
        };

        let difference = match [original.label, retry.label] {
            _ if original.policy != retry.policy => Some("policy"),
            [old @ (1..), new @ (1..)] if old != new => Some("label"),
            _ => (0..event.parameters.len()).find(differs).map(|position| event.names[position].as_str()),
        };

        if let Some(name) = difference {
            let line = original.location.line;
            return Err(format!(
                "line {line} has the same ID and a different {name}; use a unique ID for each event"
            ));
        }

        let label = original.label.max(retry.label);
        let known_us = original.known_us.min(retry.known_us);
        self.entries[first] = Entry { label, known_us, ..original };
        Ok(())
    }
}
