//! The journal: a stream in which transactions record the decisions, changes and erasures that a Parquet
//! export needs. It is written only for the [subjects](tollgate_procedures::builtin::lake) of an export.
//!
//! The stored decisions cannot serve instead. Imports are dated in the past, unflagged decisions have no
//! index on their arrival, and deletions leave no row.

use super::{
    label_times,
    stored_decision::{LabelRecord, StoredDecision},
};
use crate::model::{DecisionId, Policy, hex, text_of};
use ring::digest::{SHA256, digest};
use std::collections::BTreeMap;
use tollgate_procedures::{
    abort::Abort,
    builtin::lake::LIST_PREFIX,
    json::{JsonValue, Style},
};
use tollgate_schema::{
    catalog::TableDef,
    record::{column_value, decode_row},
    row::RowRef,
    types::Type,
    value::Value,
};
use tollgate_storage::{Store, dynamic};

/// The kind of an [`Entry`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Decision,
    /// A change to the policy's label column.
    Label,
    /// A change to another column that is set after the decision.
    Later,
    List,
    Row,
    Erasure,
    /// A write to an event table that bypassed its policy, such as a SQL statement. Its content is not
    /// recorded, because an erasure could not find it.
    Edit,
}

/// A row of the journal. The fields are described with the datasets in docs/guides/parquet-export.md.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    pub kind: Kind,
    /// The name of a table or stream, or that of a list after [`LIST_PREFIX`].
    pub subject: String,
    pub event: Option<String>,
    /// The key, or its hash in an erasure.
    pub key: Option<String>,
    pub field: Option<String>,
    pub value: Option<String>,
    pub known_us: Option<i64>,
    pub until_us: Option<i64>,
    /// Whether an earlier label remains current, because it became known later.
    pub is_superseded: bool,
    /// The encoded decision.
    pub decision: Vec<u8>,
}

impl Entry {
    pub fn read(journal: &TableDef, row: RowRef<'_>) -> Entry {
        const KINDS: [Kind; 7] =
            [Kind::Decision, Kind::Label, Kind::Later, Kind::List, Kind::Row, Kind::Erasure, Kind::Edit];

        let value = |column| column_value(journal, row, column);
        let text = |column| if let Value::Varchar(text) = value(column) { Some(text) } else { None };
        let time = |column| if let Value::Timestamp(time_us) = value(column) { Some(time_us) } else { None };
        Entry {
            kind: KINDS[value(0).as_integer().expect("the kind is not NULL") as usize],
            subject: text(1).unwrap_or_default(),
            event: text(2),
            key: text(3),
            field: text(4),
            value: text(5),
            known_us: time(6),
            until_us: time(7),
            is_superseded: value(8).as_integer() == Some(1),
            decision: if let Value::Varbinary(bytes) = value(9) { bytes } else { Vec::new() },
        }
    }

    /// Appends the entry to a partition's journal.
    pub fn append(self, store: &mut Store, now_us: i64) -> Result<(), Abort> {
        let text = |text: Option<String>| text.map_or(Value::Null, Value::Varchar);
        let time = |time_us: Option<i64>| time_us.map_or(Value::Null, Value::Timestamp);
        let values = [
            Value::TinyInt(self.kind as i8),
            Value::Varchar(self.subject),
            text(self.event),
            text(self.key),
            text(self.field),
            text(self.value),
            time(self.known_us),
            time(self.until_us),
            Value::TinyInt(self.is_superseded.into()),
            Value::Varbinary(self.decision),
        ];

        let Some(journal) = store.journal() else { return Ok(()) };
        Ok(dynamic::insert(store, journal, &values, now_us)?)
    }

    pub fn decision(table: &str, id: &DecisionId, decision: &StoredDecision<'_>) -> Entry {
        let mut bytes = Vec::with_capacity(256);
        decision.write(&mut bytes);
        Entry {
            subject: table.into(),
            event: Some(event_id(id, decision)),
            decision: bytes,
            ..Entry::default()
        }
    }

    /// Returns the entries for the last record of an event's label log.
    pub fn labels(
        policy: &Policy,
        id: &DecisionId,
        decision: &StoredDecision<'_>,
        log: &[LabelRecord<'_>],
    ) -> Vec<Entry> {
        let Some((last, earlier)) = log.split_last() else { return Vec::new() };
        let [before, after] = [earlier, log].map(|log| {
            let current = label_times::current(log.iter().filter(|record| record.is_for(&last.column)));
            current.into_iter().max_by_key(|record| record.known_us)
        });

        let event = &policy.event;
        let is_label = event.label.is_some_and(|column| last.is_for(&event.column_names[column]));
        let entry = |record: &LabelRecord<'_>| Entry {
            kind: if is_label { Kind::Label } else { Kind::Later },
            subject: event.table_name.clone(),
            event: Some(event_id(id, decision)),
            key: text_of(&decision.event[event.home]).map(String::from),
            field: Some(record.column.to_ascii_lowercase()),
            value: record.label.as_deref().map(String::from),
            known_us: record.known_us.or(Some(record.recorded_us).filter(|at| *at != LabelRecord::LOADED_US)),
            is_superseded: after != Some(record),
            ..Entry::default()
        };

        // A corrected label time can make an older label current.
        let revived = after.filter(|after| *after != last && Some(*after) != before);
        [last].into_iter().chain(revived).map(entry).collect()
    }

    /// Returns the entry for the addition of a list entry, or for its removal if `until_us` is `None`.
    pub fn list(list: &str, entry: &str, at_us: i64, until_us: Option<Option<i64>>) -> Entry {
        Entry {
            kind: Kind::List,
            subject: format!("{LIST_PREFIX}{list}"),
            key: Some(entry.into()),
            value: until_us.map(|_| true.to_string()),
            known_us: Some(at_us),
            until_us: until_us.flatten(),
            ..Entry::default()
        }
    }

    /// Returns the entry for a new, changed or deleted row of an entity table.
    pub fn row(table: &TableDef, row: RowRef<'_>, is_deleted: bool, at_us: i64) -> Entry {
        let values = decode_row(table, row);
        let key = table.primary_key.as_ref().and_then(|key| text_of(&values[key.columns[0]]));
        let names = table.visible().iter().map(|column| (column.name.to_lowercase(), column.column_type));
        Entry {
            kind: Kind::Row,
            subject: table.name.clone(),
            key: key.map(String::from),
            value: (!is_deleted).then(|| json_object(names, &values)),
            known_us: Some(at_us),
            ..Entry::default()
        }
    }

    pub fn edit(table: &str, at_us: i64) -> Entry {
        Entry { kind: Kind::Edit, subject: table.into(), known_us: Some(at_us), ..Entry::default() }
    }

    pub fn erased_event(table: &str, id: &DecisionId, decision: &StoredDecision<'_>) -> Entry {
        let event = Some(event_id(id, decision));
        Entry { kind: Kind::Erasure, subject: table.into(), event, ..Entry::default() }
    }
}

/// Returns a JSON object, given the name and type of each value.
pub fn json_object(names: impl Iterator<Item = (String, Type)>, values: &[Value]) -> String {
    let members = names.zip(values).map(|((name, value_type), value)| {
        (name, JsonValue::new(value, value_type == Type::Boolean, Style::Policy))
    });
    serde_json::to_string(&BTreeMap::from_iter(members)).expect("the values are scalars")
}

/// Returns the time of the transaction that stored a decision.
pub fn commit_us(decision: &StoredDecision<'_>) -> i64 {
    decision.extras.import.map_or(decision.decided_us, |import| import.imported_us)
}

/// Returns the ID of an event in the lake. A decision ID is not enough: several customers can share it, and
/// it can be reused after its decision has expired or been erased.
fn event_id(id: &DecisionId, decision: &StoredDecision<'_>) -> String {
    let position = decision.extras.import.map_or(0, |import| import.position);
    format!("{}-{:x}", hex(id), commit_us(decision) + i64::from(position))
}

/// Returns the SHA-256 hash by which the lake identifies an erased key.
pub fn key_hash(key: &str) -> String {
    let hash = digest(&SHA256, key.as_bytes());
    hash.as_ref().as_chunks().0.iter().map(hex).collect()
}

/// Records a new decision, with the labels that were imported with it.
#[inline]
pub fn record_decision(
    policy: &Policy,
    store: &mut Store,
    id: &DecisionId,
    decision: &StoredDecision<'_>,
) -> Result<(), Abort> {
    let table = &policy.event.table_name;
    if !store.is_journaled(table) {
        return Ok(());
    }

    let now_us = commit_us(decision);
    let log = &decision.extras.labels;
    Entry::decision(table, id, decision).append(store, now_us)?;
    (1..=log.len()).try_for_each(|end| record_label(policy, store, (id, decision), &log[..end], now_us))
}

/// Records the last record of an event's label log.
pub(super) fn record_label(
    policy: &Policy,
    store: &mut Store,
    (id, decision): (&DecisionId, &StoredDecision<'_>),
    log: &[LabelRecord<'_>],
    now_us: i64,
) -> Result<(), Abort> {
    if !store.is_journaled(&policy.event.table_name) {
        return Ok(());
    }
    Entry::labels(policy, id, decision, log).into_iter().try_for_each(|entry| entry.append(store, now_us))
}

/// Records a change to a list. See [`Entry::list`].
pub(super) fn record_list(
    store: &mut Store,
    (list, entry): (&str, &str),
    until_us: Option<Option<i64>>,
    now_us: i64,
) -> Result<(), Abort> {
    let entry = Entry::list(list, entry, now_us, until_us);
    if store.is_journaled(&entry.subject) { entry.append(store, now_us) } else { Ok(()) }
}

/// Records a transaction's row changes and edits. Call this at its end, without the write guard.
#[inline]
pub(super) fn record_rows(store: &mut Store, now_us: i64) -> Result<(), Abort> {
    for write in store.take_row_writes() {
        let table = store.catalog().table(write.table);
        let entry = match &write.row {
            Some(row) => Entry::row(table, row.as_ref(), write.is_deleted, now_us),
            None => Entry::edit(&table.name, now_us),
        };
        entry.append(store, now_us)?;
    }
    Ok(())
}
