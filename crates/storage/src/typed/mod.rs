//! Runtime support for the code that `tollgate_schema_macros::schema!` generates: store access, row images,
//! and direct loads of fixed-width columns. Most items are meant to be called only by generated code.

mod index;
mod scalar;
mod tail;
mod write;

pub use index::{IndexRows, IndexScan, KeyValue};
pub use scalar::{Scalar, is_null, load, load_nullable, null_check, store, store_nullable};
pub use tail::{Change, Tail};
pub use write::{append, delete_equal, extended, insert, update, update_fixed};

use crate::{
    RowCow, Store, WriteError,
    key::{self, KeyColumn},
};
use tollgate_schema::{
    catalog::TableId,
    row::{RowRef, Slot},
    types::Type,
    value::NULL_BIGINT,
};

/// The modules that generated code refers to, so that callers of the macro need only one dependency.
#[doc(hidden)]
pub mod macro_support {
    pub use crate::{self as store, typed};
    pub use tollgate_schema::{catalog, codec, row, types, value};
}

/// Access to a partition's store, typically through a transaction. The generated `Tables` trait is
/// implemented for every type that implements this trait.
pub trait Access {
    fn store(&self) -> &Store;
    fn store_mut(&mut self) -> &mut Store;
    /// Returns the table ID of each table in the generated module, in declaration order.
    fn tables(&self) -> &[TableId];
    /// Returns the transaction timestamp, in microseconds since the Unix epoch.
    fn now_us(&self) -> i64;
}

/// A generated row type, for code that accepts a row of any table.
pub trait TableRow {
    /// Encodes the row and passes it to `consume`, with its table's ID. See [`Access`] for the arguments.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid for its column.
    fn with_image<R>(
        self,
        tables: &[TableId],
        now_us: i64,
        consume: impl FnOnce(TableId, RowRef<'_>) -> R,
    ) -> Result<R, WriteError>;
}

/// A placeholder that is replaced by the transaction timestamp when written to a `DEFAULT NOW` column.
pub const NOW: i64 = NULL_BIGINT;

/// Returns `now_us` if `timestamp_us` is [`NOW`], and otherwise `timestamp_us`.
#[inline]
pub fn or_now(timestamp_us: i64, now_us: i64) -> i64 {
    if timestamp_us == NOW { now_us } else { timestamp_us }
}

/// Returns the fixed-width columns known at compile time. Columns added later are stored after them.
#[inline(always)]
pub fn fixed_part<const WIDTH: usize>(row: RowRef<'_>) -> &[u8; WIDTH] {
    row.fixed.first_chunk().expect("the table has all columns known to the generated code")
}

/// An encoded row with variable-length columns, ready to be written.
pub struct Image<const WIDTH: usize> {
    pub fixed: [u8; WIDTH],
    pub tail: Tail,
}

impl<const WIDTH: usize> Image<WIDTH> {
    #[inline(always)]
    pub fn row(&self) -> RowRef<'_> {
        RowRef { fixed: &self.fixed, tail: self.tail.bytes() }
    }
}

/// An encoded row with only fixed-width columns, ready to be written.
pub struct FixedImage<const WIDTH: usize> {
    pub fixed: [u8; WIDTH],
}

impl<const WIDTH: usize> FixedImage<WIDTH> {
    #[inline(always)]
    pub fn row(&self) -> RowRef<'_> {
        RowRef { fixed: &self.fixed, tail: &[] }
    }
}

/// Returns the VARCHAR at position `ordinal` in the row's tail, or `None` for NULL.
pub fn text(row: RowRef<'_>, ordinal: usize) -> Option<&str> {
    let text = |bytes| std::str::from_utf8(bytes).expect("VARCHAR values are valid UTF-8");
    row.tail_value(ordinal).map(text)
}

/// Unwraps a row from a table scan.
///
/// # Panics
///
/// Panics if the row was computed by a virtual view.
pub fn stored(row: RowCow<'_>) -> RowRef<'_> {
    match row {
        RowCow::Stored(row) => row,
        RowCow::Computed(_) => unreachable!("only views have computed rows"),
    }
}

/// Appends the key encoding of a fixed-width value.
pub fn push_key<V: Scalar>(value: V, column_type: Type, key: &mut Vec<u8>) {
    let mut bytes = [0; 16];
    value.write(&mut bytes[..V::WIDTH]);
    let row = RowRef { fixed: &bytes, tail: &[] };
    key::push_column(row, KeyColumn { slot: Slot::Fixed { offset: 0 }, column_type }, key);
}

/// Appends the key encoding of a VARCHAR or VARBINARY value.
pub fn push_text_key(value: Option<&[u8]>, key: &mut Vec<u8>) {
    key::push_text(value, key);
}

/// Checks a string against its column's length limit.
///
/// # Errors
///
/// Returns [`WriteError::TooLong`] if it exceeds `max` characters, or `max` bytes if `in_bytes` is set.
pub fn check_text(
    text: &str,
    max: u32,
    in_bytes: bool,
    table: TableId,
    column: u16,
) -> Result<(), WriteError> {
    let fits = tollgate_schema::value::check_text_length(text, max, in_bytes).is_ok();
    if fits { Ok(()) } else { Err(WriteError::TooLong { table, column }) }
}

/// Checks the value of a UUID column.
///
/// # Errors
///
/// Returns [`WriteError::NotAUuid`] unless it is in canonical form.
pub fn check_uuid(text: &str, table: TableId, column: u16) -> Result<(), WriteError> {
    let is_canonical = tollgate_schema::value::parse_uuid(text).is_some_and(|canonical| canonical == text);
    if is_canonical { Ok(()) } else { Err(WriteError::NotAUuid { table, column }) }
}

/// Checks a binary value against its column's length limit.
///
/// # Errors
///
/// Returns [`WriteError::TooLong`] if it exceeds `max` bytes.
pub fn check_binary(bytes: &[u8], max: u32, table: TableId, column: u16) -> Result<(), WriteError> {
    let fits = tollgate_schema::value::check_binary_length(bytes, max).is_ok();
    if fits { Ok(()) } else { Err(WriteError::TooLong { table, column }) }
}
