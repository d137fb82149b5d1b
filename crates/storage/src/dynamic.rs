//! Row operations on dynamically typed values, used by bulk loaders, default procedures and ad hoc SQL.

use crate::{
    KeyCheck, RowId, Store, WriteError,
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

/// An error from a dynamically typed row operation.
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

/// Inserts a row into a table, or appends it to a stream.
///
/// # Errors
///
/// Fails if a value is invalid for its column or the store rejects the row.
pub fn insert(
    store: &mut Store,
    table: TableId,
    values: &[impl Borrow<Value>],
    now_us: i64,
) -> Result<(), DynamicError> {
    insert_image(store, table, now_us, KeyCheck::Full, |table, row| {
        record::encode_row(table, values, now_us, &mut row.fixed, &mut row.tail)
    })
}

/// Like [`insert`], but calls `fill` with each column's position to write its value.
#[inline]
pub fn insert_columns(
    store: &mut Store,
    table: TableId,
    now_us: i64,
    check: KeyCheck,
    fill: impl FnMut(usize, ColumnWriter<'_>) -> Result<(), RowError>,
) -> Result<(), DynamicError> {
    insert_image(store, table, now_us, check, |table, row| {
        record::encode_columns(table, &mut row.fixed, &mut row.tail, fill)
    })
}

#[inline]
fn insert_image(
    store: &mut Store,
    table: TableId,
    now_us: i64,
    check: KeyCheck,
    encode: impl FnOnce(&TableDef, &mut RowBuf) -> Result<(), RowError>,
) -> Result<(), DynamicError> {
    let mut row = std::mem::take(&mut store.spare_row);
    row.fixed.clear();
    row.tail.clear();
    encode(store.catalog().table(table), &mut row)?;

    if store.catalog().table(table).is_stream() {
        store.append(table, row.as_ref(), now_us)?;
    } else {
        store.insert_with(table, row.as_ref(), check)?;
    }

    store.spare_row = row;
    Ok(())
}

/// Inserts a row, or updates the row with the same primary key. An update leaves the columns in `preserved`
/// unchanged; they must not be part of the key.
///
/// # Panics
///
/// Panics if the table has no primary key.
pub fn upsert(
    store: &mut Store,
    table: TableId,
    values: &[Value],
    preserved: &[usize],
    now_us: i64,
) -> Result<(), DynamicError> {
    // Try the update first, because the supplied values of preserved columns need not be valid.
    if !preserved.is_empty() {
        let primary = store.catalog().table(table).primary_key.as_ref().expect("the table has a primary key");
        let key: Vec<Value> = primary.columns.iter().map(|&column| values[column].clone()).collect();
        if update_except(store, table, &key, values, preserved, now_us)? {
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

/// Replaces all columns of the row with primary key `key`. Returns `false` if there is no such row.
pub fn update(
    store: &mut Store,
    table: TableId,
    key: &[Value],
    values: &[Value],
    now_us: i64,
) -> Result<bool, DynamicError> {
    update_except(store, table, key, values, &[], now_us)
}

/// Like `update`, but leaves the columns in `preserved` unchanged.
fn update_except(
    store: &mut Store,
    table: TableId,
    key: &[Value],
    values: &[Value],
    preserved: &[usize],
    now_us: i64,
) -> Result<bool, DynamicError> {
    let Some(id) = find_id(store, table, key)? else { return Ok(false) };
    let mut values = Cow::Borrowed(values);
    for &column in preserved {
        let old = record::column_value(store.catalog().table(table), store.row(table, id), column);
        values.to_mut()[column] = old;
    }

    let row = encode(store, table, &values, now_us)?;
    replace(store, table, id, row)?;
    Ok(true)
}

/// Replaces a row, preserving its hidden columns.
fn replace(store: &mut Store, table: TableId, id: RowId, mut row: RowBuf) -> Result<(), WriteError> {
    let def = store.catalog().table(table);
    let visible = def.visible().len();
    for (column, slot) in def.columns.iter().zip(&def.layout.slots).skip(visible) {
        if let Slot::Fixed { offset } = *slot
            && let Some(width) = column.column_type.fixed_width()
        {
            let hidden = offset as usize..offset as usize + width;
            row.fixed[hidden.clone()].copy_from_slice(&store.row(table, id).fixed[hidden]);
        }
    }

    store.update(table, id, row.as_ref())
}

/// Deletes the row with primary key `key`. Returns `false` if there is no such row.
pub fn delete(store: &mut Store, table: TableId, key: &[Value]) -> Result<bool, DynamicError> {
    let Some(id) = find_id(store, table, key)? else { return Ok(false) };
    store.delete(table, id)?;
    Ok(true)
}

/// Deletes one row that matches `row`: by primary key if the table has one, by group for a view over a
/// stream, and otherwise by equality. Returns `false` if there is no match.
pub fn delete_row(store: &mut Store, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
    let def = store.catalog().table(table);
    if let TableKind::View(view) = &def.kind {
        let groups = shape::key_columns(def, &Vec::from_iter(0..view.groups.len()));
        return Ok(store.delete_group(table, &key::of_row(row, &groups)));
    }
    if def.primary_key.is_none() {
        return store.delete_equal(table, row);
    }

    let Some(id) = find_image(store, table, row) else { return Ok(false) };
    store.delete(table, id)?;
    Ok(true)
}

/// An update or deletion of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    pub old: RowBuf,
    /// The new row, or `None` to delete the row.
    pub new: Option<RowBuf>,
}

/// Applies changes to distinct rows as if simultaneously, so a unique key may move from one row to another.
///
/// An updated history row keeps its position among the rows with the same key and timestamp, which requires
/// rewriting those that follow it. The position is not preserved if that would rewrite more than 16 KiB for
/// the row, or 16 MiB for the whole call.
///
/// # Panics
///
/// Panics if an old row does not exist.
pub fn change_rows(store: &mut Store, table: TableId, changes: &[RowChange]) -> Result<(), WriteError> {
    let def = store.catalog().table(table);
    let keys = def.primary_key.iter().map(|key| &key.columns);
    let keys = keys.chain(def.uniques.iter().map(|unique| &unique.columns));
    let keys = keys.chain(def.indexes.iter().filter(|index| index.unique).map(|index| &index.columns));
    let keys: Vec<_> = keys.map(|columns| shape::key_columns(def, columns)).collect();

    let keeps_keys = |change: &RowChange| {
        let Some(new) = &change.new else { return false };
        keys.iter().all(|key| key::of_row(change.old.as_ref(), key) == key::of_row(new.as_ref(), key))
    };

    // If no unique key changes, the updates cannot collide with each other and can run in place.
    if def.primary_key.is_some() && !def.has_unique_expressions() && changes.iter().all(keeps_keys) {
        for change in changes {
            let id = find_image(store, table, change.old.as_ref()).expect("the row exists");
            store.update(table, id, change.new.as_ref().expect("every change is an update").as_ref())?;
        }
        return Ok(());
    }

    let has_updates = changes.iter().any(|change| change.new.is_some());
    match def.kind {
        TableKind::Table(TableOrganization::History { key, time }) if has_updates => {
            let (changes, keeps_order) =
                reverse_ordered_changes(store, table, &shape::key_columns(def, &[key, time]), changes);
            let changes = changes.iter().map(Cow::as_ref);
            // Delete from last to first and insert from first to last, which restores the order.
            let queued = store.copy_changes.len();
            rewrite(store, table, changes.clone(), changes.rev())?;

            for change in &mut store.copy_changes[queued..] {
                change.keeps_order = keeps_order;
            }
            Ok(())
        }
        _ => rewrite(store, table, changes.iter(), changes.iter()),
    }
}

/// Deletes all old rows, then inserts all new rows.
fn rewrite<'c>(
    store: &mut Store,
    table: TableId,
    deletions: impl Iterator<Item = &'c RowChange>,
    insertions: impl Iterator<Item = &'c RowChange>,
) -> Result<(), WriteError> {
    for change in deletions {
        let is_deleted = delete_row(store, table, change.old.as_ref())?;
        assert!(is_deleted, "the row to change does not exist");
    }

    for new in insertions.filter_map(|change| change.new.as_ref()) {
        store.insert(table, new.as_ref())?;
    }
    Ok(())
}

/// Limits on the unchanged history rows that are rewritten, per changed row and in total. Without them,
/// labeling one of a million rows with the same timestamp could write all of them to the log.
const LATER_BYTES_MAX: usize = 16 << 10;
const ALL_LATER_BYTES_MAX: usize = 16 << 20;

/// Orders the changes to a history table from the last row to the first. Also returns whether all rows
/// keep their position.
///
/// A reinserted row goes after all rows with the same key and timestamp. To preserve the order, the result
/// includes a no-op change for each such row that follows a changed row.
fn reverse_ordered_changes<'c>(
    store: &Store,
    history: TableId,
    key_and_time: &[KeyColumn],
    changes: &'c [RowChange],
) -> (Vec<Cow<'c, RowChange>>, bool) {
    let mut changes: Vec<_> =
        changes.iter().map(|change| (key::of_row(change.old.as_ref(), key_and_time), change)).collect();
    changes.sort_by(|(left, _), (right, _)| right.cmp(left));

    let mut ordered = Vec::with_capacity(changes.len());
    let mut bytes_left = ALL_LATER_BYTES_MAX;
    let mut keeps_order = true;
    for group in changes.chunk_by(|(left, _), (right, _)| left == right) {
        // History rows have no IDs, so changes are matched by image. Equal rows take one change each.
        let mut pending: BTreeMap<(&[u8], &[u8]), Vec<&RowChange>> = BTreeMap::new();
        for (_, change) in group {
            pending.entry((&change.old.fixed, &change.old.tail)).or_default().push(change);
        }

        let mut unmatched = group.len();
        let mut later_rows = Vec::new();
        let mut later_bytes = 0;
        for row in store.rows_at_same_time(history, group[0].1.old.as_ref()) {
            let Some(change) = pending.get_mut(&(row.fixed, row.tail)).and_then(Vec::pop) else {
                later_bytes += row.fixed.len() + row.tail.len();
                if later_bytes > bytes_left.min(LATER_BYTES_MAX) {
                    break;
                }

                later_rows.push(row);
                continue;
            };

            // The unchanged rows are rewritten only now that a changed row is known to precede them.
            bytes_left -= std::mem::take(&mut later_bytes);
            let unchanged = |row: RowRef<'_>| RowChange { old: row.to_buf(), new: Some(row.to_buf()) };
            ordered.extend(later_rows.drain(..).map(unchanged).map(Cow::Owned));
            ordered.push(Cow::Borrowed(change));
            unmatched -= 1;
            if unmatched == 0 {
                break;
            }
        }

        // The scan stopped at a limit before it reached these rows, so they lose their position.
        ordered.extend(pending.into_values().flatten().map(Cow::Borrowed));
        keeps_order &= unmatched == 0;
    }

    (ordered, keeps_order)
}

/// Returns the columns by which rows can be looked up without a scan: the primary key, or the clustering key
/// of a history table.
pub fn lookup_columns(table: &TableDef) -> &[usize] {
    match (&table.kind, &table.primary_key) {
        (TableKind::Table(TableOrganization::History { key, .. }), _) => std::slice::from_ref(key),
        (_, key) => key.as_ref().map_or(&[], |key| &key.columns),
    }
}

/// Calls `visit` for each row whose [`lookup_columns`] equal `key`, stopping at the first error.
///
/// # Panics
///
/// Panics if the table has no lookup columns or `key` has the wrong number of values.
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
        _ => match store.find(table, &encoded) {
            Some(id) => visit(store.row(table, id)),
            None => Ok(()),
        },
    }
}

/// Returns the values of the row with primary key `key`.
pub fn find(store: &Store, table: TableId, key: &[Value]) -> Result<Option<Vec<Value>>, DynamicError> {
    let def = store.catalog().table(table);
    Ok(find_id(store, table, key)?.map(|id| record::decode_row(def, store.row(table, id))))
}

/// Returns the ID of the row with primary key `key`.
///
/// # Panics
///
/// Panics if the table has no primary key or `key` has the wrong number of values.
fn find_id(store: &Store, table: TableId, key: &[Value]) -> Result<Option<RowId>, DynamicError> {
    Ok(store.find(table, &encode_key(store.catalog().table(table), key)?))
}

/// Encodes values of the [`lookup_columns`] as a key.
fn encode_key(def: &TableDef, key: &[Value]) -> Result<Vec<u8>, DynamicError> {
    let columns = lookup_columns(def);
    assert!(columns.len() == key.len() && !key.is_empty(), "expected one value per key column");

    let mut bytes = Vec::with_capacity(32);
    for (&column, value) in columns.iter().zip(key) {
        let column = &def.columns[column];
        let value = convert(value, column.column_type)
            .map_err(|error| DynamicError::Key { column: column.name.clone(), error })?;
        push_value(&value, column.column_type, &mut bytes);
    }

    Ok(bytes)
}

/// Appends the key encoding of `value`, which must be NULL or of type `column_type`.
pub fn push_value(value: &Value, column_type: Type, bytes: &mut Vec<u8>) {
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
