//! How a procedure's answer becomes result tables, written straight into the reply's bytes in VoltDB's table
//! form.

use crate::{parameter::Timestamp, system_call::Message};
use std::sync::LazyLock;
use tollgate_schema::{codec::table::TableWriter, value::Decimal};

// What `#[derive(ToRow)]` finds here.
pub use tollgate_schema::{
    codec::{RowWriter, TableHeader, ToCell, ToRow},
    types::Type,
};
pub use tollgate_schema_macros::ToRow;

/// The result tables of one call, one after another, each with its length in front; appended to the reply.
pub struct Results<'a> {
    bytes: &'a mut Vec<u8>,
    tables: u16,
}

impl<'a> Results<'a> {
    /// Appends to `bytes`.
    pub fn new(bytes: &'a mut Vec<u8>) -> Results<'a> {
        Results { bytes, tables: 0 }
    }

    /// How many tables were written.
    pub fn tables(&self) -> u16 {
        self.tables
    }

    /// A table of the rows that `rows` writes.
    pub fn table(&mut self, header: &TableHeader, rows: impl FnOnce(&mut TableWriter<'_>)) {
        let mut writer = TableWriter::new(self.bytes, header);
        rows(&mut writer);
        writer.finish();
        self.tables += 1;
    }

    /// A table of one row: the usual answer.
    #[inline]
    pub fn one_row(&mut self, header: &TableHeader, cells: impl FnOnce(&mut RowWriter<'_>)) {
        header.one_row(self.bytes, cells);
        self.tables += 1;
    }

    /// A table of these rows, whose type says what the columns are.
    pub fn rows<R: ToRow>(&mut self, rows: impl IntoIterator<Item = R>) {
        self.table(&TableHeader::new(R::COLUMNS.iter().copied()), |table| {
            for row in rows {
                table.row(|cells| row.put_cells(cells));
            }
        });
    }

    /// An answer for the server itself, in the place of a table: see [`crate::system_call`].
    pub fn message(&mut self, answer: &impl Message) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        answer.write(self.bytes);
        let length = i32::try_from(self.bytes.len() - start - 4).expect("an answer is shorter than 2 GiB");
        self.bytes[start..start + 4].copy_from_slice(&length.to_be_bytes());
        self.tables += 1;
    }

    /// One BIGINT in one row, with a name: `modified_tuples`, `STATUS`.
    pub fn scalar(&mut self, name: &str, value: i64) {
        self.one_row(&TableHeader::new([(name, Type::BigInt)]), |row| {
            row.put_i64(value);
        });
    }
}

/// What a procedure may return.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no answer of a procedure",
    note = "an answer is `()`, a single value, a tuple, a struct with `#[derive(ToRow)]`, an `Option` or a `Vec` of \
            these, `Rows` that were collected from a table, or a function that writes `Results`"
)]
pub trait ToResults {
    fn to_results(self, results: &mut Results<'_>);
}

/// No table.
impl ToResults for () {
    fn to_results(self, _: &mut Results<'_>) {}
}

/// Anything that writes its own tables.
impl<F: FnOnce(&mut Results<'_>)> ToResults for F {
    fn to_results(self, results: &mut Results<'_>) {
        self(results);
    }
}

macro_rules! scalars {
    ($($rust:ty),*) => {$(
        /// One row of one column without a name, as VoltDB answers a procedure that returns `long`.
        impl ToResults for $rust {
            #[inline]
            fn to_results(self, results: &mut Results<'_>) {
                static HEADER: LazyLock<TableHeader> =
                    LazyLock::new(|| TableHeader::new(<$rust as ToRow>::COLUMNS.iter().copied()));
                results.one_row(&HEADER, |row| self.put(row));
            }
        }
    )*};
}

scalars!(i8, i16, i32, i64, f64, bool, Decimal, Timestamp, String, &str);

/// NULL for a single value that is missing, no row for a row that is.
impl<R: ToRow> ToResults for Option<R> {
    fn to_results(self, results: &mut Results<'_>) {
        if self.is_some() || !R::NULL_WHEN_MISSING {
            return results.rows(self);
        }
        results.one_row(&TableHeader::new(R::COLUMNS.iter().copied()), |row| {
            row.put_null();
        });
    }
}

/// A table with these rows.
impl<R: ToRow> ToResults for Vec<R> {
    fn to_results(self, results: &mut Results<'_>) {
        results.rows(self);
    }
}

macro_rules! tuples {
    ($($first:ident $($cell:ident)*;)*) => {$(
        /// One row.
        impl<$first: ToCell, $($cell: ToCell),*> ToResults for ($first, $($cell,)*) {
            fn to_results(self, results: &mut Results<'_>) {
                results.rows([self]);
            }
        }
    )*};
}

tuples! {
    A; A B; A B C; A B C D; A B C D E; A B C D E F; A B C D E F G; A B C D E F G H; A B C D E F G H I;
    A B C D E F G H I J; A B C D E F G H I J K; A B C D E F G H I J K L;
}

/// Rows that are written into a result table as they are collected, and so may borrow from the transaction's
/// tables, whose columns they have: `Ok(tx.payments().history(account).take(20).collect())`.
pub struct Rows {
    /// The table, its length in front.
    table: Vec<u8>,
}

impl<R: ToRow> FromIterator<R> for Rows {
    fn from_iter<I: IntoIterator<Item = R>>(rows: I) -> Rows {
        let mut table = Vec::new();
        Results::new(&mut table).rows(rows);
        Rows { table }
    }
}

impl ToResults for Rows {
    fn to_results(self, results: &mut Results<'_>) {
        results.bytes.extend_from_slice(&self.table);
        results.tables += 1;
    }
}
