//! Searches the views over a stream, whose groups outlive the stream's rows.

use super::{
    Remedy, Search, encode, encode_key, is_key,
    streams::Ownership,
    text::{has_key, is_distinctive},
};
use std::{cell::Cell, collections::BTreeSet};
use tollgate_procedures::abort::Abort;
use tollgate_schema::{
    catalog::{Aggregate, GroupExpr, TableId, TableKind, ViewDef},
    record::column_value,
    value::Value,
};

/// Strings, each with the stream column that it is from.
type ColumnTexts = BTreeSet<(usize, String)>;

/// Returns the source column whose values each column of a view shows unchanged.
fn shown_columns(view: &ViewDef) -> impl Iterator<Item = Option<usize>> {
    let groups = view.groups.iter().map(|group| match *group {
        GroupExpr::Column(column) => Some(column),
        _ => None,
    });
    groups.chain(view.aggregates.iter().map(|aggregate| match *aggregate {
        Aggregate::Min(column) | Aggregate::Max(column) => Some(column),
        _ => None,
    }))
}

/// Returns the source columns whose distinct values a view retains.
fn counted_columns(view: &ViewDef) -> impl Iterator<Item = usize> {
    view.aggregates.iter().filter_map(|aggregate| match *aggregate {
        Aggregate::CountDistinct(column) => Some(column),
        _ => None,
    })
}

impl Search<'_, '_> {
    /// Deletes the subject's groups, and counts the other groups that retain its data. Returns whether any
    /// of that data can be recognized only through the subject's stream rows.
    pub(super) fn views(&mut self, stream: TableId, ownership: &Ownership<'_>) -> Result<bool, Abort> {
        let snapshot = self.snapshot;
        let catalog = snapshot.catalog();
        let source = catalog.table(stream);
        let views = Vec::from_iter((0..).zip(&catalog.tables).filter_map(|(id, table)| match &table.kind {
            TableKind::View(view) if view.source == stream => Some((id, table, view)),
            _ => None,
        }));

        let retained =
            views.iter().flat_map(|(.., view)| shown_columns(view).flatten().chain(counted_columns(view)));
        let personal = BTreeSet::from_iter(retained.filter(|position| {
            source.columns.get(*position).is_some_and(|column| column.personal)
                && !ownership.key_columns.contains(position)
        }));
        let own_texts = self.unshared_texts(stream, &personal, ownership)?;

        let key = self.key.clone();
        let is_own = |column: Option<usize>, value: Value| match (column, value) {
            (Some(column), value) if ownership.key_columns.contains(&column) => is_key(&value, &key),
            (_, Value::Varchar(text)) if is_distinctive(&key) && has_key(&text, &key) => true,
            (Some(column), Value::Varchar(text)) => own_texts.contains(&(column, text)),
            _ => false,
        };

        let are_rows_needed = Cell::new(false);
        for (id, table, view) in views {
            let shown = Vec::from_iter(shown_columns(view));
            self.remedy_table(
                id,
                |_, _| None,
                |_, row| {
                    let position = (0..shown.len())
                        .find(|position| is_own(shown[*position], column_value(table, row, *position)))?;
                    let is_erasable = position < view.groups.len() && catalog.has_erasable_groups(id);
                    if !is_erasable && shown[position].is_some_and(|column| personal.contains(&column)) {
                        are_rows_needed.set(true);
                    }
                    Some(if is_erasable { Remedy::Delete } else { Remedy::Report })
                },
            )?;

            for column in counted_columns(view) {
                let texts = own_texts.iter().filter(|(from, _)| *from == column);
                let mut values = Vec::from_iter(texts.map(|(_, text)| encode(text.as_bytes())));
                if ownership.key_columns.contains(&column) {
                    values.extend(encode_key(&key, source.columns[column].column_type));
                }

                for value in values {
                    self.progress.step()?;
                    let groups =
                        snapshot.snapshots.iter().map(|rows| rows.groups_retaining(id, &value)).sum();
                    self.matches.report(table, groups);
                    are_rows_needed.update(|needed| needed || groups > 0 && personal.contains(&column));
                }
            }
        }

        Ok(are_rows_needed.get())
    }

    /// Returns the strings in these columns that only the subject's rows have. Others, such as the name of a
    /// city, are not the subject's to erase.
    fn unshared_texts(
        &mut self,
        stream: TableId,
        columns: &BTreeSet<usize>,
        ownership: &Ownership<'_>,
    ) -> Result<ColumnTexts, Abort> {
        let snapshot = self.snapshot;
        let definition = snapshot.catalog().table(stream);
        let mut texts = ColumnTexts::new();

        for collects in [true, false] {
            if columns.is_empty() || !collects && texts.is_empty() {
                break;
            }

            for row in snapshot.snapshots.iter().flat_map(|view| view.stream_rows(stream)) {
                self.progress.step()?;
                if ownership.is_own(row.row()) != collects {
                    continue;
                }

                for &column in columns {
                    let Value::Varchar(text) = column_value(definition, row.row(), column) else { continue };
                    if collects {
                        texts.insert((column, text));
                    } else {
                        texts.remove(&(column, text));
                    }
                }
            }
        }

        Ok(texts)
    }
}
