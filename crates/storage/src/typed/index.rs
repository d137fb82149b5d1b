//! Typed lookups and ranges on secondary indexes.

use super::{Scalar, push_key, stored};
use crate::{
    Store, key,
    tier::{ALL_TIMES, Direction, DiskRows, RowStream},
};
use std::{
    marker::PhantomData,
    ops::{Bound, RangeBounds},
};
use tollgate_schema::{catalog::TableId, ring::Ring, row::RowRef, types::Type, value::Decimal};

/// The Rust type of an index column. As in a row, the minimum value of a number stands for NULL.
pub trait KeyValue {
    /// Appends the key encoding of the value.
    fn push(&self, key: &mut Vec<u8>);

    /// Appends the key encoding of NULL, which sorts before all values.
    fn push_null(key: &mut Vec<u8>);

    /// Returns the partition that owns the value, or `None` if its type cannot partition a table.
    fn partition(&self, _ring: &Ring) -> Option<u16> {
        None
    }
}

macro_rules! fixed_width_key_values {
    ($($rust:ty => $column_type:ident $(by $hash:ident)?),*) => {$(
        impl KeyValue for $rust {
            fn push(&self, key: &mut Vec<u8>) {
                push_key(*self, Type::$column_type, key);
            }

            fn push_null(key: &mut Vec<u8>) {
                <$rust as Scalar>::NULL.push(key);
            }

            $(#[inline]
            fn partition(&self, ring: &Ring) -> Option<u16> {
                Some(ring.$hash(i64::from(*self)))
            })?
        }
    )*};
}

fixed_width_key_values!(i8 => TinyInt by partition_of_int, i16 => SmallInt by partition_of_int);
fixed_width_key_values!(i32 => Integer by partition_of_int, i64 => BigInt by partition_of_int);
fixed_width_key_values!(f64 => Float, Decimal => Decimal);

impl KeyValue for bool {
    fn push(&self, key: &mut Vec<u8>) {
        i8::from(*self).push(key);
    }

    fn push_null(key: &mut Vec<u8>) {
        i8::push_null(key);
    }
}

impl<T: AsRef<[u8]> + ?Sized> KeyValue for &T {
    fn push(&self, key: &mut Vec<u8>) {
        key::push_text(Some((*self).as_ref()), key);
    }

    fn push_null(key: &mut Vec<u8>) {
        key::push_text(None, key);
    }

    fn partition(&self, ring: &Ring) -> Option<u16> {
        Some(ring.partition_of_bytes((*self).as_ref()))
    }
}

/// A search of an index, which restricts its columns from left to right.
///
/// `Columns` lists the types of the columns that are not restricted yet, as in `(&str, (i64, ()))`.
#[must_use = "call `rows` or `range` to read the rows"]
pub struct IndexScan<'t, Row, Columns> {
    store: &'t Store,
    table: TableId,
    index: usize,
    /// The encoded values of the restricted columns.
    prefix: Vec<u8>,
    /// The number of restricted columns.
    restricted: usize,
    direction: Direction,
    types: PhantomData<(Row, Columns)>,
}

impl<'t, Row, Columns> IndexScan<'t, Row, Columns> {
    /// Starts a search of the index on the named columns.
    ///
    /// # Panics
    ///
    /// Panics if there is no such index. The server does not drop an index that is compiled into it.
    #[doc(hidden)]
    pub fn new(store: &'t Store, table: TableId, columns: &[&str]) -> Self {
        let definition = store.catalog().table(table);
        let index = definition.index_on(columns);
        let index = index.unwrap_or_else(|| panic!("{} has no index on {columns:?}", definition.name));

        let prefix = Vec::new();
        IndexScan {
            store,
            table,
            index,
            prefix,
            restricted: 0,
            direction: Direction::Forward,
            types: PhantomData,
        }
    }

    /// Reverses the order of the rows.
    pub fn descending(self) -> Self {
        IndexScan { direction: Direction::Backward, ..self }
    }

    /// Returns the matching rows in index order.
    pub fn rows(self) -> IndexRows<'t, Row> {
        self.between(self.prefix_bound(), self.prefix_bound())
    }

    /// Returns the bound that includes all keys with the prefix, at either end.
    fn prefix_bound(&self) -> Bound<&[u8]> {
        if self.prefix.is_empty() { Bound::Unbounded } else { Bound::Included(&self.prefix) }
    }

    fn between(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> IndexRows<'t, Row> {
        let store: &'t Store = self.store;
        let table = store.table(self.table);
        let rows = table.index_rows(&table.indexes[self.index], [from, to], ALL_TIMES, self.direction);
        IndexRows { rows: Some(rows), disk: store.disk(self.table), row_type: PhantomData }
    }
}

impl<'t, Row, Next: KeyValue, Rest> IndexScan<'t, Row, (Next, Rest)> {
    /// Selects the rows in which the next column equals `value`.
    pub fn equal(mut self, value: Next) -> IndexScan<'t, Row, Rest> {
        let table = self.store.catalog().table(self.table);
        let column = table.ordered_indexes().nth(self.index).map(|columns| columns[self.restricted]);
        if column == table.partition_column {
            self.store.check_lookup(self.table, &value);
        }

        value.push(&mut self.prefix);
        self.advance()
    }

    /// Selects the rows in which the next column is NULL.
    pub fn null(mut self) -> IndexScan<'t, Row, Rest> {
        Next::push_null(&mut self.prefix);
        self.advance()
    }

    /// Returns the rows in which the next column is within `range`, in index order. NULL is in no range.
    pub fn range(self, range: impl RangeBounds<Next>) -> IndexRows<'t, Row> {
        let key_of = |value: &Next| {
            let mut key = self.prefix.clone();
            value.push(&mut key);
            key
        };

        let mut null_key = self.prefix.clone();
        Next::push_null(&mut null_key);

        let (from, includes_from) = match range.start_bound().map(key_of) {
            Bound::Included(key) if key > null_key => (key, true),
            Bound::Excluded(key) => (key, false),
            _ => (null_key, false),
        };

        let to = range.end_bound().map(key_of);
        let (to, is_empty) = match &to {
            Bound::Included(key) => {
                (Bound::Included(&key[..]), from > *key || from == *key && !includes_from)
            }
            Bound::Excluded(key) => (Bound::Excluded(&key[..]), from >= *key),
            Bound::Unbounded => (self.prefix_bound(), false),
        };
        if is_empty {
            return IndexRows { rows: None, disk: None, row_type: PhantomData };
        }

        self.between(if includes_from { Bound::Included(&from) } else { Bound::Excluded(&from) }, to)
    }

    fn advance(self) -> IndexScan<'t, Row, Rest> {
        let IndexScan { store, table, index, prefix, restricted, direction, .. } = self;
        IndexScan { store, table, index, prefix, restricted: restricted + 1, direction, types: PhantomData }
    }
}

/// An iterator over the rows of an [`IndexScan`], in memory and on disk.
pub struct IndexRows<'t, Row> {
    /// `None` for an empty range.
    rows: Option<RowStream<'t>>,
    disk: Option<&'t DiskRows>,
    row_type: PhantomData<Row>,
}

impl<'t, Row: From<RowRef<'t>>> Iterator for IndexRows<'t, Row> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        let row = self.rows.as_mut()?.next()?;
        Some(Row::from(match self.disk {
            Some(disk) => disk.pin(row),
            None => stored(row),
        }))
    }
}
