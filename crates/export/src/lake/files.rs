//! Writes the files of one batch. Each is created with its first row, so that no file is empty.

use super::{
    layout::{self, FilePath},
    store::FileStore,
};
use crate::calls::Caller;
use anyhow::Result;
use std::collections::{BTreeMap, btree_map};
use tollgate_analysis::journal::{History, features};
use tollgate_backup::object_storage::NewFile;
use tollgate_engine::call::PartitionId;
use tollgate_formats::columnar::{ColumnarFormat, ColumnarWriter, Field, FieldType, StoredColumns};
use tollgate_node::runtime::executors::READ_SNAPSHOT_TIMEOUT;
use tollgate_procedures::builtin::lake::{Batch, LIST_PREFIX, Undone};
use tollgate_registry::Registry;
use tollgate_rules::{
    Policy,
    model::{EventTable, OutputField},
    runtime::{
        journal::{Entry, Kind},
        stored_decision::StoredDecision,
    },
};
use tollgate_schema::{
    catalog::{Catalog, TableDef},
    lake::{self, CHANGES, ERASURES, RESTORES},
    row::RowRef,
    value::Value,
};

const TEXT: FieldType = FieldType::Text;
const TIME: FieldType = FieldType::Timestamp;

/// The columns that end every row of a batch.
const POSITION_FIELDS: [(&str, FieldType); 5] = [
    (lake::PARTITION, FieldType::Integer),
    (lake::OFFSET, FieldType::BigInt),
    (lake::TIME, TIME),
    (lake::SOURCE, TEXT),
    (lake::BATCH, FieldType::BigInt),
];
const DECISION_FIELDS: [(&str, FieldType); 9] = [
    (lake::EVENT, TEXT),
    (lake::POLICY, TEXT),
    ("tollgate_ruleset", TEXT),
    (lake::ACTION, TEXT),
    ("tollgate_score", FieldType::SmallInt),
    ("tollgate_rules", TEXT),
    ("tollgate_features", TEXT),
    (lake::ORIGIN, TEXT),
    (lake::BACKLOG_TIME, TIME),
];
const CHANGE_FIELDS: [(&str, FieldType); 10] = [
    ("kind", TEXT),
    ("name", TEXT),
    ("key", TEXT),
    ("key_column", TEXT),
    (lake::EVENT, TEXT),
    ("field", TEXT),
    ("value", TEXT),
    ("known_at", TIME),
    ("until", TIME),
    ("is_latest", FieldType::Boolean),
];
const ERASURE_FIELDS: [(&str, FieldType); 4] =
    [(lake::EVENT, TEXT), ("name", TEXT), ("field", TEXT), ("key_hash", TEXT)];
const RESTORE_FIELDS: [(&str, FieldType); 4] = [
    (lake::SOURCE, TEXT),
    ("after_batch", FieldType::BigInt),
    ("before_batch", FieldType::BigInt),
    ("restored_at", TIME),
];

/// Returns the names that the columns of an exported table or stream must not have.
pub(super) fn reserved_columns() -> impl Iterator<Item = &'static str> {
    let added = POSITION_FIELDS.iter().chain(&DECISION_FIELDS).map(|(name, _)| *name);
    added.chain([lake::DATE, lake::LABEL, lake::LABEL_TIME, lake::LABEL_COMMIT_TIME])
}

fn fields(list: &[(&str, FieldType)]) -> Vec<Field> {
    list.iter().map(|(name, field_type)| Field::new(*name, *field_type)).collect()
}

/// The location of a row in the commit order.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) partition: PartitionId,
    pub(super) offset: u64,
    pub(super) time_us: i64,
}

type Writer<'s> = ColumnarWriter<Box<dyn NewFile + 's>>;

/// The open files of a batch, by dataset.
pub(super) struct BatchFiles<'s> {
    store: &'s FileStore,
    batch: &'s Batch,
    caller: &'s Caller,
    registry: &'s Registry,
    files: BTreeMap<String, Writer<'s>>,
    /// The columns of each event table's file.
    event_fields: BTreeMap<String, Vec<Field>>,
    /// The versions of packs that are no longer active.
    former: BTreeMap<(String, i64), Vec<Policy>>,
}

impl<'s> BatchFiles<'s> {
    pub(super) fn new(
        store: &'s FileStore,
        batch: &'s Batch,
        caller: &'s Caller,
        registry: &'s Registry,
    ) -> Self {
        BatchFiles {
            store,
            batch,
            caller,
            registry,
            files: BTreeMap::new(),
            event_fields: BTreeMap::new(),
            former: BTreeMap::new(),
        }
    }

    pub(super) fn catalog(&self) -> &'s Catalog {
        self.registry.catalog()
    }

    fn writer(&mut self, dataset: &str, fields: impl FnOnce() -> Vec<Field>) -> Result<&mut Writer<'s>> {
        Ok(match self.files.entry(dataset.to_lowercase()) {
            btree_map::Entry::Occupied(open) => open.into_mut(),
            btree_map::Entry::Vacant(new) => {
                let file = self.store.create(&layout::batch_file(new.key(), self.batch))?;
                let fields = fields().into_iter().chain(self::fields(&POSITION_FIELDS));
                new.insert(ColumnarWriter::new(ColumnarFormat::Parquet, fields, file)?)
            }
        })
    }

    fn position_values(&self, position: Position) -> [Value; 5] {
        [
            Value::Integer(position.partition.into()),
            Value::BigInt(position.offset as i64),
            Value::Timestamp(position.time_us),
            self.batch.timeline.source.as_str().into(),
            Value::BigInt(self.batch.id),
        ]
    }

    fn push(&mut self, dataset: &str, fields: &[Field], mut row: Vec<Value>, at: Position) -> Result<()> {
        row.extend(self.position_values(at));
        Ok(self.writer(dataset, || fields.to_vec())?.push_values(&row)?)
    }

    /// Adds consecutive rows of a stream partition, each with its offset and time.
    pub(super) fn push_rows<'r>(
        &mut self,
        stream: &TableDef,
        partition: PartitionId,
        rows: impl Iterator<Item = (u64, i64, RowRef<'r>)>,
    ) -> Result<()> {
        let mut rows = rows.peekable();
        let Some(&(offset, time_us, _)) = rows.peek() else { return Ok(()) };
        let mut position = self.position_values(Position { partition, offset, time_us });
        let columns = StoredColumns::new(stream);
        let writer = self.writer(&stream.name, || columns.fields().collect())?;

        for (offset, time_us, row) in rows {
            position[1] = Value::BigInt(offset as i64);
            position[2] = Value::Timestamp(time_us);
            writer.push_stored(&columns, row, &position)?;
        }

        Ok(())
    }

    /// Adds a journal entry to its dataset. Returns false for a decision whose table no longer has a policy.
    pub(super) fn push_entry(&mut self, entry: Entry, at: Position) -> Result<bool> {
        let text = |text: Option<String>| text.map_or(Value::Null, Value::Varchar);
        let time = |time_us: Option<i64>| time_us.map_or(Value::Null, Value::Timestamp);
        let list = entry.subject.strip_prefix(LIST_PREFIX);
        let name = Value::Varchar(list.map_or_else(|| entry.subject.to_lowercase(), String::from));

        let kind = match entry.kind {
            Kind::Decision => return self.push_decision(&entry, at),
            Kind::Erasure => {
                let row = vec![text(entry.event), name, text(entry.field), text(entry.key)];
                return self.push(ERASURES, &fields(&ERASURE_FIELDS), row, at).map(|()| true);
            }
            Kind::Label => "label",
            Kind::Later => "later",
            Kind::List => "list",
            Kind::Row => "row",
            Kind::Edit => "edit",
        };

        let row = vec![
            kind.into(),
            name,
            text(entry.key),
            text(self.key_column(&entry.subject)),
            text(entry.event),
            text(entry.field),
            text(entry.value),
            time(entry.known_us),
            time(entry.until_us),
            (!entry.is_superseded).into(),
        ];
        self.push(CHANGES, &fields(&CHANGE_FIELDS), row, at).map(|()| true)
    }

    /// Returns the column that identifies the changes of a table. A list has none.
    fn key_column(&self, subject: &str) -> Option<String> {
        if let Some(policy) = super::writers(self.registry, subject).next() {
            return Some(policy.event.names[policy.home()].clone());
        }

        let table = self.catalog().table(self.catalog().find(subject)?);
        Some(table.columns[table.primary_key.as_ref()?.columns[0]].name.to_lowercase())
    }

    fn push_decision(&mut self, entry: &Entry, mut at: Position) -> Result<bool> {
        let mut decision = StoredDecision::read(&entry.decision)?;
        let writers = || super::writers(self.registry, &entry.subject);
        let own =
            writers().find(|policy| policy.id.pack == decision.pack && policy.id.name == decision.policy);
        let Some(policy) = own.or_else(|| writers().next()) else { return Ok(false) };

        let origin = match decision.extras.import {
            Some(import) => {
                at.offset = import.position as u64;
                lake::IMPORT
            }
            None if decision.extras.is_refusal => lake::REFUSAL,
            None => "live",
        };
        let features = if origin == "live" { self.features(own, &decision)? } else { None };

        let registry = self.registry;
        let (name, columns) = self
            .event_fields
            .remove_entry(&entry.subject)
            .unwrap_or_else(|| (entry.subject.clone(), event_fields(registry, &entry.subject)));

        decision.adapt_to(&policy.event);
        let values = columns[..columns.len() - DECISION_FIELDS.len()].iter();
        let mut row =
            Vec::from_iter(values.map(|field| event_value(registry, &policy.event, &decision, field)));

        let evaluation = &decision.evaluation;
        row.extend([
            entry.event.as_deref().into(),
            Value::Varchar(format!("{}.{}", decision.pack, decision.policy)),
            Value::Varchar(decision.ruleset.to_string()),
            Some(&*evaluation.action).filter(|action| !action.is_empty()).into(),
            evaluation.score.filter(|score| *score >= 0).map_or(Value::Null, Value::SmallInt),
            Value::Varchar(evaluation.rules.join(",")),
            features.map_or(Value::Null, Value::Varchar),
            origin.into(),
            decision.extras.backlog_us.map_or(Value::Null, Value::Timestamp),
        ]);

        self.push(&name, &columns, row, at)?;
        self.event_fields.insert(name, columns);
        Ok(true)
    }

    /// Computes a decision's features with the rules that made it.
    fn features(&mut self, active: Option<&Policy>, decision: &StoredDecision<'_>) -> Result<Option<String>> {
        if let Some(policy) = active.filter(|policy| policy.id.ruleset == decision.ruleset) {
            return Ok(features(policy, decision));
        }

        let version = (decision.pack.to_string(), decision.ruleset.0);
        if !self.former.contains_key(&version) {
            let first = self.caller.node.executors.freeze_one(0, READ_SNAPSHOT_TIMEOUT)?;
            let policies = History::new(&first.rows, 0, 0).policies(&decision.pack, decision.ruleset);
            self.former.insert(version.clone(), policies);
        }

        let policy = self.former[&version].iter().find(|policy| policy.id.name == decision.policy);
        Ok(policy.and_then(|policy| features(policy, decision)))
    }

    /// Publishes the files, and returns their paths. Erasures come last, after the rows that they refer to.
    pub(super) fn publish(self) -> Result<Vec<(String, FilePath)>> {
        let mut files = Vec::from_iter(self.files);
        files.sort_by_key(|(dataset, _)| (dataset == ERASURES, dataset == CHANGES));

        let published = files.into_iter().map(|(dataset, writer)| {
            writer.finish()?.publish()?;
            let path = layout::batch_file(&dataset, self.batch);
            Ok((dataset, path))
        });
        published.collect()
    }

    /// Writes the list of the batches that restores have undone.
    pub(super) fn write_restore(&self, undone: &[Undone]) -> Result<()> {
        let timeline = &self.batch.timeline;
        let name = format!("{}-{}.parquet", timeline.source, timeline.id);
        let file = self.store.create(&FilePath { directory: RESTORES.to_string(), name })?;
        let mut writer = ColumnarWriter::new(ColumnarFormat::Parquet, fields(&RESTORE_FIELDS), file)?;

        for Undone { source, after, before } in undone {
            let [after, before] = [*after, *before].map(Value::BigInt);
            writer.push_values(&[source.as_str().into(), after, before, Value::Timestamp(timeline.id)])?;
        }

        writer.finish()?.publish().map(drop)
    }
}

/// Returns the columns of an event table's decisions: the values of all of its policies, and the results.
fn event_fields(registry: &Registry, table: &str) -> Vec<Field> {
    let mut all = Vec::<Field>::new();
    for Policy { event, .. } in super::writers(registry, table) {
        let table = registry.catalog().table(event.table);
        for (position, name) in event.names.iter().enumerate() {
            if all.iter().all(|field| field.name != *name) {
                all.push(match table.column(name) {
                    Some(column) => Field::new(name, table.columns[column].declared_type()),
                    None => Field::new(name, event.type_of(OutputField::Value(position))),
                });
            }
        }
    }

    all.extend(fields(&DECISION_FIELDS));
    all
}

/// Returns an event's value for a column, as the table would store it.
fn event_value(
    registry: &Registry,
    event: &EventTable,
    decision: &StoredDecision<'_>,
    field: &Field,
) -> Value {
    let Some(position) = event.names.iter().position(|name| *name == field.name) else { return Value::Null };
    let value = &decision.event[position];
    let table = registry.catalog().table(event.table);

    // The decision may predate a change of the column's type.
    let refined = event.column_of(position).map(|column| &table.columns[column]);
    match refined.filter(|column| column.refinement.is_some()) {
        Some(column) => column.declared_type().assign(value).unwrap_or(Value::Null),
        None => value.clone(),
    }
}
