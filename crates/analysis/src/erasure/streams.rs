//! Blanks the subject's stream rows. They cannot be deleted, because consumers rely on their offsets.

use super::{
    BATCH_ROWS, KeyColumns, Search, disk_rows_with_key, is_key, rows_of,
    text::{WORD_BYTES_MIN, has_key, is_distinctive, without_key},
};
use crate::spill::{Sorted, Sorter};
use bytes::Bytes;
use std::hash::{DefaultHasher, Hash, Hasher};
use tollgate_procedures::{abort::Abort, system_call::message};
use tollgate_rules::{
    Policy,
    model::{ColumnSource, EntityPath, OutputField},
};
use tollgate_schema::{
    catalog::{ColumnDef, TableDef, TableId},
    mask::blank,
    record::{column_value, decode_row, encode_row},
    row::{RowBuf, RowRef},
    value::Value,
};

message! {
    /// The replacement of a stream row.
    struct BlankedRow {
        partition: u16,
        stream: u16,
        offset: u64,
        fixed: Bytes,
        tail: Bytes,
    }
}

/// The test for whether a stream row is the subject's own.
pub(super) struct Ownership<'a> {
    stream: &'a TableDef,
    key: String,
    pub(super) key_columns: Vec<usize>,
    /// For each policy that publishes personal data without the key, the columns that identify an event and
    /// their hashes for the subject's events.
    events: Vec<(Vec<usize>, Sorted<1>)>,
    /// The event tables of those policies.
    event_tables: Vec<TableId>,
    /// The commit time before which no stored event identifies the rows of those policies.
    unidentified_before_us: i64,
}

impl Ownership<'_> {
    pub(super) fn is_own(&self, row: RowRef<'_>) -> bool {
        self.key_columns.iter().any(|column| is_key(&column_value(self.stream, row, *column), &self.key))
            || self.events.iter().any(|(columns, own)| own.get(hash(self.stream, row, columns)).is_some())
    }
}

fn hash(table: &TableDef, row: RowRef<'_>, columns: &[usize]) -> [u64; 1] {
    let mut hasher = DefaultHasher::new();
    for column in columns {
        column_value(table, row, *column).to_string().hash(&mut hasher);
    }
    [hasher.finish()]
}

/// Returns the index of the event value that a stream column copies.
fn copied_value(source: &ColumnSource) -> Option<usize> {
    match *source {
        ColumnSource::Value(value) | ColumnSource::Output(OutputField::Value(value)) => Some(value),
        _ => None,
    }
}

/// Returns the values of another customer's row without `key`, or `None` if none of the `searched` columns
/// mentions it.
pub(super) fn redacted(
    stream: &TableDef,
    row: RowRef<'_>,
    key: &str,
    searched: &[usize],
) -> Option<Vec<Value>> {
    let mut values = None;
    for &position in searched {
        let column = &stream.columns[position];
        if let Value::Varchar(text) = column_value(stream, row, position)
            && has_key(&text, key)
        {
            let is_free_text = text != key && !column.declared_type().is_restricted();
            values.get_or_insert_with(|| decode_row(stream, row))[position] =
                if is_free_text { Value::Varchar(without_key(&text, key)) } else { blank(column) };
        }
    }

    values
}

impl<'v> Search<'_, 'v> {
    /// Searches one of the pack's streams, and the views over it.
    pub(super) fn stream(
        &mut self,
        id: TableId,
        paths: &[(&Policy, &EntityPath)],
        columns: &KeyColumns<'_>,
    ) -> Result<(), Abort> {
        let snapshot = self.snapshot;
        let stream = snapshot.catalog().table(id);
        let ownership = self.ownership(id, stream, paths, columns)?;

        // A long number could also be an amount or an ID, except in a reason or in personal data.
        let key = self.key.clone();
        let is_searched = |column: &ColumnDef| {
            let is_reason = ["REASON", "REASONS"].contains(&column.name.as_str());
            is_distinctive(&key) || key.len() >= WORD_BYTES_MIN && (column.personal || is_reason)
        };
        let searched = (0..stream.columns.len()).filter(|position| is_searched(&stream.columns[*position]));
        let searched = Vec::from_iter(searched.filter(|_| self.word.is_some()));

        // The groups come first, because the rows are needed to find them if the erasure is interrupted.
        // If a view keeps their values, the rows stay too, or the next erasure would overlook that view.
        let are_rows_needed = self.views(id, &ownership)?;
        if are_rows_needed {
            let tables = ownership.event_tables.iter().chain([&id]);
            self.matches.held_back.extend(tables.map(|table| snapshot.catalog().table(*table).name.clone()));
        }

        self.count_unidentified(id, &ownership)?;
        self.blank_rows(id, |row| {
            if ownership.is_own(row) {
                (!are_rows_needed).then(|| stream.columns.iter().map(blank).collect())
            } else {
                redacted(stream, row, &key, &searched)
            }
        })
    }

    /// Counts the rows whose personal data may be the subject's, but that have neither a key nor an event.
    fn count_unidentified(&mut self, id: TableId, ownership: &Ownership<'_>) -> Result<(), Abort> {
        let stream = ownership.stream;
        let has_value = |row: RowRef<'_>, position: usize| {
            let value = column_value(stream, row, position);
            !value.is_null() && value != blank(&stream.columns[position])
        };
        let personal = || (0..stream.columns.len()).filter(|position| stream.columns[*position].personal);

        let mut count = 0;
        for view in self.snapshot.snapshots {
            let rows = view.stream_read(id, 0, usize::MAX);
            for (.., row) in rows.take_while(|(_, at_us, _)| *at_us < ownership.unidentified_before_us) {
                let row = row.row();
                let has_key = ownership.key_columns.iter().any(|position| has_value(row, *position));
                let has_personal_data = personal().any(|position| has_value(row, position));
                count += u64::from(has_personal_data && !has_key && !ownership.is_own(row));
                self.progress.step()?;
            }
        }

        if count > 0 {
            self.matches.left_in_streams.insert(stream.name.clone(), count);
        }
        Ok(())
    }

    fn ownership<'t>(
        &mut self,
        id: TableId,
        stream: &'t TableDef,
        paths: &[(&Policy, &EntityPath)],
        columns: &KeyColumns<'_>,
    ) -> Result<Ownership<'t>, Abort> {
        let key_columns = columns.positions(id, stream);
        let mut ownership = Ownership {
            stream,
            key: self.key.clone(),
            key_columns,
            events: Vec::new(),
            event_tables: Vec::new(),
            unidentified_before_us: i64::MIN,
        };

        for (policy, path) in paths {
            let outputs = policy.outputs.publish.iter().chain(&policy.outputs.alerts);
            for (_, sources) in outputs.filter(|(written, _)| *written == id) {
                let is_key_column = |position: &usize| copied_value(&sources[*position]) == Some(path.value);
                let copies = Vec::from_iter((0..sources.len()).filter(is_key_column));
                if copies.is_empty() && stream.has_personal() && policy.trigger.schedule.is_none() {
                    let events = self.own_events(policy, stream, sources, columns)?;
                    let ttl = self.snapshot.catalog().table(policy.event.table).ttl.as_ref();
                    let expired_us = ttl.map_or(i64::MIN, |ttl| self.now_us.saturating_sub(ttl.period_us));
                    let before_us = if events.is_some() { expired_us } else { i64::MAX };

                    ownership.unidentified_before_us = ownership.unidentified_before_us.max(before_us);
                    ownership.event_tables.push(policy.event.table);
                    ownership.events.extend(events);
                }
                ownership.key_columns.extend(copies);
            }
        }

        Ok(ownership)
    }

    /// Returns an element of [`Ownership::events`], or `None` if the stream's rows identify no event.
    fn own_events(
        &mut self,
        policy: &Policy,
        stream: &TableDef,
        sources: &[ColumnSource],
        columns: &KeyColumns<'_>,
    ) -> Result<Option<(Vec<usize>, Sorted<1>)>, Abort> {
        let event = &policy.event;
        let identifying = sources.iter().enumerate().filter_map(|(position, source)| {
            let value = copied_value(source)?;
            let identifies = [Some(event.home), Some(event.time), event.id].contains(&Some(value));
            Some((
                position,
                event.column_of(value).filter(|_| identifies || stream.columns[position].personal)?,
            ))
        });
        let (in_stream, in_table): (Vec<_>, Vec<_>) = identifying.unzip();

        // The partitioning key alone would match all events of another entity.
        if in_table.iter().all(|column| Some(*column) == event.column_of(event.home)) {
            return Ok(None);
        }

        let snapshot = self.snapshot;
        let table = snapshot.catalog().table(event.table);
        let key = self.key.clone();
        let key_columns = columns.positions(event.table, table);
        let mut own = Sorter::new(&snapshot.scratch);
        for view in snapshot.snapshots_for(event.table) {
            for row in
                rows_of(view, event.table, |reader| disk_rows_with_key(reader, table, &key_columns, &key))
            {
                let row = row.row();
                self.progress.step()?;
                if key_columns.iter().any(|column| is_key(&column_value(table, row, *column), &key)) {
                    own.insert(hash(table, row, &in_table), &[]);
                }
            }
        }

        Ok(Some((in_stream, own.finish())))
    }

    /// Overwrites the rows of a stream for which `replacement` returns other values.
    pub(super) fn blank_rows(
        &mut self,
        stream: TableId,
        replacement: impl Fn(RowRef<'_>) -> Option<Vec<Value>>,
    ) -> Result<(), Abort> {
        let snapshot = self.snapshot;
        let definition = snapshot.catalog().table(stream);
        for (partition, view) in (0..).zip(snapshot.snapshots) {
            for (offset, _, row) in view.stream_read(stream, 0, usize::MAX) {
                self.progress.step()?;
                let Some(values) = replacement(row.row()) else { continue };

                let mut blanked = RowBuf::default();
                encode_row(definition, &values, 0, &mut blanked.fixed, &mut blanked.tail)
                    .map_err(|error| Abort::Internal(error.to_string()))?;

                // A blank row has the key 0 in a numeric column.
                if blanked.as_ref() == row.row() {
                    continue;
                }

                *self.matches.blanked.entry(definition.name.clone()).or_default() += 1;
                let RowBuf { fixed, tail } = blanked;
                self.blanks.push(BlankedRow {
                    partition,
                    stream,
                    offset,
                    fixed: fixed.into(),
                    tail: tail.into(),
                });
                if self.blanks.len() == BATCH_ROWS {
                    self.send_batch()?;
                }
            }
        }

        Ok(())
    }
}
