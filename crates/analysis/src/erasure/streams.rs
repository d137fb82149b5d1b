//! Blanks the subject's stream rows. They cannot be deleted, because consumers rely on their offsets.

use super::{
    BATCH_ROWS, Scope, Search,
    text::{WORD_BYTES_MIN, has_key, is_distinctive, without_key},
};
use bytes::Bytes;
use tollgate_procedures::{abort::Abort, system_call::message};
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

impl Search<'_, '_> {
    /// Searches one of the pack's streams, and the views over it.
    pub(super) fn stream(&mut self, id: TableId, scope: &Scope<'_>) -> Result<(), Abort> {
        let snapshot = self.snapshot;
        let stream = snapshot.catalog().table(id);
        let ownership = self.ownership(id, stream, scope)?;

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
            let tables = ownership.needed_tables().chain([id]);
            self.matches.held_back.extend(tables.map(|table| snapshot.catalog().table(table).name.clone()));
        }

        if let rows @ 1.. = self.unidentified_rows(id, &ownership)? {
            self.matches.left_in_streams.insert(stream.name.clone(), rows);
        }

        self.blank_rows(id, |row| {
            if ownership.is_own(row) {
                (!are_rows_needed).then(|| stream.columns.iter().map(blank).collect())
            } else {
                redacted(stream, row, &key, &searched)
            }
        })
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
