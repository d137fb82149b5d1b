//! Searches the views over a stream, whose groups outlive the stream's rows.

use super::{
    Remedy, Search, encode, encode_key, is_key,
    ownership::Ownership,
    text::{has_key, is_distinctive},
};
use std::{cell::Cell, collections::BTreeSet};
use tollgate_procedures::abort::Abort;
use tollgate_schema::{
    catalog::{Aggregate, GroupExpr, TableDef, TableId, TableKind, ViewDef},
    record::column_value,
    row::RowRef,
    value::Value,
};

/// Strings, each with the input of the view that it is from: a column of the stream, or a computed one.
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

/// Returns the string that a stream row gives an input of a view, if it derives from one of the `private`
/// columns.
fn private_text(
    view: &ViewDef,
    stream: &TableDef,
    private: &BTreeSet<usize>,
    (row, input): (RowRef<'_>, usize),
) -> Option<String> {
    let is_private = Cell::new(false);
    let read = |column: usize| {
        is_private.update(|known| known || private.contains(&column));
        column_value(stream, row, column)
    };

    let value = match input.checked_sub(stream.columns.len()) {
        Some(computed) => view.computed[computed].expression.value(&read).ok()?,
        None => read(input),
    };
    if let (Value::Varchar(text), true) = (value, is_private.get()) { Some(text) } else { None }
}

impl Search<'_, '_> {
    /// Deletes the subject's groups, and counts the other groups that retain its data. Returns whether any
    /// of that data can be recognized only through the subject's stream rows.
    pub(super) fn views(&mut self, stream: TableId, ownership: &Ownership<'_>) -> Result<bool, Abort> {
        let snapshot = self.snapshot;
        let mut are_rows_needed = false;
        for (id, table) in (0..).zip(&snapshot.catalog().tables) {
            if let TableKind::View(view) = &table.kind
                && view.source == stream
            {
                are_rows_needed |= self.view(id, view, ownership)?;
            }
        }

        Ok(are_rows_needed)
    }

    fn view(&mut self, id: TableId, view: &ViewDef, ownership: &Ownership<'_>) -> Result<bool, Abort> {
        let snapshot = self.snapshot;
        let catalog = snapshot.catalog();
        let table = catalog.table(id);
        let stream = catalog.table(view.source);
        let own_texts = self.unshared_texts(view, ownership)?;
        let is_key_column = |input: usize| ownership.key_columns.contains(&input);

        // The groups outlive the rows, so the key is also searched as LOWER or UPPER would show it.
        let key = self.key.clone();
        let lowercase_key = key.to_lowercase();
        let mentions_key = |input: Option<usize>, text: &str| {
            let is_computed = input.is_some_and(|input| input >= stream.columns.len());
            has_key(text, &key) || is_computed && has_key(&text.to_lowercase(), &lowercase_key)
        };
        let is_own = |input: Option<usize>, value: Value| match (input, value) {
            (Some(input), value) if is_key_column(input) => is_key(&value, &key),
            (_, Value::Varchar(text)) if is_distinctive(&key) && mentions_key(input, &text) => true,
            (Some(input), Value::Varchar(text)) => own_texts.contains(&(input, text)),
            _ => false,
        };

        let are_rows_needed = Cell::new(false);
        let shown = Vec::from_iter(shown_columns(view));
        self.remedy_table(
            id,
            |_, _| None,
            |_, row| {
                let position = (0..shown.len())
                    .find(|position| is_own(shown[*position], column_value(table, row, *position)))?;
                if position < view.groups.len() && catalog.has_erasable_groups(id) {
                    return Some(Remedy::Delete);
                }

                are_rows_needed
                    .update(|needed| needed || shown[position].is_some_and(|input| !is_key_column(input)));
                Some(Remedy::Report)
            },
        )?;

        for input in counted_columns(view) {
            let texts = own_texts.iter().filter(|(from, _)| *from == input);
            let mut values = Vec::from_iter(texts.map(|(_, text)| encode(text.as_bytes())));
            if is_key_column(input) {
                values.extend(encode_key(&key, stream.columns[input].column_type));
            }

            for value in values {
                self.progress.step()?;
                let groups = snapshot.snapshots.iter().map(|rows| rows.groups_retaining(id, &value)).sum();
                self.matches.report(table, groups);
                are_rows_needed.update(|needed| needed || groups > 0 && !is_key_column(input));
            }
        }

        Ok(are_rows_needed.get())
    }

    /// Returns the personal strings in a view that only the subject's rows have. Others, such as the name of
    /// a city, are not the subject's to erase.
    fn unshared_texts(&mut self, view: &ViewDef, ownership: &Ownership<'_>) -> Result<ColumnTexts, Abort> {
        let snapshot = self.snapshot;
        let stream = snapshot.catalog().table(view.source);
        let personal = (0..stream.columns.len()).filter(|position| stream.columns[*position].personal);
        let private = BTreeSet::from_iter(personal.chain(ownership.key_columns.iter().copied()));

        let retained = shown_columns(view).flatten().chain(counted_columns(view));
        let inputs = Vec::from_iter(retained.filter(|input| {
            *input >= stream.columns.len()
                || private.contains(input) && !ownership.key_columns.contains(input)
        }));

        let mut texts = ColumnTexts::new();
        for collects in [true, false] {
            if inputs.is_empty() || !collects && texts.is_empty() {
                break;
            }

            for row in snapshot.snapshots.iter().flat_map(|rows| rows.stream_rows(view.source)) {
                self.progress.step()?;
                if ownership.is_own(row.row()) != collects {
                    continue;
                }

                for &input in &inputs {
                    let Some(text) = private_text(view, stream, &private, (row.row(), input)) else {
                        continue;
                    };
                    if collects {
                        texts.insert((input, text));
                    } else {
                        texts.remove(&(input, text));
                    }
                }
            }
        }

        Ok(texts)
    }
}
