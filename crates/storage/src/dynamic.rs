//! Rows by value: what loaders, default procedures and ad hoc SQL do to a store without typed rows.

use crate::{
    RowId, Store, WriteError,
    key::{self, KeyColumn},
    shape,
};
use std::{
    borrow::{Borrow, Cow},
    collections::BTreeMap,
};
use tollgate_schema::{
    catalog::{TableDef, TableId, TableKind, TableOrganization},
    record::{self, ColumnWriter, RowError},
    row::{Layout, RowBuf, RowRef, Slot},
    types::Type,
    value::{ConvertError, Value, convert},
};

/// Why a row was not written.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum DynamicError {
    #[error(transparent)]
    Row(#[from] RowError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("key column {column}: {error}")]
    Key { column: String, error: ConvertError },
}

/// Encodes the values of all columns, in order.
fn encode(
    store: &Store,
    table: TableId,
    values: &[impl Borrow<Value>],
    now_us: i64,
) -> Result<RowBuf, RowError> {
    let table = store.catalog().table(table);
    let Layout { fixed_width, tail_columns, .. } = table.layout;
    let mut row =
        RowBuf { fixed: Vec::with_capacity(fixed_width), tail: Vec::with_capacity(32 * tail_columns) };
    record::encode_row(table, values, now_us, &mut row.fixed, &mut row.tail)?;
    Ok(row)
}

/// Inserts a row; a stream gets it appended.
pub fn insert(
    store: &mut Store,
    table: TableId,
    values: &[impl Borrow<Value>],
    now_us: i64,
) -> Result<(), DynamicError> {
    insert_image(store, table, now_us, |table, row| {
        record::encode_row(table, values, now_us, &mut row.fixed, &mut row.tail)
    })
}

/// The same for one who has no list of values: `fill` is asked for each column, by its position.
#[inline]
pub fn insert_columns(
    store: &mut Store,
    table: TableId,
    now_us: i64,
    fill: impl FnMut(usize, ColumnWriter<'_>) -> Result<(), RowError>,
) -> Result<(), DynamicError> {
    insert_image(store, table, now_us, |table, row| {
        record::encode_columns(table, &mut row.fixed, &mut row.tail, fill)
    })
}

#[inline]
fn insert_image(
    store: &mut Store,
    table: TableId,
    now_us: i64,
    encode: impl FnOnce(&TableDef, &mut RowBuf) -> Result<(), RowError>,
) -> Result<(), DynamicError> {
    let mut row = std::mem::take(&mut store.spare_row);
    row.fixed.clear();
    row.tail.clear();
    encode(store.catalog().table(table), &mut row)?;
    if store.catalog().table(table).is_stream() {
        store.append(table, row.as_ref(), now_us)?;
    } else {
        store.insert(table, row.as_ref())?;
    }
    store.spare_row = row;
    Ok(())
}

/// Inserts a row or changes the one with its primary key: to these values, but for the columns `kept`, which
/// stay as they are. None of them is of the key.
pub fn upsert(
    store: &mut Store,
    table: TableId,
    values: &[Value],
    kept: &[usize],
    now_us: i64,
) -> Result<(), DynamicError> {
    if !kept.is_empty() {
        let primary = store.catalog().table(table).primary_key.as_ref().expect("the table has a primary key");
        let key: Vec<Value> = primary.columns.iter().map(|&column| values[column].clone()).collect();
        if change(store, table, &key, values, kept, now_us)? {
            return Ok(());
        }
    }
    let row = encode(store, table, values, now_us)?;
    match find_image(store, table, row.as_ref()) {
        Some(id) => replace(store, table, id, row)?,
        None => store.insert(table, row.as_ref())?,
    }
    Ok(())
}

/// Gives the row of that primary key new values in all columns; false: there is no such row.
pub fn update(
    store: &mut Store,
    table: TableId,
    key: &[Value],
    values: &[Value],
    now_us: i64,
) -> Result<bool, DynamicError> {
    change(store, table, key, values, &[], now_us)
}

/// The same, but for the columns `kept`, which stay as they are.
fn change(
    store: &mut Store,
    table: TableId,
    key: &[Value],
    values: &[Value],
    kept: &[usize],
    now_us: i64,
) -> Result<bool, DynamicError> {
    let Some(id) = find_id(store, table, key)? else { return Ok(false) };
    let mut values = Cow::Borrowed(values);
    for &column in kept {
        let old = record::column_value(store.catalog().table(table), store.row(table, id), column);
        values.to_mut()[column] = old;
    }
    let row = encode(store, table, &values, now_us)?;
    replace(store, table, id, row)?;
    Ok(true)
}

/// Replaces a row; its hidden columns stay as they are.
fn replace(store: &mut Store, table: TableId, id: RowId, mut row: RowBuf) -> Result<(), WriteError> {
    let def = store.catalog().table(table);
    let visible = def.visible().len();
    for (column, slot) in def.columns.iter().zip(&def.layout.slots).skip(visible) {
        if let (Slot::Fixed { offset }, Some(width)) = (*slot, column.column_type.fixed_width()) {
            let hidden = offset as usize..offset as usize + width;
            row.fixed[hidden.clone()].copy_from_slice(&store.row(table, id).fixed[hidden]);
        }
    }
    store.update(table, id, row.as_ref())
}

/// Deletes the row of that primary key; false: there is no such row.
pub fn delete(store: &mut Store, table: TableId, key: &[Value]) -> Result<bool, DynamicError> {
    let found = find_id(store, table, key)?;
    if let Some(id) = found {
        store.delete(table, id)?;
    }
    Ok(found.is_some())
}

/// Deletes one row equal to that one, or its group of a view over a stream; false: there is none.
pub fn delete_row(store: &mut Store, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
    let def = store.catalog().table(table);
    if let TableKind::View(view) = &def.kind {
        let groups = shape::key_columns(def, &Vec::from_iter(0..view.groups.len()));
        return Ok(store.delete_group(table, &key::of_row(row, &groups)));
    }
    if def.primary_key.is_none() {
        return store.delete_equal(table, row);
    }
    let found = find_image(store, table, row);
    found.map_or(Ok(()), |id| store.delete(table, id))?;
    Ok(found.is_some())
}

/// What becomes of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    pub old: RowBuf,
    /// `None`: it is deleted.
    pub new: Option<RowBuf>,
}

/// Changes rows that are there, each of them once, as if all changed at the same moment: a unique key may go
/// from one to another. A row of a history keeps its place among those of its time, unless more than
/// 16 KiB of them follow it, or the call has written 16 MiB of such rows again already.
pub fn change_rows(store: &mut Store, table: TableId, changes: &[RowChange]) -> Result<(), WriteError> {
    let there = "the row is there";
    let def = store.catalog().table(table);
    let keys = def.primary_key.iter().map(|key| &key.columns);
    let keys = keys.chain(def.uniques.iter().map(|unique| &unique.columns));
    let keys = keys.chain(def.indexes.iter().filter(|index| index.unique).map(|index| &index.columns));
    let keys: Vec<_> = keys.map(|columns| shape::key_columns(def, columns)).collect();
    let stays = |change: &RowChange| {
        let Some(new) = &change.new else { return false };
        keys.iter().all(|key| key::of_row(change.old.as_ref(), key) == key::of_row(new.as_ref(), key))
    };
    if def.primary_key.is_some() && !def.has_unique_expressions() && changes.iter().all(stays) {
        for change in changes {
            let id = find_image(store, table, change.old.as_ref()).expect(there);
            store.update(table, id, change.new.as_ref().expect("every row stays").as_ref())?;
        }
        return Ok(());
    }
    let has_updates = changes.iter().any(|change| change.new.is_some());
    match def.kind {
        TableKind::Table(TableOrganization::History { key, time }) if has_updates => {
            let changes = last_first(store, table, &shape::key_columns(def, &[key, time]), changes);
            let changes = changes.iter().map(Cow::as_ref);
            rewrite(store, table, changes.clone(), changes.rev())
        }
        _ => rewrite(store, table, changes.iter(), changes.iter()),
    }
}

/// Deletes the old rows in one order, and then inserts the new ones in another.
fn rewrite<'c>(
    store: &mut Store,
    table: TableId,
    deletions: impl Iterator<Item = &'c RowChange>,
    insertions: impl Iterator<Item = &'c RowChange>,
) -> Result<(), WriteError> {
    for change in deletions {
        assert!(delete_row(store, table, change.old.as_ref())?, "the row is there");
    }
    insertions.filter_map(|change| change.new.as_ref()).try_for_each(|new| store.insert(table, new.as_ref()))
}

/// So much of other rows may be written again for each changed row of a history, and for all together.
/// Without a bound, one label among a million rows of one time would put them all into the log.
const LATER_BYTES_MAX: usize = 16 << 10;
const ALL_LATER_BYTES_MAX: usize = 16 << 20;

/// The changes of a history from its last row to its first. An inserted row comes behind all of its time, so
/// the rows that follow a changed one are among them, each changed into itself. `moment`: key and time.
fn last_first<'c>(
    store: &Store,
    history: TableId,
    moment: &[KeyColumn],
    changes: &'c [RowChange],
) -> Vec<Cow<'c, RowChange>> {
    let mut changes: Vec<_> = changes.iter().map(|it| (key::of_row(it.old.as_ref(), moment), it)).collect();
    changes.sort_by(|(this, _), (that, _)| that.cmp(this));
    let mut ordered = Vec::with_capacity(changes.len());
    let mut bytes_left = ALL_LATER_BYTES_MAX;
    for of_moment in changes.chunk_by(|(this, _), (that, _)| this == that) {
        let mut open: BTreeMap<(&[u8], &[u8]), Vec<&RowChange>> = BTreeMap::new();
        for (_, change) in of_moment {
            open.entry((&change.old.fixed, &change.old.tail)).or_default().push(change);
        }
        let (mut left, mut later_rows, mut later_bytes) = (of_moment.len(), Vec::new(), 0);
        for row in store.rows_of_moment(history, of_moment[0].1.old.as_ref()) {
            let Some(change) = open.get_mut(&(row.fixed, row.tail)).and_then(Vec::pop) else {
                later_bytes += row.fixed.len() + row.tail.len();
                if later_bytes > bytes_left.min(LATER_BYTES_MAX) {
                    break;
                }
                later_rows.push(row);
                continue;
            };
            bytes_left -= std::mem::take(&mut later_bytes);
            let unchanged = |row: RowRef<'_>| RowChange { old: row.to_buf(), new: Some(row.to_buf()) };
            ordered.extend(later_rows.drain(..).map(unchanged).map(Cow::Owned));
            ordered.push(Cow::Borrowed(change));
            left -= 1;
            if left == 0 {
                break;
            }
        }
        ordered.extend(open.into_values().flatten().map(Cow::Borrowed));
    }
    ordered
}

/// Columns whose values lead to rows of the table without a walk: of the primary key, or what the rows of a
/// history lie together by.
pub fn lookup_columns(table: &TableDef) -> &[usize] {
    match (&table.kind, &table.primary_key) {
        (TableKind::Table(TableOrganization::History { key, .. }), _) => std::slice::from_ref(key),
        (_, key) => key.as_ref().map_or(&[], |key| &key.columns),
    }
}

/// Shows the rows that have these values in the [`lookup_columns`], until `visit` fails.
///
/// # Panics
/// If the table has none of those, or `key` not as many values.
pub fn visit_rows<E: From<DynamicError>>(
    store: &Store,
    table: TableId,
    key: &[Value],
    visit: &mut dyn FnMut(RowRef<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let encoded = encode_key(store.catalog().table(table), key)?;
    match store.catalog().table(table).kind {
        TableKind::Table(TableOrganization::History { .. }) => {
            store.history_bytes(table, &encoded).try_for_each(visit)
        }
        _ => store.find(table, &encoded).map_or(Ok(()), |id| visit(store.row(table, id))),
    }
}

/// The values of the row of that primary key.
pub fn find(store: &Store, table: TableId, key: &[Value]) -> Result<Option<Vec<Value>>, DynamicError> {
    let def = store.catalog().table(table);
    Ok(find_id(store, table, key)?.map(|id| record::decode_row(def, store.row(table, id))))
}

/// # Panics
/// If the table has no primary key, or `key` not as many values as it has columns.
fn find_id(store: &Store, table: TableId, key: &[Value]) -> Result<Option<RowId>, DynamicError> {
    Ok(store.find(table, &encode_key(store.catalog().table(table), key)?))
}

/// The encoding of values of the [`lookup_columns`].
fn encode_key(def: &TableDef, key: &[Value]) -> Result<Vec<u8>, DynamicError> {
    let columns = lookup_columns(def);
    assert!(columns.len() == key.len() && !key.is_empty(), "one value for each key column");
    let mut bytes = Vec::with_capacity(32);
    for (&column, value) in columns.iter().zip(key) {
        let column = &def.columns[column];
        let value = convert(value, column.column_type)
            .map_err(|error| DynamicError::Key { column: column.name.clone(), error })?;
        push_value(&value, column.column_type, &mut bytes);
    }
    Ok(bytes)
}

/// Appends the key encoding of a value of that type, or NULL: that of a row of this one column.
fn push_value(value: &Value, column_type: Type, bytes: &mut Vec<u8>) {
    let mut row = RowBuf::default();
    record::write(value, column_type, &mut row.fixed, &mut row.tail);
    let slot = Layout::new([column_type]).slots[0];
    key::push_column(row.as_ref(), KeyColumn { slot, column_type }, bytes);
}

fn find_image(store: &Store, table: TableId, row: RowRef<'_>) -> Option<RowId> {
    let def = store.catalog().table(table);
    let columns = &def.primary_key.as_ref().expect("the table has a primary key").columns;
    store.find(table, &key::of_row(row, &shape::key_columns(def, columns)))
}
