//! The events of an offline run, which are sorted and deduplicated in temporary storage.

use super::row_order::RowOrder;
use crate::{
    mapping::{Arrival, PastEvent},
    spill::{Scratch, Sorted, Sorter, ordered, signed},
};
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::{borrow::Cow, collections::hash_map, hash::BuildHasher, rc::Rc};
use tollgate_rules::{
    Policy,
    compile::past_action,
    model::{OutputField, iso, text_of},
};
use tollgate_schema::{
    record::{value_at, write},
    row::{Layout, RowRef, Slot},
    types::Type,
    value::Value,
};

/// The location of an event in the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// The index of the file.
    pub file: u32,
    /// The line, or 0 if the input has none.
    pub line: u64,
}

/// A consumer of the events that a live call would have rejected, each with the reason.
pub type Rejections<'r> = &'r mut dyn FnMut(Location, String);

/// The label time of an event whose label rules never see.
pub(super) const NEVER_US: i64 = i64::MAX;

/// The sort key of an event: its arrival time, followed by the order among events with that time.
pub(super) type Position = [u64; 4];

/// An event, which borrows from its encoding.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) position: Position,
    pub(super) at_us: i64,
    /// The as-of time of an event that belonged to a backlog, and otherwise [`NEVER_US`].
    pub(super) backlog_us: i64,
    pub(super) known_us: i64,
    /// Whether `known_us` hides the label from the events that arrived earlier, instead of the older ones.
    pub(super) has_untimed_label: bool,
    pub(super) location: Location,
    pub(super) policy: usize,
    /// Whether the event only serves as history, because another task reports it.
    pub(super) is_overlap: bool,
    /// Whether the event only serves as history, because the calling procedure refused it.
    pub(super) is_refusal: bool,
    pub(super) label: Option<&'a str>,
    pub(super) action: Option<&'a str>,
    /// The encoded observations that earlier tasks have made, if any.
    pub(super) observations: &'a [u8],
    pub(super) row: &'a [u8],
}

/// Removes the first `N` bytes of an encoding that this program wrote.
pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (taken, rest) = bytes.split_first_chunk().expect("the encoding is complete");
    *bytes = rest;
    *taken
}

/// Reverses [`push_slice`].
pub(super) fn take_slice<'a>(bytes: &mut &'a [u8]) -> &'a [u8] {
    let length = u32::from_le_bytes(take(bytes));
    bytes.split_off(..length as usize).expect("the encoding is complete")
}

pub(super) fn push_slice(slice: &[u8], bytes: &mut Vec<u8>) {
    bytes.extend((slice.len() as u32).to_le_bytes());
    bytes.extend_from_slice(slice);
}

impl<'a> Entry<'a> {
    pub(super) fn arrival_us(&self) -> i64 {
        signed(self.position[0])
    }

    /// Returns the time by which the event's decision starts and expires list and ledger entries.
    pub(super) fn now_us(&self) -> i64 {
        self.arrival_us().min(self.backlog_us)
    }

    /// Appends everything but the position.
    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(
            [self.at_us, self.backlog_us, self.known_us].map(i64::to_le_bytes).as_flattened(),
        );
        bytes.extend(self.location.file.to_le_bytes());
        bytes.extend(self.location.line.to_le_bytes());
        bytes.extend((self.policy as u16).to_le_bytes());
        bytes.extend([self.is_overlap, self.is_refusal, self.has_untimed_label].map(u8::from));

        push_slice(self.label.unwrap_or_default().as_bytes(), bytes);
        push_slice(self.action.unwrap_or_default().as_bytes(), bytes);
        push_slice(self.observations, bytes);
        bytes.extend_from_slice(self.row);
    }

    #[inline]
    pub(super) fn read(position: Position, mut bytes: &'a [u8]) -> Entry<'a> {
        let bytes = &mut bytes;
        let text = |bytes: &'a [u8]| if bytes.is_empty() { None } else { str::from_utf8(bytes).ok() };
        Entry {
            position,
            at_us: i64::from_le_bytes(take(bytes)),
            backlog_us: i64::from_le_bytes(take(bytes)),
            known_us: i64::from_le_bytes(take(bytes)),
            location: Location {
                file: u32::from_le_bytes(take(bytes)),
                line: u64::from_le_bytes(take(bytes)),
            },
            policy: u16::from_le_bytes(take(bytes)).into(),
            is_overlap: take(bytes) == [1],
            is_refusal: take(bytes) == [1],
            has_untimed_label: take(bytes) == [1],
            label: text(take_slice(bytes)),
            action: text(take_slice(bytes)),
            observations: take_slice(bytes),
            row: bytes,
        }
    }
}

/// The policies that have events, and the encoding of their values.
#[derive(Default)]
pub(super) struct Codec<'p> {
    pub(super) policies: Vec<&'p Policy>,
    layouts: Vec<(Layout, Vec<Type>)>,
}

impl<'p> Codec<'p> {
    /// Returns the index of a policy, which is added if it is new.
    pub(super) fn register(&mut self, policy: &'p Policy) -> usize {
        self.policies.iter().position(|known| std::ptr::eq(*known, policy)).unwrap_or_else(|| {
            let values = (0..policy.event.names.len()).map(OutputField::Value);
            let types = Vec::from_iter(values.map(|value| policy.event.type_of(value)));
            self.layouts.push((Layout::new(types.iter().copied()), types));
            self.policies.push(policy);
            self.policies.len() - 1
        })
    }

    /// Returns the entry for an event of the policy at index `policy`. `buffers` receives its values.
    pub(super) fn entry<'a>(
        &self,
        policy: usize,
        event: &'a PastEvent<'_>,
        [row, tail]: &'a mut [Vec<u8>; 2],
    ) -> Entry<'a>
    where
        'p: 'a,
    {
        row.clear();
        for (value, value_type) in event.values.iter().zip(&self.layouts[policy].1) {
            write(value, *value_type, row, tail);
        }
        row.append(tail);

        let (arrival_us, backlog_us, has_untimed_label) = match event.arrival {
            Arrival::Recorded { time_us, backlog_us, has_untimed_label } => {
                (time_us, backlog_us, has_untimed_label)
            }
            Arrival::OnTime | Arrival::InRowOrder | Arrival::Unknown => (event.at_us, None, false),
        };

        let logic = &self.policies[policy].logic;
        Entry {
            position: [ordered(arrival_us), 0, 0, 0],
            at_us: event.at_us,
            backlog_us: backlog_us.unwrap_or(NEVER_US),
            has_untimed_label,
            known_us: event.label_known_us.unwrap_or(NEVER_US),
            location: Location::default(),
            policy,
            is_overlap: false,
            is_refusal: event.is_refusal,
            label: event.label.as_deref(),
            action: event.action.map(|action| past_action(logic, action).0),
            observations: &[],
            row,
        }
    }

    pub(super) fn policy(&self, entry: &Entry<'_>) -> &'p Policy {
        self.policies[entry.policy]
    }

    #[inline]
    fn cell<'a>(&self, entry: &Entry<'a>, value: usize) -> (RowRef<'a>, Slot, Type) {
        let (layout, types) = &self.layouts[entry.policy];
        let (fixed, tail) = entry.row.split_at(layout.fixed_width);
        (RowRef { fixed, tail }, layout.slots[value], types[value])
    }

    #[inline]
    pub(super) fn value(&self, entry: &Entry<'_>, value: usize) -> Value {
        let (row, slot, value_type) = self.cell(entry, value);
        value_at(row, slot, value_type)
    }

    /// Returns a value in row encoding, or `None` for a NULL string.
    #[inline]
    pub(super) fn encoded<'a>(&self, entry: &Entry<'a>, value: usize) -> Option<&'a [u8]> {
        match self.cell(entry, value) {
            (row, Slot::Tail { ordinal }, _) => row.tail_value(ordinal as usize),
            (row, Slot::Fixed { offset }, value_type) => {
                Some(&row.fixed[offset as usize..][..value_type.fixed_width()?])
            }
        }
    }

    /// Replaces `values` with those of an event.
    pub(super) fn read(&self, entry: &Entry<'_>, values: &mut Vec<Value>) {
        values.clear();
        values.extend((0..self.policy(entry).event.names.len()).map(|value| self.value(entry, value)));
    }

    /// Returns hashes that the duplicates of an event share, or `None` if it has no ID.
    pub(super) fn identity(&self, entry: &Entry<'_>) -> Option<[u64; 2]> {
        let Policy { event, trigger, .. } = self.policy(entry);
        let id = self.value(entry, event.id?);

        // Integer IDs are not hashed, because they are often sorted already.
        let id = id.as_integer().map(ordered).or_else(|| Some(FxBuildHasher.hash_one(text_of(&id)?)))?;
        let home = trigger.is_local.then(|| self.encoded(entry, event.home));
        Some([id, FxBuildHasher.hash_one(home)])
    }

    /// Describes an event for an error message.
    pub(super) fn describe(&self, entry: &Entry<'_>) -> String {
        match (entry.location.line, self.policy(entry).event.id) {
            (0, Some(id)) => format!("event {}", self.value(entry, id)),
            (0, None) => format!("the event at {}", iso(entry.at_us)),
            (line, _) => format!("the event on line {line}"),
        }
    }

    /// Checks that `retry` equals `original`, and returns the original with the label of either.
    fn merge(&self, original: Entry<'_>, retry: Entry<'_>) -> Result<Vec<u8>, String> {
        let event = &self.policy(&retry).event;
        let differs = |value: &usize| {
            let sent = self.value(&retry, *value);
            let is_clock = !event.uses_caller_time() && sent == Value::Timestamp(retry.at_us);
            !is_clock && self.value(&original, *value) != sent
        };

        let difference = match [original.label, retry.label] {
            _ if original.policy != retry.policy => Some("policy"),
            [Some(old), Some(new)] if old != new => Some("label"),
            _ => (0..event.parameters.len()).find(differs).map(|value| event.names[value].as_str()),
        };

        if let Some(name) = difference {
            let other = match original.location.line {
                0 => self.describe(&original),
                line => format!("line {line}"),
            };
            return Err(format!(
                "{other} has the same ID and a different {name}; use a unique ID for each event"
            ));
        }

        let label = original.label.or(retry.label);
        let known_us = original.known_us.min(retry.known_us);
        let has_untimed_label = original.has_untimed_label || retry.has_untimed_label;
        let mut bytes = Vec::new();
        Entry { label, known_us, has_untimed_label, ..original }.write(&mut bytes);
        Ok(bytes)
    }
}

/// The events of one or more policies of a pack, in any order.
pub struct EventLog<'p> {
    /// Overrides the label delay of the policies.
    pub label_delay_us: Option<i64>,
    /// Whether some times count from an arbitrary start.
    pub has_made_up_dates: bool,
    pub(super) codec: Codec<'p>,
    scratch: Rc<dyn Scratch>,
    /// The events by position and insertion order. The last part of a key replaces the first if the event's
    /// file turns out to be a log.
    events: Sorter<6>,
    /// The files without arrival times, in insertion order.
    files: Vec<RowOrder>,
    values: [Vec<u8>; 2],
    bytes: Vec<u8>,
}

impl<'p> EventLog<'p> {
    pub fn new(scratch: &Rc<dyn Scratch>) -> EventLog<'p> {
        EventLog {
            label_delay_us: None,
            has_made_up_dates: false,
            codec: Codec::default(),
            scratch: scratch.clone(),
            events: Sorter::new(scratch),
            files: Vec::new(),
            values: Default::default(),
            bytes: Vec::new(),
        }
    }

    /// Adds an event. The rows of a file must be added together, and those that arrived at the same time
    /// keep their order.
    pub fn add(&mut self, policy: &'p Policy, event: &PastEvent<'_>, location: Location) {
        self.add_ranked(policy, event, location, [0; 2]);
    }

    /// Like [`EventLog::add`], but orders the events with equal arrival times by `rank` first.
    pub fn add_ranked(
        &mut self,
        policy: &'p Policy,
        event: &PastEvent<'_>,
        location: Location,
        rank: [i64; 2],
    ) {
        let max_age_us = policy.event.max_age_us();
        let policy = self.codec.register(policy);
        let entry = Entry { location, ..self.codec.entry(policy, event, &mut self.values) };
        self.bytes.clear();
        entry.write(&mut self.bytes);

        let index = self.events.inserts();
        let time = entry.position[0];
        let mut time_in_log = time;
        if let Arrival::InRowOrder | Arrival::Unknown = event.arrival {
            if self.files.last().is_none_or(|order| order.file != location.file) {
                let is_stated = event.arrival == Arrival::InRowOrder;
                self.files.push(RowOrder::new(location.file, index, policy, event.at_us, is_stated));
            }

            let order = self.files.last_mut().expect("the file was added");
            time_in_log = ordered(order.push(event.at_us, max_age_us));
        }

        let [first, second] = rank.map(ordered);
        self.events.insert([time, first, second, 0, index, time_in_log], &[&self.bytes]);
    }

    /// Adds an encoded event of a registered policy.
    pub(super) fn add_encoded(&mut self, [time, first, second, third]: Position, bytes: &[u8]) {
        self.events.insert([time, first, second, third, self.events.inserts(), time], &[bytes]);
    }

    pub(super) fn sort(self) -> SortedLog<'p> {
        let EventLog { label_delay_us, has_made_up_dates, codec, scratch, events, files, .. } = self;
        let mut events = events.finish();
        if files.iter().any(RowOrder::is_log_with_late_rows) {
            events = events.map_keys(|mut key @ [.., index, time_in_log]| {
                let file = files[..files.partition_point(|order| order.start <= index)].last();
                if file.is_some_and(RowOrder::is_log_with_late_rows) {
                    key[0] = time_in_log;
                }
                key
            });
        }

        let warnings = files.iter().filter_map(|order| order.warning(codec.policies[order.policy])).collect();
        let edits = Sorter::new(&scratch).finish();
        SortedLog { label_delay_us, has_made_up_dates, warnings, codec, scratch, events, edits }
    }
}

/// Events in their order of arrival, which can be read repeatedly.
pub(super) struct SortedLog<'p> {
    pub(super) label_delay_us: Option<i64>,
    pub(super) has_made_up_dates: bool,
    /// The order that was chosen for each file that leaves it in doubt.
    pub(super) warnings: Vec<String>,
    pub(super) codec: Codec<'p>,
    pub(super) scratch: Rc<dyn Scratch>,
    events: Sorted<6>,
    /// The replacements of events by their index in `events`. An empty one removes the event.
    edits: Sorted<1>,
}

impl SortedLog<'_> {
    /// Returns the arguments of [`Entry::read`] for each event.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Position, Cow<'_, [u8]>)> {
        let mut edits = self.edits.iter().peekable();
        (0..).zip(self.events.iter()).filter_map(move |(index, ([position @ .., _, _], bytes))| {
            let bytes = edits.next_if(|(key, _)| *key == [index]).map_or(bytes, |(_, edited)| edited);
            (!bytes.is_empty()).then_some((position, bytes))
        })
    }

    /// Removes the events that repeat the ID of an earlier one, and returns the number of retries. The other
    /// removed events go to `rejected`.
    pub(super) fn deduplicate(&mut self, rejected: Rejections<'_>) -> u64 {
        let mut edits = Sorter::new(&self.scratch);
        let mut retries = 0;
        let suspects = self.suspects();
        let mut remaining = suspects.iter().peekable();

        while let Some(([id, home, _], _)) = remaining.peek().cloned() {
            let mut firsts = FxHashMap::default();
            while let Some(([.., index], bytes)) = remaining.next_if(|(key, _)| key[..2] == [id, home]) {
                let entry = Entry::read(Position::default(), &bytes);
                let Policy { event, trigger, .. } = self.codec.policy(&entry);

                // A single-partition policy accepts the same ID for customers in different partitions.
                let key = [event.id, trigger.is_local.then_some(event.home)];
                let key = key.map(|value| Some(self.codec.value(&entry, value?).to_string()));
                let (_, original) = match firsts.entry((entry.policy, key)) {
                    hash_map::Entry::Occupied(first) => first.into_mut(),
                    hash_map::Entry::Vacant(first) => {
                        first.insert((index, bytes.to_vec()));
                        continue;
                    }
                };

                edits.insert([index], &[]);
                match self.codec.merge(Entry::read(entry.position, original), entry) {
                    Ok(merged) => {
                        *original = merged;
                        retries += 1;
                    }
                    Err(reason) => rejected(entry.location, reason),
                }
            }

            for (index, bytes) in firsts.into_values() {
                edits.insert([index], &[&bytes]);
            }
        }

        self.edits = edits.finish();
        retries
    }

    /// Returns the events that share their [`Codec::identity`] with another, by that identity and their
    /// index. Only IDs are sorted to find them, and no step needs random access.
    fn suspects(&self) -> Sorted<3> {
        let mut identities = Sorter::new(&self.scratch);
        for (index, (position, bytes)) in (0..).zip(self.iter()) {
            if let Some([id, home]) = self.codec.identity(&Entry::read(position, &bytes)) {
                identities.insert([id, home, index], &[]);
            }
        }

        let mut indexes = Sorter::new(&self.scratch);
        let mut previous: Option<[u64; 3]> = None;
        for (key @ [id, home, index], _) in identities.finish().iter() {
            if let Some([.., other]) = previous.replace(key).filter(|other| other[..2] == [id, home]) {
                indexes.insert([other, id, home], &[]);
                indexes.insert([index, id, home], &[]);
            }
        }

        let mut suspects = Sorter::new(&self.scratch);
        let mut events = (0..).zip(self.iter());
        for ([index, id, home], _) in indexes.finish().iter() {
            let (_, (_, bytes)) = events.find(|(other, _)| *other == index).expect("indexes ascend");
            suspects.insert([id, home, index], &[&bytes]);
        }

        suspects.finish()
    }
}
