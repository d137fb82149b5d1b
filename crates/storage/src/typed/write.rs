//! Writes by code that was generated before columns were added to a table. What it does not know stays as it
//! is, or gets its default. Costs one look where nothing was added.

use crate::{RowId, Store, WriteError};
use tollgate_schema::{
    catalog::TableId,
    record::{self, default_value},
    row::{RowBuf, RowRef},
};

/// Adds a row. `now_us`: the transaction's time, for defaults.
#[inline]
pub fn insert(store: &mut Store, table: TableId, row: RowRef<'_>, now_us: i64) -> Result<(), WriteError> {
    if store.has_added_columns(table) {
        return insert_longer(store, table, row, now_us);
    }
    store.insert(table, row)
}

#[cold]
fn insert_longer(store: &mut Store, table: TableId, row: RowRef<'_>, now_us: i64) -> Result<(), WriteError> {
    let def = store.catalog().table(table);
    let mut longer = row.to_buf();
    // The columns that the code does not know lie behind those that it knows.
    for &position in &def.layout.order {
        let column = &def.columns[usize::from(position)];
        if column.added > 0 {
            let default = default_value(column, now_us);
            record::write(&default, column.column_type, &mut longer.fixed, &mut longer.tail);
        }
    }
    store.insert(table, longer.as_ref())
}

/// Replaces a row.
#[inline]
pub fn update(store: &mut Store, table: TableId, id: RowId, row: RowRef<'_>) -> Result<(), WriteError> {
    if store.has_added_columns(table) {
        return update_longer(store, table, id, row);
    }
    store.update(table, id, row)
}

#[cold]
fn update_longer(store: &mut Store, table: TableId, id: RowId, row: RowRef<'_>) -> Result<(), WriteError> {
    let old = store.row(table, id);
    let mut longer = old.to_buf();
    longer.fixed[..row.fixed.len()].copy_from_slice(row.fixed);
    longer.tail.clear();
    longer.tail.extend_from_slice(row.tail);
    longer.tail.extend_from_slice(rest_of_tail(old.tail, strings_of(row.tail)));
    store.update(table, id, longer.as_ref())
}

/// Replaces the columns of fixed width of a row.
#[inline]
pub fn update_fixed(store: &mut Store, table: TableId, id: RowId, fixed: &[u8]) -> Result<(), WriteError> {
    if store.has_added_columns(table) {
        return update_fixed_longer(store, table, id, fixed);
    }
    store.update_fixed(table, id, fixed)
}

#[inline(never)]
fn update_fixed_longer(store: &mut Store, table: TableId, id: RowId, fixed: &[u8]) -> Result<(), WriteError> {
    let mut longer = store.fixed_of(table, id).fixed.to_vec();
    longer[..fixed.len()].copy_from_slice(fixed);
    store.update_fixed(table, id, &longer)
}

/// Deletes one row of a history or a heap that has these values, whatever was added to it; whether there was
/// one.
#[inline]
pub fn delete_equal(store: &mut Store, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
    if store.has_added_columns(table) {
        return delete_longer(store, table, row);
    }
    store.delete_equal(table, row)
}

#[cold]
fn delete_longer(store: &mut Store, table: TableId, row: RowRef<'_>) -> Result<bool, WriteError> {
    let has_them =
        |longer: &RowRef<'_>| longer.fixed.starts_with(row.fixed) && longer.tail.starts_with(row.tail);
    // A history shows the newest row of a key first, which is the one that goes.
    let found: Option<RowBuf> =
        store.scan(table).map(|longer| longer.row().to_buf()).find(|longer| has_them(&longer.as_ref()));
    found.map_or(Ok(false), |longer| store.delete_equal(table, longer.as_ref()))
}

/// How many strings a well-formed tail has.
fn strings_of(mut tail: &[u8]) -> usize {
    let mut count = 0;
    while !tail.is_empty() {
        tail = tollgate_schema::row::split_tail_value(tail).1;
        count += 1;
    }
    count
}

/// What follows the first strings of a tail.
fn rest_of_tail(tail: &[u8], strings: usize) -> &[u8] {
    (0..strings).fold(tail, |tail, _| tollgate_schema::row::split_tail_value(tail).1)
}
