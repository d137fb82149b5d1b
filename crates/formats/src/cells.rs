//! Reads column values directly from a stored row, without allocating.

use tollgate_schema::{
    catalog::TableDef,
    refinement::DeclaredType,
    row::{RowRef, Slot, TAIL_NULL},
    types::Type,
    value::{Decimal, NULL_DECIMAL, NULL_FLOAT},
};

/// One column's value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Cell<'a> {
    Null,
    Boolean(bool),
    Integer(i64),
    Float(f64),
    Decimal(Decimal),
    /// A VARCHAR value, which is always valid UTF-8.
    Text(&'a [u8]),
    Binary(&'a [u8]),
    /// Microseconds since 1970-01-01 UTC.
    Timestamp(i64),
}

/// The type of a column and its location in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ColumnAccess {
    Boolean { offset: usize },
    TinyInt { offset: usize },
    SmallInt { offset: usize },
    Integer { offset: usize },
    BigInt { offset: usize },
    Timestamp { offset: usize },
    Float { offset: usize },
    Decimal { offset: usize },
    Text { ordinal: usize },
    Binary { ordinal: usize },
}

/// A column to encode.
#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) column_type: Type,
    pub(crate) declared: DeclaredType,
    pub(crate) nullable: bool,
    access: ColumnAccess,
}

impl Column {
    /// Describes the column at index `position` of `table`.
    pub(crate) fn new(table: &TableDef, position: usize) -> Column {
        let column = &table.columns[position];
        let access = match (table.layout.slots[position], column.column_type) {
            (Slot::Tail { ordinal }, Type::Varbinary { .. }) => {
                ColumnAccess::Binary { ordinal: ordinal as usize }
            }
            (Slot::Tail { ordinal }, _) => ColumnAccess::Text { ordinal: ordinal as usize },
            (Slot::Fixed { offset }, Type::Timestamp) => ColumnAccess::Timestamp { offset: offset as usize },
            (Slot::Fixed { offset }, Type::Float) => ColumnAccess::Float { offset: offset as usize },
            (Slot::Fixed { offset }, Type::Decimal) => ColumnAccess::Decimal { offset: offset as usize },
            (Slot::Fixed { offset }, Type::TinyInt) => ColumnAccess::TinyInt { offset: offset as usize },
            (Slot::Fixed { offset }, Type::SmallInt) => ColumnAccess::SmallInt { offset: offset as usize },
            (Slot::Fixed { offset }, Type::Integer) => ColumnAccess::Integer { offset: offset as usize },
            (Slot::Fixed { offset }, Type::BigInt) => ColumnAccess::BigInt { offset: offset as usize },
            (Slot::Fixed { offset }, Type::Boolean) => ColumnAccess::Boolean { offset: offset as usize },
            (Slot::Fixed { .. }, Type::Varchar { .. } | Type::Uuid | Type::Varbinary { .. }) => {
                unreachable!("variable-width columns are never in the fixed part of a row")
            }
        };

        Column {
            name: column.name.clone(),
            column_type: column.column_type,
            declared: column.declared_type(),
            nullable: column.nullable,
            access,
        }
    }
}

/// A reader for the columns of one row. Reading in declaration order is fastest, because the variable-width
/// tail is then scanned only once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cells<'a> {
    row: RowRef<'a>,
    /// The unread part of the tail, starting at the value with ordinal `next`.
    rest: &'a [u8],
    next: usize,
}

impl<'a> Cells<'a> {
    pub(crate) fn new(row: RowRef<'a>) -> Cells<'a> {
        Cells { row, rest: row.tail, next: 0 }
    }

    /// Reads `column`, which must belong to the row's table. Inlining lets the compiler eliminate the
    /// intermediate `Cell`.
    #[inline(always)]
    pub(crate) fn read(&mut self, column: &Column) -> Cell<'a> {
        match column.access {
            ColumnAccess::Boolean { offset } => match i8::from_le_bytes(self.fixed(offset)) {
                i8::MIN => Cell::Null,
                number => Cell::Boolean(number != 0),
            },
            ColumnAccess::TinyInt { offset } => match i8::from_le_bytes(self.fixed(offset)) {
                i8::MIN => Cell::Null,
                number => Cell::Integer(number.into()),
            },
            ColumnAccess::SmallInt { offset } => match i16::from_le_bytes(self.fixed(offset)) {
                i16::MIN => Cell::Null,
                number => Cell::Integer(number.into()),
            },
            ColumnAccess::Integer { offset } => match i32::from_le_bytes(self.fixed(offset)) {
                i32::MIN => Cell::Null,
                number => Cell::Integer(number.into()),
            },
            ColumnAccess::BigInt { offset } => match i64::from_le_bytes(self.fixed(offset)) {
                i64::MIN => Cell::Null,
                number => Cell::Integer(number),
            },
            ColumnAccess::Timestamp { offset } => match i64::from_le_bytes(self.fixed(offset)) {
                i64::MIN => Cell::Null,
                micros => Cell::Timestamp(micros),
            },
            ColumnAccess::Float { offset } => match f64::from_le_bytes(self.fixed(offset)) {
                number if number <= NULL_FLOAT => Cell::Null,
                number => Cell::Float(number),
            },
            ColumnAccess::Decimal { offset } => match i128::from_le_bytes(self.fixed(offset)) {
                NULL_DECIMAL => Cell::Null,
                number => Cell::Decimal(Decimal(number)),
            },
            ColumnAccess::Text { ordinal } => self.tail(ordinal).map_or(Cell::Null, Cell::Text),
            ColumnAccess::Binary { ordinal } => self.tail(ordinal).map_or(Cell::Null, Cell::Binary),
        }
    }

    #[inline(always)]
    fn fixed<const WIDTH: usize>(&self, offset: usize) -> [u8; WIDTH] {
        *self.row.fixed[offset..].first_chunk().expect("the row belongs to the column's table")
    }

    #[inline]
    fn tail(&mut self, ordinal: usize) -> Option<&'a [u8]> {
        if ordinal < self.next {
            self.rest = self.row.tail;
            self.next = 0;
        }

        loop {
            let (length, rest) = self.rest.split_first_chunk().expect("a row's tail is well formed");
            let length = u32::from_le_bytes(*length);
            let value = if length == TAIL_NULL { None } else { Some(rest.split_at(length as usize)) };
            self.rest = value.map_or(rest, |(_, after)| after);
            self.next += 1;
            if self.next > ordinal {
                return value.map(|(value, _)| value);
            }
        }
    }
}
