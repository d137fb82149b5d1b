//! Write operations for generated code, which may predate some of a table's columns.
//!
//! Added columns get their default on insert and are preserved on update. For tables without added columns,
//! the only overhead is one flag check.

use crate::{RowId, Store, WriteError, view_row::count_tail_values};
use tollgate_schema::{
    catalog::TableId,
    record::{self, default_value},
    row::{RowBuf, RowRef},
};

/// Inserts a row. `now_us` is the transaction timestamp, used for defaults.
#[inline]
pub fn insert(store: &mut Store, table: TableId, row: RowRef<'_>, now_us: i64) -> Result<(), WriteError> {
    if store.has_added_columns(table) {
        let row = extended(store, table, row, now_us);
        return store.insert(table, row.as_ref());
    }
    store.insert(table, row)
}

/// Appends a row to a stream and returns its offset.
#[inline]
pub fn append(store: &mut Store, stream: TableId, row: RowRef<'_>, now_us: i64) -> Result<u64, WriteError> {
    if store.has_added_columns(stream) {
        let row = extended(store, stream, row, now_us);
        return store.append(stream, row.as_ref(), now_us);
    }
    store.append(stream, row, now_us)
}

/// Completes a row of the generated code with the defaults of the columns that were added later.
#[cold]
pub fn extended(store: &Store, table: TableId, row: RowRef<'_>, now_us: i64) -> RowBuf {
    let def = store.catalog().table(table);
    let mut extended = row.to_buf();

    // Added columns are stored after the original ones.
    for &position in &def.layout.order {
        let column = &def.columns[usize::from(position)];
        if column.added > 0 {
            let default = default_value(column, now_us);
            record::write(&default, column.column_type, &mut extended.fixed, &mut extended.tail);
        }
    }

    extended
}

/// Replaces a row.
#[inline]
pub fn update(store: &mut Store, table: TableId, id: RowId, row: RowRef<'_>) -> Result<(), WriteError> {
    if store.has_added_columns(table) {
        return update_extended(store, table, id, row);
    }
    store.update(table, id, row)
}

#[cold]
fn update_extended(store: &mut Store, table: TableId, id: RowId, row: RowRef<'_>) -> Result<(), WriteError> {
    let old = store.row(table, id);
    let mut extended = old.to_buf();

    // `row` covers the leading columns of both parts. The added columns keep their old values.
    extended.fixed[..row.fixed.len()].copy_from_slice(row.fixed);
    extended.tail.clear();
    extended.tail.extend_from_slice(row.tail);
    extended.tail.extend_from_slice(rest_of_tail(old.tail, count_tail_values(row.tail)));
    store.update(table, id, extended.as_ref())
}

/// Replaces the fixed-width columns of a row.
#[inline]
pub fn update_fixed(store: &mut Store, table: TableId, id: RowId, fixed: &[u8]) -> Result<(), WriteError> {
    if store.has_added_columns(table) {
        return update_fixed_extended(store, table, id, fixed);
    }
    store.update_fixed(table, id, fixed)
}

#[inline(never)]
fn update_fixed_extended(
    store: &mut Store,
    table: TableId,
    id: RowId,
    fixed: &[u8],
) -> Result<(), WriteError> {
    let mut extended = store.fixed_of(table, id).fixed.to_vec();
    extended[..fixed.len()].copy_from_slice(fixed);
    store.update_fixed(table, id, &extended)
}

/// Deletes one row equal to `row` from a history table or heap, ignoring added columns. Returns whether a row
/// was found.
#[inline]
pub fn delete_equal(store: &mut Store, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
    if store.has_added_columns(table) {
        return delete_extended(store, table, row);
    }
    store.delete_equal(table, row)
}

#[cold]
fn delete_extended(store: &mut Store, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
    let is_match =
        |extended: &RowRef<'_>| extended.fixed.starts_with(row.fixed) && extended.tail.starts_with(row.tail);

    // History scans return each key's rows newest first, so this finds the last match, as
    // `Store::delete_equal` does.
    let found: Option<RowBuf> = store
        .stream_rows(table)
        .map(|extended| extended.row().to_buf())
        .find(|extended| is_match(&extended.as_ref()));
    let Some(extended) = found else { return Ok(false) };
    store.delete_equal(table, extended.as_ref())
}

/// Skips the first `strings` values of a tail.
fn rest_of_tail(tail: &[u8], strings: usize) -> &[u8] {
    (0..strings).fold(tail, |tail, _| tollgate_schema::row::split_tail_value(tail).1)
}
