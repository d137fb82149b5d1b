//! Determines whose a stream row is: by the entity's key or, if it has none, by the event with its ID.

use super::{Scope, Search, disk_rows_with_key, is_key, rows_of};
use crate::spill::{Sorted, Sorter};
use std::hash::{DefaultHasher, Hash, Hasher};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    Policy,
    model::{ColumnSource, OutputField, text_of},
};
use tollgate_schema::{
    catalog::{TableDef, TableId},
    mask::blank,
    record::column_value,
    row::RowRef,
};

/// The test for whether a stream row is the subject's own.
pub(super) struct Ownership<'a> {
    stream: &'a TableDef,
    key: String,
    pub(super) key_columns: Vec<usize>,
    links: Vec<EventLink>,
}

/// The columns by which the rows of a stream match the events of a table. The first is the event ID.
struct EventLink {
    table: TableId,
    in_stream: Vec<usize>,
    in_table: Vec<usize>,
    /// Whether the policy publishes its events without the key, so that any key in a row is another one.
    omits_key: bool,
    /// The hashes of the subject's events.
    own: Sorted<1>,
}

impl Ownership<'_> {
    pub(super) fn is_own(&self, row: RowRef<'_>) -> bool {
        let is_own_event = |link: &EventLink| {
            (link.omits_key || !self.has_key(row))
                && link.own.get(hash(self.stream, row, &link.in_stream)).is_some()
        };

        self.key_columns.iter().any(|column| is_key(&column_value(self.stream, row, *column), &self.key))
            || self.links.iter().any(is_own_event)
    }

    /// Returns the tables without whose rows some of the subject's stream rows cannot be found.
    pub(super) fn needed_tables(&self) -> impl Iterator<Item = TableId> {
        self.links.iter().filter(|link| link.omits_key || self.key_columns.is_empty()).map(|link| link.table)
    }

    fn has_key(&self, row: RowRef<'_>) -> bool {
        self.key_columns.iter().any(|column| has_value(self.stream, row, *column))
    }

    fn has_personal_data(&self, row: RowRef<'_>) -> bool {
        let mut columns = self.stream.columns.iter().enumerate();
        columns.any(|(position, column)| column.personal && has_value(self.stream, row, position))
    }
}

/// Returns whether a column is neither NULL nor blanked.
pub(super) fn has_value(table: &TableDef, row: RowRef<'_>, column: usize) -> bool {
    let value = column_value(table, row, column);
    !value.is_null() && value != blank(&table.columns[column])
}

fn hash(table: &TableDef, row: RowRef<'_>, columns: &[usize]) -> [u64; 1] {
    let mut hasher = DefaultHasher::new();
    for column in columns {
        column_value(table, row, *column).to_string().hash(&mut hasher);
    }
    [hasher.finish()]
}

/// Returns the index of the event value that each column of a stream copies, if the policy writes the stream.
fn published_values(policy: &Policy, stream: TableId) -> Option<Vec<Option<usize>>> {
    let mut outputs = policy.outputs.publish.iter().chain(&policy.outputs.alerts);
    let (_, sources) = outputs.find(|(written, _)| *written == stream)?;

    let values = sources.iter().map(|source| match *source {
        ColumnSource::Value(value) | ColumnSource::Output(OutputField::Value(value)) => Some(value),
        _ => None,
    });
    Some(values.collect())
}

/// Like [`published_values`], for a stream that a procedure writes. Its columns are matched by name.
fn named_values(policy: &Policy, stream: &TableDef) -> Vec<Option<usize>> {
    let value_of = |name: &str| policy.event.names.iter().position(|known| known.eq_ignore_ascii_case(name));
    stream.columns.iter().map(|column| value_of(&column.name)).collect()
}

/// Pairs the columns of a stream that identify an event with those of the event table. Returns `None` if the
/// stream has no event ID, because customers can share all other values.
fn identifying_columns(
    policy: &Policy,
    stream: &TableDef,
    values: &[Option<usize>],
) -> Option<(Vec<usize>, Vec<usize>)> {
    let event = &policy.event;
    let id = values.iter().position(|value| value.is_some() && *value == event.id)?;

    // Two customers can use the same ID.
    let others = (0..values.len()).filter(|position| {
        *position != id && (values[*position] == Some(event.home) || stream.columns[*position].personal)
    });
    let others = others.filter_map(|position| Some((position, event.column_of(values[position]?)?)));
    Some([(id, event.column_of(event.id?)?)].into_iter().chain(others).unzip())
}

impl Search<'_, '_> {
    pub(super) fn ownership<'t>(
        &mut self,
        id: TableId,
        stream: &'t TableDef,
        scope: &Scope<'_>,
    ) -> Result<Ownership<'t>, Abort> {
        let mut key_columns = scope.columns.positions(id, stream);
        let mut links = Vec::new();

        for (policy, path) in &scope.paths {
            let published = published_values(policy, id);
            let copies =
                published.iter().flatten().enumerate().filter(|(_, value)| **value == Some(path.value));
            let copies = Vec::from_iter(copies.map(|(position, _)| position));
            let omits_key = published.is_some() && copies.is_empty();
            key_columns.extend(copies);

            // Even a stream that has the key's column can have rows from before it was added.
            let values = published.unwrap_or_else(|| named_values(policy, stream));
            let values =
                Vec::from_iter(values.into_iter().map(|value| value.filter(|value| *value != path.value)));
            if stream.has_personal()
                && policy.trigger.schedule.is_none()
                && let Some((in_stream, in_table)) = identifying_columns(policy, stream, &values)
            {
                let table = policy.event.table;
                let definition = self.snapshot.catalog().table(table);
                let mut own = Sorter::new(&self.snapshot.scratch);
                self.own_rows(table, scope, |row| own.insert(hash(definition, row, &in_table), &[]))?;
                links.push(EventLink { table, in_stream, in_table, omits_key, own: own.finish() });
            }
        }

        Ok(Ownership { stream, key: self.key.clone(), key_columns, links })
    }

    /// Visits the subject's rows in a table.
    pub(super) fn own_rows(
        &mut self,
        id: TableId,
        scope: &Scope<'_>,
        mut visit: impl FnMut(RowRef<'_>),
    ) -> Result<(), Abort> {
        let snapshot = self.snapshot;
        let table = snapshot.catalog().table(id);
        let key = self.key.clone();
        let key_columns = scope.columns.positions(id, table);

        for view in snapshot.snapshots_for(id) {
            for row in rows_of(view, id, |reader| disk_rows_with_key(reader, table, &key_columns, &key)) {
                let row = row.row();
                self.progress.step()?;
                if key_columns.iter().any(|column| is_key(&column_value(table, row, *column), &key)) {
                    visit(row);
                }
            }
        }

        Ok(())
    }

    /// Counts the rows whose personal data may be the subject's, because neither a key nor an event shows
    /// whose they are.
    pub(super) fn unidentified_rows(&mut self, id: TableId, ownership: &Ownership<'_>) -> Result<u64, Abort> {
        let snapshot = self.snapshot;
        let stream = ownership.stream;
        let mut in_memory = None;
        let mut count = 0;

        let views = snapshot.snapshots.iter().filter(|_| stream.has_personal());
        for (.., row) in views.flat_map(|view| view.stream_read(id, 0, usize::MAX)) {
            let row = row.row();
            self.progress.step()?;
            if ownership.has_key(row) || !ownership.has_personal_data(row) || ownership.is_own(row) {
                continue;
            }

            let in_memory = match &mut in_memory {
                Some(hashes) => hashes,
                empty => empty.insert(self.events_in_memory(ownership)?),
            };
            let has_event = |link: &EventLink| {
                in_memory.get(hash(stream, row, &link.in_stream)).is_some()
                    || self.is_on_disk(link, stream, row)
            };
            count += u64::from(!ownership.links.iter().any(has_event));
        }

        Ok(count)
    }

    /// Returns the hashes of all linked events that are in memory.
    fn events_in_memory(&mut self, ownership: &Ownership<'_>) -> Result<Sorted<1>, Abort> {
        let snapshot = self.snapshot;
        let mut hashes = Sorter::new(&snapshot.scratch);
        for link in &ownership.links {
            let table = snapshot.catalog().table(link.table);
            for view in snapshot.snapshots_for(link.table) {
                for row in rows_of(view, link.table, |_| Some(Box::new(std::iter::empty()))) {
                    self.progress.step()?;
                    hashes.insert(hash(table, row.row(), &link.in_table), &[]);
                }
            }
        }

        Ok(hashes.finish())
    }

    /// Returns whether an index finds the event of a stream row on disk. The table is too large to scan.
    fn is_on_disk(&self, link: &EventLink, stream: &TableDef, row: RowRef<'_>) -> bool {
        let table = self.snapshot.catalog().table(link.table);
        let wanted = hash(stream, row, &link.in_stream);
        let id = column_value(stream, row, link.in_stream[0]);
        let Some(id) = text_of(&id) else { return false };

        let views = self.snapshot.snapshots_for(link.table).iter();
        let readers = views.filter(|view| view.has_disk_rows(link.table)).map(|view| view.reader(link.table));
        let mut events = readers
            .filter_map(|reader| disk_rows_with_key(reader, table, &link.in_table[..1], &id))
            .flatten();
        events.any(|event| hash(table, event.row(), &link.in_table) == wanted)
    }
}
