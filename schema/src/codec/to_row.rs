//! Converts Rust values to cells and rows of a result table. The Rust type determines the column type.

use super::table::RowWriter;
use crate::{
    types::{Type, VALUE_BYTES_MAX, VARCHAR_DEFAULT},
    value::Decimal,
};

/// A value that a column of a result table can hold.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a result column",
    note = "supported types are `i8`, `i16`, `i32`, `i64`, `f64`, `bool`, `Decimal`, `Timestamp`, `String`, \
         `&str`, `Vec<u8>`, `&[u8]`, and an `Option` of any of these"
)]
pub trait ToCell {
    const TYPE: Type;
    fn put(&self, row: &mut RowWriter<'_>);
}

/// A value that can be written as a row of a result table.
///
/// Implemented for generated row types, single [`ToCell`] values, and tuples of up to twelve of them. Tuple
/// columns are named C1, C2 and so on. For a struct, `#[derive(ToRow)]` maps each field to a column.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a result row",
    note = "use a single value, a tuple of values, a table row, or a struct with `#[derive(ToRow)]`"
)]
pub trait ToRow {
    /// Name and type of each column.
    const COLUMNS: &'static [(&'static str, Type)];
    /// Whether a missing value is returned as one row containing NULL, instead of an empty table.
    const NULL_WHEN_MISSING: bool = false;
    /// Writes one cell for each column.
    fn put_cells(&self, row: &mut RowWriter<'_>);
}

macro_rules! cell {
    ($rust:ty, $type:expr, $row:ident, $value:ident => $put:expr) => {
        impl ToCell for $rust {
            const TYPE: Type = $type;
            #[inline]
            fn put(&self, $row: &mut RowWriter<'_>) {
                let $value = self;
                $put;
            }
        }
    };
}

cell!(i8, Type::TinyInt, row, value => row.put_i8(*value));
cell!(i16, Type::SmallInt, row, value => row.put_i16(*value));
cell!(i32, Type::Integer, row, value => row.put_i32(*value));
cell!(i64, Type::BigInt, row, value => row.put_i64(*value));
cell!(f64, Type::Float, row, value => row.put_f64(*value));
cell!(Decimal, Type::Decimal, row, value => row.put_decimal(*value));
// VoltDB has no boolean column type, so use 1 for true and 0 for false.
cell!(bool, Type::TinyInt, row, value => row.put_i8(i8::from(*value)));
cell!(String, VARCHAR_DEFAULT, row, value => row.put_str(value));
cell!(&str, VARCHAR_DEFAULT, row, value => row.put_str(value));
cell!(Vec<u8>, Type::Varbinary { max: VALUE_BYTES_MAX }, row, value => row.put_bytes(value));
cell!(&[u8], Type::Varbinary { max: VALUE_BYTES_MAX }, row, value => row.put_bytes(value));

/// `None` is NULL.
impl<T: ToCell> ToCell for Option<T> {
    const TYPE: Type = T::TYPE;
    #[inline]
    fn put(&self, row: &mut RowWriter<'_>) {
        match self {
            Some(value) => value.put(row),
            None => {
                row.put_null();
            }
        }
    }
}

/// A single value is a row with one unnamed column.
impl<T: ToCell> ToRow for T {
    const COLUMNS: &'static [(&'static str, Type)] = &[("", T::TYPE)];
    const NULL_WHEN_MISSING: bool = true;
    #[inline]
    fn put_cells(&self, row: &mut RowWriter<'_>) {
        self.put(row);
    }
}

macro_rules! tuples {
    ($($cell:ident $name:literal),*) => {
        impl<$($cell: ToCell),*> ToRow for ($($cell,)*) {
            const COLUMNS: &'static [(&'static str, Type)] = &[$(($name, $cell::TYPE)),*];
            #[inline]
            fn put_cells(&self, row: &mut RowWriter<'_>) {
                #[allow(non_snake_case, reason = "type parameter names are reused as variable names")]
                let ($($cell,)*) = self;
                $($cell.put(row);)*
            }
        }
    };
}

tuples!(A "C1");
tuples!(A "C1", B "C2");
tuples!(A "C1", B "C2", C "C3");
tuples!(A "C1", B "C2", C "C3", D "C4");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6", G "C7");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6", G "C7", H "C8");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6", G "C7", H "C8", I "C9");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6", G "C7", H "C8", I "C9", J "C10");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6", G "C7", H "C8", I "C9", J "C10", K "C11");
tuples!(A "C1", B "C2", C "C3", D "C4", E "C5", F "C6", G "C7", H "C8", I "C9", J "C10", K "C11", L "C12");
